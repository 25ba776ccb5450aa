//! The plugin API: what a plugin sees of a request and what it may change, phase by phase.
//!
//! A handler gets a read-only view of the message head ([`Head`]), records changes in a list ([`Edits`]) and
//! returns an [`Action`]. The gateway applies the changes once, when the message is sent.
//!
//! Plugins never see the header map of the HTTP codec, so the codec can be replaced without changing a
//! plugin, and a request without plugins pays nothing for them. This crate runs nothing: the gateway calls
//! the handlers.

#![warn(missing_docs)]

pub mod action;
pub mod admin_endpoints;
pub mod caller;
pub mod certificates;
pub mod chain;
pub mod cluster_event;
pub mod consumer_groups;
pub mod edit;
mod edit_buffer;
pub mod edited_head;
pub mod exchange;
pub mod exit;
pub mod gateway;
pub mod grant;
pub mod handler;
pub mod hash_value;
pub mod head;
pub mod host_names;
pub mod identity;
pub mod keys;
pub mod loader;
pub mod log;
mod log_mask;
pub mod lookup;
mod model_usage;
pub mod phase;
pub mod plugin;
pub mod records;
mod refused;
pub mod request;
pub mod response;
mod script_value;
pub mod scripts;
pub mod session;
pub mod shared;
mod subject;
mod typed_config;
pub mod upstream_failure;

pub use action::{Action, PluginError, Reply, ReplyBody};
pub use admin_endpoints::{AdminEndpoints, AdminRequest};
pub use caller::Caller;
pub use certificates::{CertificateRequest, CertificateSource};
pub use chain::{Scope, runs_before};
pub use cluster_event::ClusterEvent;
pub use consumer_groups::{ConsumerGroup, ConsumerGroups};
pub use edit::{Edit, EditKind, EditLine, Edits};
pub use edited_head::EditedHead;
pub use exchange::{
    Client, ClientTls, Exchange, Matched, Node, Peer, RequestInfo, Scheme, UriCapture, is_credential,
};
pub use exit::Exit;
pub use grant::{Grant, Origin, token_family};
pub use handler::{AccessResult, Chunk, Handler};
pub use head::{Head, is_same_field};
pub use host_names::HostNames;
pub use identity::{CONSUMER_HEADERS, Consumer, Credential, Groups, Identity};
pub use keys::Key;
pub use loader::{PluginFiles, PluginLoader};
pub use log::{Attempt, LogRecord, Source, Timing};
pub use log_mask::LogMask;
pub use lookup::{Lookup, LookupError, LookupFuture};
pub use model_usage::{ModelCharge, ModelCharges, ModelUsage};
pub use phase::Phases;
pub use plugin::{BackgroundTasks, Misconfigured, Plugin, Setup};
pub use records::{KeyRotation, NoRecords, RecordError, RecordFuture, Records};
pub use refused::{Reason, Refused};
pub use request::{
    BodyError, BodySource, Destination, Request, RequestEdits, UpstreamEdits, UpstreamTimeouts,
};
pub use response::{Forwarded, LateInfo, ReadInfo, Response, ResponseEdits};
pub use scripts::{FieldCondition, FieldScript, JsonScript, LogField, NoScripts, Scripts, TextScript};
pub use session::{Handshake, HandshakeOptions, Session, SessionRecord};
pub use shared::{ScriptValue, Shared};
pub use subject::Subject;
pub use troop_stdx::ClientAddr;
pub use upstream_failure::{BodyCheck, UpstreamFailure};
