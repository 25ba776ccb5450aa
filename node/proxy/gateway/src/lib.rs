//! The data plane of a node: it accepts connections, routes requests and proxies them to upstreams.
//!
//! The modules are listed in the order in which a request passes them. Each imports only the modules below it:
//!
//! | module | content |
//! |---|---|
//! | `certificate_expiry`, `kong_metrics` | warnings and metrics derived from the gateway's status |
//! | `gateway` | start, drain and stop of the data plane |
//! | `open_ports` | opens and closes the ports of `listeners` entities |
//! | `worker` | one thread with its runtime: accept loop and sockets |
//! | `test_request` | test requests, with a trace of each step |
//! | `subrequests` | requests that plugins send through the routes |
//! | `stream` | TCP, TLS passthrough and UDP proxying |
//! | `downstream` | listeners, PROXY protocol, TLS termination, HTTP/1.1 and HTTP/2 connections, WebSocket tunnels |
//! | `proxy` | the phases of a request: validate, route, plugins, forward, respond, log |
//! | `upstream` | retries, connection pools, HTTP/1.1 and HTTP/2 towards the service |
//! | `protections` | fair admission per service, throttling of slow plugins, overload detection, and the watchdog |
//! | `observe` | access log, span export, metrics, traffic by route |
//! | `sharing` | traffic counts, samples and reports that nodes exchange |
//! | `options` | the argument of [`Gateway::start`] |
//! | the rest | client certificate verification for the management APIs |
//!
//! Workers own their connections, pools and counters and never wait for each other. Store reads, DNS and compilation of
//! the configuration run on the control runtime. Workers get the result as one immutable `CompiledConfig`, which a
//! request reads once.

mod certificate_expiry;
mod client_authorities;
mod downstream;
#[cfg(any(fuzzing, test))]
pub mod fuzzing;
mod gateway;
mod in_place;
pub mod kong_metrics;
mod observe;
mod open_ports;
mod options;
mod protections;
mod proxy;
mod reset_key;
pub mod sharing;
mod stream;
mod subrequests;
mod test_request;
mod upstream;
mod worker;

pub use crate::{
    certificate_expiry::CertificateExpiry,
    client_authorities::{ClientAuthorities, NoAuthority},
    downstream::{
        listener::{BoundAddress, ListenError},
        tls::{
            api_tls_config,
            default_certificate::{CertificateError, NodeCertificates},
        },
    },
    gateway::{
        Drained, Gateway, GatewayStatus, StartError,
        control::{NewLogs, ReloadError, WorkerControl},
    },
    observe::{
        access_log::{Reopen, loggers::AccessLogError},
        metrics::CounterSnapshot,
        response_times::ResponseTimes,
        tail::{Tail, TailWatch},
        traffic::collector::TrafficCollector,
    },
    options::{
        Charset, GatewayOptions, KeepaliveOptions, KeyFiles, ListenOptions, ListenerBounds, TlsOptions,
        Tracing,
    },
    proxy::route::explain::ExplainError,
    reset_key::ResetKey,
    test_request::TestRequestError,
};
pub use troop_backends::{
    AddressStatus, CertifiedKeyError, DefaultAuthorities, DnsOptions, RecordType, ServedCertificate,
    TargetStatus, UpstreamStatus, UpstreamVerification, VerificationDefaults,
};
pub use troop_compiled::{
    Broadcast, ConfigMetrics, PendingRecords, Plugins, RolloutOptions, RolloutSource, RolloutStage,
    RolloutStatus, size::config_budget,
};
pub use troop_http::{
    BodyFileOptions, CompressionOptions, ErrorPages, ErrorTemplate, ErrorTemplateError, Limits, RealIp,
    error_pages::ERROR_TEMPLATE_MAX_BYTES,
};
pub use troop_settings::{AccessLog, Coding, DnsRecord, ErrorType, Headers, ProxiedCondition, RealIpHeader};
pub use troop_writer::ConfigStore;
