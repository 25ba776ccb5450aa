//! Requests in OpenAI's format, read for a translation. All errors are messages for the client, and name the member.

pub(crate) mod history;
pub(crate) mod parts;
pub(crate) mod settings;
pub(crate) mod signed_ids;
pub(crate) mod tools;
