//! Starts the origin, the line and the clients, and the nodes between them.

use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rcgen::{CertifiedKey, KeyPair, PublicKeyData as _, generate_simple_self_signed};
use serde_json::{Value, json};
use std::{
    io::{BufRead, BufReader, Read},
    net::SocketAddr,
    process::{Child, ChildStdout, Command, Stdio},
};
use troop_tests::{admin::merged, browser::Browser, node::Node, ports, program};

/// A process that prints `begun` as its first line. It is ended when it is dropped.
pub struct Part {
    process: Child,
    output: BufReader<ChildStdout>,
}

impl Part {
    #[track_caller]
    pub fn start(command: &mut Command) -> Part {
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("a process");
        let (mut output, mut first) = (
            BufReader::new(process.stdout.take().expect("a pipe")),
            String::new(),
        );
        output.read_line(&mut first).expect("a line");
        let part = Part { process, output };
        assert_eq!(first, "begun\n", "{command:?}");
        part
    }

    pub fn of_go(name: &str, argument: &str) -> Part {
        let mut command = Command::new(program::of_go("lines"));
        Part::start(
            command
                .args([name, argument])
                .env("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING", "true"),
        )
    }

    /// Starts a line to `targets` with `rate` bytes per second, and returns it with its address.
    pub fn line(targets: &Value, rate: u64, delay_ms: u64) -> (Part, SocketAddr) {
        let address = ports::free();
        let line = json!({"listen": address, "targets": targets, "rate": rate, "delay_ms": delay_ms});
        (Part::of_go("line", &line.to_string()), address)
    }

    /// Returns when the client has made a first request, and is beginning with `exchanges`.
    pub fn client(address: SocketAddr, version: u64, window: u64, exchanges: &Value) -> Part {
        let client = json!({"address": address, "version": version, "window": window, "timeout_ms": 90_000, "exchanges": exchanges});
        Part::of_go("client", &client.to_string())
    }

    pub fn next_line(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("a line");
        line
    }

    /// Ends the input of the process, and returns what it has printed when it has exited.
    #[track_caller]
    pub fn finish(mut self) -> String {
        drop(self.process.stdin.take());
        let mut text = String::new();
        self.output.read_to_string(&mut text).expect("text");
        assert!(self.process.wait().expect("a process").success(), "{text}");
        text
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        program::end(&mut self.process);
    }
}

/// An origin, and the certificate and services with which nodes publish it.
pub struct Site {
    _origin: Part,
    address: SocketAddr,
    pub certificate: CertifiedKey<KeyPair>,
}

impl Site {
    pub fn start() -> Site {
        let address = ports::free();
        let certificate = generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
        Site {
            _origin: Part::of_go("origin", &address.to_string()),
            address,
            certificate,
        }
    }

    /// Starts a node whose proxy port serves the site with all three versions of HTTP.
    pub fn node(&self, settings: &[(&str, &str)]) -> Node {
        let mut node = Node::new(
            "alone",
            &[&[("listener_ports", "10000-32767")], settings].concat(),
        );
        Site::secure(&mut node);
        node.start();
        node.wait_healthy();
        self.publish(&node);
        node
    }

    /// Makes the proxy port use TLS from the next start on.
    pub fn secure(node: &mut Node) {
        node.set(
            "proxy_listen",
            &format!("{} ssl http2 quic", node.addresses().proxy),
        );
    }

    pub fn publish(&self, node: &Node) {
        let service = |name: &str, more: Value| {
            let route = json!({"name": name, "paths": [format!("/{name}")], "request_buffering": name == "plain", "response_buffering": name == "plain"});
            merged(
                json!({"name": name, "url": format!("http://{}", self.address), "retries": 0, "routes": [route]}),
                more,
            )
        };
        let queued = json!({"max_concurrent_requests": 8, "max_waiting_requests": 200});
        let CertifiedKey { cert, signing_key } = &self.certificate;
        let file = json!({
            "_format_version": "3.0",
            "certificates": [{"cert": cert.pem(), "key": signing_key.serialize_pem(), "snis": [{"name": "localhost"}]}],
            "services": [service("plain", json!({})), service("unbuffered", json!({})), service("queued", queued)],
        });
        node.admin().post("/config?wait=all", &file).expecting(201);
    }

    pub fn move_to_listener(&self, node: &Node, port: u16) {
        let admin = node.admin();
        admin.create(
            "/listeners",
            &json!({"name": "public", "protocol": "https", "port": port, "quic": true}),
        );
        for route in ["plain", "unbuffered", "queued"] {
            admin
                .patch(&format!("/routes/{route}"), &json!({"listeners": ["public"]}))
                .expecting(200);
        }
    }

    /// Starts Chromium, and opens a page of the site over HTTP/2 or HTTP/3.
    pub fn browser(&self, address: SocketAddr, version: u64) -> Browser {
        let origin = format!("localhost:{}", address.port());
        let key_hash = STANDARD.encode(digest(
            &SHA256,
            &self.certificate.signing_key.subject_public_key_info(),
        ));
        let browser = Browser::start_with(&[
            // Chromium follows `Alt-Svc` only to servers whose certificates are of a public authority.
            if version == 3 {
                format!("--origin-to-force-quic-on={origin}")
            } else {
                "--disable-quic".to_owned()
            },
            format!("--ignore-certificate-errors-spki-list={key_hash}"),
            "--host-resolver-rules=MAP localhost 127.0.0.1".to_owned(),
        ]);
        browser.open(&format!("https://{origin}/plain/page"));
        let protocol = browser.run(
            "return performance.getEntriesByType('navigation')[0].nextHopProtocol",
            &json!([]),
        );
        assert_eq!(protocol, Ok(json!(format!("h{version}"))));
        browser
    }
}

/// Makes the page fetch `count` downloads of `bytes` at once, and returns the failures. Each one names the part of the
/// response and the time, because a request that Chromium never sent fails at once with the same error as a lost response.
pub fn fetch_all(browser: &Browser, count: usize, bytes: usize) -> Value {
    let script = "const [count, bytes] = arguments;
        const get = async () => {
            const began = Date.now();
            const failed = part => error => Promise.reject(`${part}, after ${Date.now() - began} ms: ${error}`);
            const response = await fetch(`/plain/download?bytes=${bytes}&id=${crypto.randomUUID()}`).catch(failed('head'));
            const body = await response.arrayBuffer().catch(failed('body'));
            return body.byteLength == bytes ? [] : [body.byteLength];
        };
        return Promise.all([...Array(count)].map(() => get().catch(String))).then(all => all.flat())";
    browser.run(script, &json!([count, bytes])).expect("a result")
}
