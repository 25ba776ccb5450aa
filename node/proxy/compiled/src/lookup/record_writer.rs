//! Reads and writes records on behalf of plugins, and broadcasts their messages to all nodes.

use bytes::Bytes;
use serde_json::json;
use std::{fmt::Display, sync::Arc, time::Duration};
use tokio::{runtime::Handle, sync::watch, time::timeout};
use troop_catalog::{
    API_KEYS, Catalog, CatalogError, Conditions, CurrentCatalog, PageQuery, PreparedWrite, Selector,
};
use troop_plugin_api::{KeyRotation, RecordError, RecordFuture, Records};
use troop_runtime::DiskReads;
use troop_schema::{Record, WriteContext};
use troop_stdx::clock::now_ms;
use troop_store::{Op, Outcome, ReadView, Revision, Store, read};
use troop_writer::{Author, ChangeError, ConfigStore, Writer};
use uuid::Uuid;

/// The timeout for a write, the same as in the Admin API. A client request is waiting for most of these writes.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of attempts for a write. It fails only if other writers change the same records this many times
/// in a row.
const ATTEMPTS_MAX: u32 = 64;

/// The author that the change history shows for writes by plugins.
const ACTOR: &str = "plugin";

/// The prefix of the broadcast channels for plugin messages. It is followed by the plugin's name.
const CHANNEL: &str = "plugin:";

/// Returns the name of the plugin that a broadcast channel belongs to, if any.
pub(crate) fn plugin_of_channel(channel: &str) -> Option<&str> {
    channel.strip_prefix(CHANNEL)
}

#[derive(Clone)]
pub struct RecordWriter(Arc<Connection>);

struct Connection {
    store: Arc<ConfigStore>,
    catalog: CurrentCatalog,
    reads: DiskReads,
    /// The runtime on which writes run, so that they continue if the client disconnects.
    control: Handle,
    served: watch::Receiver<Revision>,
}

/// The result of preparing a write, with `None` if there is nothing to write.
type Prepared = Result<Option<PreparedWrite>, CatalogError>;

type Attempt = troop_writer::Prepared<Option<Record>, Reason>;

/// The error message for a write that was not made.
struct Reason(String);

impl From<ChangeError> for Reason {
    fn from(error: ChangeError) -> Self {
        Reason(match error {
            // Only the error's name is reported, because the message of a uniqueness violation may quote a secret.
            ChangeError::Entity(error) => not_made(error.name()),
            error => error.to_string(),
        })
    }
}

impl RecordWriter {
    /// Creates the writer, whose work will run on the Tokio runtime on which this function is called. A write completes
    /// when `served` has reached its revision.
    pub fn new(
        store: Arc<ConfigStore>,
        catalog: CurrentCatalog,
        served: watch::Receiver<Revision>,
        reads: DiskReads,
    ) -> Self {
        RecordWriter(Arc::new(Connection {
            store,
            catalog,
            reads,
            control: Handle::current(),
            served,
        }))
    }

    fn write<T: Send + 'static>(
        &self,
        entity: &'static str,
        prepare: impl Fn(&Catalog, &dyn ReadView, &mut WriteContext<'_>) -> Prepared + Send + Sync + 'static,
        finish: impl FnOnce(Option<Record>) -> T + Send + 'static,
    ) -> RecordFuture<T> {
        let connection = Arc::clone(&self.0);
        self.run(entity, async move {
            let written = connection.write(Author::troop(ACTOR), Arc::new(prepare)).await;
            written.map(finish)
        })
    }

    /// Runs `work` as a separate task, so that it does not stop halfway if the client disconnects.
    fn run<T: Send + 'static>(
        &self,
        entity: &'static str,
        work: impl Future<Output = Result<T, String>> + Send + 'static,
    ) -> RecordFuture<T> {
        let running = self.0.control.spawn(work);
        Box::pin(async move {
            let result = running.await.unwrap_or_else(|error| Err(error.to_string()));
            result.map_err(|reason| RecordError { entity, reason })
        })
    }
}

