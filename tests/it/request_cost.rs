//! What a proxied request costs in allocations and system calls, for each version of HTTP. Unlike time, these counts do not
//! depend on the machine. A ceiling rises only for a reason that the commit gives.
//!
//! One client sends one request after the other, so no two requests share a system call. The system calls are those of the
//! worker's thread, and the allocations are counted for each request.

use serde_json::json;
use std::{cell::LazyCell, fs, net::SocketAddr, path::Path, process::Command, thread, time::Duration};
use tempfile::TempDir;
use tokio::{net::TcpStream, runtime::Runtime};
use troop_test_kit::http3::{self, Http3Client};
use troop_tests::{
    allocations::{Allocations, per_operation},
    deadline::{DEADLINE, eventually},
    http_server::{HttpServer, response},
    node::Node,
    ports,
    tls_files::TlsFiles,
    wire::{self, Request},
};

const REQUESTS: u32 = 200;
/// The first requests open connections and fill caches, and are not counted.
const WARM_REQUESTS: u32 = 20;
const LARGE_BYTES: usize = 4 << 20;

/// The name of each workload, with its ceilings for allocations and for system calls. HTTP/3 has the widest margin, because
/// timing decides how many acknowledgements travel in packets of their own.
const CEILINGS: [(&str, [f64; 2]); 4] = [
    ("HTTP/1.1", [0.0, 4.3]),
    ("a new connection", [16.0, 10.5]),
    ("HTTP/2", [11.0, 4.3]),
    ("HTTP/3", [21.0, 6.5]),
];

#[test]
fn a_request_stays_below_its_ceilings_of_allocations_and_system_calls() {
    let (files, traces, runtime) = (
        TlsFiles::make(),
        TempDir::new().expect("a directory"),
        Runtime::new().expect("a runtime"),
    );
    files.add("own", "a.test");
    let [http1, http2, http3] = [(); 3].map(|()| ports::free());
    let [certificate, key] = ["own.pem", "own.key"].map(|name| files.path(name).display().to_string());
    let listen = format!("{http1}, {http2} http2, {http3} ssl quic");
    let settings = [
        ("proxy_listen", &*listen),
        ("ssl_cert", &certificate),
        ("ssl_cert_key", &key),
        ("workers", "1"),
        // The headers with latencies change more often on a busy machine, and each change allocates.
        ("headers", "server_tokens, X-Kong-Request-Id"),
        ("proxy_access_log", "off"),
        // A sampled request allocates four times, and at this rate most requests would be sampled.
        ("request_sample", "off"),
    ];
    let (mut node, mut strace) = (Node::new("node", &settings), Command::new("strace"));
    // Each thread gets a file with a line for each call. How often a thread waits depends on the timing, so that is left out.
    strace.args([
        "--daemonize",
        "--follow-forks",
        "--output-separately",
        "--trace=!/epoll_p?wait|futex",
        "--output",
    ]);
    strace.arg(traces.path().join("calls"));
    let allocations = Allocations::open();
    strace.envs([allocations.variable()]);
    node.start_under(strace);
    node.wait_healthy();
    wait_for_disk_reserve(&node);
    let origin = HttpServer::start(|request| {
        response(
            200,
            "x".repeat(if request.path() == "/large" {
                LARGE_BYTES
            } else {
                128
            }),
        )
    });
    node.admin().create(
        "/services",
        &json!({"name": "s", "url": format!("http://{}", origin.address())}),
    );
    node.admin()
        .create("/services/s/routes", &json!({"paths": ["/"]}));

    let (request, closing) = (Request::get("/"), Request::get("/").header("Connection", "close"));
    // Each client connects at its first request, because the node closes a connection that stays unused.
    let mut kept = LazyCell::new(|| wire::Connection::open(http1).expect("a connection"));
    let streams = LazyCell::new(|| runtime.block_on(connect_http2(http2)));
    let quic = LazyCell::new(|| {
        let connecting =
            async { Http3Client::connect(http3::endpoint(files.client_config()), http3, "a.test").await };
        runtime.block_on(connecting).expect("a connection")
    });
    let clients: [&mut dyn FnMut() -> u16; 4] = [
        &mut || kept.exchange(&request).expect("a response").status,
        &mut || wire::send(http1, &closing).expect("a response").status,
        &mut || runtime.block_on(get_over_http2(streams.clone())),
        &mut || runtime.block_on(quic.send(&request)).expect("a response").status,
    ];
    let mut exceeded = Vec::new();
    for (client, (name, ceilings)) in clients.into_iter().zip(CEILINGS) {
        let counts = per_request(&node, traces.path(), &allocations, client);
        println!("{name}: {counts:?} allocations and system calls");
        assert!(counts[1] >= 3.0, "strace has missed calls of {name}");
        if counts[0] > ceilings[0] || counts[1] > ceilings[1] {
            exceeded.push(format!("{name} takes {counts:?}, and may take {ceilings:?}"));
        }
    }
    assert!(exceeded.is_empty(), "{exceeded:#?}");

    assert_eq!(
        wire::send(http1, &Request::get("/large"))
            .expect("a response")
            .body
            .len(),
        LARGE_BYTES
    );
    assert!(
        worker_trace(&node, traces.path()).contains("splice("),
        "a large body was copied"
    );
}

/// A new node fills its disk reserve in the background. The test must not count the allocations of that work.
fn wait_for_disk_reserve(node: &Node) {
    let slices = || fs::read_dir(node.data_dir().join("reserve")).map_or(0, Iterator::count);
    eventually(DEADLINE, "the reserve has stopped growing", || {
        let before = slices();
        thread::sleep(Duration::from_millis(500));
        if slices() == before { Ok(()) } else { Err(before) }
    });
}

fn per_request(
    node: &Node,
    traces: &Path,
    allocations: &Allocations,
    send: &mut dyn FnMut() -> u16,
) -> [f64; 2] {
    (0..WARM_REQUESTS).for_each(|_| assert_eq!(send(), 200));
    let calls_before = worker_calls(node, traces);
    let [allocated] = per_operation([allocations], REQUESTS.into(), |_| assert_eq!(send(), 200));
    let calls = worker_calls(node, traces) - calls_before;
    [allocated as f64, calls as f64 / f64::from(REQUESTS)]
}

fn worker_calls(node: &Node, traces: &Path) -> usize {
    worker_trace(node, traces).lines().count()
}

fn worker_trace(node: &Node, traces: &Path) -> String {
    let threads = fs::read_dir(format!("/proc/{}/task", node.pid()))
        .expect("threads")
        .flatten();
    let mut workers = threads.filter(|thread| {
        fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.starts_with("worker"))
    });
    let id = workers.next().expect("a worker").file_name();
    fs::read_to_string(traces.join(format!("calls.{}", id.display()))).expect("a trace")
}

async fn connect_http2(address: SocketAddr) -> h2::client::SendRequest<bytes::Bytes> {
    let stream = TcpStream::connect(address).await.expect("a connection");
    stream.set_nodelay(true).expect("a socket");
    let (sender, connection) = h2::client::handshake(stream).await.expect("a handshake");
    tokio::spawn(connection);
    sender
}

async fn get_over_http2(sender: h2::client::SendRequest<bytes::Bytes>) -> u16 {
    let request = http::Request::get("http://a.test/").body(()).expect("a request");
    let mut sender = sender.ready().await.expect("a connection");
    let mut response = sender
        .send_request(request, true)
        .expect("a stream")
        .0
        .await
        .expect("a response");
    while response.body_mut().data().await.is_some() {}
    response.status().as_u16()
}
