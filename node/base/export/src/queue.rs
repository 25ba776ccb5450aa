//! A bounded queue with a background task that collects entries into batches, sends them and retries. If the queue is
//! full, the oldest entries are dropped and counted, and the node's health status reports the queue.

mod catch_up;

use crate::memory::{HeldBytes, QueueMemory};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared, join_all},
};
use http::response::Parts;
use std::{
    mem,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use thiserror::Error;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout, timeout_at},
};
use troop_client::{HttpError, retry_after};
use troop_stdx::Backoff;
use troop_telemetry::{
    Attempts, Exposition,
    incident::{self, IncidentKind},
    metric::LOG_ENTRIES_LOST_TOTAL,
};
use uuid::Uuid;

/// The minimum interval between log messages about lost entries. A collector that rejects every entry must not cause
/// the log to fill the disk.
const LOSS_INTERVAL: Duration = Duration::from_secs(10);

/// How long a closed queue with retries disabled keeps sending while the server accepts nothing. It equals the default
/// of `max_retry_time`.
const LAST_RETRY_TIME: Duration = Duration::from_secs(60);

/// The longest pause between two attempts, unless `retry_delay_first` or the server asks for more. Kong: the pause grows to
/// `max_retry_delay`, so a server that has returned gets nothing for up to a minute.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(8);

/// The longest `Retry-After` that is obeyed, so that a wrong value cannot stop a queue for days.
pub(crate) const THROTTLE_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Debug)]
pub struct QueueOptions {
    /// A name for the entries in log messages, such as "spans".
    pub what: &'static str,
    /// The id of the plugin instance, for log messages.
    pub instance: Uuid,
    pub entries_max: usize,
    pub bytes_max: usize,
    pub memory: QueueMemory,
    pub batch_max: usize,
    /// The number of batches that are sent in parallel, if the [`Delivery`] supports that.
    pub senders: usize,
    /// The number of entries that are sent in parallel while a queue has a backlog. It applies to queues with one
    /// sender and a batch size of 1.
    pub catch_up_senders: usize,
    /// How long an incomplete batch waits for more entries.
    pub max_delay: Duration,
    /// How long a failing batch is retried before it is dropped. `None` disables retries.
    pub retry_time: Option<Duration>,
    /// The maximum number of attempts after which a batch is dropped, even if `retry_time` has not passed.
    pub attempts_max: u32,
    pub retry_delay_first: Duration,
    pub retry_delay_max: Duration,
}

impl QueueOptions {
    /// Kong: returns the options of a queue that sends each log entry separately, without retries.
    pub fn single() -> Self {
        QueueOptions {
            what: "log entries",
            instance: Uuid::nil(),
            entries_max: 10_000,
            // This is enough for about 30,000 log entries.
            bytes_max: 64 * 1024 * 1024,
            memory: QueueMemory {
                used_bytes: Arc::default(),
                max_bytes: usize::MAX,
            },
            batch_max: 1,
            senders: 1,
            catch_up_senders: 0,
            max_delay: Duration::ZERO,
            retry_time: None,
            attempts_max: u32::MAX,
            retry_delay_first: Duration::from_millis(10),
            retry_delay_max: Duration::from_secs(60),
        }
    }

    /// Like [`QueueOptions::single`], but all waiting entries are sent together, up to `batch_max`.
    pub fn bundled(batch_max: usize) -> Self {
        QueueOptions {
            batch_max,
            // Batches drain a queue quickly, so a larger limit would be used only while the log destination is blocked.
            bytes_max: 16 * 1024 * 1024,
            ..QueueOptions::single()
        }
    }

    pub fn of(self, instance: Uuid) -> Self {
        QueueOptions { instance, ..self }
    }
}

/// Why a batch was not accepted. Never contains log data.
#[derive(Debug, Error)]
pub enum SendError {
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("timeout")]
    Timeout,
    /// The collector responded with an error status.
    #[error("refused with status {0}")]
    Status(u16),
    /// The collector responded with an error status and said how long to wait before retrying.
    #[error("refused with status {0}, to be retried after {1:?}")]
    Throttled(u16, Duration),
    /// The server has permanently rejected the batch or, if a number is given, that many of its entries.
    #[error("{0}")]
    Rejected(String, Option<u64>),
    /// The response was not valid HTTP.
    #[error("{0}")]
    Protocol(String),
}

