//! Join tokens: which ones admit a node, and which are refused.

use serde_json::json;
use troop_tests::{
    cluster::{token, with_cluster},
    deadline::{DEADLINE, eventually},
    node::{Node, inventory},
    ports,
    program::Finished,
    wire::Connection,
};

/// Tries to join and must be refused. Checks that no data directory is left and that the cluster has no new
/// member.
fn join_refused(host: &Node, token: &str) -> Finished {
    let mut node = Node::new("node", &[]);
    node.set_join(&host.addresses().peer.to_string(), token);
    let refused = node.start_refused();
    let left: Vec<_> = inventory(&node.data_dir()).into_keys().collect();
    assert!(left.is_empty(), "a refused join left {left:?}");
    let members = host.admin().status().expect("the status")["members"].clone();
    assert_eq!(members.as_array().map(Vec::len), Some(1), "{members}");
    assert!(
        !refused.stderr.contains(token) && !refused.stdout.contains(token),
        "the token is shown: {refused:?}"
    );
    refused
}

#[test]
fn a_token_with_a_wrong_secret_is_refused() {
    let host = Node::single(&[]);
    let good = token(&host, &json!({}));
    // Changes one character of the secret, which is in the middle of the token.
    let mut wrong: Vec<u8> = good.clone().into_bytes();
    let at = wrong.len() / 2;
    wrong[at] = if wrong[at] == b'A' { b'B' } else { b'A' };
    let wrong = String::from_utf8(wrong).expect("text");
    let output = join_refused(&host, &wrong);
    assert!(output.stderr.contains("token"), "{output:?}");
    // The unchanged token still works.
    let mut node = Node::new("node-2", &[]);
    node.set_join(&host.addresses().peer.to_string(), &good);
    node.start();
    node.wait_healthy();
}

#[test]
fn a_token_for_one_node_admits_one_node() {
    let host = Node::single(&[]);
    let once = token(&host, &json!({"role": "learner"}));
    let mut first = Node::new("node-2", &[]);
    first.set_join(&host.addresses().peer.to_string(), &once);
    first.start();
    first.wait_healthy();
    let mut second = Node::new("node-3", &[]);
    second.set_join(&host.addresses().peer.to_string(), &once);
    let output = second.start_refused();
    assert!(output.stderr.contains("token"), "{output:?}");
    assert!(inventory(&second.data_dir()).is_empty());
    let list = host.admin().get("/troop/tokens").expecting(200).json();
    assert_eq!(list, json!({"tokens": []}));
}

#[test]
fn a_token_for_two_nodes_admits_two_at_once_and_no_third() {
    let host = Node::single(&[]);
    let twice = token(&host, &json!({"role": "learner", "uses": 2}));
    let mut nodes: Vec<Node> = (2..=3).map(|n| Node::new(&format!("node-{n}"), &[])).collect();
    for node in &mut nodes {
        node.set_join(&host.addresses().peer.to_string(), &twice);
        node.start();
    }
    for node in &mut nodes {
        node.wait_healthy();
    }
    assert_ne!(nodes[0].id(), nodes[1].id());
    let mut third = Node::new("node-4", &[]);
    third.set_join(&host.addresses().peer.to_string(), &twice);
    third.start_refused();
}

#[test]
fn an_expired_token_is_refused() {
    let host = Node::single(&[]);
    let short = token(&host, &json!({"ttl_seconds": 1}));
    eventually(DEADLINE, "the token is no longer listed", || {
        let list = host.admin().get("/troop/tokens").expecting(200).json();
        if list == json!({"tokens": []}) {
            Ok(())
        } else {
            Err(list)
        }
    });
    let output = join_refused(&host, &short);
    assert!(output.stderr.contains("expired"), "{output:?}");
}

