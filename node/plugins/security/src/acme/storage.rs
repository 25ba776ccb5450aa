//! Stores ACME accounts, certificates and locks in the cluster's replicated store.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;
use troop_plugin_api::{RecordError, Records};
use troop_schema::Record;
use uuid::Uuid;

pub(super) const PLUGIN: &str = "acme";

const ENTITY: &str = "acme_storage";

/// A certificate with its private key, both in PEM. The type does not implement `Debug`, so that the key cannot be
/// logged.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StoredCertificate {
    pub certificate: String,
    pub key: String,
    /// When the certificate was ordered, in seconds since 1970.
    #[serde(default)]
    pub ordered_s: u64,
    /// How many of this certificate's predecessors in a row were already due for renewal when they were issued.
    #[serde(default)]
    pub early: u32,
    /// The ACME directory URL of the issuing CA. It is `None` for certificates that earlier versions stored.
    pub directory: Option<String>,
}

/// An order whose name is proven, with the private key of its certificate in PEM.
#[derive(Serialize, Deserialize)]
pub(super) struct UnfinishedOrder {
    pub url: String,
    pub key_pair: String,
}

pub(crate) struct Storage<'a>(pub &'a dyn Records);

impl Storage<'_> {
    async fn find(&self, key: &str) -> Result<Option<Record>, RecordError> {
        self.0.find(ENTITY, "key", key).await
    }

    /// Returns the JSON value under this key, or `None` if it is missing or this version cannot parse it.
    pub async fn get<T: for<'d> Deserialize<'d>>(&self, key: &str) -> Result<Option<T>, RecordError> {
        let record = self.find(key).await?;
        let text = record.as_ref().and_then(|record| record.get("value")?.as_str());
        Ok(text.and_then(|text| serde_json::from_str(text).ok()))
    }

    /// Creates a value, with an optional TTL. Returns `false` if the key already exists.
    pub async fn create(&self, key: &str, value: &Value, ttl: Option<Duration>) -> Result<bool, RecordError> {
        let mut record = json!({ "key": key, "value": value.to_string() });
        if let Some(ttl) = ttl {
            record["ttl"] = ttl.as_secs().into();
        }
        let record = record.as_object().cloned().unwrap_or_default();
        match self.0.insert(ENTITY, record).await {
            Ok(_) => Ok(true),
            // The insert may have failed because another node created the key first.
            Err(error) => match self.find(key).await? {
                Some(_) => Ok(false),
                None => Err(error),
            },
        }
    }

    pub async fn replace(&self, key: &str, value: &Value) -> Result<(), RecordError> {
        self.replace_for(key, value, None).await
    }

    /// Creates or replaces a value. If a TTL is given, the value expires after that time from now.
    pub async fn replace_for(
        &self,
        key: &str,
        value: &Value,
        ttl: Option<Duration>,
    ) -> Result<(), RecordError> {
        if let Some(id) = self.id(key).await? {
            let mut change = Record::from_iter([("value".to_owned(), value.to_string().into())]);
            change.extend(ttl.map(|ttl| ("ttl".to_owned(), ttl.as_secs().into())));
            if self.0.update(ENTITY, id, change).await?.is_some() {
                return Ok(());
            }
        }
        self.create(key, value, ttl).await.map(drop)
    }

    /// Returns the lock key for an order. If the name's lock is held for a different CA, a CA-specific key is used, so
    /// that the backoff at one CA does not delay an order at another.
    pub async fn order_lock(&self, name: &str, directory: &str) -> Result<String, RecordError> {
        let (usual, per_ca) = (lock_key(name), lock_key(&format!("{name}:{directory}")));
        let holder: Option<String> = self.get(&usual).await?;
        let is_taken = holder.is_some_and(|holder| holder != directory);
        Ok(if is_taken || self.find(&per_ca).await?.is_some() {
            per_ca
        } else {
            usual
        })
    }

    /// Resets the TTL of a lock, and creates the lock if it does not exist.
    pub async fn keep_locked(&self, key: &str, ttl: Duration) -> Result<(), RecordError> {
        if let Some(id) = self.id(key).await? {
            let change = Record::from_iter([("ttl".to_owned(), ttl.as_secs().into())]);
            if self.0.update(ENTITY, id, change).await?.is_some() {
                return Ok(());
            }
        }
        self.create(key, &Value::Null, Some(ttl)).await.map(drop)
    }

    pub async fn remove(&self, key: &str) -> Result<(), RecordError> {
        match self.id(key).await? {
            Some(id) => self.remove_by_id(id).await,
            None => Ok(()),
        }
    }

    /// Removes an entry by its id, so that a newer entry with the same key is not affected.
    pub async fn remove_by_id(&self, id: Uuid) -> Result<(), RecordError> {
        self.0.delete(ENTITY, id).await.map(drop)
    }

    pub async fn id(&self, key: &str) -> Result<Option<Uuid>, RecordError> {
        let record = self.find(key).await?;
        Ok(record.and_then(|record| record.get("id")?.as_str()?.parse().ok()))
    }
}

pub(super) fn certificate_key(name: &str) -> String {
    format!("troop:certificate:{name}")
}

pub(super) fn order_key(name: &str, directory: &str) -> String {
    format!("troop:order:{name}:{directory}")
}

/// The key of the list of all names that have a certificate.
pub(super) const NAMES_KEY: &str = "troop:names";

/// Returns the key of the lock that the ordering node holds. After a failure, the lock stays until the backoff ends.
pub(super) fn lock_key(name: &str) -> String {
    format!("troop:lock:{name}")
}

/// Returns the key of an entry that exists while the CA has asked for a pause of all orders.
pub(super) fn pause_key(directory: &str) -> String {
    format!("troop:pause:{directory}")
}

/// Returns the key that stores a name's consecutive failed orders at one CA.
pub(super) fn failures_key(name: &str, directory: &str) -> String {
    format!("troop:failures:{name}:{directory}")
}

/// Returns the key of a rate limit slot, which stands for one recent on-demand order. `scope` is a registered domain,
/// or `*` for the whole account.
pub(super) fn slot_key(scope: &str, directory: &str, number: u32) -> String {
    format!("troop:on-demand:{scope}:{directory}:{number}")
}

/// Returns the key of the slot that describes a challenge's TXT record while it is in DNS.
pub(super) fn dns_record_key(slot: u32) -> String {
    format!("troop:dns-record:{slot}")
}

/// Returns the key of a slot's lease, which is held by the node that is responsible for removing the slot's TXT record.
pub(super) fn dns_lease_key(slot: u32) -> String {
    format!("troop:dns-lease:{slot}")
}

/// Returns the key of an entry that exists while resolvers may still cache an earlier challenge's TXT record at `fqdn`.
pub(super) fn dns_cached_key(fqdn: &str) -> String {
    format!("troop:dns-cached:{fqdn}")
}

pub(super) fn account_key(directory: &str, email: &str) -> String {
    format!("troop:account:{directory}:{email}")
}
