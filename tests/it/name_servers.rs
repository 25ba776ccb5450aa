//! Each kind of caller reaches a server whose name only the name server of `dns_resolver` knows, and follows it when
//! the network changes.

use serde_json::{Value, json};
use std::{
    io::Read as _,
    net::{TcpListener, TcpStream, UdpSocket},
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, channel},
    thread,
    time::Duration,
};
use troop_tests::{
    collector::Collector,
    deadline::{DEADLINE, eventually, wait_for_time_left},
    http_server::HttpServer,
    node::Node,
    origin::Origin,
    ports,
    program::{finish_within, program},
    seeds::seeds,
    wire::Request,
};

const NAME: &str = "only.test";

/// Its address. It says that [`NAME`] is 127.0.0.1, and that nothing else exists.
pub fn name_server() -> String {
    // RFC 1035 §4.1. The question for the `A` record, and an answer that points back at its name.
    const QUESTION: &[u8] = b"\x04only\x04test\0\0\x01\0\x01";
    const ANSWER: &[u8] = b"\xc0\x0c\0\x01\0\x01\0\0\0\x3c\0\x04\x7f\0\0\x01";
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let address = socket.local_addr().expect("an address").to_string();
    thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut query) {
            let (id, rest) = (&query[..2], &query[12..length]);
            let response = if rest.starts_with(QUESTION) {
                [id, b"\x81\x80\0\x01\0\x01\0\0\0\0", QUESTION, ANSWER].concat()
            } else {
                [id, b"\x81\x83", &query[4..length]].concat()
            };
            socket.send_to(&response, from).expect("a way back");
        }
    });
    address
}

/// A node with a route `/p` and this plugin.
fn node_with(plugin: &str, config: &Value) -> (Node, Origin) {
    let origin = Origin::start("origin");
    let node = Node::single(&[("dns_resolver", &name_server()), ("untrusted_lua", "on")]);
    node.admin().publish("p", origin.address(), "/p");
    let plugin = json!({"name": plugin, "config": config});
    node.admin().post("/plugins?wait=all", &plugin).expecting(201);
    (node, origin)
}

/// A port, and the first bytes of its first connection.
fn first_bytes() -> (u16, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("an address").port();
    let (sender, receiver) = channel();
    thread::spawn(move || {
        let (mut connection, _) = listener.accept().expect("a connection");
        let mut bytes = [0; 4096];
        let length = connection.read(&mut bytes).expect("bytes");
        sender.send(String::from_utf8_lossy(&bytes[..length]).into_owned())
    });
    (port, receiver)
}

struct RedisProcess(Child);

