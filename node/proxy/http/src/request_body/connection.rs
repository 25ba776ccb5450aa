//! The interface through which a request body uses the client's connection.

use crate::{
    body_files::BodyFiles, body_memory::MemorySource, limits::Limits, slow_bodies::SlowBody,
    timer::ConnectionTimer,
};
use std::sync::Arc;

/// The parts of the client's connection that a request body needs.
pub trait ClientConnection: MemorySource {
    fn timer(&self) -> &ConnectionTimer;

    fn limits(&self) -> &Limits;

    /// Returns the maximum size of a request body, or 0 if there is no limit.
    fn body_max_bytes(&self) -> u64;

    /// Returns the store for temporary body files, or `None` if bodies are never buffered in files.
    fn body_files(&self) -> Option<&Arc<BodyFiles>>;

    /// Whether this is one stream of an HTTP/2 or HTTP/3 connection.
    fn is_stream(&self) -> bool;

    /// Returns a permit for a body to be slower than the minimum rate, or `None` if too many bodies already are.
    fn admit_slow_body(&self) -> Option<SlowBody>;

    /// Marks the connection to be closed after the response, because the unneeded rest of the body is too large to
    /// read.
    fn leave_body_unread(&self);
}
