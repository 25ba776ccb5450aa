//! The procedures of the pages on troubleshooting, disaster recovery, backups and members.

use super::{
    page::{Command, Section},
    stored::{Part, Stored},
};
use serde_json::json;
use std::fs;
use tempfile::TempDir;
use troop_tests::{
    cluster::{Cluster, token, with_cluster},
    node::Node,
};

const TROUBLESHOOTING: &str = include_str!("../../../docs/src/operate/troubleshooting.md");
const RECOVERY: &str = include_str!("../../../docs/src/operate/recovery.md");
const BACKUPS: &str = include_str!("../../../docs/src/operate/backups.md");
const MEMBERS: &str = include_str!("../../../docs/src/operate/members.md");

#[test]
fn the_steps_for_a_lost_data_directory_work() {
    with_cluster(1, |cluster| {
        let stored = Stored::in_cluster(cluster, 3);
        // Node 1 has served the requests that the quota and the usage count.
        let old = cluster.node(1).id();
        cluster.node_mut(1).kill();
        fs::remove_dir_all(cluster.node(1).data_dir()).expect("the data directory");
        cluster.wait_other_leader(2, old);
        let [create, join] = Section::of(RECOVERY, "A node's data directory is lost").commands();
        let created = create.at(cluster.node(2)).expecting(0);
        assert!(created.stdout.contains("troop start --join"), "{created:?}");
        start(cluster, 1, &join, 2);
        cluster.node_mut(1).wait_healthy();
        cluster.wait_removed(2, old);
        cluster.wait_voters(2, 3);
        stored.assert_kept(cluster.node(1), &[]);
    });
}

#[test]
fn the_steps_for_new_addresses_work() {
    with_cluster(3, |cluster| {
        let commands = Section::of(TROUBLESHOOTING, "All nodes have new addresses").all_commands();
        for n in 1..=3 {
            cluster.node_mut(n).stop();
        }
        cluster.node_mut(1).start();
        for n in [2, 3] {
            let address = troop_tests::ports::free().to_string();
            cluster.node_mut(n).set("peer_listen", &address);
            start(cluster, n, &commands[0], 1);
        }
        for n in 1..=3 {
            cluster.node_mut(n).wait_healthy();
        }
    });
}

#[test]
fn the_steps_for_a_lost_majority_work() {
    with_cluster(1, |cluster| {
        let stored = Stored::in_cluster(cluster, 3);
        for n in [1, 3] {
            cluster.node_mut(n).kill();
            cluster.exclude(n);
        }
        let [export, stop, recover, again, create] = Section::of(RECOVERY, "The quorum is lost").commands();
        export.at(cluster.node(2)).expecting(0);
        let saved = fs::read_to_string(cluster.node(2).data_dir().join("kong.yml")).expect("the export");
        assert!(saved.contains("name: metered"), "{saved}");
        stop.at(cluster.node(2)).expecting(0);
        cluster.node_mut(2).wait_exit();
        assert_eq!(recover.words(), ["recover", "--yes"]);
        let said = cluster.node(2).recover().expecting(0).stdout;
        for loss in ["Later changes are lost", "usage", "roll-outs are aborted"] {
            assert!(said.contains(loss), "{loss}: {said}");
        }
        start(cluster, 2, &again, 2);
        cluster.node_mut(2).wait_healthy();
        create.at(cluster.node(2)).expecting(0);
        stored.assert_kept(cluster.node(2), &[]);
        let joined = [cluster.join("voter"), cluster.join("voter")];
        cluster.wait_voters(2, 3);
        for n in joined {
            cluster.node_mut(n).wait_healthy();
            stored.assert_kept(cluster.node(n), &[]);
        }
    });
}

#[test]
fn the_diagnostic_commands_work() {
    with_cluster(1, |cluster| {
        let node = cluster.node(1);
        let first_steps = Section::of(TROUBLESHOOTING, "Troubleshooting").all_commands();
        assert!(!first_steps.is_empty());
        for command in first_steps {
            command.at(node).expecting(0);
        }
        let look = &Section::of(TROUBLESHOOTING, "A disk is nearly full").all_commands()[0];
        look.at(node).expecting(0);
        let result = &Section::of(TROUBLESHOOTING, "The outcome of a change is unknown").all_commands()[0];
        let id = *result.words().last().expect("an id");
        result.with(id, "0000").at(node).expecting(1);
    });
}

