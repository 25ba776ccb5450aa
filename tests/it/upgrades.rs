//! Rolling upgrades from the latest release, and back.

use crate::feature_levels::wait_for_level;
use serde_json::{Value, json};
use std::{path::PathBuf, thread, time::Duration};
use troop_tests::{
    background::while_repeating,
    cluster::{Cluster, with_cluster_and, with_cluster_of},
    deadline::{DEADLINE, eventually},
    load::LoadGenerator,
    node::Node,
    origin::Origin,
    permits::ProcessPermits,
    program::{self, Finished},
    release,
    wire::Request,
};

/// Restarts a node with another version. Every node must accept changes before the next one is restarted.
#[track_caller]
fn restart_with(cluster: &mut Cluster, n: usize, release: Option<PathBuf>) {
    let word = if release.is_some() { "back" } else { "up" };
    assert_eq!(cluster.node_mut(n).stop(), Some(0), "{}", cluster.node(n).log());
    let node = cluster.node_mut(n);
    node.set_program(release);
    node.start();
    node.wait_healthy();
    for here in cluster.numbers() {
        let path = format!("/services/{word}-{n}-{here}?wait=all");
        let written = cluster.node(here).admin().put(&path, &json!({"host": "a.test"}));
        assert_eq!(written.expecting(200).required_header("X-Troop-Wait"), "complete");
        cluster.node(here).fetch("/echo").expecting(200);
    }
}

/// Nodes of the latest release show the stored level, so they see the migration.
#[track_caller]
fn wait_for_base_level(cluster: &Cluster) {
    for n in cluster.numbers() {
        wait_for_level(cluster.node(n), 9);
    }
}

/// Runs a command of the latest release against a node of any version.
fn run_released_command(node: &Node, arguments: &[&str]) -> Finished {
    let mut command = program::command_of(&release::latest_binary());
    command
        .args(arguments)
        .arg("--admin")
        .arg(node.addresses().admin.to_string());
    program::finish(command)
}

/// The leader last, as the guide says.
fn order(cluster: &mut Cluster) -> Vec<usize> {
    let leader = cluster.leader();
    let mut order = cluster.others(leader);
    order.push(leader);
    order
}

/// Between two requests of a client in the background.
const PACE: Duration = Duration::from_millis(100);

/// No request to the nodes other than `n` may fail during `step`.
#[track_caller]
fn with_traffic_beside(cluster: &mut Cluster, n: usize, step: impl FnOnce(&mut Cluster)) {
    let others = cluster.others(n).into_iter();
    let proxies: Vec<_> = others.map(|n| cluster.node(n).addresses().proxy).collect();
    let load = LoadGenerator::start(&proxies, "/echo", PACE);
    step(cluster);
    for (proxy, stats) in load.finish() {
        assert_eq!(stats.failed, 0, "{proxy}: {stats:?}");
    }
}

/// Voter `single` has another version than voter 2 and the third one. Leadership is transferred in both directions.
/// Then one election needs the votes of both versions, and one replaces a leader of the other version.
fn change_leaders(cluster: &mut Cluster, single: usize) {
    for (from, to) in [(single, 2), (2, single)] {
        with_traffic_beside(cluster, to, |cluster| {
            for n in [from, to] {
                cluster.make_leader(n);
                cluster.wait_writable(from, "between");
            }
            write_concurrently(cluster.node(from));
            cluster.node_mut(to).kill();
            cluster.leader();
            cluster.wait_writable(from, "between");
            cluster.start_stopped();
        });
    }
}

/// A follower sends concurrent writes to the leader in one call, which a leader of another version must cope with.
fn write_concurrently(follower: &Node) {
    let admin = follower.admin();
    let write = || {
        let name = format!("together-{}", rand::random::<u64>());
        admin
            .post("/consumers", &json!({"username": name}))
            .expecting(201);
    };
    thread::scope(|scope| (0..16).for_each(|_| drop(scope.spawn(write))));
}

