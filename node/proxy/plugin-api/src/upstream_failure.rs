//! Why the upstream has not served a request, for handlers that know another place to send it.

use crate::head::Head;

/// It is known before the client has got any byte of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum UpstreamFailure {
    /// The response has this status, which is 400 or higher.
    Status(u16),
    /// There is no address or no connection, or the connection broke.
    Error {
        /// Whether the upstream may have got the request.
        was_sent: bool,
    },
    /// Connecting, writing or reading took too long.
    Timeout {
        /// Whether the upstream may have got the request.
        was_sent: bool,
    },
    /// The response head is not valid.
    InvalidHead,
}

/// Tells from the headers and the start of a body which status a response with 200 stands for; `None` asks for more of
/// the body. From 400 on, `fail_over` runs with that status. If no handler takes over, the response stays as it is.
#[derive(Clone, Copy, Debug)]
pub struct BodyCheck(pub fn(&dyn Head, &[u8]) -> Option<u16>);

impl BodyCheck {
    /// It gets no more of a body than this. Errors have some hundred bytes.
    pub const MAX_BYTES: usize = 4_096;
}
