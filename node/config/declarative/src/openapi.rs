//! Reads OpenAPI 3.0 and 3.1. Nothing outside the document is read; errors are texts that begin with the place.

mod convert;
mod extensions;
mod requests;
mod spec;
mod template;

pub use convert::{Options, convert};
pub use requests::{Body, Draft, Requests};
pub use spec::{Operation, Server, Spec};
pub use template::Template;