/// Each node counts the requests to all nodes against a new limit, and each of them once.
fn check_shared_limit(cluster: &Cluster, origin: &Origin, name: &str) {
    // So high that no node gets there alone while it is asked.
    const LIMIT: u64 = 1_000_000;
    let (admin, path) = (cluster.node(1).admin(), format!("/{name}"));
    admin.publish(name, origin.address(), &path);
    let config = json!({"year": LIMIT, "limit_by": "service", "policy": "cluster"});
    let plugin = json!({"name": "rate-limiting", "config": config});
    admin
        .post(&format!("/services/{name}/plugins?wait=all"), &plugin)
        .expecting(201);
    let mut left = LIMIT;
    for n in cluster.numbers().repeat(2) {
        eventually(DEADLINE, &format!("node {n} has all counts of {name}"), || {
            let response = cluster.node(n).fetch(&path);
            let told = response.header("X-RateLimit-Remaining-Year");
            let told = told.ok_or_else(|| format!("{response:?}"))?;
            left -= 1;
            (told == left.to_string())
                .then_some(())
                .ok_or(format!("{told} left instead of {left}"))
        });
    }
}

/// Writes through all nodes in turn during `test`. No acknowledged write may be missing afterwards.
fn with_writes(cluster: &mut Cluster, test: impl FnOnce(&mut Cluster)) {
    let admins: Vec<_> = cluster
        .numbers()
        .iter()
        .map(|n| cluster.node(*n).admin())
        .collect();
    let (mut count, mut acknowledged) = (0_usize, Vec::new());
    let write = || {
        count += 1;
        let path = format!("/consumers/written-{count}");
        let request = Request::new("PUT", &path).json(&json!({"tags": ["written"]}));
        let response = admins[count % admins.len()].try_send(&request);
        if response.is_ok_and(|response| response.status == 200) {
            acknowledged.push(path);
        }
        thread::sleep(PACE);
    };
    while_repeating([write], || test(cluster));
    assert!(!acknowledged.is_empty());
    cluster.wait_same_state();
    for path in acknowledged {
        admins[0].get(&path).expecting(200);
    }
}

#[test]
#[ignore = "needs the latest release"]
fn a_rolling_upgrade_and_the_way_back_keep_every_change() {
    let origin = Origin::start("origin");
    with_cluster_of(release::latest_binary(), 3, |cluster| {
        let edge = cluster.join("edge");
        cluster.node_mut(edge).wait_healthy();
        let admin = cluster.node(1).admin();
        admin.publish("echo", origin.address(), "/echo");
        let role = ["admin-role", "set", "a", "--tag", "a", "--host", "unused.test"];
        cluster.node(1).run_when_members_respond(&role).expecting(0);
        admin
            .post("/consumer_groups", &json!({"name": "gold"}))
            .expecting(201);
        wait_for_level(cluster.node(1), 4);
        with_writes(cluster, |cluster| {
            for (word, release) in [("up", None), ("back", Some(release::latest_binary()))] {
                // With the voter that is then the only one of its version.
                for (n, single) in [(1, Some(1)), (edge, None), (2, Some(3)), (3, None)] {
                    with_traffic_beside(cluster, n, |cluster| restart_with(cluster, n, release.clone()));
                    wait_for_base_level(cluster);
                    if let Some(single) = single {
                        change_leaders(cluster, single);
                    }
                    check_shared_limit(cluster, &origin, &format!("limited-{word}-{n}"));
                }
            }
        });
        // For each restart, one for each node and one with a limit; `echo` and `between`.
        let services = admin.get("/services").expecting(200).json();
        assert_eq!(services["data"].as_array().map(Vec::len), Some(8 * (4 + 1) + 2));
        admin.get("/consumer_groups/gold").expecting(200);
    });
}

#[test]
#[ignore = "needs the latest release"]
fn a_cluster_that_is_held_at_level_1_is_upgraded_under_traffic_and_goes_back() {
    upgrade_from_level(1, |node| {
        run_released_command(node, &["downgrade"]).expecting(0);
    });
}

#[test]
#[ignore = "needs the latest release"]
fn a_cluster_at_level_3_is_upgraded_under_traffic_and_goes_back() {
    upgrade_from_level(3, |_| {});
}

#[test]
#[ignore = "needs the latest release"]
fn a_cluster_at_level_7_is_upgraded_under_traffic_and_goes_back() {
    upgrade_from_level(7, |node| {
        node.admin()
            .create("/caller-blocks", &json!({"address": "203.0.113.7"}));
    });
}

