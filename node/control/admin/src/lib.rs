//! The Admin API and the Status API. Entity endpoints are generated from `troop-schema`, and all others are in
//! [`custom`]. Once a write has returned 2xx, this node's data plane serves it. Errors such as "no such service" or
//! "name taken" are never based on stale state. This crate reaches Raft and RocksDB only through
//! [`Store`](troop_store::Store), and cluster membership and the data plane only through [`ClusterControl`],
//! [`Serving`] and [`NodeInfo`].

mod access;
mod admin;
mod audit_log;
mod authenticated;
mod body_memory;
mod commit;
mod configuration_hash;
mod context;
mod custom;
mod endpoint;
mod entities;
mod error;
mod guards;
mod hint;
mod history;
mod history_events;
mod impact;
mod inventory;
mod json_lines;
mod kong_tools;
mod log_level;
mod logged_path;
mod missing_secrets;
mod node;
pub mod openapi;
mod options;
mod page;
mod parsing;
mod plugin_endpoints;
mod read;
pub mod reference;
mod response;
mod response_headers;
mod revoked;
mod search;
mod server;
mod status_api;
mod traced;
mod web_pages;
mod workspace;
mod write;
mod write_warnings;

pub use access::{AdminToken, Caller, TokenUses};
pub use admin::Admin;
pub use audit_log::AuditLog;
pub use authenticated::{AccessControl, Authenticated, TentativeRead};
pub use body_memory::BodyMemory;
pub use context::AdminParts;
pub use error::ApiError;
pub use log_level::LogLevel;
pub use node::encryption::EncryptionControl;
pub use node::log_level::LogLevelChange;
pub use node::logins::{Begun, Grant, Login, Logins, SignIn, SignedIn};
pub use node::members::{MemberControl, VoterChange};
pub use node::traits::{
    AddressHealth, ClusterControl, ClusterStatus, CompiledPlugin, Connections, ControlError, Health,
    HealthOverrideError, HostHealth, Identity, MemberRole, MemberStatus, NewToken, NodeHealthView, NodeId,
    NodeInfo, NodeRole, NodeTraffic, PluginInfo, Served, Serving, TokenInfo, TokenRequest, Traffic,
    UpstreamHealth, WaitScope, Weights,
};
pub use options::{Database, Options, RevisionHeaders};
pub use parsing::query::escape;
pub use plugin_endpoints::WithPluginEndpoints;
pub use response::{Body, Response};
pub use response_headers::ResponseInfo;
pub use server::{ListenerProtocol, Service, serve};
pub use status_api::{StatusApi, StatusParts};
pub use traced::Traced;
pub use troop_settings::TokenRule;
pub use troop_writer::{
    ConfigStore,
    roles::{BUILT_IN_ROLES, Rights, Role},
};
