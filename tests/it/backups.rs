//! Snapshots of running clusters, new clusters from them, and backups by schedule.

use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};
use tempfile::TempDir;
use troop_tests::{
    cluster::{token, with_cluster, with_cluster_and},
    deadline::{DEADLINE, eventually},
    node::{Node, inventory},
    origin::Origin,
    permits::ProcessPermits,
    program,
    s3::{ACCESS_KEY, BUCKET, S3Server, SECRET_KEY},
    shifted_clock::ShiftedClock,
};

/// A small one of a cluster with the default `router_flavor`.
const SNAPSHOT: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../node/cluster/backup/golden/format-1.snapshot"
);

fn text(path: &Path) -> &str {
    path.to_str().expect("a plain path")
}

/// Saves a snapshot of a node.
fn save(node: &Node, dir: &TempDir, name: &str) -> PathBuf {
    let file = dir.path().join(name);
    node.run_command(&["snapshot", "save", text(&file)]).expecting(0);
    file
}

/// A stopped node with an empty data directory and this snapshot restored into it.
fn restored(snapshot: &str, settings: &[(&str, &str)]) -> Node {
    let node = Node::new("restored", settings);
    let done = node
        .run_with_settings("snapshot restore", &[snapshot])
        .expecting(0);
    assert!(done.stdout.contains("holds a new cluster"), "{done:?}");
    node
}