#[test]
fn a_revoked_token_is_refused() {
    let host = Node::single(&[]);
    let text = token(&host, &json!({}));
    let list = host.admin().get("/troop/tokens").expecting(200).json();
    let id = list["tokens"][0]["id"].as_str().expect("an id").to_owned();
    assert!(!list.to_string().contains(&text), "the list shows the token");
    host.admin().delete(&format!("/troop/tokens/{id}")).expecting(204);
    host.admin().delete(&format!("/troop/tokens/{id}")).expecting(404);
    let output = join_refused(&host, &text);
    assert!(output.stderr.contains("token"), "{output:?}");
}

#[test]
fn a_token_of_another_cluster_is_refused() {
    let (host, other) = (Node::single(&[]), Node::single(&[]));
    let foreign = token(&other, &json!({}));
    let output = join_refused(&host, &foreign);
    // The joining node must notice this in the handshake, before it sends the secret.
    assert!(
        output
            .stderr
            .contains("certificate authority is not the one the join token names"),
        "{output:?}"
    );
    assert!(
        output.stderr.contains("make a token on that cluster"),
        "{output:?}"
    );
}

#[test]
fn a_malformed_token_is_refused() {
    let host = Node::single(&[]);
    let good = token(&host, &json!({}));
    let zeros = "0".repeat(good.len());
    for text in ["no-token", &good[1..], &good[..good.len() - 4], &zeros] {
        let output = join_refused(&host, text);
        assert!(output.stderr.contains("token"), "{output:?}");
    }
}

#[test]
fn a_failed_join_names_the_unreachable_address() {
    let host = Node::single(&[]);
    let good = token(&host, &json!({}));
    let unreachable = ports::free().to_string();
    let mut node = Node::new("node-2", &[]);
    node.set_join(&unreachable, &good);
    let output = node.start_refused();
    for text in [unreachable.as_str(), "the peer port of a member"] {
        assert!(output.stderr.contains(text), "{output:?}");
    }
    assert!(inventory(&node.data_dir()).is_empty());
}

#[test]
fn invalid_connections_to_the_peer_port_do_not_block_a_join() {
    let host = Node::single(&[]);
    let mut connections: Vec<Connection> = (0..50)
        .map(|_| Connection::open(host.addresses().peer).expect("it listens"))
        .collect();
    // Half of them send invalid data. The others stay open and send nothing.
    for connection in connections.iter_mut().step_by(2) {
        connection
            .write(b"GET / HTTP/1.1\r\nHost: peer\r\n\r\n")
            .expect("it listens");
    }
    let mut node = Node::new("node-2", &[]);
    node.set_join(
        &host.addresses().peer.to_string(),
        &token(&host, &json!({"role": "learner"})),
    );
    node.start();
    node.wait_healthy();
}

#[test]
fn invalid_token_options_are_refused() {
    let node = Node::single(&[]);
    for (options, word) in [
        (json!({"role": "king"}), "role"),
        (json!({"ttl_seconds": 0}), "ttl"),
        (json!({"ttl_seconds": 99_999_999}), "ttl"),
        (json!({"ttl_seconds": "soon"}), "ttl"),
        (json!({"uses": 0}), "uses"),
        (json!({"uses": 1_000_000}), "uses"),
        (json!({"ttl": 60}), "ttl: unknown"),
    ] {
        let refused = node.admin().post("/troop/tokens", &options).expecting(400);
        assert!(refused.text().contains(word), "{options}: {}", refused.text());
    }
}

#[test]
fn a_node_that_joins_while_there_is_no_quorum_waits_for_one() {
    with_cluster(2, |cluster| {
        // The first node is the only voter.
        let mut learner = Node::new("learner", &[]);
        let host = cluster.node(2);
        learner.set_join(
            &host.addresses().peer.to_string(),
            &token(host, &json!({"role": "learner"})),
        );
        cluster.node_mut(1).kill();
        learner.start();
        eventually(DEADLINE, "the join is repeated", || {
            let log = learner.log();
            log.contains("no member admits this node yet")
                .then_some(())
                .ok_or(log)
        });
        cluster.start_stopped();
        learner.wait_healthy();
    });
}
