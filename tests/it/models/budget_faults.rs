//! Budgets in a cluster whose nodes are killed, lose their quorum or their files.

use super::{
    budgets::{RESERVED, budget, open_call, spending, wait_for},
    chat,
    provider::{Behaviour, CALL_TOKENS, Provider},
    route, served,
};
use serde_json::json;
use std::{
    fs,
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};
use troop_tests::{
    cluster::{Cluster, with_cluster},
    deadline::{DEADLINE, eventually},
    node::Node,
    wire,
};

/// Spending is on the disk after a tenth of a second, and on the other nodes after two. This is ten times that, for
/// machines on which tests run side by side. A node that is held up for longer also responds later.
const DELAY: Duration = Duration::from_secs(2);

/// Time between the calls of one client.
const CALL_INTERVAL: Duration = Duration::from_millis(100);

fn wait_for_status(node: &Node, route: &str, wanted: u16) {
    eventually(DEADLINE, &format!("/{route} gives {wanted}"), || {
        let status = node.proxy(&chat(route, json!({}))).status;
        (status == wanted).then_some(()).ok_or(status)
    });
}

#[test]
fn spending_outlives_its_node_and_the_kill_of_all_nodes() {
    let provider = Provider::start(Behaviour::Answers);
    with_cluster(3, |cluster| {
        route(
            cluster.node(1),
            "a",
            &[
                provider.proxy(),
                budget("a", 10 * CALL_TOKENS + RESERVED, json!({})),
            ],
        );
        let call = chat("a", json!({}));
        assert_eq!(served(cluster.node(3), &call, 4), 4);
        provider.set(Behaviour::Waits);
        let _open = open_call(cluster.node(3), &provider, "a", false);
        wait_for(cluster.node(1), "a", 4 * CALL_TOKENS, RESERVED);
        // The other nodes can know of the spending before this node has created the ledger that it is to lose below.
        let ledger = cluster.node(3).data_dir().join("ledger");
        eventually(DEADLINE, "node 3 has a ledger", || fs::metadata(&ledger));
        cluster.node_mut(3).kill();
        provider.set(Behaviour::Answers);
        wait_for(cluster.node(2), "a", 4 * CALL_TOKENS, RESERVED);
        assert_eq!(served(cluster.node(2), &call, 3), 3);
        wait_for(cluster.node(1), "a", 7 * CALL_TOKENS, RESERVED);

        // One node alone, without a quorum, knows it from its disk.
        (1..=2).for_each(|node| cluster.node_mut(node).kill());
        cluster.node_mut(1).start();
        cluster.node_mut(1).wait_answering();
        assert_eq!(served(cluster.node(1), &call, 6), 3);
        assert_eq!(spending(cluster.node(1), "")["synchronized"], false);

        // Also the node that has lost its ledger, and an edge that is new.
        fs::remove_dir_all(ledger).unwrap();
        cluster.start_stopped();
        let edge = cluster.join("edge");
        for node in [1, 2, 3, edge] {
            wait_for(cluster.node(node), "a", 10 * CALL_TOKENS, RESERVED);
            assert_eq!(served(cluster.node(node), &call, 2), 0);
        }
        assert_eq!(provider.requests().len(), 11);
    });
}

#[test]
fn a_node_without_a_majority_spends_at_most_the_rest_or_refuses() {
    let provider = Provider::start(Behaviour::Answers);
    with_cluster(3, |cluster| {
        route(
            cluster.node(1),
            "a",
            &[provider.proxy(), budget("a", 5 * CALL_TOKENS, json!({}))],
        );
        let strict = budget("strict", 1 << 40, json!({"fault_tolerant": false}));
        route(cluster.node(1), "strict", &[provider.proxy(), strict]);
        wait_for_status(cluster.node(1), "strict", 200);
        let call = chat("a", json!({}));
        assert_eq!(served(cluster.node(2), &call, 2), 2);
        (1..=3).for_each(|node| wait_for(cluster.node(node), "a", 2 * CALL_TOKENS, 0));

        (2..=3).for_each(|node| cluster.node_mut(node).kill());
        wait_for_status(cluster.node(1), "strict", 503);
        assert_eq!(served(cluster.node(1), &call, 6), 3);
        wait_for(cluster.node(1), "a", 5 * CALL_TOKENS, 0);

        // The other side, which has never heard of that, spends the same rest once more.
        cluster.node_mut(1).kill();
        (2..=3).for_each(|node| cluster.node_mut(node).start());
        (2..=3).for_each(|node| cluster.node_mut(node).wait_answering());
        wait_for_status(cluster.node(2), "strict", 200);
        assert_eq!(served(cluster.node(2), &call, 6), 3);
        cluster.start_stopped();
        (1..=3).for_each(|node| wait_for(cluster.node(node), "a", 8 * CALL_TOKENS, 0));
    });
}

