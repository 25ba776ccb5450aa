//! A node whose proxy wants more files than the process may open.

use serde_json::json;
use std::{
    io::Write,
    net::{TcpListener, TcpStream},
};
use troop_tests::{
    admin::Admin,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    permits::ProcessPermits,
};

/// 100 streams of HTTP/2 that ask for `/stuck`.
fn open_streams(node: &Node) -> TcpStream {
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    let head = b"\x82\x86\x04\x06/stuck\x01\x01a";
    for stream in (1..200).step_by(2) {
        bytes.extend([0, 0, head.len() as u8, 1, 5, 0, 0, 0, stream]);
        bytes.extend(head);
    }
    let mut connection = TcpStream::connect(node.addresses().proxy).expect("a connection");
    connection.write_all(&bytes).expect("a write");
    connection
}

/// `script` gets the port of a server that never answers, to which the service `stuck` leads too.
fn check(script: Option<fn(u16) -> String>) {
    let _permits = ProcessPermits::take(1);
    let mut node = Node::new("node", &[("workers", "1"), ("untrusted_lua", "on")]);
    node.set("proxy_listen", &format!("{} http2", node.addresses().proxy));
    node.start_with_files(512);
    node.wait_healthy();
    let (admin, stuck) = (node.admin(), TcpListener::bind("127.0.0.1:0").expect("a port"));
    let address = stuck.local_addr().expect("an address");
    let other = Origin::start("other");
    admin.publish("other", other.address(), "/other");
    admin.publish("stuck", address, "/stuck");
    if let Some(script) = script {
        let plugin = json!({"name": "pre-function", "config": {"access": [script(address.port())]}});
        admin.post("/routes/stuck/plugins", &plugin).expecting(201);
    }
    let _streams: Vec<_> = (0..7).map(|_| open_streams(&node)).collect();

    eventually(DEADLINE, "the verdict names the service", || {
        let reasons = admin.status()?["verdict"]["reasons"].to_string();
        let is_named = reasons.contains("connections are short: service stuck has");
        is_named.then_some(()).ok_or(reasons)
    });
    // Enough for the store to need new files.
    for _ in 0..12 {
        let plugin =
            json!({"name": "request-termination", "enabled": false, "config": {"body": "x".repeat(400_000)}});
        let created = admin.post("/plugins", &plugin).expecting(201).json();
        admin
            .delete(&format!("/plugins/{}", created["id"].as_str().expect("an id")))
            .expecting(204);
    }
    node.fetch("/other").expecting(200);
    let probe = Admin::at(node.addresses().status)
        .get("/status/writable")
        .expecting(200);
    assert!(!probe.text().contains("service stuck"), "{probe:?}");
}

#[test]
fn streams_to_a_stuck_service_leave_files_for_the_store_and_for_other_services() {
    check(None);
}

#[test]
fn a_script_that_opens_several_sockets_for_each_request_leaves_files_for_others() {
    check(Some(|port| {
        format!(
            "local held = {{}}
            for n = 1, 4 do held[n] = ngx.socket.udp(); held[n]:setpeername('127.0.0.1', {port}) end
            ngx.sleep(50)
            held[1]:close()"
        )
    }));
}
