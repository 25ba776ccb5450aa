//! Chromium, aioquic and ngtcp2 use a node over HTTP/3: pages, an upload, a download of 100 MB, an event stream and a
//! refusal that comes before the end of an upload. Generated requests compare HTTP/3 with the other versions.

use super::{file, python, run};
use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData as _};
use serde_json::json;
use std::{
    fs,
    io::{self, Write},
    net::{SocketAddr, TcpStream},
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, Ordering::SeqCst},
};
use tempfile::TempDir;
use troop_tests::{
    browser::Browser,
    deadline::{DEADLINE, eventually},
    listener::Listener,
    node::Node,
    ports,
    received::Requests,
    wire::{self, Request},
};

const LARGE_BYTES: usize = 100_000_000;
const UPLOAD_BYTES: usize = 10_040_000;

/// Its period is a prime, so that a part in the wrong place shows.
fn pattern(bytes: usize) -> Vec<u8> {
    let mut all = (0..251).collect::<Vec<u8>>().repeat(bytes / 251 + 1);
    all.truncate(bytes);
    all
}

/// The second event is sent only after a request for `/release`, so a client that gets both has read a stream.
fn serve(mut stream: &TcpStream, is_released: &AtomicBool) -> io::Result<()> {
    let request = Requests::new(stream).read()?;
    let is_http3 = request.header("via").is_some_and(|via| via.starts_with("3 "));
    let body = match request.path() {
        "/release" => Vec::from(format!("{}", is_released.swap(true, SeqCst))),
        _ if !is_http3 => {
            return stream.write_all(b"HTTP/1.1 505 Other Version\r\nConnection: close\r\n\r\n");
        }
        "/events" => {
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: first\n\n")?;
            eventually(DEADLINE, "the first event has arrived", || {
                is_released.load(SeqCst).then_some(()).ok_or("no")
            });
            return stream.write_all(b"data: second\n\n");
        }
        "/large" => pattern(LARGE_BYTES),
        "/upload" if request.body == pattern(request.body.len()) => {
            format!("{} right", request.body.len()).into()
        }
        "/" => "<!doctype html><h1>page</h1>".into(),
        path => path.into(),
    };
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes())?;
    stream.write_all(&body)
}

struct Site {
    node: Node,
    service: Listener,
    address: SocketAddr,
    files: TempDir,
    key_hash: String,
}

fn site() -> Site {
    let (files, address) = (TempDir::new().expect("a directory"), ports::free());
    let is_released = AtomicBool::new(false);
    let service = Listener::start(move |stream, _| serve(stream, &is_released));
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key");
    let mut parameters = CertificateParams::new(["localhost".to_owned()]).expect("a name");
    // aioquic refuses a certificate without this extension.
    parameters.use_authority_key_identifier_extension = true;
    let certificate = parameters.self_signed(&key).expect("a certificate");
    fs::write(files.path().join("site.pem"), certificate.pem()).expect("a file");
    let node = Node::single(&[
        ("proxy_listen", &format!("{address} ssl http2 quic")),
        ("workers", "2"),
    ]);
    let admin = node.admin();
    let certificate = json!({"cert": certificate.pem(), "key": key.serialize_pem(), "snis": ["localhost"]});
    admin.create("/certificates", &certificate);
    admin.publish("site", service.address(), "/");
    admin.publish("locked", service.address(), "/locked");
    admin.create("/services/locked/plugins", &json!({"name": "key-auth"}));
    Site {
        node,
        service,
        address,
        files,
        key_hash: STANDARD.encode(digest(&SHA256, &key.subject_public_key_info())),
    }
}

#[test]
#[ignore = "needs the Python clients"]
fn aioquic_runs_all_flows() {
    let (site, mut client) = (site(), python());
    client
        .arg(file("http3_flows.py"))
        .arg(site.address.port().to_string());
    client.arg(site.files.path().join("site.pem"));
    run(client).expecting(0);
}

#[test]
#[ignore = "needs the Python clients"]
fn generated_requests_and_responses_are_the_same_over_all_versions() {
    let (site, service, mut client) = (site(), ports::free(), python());
    let admin = site.node.admin();
    admin
        .patch("/services/site", &json!({"port": service.port()}))
        .expecting(200);
    admin
        .patch("/routes/site", &json!({"preserve_host": true}))
        .expecting(200);
    client.arg(file("versions/compare.py"));
    client.args([site.address, service].map(|address| address.port().to_string()));
    client.arg(site.files.path().join("site.pem")).args(["0", "400"]);
    run(client).expecting(0);
}

