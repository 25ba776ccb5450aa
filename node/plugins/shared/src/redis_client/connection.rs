//! Keeps one connection to a Redis server open, and reconnects when it is lost.
//! A connection counts as open only after the server has responded to a command, because a hung server still accepts
//! connections.

use super::{
    server::{Driver, Login},
    topology::Address,
};
use redis::{RedisError, aio::MultiplexedConnection};
use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use troop_client::{Peer, TrustGeneration};
use troop_stdx::Backoff;
use troop_telemetry::Attempts;

/// The longest delay between connection attempts, so a restarted server is reconnected within this time.
const RETRY_MAX: Duration = Duration::from_secs(1);

const RETRY_FIRST: Duration = Duration::from_millis(50);

/// How long outstanding replies are awaited on a connection that is being replaced. A healthy server replies much
/// faster.
const DRAIN_MAX: Duration = Duration::from_millis(100);

/// The discovered address of a server, or the reason why discovery failed. It is `None` until the first discovery has
/// finished.
pub(super) type Found = Option<Result<Address, Arc<str>>>;

pub(super) type Target = watch::Receiver<Found>;

#[derive(Clone)]
pub(super) enum State {
    /// The first connection attempt, or the first attempt after a lost connection, is still in progress.
    Connecting,
    /// The open connection, with its sequence number.
    Connected(MultiplexedConnection, u64),
    /// The last attempt failed for this reason. Further attempts are being made.
    Failed(Arc<str>),
}

/// Why the client abandons a connection even though the server keeps it open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The server did not respond to a command in time.
    Silent,
    /// The server has become a replica. After a failover, a new connection to the same address or name may reach the
    /// new primary.
    ReadOnly,
}

pub(super) struct Connection {
    /// The server's name for logs: its host and port, or the primary's name in Sentinel.
    pub name: Arc<str>,
    pub target: Target,
    pub login: Login,
    pub state: watch::Sender<State>,
    /// The sequence number of the last connection that a client has marked as faulty, and the reason.
    pub faulty: watch::Receiver<(u64, Fault)>,
}

impl Connection {
    /// Keeps the connection open until all clients have been dropped.
    pub async fn keep(self) {
        let state = self.state.clone();
        tokio::select! {
            () = state.closed() => {}
            () = self.connect_repeatedly() => {}
        }
    }

    async fn connect_repeatedly(mut self) {
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        let mut has_failed = false;
        let attempts = Attempts::of(format!("Redis at {} fails", self.name));
        for number in 1_u64.. {
            let generation = TrustGeneration::current();
            match attempts.watch(self.connect()).await {
                Ok((connection, driver, peer)) => {
                    if std::mem::take(&mut has_failed) {
                        tracing::info!(server = &*self.name, "connected to Redis again");
                    }
                    let since = Instant::now();
                    self.state.send_replace(State::Connected(connection, number));
                    let next = match self.drive(driver, &peer, number, generation).await {
                        None => State::Connecting,
                        Some(Fault::Silent) => {
                            has_failed = true;
                            attempts.failed(&"it does not respond");
                            tracing::warn!(server = &*self.name, "Redis does not respond");
                            State::Failed("it does not respond".into())
                        }
                        // Nothing is logged here, because `RedisClient` already logs the refused command.
                        Some(Fault::ReadOnly) => State::Failed("it is a read-only replica".into()),
                    };
                    self.state.send_replace(next);
                    if since.elapsed() > RETRY_MAX {
                        backoff.reset();
                        continue;
                    }
                }
                Err(error) => {
                    if !std::mem::replace(&mut has_failed, true) {
                        tracing::warn!(server = &*self.name, %error, "cannot connect to Redis; retrying");
                    }
                    self.state.send_replace(State::Failed(error.to_string().into()));
                }
            }
            let delay = backoff.next_delay(rand::random());
            tokio::select! {
                () = sleep(delay) => {}
                Ok(()) = self.target.changed() => backoff.reset(),
            }
        }
    }

    /// Makes one connection attempt, and restarts it if the target address changes meanwhile.
    async fn connect(&mut self) -> Result<(MultiplexedConnection, Driver, Peer), RedisError> {
        loop {
            let found = self
                .target
                .wait_for(Option::is_some)
                .await
                .ok()
                .and_then(|found| found.clone());
            let found = found.unwrap_or_else(|| Err("the node is stopping".into()));
            let address = found.map_err(|reason| io::Error::other(reason.to_string()))?;
            let connecting = timeout(self.login.connect_timeout, self.login.connect(&address));
            tokio::select! {
                connected = connecting => return connected.unwrap_or_else(|_| Err(no_response())),
                // `changed` returns an error if the address is fixed, which disables this branch.
                Ok(()) = self.target.changed() => {}
            }
        }
    }

    /// Drives a connection until it ends or has to be replaced. Returns the fault if a client has marked the connection
    /// as faulty.
    async fn drive(
        &mut self,
        mut driver: Driver,
        peer: &Peer,
        number: u64,
        generation: TrustGeneration,
    ) -> Option<Fault> {
        let faulty = &mut self.faulty;
        let given_up = async move {
            let faulty = faulty.wait_for(|(faulty, _)| *faulty >= number).await;
            faulty.map(|faulty| faulty.1)
        };
        tokio::select! {
            () = &mut driver => return None,
            // `given_up` returns an error if all clients have been dropped, which disables this branch.
            Ok(fault) = given_up => return Some(fault),
            () = peer.moved() => {}
            () = generation.ended(), if self.login.is_verified => {}
            Ok(()) = self.target.changed() => {}
        }
        self.state.send_replace(State::Connecting);
        // The driver finishes as soon as the last outstanding reply has arrived.
        _ = timeout(DRAIN_MAX, driver).await;
        None
    }
}

fn no_response() -> RedisError {
    io::Error::new(io::ErrorKind::TimedOut, "no response in time").into()
}
