//! One request with its response, as the handlers see it.

use crate::{
    caller::Caller,
    consumer_groups::ConsumerGroups,
    edit::Edits,
    identity::{Groups, Identity},
    keys,
    lookup::{Lookup, LookupFuture},
    request::Request,
    shared::Shared,
    subject::Subject,
};
use http::Version;
use percent_encoding::percent_decode;
use std::{net::SocketAddr, sync::Arc};
use troop_stdx::ClientAddr;
use troop_telemetry::trace::RequestTrace;
use uuid::Uuid;

/// The client and its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client {
    /// The client's address. Behind a trusted proxy, the address that the proxy forwarded.
    pub address: ClientAddr,
    /// The listening address that accepted the connection; `None` for a unix socket.
    pub listener: Option<SocketAddr>,
    /// Serial number of the connection since the node started.
    pub connection: u64,
    /// Serial number of this request on the connection, starting at one.
    pub request: u64,
}

/// An entity that the router matched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Matched<'a> {
    /// The entity's id.
    pub id: Uuid,
    /// The entity's name, if it has one.
    pub name: Option<&'a str>,
    /// The host of a service without a name.
    pub host: Option<&'a str>,
}

/// The scheme of a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// HTTP without TLS.
    Http,
    /// HTTP over TLS.
    Https,
}

impl Scheme {
    /// The scheme as written in a URL, in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            Scheme::Http => "http",
            Scheme::Https => "https",
        }
    }
}

/// The node that handles the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The node's id.
    pub id: String,
    /// The machine's hostname.
    pub hostname: String,
}

/// A capture group of the route's regular expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UriCapture {
    /// Position of the group in the expression.
    pub index: usize,
    /// Name of the group, if it has one.
    pub name: Option<String>,
    /// The text that it matched. Bytes that are not valid UTF-8 are percent-encoded.
    pub value: String,
}

impl UriCapture {
    /// The text that it matched, as bytes.
    pub fn bytes(&self) -> Vec<u8> {
        let (mut bytes, mut rest) = (Vec::with_capacity(self.value.len()), self.value.as_bytes());
        while let Some((first, after)) = rest.split_first() {
            let escaped = percent_decode(rest)
                .next()
                .filter(|byte| *first == b'%' && !byte.is_ascii());
            bytes.push(escaped.unwrap_or(*first));
            rest = if escaped.is_some() { &rest[3..] } else { after };
        }
        bytes
    }
}

/// The other end of the connection on which a request arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its address.
    pub address: ClientAddr,
    /// Its port; 0 for a unix socket.
    pub port: u16,
    /// Whether it may report the client's address and scheme in headers.
    pub is_trusted: bool,
}

/// The TLS connection of a client.
#[derive(Clone, Copy, Debug)]
pub struct ClientTls<'a> {
    /// The protocol as OpenSSL names it, such as `TLSv1.3`.
    pub protocol: &'a str,
    /// The cipher suite as OpenSSL names it.
    pub cipher: &'a str,
    /// The SNI of the handshake.
    pub sni: Option<&'a str>,
    /// The client's certificate and those that came with it, in DER. Empty if it sent none. The client holds
    /// the key, but nobody has checked who issued the certificate.
    pub certificates: &'a [Vec<u8>],
}

impl ClientTls<'_> {
    /// What nginx's variable `ssl_client_verify` says of the client's certificate. The handshake accepts any, so nobody
    /// must take it for one of a known authority.
    pub fn client_verify(&self) -> &'static str {
        if self.certificates.is_empty() {
            "NONE"
        } else {
            "FAILED:unable to verify the first certificate"
        }
    }
}

/// The properties of a request that handlers cannot change.
pub struct RequestInfo<'a> {
    /// Request id: 32 hexadecimal digits.
    pub request_id: &'a str,
    /// The client and its connection.
    pub client: Client,
    /// The scheme of the connection on which the request arrived. What a proxy in front of the gateway says
    /// about the client's own connection is in the request headers.
    pub scheme: Scheme,
    /// The TLS connection; `None` without TLS.
    pub tls: Option<ClientTls<'a>>,
    /// HTTP version of the request.
    pub version: Version,
    /// The requested host, in lower case, without a port.
    pub host: &'a str,
    /// The port on which the request arrived; 0 for a unix socket.
    pub port: u16,
    /// The port that clients use to reach it, if a load balancer translates ports; otherwise the same.
    pub published_port: u16,
    /// The other end of the connection: the client, or a proxy in front of the gateway.
    pub peer: Peer,
    /// When the request head was complete, in microseconds since 1970.
    pub started_at_us: u64,
    /// The matched route; `None` in `rewrite` and if no route matched.
    pub route: Option<Matched<'a>>,
    /// The route's service; `None` for a route without one.
    pub service: Option<Matched<'a>>,
    /// Capture groups of the route's regular expression. Computed on each call.
    pub captures: &'a dyn Fn() -> Vec<UriCapture>,
    /// Path and query that the upstream gets unless a handler changes them. Computed on each call; empty in
    /// `rewrite`.
    pub upstream_target: &'a dyn Fn() -> String,
    /// The part of the path that the route removes; empty if it removes none.
    pub stripped_prefix: &'a str,
    /// The node that handles the request.
    pub node: &'a Node,
}

