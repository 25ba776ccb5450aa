//! What plugins of several families use. Nothing here imports a plugin.

pub(crate) mod aws;
pub(crate) mod base64_engines;
pub(crate) mod client_certificate;
pub(crate) mod config;
pub(crate) mod destination;
pub(crate) mod edits;
pub(crate) mod form;
pub(crate) mod forwarded_request;
pub(crate) mod header_names;
pub(crate) mod headers_json;
pub(crate) mod json_object;
pub(crate) mod large_bodies;
pub(crate) mod log_fields;
pub(crate) mod media_type;
pub(crate) mod named_file;
pub(crate) mod redis_client;
pub(crate) mod redis_fields;
pub(crate) mod renewed;
pub(crate) mod response_headers;
pub(crate) mod secret_cache;
pub(crate) mod shared_calls;
pub(crate) mod stop;
pub(crate) mod unambiguous_json;
