//! What becomes of the edges when the cluster has lost its majority and continues with one node.

use serde_json::json;
use troop_tests::{
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    origin::Origin,
};

#[test]
fn an_edge_gives_up_changes_that_were_lost_with_the_majority() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        let edge = cluster.join("edge");
        cluster.node(1).admin().publish("kept", origin.address(), "/kept");
        // The last member to survive misses the latest changes. The edge has them.
        let leader = cluster.leader();
        let last = cluster
            .others(leader)
            .into_iter()
            .find(|n| *n != edge)
            .expect("a follower");
        cluster.node_mut(last).kill();
        cluster
            .node(leader)
            .admin()
            .publish("lost", origin.address(), "/lost");
        // If it followed the member that ended, nobody has waited for it.
        eventually(DEADLINE, "the edge has the latest change", || {
            match cluster.node(edge).fetch("/lost").status {
                200 => Ok(()),
                status => Err(status),
            }
        });
        for lost in cluster.others(last).into_iter().filter(|n| *n != edge) {
            cluster.node_mut(lost).kill();
            cluster.exclude(lost);
        }
        cluster.node(last).recover().expecting(0);
        cluster.node_mut(last).start();
        cluster.node_mut(last).wait_healthy();
        let service = json!({"name": "new", "host": "s.test"});
        let written = cluster.node(last).admin().post("/services", &service);
        written.expecting(201);
        cluster.wait_same_state();
        cluster.node_mut(edge).wait_healthy();
        cluster.node(edge).fetch("/kept").expecting(200);
        crate::returning_edges::wait_for_status(cluster.node(edge), "/lost", 404);
        cluster.node(edge).admin().get("/services/new").expecting(200);
    });
}
