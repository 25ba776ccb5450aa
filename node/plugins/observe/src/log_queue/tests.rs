//! Tests of the log queue from request to sink: ordering, batching, retries and dropped records.

use super::*;
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use serde_json::{Value, json};
use std::{
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use troop_plugin_api::{Attempt, ClientTls, NoScripts, Scope};
use troop_plugins_testing::{TestExchange, TestTasks};
use troop_telemetry::trace::{RequestTrace, TraceContext};
use uuid::Uuid;

/// Stores the batches it gets. Fails as often as `refusals` says.
#[derive(Clone, Default)]
struct TestSink {
    taken: Arc<Mutex<Vec<Vec<Value>>>>,
    refusals: Arc<AtomicUsize>,
}

impl Sink for TestSink {
    fn name(&self) -> &'static str {
        "test-sink"
    }

    fn deliver<'a>(&'a mut self, batch: &'a [Bytes]) -> BoxFuture<'a, Result<(), SendError>> {
        let refuses = self.refusals.load(Relaxed);
        if refuses > 0 {
            self.refusals.store(refuses - 1, Relaxed);
            return async { Err(SendError::Status(503)) }.boxed();
        }
        let parsed = batch
            .iter()
            .map(|entry| serde_json::from_slice(entry).expect("JSON"));
        self.taken.lock().expect("the test sink").push(parsed.collect());
        async { Ok(()) }.boxed()
    }
}

fn queue(batch_max: usize) -> QueueOptions {
    QueueOptions {
        batch_max,
        max_delay: Duration::from_millis(50),
        ..QueueOptions::single()
    }
}

fn start(
    queue: QueueOptions,
    test_sink: &TestSink,
    tasks: &TestTasks,
    dropped_records: &Arc<DroppedRecords>,
) -> LogQueue {
    let background_tasks: Arc<dyn troop_plugin_api::BackgroundTasks> = Arc::new(tasks.clone());
    let setup = Setup {
        id: Uuid::from_u128(1),
        scope: Scope::GLOBAL,
        config: &troop_schema::Record::new(),
        background_tasks: &background_tasks,
    };
    let scripts: Arc<dyn Scripts> = Arc::new(NoScripts);
    let custom = CustomFields::configure("test-log", &setup, &scripts).expect("no fields");
    LogQueue::start(
        &background_tasks,
        queue,
        test_sink.clone(),
        custom,
        dropped_records,
    )
}

fn log(log_queue: &LogQueue, target: &'static str) {
    log_of(log_queue, target, None);
}

fn log_of(log_queue: &LogQueue, target: &'static str, trace: Option<RequestTrace>) {
    let exchange = TestExchange {
        target,
        trace,
        headers: vec![
            ("host", "GW.test:99"),
            ("authorization", "secret"),
            ("x", "1"),
            ("x", "2"),
        ],
        ..TestExchange::default()
    };
    exchange.run(log_queue);
}

fn targets(test_sink: &TestSink) -> Vec<Vec<String>> {
    let taken = test_sink.taken.lock().expect("the test sink");
    let target = |entry: &Value| entry["request"]["uri"].as_str().expect("a target").to_owned();
    taken
        .iter()
        .map(|batch| batch.iter().map(target).collect())
        .collect()
}

#[tokio::test]
async fn records_are_sent_in_order_in_batches_and_the_rest_when_the_queue_closes() {
    let (test_sink, tasks, dropped_records) = (TestSink::default(), TestTasks::default(), Arc::default());
    let log_queue = start(queue(2), &test_sink, &tasks, &dropped_records);
    for target in ["/1", "/2", "/3"] {
        log(&log_queue, target);
    }
    drop(log_queue);
    tasks.finish().await;
    assert_eq!(targets(&test_sink), [vec!["/1", "/2"], vec!["/3"]]);
}

#[tokio::test]
async fn queued_records_are_sent_at_shutdown() {
    let (test_sink, tasks, dropped_records) = (TestSink::default(), TestTasks::default(), Arc::default());
    let options = QueueOptions {
        max_delay: Duration::from_secs(3_600),
        ..queue(10)
    };
    let log_queue = start(options, &test_sink, &tasks, &dropped_records);
    log(&log_queue, "/1");
    tasks.close();
    tasks.finish().await;
    assert_eq!(targets(&test_sink), [vec!["/1"]]);
}

