//! Why an HTTP/1.1 connection ends.

use troop_http::ProxyError;

#[derive(Debug)]
pub(super) enum CloseReason {
    /// After a response, or while nothing happened.
    Done,
    /// The client closed its side, or the connection broke.
    Gone,
    /// The head of a request took too long.
    SlowHead,
    /// The head of a request is invalid.
    Refused(ProxyError),
    /// The client reads nothing of its response.
    Stalled,
    /// A body without length or chunks is incomplete. A regular close would be its regular end.
    Aborted,
}
