//! The client that increments the marker with `wait=all`, and reads it from all proxies if that was complete.

use super::{
    observations::{MARKER, Observer},
    verdict,
};
use crate::{
    check::health::complete::Completion,
    cluster::node_table::NodeEntry,
    connection::{AdminRequest, Connection, Reply, send_once},
    history::nanos,
    workload::client::RESPONSE_TIMEOUT,
};
use futures_util::future::join_all;
use http::Method;
use rand::{SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{task::JoinSet, time::timeout};

/// In a small cluster.
const INTERVAL: Duration = Duration::from_millis(300);
/// The next number is written after this time, also if the last one is still open: without changes, no node is stale.
const OPEN_MAX: Duration = Duration::from_millis(1_500);
/// A node that has acknowledged a write within this time probably takes the next one.
const LATELY: Duration = Duration::from_secs(3);
const PLUGIN: &str = "6865616c-7468-4d61-a26b-657200000000";

pub(super) async fn run(observer: Arc<Observer>) {
    let mut random = StdRng::seed_from_u64(observer.context.seed);
    let (mut has_route, mut open) = (false, JoinSet::new());
    while observer
        .pause(observer.context.node_table.interval(INTERVAL))
        .await
    {
        let Some(entry) = choose(&observer, &mut random) else {
            continue;
        };
        if !has_route {
            let route = json!({"paths": [format!("/{MARKER}")]});
            has_route = put(&entry, format!("/routes/{MARKER}"), route).await.is_some();
            continue;
        }
        while open.try_join_next().is_some() {}
        open.spawn(increment(Arc::clone(&observer), entry));
        let _ = timeout(OPEN_MAX, open.join_next()).await;
    }
}

fn choose(observer: &Observer, random: &mut StdRng) -> Option<NodeEntry> {
    let all = observer.context.node_table.node_entries();
    let (seen, since) = (observer.lock(), observer.now().saturating_sub(nanos(LATELY)));
    let is_likely = |entry: &&NodeEntry| {
        seen.acknowledged
            .get(&entry.number)
            .is_some_and(|at| *at >= since)
    };
    let likely: Vec<&NodeEntry> = all.iter().filter(is_likely).collect();
    likely
        .choose(random)
        .copied()
        .or_else(|| all.choose(random))
        .cloned()
}

/// The response, if the write was acknowledged.
async fn put(entry: &NodeEntry, target: String, body: Value) -> Option<Reply> {
    let request = AdminRequest::new(Method::PUT, target).json(body);
    let reply = send_once(entry.host.admin, request, RESPONSE_TIMEOUT).await;
    reply.ok().filter(|reply| matches!(reply.status, 200 | 201))
}

async fn increment(observer: Arc<Observer>, entry: NodeEntry) {
    let sent = observer.now();
    let number = observer.lock().marker.next(sent);
    let config = json!({"status_code": 200, "message": format!("v{number}")});
    let target = format!("/routes/{MARKER}/plugins/{PLUGIN}?wait=all&timeout=5s");
    let Some(reply) = put(
        &entry,
        target,
        json!({"name": "request-termination", "config": config}),
    )
    .await
    else {
        return;
    };
    observer.lock().marker.committed(number, observer.now());
    if reply.header("x-troop-wait") != Some("complete") {
        return;
    }
    let mut entries = observer.context.node_table.node_entries();
    let (shown_at_once, verdict) =
        tokio::join!(read_all(&observer, &entries), verdict::ask(entry.host.admin));
    // Without a verdict, the check of names has something to say.
    let connected = verdict.map(|verdict| verdict.connected).unwrap_or_default();
    let mut shown_by_connected = shown_at_once.clone();
    shown_by_connected.retain(|node, _| connected.contains(node));
    // The verdict may be about a later time than the first reading.
    entries.retain(|other| {
        shown_by_connected
            .get(&other.number)
            .is_some_and(|shown| *shown < number)
    });
    shown_by_connected.retain(|_, shown| *shown >= number);
    shown_by_connected.extend(read_all(&observer, &entries).await);
    let completion = Completion {
        node: entry.number,
        number,
        sent,
        shown_at_once,
        shown_by_connected,
        ended: observer.now(),
    };
    observer.lock().completions.push(completion);
}

async fn read_all(observer: &Observer, entries: &[NodeEntry]) -> BTreeMap<usize, usize> {
    let reads = entries.iter().map(|entry| async move {
        let shown = observer
            .read_marker(&mut Connection::to(entry.host.proxy))
            .await?;
        Some((entry.number, shown))
    });
    join_all(reads).await.into_iter().flatten().collect()
}