/// `prepare` brings a new cluster of the latest release to `level`.
fn upgrade_from_level(level: u64, prepare: fn(&Node)) {
    let origin = Origin::start("origin");
    with_cluster_of(release::latest_binary(), 3, |cluster| {
        cluster.node(1).admin().publish("echo", origin.address(), "/echo");
        prepare(cluster.node(1));
        wait_for_level(cluster.node(1), level);
        with_writes(cluster, |cluster| {
            for (word, release) in [("up", None), ("back", Some(release::latest_binary()))] {
                for n in order(cluster) {
                    with_traffic_beside(cluster, n, |cluster| restart_with(cluster, n, release.clone()));
                    wait_for_base_level(cluster);
                    check_shared_limit(cluster, &origin, &format!("limited-{word}-{n}"));
                    check_that_the_level_stays(cluster, n);
                }
            }
        });
    });
}

/// Tries at every node what makes the latest release lower the level: deleting the last entity or role that needs it, and a
/// downgrade. The nodes must also agree on a field of the base level that node `n` writes.
fn check_that_the_level_stays(cluster: &Cluster, n: usize) {
    let route = json!({"paths": ["/exempt"], "access_log": "off"});
    for other in cluster.numbers() {
        let (node, admin) = (cluster.node(other), cluster.node(other).admin());
        cluster
            .node(n)
            .admin()
            .put("/routes/exempt?wait=all", &route)
            .expecting(200);
        assert_eq!(admin.get("/routes/exempt").json()["access_log"], "off");
        admin.delete("/routes/exempt?wait=all").expecting(204);
        let role = json!({"tags": ["a"], "hosts": ["unused.test"]});
        admin.put("/troop/admin-roles/a?wait=all", &role).expecting(200);
        admin.delete("/troop/admin-roles/a?wait=all").expecting(204);
        for level in ["1", "4", "8"] {
            let refused = run_released_command(node, &["downgrade", "--level", level]);
            assert_ne!(refused.code, Some(0), "{refused:?}");
        }
        assert_eq!(admin.status().expect("a status")["feature_level"], 9);
    }
}

#[test]
#[ignore = "needs the latest release"]
fn the_released_command_keeps_the_fingerprint_of_a_secret_that_it_hashes() {
    let node = Node::single(&[]);
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().to_str().expect("a path");
    for is_hashed in [false, true] {
        let application =
            json!({"name": "a", "client_id": "a", "client_secret": "s", "hash_secret": is_hashed});
        let consumer = json!({"username": "ann", "oauth2_credentials": [application]});
        let document = json!({"_format_version": "3.0", "consumers": [consumer]});
        std::fs::write(path, document.to_string()).expect("a written file");
        run_released_command(&node, &["config", "apply", path, "--yes"]).expecting(0);
    }
    let export = node.run_command(&["config", "export"]).expecting(0).stdout;
    assert!(export.contains("kept_fingerprint"), "{export}");
    run_released_command(&node, &["config", "export", "-o", path]).expecting(0);
    run_released_command(&node, &["config", "diff", path]).expecting(0);
}

/// The command of each release finds no difference to its own export, and can create the entities again from it.
fn check_exports_apply(node: &Node) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().to_str().expect("a path");
    for run in [run_released_command, |node: &Node, words: &[&str]| {
        node.run_command(words)
    }] {
        run(node, &["config", "export", "-o", path]).expecting(0);
        run(node, &["config", "diff", path]).expecting(0);
        let before = node.admin().get("/key-auths/c0").expecting(200).json();
        node.admin().delete("/consumers/c0/key-auth/c0").expecting(204);
        run(node, &["config", "apply", path, "--yes"]).expecting(0);
        let after = node.admin().get("/key-auths/c0").expecting(200).json();
        assert_eq!(
            (&after["is_replaced"], &after["tags"]),
            (&before["is_replaced"], &before["tags"])
        );
    }
}

