//! A node whose clock is wrong destroys nothing, and uses the time of the others.

#![allow(clippy::disallowed_methods, reason = "the test needs the date of the machine")]

use crate::verdict::wait_named;
use serde_json::json;
use std::{
    fs,
    time::{SystemTime, UNIX_EPOCH},
};
use tempfile::TempDir;
use troop_tests::{
    cluster::{token, with_cluster, with_cluster_and},
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    preload,
    wire::Request,
};

const CORRECTED: &str = "the clock of this machine is wrong";
const RIGHT_AGAIN: &str = "the clock of this machine is right again";

/// The wall clock of a node's machine. It is right again when this is dropped.
struct Clock(TempDir);

impl Clock {
    /// Restarts the node with a clock that can be set.
    fn of(node: &mut Node, is_a_day_ahead: bool) -> Self {
        let clock = Clock(tempfile::tempdir().expect("a temporary directory"));
        let library = preload::compile(include_str!("wrong_clocks.c"), clock.0.path());
        if is_a_day_ahead {
            clock.set_a_day_ahead();
        }
        node.stop();
        node.start_with_env(&[("LD_PRELOAD", &library), ("AHEAD_WHILE", &clock.file())]);
        node.wait_healthy();
        clock
    }

    fn set_a_day_ahead(&self) {
        fs::write(self.file(), "").expect("a file");
    }

    fn set_right(&self) {
        fs::remove_file(self.file()).expect("the clock is wrong");
    }

    fn file(&self) -> String {
        self.0.path().join("ahead").display().to_string()
    }
}

#[track_caller]
fn wait_logged(node: &Node, text: &str, times: usize) {
    eventually(DEADLINE, text, || match node.log() {
        log if log.matches(text).count() >= times => Ok(()),
        log => Err(log),
    });
}

#[track_caller]
fn check_stamps_the_right_time(node: &Node, name: &str) {
    let created = node.admin().post("/consumers", &json!({ "username": name }));
    let created_s = created.expecting(201).json()["created_at"].as_u64();
    let now_s = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a time")
        .as_secs();
    let is_right = created_s.is_some_and(|created_s| created_s.abs_diff(now_s) < 3_600);
    assert!(is_right, "{created_s:?} at {now_s}");
}

#[test]
fn nothing_expires_by_the_clock_of_a_leader_that_is_a_day_ahead() {
    with_cluster_and(3, &[("history_max_age", "1h")], |cluster| {
        let leader = cluster.leader();
        let wrong = cluster.others(leader)[0];
        let admin = cluster.node(leader).admin();
        admin
            .post("/consumers", &json!({"username": "ann"}))
            .expecting(201);
        let key = json!({"key": "for-an-hour", "ttl": 3_600});
        let created = admin.post("/consumers/ann/key-auth?wait=all", &key);
        let revision = created.expecting(201).revision();
        token(cluster.node(leader), &json!({"ttl_seconds": 3_600}));

        let _clock = Clock::of(cluster.node_mut(wrong), true);
        cluster.make_leader(wrong);
        eventually(DEADLINE, "the status names the clock", || {
            let warnings = admin.status()?["warnings"].to_string();
            warnings.contains("s ahead of").then_some(()).ok_or(warnings)
        });
        // With a new token, those that have expired are deleted.
        token(cluster.node(wrong), &json!({}));

        // What has expired for the majority is still deleted. Twice, so that the leader has had time for all its work.
        for name in ["short-1", "short-2"] {
            let key = json!({"key": name, "ttl": 2});
            let created = admin.post("/consumers/ann/key-auth?wait=all", &key);
            let created = created.expecting(201).revision();
            eventually(DEADLINE, "the expired key is deleted", || {
                let digest = admin.digest()?;
                if digest["revision"].as_u64() > Some(created) {
                    Ok(())
                } else {
                    Err(digest.to_string())
                }
            });
        }
        let key = admin.get("/consumers/ann/key-auth/for-an-hour").status;
        let history = admin.get(&format!("/troop/history/{revision}")).status;
        let tokens = admin.get("/troop/tokens").expecting(200).json();
        let tokens = tokens["tokens"].as_array().map(Vec::len);
        assert_eq!((key, history, tokens), (200, 200, Some(2)));
    });
}

#[test]
fn a_member_and_an_edge_that_are_a_day_ahead_hide_and_stamp_by_the_time_of_the_cluster() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        let edge = cluster.join("edge");
        let admin = cluster.node(1).admin();
        admin.publish("a", origin.address(), "/a");
        admin
            .post("/plugins", &json!({"name": "key-auth"}))
            .expecting(201);
        admin
            .post("/consumers", &json!({"username": "ann"}))
            .expecting(201);
        let key = json!({"key": "for-an-hour", "ttl": 3_600});
        admin
            .post("/consumers/ann/key-auth?wait=all", &key)
            .expecting(201);
        let mut clocks = Vec::new();
        for n in [3, edge] {
            clocks.push(Clock::of(cluster.node_mut(n), true));
            let node = cluster.node(n);
            eventually(DEADLINE, "the key is not hidden", || {
                match node.admin().get("/consumers/ann/key-auth/for-an-hour").status {
                    200 => Ok(()),
                    status => Err(status),
                }
            });
            node.proxy(&Request::get("/a").header("apikey", "for-an-hour"))
                .expecting(200);
            check_stamps_the_right_time(node, &format!("at-{n}"));
            wait_named(cluster.node(1), "clock_wrong", Some(node.id()));
        }
    });
}

