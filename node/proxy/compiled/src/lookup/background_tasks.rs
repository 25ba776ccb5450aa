//! Background tasks of plugins on the control runtime, and their shutdown when the node stops.

use crate::lookup::{ConsumerLookup, record_writer::RecordWriter};
use futures_util::{FutureExt, future::BoxFuture};
use std::{sync::Arc, time::Duration};
use tokio::{runtime::Handle, sync::watch};
use troop_plugin_api::{BackgroundTasks, LookupError, Records};
use troop_runtime::TaskSet;
use troop_schema::Record;
use uuid::Uuid;

/// Time for background tasks after the last request: a log server that does not answer must not keep a node
/// from stopping.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(5);

/// One per gateway.
pub struct TaskSpawner {
    tasks: TaskSet,
    control: Handle,
    lookup: ConsumerLookup,
    record_writer: RecordWriter,
    closing: watch::Sender<bool>,
    memory_max_bytes: u64,
}

impl TaskSpawner {
    /// Tasks run on the runtime this is called on.
    pub fn new(lookup: ConsumerLookup, record_writer: RecordWriter, memory_max_bytes: u64) -> Self {
        TaskSpawner {
            tasks: TaskSet::new(),
            control: Handle::current(),
            lookup,
            record_writer,
            closing: watch::Sender::new(false),
            memory_max_bytes,
        }
    }

    /// Tells the tasks that the last request is over, and waits for them.
    pub async fn close(&self) {
        self.closing.send_replace(true);
        let late = self.tasks.finish(CLOSING_TIMEOUT).await;
        if !late.is_empty() {
            tracing::warn!(?late, "background tasks of plugins did not end in time; aborted");
        }
    }
}

impl BackgroundTasks for TaskSpawner {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.tasks.spawn_on(name, &self.control, task);
    }

    fn closing(&self) -> BoxFuture<'static, ()> {
        let mut closing = self.closing.subscribe();
        // An error means that the gateway is gone, which ends the task as well.
        async move { _ = closing.wait_for(|closing| *closing).await }.boxed()
    }

    fn record(
        &self,
        entity: &'static str,
        id: Uuid,
    ) -> BoxFuture<'static, Result<Option<Record>, LookupError>> {
        self.lookup.read_record(entity, id).boxed()
    }

    fn memory_max_bytes(&self) -> u64 {
        self.memory_max_bytes
    }

    fn records(&self) -> Arc<dyn Records> {
        Arc::new(self.record_writer.clone())
    }
}