impl SendError {
    /// Builds the error for a response with a retryable status, honouring `Retry-After`.
    pub fn of_response(head: &Parts) -> Self {
        match retry_after(&head.headers, troop_stdx::clock::now()) {
            Some(wait) => SendError::Throttled(head.status.as_u16(), wait.min(THROTTLE_MAX)),
            None => SendError::Status(head.status.as_u16()),
        }
    }
}

impl From<HttpError> for SendError {
    fn from(error: HttpError) -> Self {
        match error {
            HttpError::Timeout(_) => SendError::Timeout,
            HttpError::Connect(error) => error.into(),
            error => SendError::Protocol(error.to_string()),
        }
    }
}

/// An entry that can be put into a queue.
pub trait Queued: Send + 'static {
    /// Returns the approximate memory use of the entry.
    fn size_bytes(&self) -> usize;
}

/// Turns entries into batches and sends them.
pub trait Delivery: Send + 'static {
    type Entry: Queued;
    /// A batch as it is sent.
    type Batch: Send + Sync;

    /// The plugin's name, for log messages.
    fn name(&self) -> &'static str;

    /// Returns another `Delivery` that can send in parallel with this one, or `None` if parallel sending does not help.
    fn another(&self) -> Option<Self>
    where
        Self: Sized,
    {
        None
    }

    /// Builds a batch from entries. It is called once per batch, not per attempt. Returns `None` if there is nothing to
    /// send.
    fn prepare(&mut self, entries: Vec<Self::Entry>) -> BoxFuture<'_, Option<Self::Batch>>;

    /// Sends a whole batch. After an error the whole batch is sent again, unless it was [`SendError::Rejected`].
    fn deliver<'a>(&'a mut self, batch: &'a Self::Batch) -> BoxFuture<'a, Result<(), SendError>>;
}

/// The counters of lost and delivered entries, shared by all instances of a plugin.
#[derive(Debug, Default)]
pub struct DroppedRecords {
    /// The number of entries dropped because the queue was full.
    pub dropped: AtomicU64,
    /// The number of entries that the collector rejected or did not accept in time.
    pub undelivered: AtomicU64,
    /// The number of entries that were delivered.
    pub delivered: AtomicU64,
}

impl DroppedRecords {
    pub fn report(&self, plugin: &str, out: &mut Exposition) {
        out.metric(LOG_ENTRIES_LOST_TOTAL);
        for (reason, count) in [("queue_full", &self.dropped), ("undelivered", &self.undelivered)] {
            let labels = [("plugin", plugin), ("reason", reason)];
            out.sample(&labels, count.load(Relaxed));
        }
    }
}

/// Counts lost entries that have not been logged yet, in order to rate-limit those log messages.
#[derive(Default)]
struct Losses {
    entries: u64,
    logged_at: Option<Instant>,
}

impl Losses {
    /// Adds lost entries. Returns the number to log, or `None` if there are none or the last message was too recent.
    fn add(&mut self, entries: u64, now: Instant) -> Option<u64> {
        self.entries += entries;
        let is_recent = |at: Instant| now.duration_since(at) < LOSS_INTERVAL;
        if self.entries == 0 || self.logged_at.is_some_and(is_recent) {
            return None;
        }
        self.logged_at = Some(now);
        Some(mem::take(&mut self.entries))
    }
}

/// The sending end of a queue. Entries beyond its limits are dropped and counted.
pub struct BoundedQueue<T> {
    entries: mpsc::Sender<T>,
    inbox: Weak<Inbox<T>>,
    waiting: Arc<HeldBytes>,
    /// The number of entries that were dropped because the queue was full, and have not been reported in the log yet.
    surplus: Arc<AtomicU64>,
    max_bytes: usize,
    plugin: &'static str,
    instance: Uuid,
    dropped_records: Arc<DroppedRecords>,
}

