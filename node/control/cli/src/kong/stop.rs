//! `kong stop`, `quit` and `reload`, which send signals to the running node. `stop` gives open requests only a moment
//! to finish, and `quit` gives them as long as its options specify.

use std::io::Write;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Signal, kill_process};

use super::arguments::Arguments;
use super::error::KongError;
use super::running::{RunningNode, find, last_reload};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long `kong stop` lets open requests finish. Kong: `stop` closes open connections, so the period is short.
const STOP_GRACE: Duration = Duration::from_secs(2);
/// How long to wait for the process to exit after its connections were closed. The rest of a shutdown takes
/// milliseconds, or up to 5 s if tasks hang.
const END_MAX: Duration = Duration::from_secs(20);
/// How long `kong reload` waits for the result. It is longer than the time that the node itself waits for its files and
/// its workers.
const RELOAD_MAX: Duration = Duration::from_secs(60);

pub(super) fn stop(prefix: &Path, output: &mut dyn Write) -> Result<(), KongError> {
    let node = running(prefix)?;
    end(prefix, &node, Signal::TERM, STOP_GRACE)?;
    Ok(writeln!(output, "Kong stopped")?)
}

pub(super) fn stop_if_running(prefix: &Path) -> Result<(), KongError> {
    match find(prefix) {
        Some(node) => end(prefix, &node, Signal::TERM, STOP_GRACE).map(drop),
        None => Ok(()),
    }
}

pub(super) fn quit(prefix: &Path, arguments: &Arguments, output: &mut dyn Write) -> Result<(), KongError> {
    let [wait, timeout] =
        [("--wait", 0), ("--timeout", 10)].map(|(name, default)| arguments.seconds(name, default));
    let (wait, timeout) = (
        Duration::from_secs(wait?.into()),
        Duration::from_secs(timeout?.max(1).into()),
    );
    let node = running(prefix)?;
    let text = if !wait.is_zero() && has_ended(prefix, wait) {
        "Kong stopped while waiting (unexpected)"
    } else if end(prefix, &node, Signal::QUIT, timeout)? {
        "Kong stopped (gracefully)"
    } else {
        "Timeout, Kong stopped forcefully"
    };
    Ok(writeln!(output, "{text}")?)
}

pub(super) fn reload(prefix: &Path, output: &mut dyn Write, errors: &mut dyn Write) -> Result<(), KongError> {
    let node = running(prefix)?;
    let before = last_reload(prefix).map_or(0, |(number, _)| number);
    send(&node, Signal::HUP)?;
    let warning = wait_reloaded(prefix, before)?;
    if !warning.is_empty() {
        writeln!(errors, "warning: {warning}")?;
    }
    Ok(writeln!(output, "Kong reloaded")?)
}

fn wait_reloaded(prefix: &Path, before: u64) -> Result<String, KongError> {
    let deadline = Instant::now() + RELOAD_MAX;
    while Instant::now() < deadline {
        sleep(POLL_INTERVAL);
        if let Some((_, result)) = last_reload(prefix).filter(|(number, _)| *number != before) {
            return result.map_err(KongError::NotReloaded);
        }
        running(prefix)?;
    }
    Err(KongError::ReloadUnconfirmed)
}

fn running(prefix: &Path) -> Result<RunningNode, KongError> {
    find(prefix).ok_or_else(|| KongError::NotRunning(prefix.to_owned()))
}

/// Sends `signal` to the node and waits for it to exit. If it still runs after `grace`, its open connections are closed
/// by force. Returns whether it exited gracefully.
fn end(prefix: &Path, node: &RunningNode, signal: Signal, grace: Duration) -> Result<bool, KongError> {
    send(node, signal)?;
    if has_ended(prefix, grace) {
        return Ok(true);
    }
    send(node, Signal::TERM)?;
    if has_ended(prefix, END_MAX) {
        return Ok(false);
    }
    Err(KongError::StillRunning {
        prefix: prefix.to_owned(),
        seconds: (grace + END_MAX).as_secs(),
    })
}

fn has_ended(prefix: &Path, within: Duration) -> bool {
    let deadline = Instant::now() + within;
    loop {
        if find(prefix).is_none() {
            return true;
        }
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL_INTERVAL);
    }
}

fn send(node: &RunningNode, signal: Signal) -> Result<(), KongError> {
    match kill_process(node.pid, signal) {
        // `ESRCH` means that the process has already exited.
        Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
        Err(error) => Err(KongError::NoSignal {
            pid: node.pid.as_raw_nonzero().get(),
            reason: error.to_string(),
        }),
    }
}
