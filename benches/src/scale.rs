//! What must stay cheap in large numbers: routes with counts in their regex, routes that differ in a query parameter,
//! and entries for a slow log server. Each has new nodes.

use crate::{
    admin::Connection,
    figure::Report,
    machine,
    node::{Node, Setup},
    origin,
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    path::Path,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

const REGEX_ROUTES: usize = 2_000;
const QUERY_ROUTES: [usize; 2] = [500, 5_000];
/// The two sizes take turns, so that a slow moment of the machine affects both.
const ROUNDS: usize = 20;
const REQUESTS_PER_ROUND: usize = 500;
const LOG_ENTRIES: u32 = 2_500;
const LOG_INTERVAL: Duration = Duration::from_millis(2);
const LOG_SERVER_TIME: Duration = Duration::from_millis(10);
const LOG_GRACE: Duration = Duration::from_secs(2);

static LOGGED: AtomicU32 = AtomicU32::new(0);

pub fn measure(troop: &Path, report: &mut Report) -> Result<()> {
    let (setup, origin) = (Setup::plain(troop), origin::start(machine::cores())?);
    regex_routes(&setup, origin, report)?;
    query_routes(&setup, origin, report)?;
    slow_log_server(&setup, origin, report)
}

fn regex_routes(setup: &Setup, origin: SocketAddr, report: &mut Report) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut node = Node::create(setup, dir.path())?;
    let empty_mib = node.program.rss_mib()?;
    let path = |n: usize| format!("~/t{n}/(?<n>[^/]{{1,255}})/(?<m>[^/]{{1,255}})$");
    load(
        &node,
        origin,
        (0..REGEX_ROUTES).map(|n| json!({"paths": [path(n)]})).collect(),
    )?;
    node.restart()?;
    let mut proxy = Connection::open(node.proxy)?;
    (0..REGEX_ROUTES).try_for_each(|n| get(&mut proxy, &format!("/t{n}/orders/12345")))?;
    let kib = (node.program.rss_mib()? - empty_mib) * 1024.0 / REGEX_ROUTES as f64;
    let note = "after a restart and a request to each";
    report.count(
        "a route with `[^/]{1,255}` twice",
        kib,
        "KiB",
        "counted_route_kib",
        note,
    );
    Ok(())
}

fn query_routes(setup: &Setup, origin: SocketAddr, report: &mut Report) -> Result<()> {
    let dirs = [tempfile::tempdir()?, tempfile::tempdir()?];
    let route = |n: usize| json!({"match": {"rules": [{"query": [{"name": "t", "value": n.to_string()}]}]}});
    let mut nodes = Vec::new();
    for (dir, count) in dirs.iter().zip(QUERY_ROUTES) {
        let node = Node::create(setup, dir.path())?;
        load(&node, origin, (0..count).map(route).collect())?;
        nodes.push(node);
    }
    let (mut requests, mut changes) = ([Duration::ZERO; 2], [Duration::ZERO; 2]);
    for round in 0..ROUNDS {
        for (at, node) in nodes.iter().enumerate() {
            let (mut proxy, mut admin) = (Connection::open(node.proxy)?, node.admin()?);
            let before = node.program.cpu_clock()?;
            // Their ids, and so their places in the order, are random.
            (0..REQUESTS_PER_ROUND).try_for_each(|n| get(&mut proxy, &format!("/?t={n}")))?;
            let between = node.program.cpu_clock()?;
            let change = json!({"retries": round});
            let status = admin
                .exchange("PATCH", "/services/one?wait=all", Some(&change))?
                .status;
            ensure!(status == 200, "changing the service: {status}");
            requests[at] += between - before;
            changes[at] += node.program.cpu_clock()? - between;
        }
    }
    for (what, [few, many], ceiling) in [
        ("a request", requests, "query_request_ratio"),
        ("a change of their service", changes, "growth_ratio"),
    ] {
        let what = format!("ten times the routes that differ in a query parameter: {what}");
        let note = format!("{many:.0?} over {few:.0?} of CPU time");
        report.time(what, many.div_duration_f64(few), "x", ceiling, note);
    }
    Ok(())
}

fn slow_log_server(setup: &Setup, origin: SocketAddr, report: &mut Report) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}/", listener.local_addr()?);
    // The threads end with the process.
    thread::spawn(move || {
        while let Ok((stream, _)) = listener.accept() {
            thread::spawn(move || take_entries(stream));
        }
    });
    let dir = tempfile::tempdir()?;
    let node = Node::create(setup, dir.path())?;
    let plugin = json!({"name": "http-log", "config": {"http_endpoint": url}});
    load(&node, origin, json!([{"paths": ["/"], "plugins": [plugin]}]))?;
    let (mut proxy, started) = (Connection::open(node.proxy)?, Instant::now());
    for number in 0..LOG_ENTRIES {
        thread::sleep((LOG_INTERVAL * number).saturating_sub(started.elapsed()));
        get(&mut proxy, "/")?;
    }
    let note = format!(
        "of {LOG_ENTRIES} in {:.1?}, {LOG_GRACE:?} later",
        started.elapsed()
    );
    thread::sleep(LOG_GRACE);
    let late = LOG_ENTRIES.saturating_sub(LOGGED.load(Relaxed));
    let what = format!("http-log to a server that takes {LOG_SERVER_TIME:?}: missing");
    report.time(what, f64::from(late), "entries", "log_late_entries", note);
    Ok(())
}

/// Counts the requests whose body is one object.
fn take_entries(stream: TcpStream) -> Result<()> {
    let (mut stream, mut line, mut length) = (BufReader::new(stream), String::new(), 0_usize);
    while stream.read_line(&mut line)? > 0 {
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse()?;
        } else if line == "\r\n" {
            let mut body = vec![0_u8; length];
            stream.read_exact(&mut body)?;
            thread::sleep(LOG_SERVER_TIME);
            LOGGED.fetch_add(u32::from(body.starts_with(b"{")), Relaxed);
            stream.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n")?;
        }
        line.clear();
    }
    Ok(())
}

fn load(node: &Node, origin: SocketAddr, routes: Value) -> Result<()> {
    let service = json!({"name": "one", "url": format!("http://{origin}"), "routes": routes});
    let document = json!({"_format_version": "3.0", "services": [service]});
    node.admin()?.post("/config", &document).map(drop)
}

fn get(proxy: &mut Connection, path: &str) -> Result<()> {
    let status = proxy.get_with(path, "")?.status;
    ensure!(status == 200, "GET {path}: {status}");
    Ok(())
}
