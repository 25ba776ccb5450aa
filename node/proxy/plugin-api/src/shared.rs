//! Values that handlers store for later phases of the same request and for other handlers.
//! A handler is shared by all requests, so it cannot keep the state of one in its own fields. A request has
//! few values, so a list is faster than a map.

use crate::{
    consumer_groups::ConsumerGroups,
    hash_value::HashValue,
    identity::{Groups, Identity},
    request::RequestEdits,
    subject::Subject,
};
use http::{HeaderMap, Method};
use std::{
    any::Any,
    cell::{OnceCell, RefCell},
    rc::Rc,
    sync::Arc,
};

type Value = Arc<dyn Any + Send + Sync>;

/// Values by name.
#[derive(Clone, Default)]
pub struct Shared {
    /// The headers after the response body, such as the status of a gRPC call. The gateway sets them before
    /// `body_filter` gets the last chunk, or before `header_filter` if it has read the whole body by then.
    pub trailers: Option<Box<HeaderMap>>,
    script_state: OnceCell<Rc<ScriptState>>,
    /// The latest that a handler has vouched for. As a value beside its token, it would allocate the list.
    pub(crate) subject: Option<Arc<Subject>>,
    /// Mostly the only one. It needs no list.
    first: Option<(&'static str, Value)>,
    others: Vec<(&'static str, Value)>,
    log_fields: Vec<(&'static str, String)>,
}

/// The same for all copies of a [`Shared`].
struct ScriptState {
    own: Rc<dyn Any>,
    hash_value: HashValue,
    late_identity: RefCell<Option<Option<Identity>>>,
}

/// A value for `kong.ctx.shared`. It is made only if a script reads that table.
pub struct ScriptValue(Box<dyn Fn() -> serde_json::Value + Send + Sync>);

impl ScriptValue {
    /// The value that `make` returns.
    pub fn new(make: impl Fn() -> serde_json::Value + Send + Sync + 'static) -> Self {
        ScriptValue(Box::new(make))
    }

    /// Makes the value.
    pub fn to_json(&self) -> serde_json::Value {
        (self.0)()
    }
}

impl Shared {
    /// Name of the token that `jwt` accepted, a `String`. Kong: scripts find it under the same name.
    pub const AUTHENTICATED_JWT: &'static str = "authenticated_jwt_token";

    /// Name of the session that `session` opened, a [`ScriptValue`]. Kong: as above.
    pub const AUTHENTICATED_SESSION: &'static str = "authenticated_session";

    /// Name of the response that `proxy-cache` found, a [`ScriptValue`]. Kong: as above.
    pub const PROXY_CACHE_HIT: &'static str = "proxy_cache_hit";

    /// Name of a `()` that a handler stores when it responds with what the upstream sent earlier, before any filter had
    /// changed it. Filters then get that as a response of the upstream.
    pub const REPLAYED: &'static str = "replayed response";

    /// Name of a `()` that a handler of [`Phases::UNFILTERED`](crate::Phases::UNFILTERED) stores when it sends a stored
    /// response. After the header filters, the gateway then applies the client's conditions and `Range` to it.
    pub const CONDITIONAL: &'static str = "conditional request";

    /// Name of a `()` that the gateway stores for a handler of `after_access`, such as a cache, if a later one
    /// [reroutes](crate::Handler::reroutes).
    pub const REROUTED_LATER: &'static str = "rerouted later";

    /// Name of an `Arc<AtomicBool>` that a cache stores while the filters change a response that it may keep. It is set
    /// when a script asks for [`Shared::PROXY_CACHE_HIT`]: such a script may skip hits, and its changes must not be lost.
    pub const ASKED_FOR_HIT: &'static str = "asked for a hit";

    /// Name of a `()` that a cache stores with a hit that filters must treat like a new response. Scripts then find
    /// [`Shared::PROXY_CACHE_HIT`] only in `log`.
    pub const CONCEALED_HIT: &'static str = "concealed hit";

    /// Name of the identities that later handlers have replaced or withdrawn, a `Vec<Identity>`.
    pub(crate) const EARLIER_IDENTITIES: &'static str = "earlier identities";

    /// Name of the [`Groups`] that came with the client's credential, and that a session keeps. Kong: for scripts they
    /// are `ngx.ctx.authenticated_groups`.
    pub const LOGIN_GROUPS: &'static str = "login groups";

    /// Name of the [`Groups`] that count instead of those, for this request only. Kong: for scripts they are
    /// `kong.ctx.shared.authenticated_groups`.
    pub const REQUEST_GROUPS: &'static str = "request groups";

    /// Name of the [`Groups`] that an external authorizer gave. They count only while there are no others.
    pub const AUTHORIZER_GROUPS: &'static str = "authorizer groups";

    /// Name of the consumer groups that a handler has set, an `Arc<ConsumerGroups>`.
    pub(crate) const CONSUMER_GROUPS: &'static str = "consumer groups";

    /// Name of a `()` that a handler stores when the client sent no certificate. If the handshake did not ask for one,
    /// because the connection is older than the instance, a refused client is made to open another connection.
    pub const LACKS_CERTIFICATE: &'static str = "lacks a certificate";

    /// Name of a `()` that a handler stores in `before_access` if it will respond itself, and send the content as a
    /// subrequest through the same route. Limits, validators and response transformers then run only for that.
    pub const ENVELOPE: &'static str = "envelope";

    /// Name of a `()` that a handler stores in `before_access` if its clients find their identity provider by RFC 9728.
    pub const PROTECTED_RESOURCE: &'static str = "protected resource";

    /// Name of a `()` that `cors` stores for a [protected resource](Shared::PROTECTED_RESOURCE) if it allows the request's
    /// origin, and not every other one too.
    pub const LISTED_ORIGIN: &'static str = "listed origin";

    /// Name of a `u32` that a handler stores to reach the [`Shared::USED_BACKEND`] of an earlier request; 0 for any. It has
    /// an effect only for a request with [`UpstreamEdits`](crate::UpstreamEdits).
    pub const WANTED_BACKEND: &'static str = "wanted backend";

    /// Name of a `u32` that the gateway then stores for the backend that responded, if the next request could get another.
    pub const USED_BACKEND: &'static str = "used backend";

    /// Name of a `Vec<SentRequest>` that the gateway stores for [`LogRecord::sent_requests`](crate::LogRecord::sent_requests).
    pub const SENT_REQUESTS: &'static str = "sent requests";

    /// Name of what [`hide`](Self::hide) stores, a `Vec<String>`.
    const HIDDEN: &'static str = "hidden";

    /// Name of what [`explain_failure`](Self::explain_failure) stores, a `String`.
    const FAILURE: &'static str = "failure";

    /// Names of what handlers changed of the request line: a `Method` and a `String`.
    const METHOD: &'static str = "edited method";
    const QUERY: &'static str = "edited query";

    /// Stores a value under a name. It replaces an earlier value of that name.
    pub fn put<T: Any + Send + Sync>(&mut self, name: &'static str, value: T) {
        self.put_arc(name, Arc::new(value));
    }

    /// The same for a value that several requests have. It is read as a `T`.
    pub fn put_arc<T: Any + Send + Sync>(&mut self, name: &'static str, value: Arc<T>) {
        self.remove(name);
        let value: (_, Value) = (name, value);
        if self.first.is_none() {
            self.first = Some(value);
        } else {
            self.others.push(value);
        }
    }

    /// The value stored under a name, if it has this type.
    pub fn get<T: Any + Send + Sync>(&self, name: &str) -> Option<&T> {
        let mut values = self.first.iter().chain(&self.others);
        let (_, value) = values.find(|(own, _)| *own == name)?;
        value.downcast_ref()
    }

    /// Removes and returns a value, if it has this type. It is cloned if another phase still refers to it.
    pub fn take<T: Any + Send + Sync + Clone>(&mut self, name: &str) -> Option<T> {
        self.remove(name)?.downcast().ok().map(Arc::unwrap_or_clone)
    }

    fn remove(&mut self, name: &str) -> Option<Value> {
        let (_, value) = self.first.take_if(|(own, _)| *own == name).or_else(|| {
            let at = self.others.iter().position(|(own, _)| *own == name)?;
            Some(self.others.swap_remove(at))
        })?;
        Some(value)
    }

    /// Keeps the values of a header or query argument out of log records. For credentials that a handler itself adds to
    /// the request or the response. Header names are in lower case.
    pub fn hide(&mut self, name: &str) {
        if self.hidden().iter().any(|own| own == name) {
            return;
        }
        let mut names: Vec<String> = self.take(Self::HIDDEN).unwrap_or_default();
        names.push(name.to_owned());
        self.put(Self::HIDDEN, names);
    }

    /// Names of headers and query arguments whose values log records do not show.
    pub fn hidden(&self) -> &[String] {
        let names = self.get::<Vec<String>>(Self::HIDDEN);
        names.map(Vec::as_slice).unwrap_or_default()
    }

    /// For a handler that is about to respond because something that it needs has failed, such as an identity provider.
    /// Operators see the reason in traces, traffic reports and the verdict; the client does not. It must have no secret.
    /// A handler that returns a [`PluginError`](crate::PluginError) need not call this.
    pub fn explain_failure(&mut self, reason: impl Into<String>) {
        self.put::<String>(Self::FAILURE, reason.into());
    }

    /// What a handler gave to [`explain_failure`](Self::explain_failure).
    pub fn explained_failure(&self) -> Option<&str> {
        self.get(Self::FAILURE).map(String::as_str)
    }

    #[cold]
    pub(crate) fn keep_request_line(&mut self, edits: &RequestEdits) {
        if let Some(method) = &edits.method {
            self.put(Self::METHOD, method.clone());
        }
        if let Some(query) = &edits.query {
            self.put(Self::QUERY, query.clone());
        }
    }

    /// For the phases after `access`: the method of the request, if a handler changed it.
    pub fn edited_method(&self) -> Option<&str> {
        self.get(Self::METHOD).map(Method::as_str)
    }

    /// The same for the query, without the question mark. It may have [hidden](Self::hide) values.
    pub fn edited_query(&self) -> Option<&str> {
        self.get(Self::QUERY).map(String::as_str)
    }

    /// What the script runtime keeps for this request. It is made at its first use, in any phase. `None` if it
    /// was made with another type.
    pub fn script_state<T: Any + Default>(&self) -> Option<Rc<T>> {
        let state = self.script_state.get_or_init(|| {
            Rc::new(ScriptState {
                own: Rc::new(T::default()),
                hash_value: HashValue::default(),
                late_identity: RefCell::default(),
            })
        });
        Rc::clone(&state.own).downcast().ok()
    }

    /// Replaces the identity in a phase after `access`, for the handlers that follow. It has an effect only if there is
    /// a [script state](Self::script_state).
    pub fn set_late_identity(&self, identity: Option<Identity>) {
        if let Some(state) = self.script_state.get() {
            state.late_identity.replace(Some(identity));
        }
    }

    /// The identity that a script set after `access`; `None` if none did.
    #[inline]
    pub fn late_identity(&self) -> Option<Option<Identity>> {
        self.script_state.get()?.late_identity.borrow().clone()
    }

    /// The groups that a plugin or script found for the client, as opposed to those of its consumer.
    pub fn authenticated_groups(&self) -> Option<&Groups> {
        self.get(Self::REQUEST_GROUPS)
            .or_else(|| self.get(Self::LOGIN_GROUPS))
            .or_else(|| self.get(Self::AUTHORIZER_GROUPS))
    }

    /// The consumer groups that a handler has [set](crate::Exchange::set_consumer_groups) instead of the consumer's own.
    pub fn consumer_groups(&self) -> Option<&Arc<ConsumerGroups>> {
        self.get(Self::CONSUMER_GROUPS)
    }

    /// Whether `kong.ctx.shared` may have any value.
    pub fn has_script_values(&self) -> bool {
        let for_scripts = [
            Self::AUTHENTICATED_JWT,
            Self::AUTHENTICATED_SESSION,
            Self::PROXY_CACHE_HIT,
            Self::LOGIN_GROUPS,
            Self::REQUEST_GROUPS,
            Self::AUTHORIZER_GROUPS,
        ];
        let mut values = self.first.iter().chain(&self.others);
        self.has_script_state() || values.any(|(name, _)| for_scripts.contains(name))
    }

    /// The key for consistent hashing; `None` without a [script state](Self::script_state).
    #[inline]
    pub fn hash_value(&self) -> Option<&HashValue> {
        self.script_state.get().map(|state| &state.hash_value)
    }

    /// Whether a script ran for this request.
    pub fn has_script_state(&self) -> bool {
        self.script_state.get().is_some()
    }

    /// Adds a field to the log record of this request.
    pub fn log_field(&mut self, name: &'static str, value: String) {
        self.log_fields.push((name, value));
    }

    /// The fields that handlers added to the log record.
    pub fn log_fields(&self) -> &[(&'static str, String)] {
        &self.log_fields
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn a_value_is_returned_only_for_its_name_and_type() {
        let mut shared = Shared::default();
        shared.put("a", 1u32);
        shared.put("a", 2u32);
        assert_eq!(shared.get::<u32>("a"), Some(&2));
        assert_eq!(shared.get::<u64>("a"), None);
        assert_eq!(shared.get::<u32>("b"), None);
        let kept = shared.clone();
        assert_eq!(
            (shared.take::<u32>("a"), shared.take::<u32>("a")),
            (Some(2), None)
        );
        assert_eq!(kept.get::<u32>("a"), Some(&2));
    }

    #[test]
    fn later_groups_replace_those_of_an_authorizer() {
        let mut shared = Shared::default();
        for name in [Shared::AUTHORIZER_GROUPS, Shared::LOGIN_GROUPS] {
            shared.put(name, Groups::new(vec![name.to_owned()]));
            assert_eq!(shared.authenticated_groups().unwrap().names(), [name]);
        }
    }

    #[test]
    fn hidden_names_are_kept_once_each() {
        let mut shared = Shared::default();
        assert!(shared.hidden().is_empty());
        for name in ["set-cookie", "key", "set-cookie"] {
            shared.hide(name);
        }
        assert_eq!(shared.hidden(), ["set-cookie", "key"]);
    }

    #[test]
    fn all_phases_have_the_same_script_state() {
        let shared = Shared::default();
        let state = shared.script_state::<Cell<u8>>().unwrap();
        state.set(7);
        let later = shared.clone();
        assert_eq!(later.script_state::<Cell<u8>>().unwrap().get(), 7);
        assert!(later.script_state::<Cell<u16>>().is_none());
    }
}
