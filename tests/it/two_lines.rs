//! The lost members return after `troop recover`, before the recovered node is started.

use crate::verdict::{probe, wait_named};
use serde_json::json;
use std::fs;
use troop_tests::{
    cluster::{Cluster, with_cluster_and},
    deadline::{DEADLINE, eventually},
    origin::Origin,
    ports,
};

/// Recovers node 1 and leaves it stopped. Nodes 2 and 3 are a majority again.
fn split(cluster: &mut Cluster) {
    cluster.wait_same_state();
    cluster.kill_all();
    cluster.node(1).recover().expecting(0);
    for n in [2, 3] {
        cluster.node_mut(n).start();
        cluster.exclude(n);
    }
    for n in [2, 3] {
        cluster.node_mut(n).wait_healthy();
    }
}

fn check_that_the_old_side_stops(has_moved: bool) {
    let origin = Origin::start("origin");
    with_cluster_and(3, &[("drain_notice", "0s")], |cluster| {
        split(cluster);
        cluster.node(2).admin().publish("old", origin.address(), "/old");
        if has_moved {
            cluster.node_mut(1).set("peer_listen", &ports::free().to_string());
        }
        cluster.node_mut(1).start();
        cluster.node_mut(1).wait_healthy();
        let consumer = json!({"username": "ann"});
        for n in [2, 3] {
            let old = cluster.node(n);
            eventually(DEADLINE, "the old side is not writable", || {
                match probe(old, "writable") {
                    503 => Ok(()),
                    status => Err(status),
                }
            });
            wait_named(old, "superseded", Some(old.id()));
            eventually(DEADLINE, "its store has stopped", || {
                let status = old.admin().status()?;
                (status["role"] == "stopped")
                    .then_some(())
                    .ok_or(status.to_string())
            });
            assert_eq!(["live", "ready"].map(|check| probe(old, check)), [200, 503]);
            let refused = old.admin().post("/consumers", &consumer).expecting(503).text();
            assert!(refused.contains("troop recover"), "{refused}");
            old.fetch("/old").expecting(200);
            let saved = old.run_command(&["config", "export", "--local"]).expecting(0);
            assert!(saved.stdout.contains("/old"), "{saved:?}");
        }
        let recovered = cluster.node(1);
        wait_named(recovered, "former_member_runs", Some(recovered.id()));
        recovered.admin().post("/consumers", &consumer).expecting(201);

        // Also where the recovered node cannot be reached, the old side does not form again.
        cluster.node_mut(1).stop();
        cluster.node_mut(2).stop();
        cluster.node_mut(2).start();
        cluster.wait_left(2);
    });
}

#[test]
fn the_old_side_stops_taking_changes_and_says_why() {
    check_that_the_old_side_stops(false);
}

#[test]
fn the_old_side_is_told_by_a_recovered_node_that_has_another_address() {
    check_that_the_old_side_stops(true);
}

#[test]
fn backups_of_the_two_sides_do_not_replace_each_other() {
    let place = tempfile::tempdir().expect("a directory");
    let target = place.path().to_str().expect("a plain path");
    let settings = [
        ("backup_target", target),
        ("backup_schedule", "0"),
        ("backup_keep", "1"),
    ];
    with_cluster_and(3, &settings, |cluster| {
        split(cluster);
        let back_up = |cluster: &Cluster, n: usize| {
            let made = cluster.node(n).admin().post("/troop/backups", &json!({}));
            made.expecting(201).json()["name"]
                .as_str()
                .expect("a name")
                .to_owned()
        };
        // The two sides run in turn, as if they could not reach each other.
        back_up(cluster, 2);
        [2, 3].into_iter().for_each(|n| cluster.node_mut(n).kill());
        cluster.node_mut(1).start();
        cluster.node_mut(1).wait_healthy();
        back_up(cluster, 1);
        let of_recovered = back_up(cluster, 1);
        cluster.node_mut(1).kill();
        [2, 3].into_iter().for_each(|n| cluster.node_mut(n).start());
        cluster.node_mut(2).wait_healthy();
        let of_old_side = back_up(cluster, 2);

        let files = fs::read_dir(place.path()).expect("a directory").flatten();
        let mut names: Vec<String> = files.map(|file| file.file_name().display().to_string()).collect();
        names.sort();
        assert_eq!(names, [of_old_side.as_str(), &of_recovered]);
        let listed = cluster
            .node(1)
            .run_with_settings("snapshot list", &[])
            .expecting(0);
        assert!(listed.stdout.contains(&of_recovered), "{listed:?}");
    });
}
