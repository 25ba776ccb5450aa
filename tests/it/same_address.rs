//! Two nodes that join with one address.

use serde_json::json;
use troop_tests::{
    cluster::{token, with_cluster},
    deadline::{DEADLINE, eventually},
    node::Node,
    ports,
};

#[test]
fn of_two_nodes_that_join_with_one_address_at_once_the_second_has_to_wait() {
    with_cluster(3, |cluster| {
        // As in containers, it leads to neither of them.
        let address = ports::free().to_string();
        let mut nodes = [1, 2].map(|n| {
            let mut node = Node::new(&format!("twin-{n}"), &[("advertise", &address)]);
            let host = cluster.node(n);
            node.set_join(&host.addresses().peer.to_string(), &token(host, &json!({})));
            node
        });
        nodes.iter_mut().for_each(Node::start);
        let mut outcomes = nodes.each_ref().map(|node| {
            eventually(DEADLINE, "the node has an answer", || {
                let log = node.log();
                let said = ["is joining with the address", "node starting"];
                said.into_iter().find(|said| log.contains(said)).ok_or(log)
            })
        });
        outcomes.sort_unstable();
        assert_eq!(outcomes, ["is joining with the address", "node starting"]);
    });
}
