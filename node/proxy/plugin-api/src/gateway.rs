//! Services that the gateway provides to handlers, such as subrequests through its routes and data from other plugin
//! instances.
//!
//! The gateway is reached through a thread-local instead of the exchange, so that requests that do not use it pay
//! nothing.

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

/// A value that one plugin instance shares with other instances, as returned by
/// [`Handler::offer`](crate::Handler::offer).
pub type Offer = Arc<dyn Any + Send + Sync>;

/// An internal request that goes through routing and plugins as if the client had sent it.
#[non_exhaustive]
pub struct Subrequest {
    /// The request to send. Its URI must be a path with an optional query, and it must have a `Host` header.
    pub request: http::Request<Bytes>,
    /// The scheme used for routing. On the port of a `listeners` entity, that port's scheme is used instead.
    pub scheme: Scheme,
    /// The id of the plugin instance that sends the subrequest.
    pub sender: Uuid,
    /// The maximum size of the response body. A larger body makes the subrequest fail.
    pub response_max_bytes: usize,
    /// A token that plugins can read, but that is removed from the credential headers before the subrequest is
    /// forwarded.
    pub withheld_token: Option<Bytes>,
}

impl Subrequest {
    /// Creates a subrequest without a withheld token.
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

/// The reason why a subrequest failed.
#[derive(Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum SubrequestError {
    /// The parent request is itself a subrequest, and subrequests cannot be nested.
    #[error("a subrequest cannot send another one")]
    Nested,
    /// The worker has reached its limit of concurrent subrequests.
    #[error("too many subrequests are open")]
    Busy,
    /// The response body exceeds [`Subrequest::response_max_bytes`].
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    /// The response was aborted, or the worker is shutting down.
    #[error("the response is incomplete: {0}")]
    Broken(String),
}

/// A future for the fully buffered response to a subrequest. Dropping it cancels the subrequest.
pub type SubrequestFuture = LocalBoxFuture<'static, Result<http::Response<Bytes>, SubrequestError>>;

/// The services that the gateway provides to plugin handlers.
pub trait Gateway {
    /// Sends a subrequest that inherits the client address, port and certificates of `parent`. Its service's timeouts
    /// apply, but there is no overall timeout.
    fn send(&self, parent: &RequestInfo<'_>, subrequest: Subrequest) -> SubrequestFuture;

    /// Returns [`Subrequest::sender`] if `client` belongs to a subrequest. Real clients cannot forge this.
    fn sender_of(&self, client: &Client) -> Option<Uuid>;

    /// Removes [`Subrequest::withheld_token`] from the request immediately. A handler calls this if it forwards the
    /// request itself.
    fn withhold_token(&self, _exchange: &mut Exchange<'_>) {}

    /// Returns the offers of all enabled instances of `plugin` that have the given tag, in no particular order.
    fn offers(&self, plugin: &str, tag: &str) -> Vec<Offer>;

    /// Returns an empty reservation against the body memory budget of the request's service. The gateway already
    /// accounts for bodies that handlers read or buffer, so use this for additional data that a handler keeps or
    /// decompresses.
    fn body_charge(&self, _request: &RequestInfo<'_>) -> Option<Charge> {
        None
    }

    /// Returns whether an operator has blocked the consumer. Only a plugin that acts for a consumer without authenticating
    /// it needs to ask.
    fn is_blocked(&self, _consumer: Uuid) -> bool {
        false
    }

    /// Returns whether the named upstream has enough healthy targets to serve requests, or `None` if there is no such
    /// upstream.
    fn is_upstream_healthy(&self, _name: &str) -> Option<bool> {
        None
    }
}

/// Returns the gateway of this worker thread, or `None` on other threads.
pub fn current() -> Option<Rc<dyn Gateway>> {
    CURRENT.with_borrow(Option::clone)
}

/// Sets the gateway of this thread. Each worker calls this when it starts.
pub fn set_current(gateway: Rc<dyn Gateway>) {
    CURRENT.set(Some(gateway));
}
