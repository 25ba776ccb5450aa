//! Lets plugins write records such as tokens and sessions while serving requests, and broadcast messages to all nodes.
//! Both go through the Raft log, so a write takes as long as the cluster needs to commit it: a few milliseconds, or a
//! few seconds if there is no leader.

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use thiserror::Error;
use troop_schema::Record;
use uuid::Uuid;

/// A record could not be read or written.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{entity} cannot be read or written: {reason}")]
pub struct RecordError {
    /// The name of the entity that was read or written.
    pub entity: &'static str,
    /// The reason for the failure. It never contains values from the record.
    pub reason: String,
}

/// A future for a read or write. The operation continues even if the future is dropped.
pub type RecordFuture<T> = BoxFuture<'static, Result<T, RecordError>>;

/// A consumer's request to replace its API keys with a new key.
#[derive(Clone, Debug)]
pub struct KeyRotation {
    /// The id of the consumer.
    pub consumer: Uuid,
    /// The author that the history shows.
    pub actor: String,
    /// The ids of the keys that [`Records::keys_of`] has returned, in that order.
    pub old_ids: Vec<Uuid>,
    /// The id of the new key.
    pub new_id: Uuid,
    /// The lifetime of the new key, or `None` if it never expires. Keys that last longer stay, unless they have
    /// been replaced before.
    pub ttl_s: Option<u64>,
    /// How long the old keys stay valid at most.
    pub overlap_s: u64,
}

/// Reads and writes records in the replicated store. When a write returns, this node already serves the change.
pub trait Records: Send + Sync {
    /// Finds the record whose unique `field` has this value. If this node has none, it first catches up with all
    /// committed changes and looks again. Use [`Lookup`](crate::Lookup) where a cached result is enough.
    fn find(&self, entity: &'static str, field: &'static str, value: &str) -> RecordFuture<Option<Record>>;

    /// Finds the first record on this node whose fields have these values, where null matches an unset field. It scans
    /// all records of the entity, so use it sparingly and only for small tables.
    fn find_where(&self, entity: &'static str, _values: Record) -> RecordFuture<Option<Record>> {
        unavailable(entity)
    }

    /// Creates a record and returns it with its defaults filled in. For entities that can expire, the field `ttl` gives
    /// its lifetime in seconds.
    fn insert(&self, entity: &'static str, record: Record) -> RecordFuture<Record>;

    /// Updates the given fields and returns the record, or `None` if it does not exist.
    fn update(&self, entity: &'static str, id: Uuid, changes: Record) -> RecordFuture<Option<Record>>;

    /// Deletes a record. If several calls race, even on different nodes, only one returns `true`.
    fn delete(&self, entity: &'static str, id: Uuid) -> RecordFuture<bool>;

    /// Returns the valid API keys of a consumer, as this node has them.
    fn keys_of(&self, _consumer: Uuid) -> RecordFuture<Vec<Record>> {
        unavailable("keyauth_credentials")
    }

    /// Makes a rotation atomically, and returns the new key with the additional member `replaced`. Returns `None`, and changes
    /// nothing, if the consumer's keys are no longer those of the rotation.
    fn rotate_keys(&self, _rotation: KeyRotation) -> RecordFuture<Option<Record>> {
        unavailable("keyauth_credentials")
    }

    /// Sends a message to [`Plugin::receive`](crate::Plugin::receive) of the named plugin on every node.
    fn broadcast(&self, plugin: &'static str, message: Bytes) -> RecordFuture<()>;
}

/// A `Records` implementation for tools without a store. Every operation fails.
#[derive(Clone, Copy, Debug)]
pub struct NoRecords;

fn unavailable<T: Send + 'static>(entity: &'static str) -> RecordFuture<T> {
    let reason = "this program has no store".to_owned();
    Box::pin(ready(Err(RecordError { entity, reason })))
}

impl Records for NoRecords {
    fn find(&self, entity: &'static str, _field: &'static str, _value: &str) -> RecordFuture<Option<Record>> {
        unavailable(entity)
    }

    fn insert(&self, entity: &'static str, _record: Record) -> RecordFuture<Record> {
        unavailable(entity)
    }

    fn update(&self, entity: &'static str, _id: Uuid, _changes: Record) -> RecordFuture<Option<Record>> {
        unavailable(entity)
    }

    fn delete(&self, entity: &'static str, _id: Uuid) -> RecordFuture<bool> {
        unavailable(entity)
    }

    fn broadcast(&self, _plugin: &'static str, _message: Bytes) -> RecordFuture<()> {
        unavailable("events")
    }
}