#[test]
#[ignore = "needs the latest release"]
fn a_key_stays_replaced_for_both_releases_through_an_upgrade_and_the_way_back() {
    let origin = Origin::start("origin");
    with_cluster_of(release::latest_binary(), 3, |cluster| {
        cluster.node(1).admin().publish("echo", origin.address(), "/echo");
        let mut replaced = Vec::new();
        let mut rotate = |cluster: &Cluster, n: usize| {
            let (admin, name) = (cluster.node(n).admin(), format!("c{}", replaced.len()));
            admin.create("/consumers", &json!({"username": name}));
            admin.create(&format!("/consumers/{name}/key-auth"), &json!({"key": name}));
            let rotation = format!("/consumers/{name}/key-rotations?wait=all");
            admin.post(&rotation, &json!({"overlap": 3_600})).expecting(201);
            replaced.push(format!("/key-auths/{name}"));
            replaced.clone()
        };
        let check = |node: &Node, keys: &[String], expected: Value| {
            for key in keys {
                let key = node.admin().get(key).expecting(200).json();
                assert_eq!(json!([key["is_replaced"], key["tags"]]), expected);
            }
        };
        let (as_field, as_tag) = (json!([true, null]), json!([null, ["troop-replaced"]]));

        rotate(cluster, 1);
        restart_with(cluster, 1, None);
        let keys = rotate(cluster, 1);
        check(cluster.node(1), &keys, as_field.clone());
        check(cluster.node(2), &keys, as_tag.clone());
        check_exports_apply(cluster.node(1));
        check_exports_apply(cluster.node(2));
        let refused = cluster.node(2).run_command(&["downgrade"]).expecting(1);
        assert!(refused.stderr.contains("an upgraded node"), "{refused:?}");

        restart_with(cluster, 2, None);
        restart_with(cluster, 3, None);
        let keys = rotate(cluster, 2);
        wait_for_level(cluster.node(3), 10);
        check(cluster.node(3), &keys, as_field);
        check_exports_apply(cluster.node(3));

        cluster.node(1).run_command(&["downgrade"]).expecting(0);
        let keys = rotate(cluster, 3);
        for n in order(cluster) {
            restart_with(cluster, n, Some(release::latest_binary()));
            check(cluster.node(n), &keys, as_tag.clone());
        }
    });
}

#[test]
#[ignore = "needs the latest release"]
fn an_edge_that_is_upgraded_first_raises_the_level_and_a_newer_field_waits_for_the_last_node() {
    with_cluster_of(release::latest_binary(), 1, |cluster| {
        let edge = cluster.join("edge");
        cluster.node_mut(edge).wait_healthy();
        wait_for_level(cluster.node(1), 3);
        let route = json!({"paths": ["/a"], "allow_ambiguous_paths": true});
        for (n, status) in [(edge, 409), (1, 200)] {
            assert_eq!(cluster.node_mut(n).stop(), Some(0));
            cluster.node_mut(n).set_program(None);
            cluster.start_stopped();
            wait_for_base_level(cluster);
            eventually(DEADLINE, "the edge knows the version of the voter", || {
                let written = cluster.node(edge).admin().put("/routes/a", &route);
                (written.status == status).then_some(()).ok_or(written.text())
            });
        }
    });
}

#[test]
#[ignore = "needs the latest release"]
fn an_upgraded_node_serves_without_a_quorum_and_raises_the_level_while_a_voter_is_down() {
    let origin = Origin::start("origin");
    with_cluster_of(release::latest_binary(), 3, |cluster| {
        cluster.node(1).admin().publish("echo", origin.address(), "/echo");
        cluster.wait_same_state();
        (1..=3).for_each(|n| _ = cluster.node_mut(n).stop());
        let upgraded = cluster.node_mut(1);
        upgraded.set_program(None);
        upgraded.start();
        upgraded.wait_answering();
        upgraded.fetch("/echo").expecting(200);
        cluster.node_mut(2).start();
        cluster.node_mut(2).wait_answering();
        wait_for_level(cluster.node(2), 9);
        cluster.start_stopped();
        wait_for_base_level(cluster);
    });
}

