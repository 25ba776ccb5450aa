//! How well `proxy-cache` shields a service: the requests that reach it, and the responses that clients get.
//! The CPU time of a hit is in `plugins.rs`.

use crate::{
    figure::Report,
    node::{Node, Setup},
};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    path::Path,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
    time::Duration,
};

const CLIENTS: usize = 200;

/// Long enough for all clients to send their requests.
const LATENCY: Duration = Duration::from_secs(1);

const FRESH: &str = "Cache-Control: max-age=600";
const EXPIRED: &str = "Cache-Control: max-age=0, stale-while-revalidate=600";

/// Requests that the service got.
static REQUESTS: AtomicUsize = AtomicUsize::new(0);

pub fn measure(troop: &Path, report: &mut Report) -> Result<()> {
    let (dir, listener) = (tempfile::tempdir()?, TcpListener::bind("127.0.0.1:0")?);
    let node = Node::create(
        &Setup {
            workers: 2,
            ..Setup::plain(troop)
        },
        dir.path(),
    )?;
    node.route_to(listener.local_addr()?)?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || serve(&stream));
        }
    });
    let plugin = json!({"name": "proxy-cache", "config": {"strategy": "memory", "cache_control": true}});
    node.admin()?.post("/services/bench/plugins", &plugin)?;
    let get = |page: &str, header: &str| send(node.proxy, page, header);
    status(get("expired", &format!("Echo: {EXPIRED}"))?)?;
    status(get(
        "failing",
        "Echo: Cache-Control: max-age=0, stale-if-error=600",
    )?)?;
    for page in ["cold", "expired"] {
        REQUESTS.store(0, Relaxed);
        let clients = (0..CLIENTS).map(|_| get(page, &format!("Echo: {FRESH}")));
        for client in clients.collect::<Result<Vec<_>>>()? {
            ensure!(status(client)? == 200, "a request for the {page} page failed");
        }
        let what = format!("Of {CLIENTS} concurrent requests, those that reach the service, {page} page");
        report.count(
            what,
            REQUESTS.load(Relaxed) as f64,
            "requests",
            "cache_fetches",
            "",
        );
    }
    let mut wrong = Vec::new();
    for (page, header, expected) in [
        ("failing", "Accept: */*", 200),
        ("cold", "If-None-Match: \"a\"", 304),
        ("cold", "Range: bytes=1-", 206),
    ] {
        let seen = status(get(page, header)?)?;
        if seen != expected {
            wrong.push(format!("{seen} instead of {expected}"));
        }
    }
    let what = "Wrong responses for stale-if-error, If-None-Match and Range";
    report.count(
        what,
        wrong.len() as f64,
        "responses",
        "cache_wrong",
        wrong.join(", "),
    );
    Ok(())
}

/// Responds with the header in `Echo`. Without one, it closes the connection.
fn serve(mut stream: &TcpStream) -> io::Result<()> {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let head: Vec<_> = lines
        .take_while(|line| !line.is_empty())
        .map(|line| line.to_lowercase())
        .collect();
    let Some(header) = head.iter().find_map(|line| line.strip_prefix("echo: ")) else {
        return Ok(());
    };
    REQUESTS.fetch_add(1, Relaxed);
    thread::sleep(LATENCY);
    let rest = "ETag: \"a\"\r\nContent-Type: text/plain\r\nContent-Length: 4\r\nConnection: close";
    stream.write_all(format!("HTTP/1.1 200 OK\r\n{header}\r\n{rest}\r\n\r\npage").as_bytes())
}

fn send(proxy: SocketAddr, page: &str, header: &str) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(proxy)?;
    stream.set_read_timeout(Some(LATENCY * 20))?;
    let request =
        format!("GET /bench/{page} HTTP/1.1\r\nHost: bench\r\nConnection: close\r\n{header}\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    Ok(stream)
}

fn status(mut stream: TcpStream) -> Result<u16> {
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response.split(' ').nth(1).context("no response")?.parse()?)
}
