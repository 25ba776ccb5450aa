//! The keys of the values that the gateway and the bundled plugins exchange through [`Shared`](crate::Shared). A key of
//! type `()` is a flag, which is either set or not.

use crate::{
    consumer_groups::ConsumerGroups,
    edit::Edits,
    grant::Grant,
    identity::{Groups, Identity},
    model_usage::ModelUsage,
    refused::Refused,
    script_value::ScriptValue,
    upstream_failure::BodyCheck,
};
use http::{HeaderMap, Method};
use std::{
    marker::PhantomData,
    sync::{Arc, atomic::AtomicBool},
};
use troop_telemetry::trace::SentRequest;
use uuid::Uuid;

/// The name of a value in [`Shared`](crate::Shared), together with the type of that value.
pub struct Key<T>(&'static str, PhantomData<fn() -> T>);

impl<T> Key<T> {
    /// Creates a key. All plugins share one namespace, so a plugin's private keys should start with its name.
    pub const fn new(name: &'static str) -> Self {
        Key(name, PhantomData)
    }

    /// Returns the key's name, for the methods of [`Shared`](crate::Shared) that take a string instead of a key.
    pub const fn name(&self) -> &'static str {
        self.0
    }
}

/// The token that the `jwt` plugin accepted. Kong: scripts find it under the same name in `kong.ctx.shared`.
pub const AUTHENTICATED_JWT: Key<String> = Key::new("authenticated_jwt_token");
/// The session that the `session` plugin opened. Kong: scripts find it under the same name in `kong.ctx.shared`.
pub const AUTHENTICATED_SESSION: Key<ScriptValue> = Key::new("authenticated_session");
/// The cached response that `proxy-cache` found. Kong: scripts find it under the same name in `kong.ctx.shared`.
pub const PROXY_CACHE_HIT: Key<ScriptValue> = Key::new("proxy_cache_hit");
/// A handler sets this when it replays an unfiltered response that the upstream sent earlier. Filters then treat that
/// response as coming from the upstream.
pub const REPLAYED: Key<()> = Key::new("replayed response");
/// A handler of [`Phases::UNFILTERED`](crate::Phases::UNFILTERED) sets this when it sends a stored response. After the
/// header filters, the gateway then evaluates the client's conditional headers and `Range` against that response.
pub const CONDITIONAL: Key<()> = Key::new("conditional request");
/// The header edits that the route's filters apply to every response, including stored ones. The gateway sets this for
/// handlers of [`Phases::UNFILTERED`](crate::Phases::UNFILTERED), which see the head with these edits already applied.
pub const ROUTE_RESPONSE_EDITS: Key<Edits> = Key::new("route response edits");
/// The gateway sets this for an `after_access` handler, such as a cache, if a later handler may [choose another
/// upstream](crate::Handler::reroutes).
pub const REROUTED_LATER: Key<()> = Key::new("rerouted later");
/// A flag that becomes true when a script reads [`PROXY_CACHE_HIT`]. A cache stores it while filters process a
/// cacheable response, because such a script may skip cache hits, and its changes must not be lost.
pub const ASKED_FOR_HIT: Key<Arc<AtomicBool>> = Key::new("asked for a hit");
/// A cache sets this on a hit that filters must treat like a fresh response. Scripts then see [`PROXY_CACHE_HIT`] only
/// in `log`.
pub const CONCEALED_HIT: Key<()> = Key::new("concealed hit");
/// The groups that came with the client's credential, which a session stores. Kong: scripts see them as
/// `ngx.ctx.authenticated_groups`.
pub const LOGIN_GROUPS: Key<Groups> = Key::new("login groups");
/// Groups that override [`LOGIN_GROUPS`] for this request only. Kong: scripts see them as
/// `kong.ctx.shared.authenticated_groups`.
pub const REQUEST_GROUPS: Key<Groups> = Key::new("request groups");
/// The groups that an external authorizer returned. They are used only if no other groups are set.
pub const AUTHORIZER_GROUPS: Key<Groups> = Key::new("authorizer groups");
/// A handler sets this when the client sent no certificate. If the handshake did not request one because the connection
/// predates the plugin instance, the rejected client is made to open a new connection.
pub const LACKS_CERTIFICATE: Key<()> = Key::new("lacks a certificate");
/// The stored OAuth 2.0 token that has authenticated the client, directly or through a session.
pub const ACCESS_TOKEN: Key<Grant> = Key::new("access token");
/// Marks the request as an envelope: a handler sets this in `before_access` if it will respond itself and send the
/// wrapped call as a subrequest through the same route. Limits, validators and response transformers then run only for
/// the subrequest.
pub const ENVELOPE: Key<()> = Key::new("envelope");
/// A handler sets this in `before_access` if it will respond itself and may send subrequests. They belong to the trace of
/// the request, so a tracing plugin must begin that trace before its turn.
pub const SENDS_SUBREQUESTS: Key<()> = Key::new("sends subrequests");
/// A handler sets this in `before_access` if its clients discover their identity provider through protected resource
/// metadata (RFC 9728).
pub const PROTECTED_RESOURCE: Key<()> = Key::new("protected resource");
/// `cors` sets this for a [`PROTECTED_RESOURCE`] if it allows the request's origin specifically, rather than allowing
/// all origins.
pub const LISTED_ORIGIN: Key<()> = Key::new("listed origin");
/// Pins a request to a backend. A handler sets it to the [`USED_BACKEND`] of an earlier request, or to 0 for any
/// backend. It has an effect only on a request with [`UpstreamEdits`](crate::UpstreamEdits).
pub const WANTED_BACKEND: Key<u32> = Key::new("wanted backend");
/// Identifies the backend that responded to a request with [`WANTED_BACKEND`]. It is set only if the next request could
/// go to a different backend.
pub const USED_BACKEND: Key<u32> = Key::new("used backend");
/// The requests that were sent upstream, which the gateway stores for
/// [`LogRecord::sent_requests`](crate::LogRecord::sent_requests).
pub const SENT_REQUESTS: Key<Vec<SentRequest>> = Key::new("sent requests");
/// The names of the headers and query arguments that hold credentials, which the gateway stores for
/// [`LogRecord::client_secrets`](crate::LogRecord::client_secrets).
pub const CLIENT_SECRETS: Key<Vec<String>> = Key::new("client secrets");
/// The secret values in the configurations of a request's plugins, which the gateway stores for
/// [`LogMask`](crate::LogMask).
pub const CONFIGURED_SECRETS: Key<Vec<String>> = Key::new("configured secrets");
/// The same for the values that the filters of a request's route set in headers.
pub const FILTER_SECRETS: Key<Vec<String>> = Key::new("filter secrets");
/// The headers of the upstream's error response, available in `fail_over`.
pub const FAILED_HEADERS: Key<HeaderMap> = Key::new("failed response headers");
/// A handler sets this if the destination that it has chosen is an outside provider. The gateway then reaches that host
/// through the node's forward proxy.
pub const CALLS_PROVIDER: Key<()> = Key::new("calls provider");
/// The gateway sets this if the upstream got the request, but did not respond in time. It may still be working on it.
pub const RESPONSE_TIMED_OUT: Key<()> = Key::new("response timed out");
/// A check that detects errors in the body of a 200 response. A handler that implements `fail_over` sets it.
pub const BODY_CHECK: Key<BodyCheck> = Key::new("body check");
/// A handler sets this to a consumer's id when it rejects a credential that provably belongs to that consumer, such as
/// an expired token with a valid signature. Traffic reports and `troop tail` then attribute the request to that
/// consumer.
pub const REFUSED_CONSUMER: Key<Uuid> = Key::new("refused consumer");
/// The tokens and the cost that the gateway adds to the usage of the request's consumer and service.
pub const MODEL_USAGE: Key<ModelUsage> = Key::new("model usage");
/// The identities that later handlers have replaced or cleared.
pub(crate) const EARLIER_IDENTITIES: Key<Vec<Identity>> = Key::new("earlier identities");
pub(crate) const CONSUMER_GROUPS: Key<Arc<ConsumerGroups>> = Key::new("consumer groups");
pub(crate) const HIDDEN: Key<Vec<String>> = Key::new("hidden");
pub(crate) const FAILURE: Key<String> = Key::new("failure");
pub(crate) const REFUSAL: Key<Refused> = Key::new("refusal");
pub(crate) const METHOD: Key<Method> = Key::new("edited method");
pub(crate) const QUERY: Key<String> = Key::new("edited query");
