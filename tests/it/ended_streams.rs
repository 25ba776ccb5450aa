//! Deleting a credential, a consumer or a service ends the streams that depend on it, and no other change ends any.

use crate::blocks::run;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use troop_tests::{
    cluster::with_cluster_and,
    node::Node,
    origin::Origin,
    ports,
    wire::{Connection, Request},
};

const GOING_AWAY: &[u8] = b"\x88\x02\x03\xe9";

pub fn websocket(node: &Node, path: &str, key: &str) -> Connection {
    let request = Request::get(path)
        .header("apikey", key)
        .header("Connection", "Upgrade")
        .header("Upgrade", "websocket");
    let mut connection = node.connect();
    connection
        .send(&request.header("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="))
        .expect("a connection");
    assert_eq!(connection.receive_head().expect("a connection").status, 101);
    connection
}

pub fn echoes(socket: &mut Connection) -> bool {
    socket.write(b"\x81\x81\0\0\0\0a").is_ok() && socket.read(3).is_ok_and(|frame| frame == b"\x81\x01a")
}

/// Returns a configuration whose entities all have new ids, which begin with `generation`.
fn file(origin: &Origin, generation: u32) -> Value {
    let id = |number: u32| format!("{generation:08}-0000-4000-8000-{number:012}");
    let service = |number: u32, name: Option<&str>, path: &str| json!({"id": id(number), "name": name, "url": format!("http://{}", origin.address()), "routes": [{"paths": [path]}]});
    let key = |number: u32, key: &str| json!({"id": id(number), "key": key});
    json!({
        "_format_version": "3.0",
        "services": [service(1, Some("shop"), "/shop"), service(2, None, "/unnamed")],
        "consumers": [
            {"id": id(3), "username": "ann", "keyauth_credentials": [key(4, "leaked"), key(5, "safe"), key(6, "last")]},
            {"id": id(7), "username": "bob", "keyauth_credentials": [key(8, "bob")]},
        ],
        "plugins": [{"name": "key-auth"}],
    })
}

#[test]
fn a_deleted_key_or_consumer_loses_its_streams_on_every_node_and_a_replaced_one_does_not() {
    with_cluster_and(2, &[("drain_timeout", "1ms")], |cluster| {
        let (origin, admin, node) = (Origin::start("origin"), cluster.node(1).admin(), cluster.node(2));
        admin.post("/config?wait=all", &file(&origin, 1)).expecting(201);
        let [mut leaked, mut safe, mut last, mut bob] =
            ["leaked", "safe", "last", "bob"].map(|key| websocket(node, "/shop", key));
        let mut unnamed = websocket(node, "/unnamed", "safe");
        admin.post("/config?wait=all", &file(&origin, 2)).expecting(201);
        admin
            .patch("/consumers/ann", &json!({"username": "anna"}))
            .expecting(200);
        admin
            .patch("/services/shop", &json!({"enabled": false}))
            .expecting(200);

        // A node looks at all its streams at once, so the end of one shows that it has judged the others.
        admin.delete("/consumers/anna/key-auth/leaked").expecting(204);
        assert!(leaked.is_closed() && !echoes(&mut leaked));
        assert!(
            [&mut safe, &mut last, &mut bob, &mut unnamed]
                .into_iter()
                .all(echoes)
        );
        admin.delete("/consumers/bob").expecting(204);
        assert!(bob.is_closed() && !echoes(&mut bob));
        assert!([&mut safe, &mut last, &mut unnamed].into_iter().all(echoes));
    });
}

#[test]
fn a_deleted_service_loses_its_streams_after_the_drain_timeout() {
    let (tcp, origin) = (ports::free(), Origin::start("origin"));
    let node = Node::single(&[("stream_listen", &tcp.to_string()), ("drain_timeout", "2s")]);
    for name in ["gone", "kept"] {
        node.admin().publish(name, origin.address(), &format!("/{name}"));
    }
    run(
        &node,
        &format!(
            "route add tcp --url tcp://{} --port {}",
            origin.address(),
            tcp.port()
        ),
    );
    let (mut gone, mut kept) = (websocket(&node, "/gone", ""), websocket(&node, "/kept", ""));
    let mut session = Connection::open(tcp).unwrap();
    session.exchange(&Request::get("/")).unwrap().expecting(200);
    let started = Instant::now();
    for path in [
        "routes/kept",
        "routes/tcp",
        "services/tcp",
        "routes/gone",
        "services/gone",
    ] {
        node.admin().delete(&format!("/{path}")).expecting(204);
    }
    assert_eq!(gone.read(GOING_AWAY.len()).unwrap(), GOING_AWAY);
    assert!(started.elapsed() >= Duration::from_secs(2));
    assert!(session.is_closed() && session.exchange(&Request::get("/")).is_err());
    assert!(echoes(&mut kept));
}
