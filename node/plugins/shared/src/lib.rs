//! Code that is shared by several plugin crates. Nothing in this crate imports a plugin.

pub mod aws;
pub mod base64_engines;
pub mod body;
pub mod client_certificate;
pub mod config;
pub mod destination;
pub mod form;
pub mod forwarded_request;
pub mod header_names;
pub mod headers_json;
pub mod json_object;
pub mod large_bodies;
pub mod limits;
pub mod log_fields;
pub mod media_type;
pub mod named_file;
pub mod redis_client;
pub mod redis_fields;
pub mod response_headers;
pub mod secret_cache;
pub mod stop;
pub mod unambiguous_json;
mod unreadable;
pub mod usage;

pub use troop_schema::pattern;
