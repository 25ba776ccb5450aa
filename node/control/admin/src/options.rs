//! Options of the Admin API and the Status API: limits, timeouts, and how the node describes itself to clients.

use crate::{access::TokenUses, audit_log::AuditLog, body_memory::BodyMemory, node::logins::Logins};
use http::HeaderValue;
use std::{sync::Arc, time::Duration};
use troop_stdx::memory::{self, Part};

/// Controls when responses carry the `X-Troop-Revision` and `ETag` headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum RevisionHeaders {
    /// Send the headers only if the request uses a troop-specific option, such as `wait`, `min_revision`,
    /// `consistency`, `If-Match` or an `X-Troop-*` header. Other requests get only Kong's headers.
    #[default]
    OnRequest,
    /// Send the headers in every response that has a revision.
    Always,
}

/// The value that the APIs report for Kong's `database` setting. Kong clients use it to choose between writing entities
/// and posting a declarative configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Database {
    /// Report `off` while the configuration is exactly the last declarative document that was loaded, and `postgres`
    /// otherwise.
    #[default]
    ByLastWrite,
    /// DB-less mode: only whole declarative configurations are accepted, and the node is not ready until it has one.
    Off,
    Postgres,
}

/// The limits, timeouts and settings of the Admin API and the Status API. The default values are the ones used in
/// production.
#[derive(Clone, Debug)]
pub struct Options {
    /// The maximum size of a request body. Kong: this is `nginx_admin_client_max_body_size`, which defaults to 10 MB.
    pub body_size_max_bytes: u64,
    /// The memory for request bodies, or `None` if only the size of each body is limited.
    pub body_memory: Option<Arc<BodyMemory>>,
    /// The maximum number of JSON values in a body that is not a declarative configuration.
    pub json_values_max: usize,
    /// The maximum number of arguments in a request, counted separately for the query string and the body. Kong: the
    /// limit is 1000.
    pub args_max: usize,
    /// The maximum nesting depth of form field names such as `a.b[c]`. No schema comes close to this depth.
    pub arg_depth_max: usize,
    /// The time limit for receiving a request's headers, counted from the first byte or from the previous response.
    pub head_timeout: Duration,
    /// The time limit for receiving a request body, counted from the end of the headers.
    pub body_timeout: Duration,
    /// The maximum number of open connections per listener. Further connections get a 503 response that states the
    /// reason.
    pub connections_max: usize,
    /// The maximum size of a request head, which is the size of hyper's read buffer. hyper rejects a larger head
    /// with 431.
    pub head_size_max_bytes: usize,
    pub head_fields_max: usize,
    /// How long a write may take to be committed.
    pub write_timeout: Duration,
    /// How long a read waits for the leader to confirm that this node's state is up to date.
    pub read_timeout: Duration,
    /// The maximum number of attempts for a write that conflicts with concurrent writes. Each retry first waits for the
    /// conflicting change, so many writers of one entity succeed one after another.
    pub write_attempts_max: u32,
    /// How long a committed write waits for this node's data plane to serve it, if the request has no `timeout` option.
    pub serve_timeout: Duration,
    /// The upper limit for a request's `timeout` option.
    pub wait_timeout_max: Duration,
    pub event_streams_max: usize,
    /// Interval of the comments that keep an idle event stream open.
    pub event_heartbeat: Duration,
    pub revision_headers: RevisionHeaders,
    pub database: Database,
    pub server_header: bool,
    pub latency_header: bool,
    /// The origins of web pages that may call the APIs, in addition to pages served from this machine.
    pub web_origins: Vec<HeaderValue>,
    /// The `Host` names, in addition to `localhost`, that a loopback Admin API listener accepts.
    pub web_hosts: Vec<String>,
    /// Whether clients may upload the code of plugins, which then runs on all nodes.
    pub plugin_upload: bool,
    /// Whether clients of the status API may take the node out of rotation.
    pub status_drain: bool,
    /// Whether all Admin API listeners require a token, including those on loopback.
    pub tokens_everywhere: bool,
    /// The audit log, or `None` if audit logging is disabled.
    pub audit_log: Option<Arc<AuditLog>>,
    pub token_uses: Arc<TokenUses>,
    /// The verifier for users' tokens from an identity provider, or `None` if no provider is configured.
    pub logins: Option<Arc<dyn Logins>>,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            body_size_max_bytes: 10 << 20,
            body_memory: None,
            json_values_max: json_values_max(memory::sizes().limit_bytes),
            args_max: 1_000,
            arg_depth_max: 32,
            // Kong: this is how long nginx keeps an idle connection open, and clients rely on it.
            head_timeout: Duration::from_secs(75),
            body_timeout: Duration::from_secs(60),
            connections_max: memory::max_entries(Part::AdminConnections),
            head_size_max_bytes: 64 << 10,
            head_fields_max: 100,
            write_timeout: Duration::from_secs(5),
            read_timeout: Duration::from_secs(5),
            write_attempts_max: 64,
            serve_timeout: Duration::from_secs(5),
            wait_timeout_max: Duration::from_secs(60),
            event_streams_max: 64,
            event_heartbeat: Duration::from_secs(15),
            revision_headers: RevisionHeaders::default(),
            database: Database::default(),
            server_header: true,
            latency_header: true,
            web_origins: Vec::new(),
            web_hosts: Vec::new(),
            plugin_upload: true,
            status_drain: true,
            tokens_everywhere: false,
            audit_log: None,
            token_uses: Arc::default(),
            logins: None,
        }
    }
}

/// Returns how many JSON values a body may have. A value takes up to 512 bytes with the copies that a write makes. The
/// minimum is more than the largest entity can have, and more than a batch of usual entities has.
fn json_values_max(limit_bytes: u64) -> usize {
    usize::try_from(limit_bytes / 512)
        .unwrap_or(usize::MAX)
        .max(500_000)
}
