//! A route whose plugins take much time shares the worker with the other routes.

use crate::{
    harness::{TestGateway, options},
    origin::Origin,
    phased_plugin::PhasedPlugin,
    raw_client::{RawClient, get, until},
};
use futures_util::future::join_all;
use serde_json::json;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};
use troop_gateway::GatewayOptions;
use troop_telemetry::incident;

const BURST: usize = 100;

/// `/busy` is the route `name` and has the plugin. `/other` is another route of the same service.
async fn two_routes(name: &str, plugin: PhasedPlugin, options: GatewayOptions) -> TestGateway {
    let harness = TestGateway::build(options, vec![Arc::new(plugin)]).await;
    let service = harness.service(&Origin::start("a"), json!({})).await;
    let route = harness.route("/busy", Some(service), json!({"name": name})).await;
    harness.route("/other", Some(service), json!({})).await;
    let instance = json!({"name": "phased", "route": {"id": route}});
    harness.insert("plugins", instance).await;
    harness
}

/// Sends a burst, all of which must be served. Returns the most calls of the plugin that another request waited for.
async fn longest_wait_in_calls(harness: &TestGateway, calls: &AtomicUsize) -> usize {
    let is_over = AtomicBool::new(false);
    let burst = async {
        let responses = join_all((0..BURST).map(|_| get(harness.address(), "/busy/empty", ""))).await;
        is_over.store(true, SeqCst);
        assert!(responses.iter().all(|response| response.status == 200));
    };
    let bystander = async {
        let mut longest = 0;
        while !is_over.load(SeqCst) {
            let before = calls.load(SeqCst);
            get(harness.address(), "/other", "").await.expecting(200);
            longest = longest.max(calls.load(SeqCst) - before);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        longest
    };
    tokio::join!(burst, bystander).1
}

#[tokio::test(flavor = "multi_thread")]
async fn another_route_is_served_between_the_calls_of_a_slow_plugin_in_any_phase() {
    let check = async |plugin_ms: [u64; 3]| {
        let calls = Arc::new(AtomicUsize::new(0));
        let plugin = PhasedPlugin::default().blocking(plugin_ms, Arc::clone(&calls));
        let harness = two_routes("any-phase", plugin, options()).await;
        let longest = longest_wait_in_calls(&harness, &calls).await;
        let all = calls.load(SeqCst);
        assert!(longest < all / 3, "{plugin_ms:?}: {longest} of {all} calls");
        harness.close().await;
    };
    join_all([[8, 8, 8], [30, 0, 0], [0, 30, 0], [0, 0, 30]].map(&check)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_route_is_served_between_the_calls_of_a_slow_body_filter() {
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    let plugin = PhasedPlugin::default().body_filter(move |_| {
        counted.fetch_add(1, SeqCst);
        thread::sleep(Duration::from_millis(30));
    });
    let harness = two_routes("body-filter", plugin, options()).await;
    let longest = longest_wait_in_calls(&harness, &calls).await;
    assert!(longest < BURST / 3, "{longest} calls");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_route_with_many_short_calls_is_named_only_while_its_clients_give_up() {
    let plugin = PhasedPlugin::default().blocking([8, 8, 8], Arc::default());
    let harness = two_routes("short-calls", plugin, options()).await;
    let is_named = || {
        let mut details = incident::current().into_iter().map(|found| found.detail);
        details.any(|detail| detail.contains("plugin phased of route short-calls"))
    };
    // These keep the worker busy for almost five seconds.
    let burst = join_all((0..2 * BURST).map(|_| get(harness.address(), "/busy", ""))).await;
    assert!(burst.iter().all(|response| response.status == 200) && !is_named());

    let client = async |_| {
        let sent_until_named = async || {
            _ = tokio::time::timeout(Duration::from_millis(300), get(harness.address(), "/busy", "")).await;
            is_named()
        };
        until("the route is named", sent_until_named).await;
    };
    join_all((0..BURST).map(&client)).await;
    until("the route is no longer named", async || !is_named()).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_leave_the_queue_cost_no_call_of_the_slow_plugin() {
    let calls = Arc::new(AtomicUsize::new(0));
    let plugin = PhasedPlugin::default().blocking([100, 0, 100], Arc::clone(&calls));
    let harness = two_routes("leaving", plugin, options()).await;
    let counters = || harness.gateway.status().counters();
    let send = async |_| {
        let mut client = RawClient::connect(harness.address()).await;
        client.send(b"GET /busy HTTP/1.1\r\nHost: a\r\n\r\n").await;
        client
    };
    let clients = join_all((0..BURST).map(&send)).await;
    until("all have arrived", async || {
        counters().requests_total == BURST as u64
    })
    .await;
    drop(clients);
    until("all have left", async || counters().connections_active == 0).await;
    let calls = calls.load(SeqCst);
    assert!(calls < BURST / 2, "{calls} calls");
    harness.close().await;
}
