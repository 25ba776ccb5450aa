//! One verdict: each fault is named, and the status, the probes, the metrics and the commands agree.

use serde_json::Value;
use troop_tests::{
    admin::Admin,
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    hanging_disk::HangingDisk,
    node::Node,
};

/// Waits until the verdict of a node has a reason with this code about that node. Returns the verdict.
#[track_caller]
pub fn wait_named(here: &Node, code: &str, about: Option<u64>) -> Value {
    eventually(DEADLINE, &format!("{} names {code}", here.name()), || {
        let verdict = here.admin().status()?["verdict"].take();
        let mut reasons = verdict["reasons"].as_array().into_iter().flatten();
        let is_named = reasons.any(|reason| reason["code"] == code && reason["node"].as_u64() == about);
        if is_named {
            Ok(verdict)
        } else {
            Err(verdict.to_string())
        }
    })
}

#[track_caller]
fn wait_metrics(here: &Node, rows: &[&str]) {
    eventually(DEADLINE, "the metrics show the verdict", || {
        let text = here.admin().get("/metrics").text();
        let missing = rows.iter().find(|row| !text.contains(&format!("\n{row}")));
        missing.map_or(Ok(()), |row| Err(format!("no {row} in {text}")))
    });
}

pub fn probe(node: &Node, check: &str) -> u16 {
    Admin::at(node.addresses().status)
        .get(&format!("/status/{check}"))
        .status
}

#[test]
fn everything_that_shows_the_verdict_counts_down_as_voters_die() {
    with_cluster(3, |cluster| {
        let here = cluster.leader();
        let [first, second] = cluster.others(here)[..] else {
            panic!("two others")
        };
        let id = cluster.node(first).id();
        let times =
            ["round_trip", "sync"].map(|time| format!("troop_member_{time}_seconds{{member=\"{id}\"}} "));
        wait_metrics(
            cluster.node(here),
            &["troop_cluster_failures_tolerated 1\n", &times[0], &times[1]],
        );
        eventually(DEADLINE, "the list has the times", || {
            let list = cluster
                .node(here)
                .run_command(&["node", "list", "--output", "json"]);
            let list = list.expecting(0).json();
            let mut nodes = list["nodes"].as_array().into_iter().flatten();
            let is_timed = |node: &Value| node["round_trip_ms"].is_number() && node["sync_ms"].is_number();
            let has_times = nodes.any(|node| node["id"] == id && is_timed(node));
            if has_times { Ok(()) } else { Err(list) }
        });

        cluster.node_mut(first).kill();
        let node = cluster.node(here);
        wait_named(node, "member_unreachable", Some(id));
        let unreachable = "troop_health_reasons{code=\"member_unreachable\",severity=\"error\"} 1\n";
        wait_metrics(node, &["troop_cluster_failures_tolerated 0\n", unreachable]);
        let warning = format!("{} does not respond", cluster.node(first).name());
        let summary = "the cluster tolerates no further failure: 2 of 3 voters work\n";
        for (command, said) in [
            (&["status"][..], &[summary, &warning][..]),
            (&["top", "--once", "--interval", "100ms"], &[summary, &warning]),
            (&["health"], &["healthy\n", &warning]),
        ] {
            // A busy node may be late to report.
            eventually(DEADLINE, command[0], || {
                let output = node.run_command(command).stdout;
                let has_all = said.iter().all(|part| output.contains(part));
                if has_all { Ok(()) } else { Err(output) }
            });
        }

        cluster.node_mut(second).kill();
        let node = cluster.node(here);
        let verdict = wait_named(node, "no_quorum", None);
        assert_eq!(verdict["tolerates"], -1, "{verdict}");
        assert_eq!(
            ["live", "ready", "writable"].map(|check| probe(node, check)),
            [200, 200, 503]
        );
        let not_writable = "troop_health_check{check=\"writable\"} 0\n";
        wait_metrics(node, &["troop_cluster_failures_tolerated -1\n", not_writable]);
    });
}

#[test]
fn a_follower_that_hears_the_leader_and_cannot_call_it_is_not_writable() {
    with_cluster(3, |cluster| {
        let link = cluster.put_behind_link(1);
        let follower = cluster.node(2).id();
        cluster.make_leader(1);
        link.cut_from(&[cluster.node(2).pid()]);
        assert_eq!(probe(cluster.node(2), "writable"), 503);
        assert_eq!(probe(cluster.node(2), "ready"), 200);
        for here in cluster.numbers() {
            wait_named(cluster.node(here), "link_down", Some(follower));
        }
        wait_metrics(cluster.node(2), &["kong_datastore_reachable 0\n"]);
        link.cut_from(&[]);
    });
}

#[test]
fn an_edge_that_follows_nobody_is_named_and_not_connected() {
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        let id = cluster.node(edge).id();
        let is_connected = |node: &Node| node.member(id).is_ok_and(|edge| edge["connected"] == true);
        eventually(DEADLINE, "the edge is connected", || {
            is_connected(cluster.node(1)).then_some(()).ok_or("it is not")
        });
        cluster.node(edge).pause();
        wait_named(cluster.node(1), "edge_detached", Some(id));
        assert!(!is_connected(cluster.node(1)));
        let detached = "troop_health_reasons{code=\"edge_detached\",severity=\"warning\"} 1\n";
        wait_metrics(cluster.node(1), &[detached]);
        cluster.node(edge).resume();
    });
}

#[test]
fn a_voter_whose_disk_hangs_is_named_by_all_and_counts_as_failed() {
    with_cluster(3, |cluster| {
        let disk = HangingDisk::under(cluster.node_mut(3));
        cluster.make_leader(1);
        let id = cluster.node(3).id();
        disk.hang_syncs();
        for here in cluster.numbers() {
            let verdict = wait_named(cluster.node(here), "disk_hanging", Some(id));
            assert!(verdict["tolerates"].as_i64() < Some(1), "{verdict}");
        }
        assert_eq!(probe(cluster.node(3), "writable"), 503);
    });
}

#[test]
fn a_slow_line_is_named() {
    with_cluster(3, |cluster| {
        let link = cluster.put_behind_link(3);
        cluster.make_leader(1);
        link.delay_from(&[cluster.node(2).pid()], 700);
        wait_named(cluster.node(1), "link_slow", Some(cluster.node(2).id()));
        link.delay(0);
    });
}
