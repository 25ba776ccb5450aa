//! The keys of the values that the gateway and the bundled plugins exchange through [`Shared`](crate::Shared). A key of the
//! type `()` is a signal: it is set, or it is not.

use crate::{
    consumer_groups::ConsumerGroups,
    edit::Edits,
    identity::{Groups, Identity},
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
    /// A plugin's own keys begin with its name, because all plugins share the names.
    pub const fn new(name: &'static str) -> Self {
        Key(name, PhantomData)
    }

    /// The name, for the methods of [`Shared`](crate::Shared) that take no key.
    pub const fn name(&self) -> &'static str {
        self.0
    }
}

/// The token that `jwt` accepted. Kong: scripts find it under the same name.
pub const AUTHENTICATED_JWT: Key<String> = Key::new("authenticated_jwt_token");
/// The session that `session` opened. Kong: scripts find it under the same name.
pub const AUTHENTICATED_SESSION: Key<ScriptValue> = Key::new("authenticated_session");
/// The response that `proxy-cache` found. Kong: scripts find it under the same name.
pub const PROXY_CACHE_HIT: Key<ScriptValue> = Key::new("proxy_cache_hit");
/// A handler sets this when it responds with what the upstream sent earlier, before any filter had changed it. Filters
/// then get that as a response of the upstream.
pub const REPLAYED: Key<()> = Key::new("replayed response");
/// A handler of [`Phases::UNFILTERED`](crate::Phases::UNFILTERED) sets this when it sends a stored response. After the
/// header filters, the gateway then applies the client's conditions and `Range` to that response.
pub const CONDITIONAL: Key<()> = Key::new("conditional request");
/// What the route's filters change in the head of every response, also of a stored one. The gateway sets this for handlers
/// of [`Phases::UNFILTERED`](crate::Phases::UNFILTERED), which see the head with these changes.
pub const ROUTE_RESPONSE_EDITS: Key<Edits> = Key::new("route response edits");
/// The gateway sets this for a handler of `after_access`, such as a cache, if a later handler
/// [reroutes](crate::Handler::reroutes).
pub const REROUTED_LATER: Key<()> = Key::new("rerouted later");
/// A cache stores this flag while the filters change a response that it may keep. The flag is raised when a script asks for
/// [`PROXY_CACHE_HIT`], because such a script may skip hits, and its changes must not be lost.
pub const ASKED_FOR_HIT: Key<Arc<AtomicBool>> = Key::new("asked for a hit");
/// A cache sets this with a hit that filters must treat like a new response. Scripts then find [`PROXY_CACHE_HIT`] only in
/// `log`.
pub const CONCEALED_HIT: Key<()> = Key::new("concealed hit");
/// The groups that came with the client's credential, and that a session keeps. Kong: for scripts they are
/// `ngx.ctx.authenticated_groups`.
pub const LOGIN_GROUPS: Key<Groups> = Key::new("login groups");
/// The groups that count instead of [`LOGIN_GROUPS`], for this request only. Kong: for scripts they are
/// `kong.ctx.shared.authenticated_groups`.
pub const REQUEST_GROUPS: Key<Groups> = Key::new("request groups");
/// The groups that an external authorizer gave. They count only while there are no others.
pub const AUTHORIZER_GROUPS: Key<Groups> = Key::new("authorizer groups");
/// A handler sets this when the client sent no certificate. If the handshake did not ask for one, because the connection is
/// older than the instance, a refused client is made to open another connection.
pub const LACKS_CERTIFICATE: Key<()> = Key::new("lacks a certificate");
/// A handler sets this in `before_access` if it will respond itself, and send the content as a subrequest through the same
/// route. Limits, validators and response transformers then run only for the subrequest.
pub const ENVELOPE: Key<()> = Key::new("envelope");
/// A handler sets this in `before_access` if its clients find their identity provider by RFC 9728.
pub const PROTECTED_RESOURCE: Key<()> = Key::new("protected resource");
/// `cors` sets this for a [`PROTECTED_RESOURCE`] if it allows the request's origin, and not every other origin too.
pub const LISTED_ORIGIN: Key<()> = Key::new("listed origin");
/// A handler sets this to reach the [`USED_BACKEND`] of an earlier request, or to 0 for any backend. It has an effect only
/// for a request with [`UpstreamEdits`](crate::UpstreamEdits).
pub const WANTED_BACKEND: Key<u32> = Key::new("wanted backend");
/// The backend that responded to a request with [`WANTED_BACKEND`], if the next request could get another backend.
pub const USED_BACKEND: Key<u32> = Key::new("used backend");
/// The gateway stores these for [`LogRecord::sent_requests`](crate::LogRecord::sent_requests).
pub const SENT_REQUESTS: Key<Vec<SentRequest>> = Key::new("sent requests");
/// In `fail_over`, the headers of the response with an error status.
pub const FAILED_HEADERS: Key<HeaderMap> = Key::new("failed response headers");
/// A handler of `fail_over` sets this to find errors in the body of a response with 200.
pub const BODY_CHECK: Key<BodyCheck> = Key::new("body check");
/// A handler sets this when it refuses a credential that is proven to be this consumer's, such as an expired token with a
/// valid signature. The request then counts as that consumer's in traffic reports and `troop tail`.
pub const REFUSED_CONSUMER: Key<Uuid> = Key::new("refused consumer");
/// The identities that later handlers have replaced or withdrawn.
pub(crate) const EARLIER_IDENTITIES: Key<Vec<Identity>> = Key::new("earlier identities");
pub(crate) const CONSUMER_GROUPS: Key<Arc<ConsumerGroups>> = Key::new("consumer groups");
pub(crate) const HIDDEN: Key<Vec<String>> = Key::new("hidden");
pub(crate) const FAILURE: Key<String> = Key::new("failure");
pub(crate) const REFUSAL: Key<Refused> = Key::new("refusal");
pub(crate) const METHOD: Key<Method> = Key::new("edited method");
pub(crate) const QUERY: Key<String> = Key::new("edited query");
