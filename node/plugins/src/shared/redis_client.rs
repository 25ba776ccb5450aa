//! Connections to Redis servers. Each server has one connection per node, on which the requests of all plugins and
//! workers are sent without waiting for each other's replies.
//! A server that hangs delays the requests of one timeout. After that they fail at once until it responds again.

mod connection;
mod server;

pub(crate) use server::RedisServer;

use connection::{Connection, Fault, State};
use redis::{Cmd, FromRedisValue, RedisError, aio::MultiplexedConnection};
use std::{
    collections::HashMap,
    convert::Infallible,
    fmt,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use thiserror::Error;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, error::Elapsed, timeout_at},
};
use troop_plugin_api::BackgroundTasks;
use troop_stdx::clock::now_s;

/// How often the log says that a server refuses commands. It may refuse every one.
const REPORT_INTERVAL_S: u64 = 60;

/// Why a command has no result.
#[derive(Clone, Debug, Error)]
pub(crate) enum RedisFailure {
    #[error("the Redis server {server} cannot be reached: {reason}")]
    Unavailable { server: Arc<str>, reason: Arc<str> },
    #[error("the Redis server {server} does not respond within {within:?}")]
    Timeout { server: Arc<str>, within: Duration },
    /// The server refused the command, or closed the connection before it replied.
    #[error("the Redis server {server} did not execute a command: {reason}")]
    Command { server: Arc<str>, reason: Arc<str> },
}

/// The clients of a node. Instances with the same settings share one.
#[derive(Clone, Default)]
pub(crate) struct RedisClients(Arc<Mutex<HashMap<RedisServer, Weak<RedisClient>>>>);

impl fmt::Debug for RedisClients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisClients").finish_non_exhaustive()
    }
}

impl RedisClients {
    /// Starts to connect if this is the first client of the server.
    pub fn client(
        &self,
        server: RedisServer,
        background_tasks: &Arc<dyn BackgroundTasks>,
    ) -> Arc<RedisClient> {
        let mut clients = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = clients.get(&server).and_then(Weak::upgrade) {
            return client;
        }
        clients.retain(|_, client| client.strong_count() > 0);
        let client = Arc::new(RedisClient::start(server.clone(), background_tasks));
        clients.insert(server, Arc::downgrade(&client));
        client
    }
}

/// A client of one server. The connection is closed when nobody has it any more.
pub(crate) struct RedisClient {
    server: Arc<str>,
    timeout: Duration,
    state: watch::Receiver<State>,
    /// The number of the last connection that is of no use, and why.
    faulty: watch::Sender<(u64, Fault)>,
    keeps_keys_apart: AtomicBool,
    /// When the log last said that the server refuses a command, in seconds since 1970.
    reported_s: AtomicU64,
    lease: mpsc::WeakSender<Infallible>,
}

/// Keeps the connection open while the node stops.
pub(crate) struct Lease(
    #[allow(dead_code, reason = "its end is the message")] Option<mpsc::Sender<Infallible>>,
);

impl RedisClient {
    fn start(server: RedisServer, background_tasks: &Arc<dyn BackgroundTasks>) -> Self {
        let (state, received) = watch::channel(State::Connecting);
        let (lease, leases) = mpsc::channel(1);
        let faulty = watch::Sender::new((0, Fault::Silent));
        let client = RedisClient {
            server: format!("{}:{}", server.host, server.port).into(),
            timeout: server.timeout,
            state: received,
            faulty: faulty.clone(),
            keeps_keys_apart: AtomicBool::new(false),
            reported_s: AtomicU64::new(0),
            lease: lease.downgrade(),
        };
        let connection = Connection {
            name: Arc::clone(&client.server),
            server,
            state,
            faulty: faulty.subscribe(),
        };
        let closing = background_tasks.closing();
        let connecting = connection.keep(closing, (lease, leases));
        background_tasks.spawn("connect to Redis", Box::pin(connecting));
        client
    }

    /// For work that goes on after the last request.
    pub fn lease(&self) -> Lease {
        Lease(self.lease.upgrade())
    }

    /// Whether the last attempt to connect failed.
    pub fn is_down(&self) -> bool {
        matches!(&*self.state.borrow(), State::Failed(_))
    }

    /// Whether the server has refused a command because it names several keys. Servers that are a cluster behind
    /// one address do so.
    pub fn keeps_keys_apart(&self) -> bool {
        self.keeps_keys_apart.load(Relaxed)
    }

    /// Sends a command and waits for its reply.
    pub async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, RedisFailure> {
        let deadline = Instant::now() + self.timeout;
        let (mut connection, number) = self.connection(deadline).await?;
        let reply = timeout_at(deadline, command.query_async(&mut connection)).await;
        self.checked(reply, number)
    }

    fn checked<T>(
        &self,
        reply: Result<Result<T, RedisError>, Elapsed>,
        number: u64,
    ) -> Result<T, RedisFailure> {
        let Ok(reply) = reply else {
            self.give_up(number, Fault::Silent);
            return Err(self.late());
        };
        reply.map_err(|error| {
            // What follows are arguments, such as names of sessions.
            let text = error.to_string();
            let reason = text.split(", with args").next().unwrap_or_default();
            // Older servers have the code of an error in a script within its text.
            if error.code() == Some("READONLY") || reason.contains("READONLY") {
                self.give_up(number, Fault::ReadOnly);
            }
            if error.code() == Some("CROSSSLOT") {
                // Its sender goes on with one key per command.
                self.keeps_keys_apart.store(true, Relaxed);
            } else if error.code().is_some() && self.is_report_due(now_s()) {
                tracing::warn!(server = &*self.server, %reason, "Redis refuses a command");
            }
            RedisFailure::Command {
                server: Arc::clone(&self.server),
                reason: reason.into(),
            }
        })
    }

    fn give_up(&self, number: u64, fault: Fault) {
        self.faulty.send_if_modified(|faulty| {
            let is_later = faulty.0 < number;
            if is_later {
                *faulty = (number, fault);
            }
            is_later
        });
    }

    fn is_report_due(&self, now_s: u64) -> bool {
        let due = |last_s: u64| (now_s.abs_diff(last_s) >= REPORT_INTERVAL_S).then_some(now_s);
        self.reported_s.fetch_update(Relaxed, Relaxed, due).is_ok()
    }

    fn late(&self) -> RedisFailure {
        RedisFailure::Timeout {
            server: Arc::clone(&self.server),
            within: self.timeout,
        }
    }

    /// The current connection and its number. Waits if the node is connecting for the first time, or again after
    /// the server closed the connection.
    async fn connection(&self, deadline: Instant) -> Result<(MultiplexedConnection, u64), RedisFailure> {
        let failed = |reason: Arc<str>| RedisFailure::Unavailable {
            server: Arc::clone(&self.server),
            reason,
        };
        let mut state = self.state.clone();
        let known = state.wait_for(|state| !matches!(state, State::Connecting));
        let known = timeout_at(deadline, known).await.map_err(|_| self.late())?;
        match known.as_deref() {
            Ok(State::Connected(connection, number)) => Ok((connection.clone(), *number)),
            Ok(State::Failed(reason)) => Err(failed(Arc::clone(reason))),
            Ok(State::Connecting) | Err(_) => Err(failed("the node is stopping".into())),
        }
    }
}

#[cfg(test)]
mod tests;
