//! A report warns if, and only if, an interval is missing from its period. The simulation tests this as a property.

use super::*;
use crate::models::served;
use std::{process::Command, time::UNIX_EPOCH};
use troop_tests::{
    cluster::{with_cluster, with_cluster_and},
    link::Link,
    origin::Origin,
};

fn now_s() -> u64 {
    UNIX_EPOCH.elapsed().expect("a clock after 1970").as_secs()
}

#[track_caller]
fn wait_for_no_gap(node: &Node) {
    wait_for(node, "/troop/usage", "/missing", json!([]));
}

/// Starts a node that cannot use the links. A link cuts only the processes that it knows, so the process waits until it is known.
fn start_cut_off(node: &mut Node, links: &[Link]) {
    let (gate, mut waiting) = (
        tempfile::NamedTempFile::new().expect("a file"),
        Command::new("sh"),
    );
    waiting
        .args(["-c", r#"while [ -e "$0" ]; do sleep 0.01; done; exec "$@""#])
        .arg(gate.path());
    node.start_under(waiting);
    links.iter().for_each(|link| link.cut_from(&[node.pid()]));
    drop(gate);
    node.wait_answering();
}

#[test]
fn a_single_node_with_a_nearly_full_disk_keeps_its_counts_through_a_restart() {
    let (origin, mut node) = (Origin::start("origin"), Node::single(&[]));
    shop(&node, origin.address(), 4);
    node.set("disk_reserve", "1000000g");
    for admitted in [3, 1] {
        node.stop();
        node.start();
        node.wait_answering();
        assert_eq!(served(&node, &by("anna"), 3), admitted);
    }
    assert_eq!(wait_for_usage(&node, "anna", 4)["missing"], json!([]));

    let before_s = now_s();
    node.kill();
    node.start();
    node.wait_answering();
    let gaps = node.admin().get("/troop/usage").json()["missing"].take();
    assert!(
        gaps[0]["from"].as_u64().unwrap() <= before_s && gaps[1].is_null(),
        "{gaps}"
    );
}

#[test]
fn a_kill_after_the_first_requests_fails_a_script_until_it_is_acknowledged() {
    let (origin, mut node) = (Origin::start("origin"), Node::single(&[]));
    shop(&node, origin.address(), 100);
    restart(&mut node);
    node.run_command(&["usage", "--fail-on-gaps"]).expecting(0);
    for round in 1..=2 {
        let served_s = now_s();
        node.fetch("/shop").expecting(401);
        node.kill();
        node.start();
        node.wait_healthy();
        let report = node
            .run_command(&["usage", "--fail-on-gaps", "--output", "json"])
            .expecting(13);
        let (gaps, errors) = (report.json()["missing"].take(), &report.stderr);
        let [from, until] = ["from", "until"].map(|end| gaps[0][end].as_u64().unwrap());
        assert!(
            from <= served_s && served_s <= until && until <= now_s() && gaps[1].is_null(),
            "{gaps}"
        );
        assert!(
            errors.contains("may lack requests") && errors.contains(" UTC)"),
            "{errors}"
        );
        node.run_command(&["usage", "--fail-on-gaps", "--month", "2020-01"])
            .expecting(0);

        node.run_command(&["usage", "--acknowledge"]).expecting(0);
        restart(&mut node);
        let report = node
            .run_command(&["usage", "--fail-on-gaps", "--output", "json"])
            .expecting(0);
        assert_eq!(report.json()["acknowledged"].as_array().unwrap().len(), round);
        assert_eq!(report.stderr, "");
    }
}

#[test]
fn a_start_that_fails_at_a_port_leaves_no_gap() {
    let mut node = Node::single(&[]);
    node.stop();
    let taken = std::net::TcpListener::bind(node.addresses().proxy).unwrap();
    node.start_refused();
    drop(taken);
    node.start();
    node.wait_healthy();
    node.run_command(&["usage", "--fail-on-gaps"]).expecting(0);
}

#[test]
fn an_edge_that_restarts_while_it_is_cut_off_is_named_until_it_returns() {
    let origin = Origin::start("origin");
    with_cluster_and(3, &[("dead_node_timeout", "10s")], |cluster| {
        let links = [1, 2, 3].map(|n| cluster.put_behind_link(n));
        shop(cluster.node(1), origin.address(), 100);
        let edge = cluster.join("edge");
        cluster.node_mut(edge).wait_healthy();
        cluster
            .node_mut(edge)
            .set_join_addresses(&links[0].address().to_string());
        restart(cluster.node_mut(edge));
        let id = cluster.node(edge).id();
        assert_eq!(served(cluster.node(edge), &by("anna"), 5), 5);
        wait_for_usage(cluster.node(1), "anna", 5);
        wait_for_no_gap(cluster.node(1));

        links
            .iter()
            .for_each(|link| link.cut_from(&[cluster.node(edge).pid()]));
        assert_eq!(served(cluster.node(edge), &by("anna"), 10), 10);
        cluster.node_mut(edge).stop();
        start_cut_off(cluster.node_mut(edge), &links);
        assert_eq!(served(cluster.node(edge), &by("anna"), 10), 10);
        let reason = "left the list of nodes without handing over its last counts";
        let report = wait_for(cluster.node(1), "/troop/usage", "/missing/0/reason", reason);
        assert_eq!(
            json!([report["missing"][0]["id"], report["missing"][1]]),
            json!([id, null])
        );

        links.iter().for_each(|link| link.cut_from(&[]));
        wait_for_usage(cluster.node(1), "anna", 25);
        wait_for_no_gap(cluster.node(1));

        // This time the members know of the stop, and only a call to the edge shows that it runs again.
        cluster.node_mut(edge).wait_healthy();
        cluster.node_mut(edge).stop();
        wait_for_no_gap(cluster.node(1));
        start_cut_off(cluster.node_mut(edge), &links);
        wait_for(cluster.node(1), "/troop/usage", "/missing/0/id", id);
        links.iter().for_each(|link| link.cut_from(&[]));
        wait_for_no_gap(cluster.node(1));
    });
}

#[test]
fn an_edge_that_is_removed_while_it_is_cut_off_is_named_although_the_members_have_restarted() {
    let origin = Origin::start("origin");
    with_cluster(1, |cluster| {
        let link = cluster.put_behind_link(1);
        shop(cluster.node(1), origin.address(), 100);
        let edge = cluster.join("edge");
        cluster.node_mut(edge).wait_healthy();
        cluster
            .node_mut(edge)
            .set_join_addresses(&link.address().to_string());
        restart(cluster.node_mut(edge));
        let id = cluster.node(edge).id();
        wait_for_no_gap(cluster.node(1));

        link.cut_from(&[cluster.node(edge).pid()]);
        assert_eq!(served(cluster.node(edge), &by("anna"), 10), 10);
        // A stop of the edge right before the member's start would count as its hand-over.
        cluster.stay_idle();
        restart(cluster.node_mut(1));
        wait_for(cluster.node(1), "/troop/usage", "/missing/0/id", id);
        // The ledger reads the list of nodes once a second.
        cluster.stay_idle();
        cluster.node(1).admin().remove_member(id);
        let reason = "left the list of nodes without handing over its last counts";
        let report = wait_for(cluster.node(1), "/troop/usage", "/missing/0/reason", reason);
        assert_eq!(
            json!([report["missing"][0]["id"], report["missing"][0]["until"]]),
            json!([id, null])
        );

        link.cut_from(&[]);
        cluster.wait_left(edge);
        wait_for_usage(cluster.node(1), "anna", 10);
        wait_for_no_gap(cluster.node(1));
    });
}

#[test]
fn a_stopped_edge_is_named_until_it_returns_and_fails_no_script() {
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        cluster.node_mut(edge).wait_healthy();
        let id = cluster.node(edge).id();
        wait_for_no_gap(cluster.node(1));
        cluster.node_mut(edge).stop();
        wait_for(cluster.node(1), "/troop/usage", "/stopped_edges/0/id", id);
        let report = cluster.node(1).run_command(&["usage", "--fail-on-gaps"]);
        let note = format!(
            "{}, which has stopped and not returned",
            cluster.node(edge).name()
        );
        assert!(report.expecting(0).stderr.contains(&note));

        cluster.start_stopped();
        eventually(DEADLINE, "the edge has returned", || {
            let errors = cluster.node(1).run_command(&["usage"]).expecting(0).stderr;
            errors.is_empty().then_some(()).ok_or(errors)
        });
    });
}

#[test]
fn top_names_the_members_that_have_lost_their_recent_traffic() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        shop(cluster.node(1), origin.address(), 100);
        let path = "/troop/traffic/services?window=900";
        wait_for(cluster.node(1), path, "/missing", json!([]));
        assert_eq!(served(cluster.node(2), &by("anna"), 3), 3);
        cluster.node_mut(2).stop();
        wait_for_no_gap(cluster.node(1));
        cluster.start_stopped();
        wait_for(cluster.node(1), path, "/missing/0/reason", "has restarted");
        let top = cluster
            .node(1)
            .run_command(&["top", "--window", "15m", "--once"])
            .expecting(0);
        let warning = format!(
            "without some requests of {}, which has restarted (from",
            cluster.node(2).name()
        );
        assert!(top.stdout.contains(&warning), "{top:?}");
        wait_for(
            cluster.node(1),
            "/troop/traffic/services?window=1",
            "/missing",
            json!([]),
        );
        wait_for(
            cluster.node(1),
            "/troop/traffic/services?window=7200",
            "/missing",
            json!([]),
        );
    });
}
