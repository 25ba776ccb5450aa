//! The command line of `rig`.

use crate::{baseline::Baseline, entity_kinds::Kind};
use clap::{Args, Parser, Subcommand, ValueEnum as _};
use std::{net::SocketAddr, path::PathBuf, time::Duration};

/// Measures troop: each figure is a ratio to a baseline in the same run, or a count
#[derive(Parser)]
#[command(name = "rig", version)]
pub struct Cli {
    /// Program to measure [default: the build of the profile release in the target directory of ./ci]
    #[arg(long, env = "TROOP_BIN", global = true)]
    pub troop: Option<PathBuf>,
    /// Also write the report to FILE.md and FILE.json
    #[arg(long, value_name = "FILE", global = true)]
    pub out: Option<PathBuf>,
    /// Also fail on times above their ceiling, not only on counts. For an otherwise idle machine
    #[arg(long, global = true)]
    pub strict: bool,
    #[command(subcommand)]
    pub subject: Subject,
}

#[derive(Subcommand)]
pub enum Subject {
    /// CPU time per request, compared with other proxies
    Proxy(ProxyArgs),
    /// Instructions per request in user space, compared with nginx
    Instructions(InstructionsArgs),
    /// Three nodes: latency of writes, and time until every node applies them
    Writes(WritesArgs),
    /// Five nodes that are far apart: latency of writes, compared with the round trip to the nearest majority
    Distance(DistanceArgs),
    /// More and more edges: time until the last one serves a write, and CPU time of the idle leader
    Edges(EdgesArgs),
    /// Memory of an idle node and of a cluster with a configuration, and whether writes get slower with it
    Memory(MemoryArgs),
    /// Three nodes: `troop config apply` with very many consumers
    Document(DocumentArgs),
    /// Each kind of entity with N and with 10 N: whether time or memory grows faster than that
    Growth(GrowthArgs),
    /// Memory for large bodies of `POST /config`, and for an export
    LargeInputs,
    /// Many routes with counts in their regex or with query parameters, and a slow log server
    Scale,
    /// 100,000 services, a million consumers, 50,000 certificates and 10,000 upstreams
    Large {
        /// The installations to measure; all by default
        kinds: Vec<Installation>,
        /// The size of the installations, in percent
        #[arg(long, default_value_t = 100)]
        percent: usize,
    },
    /// Consistent hashing with many targets: their shares, and the time to add one
    Hashing,
    /// Requests that pass proxy-cache, and its responses to conditions and failures
    Cache,
    /// Whether latency increases while the configuration changes
    Churn(ChurnArgs),
    /// CPU time per TLS handshake, compared with nginx
    Handshakes(RoundsArgs),
    /// CPU time of a request over HTTP/3, compared with Caddy and an nginx with QUIC
    Http3(RoundsArgs),
    /// CPU time of an access log line
    AccessLog(RoundsArgs),
    /// Two workers: CPU time compared with separate nodes, and how evenly they share few connections
    Workers(RoundsArgs),
    /// CPU time of cached responses and of known tokens
    Plugins(RoundsArgs),
    /// CPU time and size of responses with gzip, compared with nginx at the same level
    Compression(RoundsArgs),
    /// Memory of idle client connections
    Connections(ConnectionsArgs),
    /// Memory of idle WebSockets, event streams and HTTP/2 connections
    Idle,
    /// Instructions and system calls of a request over HTTP/2, compared with HAProxy
    Http2,
    /// Writes, reads and the loss of the leader, compared with etcd. The variable ETCD names its program
    Etcd(EtcdArgs),
    /// Three nodes: a fourth one that receives a large snapshot, and the writes meanwhile
    Snapshot(SnapshotArgs),
    /// The controller with a real API server, compared with Traefik: time until a route is served, failed requests, memory
    Kubernetes(KubernetesArgs),
    /// All figures of docs/src/reference/performance.md about whole processes, except for edges, growth, large inputs, hashing, the large document, the snapshot
    /// and the comparisons with etcd and Traefik
    Compare(CompareArgs),
    /// Be the baseline `relay`
    #[command(hide = true)]
    Relay { listen: SocketAddr, origin: SocketAddr },
}

