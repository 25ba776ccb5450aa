//! Reads the parts of a request: query string, body, and the options that Kong does not have. Nothing here reads the
//! state or knows an endpoint.

pub(crate) mod comment;
mod form;
pub(crate) mod idempotency_key;
mod multipart;
pub(crate) mod payload;
pub(crate) mod query;
pub(crate) mod request_options;
