//! Edges that are started from one disk image, and edges that come and go.

use crate::edges::wait_listed;
use troop_tests::{
    cluster::with_cluster,
    node::{Node, copy_directory},
};

#[test]
fn a_copy_of_an_edge_exits_with_the_cause() {
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        let id = cluster.node(edge).id();
        cluster.node_mut(edge).kill();
        let mut copy = Node::new("copy", &[]);
        copy_directory(&cluster.node(edge).data_dir(), &copy.data_dir());
        cluster.node_mut(edge).start();
        cluster.node_mut(edge).wait_healthy();
        copy.start();
        assert_eq!(copy.wait_exit(), Some(1));
        let log = copy.log();
        assert!(log.contains("uses a copy of its data directory"), "{log}");
        wait_listed(cluster.node(1), id);
        let status = cluster.node(edge).admin().status().expect("a status");
        assert!(
            status["warnings"].to_string().contains("a second process"),
            "{status}"
        );
    });
}

#[test]
fn a_stopped_edge_is_off_the_list_until_it_starts_again() {
    with_cluster(1, |cluster| {
        let edge = cluster.join("edge");
        let id = cluster.node(edge).id();
        wait_listed(cluster.node(1), id);
        assert_eq!(cluster.node_mut(edge).stop(), Some(0));
        cluster.wait_removed(1, id);
        cluster.node_mut(edge).start();
        cluster.node_mut(edge).wait_healthy();
        wait_listed(cluster.node(1), id);
    });
}