#[test]
fn the_time_of_a_node_does_not_jump_when_its_clock_is_set_right() {
    with_cluster(3, |cluster| {
        let clock = Clock::of(cluster.node_mut(3), true);
        let node = cluster.node(3);
        wait_logged(node, CORRECTED, 1);
        clock.set_right();
        check_stamps_the_right_time(node, "at-once");
        wait_logged(node, RIGHT_AGAIN, 1);
        check_stamps_the_right_time(node, "afterwards");
    });
}

#[test]
fn an_edge_does_not_follow_the_jumps_of_the_clock_of_its_source() {
    with_cluster(3, |cluster| {
        let clocks = [1, 2, 3].map(|n| Clock::of(cluster.node_mut(n), false));
        let edge = cluster.join("edge");
        let edge = cluster.node(edge);
        let source = eventually(DEADLINE, "the edge has a source", || {
            let log = edge.log();
            let is_source = |n: &usize| log.contains(&format!("source={} ", cluster.node(*n).id()));
            (1..=3).find(is_source).ok_or(log)
        });
        // The source notices each jump after a second, and the edge asks every three.
        for round in 1..=4 {
            clocks[source - 1].set_a_day_ahead();
            wait_logged(cluster.node(source), CORRECTED, round);
            clocks[source - 1].set_right();
            wait_logged(cluster.node(source), RIGHT_AGAIN, round);
        }
        assert!(!edge.log().contains(CORRECTED), "{}", edge.log());
    });
}

#[test]
fn a_correction_ends_when_all_clocks_agree_also_with_two_voters() {
    with_cluster(3, |cluster| {
        let edge = cluster.join("edge");
        let clocks = [2, 3].map(|n| Clock::of(cluster.node_mut(n), true));
        // They have the right time, and are outvoted.
        for n in [1, edge] {
            wait_logged(cluster.node(n), CORRECTED, 1);
        }
        cluster.node(1).admin().remove_member(cluster.node(3).id());
        cluster.wait_left(3);
        clocks[0].set_right();
        for n in [1, edge] {
            wait_logged(cluster.node(n), RIGHT_AGAIN, 1);
            check_stamps_the_right_time(cluster.node(n), &format!("at-{n}"));
        }
    });
}

#[test]
fn a_single_node_names_a_jump_and_a_page_that_it_caches_meanwhile_expires_in_time() {
    let (origin, mut node) = (Origin::start("origin"), Node::single(&[]));
    node.admin().publish("a", origin.address(), "/a");
    let config = json!({"strategy": "memory", "cache_ttl": 5, "content_type": ["application/json"]});
    node.admin()
        .create("/plugins", &json!({"name": "proxy-cache", "config": config}));
    let clock = Clock::of(&mut node, false);
    clock.set_a_day_ahead();
    wait_named(&node, "clock_jumped", Some(node.id()));
    let wait_for_status = |wanted: &str| {
        eventually(DEADLINE, wanted, || {
            let status = node.fetch("/a").required_header("X-Cache-Status").to_owned();
            (status == wanted).then_some(()).ok_or(status)
        });
    };
    wait_for_status("Hit");
    clock.set_right();
    wait_for_status("Miss");
}

#[test]
fn usage_under_a_wrong_date_is_named_also_if_the_clock_is_corrected_during_a_restart() {
    for restarts in [false, true] {
        let (origin, mut node) = (Origin::start("origin"), Node::single(&[]));
        node.admin().publish("a", origin.address(), "/a");
        let clock = Clock::of(&mut node, false);
        clock.set_a_day_ahead();
        node.fetch("/a").expecting(200);
        eventually(DEADLINE, "the request is counted", || {
            let report = node
                .run_command(&["usage", "--by", "service", "--output", "json"])
                .stdout;
            report.contains("\"a\"").then_some(()).ok_or(report)
        });
        if restarts {
            node.stop();
            node.start();
            node.wait_healthy();
        }
        clock.set_right();
        eventually(DEADLINE, "the report names the gap", || {
            let report = node.run_command(&["usage", "--fail-on-gaps"]);
            let is_named = report.code == Some(13) && report.stderr.contains("while its clock was ahead");
            is_named.then_some(()).ok_or(format!("{report:?}"))
        });
        wait_named(&node, "clock_jumped", Some(node.id()));
    }
}
