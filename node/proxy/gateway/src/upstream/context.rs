//! The inputs that every attempt needs: the request, and the worker's pools, resolver, metrics and clock.

use crate::{
    observe::metrics::WorkerMetrics,
    upstream::{
        http1::{
            request_head::{BodyLength, ForwardedHeaders, RequestHead},
            response_head::Expected,
        },
        http2::pool::Http2Pool,
        pool::{ClientPool, Http1Pool},
    },
};
use http::Method;
use std::{rc::Rc, sync::Arc};
use troop_backends::{HashInputs, Resolver};
use troop_http::{ConnectionTimer, HeaderOverlay, HeaderScan, InterimResponses, Limits, WallClock};
use troop_router::RouteHosts;

pub(crate) struct UpstreamContext<'a> {
    pub pool: &'a Http1Pool,
    pub http2_pool: &'a Rc<Http2Pool>,
    pub resolver: &'a Arc<Resolver>,
    pub metrics: &'a WorkerMetrics,
    pub clock: &'a WallClock,
    pub limits: &'a Limits,
    /// The timer that holds the deadlines of the client's connection.
    pub timer: &'a Rc<ConnectionTimer>,
    /// The queue for `103 Early Hints` responses, if the client can receive them.
    pub hints: Option<&'a InterimResponses>,
}

/// Everything about the request that does not depend on the backend.
pub(crate) struct UpstreamRequest<'a> {
    pub method: &'a Method,
    pub target: &'a str,
    pub headers: HeaderOverlay<'a>,
    pub scan: &'a HeaderScan<'a>,
    pub forwarded: &'a ForwardedHeaders<'a>,
    /// The `Host` to send instead of the backend's name, if any.
    pub host: Option<&'a str>,
    /// The hosts of the route, if `host` is the client's.
    pub preserved_hosts: Option<&'a RouteHosts>,
    pub expected: Expected,
    pub client_pool: &'a ClientPool,
    /// The values that an upstream with hash-based load balancing can hash on.
    pub hash_inputs: HashInputs<'a>,
}

/// A name that the backend is told in the place of its own.
#[derive(Clone, Copy)]
pub(crate) enum SentName<'a> {
    /// A `Host` header that a plugin or a filter has set.
    Edited(&'a str),
    /// The client's `Host` header, with the hosts of the route that preserves it.
    ClientHost(&'a str, &'a RouteHosts),
    /// The SNI of a stream's client, with the `snis` of the route that preserves it.
    ClientSni(&'a str, &'a RouteHosts),
}

impl<'a> SentName<'a> {
    pub fn text(self) -> &'a str {
        match self {
            SentName::Edited(text) | SentName::ClientHost(text, _) | SentName::ClientSni(text, _) => text,
        }
    }
}

impl UpstreamRequest<'_> {
    pub fn sent_name(&self) -> Option<SentName<'_>> {
        let host = self.host?;
        Some(match self.preserved_hosts {
            Some(hosts) => SentName::ClientHost(host, hosts),
            None => SentName::Edited(host),
        })
    }

    #[inline(always)]
    pub fn head<'h>(&'h self, host: &'h str, length: BodyLength) -> RequestHead<'h> {
        RequestHead {
            method: self.method.as_str(),
            target: self.target,
            host,
            headers: self.headers,
            scan: self.scan,
            forwarded: self.forwarded,
            length,
            websocket: self.expected.websocket,
        }
    }
}
