//! What the ledger leaves on a disk, and what it does without one.

use super::*;
use crate::models::served;
use troop_tests::{
    cluster::with_cluster, hanging_disk::HangingDisk, node::inventory, origin::Origin,
    permits::ProcessPermits, small_disk::SmallDisk,
};

const UNWRITABLE: &str = "quotas, budgets and usage cannot be written to the disk";

#[track_caller]
fn wait_for_warning(node: &Node) {
    eventually(DEADLINE, "the verdict names the ledger", || {
        let status = node.admin().get("/troop/status").text();
        status.contains(UNWRITABLE).then_some(()).ok_or(status)
    });
}

#[test]
fn idle_nodes_write_nothing_to_their_ledgers() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        shop(cluster.node(1), origin.address(), 10);
        let folders = [1, 2, 3].map(|n| cluster.node(n).data_dir().join("ledger"));
        assert!(!folders.iter().any(|folder| folder.exists()));
        assert_eq!(served(cluster.node(1), &by("anna"), 2), 2);
        (1..=3).for_each(|n| _ = wait_for_usage(cluster.node(n), "anna", 2));
        eventually(
            DEADLINE,
            "the files stay as they are through three rounds of calls",
            || {
                let before = folders.each_ref().map(|folder| inventory(folder));
                std::thread::sleep(Duration::from_secs(3));
                (before == folders.each_ref().map(|folder| inventory(folder)))
                    .then_some(())
                    .ok_or("they have changed")
            },
        );
    });
}

#[test]
#[ignore = "needs user namespaces"]
fn a_node_that_stops_on_a_completely_full_disk_stores_its_counts() {
    let origin = Origin::start("origin");
    let disk = SmallDisk::new(160);
    let _permit = ProcessPermits::take(1);
    let mut node = Node::new("alone", &[("disk_reserve", "8m")]);
    node.set_data_dir(&disk.path("data"));
    node.start();
    node.wait_healthy();
    shop(&node, origin.address(), 100);
    // The first stop has to create the ledger, and the second one writes to a ledger that was opened on the full disk.
    for _ in 0..2 {
        disk.fill();
        assert_eq!(served(&node, &by("anna"), 15), 15);
        node.stop();
        disk.fill();
        node.start();
        node.wait_answering();
    }
    disk.empty();
    let report = wait_for_usage(&node, "anna", 30);
    assert_eq!(report["missing"], json!([]));
}

#[test]
fn a_node_with_a_nearly_full_disk_writes_nothing_and_hands_its_counts_to_the_others() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        shop(cluster.node(1), origin.address(), 4);
        let node = cluster.node_mut(3);
        node.stop();
        node.set("disk_reserve", "1000000g");
        node.start();
        node.wait_answering();
        assert_eq!(served(node, &by("anna"), 6), 4);
        wait_for_warning(node);
        assert_eq!(served(node, &by("ben"), 1), 1);
        node.stop();
        assert!(!node.data_dir().join("ledger").exists());
        node.unset("disk_reserve");
        cluster.start_stopped();
        wait_for_usage(cluster.node(3), "ben", 1);
        assert_eq!(served(cluster.node(3), &by("anna"), 1), 0);
    });
}

#[test]
fn while_the_disk_hangs_requests_are_served_and_limited_and_none_is_lost() {
    let (origin, mut node) = (Origin::start("origin"), Node::single(&[]));
    shop(&node, origin.address(), 4);
    let disk = HangingDisk::under(&mut node);
    assert_eq!(served(&node, &by("anna"), 1), 1);
    wait_for_usage(&node, "anna", 1);
    disk.hang_writes();
    assert_eq!(served(&node, &by("anna"), 6), 3);
    wait_for_warning(&node);
    assert_eq!(served(&node, &by("ben"), 6), 4);
    drop(disk);
    wait_for_usage(&node, "anna", 4);
    wait_for_usage(&node, "ben", 4);
}

#[test]
fn the_ledger_follows_encryption_through_its_rotations_and_its_end() {
    const NAME: &str = "Zq8vK2xW7pLm4Rt9";
    let keys = ["1", "2"].map(|digit| format!("Yl0Jx7cQeV5sWm3HgTz8Ub4NkD6aRf9PoEi+LhXvCn{digit}="));
    let (origin, mut node) = (Origin::start("origin"), Node::single(&[]));
    shop(&node, origin.address(), 100);
    consumer(&node, NAME, &[]);
    let has_name = |node: &Node| {
        let files = std::fs::read_dir(node.data_dir().join("ledger")).unwrap();
        let mut contents = files.filter_map(|file| std::fs::read(file.ok()?.path()).ok());
        contents.any(|bytes| bytes.windows(NAME.len()).any(|part| part == NAME.as_bytes()))
    };
    let mut requests = 0;
    let mut restart_and_count = |node: &mut Node| {
        restart(node);
        requests += served(node, &by(NAME), 1) as u64;
        wait_for_usage(node, NAME, requests);
        wait_for_quota(node, NAME, requests);
    };
    restart_and_count(&mut node);
    assert!(has_name(&node));
    node.set("encryption_key", &keys[0]);
    restart(&mut node);
    node.run_command(&["encryption", "on"]).expecting(0);
    eventually(DEADLINE, "the ledger is encrypted", || {
        (!has_name(&node)).then_some(()).ok_or("it has the name")
    });
    node.run_command(&["encryption", "new-data-key"]).expecting(0);

    let fingerprint = |node: &Node| node.admin().get("/troop/encryption").expecting(200).json()["key"].take();
    let first = fingerprint(&node);
    node.set("encryption_key", &keys[1]);
    node.set("encryption_key_previous", &keys[0]);
    restart_and_count(&mut node);
    eventually(DEADLINE, "the key is replaced", || {
        (fingerprint(&node) != first).then_some(()).ok_or(&first)
    });
    node.unset("encryption_key_previous");
    restart_and_count(&mut node);
    assert!(!has_name(&node));

    node.run_command(&["encryption", "off"]).expecting(0);
    eventually(DEADLINE, "the ledger is decrypted", || {
        has_name(&node).then_some(()).ok_or("it lacks the name")
    });
    restart_and_count(&mut node);
}
