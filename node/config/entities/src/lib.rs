//! The typed forms of routes, services, upstreams, targets, certificates and plugin instances. An entity is parsed once
//! into its form, which the model, the lint, the preview, the compiled configuration and the console then share.
//!
//! The schema filled in every field when the entity was written, so most fields are required here. A field that was set
//! to null takes its default, unless its type is an `Option`. Unknown fields are ignored.

mod certificate;
mod plugin;
mod plugin_config;
mod pool;
mod protocols;
mod reading;
mod reference;
mod route;
mod service;
mod split_record;
mod target;
mod upstream;

pub use certificate::CertificateRecord;
pub use plugin::{OrderingRecord, PluginOptions, PluginRecord};
pub use plugin_config::PluginConfig;
pub use pool::Pool;
pub use protocols::{Protocols, Traffic};
pub use reading::{Typed, Unreadable, whole};
pub use reference::Reference;
pub use route::{
    AccessLogMode, EndpointRecord, PUBLIC_TAG, RouteOptions, RouteRecord,
    forwarding::{
        BackendRecord, CorsRecord, FiltersRecord, HeaderEditsRecord, HeaderRecord, Mirror, NewPathRecord,
        RedirectRecord, Retry, RewriteRecord, RouteTimeouts,
    },
    matching::{MatchFields, PathFields, RuleFields, ValueFields, Wildcard},
};
pub use service::{ProxyProtocol, SansRecord, ServiceOptions, ServiceRecord};
pub use target::TargetRecord;
pub use upstream::{
    ActiveRecord, ChecksRecord, HashingRecord, HealthyRecord, PassiveRecord, UnhealthyRecord, UpstreamRecord,
};
