//! The procedures of the page on upgrading and downgrading.

use super::{page::Section, stored::Stored};
use std::path::PathBuf;
use troop_tests::{
    cluster::{Cluster, with_cluster_of},
    release,
};

const PAGE: &str = include_str!("../../../docs/src/operate/upgrade.md");

#[test]
#[ignore = "needs the latest release"]
fn the_steps_to_upgrade_and_to_downgrade_work() {
    with_cluster_of(release::latest_binary(), 1, |cluster| {
        let stored = Stored::in_cluster(cluster, 3);
        replace_binaries(cluster, None);
        (1..=3).for_each(|n| stored.assert_kept(cluster.node(n), &[]));

        let node = cluster.node(1);
        let newer = "plugin enable zipkin --route metered ssl_verify=false --yes";
        node.run_when_members_respond(&Vec::from_iter(newer.split(' ')))
            .expecting(0);
        let downgrade = Section::of(PAGE, "Downgrade").mentioned("downgrade");
        let refused = downgrade.at_whole_cluster(node).expecting(1).stderr;
        assert!(refused.contains("ssl_verify"), "{refused}");
        let removal = "plugin remove zipkin --route metered --yes";
        node.run_command(&Vec::from_iter(removal.split(' '))).expecting(0);
        let in_newer_release = node.admin().get("/troop/history?size=1").expecting(200).json();
        downgrade.at_whole_cluster(node).expecting(0);
        replace_binaries(cluster, Some(release::latest_binary()));
        (1..=3).for_each(|n| stored.assert_kept(cluster.node(n), &[]));
        let in_older_release = cluster.node(1).admin().get("/troop/history?size=1");
        assert_eq!(
            in_older_release.expecting(200).json()["data"][0]["revision"],
            in_newer_release["data"][0]["revision"]
        );
    });
}

/// Replaces the binary of one node at a time, with the leader last.
#[track_caller]
fn replace_binaries(cluster: &mut Cluster, program: Option<PathBuf>) {
    let section = Section::of(PAGE, "Upgrade");
    let leader = cluster.leader();
    for n in cluster.others(leader).into_iter().chain([leader]) {
        let node = cluster.node_mut(n);
        section.mentioned("stop").at(node).expecting(0);
        assert_eq!(node.wait_exit(), Some(0));
        node.set_program(program.clone());
        node.start();
        section.mentioned("health").at(node).expecting(0);
    }
}
