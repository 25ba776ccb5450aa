//! Clients of Redis: of one server, of Sentinel or of Cluster. Each server has one connection per node, on which the
//! requests of all plugins and workers are sent without waiting for each other's replies.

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

/// How often the log says that a server refuses commands. It may refuse every one.
const REPORT_INTERVAL_S: u64 = 60;

/// The clients of a node. Instances with the same settings share one.
#[derive(Clone, Default)]
pub struct RedisClients(Arc<Mutex<HashMap<RedisServer, Weak<RedisClient>>>>);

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
        let client = Arc::new(RedisClient::start(&server, background_tasks));
        clients.insert(server, Arc::downgrade(&client));
        client
    }
}

/// Its connections are closed when nobody has it any more.
pub struct RedisClient {
    name: Arc<str>,
    servers: Servers,
    keeps_keys_apart: AtomicBool,
    /// When the log last said that the server refuses a command, in seconds since 1970.
    reported_s: AtomicU64,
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
            name: name.into(),
            keeps_keys_apart: AtomicBool::new(server.is_proxied || matches!(servers, Servers::Cluster(_))),
            servers,
            reported_s: AtomicU64::new(0),
            tasks,
        }
    }

    /// For work that goes on after the last request.
    pub fn lease(&self) -> Lease {
        self.tasks.lease()
    }

    /// Whether there is one server, and the last attempt to connect to it failed. Where another server can take
    /// over, only a command tells.
    pub fn is_down(&self) -> bool {
        matches!(&self.servers, Servers::Single(link) if link.is_down())
    }

    /// Whether a command must name one key only. A cluster behind one address shows that by refusing another.
    pub fn keeps_keys_apart(&self) -> bool {
        self.keeps_keys_apart.load(Relaxed)
    }

    /// Sends a command and waits for its reply. During a failover it may be executed twice.
    pub async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, RedisFailure> {
        let reply = self.send(command).await;
        self.read(reply)
    }

    /// As [`RedisClient::query`], for a command that has a substitute. `None` if the user may not send it.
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
        // The error would show the reply, which may be a session.
        let unreadable = |_| RedisFailure::Command {
            server: Arc::clone(&self.name),
            reason: "the reply has an unexpected type".into(),
            cause: Cause::Other,
        };
        let reply = reply.and_then(|reply| redis::from_redis_value(reply).map_err(unreadable));
        if let Err(RedisFailure::Command {
            server,
            reason,
            cause,
        }) = &reply
        {
            if *cause == Cause::CrossSlot {
                // Its sender goes on with one key per command.
                self.keeps_keys_apart.store(true, Relaxed);
            } else if *cause != Cause::Lost && self.is_report_due(now_s()) {
                tracing::warn!(server = &**server, %reason, "Redis refuses a command");
            }
        }
        reply
    }

    fn is_report_due(&self, now_s: u64) -> bool {
        let due = |last_s: u64| (now_s.abs_diff(last_s) >= REPORT_INTERVAL_S).then_some(now_s);
        self.reported_s.fetch_update(Relaxed, Relaxed, due).is_ok()
    }
}

#[cfg(test)]
mod tests;
