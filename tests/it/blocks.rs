//! Blocks of addresses, networks and consumers on real nodes.

use serde_json::{Value, json};
use std::{fs, net::UdpSocket, time::Duration};
use troop_tests::{
    cluster::with_cluster_and,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    ports,
    wire::{Connection, Request},
};

/// The tests act as a proxy in front of the nodes, so that they can choose the address of the client.
pub const BEHIND_A_PROXY: [(&str, &str); 2] = [("trusted_ips", "127.0.0.1"), ("real_ip_header", "X-Real-IP")];

pub fn from(client: &str, path: &str) -> Request {
    Request::get(path).header("X-Real-IP", client)
}

#[track_caller]
pub fn run(node: &Node, line: &str) -> String {
    let finished = node.run_command(&Vec::from_iter(line.split(' '))).expecting(0);
    finished.stdout + &finished.stderr
}

#[track_caller]
fn wait_for_status(node: &Node, request: &Request, expected: u16) {
    eventually(DEADLINE, "the node follows the blocks", || {
        let status = node.proxy(request).status;
        if status == expected { Ok(()) } else { Err(status) }
    });
}

/// A route `/shop` with `key-auth`. The key of each consumer is its name.
pub fn publish_with_keys(node: &Node, origin: &Origin, consumers: &[&str]) {
    let admin = node.admin();
    admin.publish("shop", origin.address(), "/shop");
    for name in consumers {
        admin
            .post("/consumers", &json!({"username": name}))
            .expecting(201);
        admin
            .post(&format!("/consumers/{name}/key-auth"), &json!({"key": name}))
            .expecting(201);
    }
    admin
        .post("/routes/shop/plugins?wait=all", &json!({"name": "key-auth"}))
        .expecting(201);
}

#[test]
fn a_block_holds_on_all_nodes_until_it_is_lifted_whatever_else_changes() {
    let origin = Origin::start("origin");
    with_cluster_and(3, &BEHIND_A_PROXY, |cluster| {
        let edge = cluster.join("edge");
        let before = cluster.node(1).admin().publish("shop", origin.address(), "/shop");
        let allow_all = json!({"name": "ip-restriction", "config": {"allow": ["0.0.0.0/0"]}});
        cluster
            .node(1)
            .admin()
            .post("/routes/shop/plugins", &allow_all)
            .expecting(201);
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("troop.yaml");
        fs::write(&file, run(cluster.node(1), "config export")).unwrap();

        // A node is down, as it may be during an incident.
        cluster.node_mut(3).kill();
        cluster.wait_writable(1, "during-the-incident");
        run(cluster.node(1), "block add 203.0.113.9/24 -m scraper");
        let (blocked, other) = (from("203.0.113.200", "/shop"), from("203.0.114.1", "/shop"));
        assert_eq!(cluster.node(1).proxy(&blocked).status, 403);
        cluster.start_stopped();
        run(cluster.node(2), &format!("config apply {} --yes", file.display()));
        run(cluster.node(2), &format!("config rollback --to {before} --yes"));
        assert!(!run(cluster.node(2), "config export").contains("203.0.113"));
        cluster.node_mut(1).kill();
        cluster.start_stopped();
        for n in [1, 2, 3, edge] {
            wait_for_status(cluster.node(n), &blocked, 403);
            wait_for_status(cluster.node(n), &other, 200);
            assert_eq!(
                cluster
                    .node(n)
                    .proxy(&from("::ffff:203.0.113.1", "/no-route"))
                    .status,
                403
            );
        }
        let node = cluster.node(2);
        assert!(run(node, "config history").contains("scraper"));
        assert!(run(node, "block list").contains("203.0.113.0/24"));
        let within = node.run_command(&["block", "lift", "203.0.113.200"]).expecting(1);
        assert!(
            within
                .stderr
                .contains("within the blocked network 203.0.113.0/24"),
            "{within:?}"
        );
        run(node, "block lift 203.0.113.0/24");
        assert_eq!(node.proxy(&blocked).status, 200);
    });
}

#[test]
fn an_untrusted_client_cannot_report_another_address_and_the_admin_api_stays_open() {
    let (node, origin) = (Node::single(&[("audit_log", "on")]), Origin::start("origin"));
    node.admin().publish("shop", origin.address(), "/shop");
    run(&node, "block add 127.0.0.0/8");
    assert_eq!(
        (node.proxy(&from("203.0.113.1", "/shop")).status, origin.hits()),
        (403, 0)
    );
    // The block gets an end, and expires.
    run(&node, "block add 127.0.0.0/8 --for 1s");
    wait_for_status(&node, &Request::get("/shop"), 200);
    assert!(node.admin().get("/troop/audit").text().contains("/troop/batch"));
    for wrong in [
        json!({}),
        json!({"address": "shop.test"}),
        json!({"address": "10.0.0.0/33"}),
    ] {
        node.admin().post("/caller-blocks", &wrong).expecting(400);
    }
}

#[test]
fn a_blocked_consumer_gets_nothing_from_the_cache_and_goes_with_its_block() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    publish_with_keys(&node, &origin, &["anna", "ben"]);
    run(&node, "plugin enable proxy-cache --route shop strategy=memory");
    let status = |key: &str| node.proxy(&Request::get("/shop").header("apikey", key)).status;
    assert_eq!([status("anna"), status("anna")], [200, 200]);
    run(&node, "block add --consumer anna");
    assert_eq!([status("anna"), status("ben")], [403, 200]);
    assert!(run(&node, "block list").contains("consumer anna"));
    // The command of 0.3.0 reads this, and refuses entities that it does not know.
    assert!(
        !node
            .admin()
            .get("/troop/records?expiry=1")
            .text()
            .contains("caller_blocks")
    );

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("troop.yaml");
    fs::write(&file, "_format_version: '3.0'\nconsumers: [{username: ben}]\n").unwrap();
    run(&node, &format!("config apply {} --yes", file.display()));
    assert_eq!(node.admin().get("/caller-blocks").json()["data"], json!([]));
}