#[derive(Args, Clone, Copy, Debug)]
pub struct RoundsArgs {
    /// Pairs of rounds per figure
    #[arg(long, default_value_t = 16)]
    pub rounds: usize,
    /// Length of a round in milliseconds. Short, so that other processes disturb both rounds of a pair
    /// equally
    #[arg(long, default_value_t = 500)]
    pub round_ms: u64,
}

impl RoundsArgs {
    pub fn round(self) -> Duration {
        Duration::from_millis(self.round_ms)
    }
}

#[derive(Args, Clone, Debug)]
pub struct ProxyArgs {
    /// Proxies to compare with
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "nginx,nginx-streaming,nginx-tcp,haproxy,relay"
    )]
    pub baselines: Vec<Baseline>,
    #[command(flatten)]
    pub rounds: RoundsArgs,
    /// Connections of the load
    #[arg(long, default_value_t = 64)]
    pub connections: usize,
}

#[derive(Args, Clone, Debug)]
pub struct InstructionsArgs {
    /// Number of requests for the first count. The second one has twice as many
    #[arg(long, default_value_t = 2_000)]
    pub requests: usize,
    /// Count troop only
    #[arg(long)]
    pub without_nginx: bool,
    /// Keep callgrind's files in this directory, with tables of the hot functions
    #[arg(long, value_name = "DIR")]
    pub keep: Option<PathBuf>,
}

#[derive(Args, Clone, Copy, Debug)]
pub struct WritesArgs {
    /// Number of sequential writes, and of routes whose effect is awaited
    #[arg(long, default_value_t = 500)]
    pub samples: usize,
    /// Concurrent writers in the last part
    #[arg(long, default_value_t = 16)]
    pub writers: usize,
    /// Writes per concurrent writer
    #[arg(long, default_value_t = 200)]
    pub writes_each: usize,
}

#[derive(Args, Clone, Debug)]
pub struct DistanceArgs {
    /// Round trips to the nearest majority in milliseconds
    #[arg(long, value_delimiter = ',', default_value = "50,150,300")]
    pub round_trips_ms: Vec<u64>,
    /// Number of sequential writes for each figure
    #[arg(long, default_value_t = 30)]
    pub distant_writes: usize,
}

#[derive(Args, Clone, Debug)]
pub struct EdgesArgs {
    /// Numbers of edges, in ascending order
    #[arg(long, value_delimiter = ',', default_value = "25,50,100,200")]
    pub counts: Vec<usize>,
    /// No more edges are started after this many seconds. Those that run by then are the last count
    #[arg(long, default_value_t = 150)]
    pub seconds: u64,
}

#[derive(Args, Clone, Copy, Debug)]
pub struct MemoryArgs {
    /// Number of services, each with one route
    #[arg(long, default_value_t = 10_000)]
    pub services: usize,
}

#[derive(Args, Clone, Copy, Debug)]
pub struct DocumentArgs {
    /// Number of consumers, each with one key
    #[arg(long, default_value_t = 100_000)]
    pub consumers: usize,
}

#[derive(Args, Clone, Debug)]
pub struct GrowthArgs {
    /// N, the smaller number of entities
    #[arg(long, default_value_t = 1_000)]
    pub entities_few: usize,
    #[arg(long, value_delimiter = ',', default_values_t = Kind::value_variants().to_vec(), value_enum)]
    pub kinds: Vec<Kind>,
}

#[derive(Args, Clone, Copy, Debug)]
pub struct ChurnArgs {
    /// Number of existing routes
    #[arg(long, default_value_t = 10_000)]
    pub routes: usize,
    /// Time between two changes in milliseconds
    #[arg(long, default_value_t = 5)]
    pub every_ms: u64,
    /// Number of rounds with changes. Each is paired with one without
    #[arg(long, default_value_t = 12)]
    pub laps: usize,
    /// Length of a round in milliseconds
    #[arg(long, default_value_t = 2_500)]
    pub lap_ms: u64,
}

