//! Rate limits with the policy `cluster`.

use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    sync::Barrier,
    thread,
    time::{Duration, Instant},
};
use troop_tests::{
    admin::merged,
    cluster::{Cluster, with_cluster},
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    wire::{self, Request},
};

/// Counters reach the other nodes within two rounds of a tenth of a second. This is ten times that, for
/// machines on which tests run side by side. A node that is held up for longer also responds later.
const SYNC_TIME: Duration = Duration::from_secs(2);
/// Time between the requests of one client.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);
const LIMIT: usize = 300;

/// A limit per year, so that the window does not end during the test.
fn limit(node: &Node, path: &str, changes: Value) {
    let config = json!({"year": LIMIT, "limit_by": "service", "policy": "cluster"});
    let plugin = json!({"name": "rate-limiting", "config": merged(config, changes)});
    let created = node
        .admin()
        .post(&format!("/services/{path}/plugins?wait=all"), &plugin);
    created.expecting(201);
}

fn limited(cluster: &Cluster, origin: &Origin) {
    cluster.node(1).admin().publish("p", origin.address(), "/p");
    limit(cluster.node(1), "p", json!({}));
}

/// Sends requests until ten in a row are refused. Returns when each admitted request was sent, and the longest time
/// to a response.
fn request_until_refused(proxy: SocketAddr, start: &Barrier) -> (Vec<Instant>, Duration) {
    let (mut admitted, mut slowest) = (Vec::new(), Duration::ZERO);
    let mut refused = 0;
    start.wait();
    while refused < 10 {
        let sent = Instant::now();
        match wire::send(proxy, &Request::get("/p")).expect("a response").status {
            200 => {
                admitted.push(sent);
                refused = 0;
            }
            429 => refused += 1,
            other => panic!("status {other}"),
        }
        slowest = slowest.max(sent.elapsed());
        thread::sleep(REQUEST_INTERVAL.saturating_sub(sent.elapsed()));
    }
    (admitted, slowest)
}

/// The most requests admitted within any window of this length.
fn most_within(admitted: &[Instant], span: Duration) -> usize {
    let within = |from: &Instant| {
        admitted
            .iter()
            .filter(|at| *at >= from && **at - *from <= span)
            .count()
    };
    admitted.iter().map(within).max().unwrap_or_default()
}

#[test]
fn three_nodes_exceed_the_limit_only_by_requests_not_yet_synchronized() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        limited(cluster, &origin);
        let proxies: Vec<_> = cluster
            .numbers()
            .iter()
            .map(|n| cluster.node(*n).addresses().proxy)
            .collect();
        let start = Barrier::new(proxies.len());
        let seen: Vec<(Vec<Instant>, Duration)> = thread::scope(|scope| {
            let client: Vec<_> = proxies
                .iter()
                .map(|proxy| scope.spawn(|| request_until_refused(*proxy, &start)))
                .collect();
            client
                .into_iter()
                .map(|client| client.join().expect("a client"))
                .collect()
        });
        let slowest = seen.iter().map(|(_, slowest)| *slowest).max().unwrap_or_default();
        let sync_time = SYNC_TIME + 2 * slowest;
        let admitted: Vec<Vec<Instant>> = seen.into_iter().map(|(admitted, _)| admitted).collect();
        let total: usize = admitted.iter().map(Vec::len).sum();
        let mut unsynced: Vec<usize> = admitted.iter().map(|at| most_within(at, sync_time)).collect();
        unsynced.sort_unstable();
        // The node that admitted the last request knew its own counters. Only the others can exceed the
        // limit.
        let bound = LIMIT + unsynced.iter().skip(1).sum::<usize>();
        eprintln!("{total} admitted, limit {LIMIT}, bound {bound}");
        assert!(
            total >= LIMIT && total <= bound,
            "{total} admitted, bound {bound}"
        );
        assert!(
            bound < 3 * LIMIT,
            "the bound {bound} is too high to prove anything"
        );
        // No node reached the limit alone, so each saw the counters of the others.
        assert!(admitted.iter().all(|at| at.len() < LIMIT), "{total}");
    });
}

#[test]
fn an_isolated_node_uses_its_own_counts_or_refuses_without_fault_tolerance() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        limited(cluster, &origin);
        let admin = cluster.node(1).admin();
        admin.publish("strict", origin.address(), "/strict");
        // Polling must not use up this limit.
        limit(
            cluster.node(1),
            "strict",
            json!({"fault_tolerant": false, "year": 1_000_000}),
        );
        let status = |cluster: &Cluster, path: &str| cluster.node(1).fetch(path).status;
        let wait_for_status = |cluster: &Cluster, path: &str, wanted: u16| {
            eventually(DEADLINE, &format!("{path} gives {wanted}"), || {
                let found = status(cluster, path);
                if found == wanted {
                    Ok(())
                } else {
                    Err(found.to_string())
                }
            });
        };
        wait_for_status(cluster, "/strict", 200);
        cluster.node_mut(2).kill();
        cluster.node_mut(3).kill();
        wait_for_status(cluster, "/strict", 500);
        let admitted = (0..LIMIT + 20).filter(|_| status(cluster, "/p") == 200).count();
        assert_eq!(admitted, LIMIT);
        cluster.start_stopped();
        wait_for_status(cluster, "/strict", 200);
        // Restarted nodes receive the counters.
        eventually(
            DEADLINE,
            "node 2 knows that the limit is reached",
            || match cluster.node(2).fetch("/p").status {
                429 => Ok(()),
                other => Err(other.to_string()),
            },
        );
    });
}