#[test]
fn the_steps_for_the_loss_of_all_nodes_work() {
    let mut backup = Backup::of_a_full_node();
    let lost = &mut backup.node;
    lost.kill();
    fs::remove_dir_all(lost.data_dir()).expect("the data directory");
    let [list, restore, start, create] = Section::of(RECOVERY, "All nodes are lost").commands();
    let listed = list.with_settings_of(lost).expecting(0);
    assert!(listed.stdout.contains(&backup.name), "{listed:?}");
    let restored = restore.with("NAME", &backup.name).with_settings_of(lost);
    assert_announces_losses(&restored.expecting(0).stdout);
    assert_eq!(start.words(), ["start"]);
    lost.start();
    lost.wait_healthy();
    create.at(lost).expecting(0);
    backup.stored.assert_kept(lost, &[Part::JoinTokens]);
}

#[test]
fn the_steps_for_a_manual_snapshot_and_its_restore_work() {
    let mut node = Node::single(&[]);
    let mut stored = Stored::in_node(&mut node);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = path_in(&directory, "monday.snapshot");
    let [add, save] = Section::of(BACKUPS, "Manual snapshots").commands();
    add.at(&node).expecting(0);
    stored.record(&node);
    save.with("monday.snapshot", &file).at(&node).expecting(0);
    let [stop, restore, start, show] = Section::of(BACKUPS, "Restore into a new cluster").commands();
    stop.at(&node).expecting(0);
    node.wait_exit();
    fs::remove_dir_all(node.data_dir()).expect("the data directory");
    let restored = restore.with("monday.snapshot", &file).with_settings_of(&node);
    assert_announces_losses(&restored.expecting(0).stdout);
    assert_eq!(start.words(), ["start", "--detach"]);
    node.start();
    node.wait_healthy();
    show.at(&node).expecting(0);
    stored.assert_kept(&node, &[Part::JoinTokens]);
}

#[test]
fn the_steps_for_a_wrong_change_work() {
    let backup = Backup::of_a_full_node();
    let node = &backup.node;
    let key = node.admin().get("/key-auths/anna").expecting(200).json();
    let key = key["id"].as_str().expect("an id");
    node.admin().delete(&format!("/key-auths/{key}")).expecting(204);
    node.admin().delete("/routes/metered").expecting(204);
    let file = path_in(&backup.directory, "before");
    let steps = Section::of(RECOVERY, "A wrong change has to be undone").commands();
    let [fetch, diff, apply] =
        steps.map(|step| step.with("NAME", &backup.name).with("before.snapshot", &file));
    fetch.with_settings_of(node).expecting(0);
    diff.at(node).expecting(2);
    apply.at(node).expecting(0);
    backup.stored.assert_kept(node, &[]);
}

#[test]
fn the_steps_for_lost_volumes_in_kubernetes_work() {
    let backup = Backup::of_a_full_node();
    let file = path_in(&backup.directory, "fetched");
    let fetch = [backup.name.as_str(), &file];
    backup
        .node
        .run_with_settings("snapshot fetch", &fetch)
        .expecting(0);
    let new = Node::single(&[]);
    let apply = Section::of(RECOVERY, "In Kubernetes").mentioned("snapshot apply");
    let apply = apply.with("FILE", &file);
    let refused = apply.at(&new).expecting(1).stderr;
    assert!(refused.contains("stamp"), "{refused}");
    let code = backup
        .node
        .admin()
        .get("/troop/plugins/stamp")
        .expecting(200)
        .json();
    let upload = json!({"files": code["files"]});
    new.admin().put("/troop/plugins/stamp", &upload).expecting(201);
    let said = apply.at(&new).expecting(0).stderr;
    let losses = [
        (Part::History, "history"),
        (Part::AdminTokens, "Admin tokens"),
        (Part::JoinTokens, "join tokens"),
        (Part::Roles, "roles"),
        (Part::UploadedPlugins, "uploaded plugins"),
        (Part::OAuthTokens, "OAuth 2.0 tokens"),
    ];
    for (_, words) in losses {
        assert!(said.contains(words), "{words}: {said}");
    }
    backup.stored.assert_kept(&new, &losses.map(|(part, _)| part));
}

#[test]
fn the_steps_for_damaged_data_work() {
    let mut damaged = Node::single(&[]);
    let stored = Stored::in_node(&mut damaged);
    damaged.kill();
    // The log cannot be opened without this file.
    fs::write(damaged.data_dir().join("raft/CURRENT"), "damaged").expect("a file of the log");
    damaged.start_refused();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = path_in(&directory, "saved");
    let steps = Section::of(RECOVERY, "A node's data is damaged").commands();
    let [salvage, restore, start] = steps.map(|step| step.with("saved.snapshot", &file));
    salvage.with_settings_of(&damaged).expecting(0);
    // The directory NEW of the page is that of this node.
    let mut new = Node::new("new", &[]);
    assert_eq!(
        restore.words()[..],
        ["snapshot", "restore", &file, "--data-dir", "NEW"]
    );
    let restored = new.run_with_settings("snapshot restore", &[&file]);
    assert_announces_losses(&restored.expecting(0).stdout);
    assert_eq!(start.words(), ["start", "--data-dir", "NEW"]);
    new.start();
    new.wait_healthy();
    stored.assert_kept(&new, &[Part::JoinTokens]);
}

