//! What a recovery or the application of a snapshot loses is announced beforehand, and is not called complete afterwards.

use crate::models::consumer;
use serde_json::Value;
use std::time::UNIX_EPOCH;
use tempfile::TempDir;
use troop_tests::{
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    node::Node,
    program::Finished,
};

fn run(node: &Node, command: &str) -> Finished {
    node.run_command(&Vec::from_iter(command.split(' ')))
}

/// Adds the route `/hello`, which asks for a key, and the consumer `anna`.
fn publish(node: &Node) {
    run(node, "route add hello --path /hello").expecting(0);
    run(node, "plugin enable key-auth --route hello").expecting(0);
    consumer(node, "anna", &[]);
}

fn save(node: &Node, directory: &TempDir) -> String {
    let file = directory.path().join("saved").display().to_string();
    node.run_command(&["snapshot", "save", &file]).expecting(0);
    file
}

#[test]
fn a_report_after_a_recovery_names_each_lost_member_until_the_recovery() {
    with_cluster(3, |cluster| {
        publish(cluster.node(1));
        cluster.node(1).fetch("/hello?apikey=anna").expecting(200);
        eventually(DEADLINE, "node 3 has the first request", || {
            let report = cluster.node(3).admin().get("/troop/usage").json();
            (report["data"][0]["requests"] == 1).then_some(()).ok_or(report)
        });
        // Node 3 knows only a process of node 1 that has ended well, and no process of node 2.
        cluster.node_mut(1).stop();
        cluster.node_mut(3).stop();
        cluster.node_mut(1).start();
        cluster.node_mut(1).wait_healthy();
        let ids = [1, 2].map(|n| cluster.node(n).id());
        let sent_s = UNIX_EPOCH.elapsed().expect("a time after 1970").as_secs();
        for n in [1, 2] {
            cluster.node(n).fetch("/hello?apikey=anna").expecting(200);
        }
        for n in [1, 2] {
            cluster.node_mut(n).kill();
            cluster.exclude(n);
        }
        cluster.node(3).recover().expecting(0);
        cluster.node_mut(3).start();
        cluster.node_mut(3).wait_healthy();

        let node = cluster.node(3);
        let report = run(node, "usage --fail-on-gaps --output json")
            .expecting(13)
            .json();
        let gaps = report["missing"].as_array().expect("gaps");
        let gap_of = |id: u64| -> &Value {
            let covers =
                |gap: &&Value| gap["from"].as_u64() <= Some(sent_s) && gap["until"].as_u64() >= Some(sent_s);
            let gap = gaps.iter().filter(|gap| gap["id"] == id).find(covers);
            gap.unwrap_or_else(|| panic!("no gap of node {id} covers {sent_s}: {report}"))
        };
        assert!(gap_of(ids[0])["from"].is_u64(), "{report}");
        assert!(gap_of(ids[1])["from"].is_null(), "{report}");
        run(node, "usage --acknowledge").expecting(0);
        cluster.node_mut(3).stop();
        cluster.node_mut(3).start();
        cluster.node_mut(3).wait_healthy();
        run(cluster.node(3), "usage --fail-on-gaps").expecting(0);
    });
}

#[test]
fn a_deleted_consumer_returns_with_its_block_and_other_missing_blocks_are_named() {
    let (node, directory) = (Node::single(&[]), TempDir::new().unwrap());
    publish(&node);
    consumer(&node, "bob", &[]);
    for name in ["anna", "bob"] {
        run(&node, &format!("block add --consumer {name} --for 5h")).expecting(0);
    }
    let file = save(&node, &directory);
    let compare = || node.run_command(&["snapshot", "diff", &file]).expecting(0).stderr;
    assert_eq!(compare(), "");
    run(&node, "block lift --consumer anna").expecting(0);
    assert!(compare().contains("0 added, 1 removed"), "{}", compare());
    run(&node, "consumer remove bob --yes").expecting(0);

    let said = node
        .run_command(&["snapshot", "apply", &file, "--yes"])
        .expecting(0)
        .stderr;
    node.fetch("/hello?apikey=bob").expecting(403);
    node.fetch("/hello?apikey=anna").expecting(200);
    for loss in ["lacks 1 of the snapshot's blocks", "Admin tokens"] {
        assert!(said.contains(loss), "{loss}: {said}");
    }
    node.run_command(&["snapshot", "apply", &file, "--with-usage"])
        .expecting(0);
    node.fetch("/hello?apikey=anna").expecting(403);
}

#[test]
fn a_snapshot_aborts_a_pending_rollout_only_after_asking() {
    let (node, directory) = (Node::single(&[]), TempDir::new().unwrap());
    run(&node, "route add hello --path /hello").expecting(0);
    let apply = format!("snapshot apply {}", save(&node, &directory));
    let roll_out = "route set hello paths=/other --rollout 5s --confirm-within 1h --detach";
    run(&node, roll_out).expecting(0);
    let is_pending = || {
        run(&node, "rollout list --pending")
            .expecting(0)
            .stdout
            .contains("pending")
    };

    let refused = node.run_in_terminal(&apply, "n").expecting(1);
    assert!(refused.stdout.contains("would abort roll-out"), "{refused:?}");
    assert!(is_pending());
    node.run_in_terminal(&apply, "y").expecting(0);
    assert!(!is_pending());

    // Nobody answers in the terminal of a CI job.
    run(&node, roll_out).expecting(0);
    assert!(is_pending());
    let applied = node
        .run_in_terminal_with(&[("CI", "true")], &apply, "n")
        .expecting(0);
    assert!(applied.stdout.contains("would abort roll-out"), "{applied:?}");
    assert_eq!(applied.stdout.matches("Admin tokens").count(), 1, "{applied:?}");
    assert!(!is_pending());
}

#[test]
fn a_stop_names_the_rollout_that_the_restart_aborts() {
    let mut node = Node::single(&[]);
    run(&node, "route add hello --path /hello").expecting(0);
    run(&node, "route set hello paths=/other --rollout 30m --detach").expecting(0);
    eventually(DEADLINE, "the node serves the change", || {
        let status = node.fetch("/other").status;
        (status == 200).then_some(()).ok_or(status)
    });
    let said = run(&node, "stop").expecting(0).stderr;
    assert!(said.contains("which a restart of the node aborts"), "{said}");
    node.wait_exit();

    node.start();
    node.wait_healthy();
    eventually(DEADLINE, "the roll-out is aborted", || {
        let guards = node.admin().get("/troop/guards").json();
        (guards["data"][0]["state"] == "undone")
            .then_some(())
            .ok_or(guards)
    });
    assert_eq!(run(&node, "stop").expecting(0).stderr, "");
}