#[test]
fn a_snapshot_of_any_node_becomes_a_new_cluster_with_the_same_state() {
    let origin = Origin::start("origin");
    let dir = TempDir::new().expect("a temporary directory");
    with_cluster(3, |cluster| {
        cluster.node(1).admin().publish("echo", origin.address(), "/echo");
        let follower = cluster.leader() % 3 + 1;
        let file = save(cluster.node(follower), &dir, "a.snapshot");
        let mode = fs::metadata(&file).expect("the file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "a snapshot has secrets");
        let report = program::run(&["snapshot", "inspect", text(&file), "--output", "json"]).expecting(0);
        assert_eq!(report.json()["records"]["services"], 1, "{report:?}");

        let mut first = restored(text(&file), &[]);
        first.start();
        first.wait_healthy();
        first.fetch("/echo").expecting(200);
        let status = first.admin().status().expect("a status");
        assert_eq!(status["members"].as_array().map(Vec::len), Some(1), "{status}");
        let revision = first.admin().publish("more", origin.address(), "/more");
        assert!(revision > 1_000_000, "no revision means two states: {revision}");

        // Members and tokens of the old cluster are strangers; a token of the new one works.
        let old_token = token(cluster.node(1), &json!({}));
        let mut second = Node::new("second", &[]);
        second.set_join(&first.addresses().peer.to_string(), &old_token);
        second.start_refused();
        second.set_join(&first.addresses().peer.to_string(), &token(&first, &json!({})));
        second.start();
        second.wait_healthy();
        second.fetch("/more").expecting(200);
        second.fetch("/echo").expecting(200);
        // It survives a restart of both.
        for node in [&mut first, &mut second] {
            node.kill();
            node.start();
        }
        first.wait_healthy();
        second.wait_healthy();
        first.fetch("/more").expecting(200);
    });
}

#[test]
fn a_snapshot_is_taken_while_clients_write_and_without_a_quorum() {
    let dir = TempDir::new().expect("a temporary directory");
    with_cluster(3, |cluster| {
        let admin = cluster.node(1).admin();
        let writer = std::thread::spawn(move || {
            for at in 0..200 {
                let service = json!({"name": format!("s{at}"), "host": "a.test"});
                admin.post("/services", &service).expecting(201);
            }
        });
        let mut counts = Vec::new();
        for at in 0..5 {
            let file = save(cluster.node(at % 3 + 1), &dir, &format!("{at}.snapshot"));
            let report = program::run(&["snapshot", "inspect", text(&file), "--output", "json"]).expecting(0);
            let report = report.json();
            counts.push((
                report["revision"].as_u64(),
                report["records"]["services"].as_u64(),
            ));
        }
        writer.join().expect("every write succeeds");
        assert!(counts.is_sorted(), "later snapshots have more: {counts:?}");
        for n in [2, 3] {
            cluster.node_mut(n).kill();
        }
        let file = dir.path().join("alone.snapshot");
        let saved = cluster
            .node(1)
            .run_command(&["snapshot", "save", text(&file), "--local"]);
        saved.expecting(0);
        let report = program::run(&["snapshot", "inspect", text(&file), "--output", "json"]).expecting(0);
        assert_eq!(report.json()["records"]["services"], 200);
    });
}

#[test]
fn a_snapshot_is_applied_to_a_running_cluster_as_one_change() {
    let dir = TempDir::new().expect("a temporary directory");
    with_cluster(3, |cluster| {
        let admin = cluster.node(1).admin();
        for name in ["kept", "deleted", "changed"] {
            admin
                .post("/services?wait=all", &json!({"name": name, "host": "a.test"}))
                .expecting(201);
        }
        let before = save(cluster.node(1), &dir, "before.snapshot");
        admin.delete("/services/deleted").expecting(204);
        admin
            .patch("/services/changed", &json!({"host": "b.test"}))
            .expecting(200);
        admin
            .post("/services?wait=all", &json!({"name": "added", "host": "a.test"}))
            .expecting(201);
        let after = save(cluster.node(2), &dir, "after.snapshot");

        let (before, after) = (text(&before), text(&after));
        let changes = "1 to create, 1 to update, 1 to delete";
        let offline = program::run(&["snapshot", "diff", before, after]).expecting(2);
        assert!(offline.stdout.contains(changes), "{offline:?}");
        assert!(
            offline.stdout.contains("host: \"a.test\" -> \"b.test\""),
            "{offline:?}"
        );
        let online = cluster
            .node(3)
            .run_command(&["snapshot", "diff", before])
            .expecting(2);
        assert_eq!(online.stdout, offline.stdout);
        program::run(&["snapshot", "diff", after, after]).expecting(0);

        let unchanged = admin.digest().expect("a digest");
        let node = cluster.node(3);
        let dry = node
            .run_command(&["snapshot", "apply", before, "--dry-run"])
            .expecting(0);
        assert!(dry.stdout.contains(changes), "{dry:?}");
        assert_eq!(admin.digest().expect("a digest"), unchanged);
        let applied = node
            .run_command(&["snapshot", "apply", before, "--output", "json"])
            .expecting(0);
        let applied = applied.json();
        assert_eq!(
            (&applied["create"], &applied["update"], &applied["delete"]),
            (&json!(1), &json!(1), &json!(1))
        );
        node.admin().get("/services/deleted").expecting(200);
        node.admin().get("/services/added").expecting(404);
        let changed = node.admin().get("/services/changed").expecting(200).json();
        assert_eq!(changed["host"], "a.test");
        node.run_command(&["snapshot", "diff", before]).expecting(0);
    });
}

#[test]
fn a_damaged_snapshot_and_a_used_directory_change_nothing() {
    let dir = TempDir::new().expect("a temporary directory");
    let mut node = Node::single(&[]);
    node.admin()
        .post("/services", &json!({"name": "a", "host": "a.test"}))
        .expecting(201);
    let file = save(&node, &dir, "a.snapshot");
    node.stop();
    let before = inventory(&node.data_dir());
    let used = node
        .run_with_settings("snapshot restore", &[text(&file)])
        .expecting(1);
    assert!(
        used.stderr.contains("is not empty") && used.stderr.contains("snapshot apply"),
        "{used:?}"
    );
    assert!(
        inventory(&node.data_dir()) == before,
        "the data directory was changed"
    );

    let mut bytes = fs::read(&file).expect("the file");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&file, bytes).expect("the file");
    program::run(&["snapshot", "verify", text(&file)]).expecting(1);
    let empty = Node::new("empty", &[]);
    let refused = empty
        .run_with_settings("snapshot restore", &[text(&file)])
        .expecting(1);
    assert!(refused.stderr.contains("damaged"), "{refused:?}");
    assert!(!empty.data_dir().join("STATE").exists(), "something was restored");

    // An interrupted restore has written no identity yet.
    fs::remove_dir_all(node.data_dir().join("identity")).expect("the identity");
    let refused = node.start_refused();
    assert!(refused.stderr.contains("no identity"), "{refused:?}");
}

