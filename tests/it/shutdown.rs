//! Graceful shutdown: draining, its timeout, and the startup log.

use std::{
    net::TcpStream,
    thread,
    time::{Duration, Instant},
};
use troop_tests::{
    admin::Admin,
    cluster::with_cluster_and,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    permits::ProcessPermits,
    ports, preload, program,
    wire::{Connection, Request},
};

/// A node with the route `/slow`.
fn node_with(origin: &Origin, settings: &[(&str, &str)]) -> Node {
    let node = Node::single(settings);
    node.admin().publish("slow", origin.address(), "/slow");
    node
}

/// A request that the origin received and holds.
fn held_request(node: &Node, origin: &Origin) -> Connection {
    let mut connection = node.connect();
    connection
        .send(&Request::get("/slow/held"))
        .expect("the request is sent");
    eventually(DEADLINE, "the origin holds the request", || {
        if origin.held_requests() == 1 {
            Ok(())
        } else {
            Err(origin.held_requests())
        }
    });
    connection
}

fn wait_refused(node: &Node) {
    eventually(
        DEADLINE,
        "new connections are refused",
        || match TcpStream::connect(node.addresses().proxy) {
            Err(_) => Ok(()),
            Ok(_) => Err("one was accepted"),
        },
    );
}

/// Calls `stop`, and waits until the node has closed an idle connection.
fn drain<T>(node: &Node, stop: impl FnOnce() -> T) -> T {
    let mut idle = node.connect();
    idle.exchange(&Request::get("/")).expect("a response");
    let result = stop();
    assert!(idle.is_closed(), "idle connections are closed");
    result
}

fn websocket(node: &Node) -> Connection {
    let upgrade = Request::get("/slow")
        .header("Connection", "Upgrade")
        .header("Upgrade", "websocket")
        .header("Sec-WebSocket-Version", "13")
        .header("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ==");
    let mut connection = node.connect();
    connection.exchange(&upgrade).expect("a response").expecting(101);
    connection
}

#[test]
fn a_single_node_serves_new_clients_until_its_old_ones_are_gone() {
    let origin = Origin::start("origin");
    let mut node = node_with(&origin, &[("drain_timeout", "10m"), ("drain_notice", "0")]);
    let old = websocket(&node);
    drain(&node, || node.terminate());
    node.fetch("/slow").expecting(200);
    let (mut tunnel, mut request) = (websocket(&node), held_request(&node, &origin));
    drop(old);
    wait_refused(&node);
    assert_eq!(tunnel.read(4).expect("a close frame"), b"\x88\x02\x03\xe9");
    assert!(tunnel.is_closed(), "a new WebSocket does not delay the exit");
    origin.release();
    request.receive("GET").expect("a response").expecting(200);
    assert_eq!(node.wait_exit(), Some(0));
}

/// RocksDB first writes its statistics some seconds after the start, with static objects that `exit` destroys.
#[test]
fn a_process_that_stalls_while_it_exits_does_not_crash() {
    const STALL: &str =
        "#include <unistd.h>\n__attribute__((destructor)) static void stall(void) { sleep(6); }";
    let _permits = ProcessPermits::take(1);
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::new("alone", &[]);
    node.start_with_env(&[("LD_PRELOAD", &preload::compile(STALL, directory.path()))]);
    node.wait_answering();
    assert_eq!(node.stop(), Some(0));

    // This start fails when the store is open.
    node.set("declarative_config_string", "services: 7");
    node.start_with_env(&[("LD_PRELOAD", &preload::compile(STALL, directory.path()))]);
    assert_eq!(node.wait_exit(), Some(1), "{}", node.log());
}

#[test]
fn open_requests_finish_after_sigterm() {
    let origin = Origin::start("origin");
    let mut node = node_with(&origin, &[("drain_timeout", "60s")]);
    let mut open = held_request(&node, &origin);
    let mut idle = node.connect();
    idle.exchange(&Request::get("/slow"))
        .expect("a response")
        .expecting(200);
    node.terminate();
    assert!(idle.is_closed(), "idle connections are closed");
    assert!(
        node.is_running(),
        "it must wait for the open request:\n{}",
        node.log()
    );
    origin.release();
    let response = open
        .receive("GET")
        .expect("the open request is answered")
        .expecting(200);
    assert!(
        response.required_header("Connection").contains("close"),
        "{response:?}"
    );
    assert_eq!(node.wait_exit(), Some(0));
}

#[test]
fn drain_timeout_cuts_open_requests() {
    let origin = Origin::start("origin");
    let mut node = node_with(&origin, &[("drain_timeout", "500ms")]);
    let mut open = held_request(&node, &origin);
    let started = Instant::now();
    node.terminate();
    node.wait_exit();
    assert!(
        started.elapsed() < Duration::from_secs(60),
        "{:?}",
        started.elapsed()
    );
    assert!(open.receive("GET").is_err(), "the connection is closed");
}