impl Connection {
    async fn write<F>(self: &Arc<Self>, author: Author, prepare: Arc<F>) -> Result<Option<Record>, String>
    where
        F: Fn(&Catalog, &dyn ReadView, &mut WriteContext<'_>) -> Prepared + Send + Sync + 'static,
    {
        let attempt = || {
            let (connection, prepare) = (Arc::clone(self), Arc::clone(&prepare));
            connection.attempt(author.clone(), prepare)
        };
        let written = troop_writer::write(&*self.store, WRITE_TIMEOUT, ATTEMPTS_MAX, attempt).await;
        let (record, applied) = written.map_err(|Reason(reason)| reason)?;
        if let Some(revision) = applied {
            self.wait_served(revision).await;
        }
        Ok(record)
    }

    async fn attempt<F>(self: Arc<Self>, author: Author, prepare: Arc<F>) -> Attempt
    where
        F: Fn(&Catalog, &dyn ReadView, &mut WriteContext<'_>) -> Prepared + Send + Sync + 'static,
    {
        let connection = Arc::clone(&self);
        let preparing = self.reads.run(move || {
            let mut random = rand::random::<[u8; 16]>;
            let mut context = WriteContext::new(now_ms(), &mut random);
            let writer = Writer::with_all_rights(&connection.store, connection.catalog.load());
            read(&*connection.store, |view| {
                let Some(mut prepared) = prepare(&writer.catalog, view, &mut context)? else {
                    return Ok::<_, ChangeError>(None);
                };
                let plan = writer.plan_write(view, author, &mut prepared)?;
                Ok(Some((plan, prepared.record)))
            })
        });
        match preparing.await {
            Ok(Ok(Some((plan, record)))) => Attempt::Write(plan, Some(record)),
            Ok(Ok(None)) => Attempt::Nothing(Ok(None)),
            Ok(Err(error)) => Attempt::Nothing(Err(error.into())),
            Err(error) => Attempt::Done(Err(Reason(not_made(error)))),
        }
    }

    async fn find(
        self: Arc<Self>,
        entity: &'static str,
        selector: Selector,
    ) -> Result<Option<Record>, String> {
        for is_current in [false, true] {
            if is_current {
                let current = self.store.linearize(WRITE_TIMEOUT).await;
                current.map_err(|error| error.to_string())?;
            }
            let (connection, selector) = (Arc::clone(&self), selector.clone());
            let reading = self.reads.run(move || {
                let catalog = connection.catalog.load();
                read(&*connection.store, |view| {
                    catalog.find(view, entity, &selector, now_ms())
                })
            });
            let found = reading.await.map_err(|error| error.to_string())?;
            if let Some(found) = found.map_err(|error| error.name())? {
                return Ok(Some(found.record));
            }
        }
        Ok(None)
    }

    async fn find_where(
        self: Arc<Self>,
        entity: &'static str,
        values: Record,
    ) -> Result<Option<Record>, String> {
        let connection = Arc::clone(&self);
        let reading = self.reads.run(move || {
            let catalog = connection.catalog.load();
            let fits = |record: &Record| {
                values.iter().all(|(field, value)| {
                    record
                        .get(field)
                        .map_or(value.is_null(), |stored| stored == value)
                })
            };
            read(&*connection.store, |view| {
                let mut query = PageQuery::default();
                loop {
                    let page = catalog.page(view, entity, &query, now_ms())?;
                    let found = page.data.into_iter().find(&fits);
                    query.offset = page.offset;
                    if found.is_some() || query.offset.is_none() {
                        return Ok::<_, CatalogError>(found);
                    }
                }
            })
        });
        let found = reading.await.map_err(|error| error.to_string())?;
        found.map_err(|error| error.name().to_owned())
    }

    async fn broadcast(self: Arc<Self>, channel: String, data: Bytes) -> Result<(), String> {
        let message = Op::Emit {
            channel,
            data,
            not_before_ms: None,
        };
        match self
            .store
            .write_rows(ACTOR, Conditions::default(), vec![message], WRITE_TIMEOUT)
            .await
        {
            Ok(Outcome::Applied(revision)) => self.wait_served(revision).await,
            // This cannot happen, because a transaction without conditions is never refused.
            Ok(Outcome::Refused { .. }) => {}
            Err(error) => return Err(error.to_string()),
        }
        Ok(())
    }

    /// Waits until this node serves `revision`. A timeout is only logged, because the change is already committed and
    /// must not be reported as failed.
    async fn wait_served(&self, revision: Revision) {
        let mut served = self.served.clone();
        let reached = timeout(WRITE_TIMEOUT, served.wait_for(|served| *served >= revision)).await;
        if !matches!(reached, Ok(Ok(_))) {
            tracing::warn!(%revision, "a change by a plugin is committed, but this node does not serve it yet");
        }
    }
}

fn not_made(reason: impl Display) -> String {
    format!("nothing was changed: {reason}")
}

impl Records for RecordWriter {
    fn find(&self, entity: &'static str, field: &'static str, value: &str) -> RecordFuture<Option<Record>> {
        let value = value.to_owned();
        let finding = Arc::clone(&self.0).find(entity, Selector::Unique { field, value });
        self.run(entity, finding)
    }

    fn find_where(&self, entity: &'static str, values: Record) -> RecordFuture<Option<Record>> {
        self.run(entity, Arc::clone(&self.0).find_where(entity, values))
    }

    fn insert(&self, entity: &'static str, record: Record) -> RecordFuture<Record> {
        self.write(
            entity,
            move |catalog, view, context| catalog.insert(view, entity, record.clone(), context).map(Some),
            |record| record.expect("invariant: an insert always writes"),
        )
    }

    fn update(&self, entity: &'static str, id: Uuid, changes: Record) -> RecordFuture<Option<Record>> {
        let update =
            move |catalog: &Catalog, view: &dyn ReadView, context: &mut WriteContext<'_>| match catalog
                .update(view, entity, &Selector::Id(id), changes.clone(), context)
            {
                Err(CatalogError::NotFound(_)) => Ok(None),
                prepared => prepared.map(Some),
            };
        self.write(entity, update, |record| record)
    }

    fn delete(&self, entity: &'static str, id: Uuid) -> RecordFuture<bool> {
        self.write(
            entity,
            move |catalog, view, context| catalog.delete(view, entity, &Selector::Id(id), context.now_ms()),
            |record| record.is_some(),
        )
    }

    fn keys_of(&self, consumer: Uuid) -> RecordFuture<Vec<Record>> {
        let (connection, store, catalog) = (
            Arc::clone(&self.0),
            Arc::clone(&self.0.store),
            self.0.catalog.clone(),
        );
        self.run(API_KEYS, async move {
            let reading = connection
                .reads
                .run(move || read(&*store, |view| catalog.load().keys_of(view, consumer, now_ms())));
            reading
                .await
                .map_err(|error| error.to_string())?
                .map_err(|error| error.name().to_owned())
        })
    }

    fn rotate_keys(&self, rotation: KeyRotation) -> RecordFuture<Option<Record>> {
        // The consumer is bound by the same rules as an operator. For example, it cannot change what Kubernetes manages.
        let (connection, author) = (Arc::clone(&self.0), Author::new(rotation.actor.clone(), None));
        let rotate = move |catalog: &Catalog, view: &dyn ReadView, context: &mut WriteContext<'_>| {
            let mut old = catalog.keys_of(view, rotation.consumer, context.now_ms())?;
            if !old
                .iter()
                .map(|key| key["id"].clone())
                .eq(rotation.old_ids.iter().map(Uuid::to_string))
            {
                return Ok(None);
            }
            // A key that outlasts the new one is not replaced by it. Lifetimes are rounded to seconds.
            let outlasts = |key: &Record| {
                let left_s = key.get("ttl").and_then(|left| left.as_u64()).unwrap_or(u64::MAX);
                rotation
                    .ttl_s
                    .is_some_and(|new_s| left_s > new_s.saturating_add(3))
            };
            old.retain(|key| troop_schema::is_replaced(key) || !outlasts(key));
            let fields = [
                ("id", json!(rotation.new_id)),
                ("consumer", json!({"id": rotation.consumer})),
                ("ttl", json!(rotation.ttl_s)),
            ];
            let new = Record::from_iter(fields.map(|(name, value)| (name.to_owned(), value)));
            catalog
                .rotate_keys(view, (&old, new), rotation.overlap_s, context)
                .map(Some)
        };
        self.run(API_KEYS, async move {
            connection.write(author, Arc::new(rotate)).await
        })
    }

    fn broadcast(&self, plugin: &'static str, message: Bytes) -> RecordFuture<()> {
        let sending = Arc::clone(&self.0).broadcast(format!("{CHANNEL}{plugin}"), message);
        self.run("events", sending)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use troop_schema::Registry;
    use troop_store::{EventBody, MemoryStore};

    const SESSIONS: &str = "sessions";

    fn writer() -> (RecordWriter, Arc<MemoryStore>) {
        let store = Arc::new(MemoryStore::default());
        let registry = Arc::new(Registry::new(Vec::new()).expect("the built-in schemas"));
        let catalog = Arc::new(Catalog::new(registry)).into();
        let served = store.applied();
        let reads = DiskReads::new(Handle::current(), 8, WRITE_TIMEOUT);
        (
            RecordWriter::new(ConfigStore::alone(store.clone()), catalog, served, reads),
            store,
        )
    }

    fn session(changes: Value) -> Record {
        changes.as_object().cloned().expect("an object")
    }

    #[tokio::test]
    async fn a_record_is_found_changed_and_deleted_once() {
        let (writer, _) = writer();
        let record = session(json!({"session_id": "s", "data": "1", "ttl": 100}));
        let made = writer.insert(SESSIONS, record).await.expect("a write");
        let id: Uuid = made["id"].as_str().expect("an id").parse().expect("a uuid");
        let change = session(json!({"data": "2"}));
        let changed = writer.update(SESSIONS, id, change).await.expect("a write");
        assert_eq!(changed.expect("a record")["data"], "2");
        let found = writer.find(SESSIONS, "session_id", "s").await.expect("a read");
        assert_eq!(found.expect("a record")["data"], "2");
        let deleted =
            futures_util::future::join(writer.delete(SESSIONS, id), writer.delete(SESSIONS, id)).await;
        let deleted = [deleted.0.expect("a write"), deleted.1.expect("a write")];
        assert_eq!(deleted.iter().filter(|deleted| **deleted).count(), 1);
        let change = session(json!({"data": "3"}));
        assert_eq!(writer.update(SESSIONS, id, change).await, Ok(None));
        assert_eq!(writer.find(SESSIONS, "session_id", "s").await, Ok(None));
    }

    #[tokio::test]
    async fn an_error_does_not_show_the_values_of_the_record() {
        let (writer, _) = writer();
        let record = || session(json!({"session_id": "secret-id"}));
        writer.insert(SESSIONS, record()).await.expect("a write");
        let error = writer
            .insert(SESSIONS, record())
            .await
            .expect_err("taken")
            .to_string();
        assert!(
            error.contains("unique constraint violation") && !error.contains("secret-id"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn a_message_names_its_plugin_in_the_log() {
        let (writer, store) = writer();
        writer
            .broadcast("proxy-cache", Bytes::from_static(b"x"))
            .await
            .expect("a write");
        let page = store.events(Revision::ZERO, 10).expect("events");
        let [EventBody::Broadcast { channel, data, .. }] =
            &page.events.iter().map(|e| e.body.clone()).collect::<Vec<_>>()[..]
        else {
            panic!("{page:?}");
        };
        assert_eq!(
            (plugin_of_channel(channel), &data[..]),
            (Some("proxy-cache"), &b"x"[..])
        );
        assert_eq!(plugin_of_channel("event:proxy-cache"), None);
    }
}
