//! A response that the gateway or a plugin has made, as the handlers of `exit` see it.

use crate::action::ReplyBody;

/// What is known of such a response apart from its head.
#[derive(Debug)]
#[non_exhaustive]
pub struct Exit {
    /// The body. A message is not rendered yet.
    pub body: ReplyBody,
    /// Whether the gateway has refused the request before it had a route.
    pub is_unrouted: bool,
    /// Whether the gateway has refused the request as malformed.
    pub is_bad_request: bool,
}

impl Exit {
    /// The response of a plugin.
    pub fn new(body: ReplyBody) -> Self {
        Exit {
            body,
            is_unrouted: false,
            is_bad_request: false,
        }
    }
}