#[test]
fn a_restore_says_why_it_cannot_read_a_file_and_which_flavor_its_routes_need() {
    let node = Node::new("restored", &[("router_flavor", "expressions")]);
    let restore = |file: &str| node.run_with_settings("snapshot restore", &[file]);
    let refused = restore(&format!("{SNAPSHOT}/inside")).expecting(1);
    assert!(refused.stderr.contains("Not a directory"), "{refused:?}");
    let done = restore(SNAPSHOT).expecting(0);
    let advice = "had router_flavor = traditional_compatible";
    assert!(done.stdout.contains(advice), "{done:?}");
}

#[test]
fn a_damaged_store_names_the_way_out_and_the_way_works() {
    let dir = TempDir::new().expect("a temporary directory");
    let mut node = Node::single(&[]);
    node.admin()
        .post("/services", &json!({"name": "saved", "host": "a.test"}))
        .expecting(201);
    node.stop();
    let raft = node.data_dir().join("raft");
    let files = fs::read_dir(&raft).expect("the log").flatten();
    for file in files.filter(|file| file.file_name().to_string_lossy().starts_with("MANIFEST")) {
        fs::write(file.path(), b"damaged").expect("a file of the log");
    }
    let refused = node.start_refused();
    for part in [
        "is damaged",
        "neither repaired nor discarded",
        "troop node remove",
        "snapshot restore",
        "snapshot salvage",
    ] {
        assert!(refused.stderr.contains(part), "{part}: {refused:?}");
    }
    let file = dir.path().join("saved.snapshot");
    let saved = node
        .run_with_settings("snapshot salvage", &[text(&file)])
        .expecting(0);
    assert!(saved.stdout.contains("has the state of revision"), "{saved:?}");
    let mut again = restored(text(&file), &[]);
    again.start();
    again.wait_healthy();
    again.admin().get("/services/saved").expecting(200);
}

fn backup_names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut names: Vec<String> = names.filter(|name| name.ends_with(".snapshot")).collect();
    names.sort();
    names
}

#[test]
fn the_leader_makes_backups_by_schedule_and_the_next_leader_goes_on() {
    let dir = TempDir::new().expect("a temporary directory");
    let backups = dir.path().join("backups");
    let settings = [
        ("backup_target", text(&backups)),
        ("backup_schedule", "1s"),
        ("backup_keep", "3"),
    ];
    with_cluster_and(3, &settings, |cluster| {
        let newer_than = |old: Option<String>| {
            eventually(
                DEADLINE,
                "there is a newer backup, and old ones are removed",
                || {
                    let names = backup_names(&backups);
                    let newest = names.last().cloned();
                    if newest > old && names.len() <= 3 {
                        Ok(newest)
                    } else {
                        Err(format!("{names:?}"))
                    }
                },
            )
        };
        let first = newer_than(None);
        newer_than(first);
        let leader = cluster.leader();
        cluster.node_mut(leader).kill();
        // The old leader may have made another one just before its end.
        let latest = backup_names(&backups).last().cloned();
        let third = newer_than(latest).expect("a name");
        let file = backups.join(&third);
        // It may be removed while it is read.
        let copy = dir.path().join("copy.snapshot");
        if fs::copy(&file, &copy).is_ok() {
            program::run(&["snapshot", "verify", text(&copy)]).expecting(0);
        }
        let other = cluster.others(leader)[0];
        eventually(DEADLINE, "the node knows of a backup", || {
            let metrics = cluster.node(other).admin().get("/metrics").expecting(200).text();
            let is_known = metrics.contains("troop_backup_last_timestamp_seconds 1");
            is_known.then_some(()).ok_or(metrics)
        });
        let listed = cluster
            .node(other)
            .run_with_settings("snapshot list", &["--output", "json"]);
        let listed = listed.expecting(0).json();
        assert!(
            listed["backups"].as_array().is_some_and(|all| !all.is_empty()),
            "{listed}"
        );
    });
}

