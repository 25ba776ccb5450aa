//! Rolling upgrades from the earlier releases, and back.

use serde_json::{Value, json};
use std::{path::PathBuf, thread, time::Duration};
use troop_tests::{
    background::while_repeating,
    cluster::{Cluster, token, with_cluster, with_cluster_and, with_cluster_of},
    deadline::{DEADLINE, eventually},
    load::LoadGenerator,
    node::{Node, inventory},
    origin::Origin,
    permits::ProcessPermits,
    release,
    wire::Request,
};

/// A plugin with entities.
const TENANTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/lua/kong/plugins/tenants");

/// It has feature level 1.
fn first_release() -> PathBuf {
    release::binary("4d2ff84")
}

/// Restarts a node with another version. Every node must accept changes before the next one is restarted.
#[track_caller]
fn restart(cluster: &mut Cluster, n: usize, previous: bool) {
    restart_with(cluster, n, previous.then(first_release));
}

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

fn level(node: &Node) -> Value {
    node.admin().status().expect("a status")["feature_level"].clone()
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
        with_writes(cluster, |cluster| {
            for (word, release) in [("up", None), ("back", Some(release::latest_binary()))] {
                // With the voter that is then the only one of its version.
                for (n, single) in [(1, Some(1)), (edge, None), (2, Some(3)), (3, None)] {
                    with_traffic_beside(cluster, n, |cluster| restart_with(cluster, n, release.clone()));
                    assert_eq!(level(cluster.node(n)), 4);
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
fn a_rollout_of_the_latest_release_ends_under_a_new_leader_which_counts_all_nodes() {
    end_rollout_under_a_new_leader(release::latest_binary(), None);
}

#[test]
#[ignore = "needs the older releases"]
fn a_rollout_of_0_5_0_ends_under_a_new_leader_which_names_the_older_nodes() {
    end_rollout_under_a_new_leader(release::binary("fdc9fcf"), Some("attempts and media types"));
}

#[test]
#[ignore = "needs the older releases"]
fn a_rollout_of_0_3_0_ends_under_a_new_leader_which_names_the_older_nodes() {
    end_rollout_under_a_new_leader(release::binary("941f111"), Some("causes"));
}

/// `uncounted` is what the nodes of the release do not count, which the verdict must mention.
fn end_rollout_under_a_new_leader(release: PathBuf, uncounted: Option<&str>) {
    let origins = ["first", "second"].map(Origin::start);
    with_cluster_of(release, 3, |cluster| {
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
        let reason = guard["reason"].to_string();
        let remark = "(some nodes run an earlier release)";
        match uncounted {
            Some(uncounted) => assert!(reason.contains(&format!("{uncounted} {remark}")), "{guard}"),
            None => assert!(!reason.contains(remark), "{guard}"),
        }
        assert_eq!(admin.get("/services/echo").json()["port"], port);
        assert!(load.finish().into_iter().all(|(_, stats)| stats.failed == 0));
    });
}

#[test]
#[ignore = "needs the latest release"]
fn voters_are_replaced_in_the_middle_of_an_upgrade_whichever_version_leads() {
    replace_voters_during_upgrade(release::latest_binary());
}

#[test]
#[ignore = "needs the older releases"]
fn voters_are_replaced_beside_the_last_release_that_stores_no_intent() {
    replace_voters_during_upgrade(release::binary("7ee875c"));
}

fn replace_voters_during_upgrade(release: PathBuf) {
    with_cluster_of(release, 3, |cluster| {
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
fn the_data_of_the_first_release_gets_the_new_formats_and_goes_back_with_a_downgrade() {
    let _permits = ProcessPermits::take(1);
    let mut node = Node::new("released", &[]);
    release::data::unpack(&release::folder("4d2ff84").join("plain.tar.gz"), &node);
    node.start();
    node.wait_healthy();
    let wait_for = |wanted: Value| {
        eventually(DEADLINE, "the level and the identity file change", || {
            let file = std::fs::read(node.data_dir().join("identity/node.json")).expect("an identity");
            let identity: Value = serde_json::from_slice(&file).expect("JSON");
            let found = json!({"level": level(&node), "format": identity["format"]});
            (found == wanted).then_some(()).ok_or(found)
        });
    };
    wait_for(json!({"level": 3, "format": 2}));
    node.run_command(&["downgrade"]).expecting(0);
    wait_for(json!({"level": 1, "format": 1}));
}

#[test]
#[ignore = "needs the older releases"]
fn the_first_release_is_upgraded_and_goes_back_after_a_downgrade() {
    let origin = Origin::start("origin");
    with_cluster_of(first_release(), 3, |cluster| {
        cluster.node(1).admin().publish("echo", origin.address(), "/echo");
        let order = order(cluster);
        restart(cluster, order[0], false);
        assert_eq!(level(cluster.node(order[0])), 1);
        // Until the last node is upgraded, any can go back.
        restart(cluster, order[0], true);
        for n in order.iter().copied() {
            assert_ne!(level(cluster.node(order[0])), 3, "before node {n}");
            restart(cluster, n, false);
        }
        for n in order.iter().copied() {
            eventually(DEADLINE, "the feature level rises", || {
                let level = level(cluster.node(n));
                if level == 3 { Ok(()) } else { Err(level) }
            });
        }

        // An old program refuses what a newer one uses, and changes nothing.
        let n = order[0];
        eventually(DEADLINE, "the file of the node has the new format", || {
            let file = std::fs::read_to_string(cluster.node(n).data_dir().join("identity/node.json"));
            let file = file.expect("an identity");
            if file.contains("\"format\": 2") {
                Ok(())
            } else {
                Err("the old format")
            }
        });
        assert_eq!(cluster.node_mut(n).stop(), Some(0));
        let before = inventory(&cluster.node(n).data_dir());
        cluster.node_mut(n).set_program(Some(first_release()));
        let refused = cluster.node_mut(n).start_refused();
        assert!(
            refused.stderr.contains("written by a newer version of troop"),
            "{refused:?}"
        );
        assert_eq!(inventory(&cluster.node(n).data_dir()), before);
        cluster.node_mut(n).set_program(None);
        cluster.node_mut(n).start();
        cluster.node_mut(n).wait_healthy();

        cluster.node(n).run_command(&["downgrade"]).expecting(0);
        for n in order {
            restart(cluster, n, true);
        }
    });
}

#[test]
#[ignore = "needs the older releases"]
fn nodes_of_the_second_release_are_upgraded_and_go_back_one_at_a_time() {
    let second_release = release::binary("176282f");
    let origin = Origin::start("origin");
    with_cluster_of(second_release.clone(), 3, |cluster| {
        cluster.node(1).admin().publish("echo", origin.address(), "/echo");
        for release in [None, Some(second_release)] {
            for n in order(cluster) {
                restart_with(cluster, n, release.clone());
            }
        }
    });
}

#[test]
#[ignore = "needs the older releases"]
fn a_plugin_with_entities_is_not_uploaded_while_an_older_node_runs() {
    with_cluster_of(release::binary("176282f"), 2, |cluster| {
        let upgrade = |cluster: &mut Cluster, n: usize| {
            let node = cluster.node_mut(n);
            assert_eq!(node.stop(), Some(0));
            node.set_program(None);
            node.start();
            node.wait_healthy();
        };
        let add = ["plugin", "add", TENANTS];
        upgrade(cluster, 1);
        let refused = cluster.node(1).run_command(&add).expecting(1);
        assert!(
            refused.stderr.contains("needs feature level 4: upgrade node-2"),
            "{refused:?}"
        );
        upgrade(cluster, 2);
        cluster.node(2).run_command(&add).expecting(0);
        assert_eq!(level(cluster.node(2)), 4);
    });
}

#[test]
#[ignore = "needs the older releases"]
fn a_cluster_that_was_encrypted_can_go_back() {
    decrypt_and_downgrade(true);
}

#[test]
fn a_cluster_that_was_encrypted_is_downgraded_once_its_history_is_purged() {
    decrypt_and_downgrade(false);
}

fn decrypt_and_downgrade(to_first_release: bool) {
    let key = ("encryption_key", "b2xk/5T5HqVnQ0yC8mZ1pXk7sQe9wRtLcD5nVaHoIuY=");
    let origin = Origin::start("origin");
    with_cluster_and(if to_first_release { 3 } else { 1 }, &[key], |cluster| {
        cluster.node(1).admin().publish("echo", origin.address(), "/echo");
        let node = cluster.node(1);
        node.run_command(&["encryption", "off"]).expecting(0);
        let refused = node.run_command(&["downgrade"]).expecting(1);
        assert!(refused.stderr.contains("history purge"), "{refused:?}");
        let purge = ["config", "history", "purge", "--before", "0s", "--yes"];
        node.run_command(&purge).expecting(0);
        eventually(DEADLINE, "no key is needed any more", || {
            let state = node.admin().get("/troop/encryption").expecting(200).json();
            if state["key"].is_null() {
                Ok(())
            } else {
                Err(state)
            }
        });
        node.run_command(&["downgrade"]).expecting(0);
        for n in order(cluster) {
            cluster.node_mut(n).unset(key.0);
            restart(cluster, n, to_first_release);
        }
    });
}

#[test]
#[ignore = "needs the older releases"]
fn a_node_of_an_older_version_does_not_join_a_newer_cluster() {
    with_cluster(1, |cluster| {
        let host = cluster.node(1);
        let mut old = Node::new("old", &[]);
        old.set_program(Some(first_release()));
        old.set_join(&host.addresses().peer.to_string(), &token(host, &json!({})));
        let refused = old.start_refused();
        assert!(
            refused.stderr.contains("install the version of the other nodes"),
            "{refused:?}"
        );
        assert!(inventory(&old.data_dir()).is_empty());
    });
}

#[test]
fn an_uploaded_plugin_with_entities_prevents_a_downgrade() {
    let node = Node::single(&[]);
    node.run_command(&["plugin", "add", TENANTS]).expecting(0);
    assert_eq!(level(&node), 4);
    let refused = node.run_command(&["downgrade"]).expecting(1);
    assert!(
        refused.stderr.contains("uploaded plugins need this version"),
        "{refused:?}"
    );
}

#[test]
#[ignore = "needs the older releases"]
fn a_node_still_starts_with_the_file_that_it_had_although_a_plugin_in_it_cannot_work() {
    let text = r#"{"_format_version": "3.0", "routes": [
        {"name": "works", "paths": ["/works"], "plugins": [{"name": "request-termination", "config": {"status_code": 418}}]},
        {"name": "broken", "paths": ["/broken"], "plugins": [{"name": "correlation-id", "config": {"header_name": "a b"}}]}
    ]}"#
    .replace('\n', "");
    let mut node = Node::new(
        "alone",
        &[("declarative_config_string", &text), ("database", "off")],
    );
    // Release 0.2.0 was the last one that accepted such a plugin.
    node.set_program(Some(release::binary("7ee875c")));
    node.start();
    node.wait_healthy();
    node.fetch("/works").expecting(418);
    node.stop();
    node.set_program(None);
    node.start();
    node.wait_healthy();
    node.fetch("/works").expecting(418);
    eventually(DEADLINE, "the log warns of the file", || {
        let log = node.log();
        log.contains("cannot be applied again").then_some(()).ok_or(log)
    });
}