impl Drop for RedisProcess {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs Redis"]
fn limits_are_counted_in_redis_from_the_first_request_on() {
    let address = ports::free();
    let mut redis = Command::new("redis-server");
    redis.args([
        "--bind",
        "127.0.0.1",
        "--save",
        "",
        "--port",
        &address.port().to_string(),
    ]);
    let _redis = RedisProcess(redis.stdout(Stdio::null()).spawn().unwrap());
    eventually(DEADLINE, "Redis listens", || TcpStream::connect(address));
    wait_for_time_left(Duration::from_secs(86_400));
    let redis = json!({"host": NAME, "port": address.port(), "timeout": 60_000});
    let (mut node, _origin) = node_with(
        "rate-limiting",
        &json!({"day": 1, "policy": "redis", "redis": redis}),
    );
    node.fetch("/p").expecting(200);
    node.fetch("/p").expecting(429);
    // The plugin now connects with the first configuration of the node.
    node.stop();
    node.start();
    node.wait_healthy();
    node.fetch("/p").expecting(429);
    assert!(!node.log().contains("cannot connect to Redis"), "{}", node.log());
}

#[test]
fn log_entries_are_delivered_over_http() {
    let collector = HttpServer::start(|_| (200, Vec::new(), String::new()));
    let url = format!("http://{NAME}:{}/", collector.address().port());
    let (node, _origin) = node_with("http-log", &json!({"http_endpoint": url}));
    node.fetch("/p?marked").expecting(200);
    let entry = eventually(DEADLINE, "an entry arrives", || {
        collector.bodies().pop().ok_or_else(|| node.log())
    });
    assert!(entry.contains("marked"), "{entry}");
}

#[test]
fn log_entries_are_delivered_over_tcp() {
    let (port, received) = first_bytes();
    let (node, _origin) = node_with("tcp-log", &json!({"host": NAME, "port": port}));
    node.fetch("/p?marked").expecting(200);
    let entry = received.recv_timeout(DEADLINE).expect("an entry arrives");
    assert!(entry.contains("marked"), "{entry}");
}

#[test]
fn log_entries_are_delivered_over_udp() {
    let collector = UdpSocket::bind("127.0.0.1:0").unwrap();
    collector.set_read_timeout(Some(DEADLINE)).unwrap();
    let port = collector.local_addr().unwrap().port();
    let (node, _origin) = node_with("udp-log", &json!({"host": NAME, "port": port}));
    node.fetch("/p?marked").expecting(200);
    let mut entry = vec![0; 65_536];
    let length = collector.recv(&mut entry).expect("an entry arrives");
    assert!(String::from_utf8_lossy(&entry[..length]).contains("marked"));
}

#[test]
fn the_ldap_server_is_asked() {
    let (port, received) = first_bytes();
    let config = json!({"ldap_host": NAME, "ldap_port": port, "base_dn": "dc=test", "attribute": "cn"});
    let (node, _origin) = node_with("ldap-auth", &config);
    // ann:secret
    node.proxy(&Request::get("/p").header("Authorization", "ldap YW5uOnNlY3JldA=="));
    let bind = received.recv_timeout(DEADLINE).expect("a request arrives");
    assert!(bind.contains("cn=ann,dc=test"), "{bind}");
}

#[test]
fn the_openid_provider_is_discovered() {
    let provider = HttpServer::start(|request| {
        let url = format!("http://{}", request.header("Host").unwrap_or_default());
        let document = json!({
            "issuer": url, "jwks_uri": format!("{url}/keys"), "authorization_endpoint": format!("{url}/login"), "keys": [],
        });
        (200, Vec::new(), document.to_string())
    });
    let issuer = format!("http://{NAME}:{}", provider.address().port());
    let config = json!({
        "issuer": issuer, "client_id": "shop", "client_secret": "secret", "auth_methods": ["authorization_code", "session"],
    });
    let (node, _origin) = node_with("openid-connect", &config);
    let location = eventually(DEADLINE, "browsers are sent to the provider", || {
        let response = node.fetch("/p");
        response
            .header("Location")
            .map(str::to_owned)
            .ok_or(response.status)
    });
    assert!(location.starts_with(&format!("{issuer}/login")), "{location}");
}

#[test]
fn a_script_reaches_its_server() {
    let server = HttpServer::start(|_| (200, Vec::new(), "reached".to_owned()));
    let script = format!(
        "local response, reason = require('resty.http').new():request_uri('http://{NAME}:{}/')
        return kong.response.exit(200, response and response.body or reason)",
        server.address().port()
    );
    let (node, _origin) = node_with("pre-function", &json!({"access": [script]}));
    assert_eq!(node.fetch("/p").text(), "reached");
}

#[test]
fn spans_reach_the_tracing_endpoint() {
    let (origin, collector) = (Origin::start("origin"), Collector::start());
    let node = Node::single(&[
        ("dns_resolver", &name_server()),
        ("tracing_instrumentations", "all"),
        ("tracing_sampling_rate", "1"),
        (
            "tracing_endpoint",
            &collector.endpoint().replace("127.0.0.1", NAME),
        ),
    ]);
    node.admin().publish("p", origin.address(), "/p");
    eventually(DEADLINE, "spans arrive", || {
        node.fetch("/p").expecting(200);
        collector.spans().pop().ok_or_else(|| node.log())
    });
}

#[test]
#[ignore = "needs dnsmasq, nftables and the Python clients"]
fn every_caller_follows_real_servers_that_move_and_fail() {
    for seed in seeds(1) {
        let mut script = Command::new("unshare");
        script
            .args(["--net", "--mount", "--pid", "--kill-child", "--mount-proc"])
            .arg(crate::clients::python().get_program());
        script
            .arg("-B")
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/clients/changing_world"))
            .arg(program())
            .arg(seed.to_string());
        println!(
            "{}",
            finish_within(script, Duration::from_secs(600))
                .expecting(0)
                .stdout
        );
    }
}