#[test]
fn the_steps_for_a_remaining_edge_work() {
    with_cluster(1, |cluster| {
        let stored = Stored::in_cluster(cluster, 1);
        let edge = cluster.join("edge");
        cluster.node_mut(edge).wait_healthy();
        cluster.wait_same_state();
        cluster.node_mut(1).kill();
        cluster.node_mut(edge).stop();
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = path_in(&directory, "edge");
        let salvage = Section::of(RECOVERY, "Edges after a recovery").mentioned("snapshot salvage");
        let salvaged = salvage.with("FILE", &file).with_settings_of(cluster.node(edge));
        let said = salvaged.expecting(0).stdout;
        assert!(said.contains("has no usage"), "{said}");
        let mut new = Node::new("new", &[]);
        let restored = new.run_with_settings("snapshot restore", &[&file]);
        assert_announces_losses(&restored.expecting(0).stdout);
        new.start();
        new.wait_healthy();
        stored.assert_kept(&new, &[Part::JoinTokens, Part::Usage]);
        let applied = Node::single(&[]);
        let code = new.admin().get("/troop/plugins/stamp").expecting(200).json();
        let upload = json!({"files": code["files"]});
        applied
            .admin()
            .put("/troop/plugins/stamp", &upload)
            .expecting(201);
        applied.run_command(&["snapshot", "apply", &file]).expecting(0);
        // The snapshot lacks the members' usage of all earlier times, so even the report of a past month has a gap.
        for node in [&new, &applied] {
            let report = node.run_command(&["usage", "--fail-on-gaps", "--month", "2020-01"]);
            let said = report.expecting(13).stderr;
            assert!(said.contains("requests that its snapshot lacks"), "{said}");
        }
    });
}

#[test]
fn the_steps_to_replace_a_member_work() {
    with_cluster(1, |cluster| {
        let stored = Stored::in_cluster(cluster, 3);
        let new = cluster.join("learner");
        cluster.node_mut(new).wait_healthy();
        let replace = Section::of(MEMBERS, "Change who votes").mentioned("node replace");
        let replace = replace.with("OLD", cluster.node(1).name());
        let replace = replace.with("NEW", cluster.node(new).name());
        let said = replace.at_whole_cluster(cluster.node(2)).expecting(0).stderr;
        for loss in ["cannot start again with its data", "usage"] {
            assert!(said.contains(loss), "{loss}: {said}");
        }
        cluster.wait_left(1);
        cluster.wait_voters(new, 3);
        stored.assert_kept(cluster.node(new), &[]);
    });
}

/// A node that has everything, and has made a backup.
struct Backup {
    node: Node,
    stored: Stored,
    name: String,
    directory: TempDir,
}

impl Backup {
    fn of_a_full_node() -> Backup {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let target = path_in(&directory, "backups");
        let mut node = Node::single(&[("backup_target", &target), ("backup_schedule", "0")]);
        let stored = Stored::in_node(&mut node);
        let made = node.run_command(&["snapshot", "backup", "--output", "json"]);
        let name = made.expecting(0).json()["name"]
            .as_str()
            .expect("a name")
            .to_owned();
        Backup {
            node,
            stored,
            name,
            directory,
        }
    }
}

fn path_in(directory: &TempDir, name: &str) -> String {
    directory.path().join(name).display().to_string()
}

#[track_caller]
fn assert_announces_losses(output: &str) {
    for loss in [
        "join tokens",
        "roll-outs are aborted",
        "revoked after the snapshot",
    ] {
        assert!(output.contains(loss), "{loss}: {output}");
    }
}

/// Starts a node with the flags of a `start` command on the page.
fn start(cluster: &mut Cluster, n: usize, command: &Command, host: usize) {
    let address = cluster.node(host).addresses().peer.to_string();
    match command.words()[..] {
        ["start"] => {}
        ["start", "--join", "HOST:7443"] => cluster.node_mut(n).set_join_addresses(&address),
        ["start", "--join", "HOST:7443", "--token", "TOKEN"] => {
            let token = token(cluster.node(host), &json!({}));
            cluster.node_mut(n).set_join(&address, &token);
        }
        _ => panic!("unknown start command: {command:?}"),
    }
    cluster.node_mut(n).start();
}
