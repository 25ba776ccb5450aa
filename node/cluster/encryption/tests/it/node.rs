//! A node with an in-memory store, a catalog, and the operator's keys.

use futures_util::FutureExt;
use serde_json::Value;
use std::{cell::Cell, error::Error, sync::Arc, time::Duration};
use troop_api_types::encryption::EncryptionState;
use troop_catalog::{BulkWrite, Catalog, CatalogError, PageQuery, PreparedWrite};
use troop_encryption::{Change, Conversion, EncryptedStore, Keys, OperatorKey, Status, Step};
use troop_schema::{Field, PluginSchema, Record, Registry, WriteContext};
use troop_store::{
    EventBody, Key, MemoryStore, Op, Outcome, ReadView, RequestId, Revision, Txn, WritableStore, read,
};

pub const NOW_MS: u64 = 1_700_000_000_000;

pub struct Node {
    /// What a disk has.
    pub disk: Arc<MemoryStore>,
    pub keys: Arc<Keys>,
    pub store: Arc<EncryptedStore>,
    pub catalog: Catalog,
    conversion: Conversion,
    sequence: Cell<u64>,
    /// How many records were prepared.
    prepared: Cell<u64>,
}

pub fn object(value: Value) -> Record {
    value.as_object().cloned().expect("an object")
}

fn registry() -> Registry {
    let fields = vec![("password", Field::string().secret())];
    Registry::new(vec![PluginSchema::new("login", fields)]).expect("valid schemas")
}

impl Node {
    /// `keys`: the texts of the operator's keys, the current one first.
    pub fn new(keys: &[&str]) -> Self {
        Node::over(Arc::new(MemoryStore::new()), keys)
    }

    pub fn over(disk: Arc<MemoryStore>, keys: &[&str]) -> Self {
        let keys = Keys::new(keys.iter().map(|text| OperatorKey::new(text)).collect());
        Node {
            store: EncryptedStore::new(disk.clone(), Arc::clone(&keys)),
            catalog: Catalog::new(Arc::new(registry())),
            conversion: Conversion::default(),
            sequence: Cell::new(0),
            prepared: Cell::new(0),
            disk,
            keys,
        }
    }

    pub fn next(&self) -> u64 {
        self.sequence.set(self.sequence.get() + 1);
        self.sequence.get()
    }

    pub fn txn(&self, ops: Vec<Op>) -> Txn {
        Txn {
            request: RequestId {
                client: Arc::as_ptr(&self.keys) as usize as u128,
                sequence: self.next(),
            },
            guards: Vec::new(),
            ops,
            ensures: Vec::new(),
            stamped_at_ms: NOW_MS,
            actor: "test".into(),
        }
    }

    pub fn propose(&self, txn: Txn) -> Outcome {
        let proposed = self.store.propose(txn, Duration::ZERO).now_or_never();
        proposed.expect("it is done at once").expect("an outcome")
    }

    /// Writes what `prepare` returns. The same calls give the same records on all nodes.
    pub fn write(
        &self,
        prepare: impl FnOnce(
            &Catalog,
            &dyn ReadView,
            &mut WriteContext<'_>,
        ) -> Result<PreparedWrite, CatalogError>,
    ) -> Result<Record, Value> {
        self.prepared.set(self.prepared.get() + 1);
        let random = Cell::new(u128::from(self.prepared.get()) << 64);
        let mut random = || {
            random.set(random.get() + 1);
            random.get().to_be_bytes()
        };
        let mut context = WriteContext::new(NOW_MS, &mut random);
        let prepared = read(&*self.store, |view| prepare(&self.catalog, view, &mut context));
        let prepared = prepared.map_err(|error| error.to_json())?;
        let record = prepared.record.clone();
        let request = self.txn(Vec::new()).request;
        let outcome = self.propose(prepared.into_txn(request, NOW_MS, "test"));
        assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
        Ok(record)
    }

    pub fn insert(&self, entity: &str, body: Value) -> Result<Record, Value> {
        self.write(|catalog, view, context| catalog.insert(view, entity, object(body), context))
    }