#[test]
fn a_second_sigterm_stops_the_node_at_once() {
    let origin = Origin::start("origin");
    let mut node = node_with(&origin, &[("drain_timeout", "10m")]);
    let _open = held_request(&node, &origin);
    drain(&node, || node.terminate());
    node.terminate();
    node.wait_exit();
}

#[test]
fn the_stop_command_returns_when_the_node_has_drained_and_exited() {
    let origin = Origin::start("origin");
    let mut node = node_with(&origin, &[("drain_timeout", "60s")]);
    let mut open = held_request(&node, &origin);
    let admin = node.addresses().admin.to_string();
    let stop = drain(&node, || {
        thread::spawn(move || program::run(&["stop", "--output", "json", "--admin", &admin]))
    });
    assert!(!stop.is_finished(), "it returned before the node exited");
    origin.release();
    open.receive("GET")
        .expect("the open request is answered")
        .expecting(200);
    let stopped = stop.join().expect("the command ran").expecting(0);
    assert_eq!(stopped.json()["stopped"], true);
    assert!(
        TcpStream::connect(node.addresses().admin).is_err(),
        "the Admin API still listens"
    );
    assert_eq!(node.wait_exit(), Some(0));
}

/// Its data directory and its ports are free.
#[test]
fn a_stopped_node_can_be_started_again_at_once() {
    let mut node = Node::single(&[]);
    for _ in 0..3 {
        node.run_command(&["stop"]).expecting(0);
        assert_eq!(node.start_again(), Some(0));
        node.wait_healthy();
    }
}

/// Members keep connections to each other open. Waiting for them to close would take until the end of a timeout.
#[test]
fn a_member_without_clients_stops_quickly() {
    with_cluster_and(3, &[("drain_timeout", "10m")], |cluster| {
        for n in cluster.numbers() {
            let started = Instant::now();
            assert_eq!(cluster.node_mut(n).stop(), Some(0));
            let took = started.elapsed();
            let log = cluster.node(n).log();
            assert!(!log.contains("did not end in time"), "{log}");
            assert!(took < Duration::from_secs(60), "{took:?}");
            cluster.node_mut(n).start();
            cluster.node_mut(n).wait_healthy();
        }
    });
}

#[test]
fn startup_logs_every_listener_with_its_protocols() {
    let mut node = Node::new("alone", &[("plugins", "bundled, my-own")]);
    let (proxy, stream) = (node.addresses().proxy, ports::free());
    node.set("proxy_listen", &format!("{proxy}, 127.0.0.1:0 ssl http2"));
    node.set("stream_listen", &format!("{stream}, 127.0.0.1:0 udp"));
    node.start();
    node.wait_healthy();
    let log = node.log();
    let logged = |words: &[&str]| {
        log.lines()
            .any(|line| words.iter().all(|word| line.contains(word)))
    };
    let addresses = node.addresses();
    for (listener, address, protocols) in [
        ("the proxy listens", proxy.to_string(), "http"),
        ("the proxy listens", "127.0.0.1:".to_owned(), "https http2"),
        ("the proxy listens", stream.to_string(), "tcp"),
        ("the proxy listens", "127.0.0.1:".to_owned(), "udp"),
        ("the admin API listens", addresses.admin.to_string(), "http"),
        ("the status API listens", addresses.status.to_string(), "http"),
        ("the peer port listens", addresses.peer.to_string(), "grpc"),
    ] {
        assert!(
            logged(&[listener, &address, protocols]),
            "{listener} {protocols}:\n{log}"
        );
    }
    assert!(logged(&["is not installed", "my-own"]), "{log}");
    assert_eq!(node.stop(), Some(0));
}

/// A load balancer needs a few seconds to see that the node is not ready. Until then, connections must not be
/// refused.
#[test]
fn a_stopping_node_is_not_ready_but_accepts_connections_during_drain_notice() {
    let origin = Origin::start("origin");
    let mut node = node_with(&origin, &[("drain_notice", "10m")]);
    let status = Admin::at(node.addresses().status);
    status.get("/status/ready").expecting(200);
    node.terminate();
    eventually(DEADLINE, "it is not ready", || {
        let response = status
            .try_send(&Request::get("/status/ready"))
            .map_err(|error| error.to_string())?;
        if response.status == 503 {
            Ok(())
        } else {
            Err(response.text())
        }
    });
    node.fetch("/slow").expecting(200);
    // A second signal ends the notice.
    node.terminate();
    node.wait_exit();

    node.set("drain_notice", "1s");
    node.start();
    node.wait_healthy();
    status.get("/status/ready").expecting(200);
    let signaled = Instant::now();
    node.terminate();
    wait_refused(&node);
    assert!(
        signaled.elapsed() >= Duration::from_secs(1),
        "{:?}",
        signaled.elapsed()
    );
    assert_eq!(node.wait_exit(), Some(0));
}