impl ChurnArgs {
    pub fn every(self) -> Duration {
        Duration::from_millis(self.every_ms)
    }

    pub fn lap(self) -> Duration {
        Duration::from_millis(self.lap_ms)
    }
}

#[derive(Args, Clone, Copy, Debug)]
pub struct ConnectionsArgs {
    /// Number of idle connections
    #[arg(long, default_value_t = 10_000)]
    pub idle_connections: usize,
}

#[derive(Args, Clone, Debug)]
pub struct EtcdArgs {
    /// Sizes of the clusters
    #[arg(long, value_delimiter = ',', default_value = "3,5", value_parser = cluster_size)]
    pub members: Vec<usize>,
    /// Pairs of rounds per figure
    #[arg(long, default_value_t = 10)]
    pub rounds: usize,
    /// Operations of a round with one client
    #[arg(long, default_value_t = 100)]
    pub operations: usize,
    /// Numbers of concurrent clients
    #[arg(long, value_delimiter = ',', default_value = "64,256")]
    pub clients: Vec<usize>,
    /// Length of a round with concurrent clients in milliseconds
    #[arg(long, default_value_t = 2_000)]
    pub round_ms: u64,
    /// How often each leader is killed
    #[arg(long, default_value_t = 50)]
    pub kills: usize,
}

/// With an even number, troop has one voter less than etcd.
fn cluster_size(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(size @ (3 | 5 | 7)) => Ok(size),
        _ => Err("expected 3, 5 or 7".to_owned()),
    }
}

#[derive(Args, Clone, Copy, Debug)]
pub struct SnapshotArgs {
    /// Number of entities: consumers, each with a key
    #[arg(long, default_value_t = 100_000)]
    pub entities: usize,
    /// Concurrent writers
    #[arg(long, default_value_t = 16)]
    pub snapshot_writers: usize,
}

#[derive(Args, Clone, Copy, Debug)]
pub struct KubernetesArgs {
    /// Number of HTTPRoutes that are added under load, each with a Service
    #[arg(long, default_value_t = 3_000)]
    pub http_routes: usize,
    /// Number of further routes, whose time is measured. 0 leaves troop out
    #[arg(long, default_value_t = 300)]
    pub new_routes: usize,
    /// The same for Traefik, which takes seconds for each. 0 leaves Traefik out
    #[arg(long, default_value_t = 30)]
    pub new_routes_traefik: usize,
    /// Number of routes with which memory is read
    #[arg(long, default_value_t = 5_000)]
    pub http_routes_for_memory: usize,
    /// Members of troop's cluster
    #[arg(long, default_value_t = 3, value_parser = cluster_size)]
    pub nodes: usize,
}

#[derive(Args, Clone, Debug)]
pub struct CompareArgs {
    #[command(flatten)]
    pub proxy: ProxyArgs,
    #[command(flatten)]
    pub instructions: InstructionsArgs,
    #[command(flatten)]
    pub connections: ConnectionsArgs,
    #[command(flatten)]
    pub memory: MemoryArgs,
    #[command(flatten)]
    pub churn: ChurnArgs,
    #[command(flatten)]
    pub writes: WritesArgs,
    #[command(flatten)]
    pub distance: DistanceArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Installation {
    /// Each service has a route with a path, and `rate-limiting` with a limit of its own.
    Services,
    /// Each service has a route with a host, and `cors` with its defaults.
    UniformServices,
    /// Each service has tags, two routes and 2.3 plugins on average, and one in twenty has a regex.
    RealisticServices,
    Consumers,
    Certificates,
    Sites,
    Upstreams,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn no_two_arguments_of_a_command_have_the_same_name() {
        Cli::command().debug_assert();
    }
}
