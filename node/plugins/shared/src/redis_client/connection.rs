//! Keeps one connection to a Redis server open, and connects again when it is lost.
//! A connection counts as open once the server has answered a command: a server that hangs still accepts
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
use troop_client::TrustGeneration;
use troop_stdx::Backoff;

/// A server that restarts is found again within this time.
const RETRY_MAX: Duration = Duration::from_secs(1);

const RETRY_FIRST: Duration = Duration::from_millis(50);

/// How long replies are awaited on a connection that is being replaced. Those of a server that works take far less.
const DRAIN_MAX: Duration = Duration::from_millis(100);

/// The address of a server, or why it is unknown. `None` until it was looked for.
pub(super) type Found = Option<Result<Address, Arc<str>>>;

pub(super) type Target = watch::Receiver<Found>;

#[derive(Clone)]
pub(super) enum State {
    /// The first attempt, or the first one after a loss, is not finished.
    Connecting,
    /// With the number of the connection.
    Connected(MultiplexedConnection, u64),
    /// Why the last attempt failed. Others follow.
    Failed(Arc<str>),
}

/// Why a connection is given up that the server keeps open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// It did not respond to a command in time.
    Silent,
    /// The server has become a replica. After a failover, its address or name leads to another server.
    ReadOnly,
}

pub(super) struct Connection {
    /// Host and port, or the name that sentinels use.
    pub name: Arc<str>,
    pub target: Target,
    pub login: Login,
    pub state: watch::Sender<State>,
    /// The number of the last connection that clients gave up.
    pub faulty: watch::Receiver<(u64, Fault)>,
}

impl Connection {
    /// Runs until no client is left.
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
        for number in 1_u64.. {
            let generation = TrustGeneration::current();
            match self.connect().await {
                Ok((connection, driver)) => {
                    if std::mem::take(&mut has_failed) {
                        tracing::info!(server = &*self.name, "connected to Redis again");
                    }
                    let since = Instant::now();
                    self.state.send_replace(State::Connected(connection, number));
                    let next = match self.drive(driver, number, generation).await {
                        None => State::Connecting,
                        Some(Fault::Silent) => {
                            has_failed = true;
                            troop_telemetry::background::retrying(
                                &format!("Redis at {} fails", self.name),
                                &"it does not respond",
                            );
                            tracing::warn!(server = &*self.name, "Redis does not respond");
                            State::Failed("it does not respond".into())
                        }
                        // The client reports what the server refuses.
                        Some(Fault::ReadOnly) => State::Failed("it is a read-only replica".into()),
                    };
                    self.state.send_replace(next);
                    if since.elapsed() > RETRY_MAX {
                        backoff.reset();
                        continue;
                    }
                }
                Err(error) => {
                    troop_telemetry::background::retrying(&format!("Redis at {} fails", self.name), &error);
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

    /// One attempt, which starts anew if the address changes.
    async fn connect(&mut self) -> Result<(MultiplexedConnection, Driver), RedisError> {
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
                connected = connecting => return connected.unwrap_or_else(|_| Err(no_answer())),
                // An error means that the address never changes.
                Ok(()) = self.target.changed() => {}
            }
        }
    }

    /// Runs a connection until it ends or is to be replaced. Returns why clients gave it up, if they did.
    async fn drive(&mut self, mut driver: Driver, number: u64, generation: TrustGeneration) -> Option<Fault> {
        let faulty = &mut self.faulty;
        let given_up = async move {
            let faulty = faulty.wait_for(|(faulty, _)| *faulty >= number).await;
            faulty.map(|faulty| faulty.1)
        };
        tokio::select! {
            () = &mut driver => return None,
            // An error means that no client is left.
            Ok(fault) = given_up => return Some(fault),
            () = generation.ended(), if self.login.is_verified => {}
            Ok(()) = self.target.changed() => {}
        }
        self.state.send_replace(State::Connecting);
        // It ends with the last reply.
        _ = timeout(DRAIN_MAX, driver).await;
        None
    }
}

fn no_answer() -> RedisError {
    io::Error::new(io::ErrorKind::TimedOut, "no response in time").into()
}