impl<T: Queued> BoundedQueue<T> {
    /// Creates a queue, and returns it with the future of its background task. The task ends when the queue is closed
    /// and empty. The queue closes when it is dropped or when `closing` resolves.
    pub fn new(
        closing: BoxFuture<'static, ()>,
        options: QueueOptions,
        delivery: impl Delivery<Entry = T>,
        dropped_records: &Arc<DroppedRecords>,
    ) -> (Self, BoxFuture<'static, ()>) {
        let (entries, inbox) = mpsc::channel(options.entries_max);
        let waiting = Arc::new(HeldBytes::new(options.memory.clone()));
        let surplus = Arc::new(AtomicU64::new(0));
        let max_bytes = options.bytes_max;
        let inbox = Arc::new(Inbox {
            entries: tokio::sync::Mutex::new(inbox),
            queue: entries.downgrade(),
            is_closing: AtomicBool::new(false),
            dropped: Mutex::default(),
            undelivered: Mutex::default(),
            attempts: Attempts::of(match options.instance.is_nil() {
                true => format!("{} cannot deliver {}", delivery.name(), options.what),
                false => format!(
                    "{} {} cannot deliver {}",
                    delivery.name(),
                    options.instance,
                    options.what
                ),
            }),
        });
        let (plugin, closing) = (delivery.name(), closing.shared());
        let mut deliveries: Vec<_> = (1..options.senders).map_while(|_| delivery.another()).collect();
        deliveries.push(delivery);
        let mut senders = Vec::with_capacity(deliveries.len());
        for delivery in deliveries {
            let sender = BatchSender {
                inbox: Arc::clone(&inbox),
                waiting: Arc::clone(&waiting),
                surplus: Arc::clone(&surplus),
                options: options.clone(),
                delivery,
                closing: closing.clone(),
                dropped_records: Arc::clone(dropped_records),
                failing_since: None,
            };
            senders.push(sender.work().boxed());
        }
        let QueueOptions { instance, what, .. } = options;
        let sending = async move {
            let given_up: u64 = join_all(senders).await.into_iter().sum();
            if given_up > 0 {
                tracing::error!(entries = given_up, plugin, %instance, "{what} dropped: they cannot be delivered, and their plugin was changed or removed, or the node stops");
            }
        };
        let queue = BoundedQueue {
            entries,
            inbox: Arc::downgrade(&inbox),
            waiting,
            surplus,
            max_bytes,
            plugin,
            instance,
            dropped_records: Arc::clone(dropped_records),
        };
        (queue, sending.boxed())
    }

    pub fn push(&self, entry: T) {
        let bytes = entry.size_bytes();
        if !self.waiting.add(bytes, self.max_bytes) {
            self.replace_oldest(entry, bytes);
        } else if let Err(full) = self.entries.try_send(entry) {
            self.replace_oldest(full.into_inner(), bytes);
        }
    }

    /// Drops the oldest entries until they have freed as much memory as `entry` takes, so the queue does not grow. Kong
    /// drops the oldest too. Otherwise a server that returns would miss all entries until the backlog has been sent.
    #[cold]
    fn replace_oldest(&self, entry: T, bytes: usize) {
        let has_room = |freed_bytes: usize| {
            freed_bytes >= bytes || (freed_bytes > 0 && self.waiting.add(0, self.max_bytes))
        };
        let mut freed_bytes = 0;
        // A worker never waits for the lock. If another thread has it, the new entry is dropped instead.
        if let Some(inbox) = self.inbox.upgrade()
            && bytes <= self.max_bytes
            && !self.entries.is_closed()
            && let Ok(mut entries) = inbox.entries.try_lock()
        {
            while !has_room(freed_bytes)
                && let Ok(oldest) = entries.try_recv()
            {
                freed_bytes += oldest.size_bytes();
                self.count_dropped(oldest.size_bytes());
            }
        }
        if !has_room(freed_bytes) || self.entries.try_send(entry).is_err() {
            self.count_dropped(bytes);
        }
    }

    #[cold]
    fn count_dropped(&self, bytes: usize) {
        drop(self.waiting.split(bytes));
        self.surplus.fetch_add(1, Relaxed);
        self.dropped_records.dropped.fetch_add(1, Relaxed);
        // A closed queue or an oversized entry does not mean that the server is blocked, so no incident is reported.
        if self.entries.is_closed() || bytes > self.max_bytes {
            return;
        }
        let (plugin, instance) = (self.plugin, self.instance);
        incident::report(IncidentKind::LogBlocked, (plugin, instance), || {
            match instance.is_nil() {
                true => format!("the queue of {plugin} is full"),
                false => format!("the queue of {plugin} {instance} is full"),
            }
        });
    }
}

/// The state that all sender tasks of a queue share.
struct Inbox<T> {
    /// The receiving end of the queue. A sender holds the lock while it collects a batch.
    entries: tokio::sync::Mutex<mpsc::Receiver<T>>,
    queue: mpsc::WeakSender<T>,
    is_closing: AtomicBool,
    dropped: Mutex<Losses>,
    undelivered: Mutex<Losses>,
    attempts: Attempts,
}

impl<T> Inbox<T> {
    fn is_closed(&self) -> bool {
        self.is_closing.load(Relaxed) || self.queue.strong_count() == 0
    }
}

fn add_losses(losses: &Mutex<Losses>, entries: u64) -> Option<u64> {
    let mut losses = losses.lock().unwrap_or_else(PoisonError::into_inner);
    losses.add(entries, Instant::now())
}

