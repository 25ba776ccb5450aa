//! Values that handlers store for other handlers and for later phases of the same request.
//! A handler is shared by all requests, so it cannot keep per-request state in its own fields. A request has few
//! values, so they are stored in a list, which is faster than a map.

use crate::{
    consumer_groups::ConsumerGroups,
    hash_value::HashValue,
    identity::{Groups, Identity},
    keys::{self, Key},
    refused::Refused,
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

pub use crate::script_value::ScriptValue;

type Value = Arc<dyn Any + Send + Sync>;

const PLACE: Key<Box<dyn Place>> = Key::new("place");

/// A request's place in a limit on concurrent requests. It must also be given back when it is dropped.
pub trait Place: Send + Sync {
    /// Frees the place. Further calls have no effect.
    fn give_back(&self);
}

/// The per-request values that handlers share, stored by name.
#[derive(Clone, Default)]
pub struct Shared {
    /// The response trailers, such as the status of a gRPC call. The gateway sets them before `body_filter` gets the
    /// last chunk, or before `header_filter` if it has already read the whole body.
    pub trailers: Option<Box<HeaderMap>>,
    script_state: OnceCell<Rc<ScriptState>>,
    /// The external user that a handler vouched for most recently. It is a dedicated field, because storing it as a
    /// second value beside the user's token would allocate `others`.
    pub(crate) subject: Option<Arc<Subject>>,
    /// The first stored value. It is usually the only one, and keeping it inline avoids allocating a list.
    first: Option<(&'static str, Value)>,
    others: Vec<(&'static str, Value)>,
    log_fields: Vec<(&'static str, String)>,
}

/// The per-request state of scripts, which all clones of a [`Shared`] have in common.
struct ScriptState {
    runtime_state: Rc<dyn Any>,
    hash_value: HashValue,
    late_identity: RefCell<Option<Option<Identity>>>,
}

impl Shared {
    /// Stores a value under a key, replacing any earlier value.
    pub fn set<T: Any + Send + Sync>(&mut self, key: Key<T>, value: T) {
        self.put(key.name(), value);
    }

    /// Like `set`, for a value that several requests share.
    pub fn set_arc<T: Any + Send + Sync>(&mut self, key: Key<T>, value: Arc<T>) {
        self.put_arc(key.name(), value);
    }

    /// Returns the value stored under a key.
    pub fn value<T: Any + Send + Sync>(&self, key: Key<T>) -> Option<&T> {
        self.get(key.name())
    }

    /// Whether a key has a value.
    pub fn has<T: Any + Send + Sync>(&self, key: Key<T>) -> bool {
        self.value(key).is_some()
    }

    /// Removes and returns the value of a key.
    pub fn unset<T: Any + Send + Sync + Clone>(&mut self, key: Key<T>) -> Option<T> {
        self.take(key.name())
    }

    /// Stores a value under a name, replacing any earlier value.
    pub fn put<T: Any + Send + Sync>(&mut self, name: &'static str, value: T) {
        self.put_arc(name, Arc::new(value));
    }

    /// Like `put`, for a value that several requests share. It is read back as a `T`, not as an `Arc`.
    #[inline]
    pub fn put_arc<T: Any + Send + Sync>(&mut self, name: &'static str, value: Arc<T>) {
        self.remove(name);
        let value: (_, Value) = (name, value);
        if self.first.is_none() {
            self.first = Some(value);
        } else {
            self.others.push(value);
        }
    }

    /// Returns the value stored under a name, if it has type `T`.
    #[inline]
    pub fn get<T: Any + Send + Sync>(&self, name: &str) -> Option<&T> {
        let mut values = self.first.iter().chain(&self.others);
        let (_, value) = values.find(|(stored, _)| *stored == name)?;
        value.downcast_ref()
    }

    /// Removes the value stored under a name, and returns it if it has type `T`. The value is cloned if it is still
    /// shared.
    pub fn take<T: Any + Send + Sync + Clone>(&mut self, name: &str) -> Option<T> {
        self.remove(name)?.downcast().ok().map(Arc::unwrap_or_clone)
    }

    #[inline]
    fn remove(&mut self, name: &str) -> Option<Value> {
        let (_, value) = self.first.take_if(|(stored, _)| *stored == name).or_else(|| {
            let at = self.others.iter().position(|(stored, _)| *stored == name)?;
            Some(self.others.swap_remove(at))
        })?;
        Some(value)
    }

    /// Keeps a place until the response ends. If the handler has a `log` phase, the gateway gives the place back before the
    /// client can see that end, so that the client's next request finds it free.
    pub fn hold_place(&mut self, place: impl Place + 'static) {
        self.set(PLACE, Box::new(place) as Box<dyn Place>);
    }

    /// Returns the place that a handler passed to [`hold_place`](Shared::hold_place).
    pub fn place(&self) -> Option<&dyn Place> {
        self.value(PLACE).map(|place| &**place)
    }

    /// Keeps the values of a header or query argument out of log records. Use it for credentials that a handler adds to
    /// the request or the response. Header names must be in lower case.
    pub fn hide(&mut self, name: &str) {
        if self.hidden().iter().any(|stored| stored == name) {
            return;
        }
        let mut names: Vec<String> = self.unset(keys::HIDDEN).unwrap_or_default();
        names.push(name.to_owned());
        self.set(keys::HIDDEN, names);
    }

    /// Returns the names of the headers and query arguments whose values are kept out of log records.
    #[inline]
    pub fn hidden(&self) -> &[String] {
        let names = self.value(keys::HIDDEN);
        names.map(Vec::as_slice).unwrap_or_default()
    }

    /// Records why a handler is responding with an error after a dependency, such as an identity provider, has failed.
    /// Operators see the reason in traces, traffic reports and the health verdict, but the client does not. The reason
    /// must not contain secrets. A handler that returns a [`PluginError`](crate::PluginError) need not call this.
    pub fn explain_failure(&mut self, reason: impl Into<String>) {
        self.set(keys::FAILURE, reason.into());
    }

    /// Returns the reason that a handler passed to [`explain_failure`](Shared::explain_failure).
    pub fn explained_failure(&self) -> Option<&str> {
        self.value(keys::FAILURE).map(String::as_str)
    }

    /// Records why a handler is rejecting the request. Operators see the reason in traces, traffic reports, `troop
    /// tail` and the access log, but the client does not. A handler that lets the request through must not call this.
    #[cold]
    pub fn explain_refusal(&mut self, refused: impl Into<Refused>) {
        self.set(keys::REFUSAL, refused.into());
    }

    /// Returns the reason that a handler passed to [`explain_refusal`](Shared::explain_refusal).
    pub fn explained_refusal(&self) -> Option<&Refused> {
        self.value(keys::REFUSAL)
    }

    #[cold]
    pub(crate) fn keep_request_line(&mut self, edits: &RequestEdits) {
        if let Some(method) = &edits.method {
            self.set(keys::METHOD, method.clone());
        }
        if let Some(query) = &edits.query {
            self.set(keys::QUERY, query.clone());
        }
    }

    /// Returns the request method if a handler changed it. It is available in the phases after `access`.
    pub fn edited_method(&self) -> Option<&str> {
        self.value(keys::METHOD).map(Method::as_str)
    }

    /// Returns the query string, without the `?`, if a handler changed it. It is available after `access`, and may
    /// contain [hidden](Shared::hide) values.
    pub fn edited_query(&self) -> Option<&str> {
        self.value(keys::QUERY).map(String::as_str)
    }

    /// Returns the script runtime's state for this request, creating it on first use in any phase. Returns `None` if it
    /// was created with a different type.
    pub fn script_state<T: Any + Default>(&self) -> Option<Rc<T>> {
        let state = self.script_state.get_or_init(|| {
            Rc::new(ScriptState {
                runtime_state: Rc::new(T::default()),
                hash_value: HashValue::default(),
                late_identity: RefCell::default(),
            })
        });
        Rc::clone(&state.runtime_state).downcast().ok()
    }

    /// Replaces the client's identity for later handlers, in a phase after `access`. It has an effect only if there is
    /// a [script state](Shared::script_state).
    pub fn set_late_identity(&self, identity: Option<Identity>) {
        if let Some(state) = self.script_state.get() {
            state.late_identity.replace(Some(identity));
        }
    }

    /// Returns the identity that a script set after `access`, or `None` if no script did. `Some(None)` means that a
    /// script cleared it.
    #[inline]
    pub fn late_identity(&self) -> Option<Option<Identity>> {
        self.script_state.get()?.late_identity.borrow().clone()
    }

    /// Returns the groups that a plugin or script assigned to the client, as opposed to the ACL groups of its consumer.
    pub fn authenticated_groups(&self) -> Option<&Groups> {
        self.value(keys::REQUEST_GROUPS)
            .or_else(|| self.value(keys::LOGIN_GROUPS))
            .or_else(|| self.value(keys::AUTHORIZER_GROUPS))
    }

    /// Returns the consumer groups that a handler has [set](crate::Exchange::set_consumer_groups) in place of the
    /// consumer's stored groups.
    pub fn consumer_groups(&self) -> Option<&Arc<ConsumerGroups>> {
        self.value(keys::CONSUMER_GROUPS)
    }

    /// Returns whether `kong.ctx.shared` may contain any value.
    pub fn has_script_values(&self) -> bool {
        let for_scripts = [
            keys::AUTHENTICATED_JWT.name(),
            keys::AUTHENTICATED_SESSION.name(),
            keys::PROXY_CACHE_HIT.name(),
            keys::LOGIN_GROUPS.name(),
            keys::REQUEST_GROUPS.name(),
            keys::AUTHORIZER_GROUPS.name(),
        ];
        let mut values = self.first.iter().chain(&self.others);
        self.has_script_state() || values.any(|(name, _)| for_scripts.contains(name))
    }

    /// Returns the request's key for consistent hashing, or `None` if there is no [script state](Shared::script_state).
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
        for name in [keys::AUTHORIZER_GROUPS.name(), keys::LOGIN_GROUPS.name()] {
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
