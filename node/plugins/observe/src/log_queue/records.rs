//! Completes log records with the route, service and consumer that they refer to, and hands them to the sink of
//! the plugin.

use super::entry::{Entry, Reference, entity_json};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use serde_json::{Map, Value};
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::time::Instant;
use troop_export::{Delivery, SendError};
use troop_plugin_api::BackgroundTasks;
use uuid::Uuid;

/// Maximum age of a cached entity: a burst of records needs one lookup, and a renamed route is seen soon.
const ENTITY_NAMES_MAX_AGE: Duration = Duration::from_secs(1);

/// The cache is cleared when it reaches this size. No gateway logs this many distinct entities within
/// `ENTITY_NAMES_MAX_AGE`.
const ENTITY_NAMES_MAX: usize = 10_000;

/// The destination of a log plugin: formats log records and sends them.
pub(crate) trait Sink: Send + 'static {
    /// The plugin's name, for log messages.
    fn name(&self) -> &'static str;

    /// Returns another sink for sending in parallel, if the sink supports that. See [`Delivery::another`].
    fn another(&self) -> Option<Self>
    where
        Self: Sized,
    {
        None
    }

    /// Serializes a log record for sending, or returns `None` to skip the record.
    fn format(&self, record: Map<String, Value>) -> Option<Bytes> {
        Some(Value::Object(record).to_string().into())
    }

    /// Sends a whole batch. After an error the whole batch is sent again.
    fn deliver<'a>(&'a mut self, batch: &'a [Bytes]) -> BoxFuture<'a, Result<(), SendError>>;
}

pub(super) struct Records<S> {
    sink: S,
    entity_names: EntityNames,
}

impl<S: Sink> Records<S> {
    pub fn new(sink: S, background_tasks: &Arc<dyn BackgroundTasks>) -> Self {
        Records {
            sink,
            entity_names: EntityNames {
                background_tasks: Arc::clone(background_tasks),
                cache: HashMap::new(),
                since: Instant::now(),
            },
        }
    }
}

impl<S: Sink> Delivery for Records<S> {
    type Entry = Entry;
    type Batch = Vec<Bytes>;

    fn name(&self) -> &'static str {
        self.sink.name()
    }

    fn another(&self) -> Option<Self> {
        Some(Records::new(
            self.sink.another()?,
            &self.entity_names.background_tasks,
        ))
    }

    fn prepare(&mut self, entries: Vec<Entry>) -> BoxFuture<'_, Option<Vec<Bytes>>> {
        async move {
            let mut batch = Vec::with_capacity(entries.len());
            for entry in entries {
                let record = self.entity_names.complete(entry).await;
                batch.extend(self.sink.format(record));
            }
            (!batch.is_empty()).then_some(batch)
        }
        .boxed()
    }

    fn deliver<'a>(&'a mut self, batch: &'a Vec<Bytes>) -> BoxFuture<'a, Result<(), SendError>> {
        self.sink.deliver(batch)
    }
}

/// Cached routes, services and consumers.
struct EntityNames {
    background_tasks: Arc<dyn BackgroundTasks>,
    cache: HashMap<(&'static str, Uuid), Option<Value>>,
    since: Instant,
}

impl EntityNames {
    async fn complete(&mut self, entry: Entry) -> Map<String, Value> {
        if self.since.elapsed() > ENTITY_NAMES_MAX_AGE || self.cache.len() >= ENTITY_NAMES_MAX {
            self.cache.clear();
            self.since = Instant::now();
        }
        for Reference { schema, id, .. } in entry.references() {
            if !self.cache.contains_key(&(*schema, *id)) {
                // If the entity cannot be read, the log entry contains only its id.
                let found = self.background_tasks.record(schema, *id).await.ok().flatten();
                self.cache
                    .insert((*schema, *id), found.map(|record| entity_json(schema, record)));
            }
        }
        entry.complete(|reference| {
            self.cache
                .get(&(reference.schema, reference.id))
                .cloned()
                .flatten()
        })
    }
}
