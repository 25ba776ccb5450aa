//! Consistent hashing with many targets: how evenly they get keys, and what it costs to add one.

use crate::{
    admin::Connection,
    figure::Report,
    node::{Node, Setup},
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{
    io::{self, BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    path::Path,
    thread,
};

const TARGET_COUNTS: [usize; 2] = [100, 200];
/// By chance alone, the number of a target's keys then varies by 3 %, and that of the worst by about 10 %.
const KEYS_PER_TARGET: usize = 1_000;
const MANY_TARGETS: usize = 1_000;
const ADDED_TARGETS: usize = 50;

pub fn measure(troop: &Path, report: &mut Report) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let node = Node::create(&Setup::plain(troop), dir.path())?;
    for count in TARGET_COUNTS {
        let addresses = (0..count).map(start_target).collect::<Result<Vec<_>>>()?;
        node.admin()?.post("/config", &document(&addresses))?;
        let keys = keys_by_target(&node, count)?;
        let deviation = keys
            .iter()
            .map(|own| own.abs_diff(KEYS_PER_TARGET))
            .max()
            .unwrap_or_default();
        let used = keys.iter().filter(|own| **own > 0).count();
        report.count(
            format!("{count} targets: largest deviation from an even share"),
            100.0 * deviation as f64 / KEYS_PER_TARGET as f64,
            "%",
            "hash_share_deviation_percent",
            format!("{used} got requests; {KEYS_PER_TARGET} keys for each"),
        );
    }
    // They have no server, and get no requests.
    let address = |n: usize| SocketAddr::from(([127, 1, (n / 250) as u8, (n % 250 + 1) as u8], 9));
    let addresses: Vec<_> = (0..MANY_TARGETS).map(address).collect();
    let mut admin = node.admin()?;
    admin.post("/config", &document(&addresses))?;
    let before = node.program.cpu_time()?;
    for n in MANY_TARGETS..MANY_TARGETS + ADDED_TARGETS {
        admin.post(
            "/upstreams/hashed/targets",
            &json!({"target": address(n).to_string()}),
        )?;
    }
    let took = node.program.cpu_time()?.saturating_sub(before);
    report.time(
        format!("CPU time to add a target to {MANY_TARGETS}"),
        took.as_secs_f64() * 1_000.0 / ADDED_TARGETS as f64,
        "ms",
        "hash_add_target_ms",
        format!("mean of {ADDED_TARGETS}, with the write"),
    );
    Ok(())
}

fn document(addresses: &[SocketAddr]) -> Value {
    let targets: Vec<Value> = addresses
        .iter()
        .map(|address| json!({"target": address.to_string()}))
        .collect();
    json!({
        "_format_version": "3.0",
        "services": [{"name": "hashed", "host": "hashed", "routes": [{"name": "hashed", "paths": ["/"]}]}],
        "upstreams": [{
            "name": "hashed", "algorithm": "consistent-hashing", "hash_on": "header", "hash_on_header": "x-key",
            "targets": targets,
        }],
    })
}

fn keys_by_target(node: &Node, count: usize) -> Result<Vec<usize>> {
    let (mut proxy, mut keys) = (Connection::open(node.proxy)?, vec![0; count]);
    for key in 0..count * KEYS_PER_TARGET {
        // A node closes a connection after 10,000 requests.
        if key % 5_000 == 4_999 {
            proxy = Connection::open(node.proxy)?;
        }
        let response = proxy.get_with("/", &format!("X-Key: user-{key}\r\n"))?;
        ensure!(response.status == 200, "key {key}: {}", response.status);
        keys[String::from_utf8(response.body)?.parse::<usize>()?] += 1;
    }
    Ok(keys)
}

/// Starts a server that responds with its number. It runs until the process ends.
fn start_target(number: usize) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for stream in listener.incoming().map_while(io::Result::ok) {
            thread::spawn(move || respond(&stream, number));
        }
    });
    Ok(address)
}

fn respond(mut stream: &TcpStream, number: usize) -> io::Result<()> {
    let response = format!("HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n{number:04}");
    for line in BufReader::new(stream).lines() {
        if line?.is_empty() {
            stream.write_all(response.as_bytes())?;
        }
    }
    Ok(())
}
