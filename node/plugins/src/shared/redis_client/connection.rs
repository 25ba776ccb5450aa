//! Keeps one connection to a Redis server open, and connects again when it is lost.
//! A connection counts as open once the server has answered a `PING`: a server that hangs still accepts
//! connections.

use super::server::RedisServer;
use futures_util::future::BoxFuture;
use redis::{RedisError, aio::MultiplexedConnection};
use std::{
    convert::Infallible,
    io,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use troop_client::TrustGeneration;
use troop_stdx::Backoff;

/// A server that restarts is found again within this time.
const RETRY_MAX: Duration = Duration::from_secs(1);

const RETRY_FIRST: Duration = Duration::from_millis(50);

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
    /// Host and port.
    pub name: Arc<str>,
    pub server: RedisServer,
    pub state: watch::Sender<State>,
    /// The number of the last connection that clients gave up.
    pub faulty: watch::Receiver<(u64, Fault)>,
}

impl Connection {
    /// Runs until no client is left, or until the node stops and all leases have ended.
    pub async fn keep(
        self,
        closing: BoxFuture<'static, ()>,
        (lease, mut leases): (mpsc::Sender<Infallible>, mpsc::Receiver<Infallible>),
    ) {
        let stopped = async {
            closing.await;
            drop(lease);
            leases.recv().await;
        };
        let state = self.state.clone();
        tokio::select! {
            () = stopped => {}
            () = state.closed() => {}
            () = self.connect_repeatedly() => {}
        }
    }

    async fn connect_repeatedly(mut self) {
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        let mut has_failed = false;
        for number in 1_u64.. {
            let generation = TrustGeneration::current();
            let connecting = timeout(self.server.timeout, self.server.connect());
            match connecting.await.unwrap_or_else(|_| Err(no_answer())) {
                Ok((connection, driver)) => {
                    if std::mem::take(&mut has_failed) {
                        tracing::info!(server = &*self.name, "connected to Redis again");
                    }
                    let since = Instant::now();
                    self.state.send_replace(State::Connected(connection, number));
                    let is_faulty = self.faulty.wait_for(|(faulty, _)| *faulty >= number);
                    let is_faulty = tokio::select! {
                        () = driver => false,
                        () = generation.ended(), if self.server.is_verified() => false,
                        // An error means that no client is left.
                        Ok(_) = is_faulty => true,
                    };
                    let (_, fault) = *self.faulty.borrow();
                    let next = match fault {
                        _ if !is_faulty => State::Connecting,
                        Fault::Silent => {
                            has_failed = true;
                            tracing::warn!(server = &*self.name, "Redis does not respond");
                            State::Failed("it does not respond".into())
                        }
                        // The client reports what the server refuses.
                        Fault::ReadOnly => State::Failed("it is a read-only replica".into()),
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
            sleep(backoff.next_delay(rand::random())).await;
        }
    }
}

fn no_answer() -> RedisError {
    io::Error::new(io::ErrorKind::TimedOut, "no response in time").into()
}
