//! An object of the API server as a small typed copy: the metadata that translations use, and a body of their choice.

use super::kind::Kind;
use serde::{Deserialize, de::DeserializeOwned};
use std::{collections::BTreeMap, fmt, ops::Deref};

/// The body of a kind's objects. It is read from the whole object, so it has members such as `spec`, and only those that
/// a translation uses: when two bodies are equal, nothing is translated again.
pub trait Resource: DeserializeOwned + PartialEq + Send + Sync + 'static {
    const KIND: &'static Kind;

    /// The keys under which `View::indexed` finds the object, and those that it claims.
    fn index(_object: &Object<Self>, _keys: &mut IndexKeys) {}
}

#[derive(Debug, PartialEq)]
pub struct Object<T> {
    pub meta: Meta,
    pub body: T,
}

impl<T> Deref for Object<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.body
    }
}

impl<T: Resource> Object<T> {
    pub fn reference(&self) -> ObjectRef {
        ObjectRef {
            kind: T::KIND,
            key: self.meta.key(),
        }
    }
}

#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Meta {
    /// Empty if the kind has no namespaces.
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub generation: i64,
    /// `2026-01-31T12:00:00Z`: sorts as text.
    #[serde(rename = "creationTimestamp")]
    pub created: String,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
}

impl Meta {
    pub fn key(&self) -> Key {
        Key::new(&self.namespace, &self.name)
    }

    pub fn annotation(&self, name: &str) -> Option<&str> {
        self.annotations.get(name).map(String::as_str)
    }

    pub fn label(&self, name: &str) -> Option<&str> {
        self.labels.get(name).map(String::as_str)
    }

    /// Sorts the oldest object first. Conflicts are decided by `View::turn` instead.
    pub fn age_order(&self) -> (&str, &str, &str) {
        (&self.created, &self.namespace, &self.name)
    }
}

/// Without annotations: tools copy whole objects into them, also Secrets.
impl fmt::Debug for Meta {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (generation {})", self.key(), self.generation)
    }
}

/// Identifies an object among those of its kind. Shown as `namespace/name`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    pub namespace: String,
    pub name: String,
}

impl Key {
    pub fn new(namespace: &str, name: &str) -> Self {
        Key {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespace.as_str() {
            "" => f.write_str(&self.name),
            namespace => write!(f, "{namespace}/{}", self.name),
        }
    }
}

/// Identifies an object. Shown as `HTTPRoute shop/cart`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectRef {
    pub kind: &'static Kind,
    pub key: Key,
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.name, self.key)
    }
}

impl<T: Resource> From<&Object<T>> for ObjectRef {
    fn from(object: &Object<T>) -> Self {
        object.reference()
    }
}

impl From<&ObjectRef> for ObjectRef {
    fn from(reference: &ObjectRef) -> Self {
        reference.clone()
    }
}

#[derive(Debug, Default)]
pub struct IndexKeys {
    pub(super) plain: Vec<(&'static str, String)>,
    pub(super) claimed: Vec<(&'static str, String)>,
    pub(super) class: String,
}

impl IndexKeys {
    pub fn add(&mut self, index: &'static str, key: impl Into<String>) {
        self.plain.push((index, key.into()));
    }

    /// For `View::holder` and `View::claimants`. It counts while the ingress class of the object is served.
    pub fn claim(&mut self, class: &str, index: &'static str, key: &str) {
        class.clone_into(&mut self.class);
        self.claimed.push((index, key.to_owned()));
    }
}
