//! A voter whose Raft has stopped after a failed sync. Its process runs, and it answers other nodes. A file system
//! on which the store would fail later is refused at the start.

use crate::verdict::wait_named;
use serde_json::json;
use troop_tests::{
    cluster::{Cluster, with_cluster},
    deadline::{DEADLINE, eventually},
    hanging_disk::HangingDisk,
    node::Node,
    preload,
};

/// Runs a test with three voters. The first leads, and the disk of the third has failed.
fn with_failed_disk(test: impl FnOnce(&Cluster)) {
    with_cluster(3, |cluster| {
        let disk = HangingDisk::under(cluster.node_mut(3));
        cluster.make_leader(1);
        disk.fail_syncs();
        cluster.wait_writable(1, "last");
        eventually(DEADLINE, "Raft stops on the third node", || {
            let log = cluster.node(3).log();
            log.contains("raft has stopped").then_some(()).ok_or(log)
        });
        test(cluster);
        drop(disk);
        cluster.node_mut(3).kill();
        cluster.start_stopped();
        cluster.wait_writable(3, "afterwards");
    });
}

#[test]
fn a_disk_that_fails_is_named_also_while_nothing_is_written() {
    let mut node = Node::single(&[]);
    let disk = HangingDisk::under(&mut node);
    let id = node.id();
    // The first probe comes when the writes of the start are over.
    let probe = node.data_dir().join("raft/PROBE");
    _ = std::fs::remove_file(&probe);
    eventually(DEADLINE, "the node is idle", || std::fs::metadata(&probe));
    disk.fail_syncs();
    let verdict = wait_named(&node, "store_stopped", Some(id));
    assert!(verdict.to_string().contains("Input/output error"), "{verdict}");
}

#[test]
fn leadership_is_not_transferred_to_a_voter_whose_disk_has_failed() {
    with_failed_disk(|cluster| {
        let id = cluster.node(3).id();
        let response = cluster.node(2).admin().post("/troop/leader", &json!({"id": id}));
        let text = response.expecting(409).text();
        assert!(text.contains("leadership was not transferred"), "{text}");
    });
}

#[test]
fn a_voter_is_not_removed_if_the_majority_would_need_one_whose_disk_has_failed() {
    with_failed_disk(|cluster| {
        let id = cluster.node(2).id().to_string();
        let refused = cluster.node(1).run_command(&["node", "remove", &id]).expecting(1);
        assert!(refused.stderr.contains("only 1 of 2 voters"), "{refused:?}");
    });
}

#[test]
fn a_file_system_without_hard_links_is_refused_before_the_node_gets_an_identity() {
    const NO_LINKS: &str = "#include <errno.h>
        int link(const char *from, const char *to) { return errno = EPERM, -1; }
        int linkat(int at, const char *from, int to_at, const char *to, int flags) { return errno = EPERM, -1; }";
    let home = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::new("alone", &[]);
    node.set_env("LD_PRELOAD", &preload::compile(NO_LINKS, home.path()));
    let refused = node.start_refused();
    assert!(refused.stderr.contains("has no hard links"), "{refused:?}");
    assert!(!node.data_dir().join("identity").exists());
}