#[tokio::test]
async fn a_batch_is_retried_until_the_retry_time_is_over() {
    let (long, short) = (Duration::from_secs(60), Duration::from_millis(200));
    for (refusals, retry_time, arrives) in [(3, long, true), (1_000_000, short, false)] {
        let (test_sink, tasks, dropped_records) = (
            TestSink::default(),
            TestTasks::default(),
            Arc::new(DroppedRecords::default()),
        );
        test_sink.refusals.store(refusals, Relaxed);
        let retrying = QueueOptions {
            retry_time: Some(retry_time),
            retry_delay_first: Duration::from_millis(1),
            ..queue(1)
        };
        let log_queue = start(retrying, &test_sink, &tasks, &dropped_records);
        log(&log_queue, "/1");
        drop(log_queue);
        tasks.finish().await;
        assert_eq!(targets(&test_sink).len(), usize::from(arrives));
        assert_eq!(dropped_records.undelivered.load(Relaxed), u64::from(!arrives));
    }
}

#[tokio::test]
async fn a_closed_queue_does_not_try_each_record_in_vain() {
    const RECORDS: usize = 40;
    const REFUSALS: usize = 1_000_000;
    let (test_sink, tasks, dropped_records) = (
        TestSink::default(),
        TestTasks::default(),
        Arc::new(DroppedRecords::default()),
    );
    test_sink.refusals.store(REFUSALS, Relaxed);
    let retrying = QueueOptions {
        retry_time: Some(Duration::from_millis(200)),
        retry_delay_first: Duration::from_millis(1),
        ..queue(1)
    };
    let log_queue = start(retrying, &test_sink, &tasks, &dropped_records);
    (0..RECORDS).for_each(|_| log(&log_queue, "/1"));
    drop(log_queue);
    tasks.finish().await;
    assert_eq!(dropped_records.undelivered.load(Relaxed), RECORDS as u64);
    // The first few records are each attempted several times.
    let attempts = REFUSALS - test_sink.refusals.load(Relaxed);
    assert!((1..RECORDS).contains(&attempts), "{attempts}");
}

#[tokio::test]
async fn records_beyond_the_queue_limits_are_dropped_and_counted() {
    for options in [
        QueueOptions {
            entries_max: 2,
            ..queue(1)
        },
        QueueOptions {
            bytes_max: 3_000,
            ..queue(1)
        },
    ] {
        let (test_sink, tasks, dropped_records) = (
            TestSink::default(),
            TestTasks::default(),
            Arc::new(DroppedRecords::default()),
        );
        let log_queue = start(options, &test_sink, &tasks, &dropped_records);
        // The sender runs on this thread and has not started yet.
        for target in ["/1", "/2", "/3"] {
            log(&log_queue, target);
        }
        drop(log_queue);
        tasks.finish().await;
        assert_eq!(targets(&test_sink), [["/2"], ["/3"]]);
        let mut report = Exposition::default();
        dropped_records.report("test-sink", &mut report);
        let report = report.finish();
        assert!(
            report.contains("{plugin=\"test-sink\",reason=\"queue_full\"} 1"),
            "{report}"
        );
    }
}

#[tokio::test]
async fn a_record_describes_the_request_without_secrets() {
    let (test_sink, tasks, dropped_records) = (TestSink::default(), TestTasks::default(), Arc::default());
    let log_queue = start(queue(1), &test_sink, &tasks, &dropped_records);
    log(&log_queue, "/x?a=1&b");
    drop(log_queue);
    tasks.finish().await;
    let entry = test_sink.taken.lock().expect("the test sink")[0][0].clone();
    let request = &entry["request"];
    assert_eq!(request["url"], "http://gw.test:8000/x?a=1&b");
    assert_eq!(request["querystring"], json!({"a": "1", "b": true}));
    assert_eq!(
        request["headers"],
        json!({"host": "GW.test:99", "authorization": "REDACTED", "x": ["1", "2"]})
    );
    assert_eq!(entry["latencies"]["proxy"], -1);
    assert_eq!(
        (&entry["tries"], &entry["upstream_status"]),
        (&json!([]), &json!(""))
    );
    assert_eq!(entry.get("authenticated_entity"), None);
    assert_eq!(entry.get("trace_id"), None);
}

