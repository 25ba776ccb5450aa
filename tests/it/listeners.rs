//! The entities `listeners` in a cluster: every node opens their ports, says which it cannot, and needs no quorum.

use serde_json::json;
use std::net::{SocketAddr, TcpListener};
use troop_tests::{
    cluster::with_cluster_and,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    ports,
    wire::{self, Request},
};

/// Those that tests get as free ones.
const PORTS: (&str, &str) = ("listener_ports", "10000-32767");

fn status(address: SocketAddr) -> u16 {
    wire::send(address, &Request::get("/"))
        .expect("a response")
        .status
}

#[test]
fn all_nodes_open_a_listener_and_do_so_again_without_a_quorum() {
    with_cluster_and(2, &[PORTS], |cluster| {
        let (origin, port) = (Origin::start("a"), ports::free().port());
        let address = |n: usize| SocketAddr::from(([127, 0, 0, n as u8], port));
        let edge = cluster.join("edge");
        for n in [2, edge] {
            let node = cluster.node_mut(n);
            node.wait_healthy();
            node.stop();
            node.set("listener_addresses", &address(n).ip().to_string());
            node.start();
            node.wait_healthy();
        }
        let holder = TcpListener::bind(address(edge)).expect("a free port");
        let admin = cluster.node(1).admin();
        let file = json!({
            "_format_version": "3.0",
            "listeners": [{"name": "public", "protocol": "http", "port": port}],
            "services": [{"name": "a", "url": format!("http://{}", origin.address()), "routes": [{"name": "a", "listeners": ["public"]}]}],
        });
        admin.post("/config?wait=all", &file).expecting(201);
        assert_eq!([status(address(1)), status(address(2))], [200, 200]);
        assert_eq!(cluster.node(1).fetch("/").status, 404);

        let warning = format!("listener public is not served: TCP port {port} cannot be opened on 127.0.0.3");
        let wait_named = |is_named: bool| {
            eventually(DEADLINE, "the verdict follows the edge", || {
                let status = admin.status()?.to_string();
                if status.contains(&warning) == is_named {
                    Ok(())
                } else {
                    Err(status)
                }
            });
        };
        wait_named(true);
        assert!(cluster.node(edge).log().contains("listener is not served"));
        drop(holder);
        // The warning is also absent while the edge is late to report.
        eventually(DEADLINE, "the edge has opened the port", || {
            wire::send(address(edge), &Request::get("/"))
        });
        wait_named(false);
        assert_eq!(status(address(edge)), 200);

        cluster.kill_all();
        let alone = cluster.node_mut(2);
        alone.start();
        alone.wait_answering();
        assert_eq!(status(address(2)), 200);
    });
}

#[test]
fn a_listener_cannot_take_a_port_of_the_node_and_its_writer_is_told() {
    let node = Node::single(&[PORTS, ("listener_addresses", "127.0.0.2")]);
    let port = node.addresses().admin.port();
    let listener = json!({"name": "shadow", "protocol": "tcp", "port": port});
    let response = node.admin().post("/listeners", &listener).expecting(201);
    assert_eq!(
        response.required_header("x-troop-warning"),
        format!("listener shadow is not served: the node uses port {port} for admin_listen")
    );
    TcpListener::bind(("127.0.0.2", port)).expect("the node has not bound it");
}
