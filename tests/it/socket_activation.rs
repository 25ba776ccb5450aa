//! Listening sockets that a supervisor passes to the node, as systemd does.

use rustix::fs::OFlags;
use serde_json::json;
use std::{
    fs::{self, File, Permissions},
    net::{TcpListener, UdpSocket},
    os::{
        fd::AsFd,
        unix::{fs::PermissionsExt, net::UnixListener},
    },
    process::{Child, Stdio},
};
use tempfile::NamedTempFile;
use tokio::runtime::Runtime;
use troop_test_kit::http3::{Http3Client, endpoint};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    permits::ProcessPermits,
    ports, program,
    tls_files::TlsFiles,
    wire::Request,
};

struct Activated {
    process: Child,
    log: NamedTempFile,
}

impl Activated {
    /// The socket is passed as standard input, because other numbers need `unsafe`.
    fn start(node: &Node, socket: &impl AsFd) -> Self {
        let log = NamedTempFile::new().expect("a file");
        let mut command = node.command();
        command.env("LISTEN_FDS", "1").env("LISTEN_FDS_FIRST_FD", "0");
        command.stdin(socket.as_fd().try_clone_to_owned().expect("a handle"));
        command.stdout(Stdio::null());
        command.stderr(File::create(log.path()).expect("a file"));
        let process = command.spawn().expect("a process");
        Activated { process, log }
    }

    #[track_caller]
    fn wait_logged(&self, text: &str) {
        eventually(DEADLINE, text, || {
            let log = fs::read_to_string(self.log.path()).expect("a log");
            if log.contains(text) { Ok(()) } else { Err(log) }
        });
    }
}

impl Drop for Activated {
    fn drop(&mut self) {
        program::end(&mut self.process);
    }
}

#[test]
fn a_request_between_two_processes_waits_and_is_answered() {
    let _permit = ProcessPermits::take(1);
    let node = Node::new("alone", &[]);
    let socket = TcpListener::bind(node.addresses().proxy).expect("a free port");
    for _ in 0..2 {
        let mut waiting = node.connect();
        waiting.send(&Request::get("/")).expect("the request is sent");
        let running = Activated::start(&node, &socket);
        running.wait_logged("the admin API listens");
        waiting.receive("GET").expect("a response").expecting(404);

        let info =
            fs::read_to_string(format!("/proc/{}/fdinfo/0", running.process.id())).expect("an open file");
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:"));
        let flags = u32::from_str_radix(flags.expect("flags").trim(), 8).expect("a number");
        assert_ne!(flags & OFlags::CLOEXEC.bits(), 0, "child processes would get it");
        node.run_command(&["stop"]).expecting(0);
    }
}

#[test]
fn a_datagram_socket_serves_http3() {
    let (_permit, address) = (ProcessPermits::take(1), ports::free());
    let node = Node::new("alone", &[("proxy_listen", &format!("{address} ssl quic"))]);
    let socket = UdpSocket::bind(address).expect("a free port");
    let running = Activated::start(&node, &socket);
    running.wait_logged("the admin API listens");

    // A server answers a first packet of an unknown version of QUIC with the version 0 and the list of those that it knows.
    let (client, mut packet) = (UdpSocket::bind("127.0.0.1:0").expect("a free port"), [0; 1_200]);
    packet[..6].copy_from_slice(&[0xc0, 0x1a, 0x2a, 0x3a, 0x4a, 8]);
    client.send_to(&packet, address).expect("the packet is sent");
    client.set_read_timeout(Some(DEADLINE)).expect("a timeout");
    client.recv(&mut packet).expect("an answer");
    assert_eq!(packet[1..5], [0; 4]);
}

#[test]
fn a_socket_that_matches_no_listener_is_named() {
    let _permit = ProcessPermits::take(1);
    let node = Node::new("alone", &[]);
    let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let running = Activated::start(&node, &socket);
    running.wait_logged("a socket from systemd is not used");
    running.wait_logged(&socket.local_addr().expect("an address").to_string());
}

#[test]
fn an_admin_socket_that_every_user_may_use_is_refused() {
    let _permit = ProcessPermits::take(1);
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("admin.sock");
    let socket = UnixListener::bind(&path).expect("a socket");
    let node = Node::new("alone", &[("admin_listen", &format!("unix:{}", path.display()))]);
    for (mode, logged) in [(0o666, "SocketMode=0600"), (0o600, "the admin API listens")] {
        fs::set_permissions(&path, Permissions::from_mode(mode)).expect("our own file");
        Activated::start(&node, &socket).wait_logged(logged);
    }
}

#[test]
fn one_dual_stack_socket_serves_the_entries_of_both_families() {
    let (_permit, address, files) = (ProcessPermits::take(1), ports::free(), TlsFiles::make());
    let port = address.port();
    let node = Node::new(
        "alone",
        &[(
            "proxy_listen",
            &format!("0.0.0.0:{port} ssl quic, [::]:{port} ssl quic"),
        )],
    );
    let socket = UdpSocket::bind(("::", port)).expect("a free port");
    let running = Activated::start(&node, &socket);
    running.wait_logged("the cluster has a leader");
    files.add("own", "a.test");
    let certificate =
        json!({"cert": files.read("own.pem"), "key": files.read("own.key"), "snis": ["a.test"]});
    node.admin().create("/certificates", &certificate);

    let runtime = Runtime::new().expect("a runtime");
    let fetch = |tls| async move {
        let client = Http3Client::connect(endpoint(tls), address, "a.test")
            .await
            .expect("a handshake");
        client.send(&Request::get("/")).await.expect("a response").status
    };
    for client in Vec::from_iter((0..80).map(|_| runtime.spawn(fetch(files.client_config())))) {
        assert_eq!(runtime.block_on(client).expect("a client"), 404);
    }
}