struct BatchSender<D: Delivery> {
    inbox: Arc<Inbox<D::Entry>>,
    waiting: Arc<HeldBytes>,
    surplus: Arc<AtomicU64>,
    options: QueueOptions,
    delivery: D,
    closing: Shared<BoxFuture<'static, ()>>,
    dropped_records: Arc<DroppedRecords>,
    /// When delivery began to fail continuously. It is tracked only after the queue has been closed.
    failing_since: Option<Instant>,
}

/// The results of earlier attempts to clear a backlog with parallel requests.
#[derive(Default)]
struct CatchUpHistory {
    not_before: Option<Instant>,
    /// Whether the server has accepted two parallel requests and has not failed a catch-up since.
    is_concurrent: bool,
}

impl<D: Delivery> BatchSender<D> {
    /// Sends batches until the queue is closed and empty. Returns the number of entries that were discarded without an
    /// attempt.
    async fn work(mut self) -> u64 {
        let (mut entries, mut given_up) = (Vec::new(), 0);
        let mut history = CatchUpHistory::default();
        while self.gather(&mut entries).await {
            let count = entries.len() as u64;
            let bytes: usize = entries.iter().map(Queued::size_bytes).sum();
            let in_batch = self.waiting.split(bytes);
            self.log_dropped();
            let entries = mem::take(&mut entries);
            if self.gives_up() {
                self.dropped_records.undelivered.fetch_add(count, Relaxed);
                given_up += count;
                continue;
            }
            let batch = self.delivery.prepare(entries).await;
            if let Some(batch) = batch
                && self.deliver(&batch, count).await
            {
                drop(in_batch);
                self.catch_up(&mut history).await;
            }
        }
        given_up
    }

    /// Returns whether to discard the remaining entries of a closed queue. Otherwise the entries of a plugin with a
    /// wrong address would still be retried at that address for days after it was corrected.
    fn gives_up(&self) -> bool {
        let limit = self.options.retry_time.unwrap_or(LAST_RETRY_TIME);
        self.failing_since.is_some_and(|since| since.elapsed() >= limit)
    }

    fn log_dropped(&mut self) {
        let surplus = self.surplus.swap(0, Relaxed);
        if let Some(entries) = add_losses(&self.inbox.dropped, surplus) {
            let (plugin, QueueOptions { instance, what, .. }) = (self.delivery.name(), &self.options);
            tracing::warn!(entries, plugin, %instance, "{what} dropped: the queue was full");
        }
    }

    /// Collects the next batch until it is full or `max_delay` has passed. Returns `false` if the queue is closed and
    /// empty.
    async fn gather(&mut self, entries: &mut Vec<D::Entry>) -> bool {
        let (closing, shared) = (self.closing.clone(), Arc::clone(&self.inbox));
        let mut inbox = shared.entries.lock().await;
        tokio::select! {
            first = inbox.recv() => match first {
                Some(first) => entries.push(first),
                None => return false,
            },
            () = closing => {
                // No new entries are accepted; those in the queue are still sent.
                inbox.close();
                shared.is_closing.store(true, Relaxed);
                match inbox.recv().await {
                    Some(first) => entries.push(first),
                    None => return false,
                }
            }
        }
        let deadline = Instant::now() + self.options.max_delay;
        while entries.len() < self.options.batch_max {
            let next = match inbox.try_recv() {
                Ok(next) => Some(next),
                Err(_) if self.options.max_delay.is_zero() || inbox.is_closed() => None,
                Err(_) => tokio::select! {
                    next = timeout_at(deadline, inbox.recv()) => next.ok().flatten(),
                    () = self.closing.clone() => None,
                },
            };
            match next {
                Some(next) => entries.push(next),
                None => break,
            }
        }
        true
    }