#[test]
fn a_backup_made_without_a_quorum_is_recorded_when_there_is_one() {
    let dir = TempDir::new().expect("a temporary directory");
    let backups = dir.path().join("backups");
    let settings = [("backup_target", text(&backups)), ("backup_schedule", "0")];
    with_cluster_and(3, &settings, |cluster| {
        let leader = cluster.leader();
        let others = cluster.others(leader);
        for n in [leader, others[1]] {
            cluster.node_mut(n).kill();
        }
        let made = cluster
            .node(others[0])
            .run_command(&["snapshot", "backup"])
            .expecting(1);
        assert!(made.stderr.contains("was made, but not recorded"), "{made:?}");
        let name = backup_names(&backups).pop().expect("a backup");
        cluster.start_stopped();
        eventually(DEADLINE, "all nodes know the backup", || {
            for n in cluster.numbers() {
                let known = cluster.node(n).admin().get("/troop/backups");
                let known = known.expecting(200).json();
                if known["last"]["name"] != name.as_str() || !known["failure"].is_null() {
                    return Err(format!("node {n}: {known}"));
                }
            }
            Ok(())
        });
    });
}

#[test]
fn backups_of_a_node_with_a_nearly_full_disk_do_not_pile_up() {
    let dir = TempDir::new().expect("a temporary directory");
    let backups = dir.path().join("backups");
    let mut node = Node::single(&[
        ("backup_target", text(&backups)),
        ("backup_schedule", "1s"),
        ("backup_keep", "2"),
    ]);
    node.stop();
    // The reserve is larger than any disk. So the cluster takes no note of a new backup.
    node.set("disk_reserve", "1000000g");
    node.start();
    eventually(DEADLINE, "several backups are made", || {
        let log = node.log();
        match log.matches("was made, but not recorded").count() {
            0..5 => Err(log),
            _ => Ok(()),
        }
    });
    let names = backup_names(&backups);
    // The last one may be new.
    assert!((2..=3).contains(&names.len()), "{names:?}");
}

#[test]
fn a_node_that_doubts_its_clock_makes_its_backups_and_deletes_none() {
    const FIRST_DAY_S: u64 = 1_800_000_000;
    let dir = TempDir::new().expect("a temporary directory");
    let (backups, clock) = (dir.path().join("backups"), ShiftedClock::compile());
    let _permit = ProcessPermits::take(1);
    let mut node = Node::new(
        "alone",
        &[("backup_target", text(&backups)), ("backup_keep", "1")],
    );
    for (day, count) in [(0, 1), (3, 2), (6, 3)] {
        clock.set(&mut node, FIRST_DAY_S + day * 86_400);
        node.start();
        eventually(DEADLINE, "the backup of this day is made", || {
            let log = node.log();
            let is_made = log.contains("backup made and verified") && backup_names(&backups).len() >= count;
            is_made.then_some(()).ok_or(log)
        });
        node.stop();
        assert_eq!(backup_names(&backups).len(), count);
    }
}

