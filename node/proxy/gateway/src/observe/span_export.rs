//! Exports spans to an OpenTelemetry collector by OTLP, as protobuf over HTTP or gRPC.
//!
//! Spans are queued and sent in batches by a background task. When the queue is full, new spans are dropped
//! and counted; requests never wait.

pub(crate) mod collector;
pub(crate) mod endpoint;

use crate::observe::span_export::collector::{Collector, Destination};
use bytes::Bytes;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use troop_plugin_api::Node;
use troop_runtime::{Shutdown, TaskSet};
use troop_telemetry::{
    Exposition, metric,
    otlp::encode_spans,
    trace::{Span, Spans},
};

/// The `service.name` attribute.
const SERVICE: &str = "troop";

/// Length of the queue: some seconds of a busy node, 4 MiB.
const QUEUE_MAX: usize = 8_192;

/// Spans per batch: the default of OpenTelemetry's own exporters.
const BATCH_MAX: usize = 512;

/// How long the first span of a batch waits for others.
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// How often a waiting batch is looked at. Until then the queue must not be full.
const BATCH_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Attempts to send a batch, with a pause between them; then it is dropped, because the next ones are
/// waiting.
const ATTEMPTS: u32 = 3;

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The sending end of the queue.
pub struct Exporter {
    queue: mpsc::Sender<Span>,
    counts: Arc<SpanCounts>,
}

#[derive(Default)]
struct SpanCounts {
    exported: AtomicU64,
    dropped: AtomicU64,
    lost: AtomicU64,
}

impl Exporter {
    /// Starts the background task on the runtime this is called on. When the node stops, it sends the queued
    /// spans and ends.
    pub fn start(destination: Destination, node: &Node, tasks: &TaskSet, shutdown: Shutdown) -> Arc<Self> {
        let (queue, receiver) = mpsc::channel(QUEUE_MAX);
        let counts = Arc::new(SpanCounts::default());
        let sender = BatchSender {
            receiver,
            shutdown,
            counts: Arc::clone(&counts),
            node: node.clone(),
            collector: Collector::new(destination),
        };
        tasks.spawn("export spans", sender.run());
        Arc::new(Exporter { queue, counts })
    }

    /// Writes the counters of exported and dropped spans.
    pub fn report(&self, out: &mut Exposition) {
        out.number(metric::SPANS_EXPORTED_TOTAL, self.counts.exported.load(Relaxed));
        out.metric(metric::SPANS_LOST_TOTAL);
        for (reason, count) in [
            ("queue_full", &self.counts.dropped),
            ("undelivered", &self.counts.lost),
        ] {
            out.sample(&[("reason", reason)], count.load(Relaxed));
        }
    }
}

impl Spans for Exporter {
    fn take(&self, span: Span) {
        if self.queue.try_send(span).is_err() {
            self.counts.dropped.fetch_add(1, Relaxed);
        }
    }
}

struct BatchSender {
    receiver: mpsc::Receiver<Span>,
    shutdown: Shutdown,
    counts: Arc<SpanCounts>,
    node: Node,
    collector: Collector,
}

impl BatchSender {
    async fn run(mut self) {
        let mut batch = Vec::with_capacity(BATCH_MAX);
        loop {
            let open = self.fill_batch(&mut batch).await;
            if !batch.is_empty() {
                self.send(&batch).await;
                batch.clear();
            } else if !open {
                return;
            }
        }
    }

    /// Collects a batch. Returns whether more spans may follow.
    async fn fill_batch(&mut self, batch: &mut Vec<Span>) -> bool {
        if !self.shutdown.is_stopping() {
            tokio::select! {
                _ = self.receiver.recv_many(batch, BATCH_MAX) => {}
                () = self.shutdown.stopping() => {}
            }
            let deadline = Instant::now() + BATCH_DELAY;
            while batch.len() + self.receiver.len() < BATCH_MAX && Instant::now() < deadline {
                tokio::select! {
                    () = sleep(BATCH_CHECK_INTERVAL) => {}
                    () = self.shutdown.stopping() => break,
                }
            }
        }
        while batch.len() < BATCH_MAX
            && let Ok(span) = self.receiver.try_recv()
        {
            batch.push(span);
        }
        !self.shutdown.is_stopping()
    }

    async fn send(&mut self, spans: &[Span]) {
        let resource = [
            ("service.name", SERVICE),
            ("service.version", env!("CARGO_PKG_VERSION")),
            ("service.instance.id", &self.node.id),
            ("host.name", &self.node.hostname),
        ];
        let bytes = Bytes::from(encode_spans(spans, &resource));
        for _ in 1..ATTEMPTS {
            match self.collector.send(bytes.clone()).await {
                Ok(()) => return self.count_exported(spans),
                Err(error) => tracing::debug!(error, "sending spans failed; retrying"),
            }
            sleep(RETRY_DELAY).await;
        }
        match self.collector.send(bytes).await {
            Ok(()) => self.count_exported(spans),
            Err(error) => {
                tracing::warn!(error, spans = spans.len(), "sending spans failed; spans dropped");
                self.counts.lost.fetch_add(spans.len() as u64, Relaxed);
            }
        }
    }

    fn count_exported(&self, spans: &[Span]) {
        self.counts.exported.fetch_add(spans.len() as u64, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span() -> Span {
        Span {
            trace_id: 1,
            id: 1,
            parent: None,
            name: "x".into(),
            kind: troop_telemetry::trace::SpanKind::Server,
            from_ns: 0,
            to_ns: 0,
            attributes: Vec::new(),
            failed: false,
        }
    }

    fn destination() -> Destination {
        let endpoint = "http://127.0.0.1:9/".parse().expect("an endpoint");
        Destination::new(endpoint, None).expect("a destination")
    }

    fn node() -> Node {
        Node {
            id: String::new(),
            hostname: String::new(),
        }
    }

    #[tokio::test]
    async fn a_batch_waits_no_longer_when_it_is_full() {
        let (queue, receiver) = mpsc::channel(QUEUE_MAX);
        let mut batch_sender = BatchSender {
            receiver,
            shutdown: Shutdown::new(),
            counts: Arc::default(),
            node: node(),
            collector: Collector::new(destination()),
        };
        let spans = async {
            queue.send(span()).await.expect("a queue");
            // Until the first one is taken.
            while queue.capacity() < QUEUE_MAX {
                tokio::task::yield_now().await;
            }
            for _ in 0..BATCH_MAX {
                queue.send(span()).await.expect("a queue");
            }
        };
        let mut batch = Vec::new();
        tokio::select! {
            biased;
            _ = async { tokio::join!(batch_sender.fill_batch(&mut batch), spans) } => {}
            () = sleep(BATCH_DELAY / 2) => panic!("it still waits"),
        }
        assert!(!batch.is_empty());
    }

    #[tokio::test]
    async fn spans_are_dropped_and_counted_when_the_queue_is_full() {
        let (tasks, shutdown) = (TaskSet::new(), Shutdown::new());
        let exporter = Exporter::start(destination(), &node(), &tasks, shutdown.clone());
        let span = span();
        // Nothing is awaited here, so the background task does not run.
        (0..QUEUE_MAX + 100).for_each(|_| exporter.take(span.clone()));
        let mut out = Exposition::default();
        exporter.report(&mut out);
        let text = out.finish();
        assert!(text.contains("{reason=\"queue_full\"} 100\n"), "{text}");
    }
}