/// One request with its response.
pub struct Exchange<'a> {
    /// The request, with the edits made so far.
    pub request: Request<'a>,
    /// The properties that handlers cannot change.
    pub info: RequestInfo<'a>,
    /// Values for later phases.
    pub shared: Shared,
    /// Header changes for the response, whoever makes it. They come before those of `header_filter`. An added
    /// value stands beside what the upstream sends, unless a response has the header only once.
    pub response_headers: Edits,
    /// The node's trace of the request, in `access`; `None` if it records none. A tracing plugin may change it,
    /// and then the node's own spans belong to that trace. The node sends no trace headers if a plugin has changed
    /// them.
    pub trace: Option<&'a mut RequestTrace>,
    /// The [secrets](crate::Handler::secrets) of all handlers of the route, in `access`.
    pub secrets: &'a [String],
    lookup: &'a dyn Lookup,
    identity: Option<Identity>,
}

impl<'a> Exchange<'a> {
    /// An exchange whose client is not authenticated yet.
    pub fn new(request: Request<'a>, info: RequestInfo<'a>, lookup: &'a dyn Lookup) -> Self {
        Exchange {
            request,
            info,
            shared: Shared::default(),
            response_headers: Edits::new(),
            trace: None,
            secrets: &[],
            lookup,
            identity: None,
        }
    }

    /// Looks up consumers and credentials.
    pub fn lookup(&self) -> &'a dyn Lookup {
        self.lookup
    }

    /// Sets the authenticated identity. Plugins that run later use the configuration for that consumer.
    pub fn authenticate(&mut self, identity: Identity) {
        if let Some(earlier) = self.identity.replace(identity) {
            self.remember(earlier);
        }
    }

    /// Withdraws the identity: the client is not authenticated.
    pub fn forget_identity(&mut self) {
        if let Some(earlier) = self.identity.take() {
            self.remember(earlier);
        }
    }

    /// Keeps an identity for [`Caller::identities`].
    #[cold]
    fn remember(&mut self, earlier: Identity) {
        let mut all: Vec<Identity> = self.shared.unset(keys::EARLIER_IDENTITIES).unwrap_or_default();
        all.push(earlier);
        self.shared.set(keys::EARLIER_IDENTITIES, all);
    }

    /// The identity set by an authentication plugin, if any.
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Who is calling, as far as the plugins so far have found out.
    #[inline]
    pub fn caller(&self) -> Caller<'_> {
        Caller {
            identity: self.identity.as_ref(),
            shared: &self.shared,
        }
    }

    /// Adds a user who is no entity to the caller, beside its identity and the subjects of earlier plugins. It takes an
    /// `Arc` too, for a subject that is kept with a verified token.
    pub fn vouch_for(&mut self, subject: impl Into<Arc<Subject>>) {
        let mut subject: Arc<Subject> = subject.into();
        if let Some(earlier) = self.shared.subject.take() {
            Arc::make_mut(&mut subject).earlier = Some(earlier);
        }
        self.shared.subject = Some(subject);
    }

    /// Sets the [groups](Caller::groups) of the caller. Kong: they replace those that an earlier script set.
    pub fn set_authenticated_groups(&mut self, groups: impl Into<Arc<Groups>>) {
        self.shared.unset(keys::REQUEST_GROUPS);
        self.shared.set_arc(keys::LOGIN_GROUPS, groups.into());
    }

    /// The consumer groups that a handler has set, or else those of the authenticated consumer. `None` stands for none.
    pub fn consumer_groups(&self) -> LookupFuture<ConsumerGroups> {
        match (self.shared.consumer_groups(), &self.identity) {
            (Some(groups), _) => LookupFuture::now(Ok(Some(Arc::clone(groups)))),
            (None, Some(identity)) if !identity.consumer.id.is_nil() => {
                self.lookup.consumer_groups(identity.consumer.id)
            }
            (None, _) => LookupFuture::now(Ok(None)),
        }
    }

    /// Replaces the consumer groups for this request, whoever its consumer is. Plugins that run later use the
    /// configuration for these groups.
    pub fn set_consumer_groups(&mut self, groups: Arc<ConsumerGroups>) {
        self.shared.set(keys::CONSUMER_GROUPS, groups);
    }

    /// The parts that are needed once the request goes to the upstream.
    pub fn into_parts(mut self) -> (Request<'a>, Shared, Option<Identity>) {
        let edits = self.request.edits();
        if edits.method.is_some() || edits.query.is_some() {
            self.shared.keep_request_line(edits);
        }
        (self.request, self.shared, self.identity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_capture_has_the_bytes_of_the_path() {
        let capture = UriCapture {
            index: 1,
            name: None,
            value: "caf%E9%2F\u{fc}%".to_owned(),
        };
        assert_eq!(capture.bytes(), b"caf\xe9%2F\xc3\xbc%");
    }
}
