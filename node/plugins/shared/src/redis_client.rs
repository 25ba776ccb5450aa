//! Redis clients for a single server, for Sentinel and for Cluster. Each node has one connection per server, on which
//! the commands of all plugins and workers are pipelined.
//!
//! Only the protocol comes from the crate redis. Its clients open their own connections, whereas these must come from
//! `troop-client`, for the node's resolver and CA certificates.

mod cluster;
mod connection;
mod failover;
mod failure;
mod link;
mod sentinel;
mod server;
mod slots;
mod tasks;
mod topology;

pub use failure::{Cause, RedisFailure};
pub use server::RedisServer;
pub use tasks::Lease;
pub use topology::Address;

use cluster::Cluster;
use link::Link;
use redis::{Cmd, FromRedisValue, Value};
use sentinel::Primary;
use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};
use tasks::Tasks;
use topology::Topology;
use troop_plugin_api::BackgroundTasks;
use troop_stdx::clock::now_s;
use troop_telemetry::Attempts;

/// The minimum interval between two log messages about refused commands, because a server may refuse every command.
const REPORT_INTERVAL_S: u64 = 60;

/// The Redis clients of a node. Plugin instances with the same settings share a client.
#[derive(Clone, Default)]
pub struct RedisClients(Arc<Mutex<HashMap<RedisServer, Weak<RedisClient>>>>);

impl fmt::Debug for RedisClients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisClients").finish_non_exhaustive()
    }
}

impl RedisClients {
    /// Returns the shared client for these settings. If there is none yet, it is created and starts connecting.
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
        let client = Arc::new(RedisClient::start(&server, background_tasks));
        clients.insert(server, Arc::downgrade(&client));
        client
    }
}

/// A client for one Redis deployment. Its connections are closed when the last reference to it is dropped.
pub struct RedisClient {
    name: Arc<str>,
    servers: Servers,
    needs_single_key_commands: AtomicBool,
    /// When a refused command was last logged, in seconds since 1970.
    reported_s: AtomicU64,
    commands: Attempts,
    tasks: Tasks,
}

enum Servers {
    Single(Link),
    Sentinel(Primary),
    Cluster(Cluster),
}

impl RedisClient {
    fn start(server: &RedisServer, background_tasks: &Arc<dyn BackgroundTasks>) -> Self {
        let tasks = Tasks::new(background_tasks);
        let (name, servers) = match &server.topology {
            Topology::Single(address) => {
                let link = Link::to(address, &server.login, &tasks);
                (address.to_string(), Servers::Single(link))
            }
            Topology::Sentinel { name, sentinels } => {
                let primary = Primary::start(name, sentinels, server, &tasks);
                (name.clone(), Servers::Sentinel(primary))
            }
            Topology::Cluster {
                seeds,
                redirections_max,
            } => {
                let cluster = Cluster::start(seeds, *redirections_max, server, &tasks);
                (seeds[0].to_string(), Servers::Cluster(cluster))
            }
        };
        RedisClient {
            commands: Attempts::of(format!("Redis at {name} refuses commands")),
            name: name.into(),
            needs_single_key_commands: AtomicBool::new(
                server.is_proxied || matches!(servers, Servers::Cluster(_)),
            ),
            servers,
            reported_s: AtomicU64::new(0),
            tasks,
        }
    }

    /// Returns a lease that keeps the connections open during shutdown, for work that continues after the last request.
    pub fn lease(&self) -> Lease {
        self.tasks.lease()
    }

    /// Whether this client has a single server and the last attempt to connect to it failed. With Sentinel or Cluster
    /// another server can take over, so an outage shows only when a command fails.
    pub fn is_down(&self) -> bool {
        matches!(&self.servers, Servers::Single(link) if link.is_down())
    }

    /// Whether each command may use only one key. That is so for Redis Cluster and for proxies, and for a single
    /// address once it has returned a `CROSSSLOT` error.
    pub fn needs_single_key_commands(&self) -> bool {
        self.needs_single_key_commands.load(Relaxed)
    }

    /// Sends a command and waits for its reply. During a failover, the command may be executed twice.
    pub async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, RedisFailure> {
        let reply = self.send(command).await;
        self.read(reply)
    }

    /// Like [`RedisClient::query`], but returns `None` if the Redis user may not run the command, so that the caller
    /// can fall back to another command.
    pub async fn query_if_allowed<T: FromRedisValue>(
        &self,
        command: &Cmd,
    ) -> Result<Option<T>, RedisFailure> {
        match self.send(command).await {
            Err(failure) if failure.cause() == Some(&Cause::Forbidden) => Ok(None),
            reply => self.read(reply).map(Some),
        }
    }

    async fn send(&self, command: &Cmd) -> Result<Value, RedisFailure> {
        match &self.servers {
            Servers::Single(link) => link.send(command).await,
            Servers::Sentinel(primary) => primary.send(command).await,
            Servers::Cluster(cluster) => cluster.send(command).await,
        }
    }

    fn read<T: FromRedisValue>(&self, reply: Result<Value, RedisFailure>) -> Result<T, RedisFailure> {
        // The library's error is discarded, because it quotes the reply, which may contain a session.
        let unreadable = |_| RedisFailure::Command {
            server: Arc::clone(&self.name),
            reason: "the reply has an unexpected type".into(),
            cause: Cause::Other,
        };
        let reply = reply.and_then(|reply| redis::from_redis_value(reply).map_err(unreadable));
        if reply.is_ok() {
            self.commands.succeeded();
        }
        // The connection reports the other kinds of failure.
        if let Err(RedisFailure::Command {
            server,
            reason,
            cause,
        }) = &reply
        {
            self.commands.failed(reason);
            if *cause == Cause::CrossSlot {
                // From now on, callers send one key per command.
                self.needs_single_key_commands.store(true, Relaxed);
            } else if *cause != Cause::Lost && self.is_report_due(now_s()) {
                tracing::warn!(server = &**server, %reason, "Redis refuses a command");
            }
        }
        reply
    }

    fn is_report_due(&self, now_s: u64) -> bool {
        let due = |last_s: u64| (now_s.abs_diff(last_s) >= REPORT_INTERVAL_S).then_some(now_s);
        self.reported_s.try_update(Relaxed, Relaxed, due).is_ok()
    }
}

#[cfg(test)]
mod tests;
