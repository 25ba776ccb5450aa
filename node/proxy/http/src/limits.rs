//! The limits of the data plane that are not Kong settings, each with its reason.
//!
//! Every queue, buffer, wait and retry has a limit. A client that is merely slow reaches none of them, while a client
//! that sends one byte per second to hold a connection does.

use std::time::Duration;
use troop_stdx::memory::{self, Part};

#[derive(Clone, Debug)]
pub struct Limits {
    /// The memory limit of the whole process.
    pub memory_max_bytes: u64,
    /// The maximum size of a request head, including the request line. nginx allows four buffers of 8 KiB, and browsers
    /// with large cookies stay below that.
    pub head_max_bytes: usize,
    /// The time allowed from the first byte of a request head to its last. It limits the total, because a slow attacker
    /// could stay within any limit on the pause between bytes.
    pub head_timeout: Duration,
    /// How long a new connection may stay silent: browsers open some ahead of need, attackers open many.
    pub first_byte_timeout: Duration,
    /// How long a keep-alive connection may be idle between requests. Kong: the default is 75 s.
    pub idle_timeout: Duration,
    /// Total time for a request body. `None`: no deadline while the body keeps the minimum rate.
    pub body_deadline: Option<Duration>,
    /// Longest pause within a request body.
    pub body_pause_timeout: Duration,
    /// How long a request body, or a client reading a response, may be slower than
    /// [`rate_min_bytes`](Limits::rate_min_bytes).
    pub rate_grace: Duration,
    /// The maximum number of bodies of unknown length per worker that may be below the minimum rate at the same time.
    /// Each holds a client connection and an upstream connection. The default is a quarter of a worker's connections,
    /// which leaves room for other clients.
    pub slow_bodies_max: usize,
    /// How long an HTTP/2 connection may be silent before a PING is sent.
    pub http2_ping_interval: Duration,
    /// How long the client may take to acknowledge a PING.
    pub http2_ping_timeout: Duration,
    /// The minimum transfer rate in bytes per second, in either direction, or 0 for no limit. The default of 256 lets a
    /// phone on a bad link upload, but makes holding a connection cost bandwidth.
    pub rate_min_bytes: u64,
    /// How long a client may go without reading any part of its response.
    pub send_timeout: Duration,
    /// How long the streams of a deleted service may go on.
    pub drain_timeout: Duration,
    /// The number of requests after which a connection is closed, so that connections are rebalanced across workers.
    /// Kong: the default is 10,000.
    pub requests_per_connection_max: u64,
    /// The maximum number of client connections per worker. At the limit, idle connections are closed for new ones.
    /// Kong: the default is 16,384.
    pub connections_per_worker_max: u64,
    /// The maximum number of upstream connections per worker, including idle ones.
    pub upstream_connections_per_worker_max: u64,
    /// Workers do not keep file descriptors whose number is at or above this value.
    pub descriptor_ceiling: u64,
    /// Connections per client address on this node, an IPv6 network of 64 bits counting as one address;
    /// `None` is no limit.
    pub connections_per_ip_max: Option<u32>,
    /// The maximum number of concurrent requests per worker, or `None` for no limit. Further requests get a 503.
    pub exchanges_per_worker_max: Option<u64>,
    /// How late a worker's timer tick may be before the worker counts as overloaded. `None` turns overload detection
    /// off.
    pub overload_lag: Option<Duration>,
    /// Whether retries are limited while a service responds to no requests or fails most attempts.
    pub has_retry_budget: bool,
    /// Whether requests are refused when their service has used up its share of connections or file descriptors. If
    /// false, this is only reported.
    pub protects_connections: bool,
    /// Whether bodies and requests are refused for lack of memory. Otherwise the shortage is only reported.
    pub protects_memory: bool,
    /// Whether slow plugins are throttled by queueing the requests of their routes. If false, such routes are only
    /// reported.
    pub protects_worker_time: bool,
    /// The maximum number of concurrent requests on one HTTP/2 connection. A client opens another connection for more.
    /// nginx's default is also 128.
    pub http2_streams_max: u32,
    /// How many streams per second a client may reset right after opening them on one HTTP/2 connection, or `None` for
    /// no limit. Browsers reset dozens when a user leaves a page, while a rapid-reset attack resets thousands.
    pub http2_resets_per_s_max: Option<u64>,
    /// The maximum size of a response head. It is higher than in nginx, which responds with 502 above 4 to 8 KiB,
    /// because some backends set many cookies.
    pub response_head_max_bytes: usize,
    /// The maximum number of interim (1xx) responses before the final response. An upstream that sends a thousand 103s
    /// is attacking.
    pub interim_responses_max: usize,
    /// How much of a request body is buffered in memory for retries. A request with a larger body is not retried,
    /// unless the whole body is in a file.
    pub replay_max_bytes: usize,
    /// The maximum amount of one body that is buffered in a file. nginx has the same limit for responses. A larger
    /// request is unlikely to be an upload whose service needs the length, and the service should not have to wait for
    /// its end.
    pub body_file_max_bytes: usize,
    /// The maximum total size of all body files, which fits a few of the largest or thousands of typical uploads.
    /// Further bodies are streamed.
    pub body_files_max_bytes: u64,
    /// The maximum number of concurrent reads and writes of body files. Further operations wait. Each takes a thread,
    /// and disks handle fewer than this at once anyway.
    pub body_file_tasks_max: usize,
    /// Largest body that a plugin can read.
    pub plugin_body_max_bytes: usize,
    /// How much of a response is read for plugins before it is sent. A larger response is forwarded without plugins
    /// reading it.
    pub plugin_response_max_bytes: usize,
    /// Concurrent store reads for consumers and credentials; more wait.
    pub store_reads_max: usize,
    /// Plugin chains cached per worker.
    pub chains_max: usize,
    /// The maximum number of concurrent health checks across all upstreams. Each takes a socket and some time on the
    /// control runtime. Further checks wait.
    pub health_checks_max: usize,
    /// Access log lines waiting for the disk, in bytes; more are dropped and counted.
    pub access_log_queue_max_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            memory_max_bytes: u64::MAX,
            head_max_bytes: 32 * 1024,
            head_timeout: Duration::from_secs(10),
            first_byte_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(75),
            body_deadline: None,
            body_pause_timeout: Duration::from_secs(60),
            rate_grace: Duration::from_secs(10),
            rate_min_bytes: 256,
            slow_bodies_max: 4_096,
            http2_ping_interval: Duration::from_secs(60),
            http2_ping_timeout: Duration::from_secs(20),
            send_timeout: Duration::from_secs(60),
            drain_timeout: Duration::from_secs(30),
            requests_per_connection_max: 10_000,
            connections_per_worker_max: 16_384,
            upstream_connections_per_worker_max: u64::MAX,
            descriptor_ceiling: u64::MAX,
            connections_per_ip_max: None,
            exchanges_per_worker_max: None,
            overload_lag: Some(Duration::from_millis(500)),
            has_retry_budget: true,
            protects_connections: true,
            protects_memory: true,
            protects_worker_time: true,
            http2_streams_max: 128,
            http2_resets_per_s_max: Some(200),
            response_head_max_bytes: 64 * 1024,
            interim_responses_max: 8,
            replay_max_bytes: 1024 * 1024,
            body_file_max_bytes: 1024 * 1024 * 1024,
            body_files_max_bytes: 4 * 1024 * 1024 * 1024,
            body_file_tasks_max: 32,
            plugin_body_max_bytes: 8 * 1024 * 1024,
            plugin_response_max_bytes: 32 * 1024 * 1024,
            store_reads_max: 64,
            chains_max: 4_096,
            health_checks_max: 4_096,
            access_log_queue_max_bytes: memory::max_bytes(Part::LogLines),
        }
    }
}

impl Limits {
    /// Returns the maximum number of UDP sessions per worker. Datagrams from further clients are dropped. UDP source
    /// addresses can be spoofed, so half of the connections are left for other protocols. In nginx, too, each session
    /// takes two connections.
    pub fn datagram_sessions_max(&self) -> u64 {
        match self.protects_connections {
            true => (self.connections_per_worker_max / 2).max(1),
            false => self.connections_per_worker_max,
        }
    }
}

/// The timeouts for a connection to a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    pub connect: Duration,
    /// The longest allowed time between two successful writes.
    pub write: Duration,
    /// The longest allowed time between two successful reads.
    pub read: Duration,
}