#[test]
#[ignore = "needs the latest release"]
fn a_rollout_of_the_latest_release_ends_under_a_new_leader_which_counts_all_nodes() {
    let origins = ["first", "second"].map(Origin::start);
    with_cluster_of(release::latest_binary(), 3, |cluster| {
        cluster
            .node(1)
            .admin()
            .publish("echo", origins[0].address(), "/echo");
        restart_with(cluster, 3, None);
        cluster.make_leader(1);
        let proxies: Vec<_> = [1, 2]
            .iter()
            .map(|n| cluster.node(*n).addresses().proxy)
            .collect();
        let load = LoadGenerator::start(&proxies, "/echo", PACE / 4);
        // A leader that has seen no traffic yet may choose node 3 for the stage, which gets no requests.
        eventually(
            DEADLINE,
            "the leader has counted the requests of both nodes",
            || {
                let report = cluster.node(1).admin().get("/troop/traffic/routes").json();
                (report["total"]["requests"].as_u64() >= Some(300))
                    .then_some(())
                    .ok_or(report)
            },
        );
        let (admin, port) = (cluster.node(3).admin(), origins[1].address().port());
        let guard = eventually(3 * DEADLINE, "a roll-out passes", || {
            cluster.make_leader(1);
            let begun = cluster
                .node(1)
                .admin()
                .patch("/services/echo?rollout=5s", &json!({"port": port}));
            let path = format!(
                "/troop/guards/{}",
                begun.expecting(202).required_header("X-Troop-Guard")
            );
            let wait_for = |what: &str, holds: fn(&Value) -> bool| {
                eventually(DEADLINE, what, || {
                    let guard = admin.get(&path).json();
                    holds(&guard).then(|| guard.clone()).ok_or(guard)
                })
            };
            wait_for("the older leader begins a stage", |guard| {
                guard["rollout"]["stages"][0].is_object() || guard["state"] != "pending"
            });
            cluster.make_leader(3);
            // A stall of a busy machine may abort it.
            let guard = wait_for("the roll-out ends", |guard| guard["state"] != "pending");
            (guard["state"] != "undone").then(|| guard.clone()).ok_or(guard)
        });
        assert!(
            !guard["reason"].to_string().contains("earlier release"),
            "{guard}"
        );
        assert_eq!(admin.get("/services/echo").json()["port"], port);
        assert!(load.finish().into_iter().all(|(_, stats)| stats.failed == 0));
    });
}

#[test]
#[ignore = "needs the latest release"]
fn voters_are_replaced_in_the_middle_of_an_upgrade_whichever_version_leads() {
    with_cluster_of(release::latest_binary(), 3, |cluster| {
        let upgraded = cluster.node_mut(1);
        upgraded.stop();
        upgraded.set_program(None);
        upgraded.start();
        upgraded.wait_healthy();
        for (leader, old) in [(1, 3), (2, 1)] {
            let new = cluster.join("learner");
            cluster.wait_same_state();
            cluster.make_leader(leader);
            let ids = [old, new].map(|n| cluster.node(n).id());
            let [old_id, new_id] = ids.map(|id| id.to_string());
            let command = ["node", "replace", &old_id, &new_id];
            cluster.node(2).run_when_members_respond(&command).expecting(0);
            cluster.wait_left(old);
            for n in cluster.numbers() {
                cluster.wait_removed(n, ids[0]);
                cluster.wait_voters(n, 3);
            }
        }
    });
}

#[test]
#[ignore = "needs the latest release"]
fn the_latest_release_takes_over_an_encrypted_cluster_with_an_edge() {
    let origin = Origin::start("origin");
    with_cluster_and(1, &[release::data::ENCRYPTION_KEY], |cluster| {
        let edge = cluster.join("edge");
        cluster.node(1).admin().publish("echo", origin.address(), "/echo");
        // So each version is once the edge of the other.
        for (step, (n, is_latest)) in [(edge, true), (1, true), (edge, false)].into_iter().enumerate() {
            assert_eq!(cluster.node_mut(n).stop(), Some(0));
            cluster
                .node_mut(n)
                .set_program(is_latest.then(release::latest_binary));
            cluster.start_stopped();
            let consumer = json!({"username": format!("step-{step}")});
            cluster
                .node(1)
                .admin()
                .post("/consumers", &consumer)
                .expecting(201);
            cluster.wait_same_state();
            cluster.node(edge).fetch("/echo").expecting(200);
        }
    });
}

#[test]
fn the_data_of_the_first_release_is_migrated_to_the_base_level() {
    let _permits = ProcessPermits::take(1);
    let mut node = Node::new("released", &[]);
    release::data::unpack(&release::folder("4d2ff84").join("plain.tar.gz"), &node);
    node.start();
    node.wait_healthy();
    eventually(DEADLINE, "the node migrates its data", || {
        let log = node.log();
        log.contains("uses this feature level from now on")
            .then_some(())
            .ok_or(log)
    });
    wait_for_level(&node, 9);
}
