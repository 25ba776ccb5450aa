//! The gateway as a handler can call it: subrequests through its routes, and what other instances offer.
//!
//! It belongs to the worker's thread and not to the exchange, so that requests which do not use it pay nothing.

use crate::exchange::{Client, Exchange, RequestInfo, Scheme};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use std::{any::Any, cell::RefCell, rc::Rc, sync::Arc};
use thiserror::Error;
use troop_stdx::budget::Charge;
use uuid::Uuid;

thread_local! {
    static CURRENT: RefCell<Option<Rc<dyn Gateway>>> = const { RefCell::new(None) };
}

/// The result of [`Handler::offer`](crate::Handler::offer).
pub type Offer = Arc<dyn Any + Send + Sync>;

/// A request that passes routing and plugins as if the client had sent it.
#[non_exhaustive]
pub struct Subrequest {
    /// Its URI is path and query, and it has a `Host` header.
    pub request: http::Request<Bytes>,
    /// The scheme that routes see. On a port of the entities `listeners` it is always that of the port.
    pub scheme: Scheme,
    /// The plugin instance for which it is sent.
    pub sender: Uuid,
    /// A larger response body is an error.
    pub response_max_bytes: usize,
    /// A token that plugins can read, and that is then removed from the headers for credentials.
    pub withheld_token: Option<Bytes>,
}

impl Subrequest {
    /// A subrequest with these fields.
    pub fn new(
        request: http::Request<Bytes>,
        scheme: Scheme,
        sender: Uuid,
        response_max_bytes: usize,
    ) -> Self {
        Subrequest {
            request,
            scheme,
            sender,
            response_max_bytes,
            withheld_token: None,
        }
    }
}

/// Why a subrequest has no response.
#[derive(Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum SubrequestError {
    /// The request is a subrequest itself.
    #[error("a subrequest cannot send another one")]
    Nested,
    /// The worker has as many subrequests as it allows.
    #[error("too many subrequests are open")]
    Busy,
    /// The body exceeds [`Subrequest::response_max_bytes`].
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    /// The response was aborted, or the worker ends.
    #[error("the response is incomplete: {0}")]
    Broken(String),
}

/// The whole response to a subrequest. Dropping the future gives the subrequest up.
pub type SubrequestFuture = LocalBoxFuture<'static, Result<http::Response<Bytes>, SubrequestError>>;

/// What the gateway does for handlers.
pub trait Gateway {
    /// Sends a subrequest with the address, port and certificates of the client of `parent`. It has the timeouts of
    /// its service, but none for the whole.
    fn send(&self, parent: &RequestInfo<'_>, subrequest: Subrequest) -> SubrequestFuture;

    /// [`Subrequest::sender`] if the request of this client is a subrequest. Real clients cannot pretend that.
    fn sender_of(&self, client: &Client) -> Option<Uuid>;

    /// Removes [`Subrequest::withheld_token`] now. For a handler that sends the request to its destination itself.
    fn withhold_token(&self, _exchange: &mut Exchange<'_>) {}

    /// What the enabled instances of a plugin with this tag offer, in any order.
    fn offers(&self, plugin: &str, tag: &str) -> Vec<Offer>;

    /// An empty charge on the memory for bodies, in the share of the request's service. The gateway itself charges for
    /// bodies that handlers read or hold back; this is for what they keep or unpack beside that.
    fn body_charge(&self, _request: &RequestInfo<'_>) -> Option<Charge> {
        None
    }

    /// Whether the upstream with this name has enough healthy targets to serve; `None` if there is no such upstream.
    fn is_upstream_healthy(&self, _name: &str) -> Option<bool> {
        None
    }
}

/// The gateway of this thread; `None` outside of workers.
pub fn current() -> Option<Rc<dyn Gateway>> {
    CURRENT.with_borrow(Option::clone)
}

/// Called by each worker when it starts.
pub fn set_current(gateway: Rc<dyn Gateway>) {
    CURRENT.set(Some(gateway));
}
