//! TCP services get the client's address in a PROXY header. A real HAProxy reads the headers.

use serde_json::{Value, json};
use std::{
    fs,
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    process::{Child, Command},
};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    ports,
    tls_files::TlsFiles,
};

struct Haproxy(Child);

impl Drop for Haproxy {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

/// Points the route of `listener` at this service, connects, and sends `bytes`.
fn send(node: &Node, listener: SocketAddr, service: &Value, bytes: &str) -> TcpStream {
    node.admin().put("/services/s", service).expecting(200);
    let route = json!({"protocols": ["tcp"], "destinations": [{"port": listener.port()}]});
    node.admin().put("/services/s/routes/r", &route).expecting(200);
    let mut client = TcpStream::connect(listener).expect("a connection");
    client.set_read_timeout(Some(DEADLINE)).expect("a socket");
    client.write_all(bytes.as_bytes()).expect("sent");
    client
}

#[test]
fn kongs_setting_sends_version_1_unless_the_service_chooses() {
    let (listener, backend) = (ports::free(), TcpListener::bind("127.0.0.1:0").unwrap());
    let mut node = Node::new("node", &[("stream_listen", &listener.to_string())]);
    node.start_with_env(&[("KONG_NGINX_SPROXY_PROXY_PROTOCOL", "on")]);
    node.wait_healthy();
    for (choice, expected) in [
        (None, "PROXY TCP4 1"),
        (Some("off"), "hello, world"),
        (Some("v2"), "\r\n\r\n\0\r\nQUIT\n"),
    ] {
        let service =
            json!({"url": format!("tcp://{}", backend.local_addr().unwrap()), "proxy_protocol": choice});
        let (_client, mut first) = (send(&node, listener, &service, "hello, world"), [0; 12]);
        backend.accept().unwrap().0.read_exact(&mut first).unwrap();
        assert_eq!(String::from_utf8_lossy(&first), expected);
    }
    node.admin()
        .post("/services", &json!({"host": "a", "proxy_protocol": "v1"}))
        .expecting(400);
}

#[test]
#[ignore = "needs HAProxy"]
fn haproxy_learns_the_client_that_a_trusted_load_balancer_has_reported() {
    let ([listener, tcp, tls], files) = ([(); 3].map(|()| ports::free()), TlsFiles::make());
    files.add("server", "localhost");
    let pem = files.path("both.pem");
    fs::write(&pem, files.read("server.pem") + &files.read("server.key")).unwrap();
    let config = format!(
        "global\n maxconn 50\nfrontend f\n mode http\n timeout client 60s\n bind {tcp} accept-proxy\n bind {tls} accept-proxy ssl crt {pem:?}\n \
         http-request return status 200 content-type text/plain lf-string \"%[src] %[src_port] %[dst_port]\"\n"
    );
    fs::write(files.path("conf"), config).unwrap();
    let _haproxy = Haproxy(
        Command::new("haproxy")
            .args(["-db", "-f"])
            .arg(files.path("conf"))
            .spawn()
            .unwrap(),
    );
    eventually(DEADLINE, "HAProxy listens", || TcpStream::connect(tls));
    for trusted in ["127.0.0.0/8", "192.0.2.1"] {
        let node = Node::single(&[
            ("stream_listen", &format!("{listener} proxy_protocol")),
            ("trusted_ips", trusted),
        ]);
        for (url, version) in [format!("tcp://{tcp}"), format!("tls://{tls}")]
            .iter()
            .flat_map(|url| [(url, "v1"), (url, "v2")])
        {
            for (family, reported) in [("TCP4", "203.0.113.7"), ("TCP6", "2001:db8::7")] {
                let request =
                    format!("PROXY {family} {reported} {reported} 4711 1\r\nGET / HTTP/1.0\r\n\r\n");
                let mut client = send(
                    &node,
                    listener,
                    &json!({
                        "url": url, "proxy_protocol": version,
                        "tls_verify": url.starts_with("tls").then_some(false),
                    }),
                    &request,
                );
                let (mut response, own) = (String::new(), client.local_addr().unwrap());
                client.read_to_string(&mut response).unwrap();
                let source = if trusted.starts_with("127") {
                    format!("{reported} 4711")
                } else {
                    format!("{} {}", own.ip(), own.port())
                };
                assert!(
                    response.ends_with(&format!("\n{source} {}", listener.port())),
                    "{url} {version}: {response}"
                );
            }
        }
    }
}