#[test]
fn a_node_that_stops_loses_nothing_and_an_edge_hands_its_spending_over() {
    let provider = Provider::start(Behaviour::Answers);
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        route(
            cluster.node(1),
            "a",
            &[provider.proxy(), budget("a", 1_000, json!({}))],
        );
        for node in [edge, 1] {
            assert_eq!(served(cluster.node(node), &chat("a", json!({})), 2), 2);
            cluster.node_mut(node).stop();
        }
        cluster.node_mut(1).start();
        cluster.node_mut(1).wait_healthy();
        wait_for(cluster.node(1), "a", 4 * CALL_TOKENS, 0);
        cluster.start_stopped();
    });
    let mut node = Node::single(&[]);
    node.stop();
    fs::write(node.data_dir().join("budgets"), "troop budgets 2\n").unwrap();
    let refused = format!("{:?}", node.start_refused());
    assert!(refused.contains("move it away"), "{refused}");
}

/// Calls until ten in a row are refused, or the node is gone. Returns when each served call was sent, and the longest
/// time to a response.
fn call_steadily(proxy: SocketAddr) -> (Vec<Instant>, Duration) {
    let (mut calls, mut slowest, mut refused) = (Vec::new(), Duration::ZERO, 0);
    while refused < 10 {
        let sent = Instant::now();
        match wire::send(proxy, &chat("a", json!({"max_tokens": 20}))).map(|response| response.status) {
            Ok(200) => {
                calls.push(sent);
                refused = 0;
            }
            Ok(429) => refused += 1,
            Ok(other) => panic!("status {other}"),
            Err(_) => break,
        }
        slowest = slowest.max(sent.elapsed());
        thread::sleep(CALL_INTERVAL.saturating_sub(sent.elapsed()));
    }
    (calls, slowest)
}

/// One client for each node, while `fault` happens. Returns the most calls that they were served within the delay.
fn call_all(cluster: &mut Cluster, fault: impl FnOnce(&mut Cluster)) -> usize {
    let proxies = [1, 2, 3].map(|node| cluster.node(node).addresses().proxy);
    let clients = proxies.map(|proxy| thread::spawn(move || call_steadily(proxy)));
    fault(cluster);
    let seen = clients.map(|client| client.join().expect("a client"));
    let delay = DELAY + 2 * seen.iter().map(|(_, slowest)| *slowest).max().unwrap_or_default();
    // A fault comes at the end of the calls, and so does the limit.
    let last = |calls: &[Instant]| {
        calls
            .iter()
            .filter(|at| calls[calls.len() - 1] - **at <= delay)
            .count()
    };
    seen.iter().map(|(calls, _)| last(calls) + 1).sum()
}

#[test]
fn under_load_and_a_kill_of_all_nodes_the_budget_is_exceeded_only_by_the_calls_of_the_delay() {
    const CALLS: usize = 600;
    let provider = Provider::start(Behaviour::Answers);
    with_cluster(3, |cluster| {
        route(
            cluster.node(1),
            "a",
            &[
                provider.proxy(),
                budget("a", CALLS as u64 * CALL_TOKENS, json!({})),
            ],
        );
        let unsaved = call_all(cluster, |cluster| {
            provider.wait_for_requests(CALLS * 2 / 3);
            cluster.kill_all();
        });
        cluster.start_stopped();
        let unsynchronized = call_all(cluster, |_| {});
        let (calls, bound) = (provider.requests().len(), CALLS + unsaved + unsynchronized);
        eprintln!("{calls} calls for a budget of {CALLS}, bound {bound}");
        // A call that was open at the kill costs its reservation, which is a sixth more.
        assert!(
            (CALLS - 4..=bound).contains(&calls),
            "{calls} calls, bound {bound}"
        );
        assert!(
            calls < CALLS * 4 / 3,
            "{calls} calls: what was spent before the kill is lost"
        );
    });
}
