//! What keeps repetitions, retries and requests away from backends that cannot take them.

use crate::{
    balancing::count_responses,
    harness::{TestGateway, options},
    origin::Origin,
    raw_client::{fetch, get, until},
};
use futures_util::future::join_all;
use serde_json::json;
use std::{
    io::Write as _,
    sync::{
        Arc, Barrier,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};
use troop_plugin_api::{
    AccessResult, Exchange, Handler, Misconfigured, Phases, Plugin, PluginError, Response, Setup, Shared,
};
use troop_schema::PluginSchema;
use troop_stdx::descriptors;
use troop_test_kit::{listener::Listener, received::Requests};

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_repeated_once_however_many_connections_are_idle() {
    const IDLE: usize = 10;
    let (all_open, deletes) = (Barrier::new(IDLE), Arc::new(AtomicUsize::new(0)));
    let counted = Arc::clone(&deletes);
    let backend = Listener::start(move |mut stream, _| {
        let mut requests = Requests::new(stream);
        while requests.read()?.method == "GET" {
            all_open.wait();
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")?;
        }
        counted.fetch_add(1, SeqCst);
        Ok(())
    });
    let harness = TestGateway::plain().await;
    let service = json!({"host": "127.0.0.1", "port": backend.address().port(), "retries": 0});
    let service = harness.insert("services", service).await;
    harness.route("/", Some(service), json!({})).await;
    join_all((0..IDLE).map(|_| get(harness.address(), "/", ""))).await;
    let response = fetch(harness.address(), "DELETE / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    assert_eq!((response.status, deletes.load(SeqCst)), (502, 2));
    assert_eq!(backend.connections(), IDLE + 1);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_on_which_the_server_has_worked_is_repeated_only_as_a_retry() {
    for retries in [0, 1] {
        let deletes = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&deletes);
        let backend = Listener::start(move |mut stream, _| {
            let mut requests = Requests::new(stream);
            while requests.read()?.method == "GET" {
                stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")?;
            }
            counted.fetch_add(1, SeqCst);
            std::thread::sleep(Duration::from_millis(600));
            Ok(())
        });
        let harness = TestGateway::plain().await;
        let service = json!({"host": "127.0.0.1", "port": backend.address().port(), "retries": retries});
        let service = harness.insert("services", service).await;
        harness.route("/", Some(service), json!({})).await;
        get(harness.address(), "/", "").await.expecting(200);
        let response = fetch(harness.address(), "DELETE / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert_eq!((response.status, deletes.load(SeqCst)), (502, 1 + retries));
        assert_eq!(
            backend.connections(),
            1 + retries,
            "the first attempt reuses the connection"
        );
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn few_requests_are_retried_while_all_targets_hang() {
    let hung = [(); 3].map(|()| Origin::start("hung"));
    let harness = TestGateway::plain().await;
    harness
        .upstream(
            &hung.each_ref().map(|origin| origin.address.to_string()),
            json!({}),
        )
        .await;
    let service = json!({"host": "u", "read_timeout": 200});
    let service = harness.insert("services", service).await;
    harness.route("/a", Some(service), json!({})).await;
    // The first request fails for more than a second, which makes the service silent.
    get(harness.address(), "/a/hang", "").await.expecting(504);
    let responses = join_all((0..50).map(|_| get(harness.address(), "/a/hang", ""))).await;
    assert!(responses.iter().all(|response| response.status == 504));
    let counters = harness.gateway.status().counters();
    assert!(counters.retries_refused_total > 0);
    let retries = counters.retries_total;
    assert!((10..125).contains(&retries), "{retries} of 255");

    let mut without_budget = harness.gateway.control.options().clone();
    without_budget.limits.has_retry_budget = false;
    harness
        .gateway
        .control
        .reload(without_budget, None)
        .await
        .unwrap();
    join_all((0..10).map(|_| get(harness.address(), "/a/hang", ""))).await;
    assert_eq!(harness.gateway.status().counters().retries_total, retries + 50);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_mostly_fails_gets_at_most_three_times_its_requests() {
    let harness = TestGateway::plain().await;
    let listed = |status: u16| json!({"retry": {"attempts": 5, "statuses": [status], "backoff": 0}});
    // Without a status, the service closes the connection.
    let cases = [
        ("/a", None, json!({})),
        ("/b", None, listed(500)),
        ("/c", Some(503), listed(503)),
        ("/d", Some(429), listed(429)),
    ];
    let checks = cases.map(async |(path, failure, route)| {
        let attempts = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&attempts);
        let backend = Listener::start(move |mut stream, _| {
            let mut requests = Requests::new(stream);
            loop {
                requests.read()?;
                let is_served = counted.fetch_add(1, SeqCst) % 10 == 9;
                let Some(status) = is_served.then_some(200).or(failure) else {
                    return Ok(());
                };
                stream.write_all(format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n").as_bytes())?;
            }
        });
        let service = json!({"host": "127.0.0.1", "port": backend.address().port()});
        harness
            .route(path, Some(harness.insert("services", service).await), route)
            .await;
        let attempts_of_request = async || {
            let before = attempts.load(SeqCst);
            let status = get(harness.address(), path, "").await.status;
            (status, attempts.load(SeqCst) - before)
        };
        let began = Instant::now();
        assert_eq!(
            attempts_of_request().await.1,
            6,
            "{path}: a short outage gets all retries"
        );
        until("a request fails with fewer attempts", async || {
            assert!(
                began.elapsed() < Duration::from_secs(60),
                "{path} keeps getting all retries"
            );
            let (status, count) = attempts_of_request().await;
            status != 200 && count < 6
        })
        .await;
        assert!(began.elapsed() >= Duration::from_secs(9), "{path}");
        for _ in 0..40 {
            assert!(attempts_of_request().await.1 <= 3, "{path}");
        }
    });
    join_all(checks).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_requests_are_retried_while_one_target_works() {
    let (harness, good) = (TestGateway::plain().await, Origin::start("good"));
    let closing = Listener::start(|stream, _| Requests::new(stream).read().map(drop));
    harness
        .upstream(
            &[good.address.to_string(), closing.address().to_string()],
            json!({}),
        )
        .await;
    let responses = join_all((0..60).map(|_| get(harness.address(), "/x", ""))).await;
    assert!(responses.iter().all(|response| response.status == 200));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limited_share_of_the_targets_is_ejected_and_trials_bring_them_back() {
    let origins = [(); 3].map(|()| Origin::start("a"));
    let targets = origins.each_ref().map(|origin| origin.address.to_string());
    let harness = TestGateway::plain().await;
    let checks = json!({"passive": {"unhealthy": {"tcp_failures": 1}}});
    let fields = json!({"healthchecks": checks, "ejection_time": 0.05, "max_ejection_percent": 70});
    let upstream = harness.upstream(&targets, fields).await;
    let healthy = || harness.up(upstream).into_values().filter(|up| *up).count();
    assert_eq!(get(harness.address(), "/x/drop", "").await.status, 502);
    assert_eq!(healthy(), 1);
    until("the trials", async || {
        assert_eq!(get(harness.address(), "/x", "").await.status, 200);
        healthy() == 3
    })
    .await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_joins_an_upstream_in_use_starts_slowly() {
    let (harness, old, new) = (
        TestGateway::plain().await,
        Origin::start("old"),
        Origin::start("new"),
    );
    let upstream = harness
        .upstream(&[old.address.to_string()], json!({"slow_start": 60_000}))
        .await;
    count_responses(&harness, "/x", 1).await;
    let target = json!({"upstream": {"id": upstream}, "target": new.address.to_string()});
    harness.insert("targets", target).await;
    let responses = count_responses(&harness, "/x", 100).await;
    assert!(responses["old"] > 65, "{responses:?}");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_retry_is_the_cause_of_the_error() {
    let (harness, origin) = (TestGateway::plain().await, Origin::start("a"));
    harness.route_to("/", &origin, json!({"retries": 1})).await;
    until("it is the most frequent cause", async || {
        let responses = join_all((0..10).map(|_| get(harness.address(), "/drop", ""))).await;
        assert!(responses.iter().all(|response| response.status == 502));
        let failing = harness.gateway.status().traffic.failing_services();
        let words = [
            "too many retries".to_owned(),
            format!("target, {}, closes", origin.address),
        ];
        failing
            .iter()
            .any(|service| words.iter().all(|word| service.cause.contains(word)))
    })
    .await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shortage_of_files_is_neither_counted_against_a_target_nor_retried() {
    let harness = TestGateway::build(options(), vec![Arc::new(NoFiles)]).await;
    let origin = Origin::start("a");
    let checks = json!({"healthchecks": {"passive": {"unhealthy": {"tcp_failures": 1}}}});
    let upstream = harness.upstream(&[origin.address.to_string()], checks).await;
    let plugin = harness.insert("plugins", json!({"name": "no-files"})).await;
    assert_eq!(get(harness.address(), "/x", "").await.status, 503);
    let counters = harness.gateway.status().counters();
    assert!(
        counters
            .requests_refused_total
            .contains(&("connections_short", 1))
    );
    assert_eq!(counters.retries_total, 0);
    assert!(harness.up(upstream)[&origin.address.port()]);
    harness.delete("plugins", plugin).await;
    assert_eq!(get(harness.address(), "/x", "").await.status, 200);
    harness.close().await;
}

/// Leaves its worker no file during a request. No fixed `descriptor_ceiling` would admit the client's socket and refuse
/// the backend's, because other tests open files too.
struct NoFiles;

impl Plugin for NoFiles {
    fn name(&self) -> &'static str {
        "no-files"
    }

    fn priority(&self) -> i32 {
        1
    }

    fn schema(&self) -> PluginSchema {
        PluginSchema::new("no-files", Vec::new())
    }

    fn configure(&self, _: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(NoFiles))
    }
}

impl Handler for NoFiles {
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::HEADER_FILTER
    }

    fn access<'a>(&'a self, _: &'a mut Exchange<'_>) -> AccessResult<'a> {
        descriptors::limit_thread(0);
        AccessResult::CONTINUE
    }

    fn header_filter(&self, _: &mut Shared, _: &mut Response<'_>) -> Result<(), PluginError> {
        descriptors::limit_thread(u64::MAX);
        Ok(())
    }
}