    pub fn find(&self, entity: &str, key: &str) -> Result<Option<Record>, String> {
        let selector = self
            .catalog
            .selector(entity, key)
            .map_err(|error| error.message())?;
        let found = read(&*self.store, |view| {
            self.catalog.find(view, entity, &selector, NOW_MS)
        });
        // Clients do not get to see why the storage failed.
        let cause = |error: CatalogError| error.source().map_or(error.message(), ToString::to_string);
        Ok(found.map_err(cause)?.map(|found| found.record))
    }

    /// Whether any plugin of this name is configured: a search for the first of several values.
    pub fn has_plugin(&self, name: &str) -> bool {
        let found = read(&*self.store, |view| {
            self.catalog.has_any_with_first(view, "plugins", name)
        });
        found.expect("readable")
    }

    pub fn all(&self, entity: &str) -> Vec<Record> {
        let query = PageQuery {
            size: 1_000,
            ..PageQuery::default()
        };
        let page = read(&*self.store, |view| {
            self.catalog.page(view, entity, &query, NOW_MS)
        });
        page.expect("a page").data
    }

    /// Replaces records as a whole, as `troop config apply` does.
    pub fn replace(&self, records: Vec<(&str, Record)>) -> Result<(), Value> {
        let ops = read(&*self.store, |view| {
            let mut bulk_write = BulkWrite::new(NOW_MS);
            for (entity, record) in records {
                let id = record["id"].as_str().expect("an id").parse().expect("an id");
                bulk_write.add(&self.catalog, view, entity, id, Some(record))?;
            }
            let mut ops = bulk_write.take_ops();
            ops.extend(bulk_write.finish(&self.catalog, view)?);
            Ok::<_, CatalogError>(ops)
        });
        let outcome = self.propose(self.txn(ops.map_err(|error| error.to_json())?));
        assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
        Ok(())
    }

    /// Writes to the store below.
    pub fn apply(&self, step: Step) -> Outcome {
        let txn = Txn {
            guards: step.guards,
            ensures: step.ensures,
            ..self.txn(step.ops)
        };
        self.disk.apply(&txn).expect("an outcome")
    }

    /// Begins a change.
    pub fn change(&self, change: Change) {
        let step = read(&*self.disk, |view| self.keys.change(view, change));
        let step = step.expect("a key").expect("something to change");
        assert!(matches!(self.apply(step), Outcome::Applied(_)));
    }

    /// Does the next part of a change. Returns whether there was one.
    pub fn step(&mut self) -> bool {
        let step = read(&*self.disk, |view| {
            self.keys.next_step(view, &mut self.conversion)
        });
        let Some(step) = step.expect("readable rows") else {
            return false;
        };
        assert!(matches!(self.apply(step), Outcome::Applied(_)));
        self.conversion.confirm();
        true
    }

    pub fn finish(&mut self) {
        while self.step() {}
    }

    /// Removes the whole history.
    pub fn purge(&self) {
        let below = Revision::new(u64::MAX);
        self.propose(self.txn(vec![Op::CompactEvents { below }]));
    }

    pub fn status(&self) -> Status {
        read(&*self.disk, |view| self.keys.status(view)).expect("a status")
    }

    #[track_caller]
    pub fn expect(&self, progress: EncryptionState) {
        assert_eq!(self.status().progress, progress, "{:?}", self.status());
    }

    /// Every byte of the state: keys and values of rows, and events.
    pub fn bytes(&self) -> Vec<u8> {
        read(&*self.disk, |view| {
            let mut bytes = Vec::new();
            for (key, row) in view.scan(&Key::from_bytes(""), None, usize::MAX)? {
                bytes.extend_from_slice(key.as_bytes());
                bytes.extend_from_slice(&row.value);
            }
            for event in view.history().from(Revision::ZERO, 0, usize::MAX)? {
                match event.body {
                    EventBody::Crud {
                        entity, old_entity, ..
                    } => [entity, old_entity]
                        .iter()
                        .flatten()
                        .for_each(|value| bytes.extend_from_slice(value)),
                    EventBody::Broadcast { data, .. } => bytes.extend_from_slice(&data),
                }
            }
            Ok::<_, troop_store::ViewError>(bytes)
        })
        .expect("a readable state")
    }

    pub fn has_text(&self, text: &str) -> bool {
        self.bytes()
            .windows(text.len())
            .any(|part| part == text.as_bytes())
    }
}
