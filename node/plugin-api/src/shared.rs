//! Values that handlers store for later phases of the same request and for other handlers.
//! A handler is shared by all requests, so it cannot keep the state of one in its own fields. A request has
//! few values, so a list is faster than a map.

use crate::request::RequestEdits;
use http::{HeaderMap, Method};
use std::{any::Any, cell::OnceCell, rc::Rc, sync::Arc};

type Value = Arc<dyn Any + Send + Sync>;

/// Values by name.
#[derive(Clone, Default)]
pub struct Shared {
    /// The headers after the response body, such as the status of a gRPC call. The gateway sets them before
    /// `body_filter` gets the last chunk.
    pub trailers: Option<Box<HeaderMap>>,
    script_state: OnceCell<Rc<dyn Any>>,
    /// Mostly the only one. It needs no list.
    first: Option<(&'static str, Value)>,
    others: Vec<(&'static str, Value)>,
    log_fields: Vec<(&'static str, String)>,
}

impl Shared {
    /// Name of the token that `jwt` accepted, a `String`. Kong: scripts find it under the same name.
    pub const AUTHENTICATED_JWT: &'static str = "authenticated_jwt_token";

    /// Name of what [`hide`](Self::hide) stores, a `Vec<String>`.
    const HIDDEN: &'static str = "hidden";

    /// Names of what handlers changed of the request line: a `Method` and a `String`.
    const METHOD: &'static str = "edited method";
    const QUERY: &'static str = "edited query";

    /// Stores a value under a name. It replaces an earlier value of that name.
    pub fn put<T: Any + Send + Sync>(&mut self, name: &'static str, value: T) {
        self.remove(name);
        let value: (_, Value) = (name, Arc::new(value));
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
        let state = self.script_state.get_or_init(|| Rc::new(T::default()));
        Rc::clone(state).downcast().ok()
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
