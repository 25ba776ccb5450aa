//! The consumer and the credential of an authenticated client.
//! Ids and names are stored as header values, so that a cache hit costs a reference count and no formatting.

use crate::grant::{Grant, Origin};
use http::{HeaderName, HeaderValue};
use serde_json::Value;
use std::{
    any::Any,
    sync::{Arc, OnceLock},
};
use troop_schema::Record;
use uuid::Uuid;

/// The request headers that tell the upstream about an [`Identity`].
pub static CONSUMER_HEADERS: [HeaderName; 5] = [
    HeaderName::from_static("x-consumer-id"),
    HeaderName::from_static("x-consumer-custom-id"),
    HeaderName::from_static("x-consumer-username"),
    HeaderName::from_static("x-credential-identifier"),
    HeaderName::from_static("x-anonymous-consumer"),
];

/// A consumer, with the fields that the data plane needs.
#[derive(Clone, Debug)]
pub struct Consumer {
    /// The consumer's id.
    pub id: Uuid,
    /// The id as a header value. A script may supply any text as the id, and this is empty if it supplied none.
    pub id_text: HeaderValue,
    /// The user name, if it has one.
    pub username: Option<HeaderValue>,
    /// The custom id, if it has one.
    pub custom_id: Option<HeaderValue>,
    /// The consumer's tags.
    pub tags: Vec<String>,
}

/// A credential, with the fields that the data plane needs.
pub struct Credential {
    /// The credential's id.
    pub id: Uuid,
    /// The id as a header value. A script may supply any text as the id, and this is empty if it supplied none.
    pub id_text: HeaderValue,
    /// Id of the consumer that owns the credential.
    pub consumer: Uuid,
    record: Record,
    origin: Option<Origin>,
    derived: OnceLock<Derived>,
}

type Derived = Arc<dyn Any + Send + Sync>;

impl Credential {
    /// Creates a credential that belongs to `consumer` and has the fields of `record`.
    pub fn new(id: Uuid, consumer: Uuid, record: Record) -> Self {
        let id_text = troop_stdx::header_value(id.to_string());
        Credential {
            id,
            id_text: id_text.expect("invariant: an id is hexadecimal digits and hyphens"),
            consumer,
            record,
            origin: None,
            derived: OnceLock::new(),
        }
    }

    /// Creates the credential for a stored record of the type `entity`.
    pub fn stored(entity: &'static str, id: Uuid, consumer: Uuid, record: Record) -> Self {
        Credential {
            origin: Some(Origin::of(entity, &record)),
            ..Credential::new(id, consumer, record)
        }
    }

    /// Returns the same credential without its fields, for a client that has not shown its secret in this request.
    pub fn without_record(&self) -> Self {
        Credential {
            origin: self.origin,
            ..Credential::new(self.id, self.consumer, Record::new())
        }
    }

    /// Returns where the credential is stored, or `None` if a plugin has made it up.
    pub fn origin(&self) -> Option<&Origin> {
        self.origin.as_ref()
    }

    /// Returns what must be kept with anything that outlasts the request, if the credential is stored.
    pub fn grant(&self) -> Option<Grant> {
        self.origin.map(|origin| Grant {
            entity: origin.entity.into(),
            id: self.id,
            consumer: self.consumer,
            fingerprint: origin.fingerprint,
        })
    }

    /// Returns the value of a string field of the credential.
    pub fn text(&self, field: &str) -> Option<&str> {
        self.record.get(field).and_then(Value::as_str)
    }

    /// Returns all fields of the credential. They include the secret, so they must never be logged.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// Returns a value that the plugin derives from the credential, such as a parsed key. It is computed once and
    /// cached with the credential. There is only one slot, because each credential type belongs to one plugin. Returns
    /// `None` if the cached value has another type.
    pub fn derived<T: Any + Send + Sync>(&self, make: impl FnOnce(&Self) -> T) -> Option<&T> {
        let cached = self.derived.get_or_init(|| Arc::new(make(self)));
        cached.downcast_ref()
    }
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The record is left out, because it holds the secret.
        f.debug_struct("Credential")
            .field("id", &self.id)
            .field("consumer", &self.consumer)
            .finish_non_exhaustive()
    }
}

/// The ACL groups of a consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Groups {
    names: Vec<String>,
    listed: Option<HeaderValue>,
}

impl Groups {
    /// Creates a set of groups with these names.
    pub fn new(names: Vec<String>) -> Self {
        Groups {
            listed: HeaderValue::from_bytes(names.join(", ").as_bytes()).ok(),
            names,
        }
    }

    /// The names of the groups.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Whether there are no groups.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns whether the consumer is in at least one of the groups in `names`.
    pub fn has_any(&self, names: &[String]) -> bool {
        self.names.iter().any(|name| names.contains(name))
    }

    /// Returns all group names as one comma-separated header value, which is empty if there are no groups. Returns
    /// `None` if a name is not valid in a header.
    pub fn listed(&self) -> Option<&HeaderValue> {
        self.listed.as_ref()
    }
}

/// The result of authentication.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The authenticated consumer.
    pub consumer: Arc<Consumer>,
    /// The credential that was used; `None` for an anonymous consumer.
    pub credential: Option<Arc<Credential>>,
}