    /// Sends a batch with retries, and returns whether it was accepted at the first attempt.
    async fn deliver(&mut self, batch: &D::Batch, entries: u64) -> bool {
        let started = Instant::now();
        let first = self.options.retry_delay_first;
        let mut backoff = Backoff::new(
            first,
            self.options.retry_delay_max.min(RETRY_DELAY_MAX.max(first)),
        );
        for attempt in 1.. {
            let delivered = self.inbox.attempts.watch(self.delivery.deliver(batch)).await;
            let error = match delivered {
                Ok(()) => {
                    self.finish(entries, 0, None);
                    return attempt == 1;
                }
                Err(error @ SendError::Rejected(_, count)) => {
                    let rejected = count.map_or(entries, |count| count.min(entries));
                    self.finish(entries, rejected, Some(&error));
                    break;
                }
                Err(error) => error,
            };
            if self.inbox.is_closed() && self.failing_since.is_none() {
                self.failing_since = Some(Instant::now());
            }
            // Kong: the backoff has no jitter.
            let delay = backoff.next_delay(u64::MAX);
            let asked = match error {
                SendError::Throttled(_, wait) => wait,
                _ => Duration::ZERO,
            };
            let retry_at = started.elapsed() + delay.max(asked);
            let is_late = self.options.retry_time.is_none_or(|most| retry_at > most);
            if is_late || attempt >= self.options.attempts_max || self.gives_up() {
                self.lose(entries, &error);
                // The delay that the server asked for also applies to the next batch.
                self.pause(asked).await;
                break;
            }
            tracing::debug!(%error, plugin = self.delivery.name(), "cannot send {}; retrying", self.options.what);
            sleep(delay).await;
            self.pause(asked.saturating_sub(delay)).await;
        }
        false
    }

    /// Records the final result of a batch that the server has accepted or rejected, in whole or in part.
    fn finish(&mut self, entries: u64, rejected: u64, error: Option<&SendError>) {
        self.failing_since = None;
        self.dropped_records
            .delivered
            .fetch_add(entries - rejected, Relaxed);
        if let Some(error) = error {
            self.lose(rejected, error);
        }
    }

    fn lose(&mut self, entries: u64, error: &SendError) {
        self.dropped_records.undelivered.fetch_add(entries, Relaxed);
        if let Some(entries) = add_losses(&self.inbox.undelivered, entries) {
            let (plugin, QueueOptions { instance, what, .. }) = (self.delivery.name(), &self.options);
            tracing::error!(%error, entries, plugin, %instance, "{what} dropped: they could not be delivered");
        }
    }

    /// Waits for `time`, but returns early if the node is stopping.
    fn pause(&self, time: Duration) -> impl Future<Output = ()> + use<D> {
        let closing = self.closing.clone();
        async move {
            if !time.is_zero() {
                // The result is ignored, because both the timeout and the shutdown end the pause.
                let _ = timeout(time, closing).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    struct Kilobyte;

    impl Queued for Kilobyte {
        fn size_bytes(&self) -> usize {
            1_000
        }
    }

    struct Stuck;

    impl Delivery for Stuck {
        type Entry = Kilobyte;
        type Batch = ();

        fn name(&self) -> &'static str {
            "stuck-log"
        }

        fn prepare(&mut self, _entries: Vec<Kilobyte>) -> BoxFuture<'_, Option<()>> {
            ready(Some(())).boxed()
        }

        fn deliver<'a>(&'a mut self, _batch: &'a ()) -> BoxFuture<'a, Result<(), SendError>> {
            pending().boxed()
        }
    }

    #[tokio::test]
    async fn stuck_queues_share_their_memory_leave_room_and_are_reported() {
        let mut options = QueueOptions::bundled(10);
        options.memory.max_bytes = 1_000_000;
        let mut kept = Vec::new();
        for (id, pushed, dropped) in [(1, 900, 400), (2, 900, 650), (3, 100, 0)] {
            let (id, counts) = (Uuid::from_u128(id), Arc::new(DroppedRecords::default()));
            let (queue, mut sending) =
                BoundedQueue::<Kilobyte>::new(pending().boxed(), options.clone().of(id), Stuck, &counts);
            for _ in 0..pushed {
                queue.push(Kilobyte);
            }
            assert!(sending.as_mut().now_or_never().is_none());
            assert_eq!(counts.dropped.load(Relaxed), dropped);
            let detail = format!("the queue of stuck-log {id} is full");
            let is_reported = incident::current().iter().any(|found| found.detail == detail);
            assert_eq!(is_reported, dropped > 0);
            kept.push((queue, sending));
        }
        assert_eq!(options.memory.used_bytes.load(Relaxed), 850_000);
        drop(kept);
        assert_eq!(options.memory.used_bytes.load(Relaxed), 0);
    }

    #[test]
    fn the_log_tells_of_lost_entries_once_per_interval() {
        let (mut losses, start) = (Losses::default(), Instant::now());
        for (seconds, entries, told) in [
            (0, 0, None),
            (0, 1, Some(1)),
            (1, 2, None),
            (9, 3, None),
            (10, 4, Some(9)),
            (30, 0, None),
        ] {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(losses.add(entries, now), told, "after {seconds} s");
        }
    }
}
