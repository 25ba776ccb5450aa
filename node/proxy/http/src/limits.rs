//! Limits of the data plane that are not Kong settings, each with its reason.
//!
//! Every queue, buffer, wait and retry has a limit. A client that is merely slow does not reach one; a client
//! that sends one byte per second to hold a connection does.

use std::time::Duration;

#[derive(Clone, Debug)]
pub struct Limits {
    /// Of the whole process.
    pub memory_max_bytes: u64,
    /// Largest head of a request, start line included. nginx takes four lines of 8 KiB; browsers with large
    /// cookies stay below.
    pub head_max_bytes: usize,
    /// From the first byte of a head to its last: a total, not a pause between bytes, which a slow attacker
    /// would keep.
    pub head_timeout: Duration,
    /// How long a new connection may stay silent: browsers open some ahead of need, attackers open many.
    pub first_byte_timeout: Duration,
    /// How long a client may keep a connection without another request. Kong: 75 s.
    pub idle_timeout: Duration,
    /// Total time for a request body. `None`: no deadline while the body keeps the minimum rate.
    pub body_deadline: Option<Duration>,
    /// Longest pause within a request body.
    pub body_pause_timeout: Duration,
    /// How long a request body, or a client reading a response, may be slower than
    /// [`rate_min_bytes`](Limits::rate_min_bytes).
    pub rate_grace: Duration,
    /// Bodies of unknown length that may be slower than the minimum rate at once, per worker. Each holds a
    /// client connection and an upstream connection; a quarter of a worker's connections leaves room for
    /// other clients.
    pub slow_bodies_max: usize,
    /// How long an HTTP/2 connection may be silent before a PING is sent.
    pub http2_ping_interval: Duration,
    /// How long the client may take to acknowledge a PING.
    pub http2_ping_timeout: Duration,
    /// Minimum transfer rate in bytes per second, in either direction: 256 lets a phone on a bad line upload
    /// and makes holding a connection cost bandwidth. Zero is no limit.
    pub rate_min_bytes: u64,
    /// How long a client may read nothing of a response.
    pub send_timeout: Duration,
    /// Requests on one connection. Kong: 10,000; then it is closed, so that connections spread over workers
    /// again.
    pub requests_per_connection_max: u64,
    /// Connections a worker holds at once; for more, idle ones are closed. Kong: 16,384.
    pub connections_per_worker_max: u64,
    /// Connections of a worker to backends, idle ones included.
    pub upstream_connections_per_worker_max: u64,
    /// Workers keep no file descriptor with this number or a higher one.
    pub descriptor_ceiling: u64,
    /// Connections per client address on this node, an IPv6 network of 64 bits counting as one address;
    /// `None` is no limit.
    pub connections_per_ip_max: Option<u32>,
    /// Concurrent requests per worker; further ones are answered with 503. `None` is no limit.
    pub exchanges_per_worker_max: Option<u64>,
    /// How late a worker's timer tick may be before the worker counts as overloaded. `None`: never.
    pub overload_lag: Option<Duration>,
    /// Whether retries are held back while a service answers nobody, or fails most attempts.
    pub has_retry_budget: bool,
    /// Whether a service that has its share of connections or files is refused. Otherwise it is only reported.
    pub protects_connections: bool,
    /// Whether bodies and requests are refused for lack of memory. Otherwise the shortage is only reported.
    pub protects_memory: bool,
    /// Whether the requests of routes with slow plugins wait for their turn. Otherwise such routes are only reported.
    pub protects_worker_time: bool,
    /// Concurrent requests on one HTTP/2 connection; a client opens another connection for more. nginx: 128.
    pub http2_streams_max: u32,
    /// Streams a second that a client may reset right after opening them, on one HTTP/2 connection. Browsers reset
    /// dozens when a user leaves a page; a rapid-reset attacker resets thousands. `None` is no limit.
    pub http2_resets_per_s_max: Option<u64>,
    /// Largest head of a response. nginx answers 502 above 4 to 8 KiB; some backends set many cookies.
    pub response_head_max_bytes: usize,
    /// Interim responses (1xx) before the final one; a thousand 103 are an attack.
    pub interim_responses_max: usize,
    /// How much of a request body is buffered in memory for retries. Above it a failed attempt is final, unless
    /// all of the body is in a file.
    pub replay_max_bytes: usize,
    /// Largest part of a body that is buffered in a file. nginx: the same for responses. A larger request is hardly
    /// an upload whose service needs the length, and the service should not wait for its end.
    pub body_file_max_bytes: usize,
    /// Size of all these files together: a few of the largest, or thousands of usual uploads. Further bodies are
    /// streamed.
    pub body_files_max_bytes: u64,
    /// Concurrent reads and writes of these files; more wait. Each has a thread, and disks work on fewer at once.
    pub body_file_tasks_max: usize,
    /// Largest body that a plugin can read.
    pub plugin_body_max_bytes: usize,
    /// How much of a response is read for plugins before it is sent. A larger one passes them unread.
    pub plugin_response_max_bytes: usize,
    /// Cached consumers and credentials: about 1 KiB each.
    pub lookup_cache_entries_max: usize,
    /// Concurrent store reads for consumers and credentials; more wait.
    pub store_reads_max: usize,
    /// Plugin chains cached per worker.
    pub chains_max: usize,
    /// Names cached by the resolver. Kong: 10,000.
    pub names_max: usize,
    /// Timeout of a DNS query; then the next name server is asked. Kong: 2 s.
    pub resolve_timeout: Duration,
    /// Concurrent health checks over all upstreams: each is a socket and a moment of the control runtime;
    /// more wait for their turn.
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
            lookup_cache_entries_max: 100_000,
            store_reads_max: 64,
            chains_max: 4_096,
            names_max: 10_000,
            resolve_timeout: Duration::from_secs(2),
            health_checks_max: 256,
            access_log_queue_max_bytes: 8 * 1024 * 1024,
        }
    }
}

impl Limits {
    /// UDP sessions per worker; datagrams of further clients are dropped. Client addresses of datagrams can be
    /// forged, so half of the connections are left to others. nginx: each session takes two.
    pub fn datagram_sessions_max(&self) -> u64 {
        match self.protects_connections {
            true => (self.connections_per_worker_max / 2).max(1),
            false => self.connections_per_worker_max,
        }
    }
}

/// Timeouts towards a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    pub connect: Duration,
    /// Between two successful writes.
    pub write: Duration,
    /// Between two successful reads.
    pub read: Duration,
}
