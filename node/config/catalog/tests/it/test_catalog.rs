//! A catalog over the in-memory store, with a clock that tests set.

use serde_json::{Value, json};
use std::{cell::Cell, sync::Arc};
use troop_catalog::{Catalog, CatalogError, Page, PageQuery, Parent, PreparedWrite, Selector};
use troop_schema::{Field, PluginSchema, Record, Registry, WriteContext};
use troop_store::{MemoryStore, Outcome, ReadView, RequestId, read};

pub struct TestCatalog {
    pub inner: Catalog,
    pub store: MemoryStore,
    pub now_ms: Cell<u64>,
    sequence: Cell<u64>,
}

pub fn object(value: Value) -> Record {
    value.as_object().cloned().unwrap()
}

pub fn id(n: u32) -> String {
    format!("{n:08x}-1111-4111-8111-111111111111")
}

pub fn reference(id: &str) -> Value {
    json!({ "id": id })
}

impl TestCatalog {
    pub fn new() -> Self {
        let plugin = |name| PluginSchema::new(name, vec![("text", Field::string().default("x"))]);
        let registry = Registry::new(vec![plugin("cors"), plugin("key-auth").without_consumer()]).unwrap();
        TestCatalog {
            inner: Catalog::new(Arc::new(registry)),
            store: MemoryStore::new(),
            now_ms: Cell::new(1_700_000_000_000),
            sequence: Cell::new(0),
        }
    }

    fn next(&self) -> u64 {
        self.sequence.set(self.sequence.get() + 1);
        self.sequence.get()
    }

    /// Runs `f` on the current state, with a context that yields fresh random bytes.
    pub fn with_view<R>(&self, f: impl FnOnce(&dyn ReadView, &mut WriteContext<'_>) -> R) -> R {
        let mut random = || (u128::from(self.next()) << 64 | 0xabcd).to_be_bytes();
        let mut context = WriteContext::new(self.now_ms.get(), &mut random);
        read(&self.store, |view| f(view, &mut context))
    }

    pub fn apply(&self, prepared: PreparedWrite) -> Outcome {
        let request = RequestId {
            client: 1,
            sequence: self.next(),
        };
        let txn = prepared.into_txn(request, self.now_ms.get(), "test");
        self.store.apply(&txn).unwrap()
    }

    fn commit(&self, prepared: Result<PreparedWrite, CatalogError>) -> Result<Record, CatalogError> {
        let prepared = prepared?;
        let record = prepared.record.clone();
        assert!(matches!(self.apply(prepared), Outcome::Applied(_)));
        Ok(record)
    }

    pub fn insert(&self, entity: &str, body: Value) -> Result<Record, CatalogError> {
        self.commit(self.with_view(|view, context| self.inner.insert(view, entity, object(body), context)))
    }

    pub fn update(&self, entity: &str, key: &str, body: Value) -> Result<Record, CatalogError> {
        let selector = self.inner.selector(entity, key)?;
        self.commit(
            self.with_view(|view, context| self.inner.update(view, entity, &selector, object(body), context)),
        )
    }

    pub fn upsert(&self, entity: &str, key: &str, body: Value) -> Result<Record, CatalogError> {
        let selector = self.inner.selector(entity, key)?;
        self.commit(
            self.with_view(|view, context| self.inner.upsert(view, entity, &selector, object(body), context)),
        )
    }

    pub fn upsert_parent(&self, entity: &str, key: &str, field: &str, body: Value) -> Option<Record> {
        let selector = self.inner.selector(entity, key).unwrap();
        let prepared = self.with_view(|view, context| {
            self.inner
                .upsert_parent(view, entity, &selector, field, object(body), context)
        });
        Some(self.commit(Ok(prepared.unwrap()?)).unwrap())
    }

    pub fn upsert_below(
        &self,
        entity: &str,
        key: &str,
        parent: Parent,
        body: Value,
    ) -> Result<Record, CatalogError> {
        let selector = self.inner.selector_below(entity, key)?;
        self.commit(self.with_view(|view, context| {
            self.inner
                .upsert_below(view, entity, &selector, parent, object(body), context)
        }))
    }

    pub fn delete(&self, entity: &str, key: &str) -> Result<bool, CatalogError> {
        let selector = self.inner.selector(entity, key)?;
        let prepared =
            self.with_view(|view, context| self.inner.delete(view, entity, &selector, context.now_ms()))?;
        Ok(prepared
            .map(|prepared| self.commit(Ok(prepared)))
            .transpose()?
            .is_some())
    }

    pub fn find(&self, entity: &str, key: &str) -> Option<Record> {
        let selector = self.inner.selector(entity, key).unwrap();
        self.find_by(entity, &selector)
    }

    pub fn find_by(&self, entity: &str, selector: &Selector) -> Option<Record> {
        let found = self.with_view(|view, context| self.inner.find(view, entity, selector, context.now_ms()));
        found.unwrap().map(|found| found.record)
    }

    pub fn page(&self, entity: &str, query: &PageQuery) -> Page {
        self.with_view(|view, context| self.inner.page(view, entity, query, context.now_ms()))
            .unwrap()
    }

    pub fn count(&self, entity: &str) -> usize {
        self.page(entity, &PageQuery::default()).data.len()
    }
}

#[track_caller]
pub fn error_body<T: std::fmt::Debug>(result: Result<T, CatalogError>) -> Value {
    result.unwrap_err().to_json()
}