#[test]
fn a_failed_backup_is_visible_and_a_bucket_restores_a_lost_cluster() {
    let server = S3Server::start();
    server.lock_objects();
    let url = server.url();
    let target = format!("s3://{BUCKET}/gateway");
    let settings = [
        ("backup_target", target.as_str()),
        ("backup_schedule", "0"),
        ("backup_s3_endpoint", &url),
        ("backup_s3_access_key", ACCESS_KEY),
        ("backup_s3_secret_key", SECRET_KEY),
    ];
    let mut node = Node::single(&settings);
    node.admin()
        .post("/services", &json!({"name": "saved", "host": "a.test"}))
        .expecting(201);

    server.damage(true);
    let failed = node.run_command(&["snapshot", "backup"]).expecting(1);
    assert!(!failed.stderr.contains(SECRET_KEY), "{failed:?}");
    assert_eq!(server.names(), [""; 0], "a backup that cannot be used stayed");
    let status = node.run_command(&["status"]).expecting(0);
    assert!(status.stdout.contains("the last backup failed"), "{status:?}");
    let metrics = node.admin().get("/metrics").expecting(200).text();
    assert!(metrics.contains("troop_backup_failures_total 1"), "{metrics}");
    assert!(node.log().contains("backup failed"), "{}", node.log());
    assert!(!node.log().contains(SECRET_KEY));

    server.damage(false);
    // It is made all the same if the client stops waiting.
    let given_up = server.stalled(|| node.run_command(&["snapshot", "backup", "--timeout", "3s"]));
    given_up.expecting(7);
    eventually(DEADLINE, "there is a backup", || match server.names().len() {
        1 => Ok(()),
        backups => Err(format!("{backups} backups\n{}", node.log())),
    });
    let made = node
        .run_command(&["snapshot", "backup", "--output", "json"])
        .expecting(0)
        .json();
    let status = node.run_command(&["status"]).expecting(0);
    assert!(!status.stdout.contains("backup failed"), "{status:?}");
    let last = node.admin().get("/troop/backups").expecting(200).json();
    assert_eq!(
        (&last["last"]["name"], &last["failure"]),
        (&made["name"], &Value::Null)
    );

    node.stop();
    drop(node);
    let _permits = ProcessPermits::take(1);
    let mut again = restored(made["name"].as_str().expect("a name"), &settings);
    again.start();
    again.wait_healthy();
    again.admin().get("/services/saved").expecting(200);
}

#[test]
fn the_key_and_the_server_of_the_settings_do_not_mix_with_those_of_a_shell() {
    let (server, dir) = (S3Server::start(), TempDir::new().expect("a directory"));
    let conf = dir.path().join("troop.conf");
    let list = |key: &str, variables: &[(&str, &str)]| {
        let url = server.url();
        let target = format!("backup_target = s3://{BUCKET}/gateway\nbackup_s3_endpoint = {url}\n{key}");
        fs::write(&conf, target).expect("a settings file");
        let mut command = program::command();
        command
            .args(["snapshot", "list", "--conf", text(&conf)])
            .envs(variables.iter().copied());
        program::finish(command)
    };
    let nobody = "http://127.0.0.1:1";
    let key = format!("backup_s3_access_key = {ACCESS_KEY}\nbackup_s3_secret_key = {SECRET_KEY}\n");
    let shell = [("AWS_SESSION_TOKEN", "other"), ("AWS_ENDPOINT_URL_S3", nobody)];
    list(&key, &shell).expecting(0);
    // Without a key anywhere, the machine is asked for one.
    let refused = list("", &[("AWS_METADATA_ENDPOINT", nobody)]).expecting(1);
    assert!(refused.stderr.contains("set backup_s3_access_key"), "{refused:?}");
}

#[test]
fn a_follower_makes_the_backups_if_the_leader_has_no_place_for_them() {
    let dir = TempDir::new().expect("a temporary directory");
    with_cluster(2, |cluster| {
        let node = cluster.node_mut(2);
        node.stop();
        node.set("backup_target", text(dir.path()));
        node.start();
        node.wait_healthy();
        eventually(DEADLINE, "a backup is made", || {
            let log = cluster.node(2).log();
            log.contains("backup made and verified").then_some(()).ok_or(log)
        });
    });
}
