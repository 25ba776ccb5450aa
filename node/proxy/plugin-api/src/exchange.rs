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

/// Whether the header or query argument `name` holds a credential on a route whose plugins have these
/// [secrets](crate::Handler::secrets).
pub fn is_credential(name: &str, secrets: &[String]) -> bool {
    name.ends_with("authorization") || secrets.iter().any(|secret| secret.eq_ignore_ascii_case(name))
}

/// The client and its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client {
    /// The client's address. Behind a trusted proxy, this is the address that the proxy reported.
    pub address: ClientAddr,
    /// The local address that accepted the connection, or `None` for a Unix socket.
    pub listener: Option<SocketAddr>,
    /// The serial number of the connection, counted since the node started.
    pub connection: u64,
    /// The serial number of this request on its connection, starting at 1.
    pub request: u64,
}

/// The route or service that the router matched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Matched<'a> {
    /// The entity's id.
    pub id: Uuid,
    /// The entity's name, if it has one.
    pub name: Option<&'a str>,
    /// The `host` of a service that has no name, for identifying it in place of a name.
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
    /// The number of the group in the regular expression.
    pub index: usize,
    /// Name of the group, if it has one.
    pub name: Option<String>,
    /// The text that the group matched. Bytes that are not valid UTF-8 are percent-encoded.
    pub value: String,
}

impl UriCapture {
    /// Returns the matched text as its original bytes.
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
    /// The address of the connection's remote end.
    pub address: ClientAddr,
    /// The remote port, or 0 for a Unix socket.
    pub port: u16,
    /// Whether the remote end is a trusted proxy, which may report the client's address and scheme in headers.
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
    /// The client's certificate chain in DER, which is empty if it sent none. The handshake has proved that the client
    /// holds the key, but the issuer has not been verified.
    pub certificates: &'a [Vec<u8>],
}

impl ClientTls<'_> {
    /// Returns the value of nginx's variable `ssl_client_verify`. It is never `SUCCESS`, because the handshake accepts
    /// any certificate without checking its CA.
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
    /// The scheme of the connection on which the request arrived. If a proxy is in front of the gateway, the client's
    /// original scheme is in the request headers.
    pub scheme: Scheme,
    /// The client's TLS parameters, or `None` for a plaintext connection.
    pub tls: Option<ClientTls<'a>>,
    /// HTTP version of the request.
    pub version: Version,
    /// The requested host, in lower case, without a port.
    pub host: &'a str,
    /// The local port on which the request arrived, or 0 for a Unix socket.
    pub port: u16,
    /// The port that clients connect to. It differs from `port` only if a load balancer translates ports.
    pub published_port: u16,
    /// The other end of the connection: the client, or a proxy in front of the gateway.
    pub peer: Peer,
    /// When the request head had been received, in microseconds since the Unix epoch.
    pub started_at_us: u64,
    /// The matched route. It is `None` in `rewrite`, and if no route matched.
    pub route: Option<Matched<'a>>,
    /// The route's service, or `None` if the route has none.
    pub service: Option<Matched<'a>>,
    /// A function that returns the capture groups of the route's regular expression. It computes them on each call.
    pub captures: &'a dyn Fn() -> Vec<UriCapture>,
    /// A function that returns the path and query that the upstream gets unless a handler changes them. It computes
    /// them on each call, and returns an empty string in `rewrite`.
    pub upstream_target: &'a dyn Fn() -> String,
    /// The path prefix that the route strips, or an empty string if it strips nothing.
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
    /// Values that handlers store for other handlers and later phases.
    pub shared: Shared,
    /// Header edits for the eventual response, whether the upstream or the gateway produces it. They are applied before
    /// `header_filter`. An added value is sent in addition to the upstream's, unless the header may occur only once.
    pub response_headers: Edits,
    /// The node's trace of the request, available in `access` if tracing is on. A tracing plugin may change it, and the
    /// node's own spans then belong to that trace. The node sends no trace headers if a plugin has changed them.
    pub trace: Option<&'a mut RequestTrace>,
    /// The [secret header and argument names](crate::Handler::secrets) of all handlers on the route. It is set in
    /// `access`.
    pub secrets: &'a [String],
    lookup: &'a dyn Lookup,
    identity: Option<Identity>,
}

impl<'a> Exchange<'a> {
    /// Creates an exchange whose client is not authenticated yet.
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

    /// Returns the interface for looking up consumers and credentials.
    pub fn lookup(&self) -> &'a dyn Lookup {
        self.lookup
    }

    /// Sets the authenticated identity. Later plugins run with the instances that are configured for that consumer.
    #[inline]
    pub fn authenticate(&mut self, identity: Identity) {
        if let Some(earlier) = self.identity.replace(identity) {
            self.remember(earlier);
        }
    }

    /// Clears the identity, so that the client is no longer authenticated.
    pub fn forget_identity(&mut self) {
        if let Some(earlier) = self.identity.take() {
            self.remember(earlier);
        }
    }

    /// Saves a replaced identity, so that [`Caller::identities`] still returns it.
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

    /// Returns what the plugins that have run so far know about the client's identity.
    #[inline]
    pub fn caller(&self) -> Caller<'_> {
        Caller {
            identity: self.identity.as_ref(),
            shared: &self.shared,
        }
    }

    /// Returns the value of a header by which requests are counted or hashed. A credential counts even if its plugin has
    /// removed it from the request, so the value must not be passed on. `name` must be in lower case.
    pub fn distinguishing_header(&self, name: &str) -> Option<&[u8]> {
        let hidden = || {
            self.request
                .arrived()
                .first(name)
                .filter(|_| is_credential(name, self.secrets))
        };
        self.request.first_header(name).or_else(hidden)
    }

    /// Adds an external user, who is not a stored consumer, to the caller. The existing identity and the users from
    /// earlier plugins are kept. An `Arc` is accepted so that a `Subject` can be cached with a verified token.
    #[inline]
    pub fn vouch_for(&mut self, subject: impl Into<Arc<Subject>>) {
        let mut subject: Arc<Subject> = subject.into();
        if let Some(earlier) = self.shared.subject.take() {
            Arc::make_mut(&mut subject).earlier = Some(earlier);
        }
        self.shared.subject = Some(subject);
    }

    /// Sets the [groups](Caller::groups) of the caller. Kong: they replace any groups that an earlier script set.
    pub fn set_authenticated_groups(&mut self, groups: impl Into<Arc<Groups>>) {
        self.shared.unset(keys::REQUEST_GROUPS);
        self.shared.set_arc(keys::LOGIN_GROUPS, groups.into());
    }

    /// Returns the consumer groups that a handler has set, or else those of the authenticated consumer. `None` means
    /// that there are no groups.
    pub fn consumer_groups(&self) -> LookupFuture<ConsumerGroups> {
        match (self.shared.consumer_groups(), &self.identity) {
            (Some(groups), _) => LookupFuture::now(Ok(Some(Arc::clone(groups)))),
            (None, Some(identity)) if !identity.consumer.id.is_nil() => {
                self.lookup.consumer_groups(identity.consumer.id)
            }
            (None, _) => LookupFuture::now(Ok(None)),
        }
    }

    /// Replaces the consumer groups of this request, regardless of its consumer. Later plugins run with the instances
    /// that are configured for these groups.
    pub fn set_consumer_groups(&mut self, groups: Arc<ConsumerGroups>) {
        self.shared.set(keys::CONSUMER_GROUPS, groups);
    }

    /// Splits the exchange into the parts that are still needed when the request is forwarded upstream.
    #[inline]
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
