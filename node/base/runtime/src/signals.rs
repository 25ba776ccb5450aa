//! Signal handling.
//! The first SIGTERM, SIGQUIT or SIGINT drains, the second closes open connections, the third kills the
//! process at once. SIGHUP and SIGUSR1 reopen log files after rotation.

use rustix::process::{Signal, getpid, kill_process};
use thiserror::Error;
use tokio::signal::unix::{SignalKind, signal};

use crate::{shutdown::Shutdown, task_set::TaskSet};

#[derive(Debug, Error)]
#[error("cannot listen for {name}: {source}")]
pub struct SignalError {
    name: &'static str,
    source: std::io::Error,
}

/// Turns SIGTERM, SIGQUIT and SIGINT into `shutdown`, as long as the current async runtime lives. SIGQUIT is
/// what `docker stop` sends to containers made from nginx and Kong.
///
/// # Errors
/// The operating system refused the handler.
pub fn listen_to_signals(shutdown: Shutdown) -> Result<(), SignalError> {
    let mut terminate = handler("SIGTERM", SignalKind::terminate())?;
    let mut quit = handler("SIGQUIT", SignalKind::quit())?;
    let mut interrupt = handler("SIGINT", SignalKind::interrupt())?;
    // These would end a process that waits for its cluster. Once there was a handler, they never do.
    for (name, kind) in [
        ("SIGHUP", SignalKind::hangup()),
        ("SIGUSR1", SignalKind::user_defined1()),
    ] {
        drop(handler(name, kind)?);
    }
    // Not in the task set: the process waits for that at the end, when signals must still work.
    tokio::spawn(async move {
        loop {
            let name = tokio::select! {
                _ = terminate.recv() => "SIGTERM",
                _ = quit.recv() => "SIGQUIT",
                _ = interrupt.recv() => "SIGINT",
            };
            if shutdown.is_stopping() {
                kill_now(name);
            }
            handle_signal(&shutdown, name);
        }
    });
    Ok(())
}

/// Data on disk is safe, since it has to survive a crash. SIGKILL rather than `exit`: running destructors
/// while other threads run is not safe.
fn kill_now(name: &str) {
    tracing::warn!(reason = name, "killed by a third signal");
    troop_telemetry::flush_logs(std::time::Duration::from_secs(1));
    if let Err(error) = kill_process(getpid(), Signal::KILL) {
        tracing::error!(%error, "cannot kill the own process");
    }
}

/// Calls `rotated` at each SIGHUP or SIGUSR1, until `shutdown` stops. Most daemons use the one, nginx the
/// other. Must be called inside an async runtime.
///
/// # Errors
/// The operating system refused the handler.
pub fn listen_for_rotation(
    rotated: impl Fn() + Send + 'static,
    shutdown: Shutdown,
    tasks: &TaskSet,
) -> Result<(), SignalError> {
    let mut hangup = handler("SIGHUP", SignalKind::hangup())?;
    let mut user = handler("SIGUSR1", SignalKind::user_defined1())?;
    tasks.spawn("log rotation", async move {
        loop {
            tokio::select! {
                () = shutdown.stopping() => return,
                _ = hangup.recv() => rotated(),
                _ = user.recv() => rotated(),
            }
        }
    });
    Ok(())
}

/// Requests to reload the configuration: SIGHUP, which also reopens log files.
#[derive(Debug)]
pub struct Reloads(tokio::signal::unix::Signal);

impl Reloads {
    /// Must be called inside an async runtime. From then on SIGHUP does not end the process.
    ///
    /// # Errors
    /// The operating system refused the handler.
    pub fn listen() -> Result<Self, SignalError> {
        handler("SIGHUP", SignalKind::hangup()).map(Reloads)
    }

    /// Waits for a signal. Several signals before the call count as one.
    pub async fn next(&mut self) {
        if self.0.recv().await.is_none() {
            std::future::pending().await
        }
    }
}

fn handler(name: &'static str, kind: SignalKind) -> Result<tokio::signal::unix::Signal, SignalError> {
    signal(kind).map_err(|source| SignalError { name, source })
}

fn handle_signal(shutdown: &Shutdown, name: &str) {
    if shutdown.is_draining() {
        shutdown.stop(name)
    } else {
        shutdown.drain(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_signal_drains_and_the_second_stops() {
        let shutdown = Shutdown::new();
        handle_signal(&shutdown, "SIGTERM");
        assert!(shutdown.is_draining() && !shutdown.is_stopping());
        handle_signal(&shutdown, "SIGINT");
        assert!(shutdown.is_stopping());
    }
}
