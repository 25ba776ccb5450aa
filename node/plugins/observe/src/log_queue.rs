//! The common part of the log plugins: log records, a bounded queue, and a background task that sends
//! batches.
//! A request only puts a record into the queue. The task adds the full route, service and consumer, combines
//! records into batches and retries if the collector fails.
//! If the queue is full, the oldest records are dropped and counted; requests are never delayed.

pub(crate) mod connection;
mod custom;
pub(crate) mod datagrams;
mod entry;
pub(crate) mod http_endpoint;
pub(crate) mod lines;
mod queue;
mod records;

pub(crate) use custom::{CustomFields, fields_field};
pub(crate) use queue::{batch_max, old_queue_fields, queue_field, queue_options};
pub(crate) use records::Sink;
pub(crate) use troop_export::{BoundedQueue, Delivery, DroppedRecords, QueueOptions, Queued, SendError};

use entry::Entry;
use records::Records;
use std::sync::{
    Arc, LazyLock,
    atomic::{AtomicUsize, Ordering::Relaxed},
};
use troop_export::QueueMemory;
use troop_plugin_api::{
    BackgroundTasks, Handler, LogField, LogRecord, Misconfigured, Node, Phases, Plugin, Scripts,
    SessionRecord, Setup,
};
use troop_schema::PluginSchema;
use troop_stdx::memory::{self, Part, Sizes};
use troop_telemetry::Exposition;

/// The bytes that the queues of all plugins hold together.
static QUEUED_BYTES: LazyLock<Arc<AtomicUsize>> = LazyLock::new(|| {
    let bytes = Arc::new(AtomicUsize::new(0));
    memory::track(Part::LogQueues, &bytes, |bytes| bytes.load(Relaxed));
    bytes
});

/// A function that builds a part of a log plugin, such as its sink, from the configuration of a plugin instance.
pub(crate) type Read<T> = fn(&Setup<'_>, &dyn Plugin) -> Result<T, Misconfigured>;

/// A log plugin that sends its records to the sink `S`. Log plugins differ only in name, priority, schema,
/// queue options and sink.
pub(crate) struct LogPlugin<S> {
    name: &'static str,
    priority: i32,
    schema: fn(&Arc<dyn Scripts>) -> PluginSchema,
    queue: Read<QueueOptions>,
    sink: Read<S>,
    scripts: Arc<dyn Scripts>,
    dropped_records: Arc<DroppedRecords>,
}

impl<S: Sink> LogPlugin<S> {
    pub fn new(
        name: &'static str,
        priority: i32,
        schema: fn(&Arc<dyn Scripts>) -> PluginSchema,
        queue: Read<QueueOptions>,
        sink: Read<S>,
        scripts: &Arc<dyn Scripts>,
    ) -> Self {
        LogPlugin {
            name,
            priority,
            schema,
            queue,
            sink,
            scripts: Arc::clone(scripts),
            dropped_records: Arc::default(),
        }
    }
}

impl<S: Sink> Plugin for LogPlugin<S> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn priority(&self) -> i32 {
        self.priority
    }

    fn only_observes(&self) -> bool {
        true
    }

    fn schema(&self) -> PluginSchema {
        (self.schema)(&self.scripts)
    }

    fn report(&self, _node: &Node, out: &mut Exposition) {
        self.dropped_records.report(self.name, out);
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let queue = (self.queue)(setup, self)?.of(setup.id);
        let sink = (self.sink)(setup, self)?;
        let custom = CustomFields::configure(self.name, setup, &self.scripts)?;
        Ok(Arc::new(LogQueue::start(
            setup.background_tasks,
            queue,
            sink,
            custom,
            &self.dropped_records,
        )))
    }
}

/// Creates a queue and starts its sender, which ends when the queue is closed and empty.
pub(crate) fn start_queue<D: Delivery>(
    tasks: &Arc<dyn BackgroundTasks>,
    mut options: QueueOptions,
    delivery: D,
    dropped_records: &Arc<DroppedRecords>,
) -> BoundedQueue<D::Entry> {
    options.memory = QueueMemory {
        used_bytes: Arc::clone(&*QUEUED_BYTES),
        max_bytes: Sizes::within(tasks.memory_max_bytes()).max_bytes(Part::LogQueues),
    };
    let (queue, sending) = BoundedQueue::new(tasks.closing(), options, delivery, dropped_records);
    tasks.spawn("send log records", sending);
    queue
}

/// The handler of a log plugin. It puts records into the queue.
pub(crate) struct LogQueue {
    queue: BoundedQueue<Entry>,
    custom: CustomFields,
}

impl LogQueue {
    /// Creates a queue and starts its sender. The sender ends when the queue is closed and empty.
    pub fn start(
        background_tasks: &Arc<dyn BackgroundTasks>,
        options: QueueOptions,
        sink: impl Sink,
        custom: CustomFields,
        dropped_records: &Arc<DroppedRecords>,
    ) -> Self {
        let records = Records::new(sink, background_tasks);
        LogQueue {
            queue: start_queue(background_tasks, options, records, dropped_records),
            custom,
        }
    }

    /// Queues the log record of a request, with the additional `fields`.
    pub fn log_with(&self, record: &LogRecord<'_>, fields: impl IntoIterator<Item = LogField>) {
        let mut values = self.custom.values(Some(record));
        values.extend(fields);
        self.queue.push(Entry::of(record, values));
    }
}

impl Handler for LogQueue {
    fn phases(&self) -> Phases {
        Phases::LOG | Phases::SESSION_LOG
    }

    fn log(&self, record: &LogRecord<'_>) {
        self.log_with(record, []);
    }

    fn session_log(&self, record: &SessionRecord<'_>) {
        self.queue
            .push(Entry::of_session(record, self.custom.values(None)));
    }
}

#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) use tests::read_with;