#[test]
fn a_block_ends_open_websockets_and_sessions_and_refuses_new_ones() {
    let (tcp, udp, origin) = (ports::free(), ports::free(), Origin::start("origin"));
    let listen = format!("{tcp}, {udp} udp");
    let node = Node::single(&[("stream_listen", &listen), BEHIND_A_PROXY[0], BEHIND_A_PROXY[1]]);
    let backend = UdpSocket::bind("127.0.0.1:0").unwrap();
    publish_with_keys(&node, &origin, &["anna", "ben"]);
    run(
        &node,
        &format!(
            "route add t --url tcp://{} --port {}",
            origin.address(),
            tcp.port()
        ),
    );
    run(
        &node,
        &format!(
            "route add u --url udp://{} --port {}",
            backend.local_addr().unwrap(),
            udp.port()
        ),
    );
    let websocket = |client: &str, key: &str| {
        let request = from(client, "/shop")
            .header("apikey", key)
            .header("Connection", "Upgrade")
            .header("Upgrade", "websocket");
        let mut connection = node.connect();
        connection
            .send(&request.header("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="))
            .unwrap();
        assert_eq!(connection.receive_head().unwrap().status, 101);
        connection
    };
    let mut sockets = [
        websocket("10.0.0.1", "anna"),
        websocket("10.0.0.2", "ben"),
        websocket("10.0.0.3", "ben"),
    ];
    let mut session = Connection::open(tcp).unwrap();
    assert_eq!(session.exchange(&Request::get("/")).unwrap().status, 200);
    let client = UdpSocket::bind("127.0.0.1:0").unwrap();
    backend
        .set_read_timeout(Some(Duration::from_millis(500)))
        .unwrap();
    let is_forwarded = || client.send_to(b"x", udp).is_ok() && backend.recv(&mut [0; 8]).is_ok();
    eventually(DEADLINE, "a datagram arrives", || {
        is_forwarded().then_some(()).ok_or("none")
    });

    for caller in ["--consumer anna", "10.0.0.2", "127.0.0.1"] {
        run(&node, &format!("block add {caller}"));
    }
    assert!(sockets[0].is_closed() && sockets[1].is_closed() && session.is_closed());
    assert!(
        Connection::open(tcp)
            .unwrap()
            .exchange(&Request::get("/"))
            .is_err()
    );
    eventually(DEADLINE, "no datagram arrives", || {
        (!is_forwarded()).then_some(()).ok_or("one")
    });
    // The proxy's own address is blocked, but not this client behind it. The frame has the text `a` with an empty mask.
    sockets[2].write(b"\x81\x81\0\0\0\0a").unwrap();
    assert_eq!(sockets[2].read(3).unwrap(), b"\x81\x01a");
}

#[test]
fn a_limited_role_blocks_only_its_own_consumers() {
    let node = Node::single(&[]);
    let admin = node.admin();
    run(&node, "admin-role set shop --write --tag shop");
    let token = admin
        .post("/troop/admin-tokens", &json!({"name": "ann", "role": "shop"}))
        .expecting(201)
        .json();
    let token = token["token"].as_str().unwrap();
    for (name, tag) in [("own", "shop"), ("other", "blog"), ("blocked", "blog")] {
        admin
            .post("/consumers", &json!({"username": name, "tags": [tag]}))
            .expecting(201);
    }
    run(&node, "block add 10.0.0.1");
    run(&node, "block add --consumer blocked");
    let as_team =
        |line: &str| node.run_command(&Vec::from_iter(line.split(' ').chain(["--admin-token", token])));
    as_team("block add --consumer own").expecting(0);
    for line in [
        "add --consumer other",
        "add 10.0.0.2",
        "add 10.0.0.1 --for 1s",
        "lift 10.0.0.1",
        "lift --consumer blocked",
    ] {
        as_team(&format!("block {line}")).expecting(1);
    }
    let send = |method: &str, path: &str, body: Value| {
        admin
            .send(
                &Request::new(method, path)
                    .header("Authorization", &format!("Bearer {token}"))
                    .json(&body),
            )
            .status
    };
    let other = admin.get("/consumers/other").json();
    let own = as_team("block list --output json").json();
    let path = format!("/caller-blocks/{}", own["data"][0]["id"].as_str().unwrap());
    assert_eq!(own["data"].as_array().unwrap().len(), 1);
    assert!(send("PATCH", &path, json!({"consumer": {"id": other["id"]}})) >= 400);
    assert!(send("PATCH", &path, json!({"consumer": null, "address": "0.0.0.0/0"})) >= 400);
    assert!(send("PUT", "/caller-blocks/10.0.0.1", json!({"ttl": 1})) >= 400);
    assert!(
        send(
            "POST",
            "/consumers/own/caller-blocks",
            json!({"address": "10.0.0.3"})
        ) >= 400
    );
    as_team("block lift --consumer own").expecting(0);
    assert_eq!(
        admin.get("/caller-blocks").json()["data"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
}
