//! The store to which plugins in Rust write in tests. Scripts write with `kong.db`.

use bytes::Bytes;
use troop_plugin_api::{NoRecords, RecordFuture, Records};
use troop_schema::Record;
use uuid::Uuid;

#[derive(Clone, Default)]
pub(crate) struct TestRecords;

impl TestRecords {
    pub fn get(&self, _: &str, _: &str, _: &str) -> Option<Record> {
        None
    }
}

impl Records for TestRecords {
    fn find(&self, entity: &'static str, field: &'static str, value: &str) -> RecordFuture<Option<Record>> {
        NoRecords.find(entity, field, value)
    }

    fn insert(&self, entity: &'static str, record: Record) -> RecordFuture<Record> {
        NoRecords.insert(entity, record)
    }

    fn update(&self, entity: &'static str, id: Uuid, changes: Record) -> RecordFuture<Option<Record>> {
        NoRecords.update(entity, id, changes)
    }

    fn delete(&self, entity: &'static str, id: Uuid) -> RecordFuture<bool> {
        NoRecords.delete(entity, id)
    }

    fn broadcast(&self, plugin: &'static str, message: Bytes) -> RecordFuture<()> {
        NoRecords.broadcast(plugin, message)
    }
}
