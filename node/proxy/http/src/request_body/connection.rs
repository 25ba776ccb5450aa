//! The client's connection, as a request body sees it.

use crate::{
    body_files::BodyFiles, body_memory::MemorySource, limits::Limits, slow_bodies::SlowBody,
    timer::ConnectionTimer,
};
use std::sync::Arc;

/// What a request body needs of the client's connection.
pub trait ClientConnection: MemorySource {
    fn timer(&self) -> &ConnectionTimer;

    fn limits(&self) -> &Limits;

    /// 0 is no limit.
    fn body_max_bytes(&self) -> u64;

    /// `None`: nothing is buffered in files.
    fn body_files(&self) -> Option<&Arc<BodyFiles>>;

    /// One HTTP/2 stream of a connection.
    fn is_stream(&self) -> bool;

    /// Allows a body to be slower than the minimum rate; `None` if too many are.
    fn admit_slow_body(&self) -> Option<SlowBody>;

    /// The rest of a body is not needed and too large to be read, so the connection ends after the response.
    fn leave_body_unread(&self);

    /// The request ends while its body is awaited from the client, or because the client has sent a bad one.
    fn note_failed_upload(&self) {}
}