#[test]
#[ignore = "needs Chromium"]
fn chromium_runs_all_flows() {
    let site = site();
    let origin = format!("localhost:{}", site.address.port());
    // Chromium follows `Alt-Svc` only to servers whose certificates are of a public authority.
    let browser = Browser::start_with(&[
        format!("--origin-to-force-quic-on={origin}"),
        format!("--ignore-certificate-errors-spki-list={}", site.key_hash),
        "--host-resolver-rules=MAP localhost 127.0.0.1".to_owned(),
    ]);
    browser.open(&format!("https://{origin}/"));
    assert_eq!(browser.text("h1"), "page");
    let upload = format!("{{method: 'POST', body: new Uint8Array({UPLOAD_BYTES}).map((_, at) => at % 251)}}");
    let check = |script: &str, expected| {
        let result = browser.run(&format!("return (async () => {{ {script} }})()"), &json!([]));
        assert_eq!(result, Ok(expected), "{script}");
    };
    check(
        "return performance.getEntriesByType('navigation')[0].nextHopProtocol",
        json!("h3"),
    );
    check(
        "const get = async at => await (await fetch(`/part/${at}`)).text() == `/part/${at}`;
         return (await Promise.all([...Array(200).keys()].map(get))).every(Boolean)",
        json!(true),
    );
    check(
        &format!("return (await fetch('/upload', {upload})).text()"),
        json!(format!("{UPLOAD_BYTES} right")),
    );
    // One call may take only half a minute, so the download goes on between calls.
    check(
        "fetch('/large').then(response => response.bytes()).then(
             bytes => window.large = [bytes.length, bytes.every((byte, at) => byte == at % 251)],
             error => window.large = String(error))",
        json!(null),
    );
    let large = eventually(4 * DEADLINE, "the download ends", || {
        browser
            .run("return window.large", &json!([]))
            .and_then(|large| match large.is_null() {
                true => Err("not yet".to_owned()),
                false => Ok(large),
            })
    });
    assert_eq!(large, json!([LARGE_BYTES, true]));
    check(
        "const source = new EventSource('/events');
         const next = () => new Promise(resolve => source.onmessage = event => resolve(event.data));
         const first = await next(), second = next();
         await fetch('/release');
         return [first, await second, source.close()]",
        json!(["first", "second", null]),
    );
    check(
        &format!("return (await fetch('/locked', {upload})).status"),
        json!(401),
    );
}

#[test]
#[ignore = "needs ngtcp2"]
fn ngtcp2_runs_all_flows() {
    let site = site();
    let directory = site.files.path();
    let client = |options: &[&str], paths: &[&str]| {
        let mut command = Command::new("gtlsclient");
        command.args([
            "--quiet",
            "--exit-on-all-streams-close",
            "--sni=localhost",
            "--download",
        ]);
        command
            .arg(directory)
            .args(options)
            .arg("127.0.0.1")
            .arg(site.address.port().to_string());
        command.args(paths.iter().map(|path| format!("https://localhost{path}")));
        command
    };
    let saved = |name: &str| fs::read(directory.join(name)).unwrap_or_default();
    run(client(&[], &["/", "/part/1", "/part/2"])).expecting(0);
    assert_eq!([saved("1"), saved("2")], [b"/part/1", b"/part/2"]);
    assert!(saved("index.html").ends_with(b"</h1>"));

    // The client moves to another port during the download.
    run(client(&["--change-local-addr=200ms"], &["/large"])).expecting(0);
    assert!(
        saved("large") == pattern(LARGE_BYTES),
        "{} bytes",
        saved("large").len()
    );

    let body = directory.join("body");
    fs::write(&body, pattern(UPLOAD_BYTES)).expect("a file");
    let upload = ["--http-method=POST", &format!("--data={}", body.display())];
    run(client(&upload, &["/upload"])).expecting(0);
    assert_eq!(saved("upload"), format!("{UPLOAD_BYTES} right").as_bytes());
    run(client(&upload, &["/locked"])).expecting(0);
    assert!(String::from_utf8_lossy(&saved("locked")).contains("No API key"));

    let mut listening = client(&[], &["/events"])
        .stdout(Stdio::null())
        .spawn()
        .expect("the client starts");
    eventually(DEADLINE, "the first event arrives", || {
        (saved("events") == b"data: first\n\n").then_some(()).ok_or("no")
    });
    wire::send(site.service.address(), &Request::get("/release")).expect("a response");
    assert!(listening.wait().expect("the client ends").success());
    assert_eq!(saved("events"), b"data: first\n\ndata: second\n\n");
}