#[tokio::test]
async fn a_record_of_a_request_over_tls_describes_the_connection() {
    let (test_sink, tasks, dropped_records) = (TestSink::default(), TestTasks::default(), Arc::default());
    let log_queue = start(queue(1), &test_sink, &tasks, &dropped_records);
    let tls = ClientTls {
        protocol: "TLSv1.3",
        cipher: "TLS_AES_256_GCM_SHA384",
        sni: None,
        certificates: &[],
    };
    for tls in [Some(tls), None] {
        let exchange = TestExchange {
            target: "/x",
            tls,
            ..TestExchange::default()
        };
        exchange.run(&log_queue);
    }
    drop(log_queue);
    tasks.finish().await;
    let taken = test_sink.taken.lock().expect("the test sink");
    let expected = json!({"version": "TLSv1.3", "cipher": "TLS_AES_256_GCM_SHA384", "client_verify": "NONE"});
    assert_eq!(taken[0][0]["request"]["tls"], expected);
    assert_eq!(taken[1][0]["request"].get("tls"), None);
}

#[tokio::test]
async fn a_record_has_its_trace_id_under_the_name_of_the_header_format() {
    let (test_sink, tasks, dropped_records) = (TestSink::default(), TestTasks::default(), Arc::default());
    let log_queue = start(queue(1), &test_sink, &tasks, &dropped_records);
    let b3 = |name: &str| (name == "b3").then_some("463ac35c9f6413ad48485a3953bb6124-a2fb4a1d1a96d312-0");
    for came in [None, TraceContext::read(b3)] {
        log_of(&log_queue, "/x", Some(RequestTrace::begin(came, 0xab, 1, 0.0)));
    }
    drop(log_queue);
    tasks.finish().await;
    let taken = test_sink.taken.lock().expect("the test sink");
    let ids: Vec<&Value> = taken.iter().map(|batch| &batch[0]["trace_id"]).collect();
    let begun = json!({"w3c": "000000000000000000000000000000ab"});
    assert_eq!(ids, [&begun, &json!({"b3": "463ac35c9f6413ad48485a3953bb6124"})]);
}

#[tokio::test]
async fn failed_attempts_have_the_status_of_their_failure() {
    let (test_sink, tasks, dropped_records) = (TestSink::default(), TestTasks::default(), Arc::default());
    let log_queue = start(queue(1), &test_sink, &tasks, &dropped_records);
    let attempt = |status, failed_as| Attempt {
        address: ([10, 0, 0, 1], 80).into(),
        status,
        failed_as,
        picked_at_us: 1,
        took_us: 1,
    };
    for attempts in [
        vec![attempt(None, Some(502)), attempt(None, Some(502))],
        vec![attempt(None, Some(504)), attempt(Some(200), None)],
    ] {
        let exchange = TestExchange {
            target: "/x",
            attempts,
            ..TestExchange::default()
        };
        exchange.run(&log_queue);
    }
    drop(log_queue);
    tasks.finish().await;
    let taken = test_sink.taken.lock().expect("the test sink");
    let entries: Vec<&Value> = taken.iter().map(|batch| &batch[0]).collect();
    assert_eq!(entries[0]["upstream_status"], "502, 502");
    assert_eq!(entries[1]["upstream_status"], "504, 200");
    for (entry, code) in [(entries[0], 502), (entries[1], 504)] {
        let attempts = &entry["tries"];
        assert_eq!(
            (&attempts[0]["state"], &attempts[0]["code"]),
            (&json!("failed"), &json!(code))
        );
        assert_eq!(attempts[1].get("state"), None);
    }
}

/// Calls `read` on an instance of `plugin` that is configured with only the fields in `config`.
pub(crate) fn read_with<P: Plugin, T>(
    plugin: fn(&Arc<dyn Scripts>) -> P,
    read: Read<T>,
    config: &serde_json::Value,
) -> Result<T, Misconfigured> {
    let tasks: Arc<dyn BackgroundTasks> = Arc::new(TestTasks::default());
    let scripts: Arc<dyn Scripts> = Arc::new(NoScripts);
    let setup = Setup {
        id: Uuid::from_u128(1),
        scope: Scope::GLOBAL,
        config: config.as_object().expect("an object"),
        background_tasks: &tasks,
    };
    read(&setup, &plugin(&scripts))
}
