//! Reads the parts of a request: query string, body, and the options that Kong does not have. Nothing here reads the
//! state or knows an endpoint.

mod form;
mod multipart;
pub(crate) mod payload;
pub(crate) mod query;
pub(crate) mod request_options;
