//! The procedures that replace the cluster's CA and its encryption keys.

use super::{
    page::Section,
    stored::{Part, Stored},
};
use std::fs;
use troop_tests::{
    cluster::{Cluster, with_cluster, with_cluster_and},
    deadline::{DEADLINE, eventually},
    node::Node,
};

const PAGE: &str = include_str!("../../../docs/src/operate/encryption.md");

const OLD_KEY: &str = "b2xk/5T5HqVnQ0yC8mZ1pXk7sQe9wRtLcD5nVaHoIuY=";
const NEW_KEY: &str = "bmV3/1dGa3n0QyC8mZ1pXk7sQe9wRtLcD5nVaHoIuYw=";

#[test]
fn the_steps_to_rotate_the_ca_work() {
    with_cluster(1, |cluster| {
        let stored = Stored::in_cluster(cluster, 3);
        let [rotate] = Section::of(PAGE, "Rotate the CA").commands();
        let said = rotate.at_whole_cluster(cluster.node(2)).expecting(0).stderr;
        assert!(said.contains("deletes all join tokens"), "{said}");
        restart_with(cluster, &[]);
        (1..=3).for_each(|n| stored.assert_kept(cluster.node(n), &[Part::JoinTokens]));
    });
}

#[test]
fn the_steps_to_rotate_the_encryption_key_and_the_data_key_work() {
    with_cluster_and(1, &[("encryption_key", OLD_KEY)], |cluster| {
        let stored = Stored::in_cluster(cluster, 3);
        let section = Section::of(PAGE, "Rotate the key");
        let status = section.mentioned("encryption status");
        let fingerprint = |cluster: &Cluster| {
            let printed = status.at(cluster.node(1)).expecting(0).stdout;
            let line = printed.lines().find(|line| line.contains("fingerprint"));
            line.unwrap_or_else(|| panic!("no fingerprint in {printed}"))
                .to_owned()
        };
        let old = fingerprint(cluster);
        restart_with(
            cluster,
            &[("encryption_key", NEW_KEY), ("encryption_key_previous", OLD_KEY)],
        );
        eventually(DEADLINE, "the status shows the new key", || {
            let shown = fingerprint(cluster);
            if shown == old { Err(shown) } else { Ok(()) }
        });
        restart_with(cluster, &[("encryption_key_previous", "")]);
        (1..=3).for_each(|n| stored.assert_kept(cluster.node(n), &[]));

        let [new_data_key] = section.commands();
        new_data_key.at_whole_cluster(cluster.node(1)).expecting(0);
        restart_with(cluster, &[]);
        (1..=3).for_each(|n| stored.assert_kept(cluster.node(n), &[]));
    });
}

#[test]
fn the_steps_to_turn_encryption_off_release_the_key_also_after_a_restore() {
    let mut node = Node::single(&[("encryption_key", OLD_KEY)]);
    node.run_command(&["consumer", "add", "anna"]).expecting(0);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("saved").display().to_string();
    node.run_command(&["snapshot", "save", &file]).expecting(0);
    node.stop();
    fs::remove_dir_all(node.data_dir()).expect("the data directory");
    node.run_with_settings("snapshot restore", &[&file]).expecting(0);
    node.start();
    node.wait_healthy();
    let section = Section::of(PAGE, "Turn encryption off");
    for command in section.all_commands() {
        command.at(&node).expecting(0);
    }
    eventually(DEADLINE, "the key is no longer needed", || {
        let said = section
            .mentioned("encryption status")
            .at(&node)
            .expecting(0)
            .stdout;
        if said.contains("fingerprint") {
            Err(said)
        } else {
            Ok(())
        }
    });
    node.stop();
    node.unset("encryption_key");
    node.start();
    node.wait_healthy();
    node.admin().get("/consumers/anna").expecting(200);
}

/// Restarts the nodes one by one with these settings.
#[track_caller]
fn restart_with(cluster: &mut Cluster, settings: &[(&str, &str)]) {
    for n in cluster.numbers() {
        let node = cluster.node_mut(n);
        assert_eq!(node.stop(), Some(0));
        settings.iter().for_each(|(name, value)| node.set(name, value));
        node.start();
        node.wait_healthy();
    }
}
