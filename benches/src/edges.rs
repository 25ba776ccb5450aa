//! One member with more and more edges: the time from the response to a write until the last edge serves it, and the CPU
//! time of the idle leader and of a write. With more members, the edges would follow those and spare the leader.

use crate::{
    admin::Connection,
    args::EdgesArgs,
    figure::Report,
    machine,
    node::{Node, Setup, join_arguments},
    origin, program,
    spread::Spread,
};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::{
    path::Path,
    thread,
    time::{Duration, Instant},
};

/// The most that a token allows.
const TOKEN_USES: usize = 1_000;
/// For the work that follows the start of an edge.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// Twice the longest interval at which an idle edge calls.
const IDLE_TIME: Duration = Duration::from_secs(6);
/// Writes for each count, unless they take longer than [`WRITING_MAX`].
const WRITES: usize = 20;
const WRITING_MAX: Duration = Duration::from_secs(6);
/// A route without effect after this time is an error.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Requests without a pause would take a core from the edges.
const POLL_PAUSE: Duration = Duration::from_millis(1);
/// No edge is started with less free space: far more than an edge takes, and than a leader needs to accept writes.
const FREE_MIN_BYTES: u64 = 4 << 30;

/// They are killed at the end: hundreds of clean stops, one after the other, take a minute.
struct Edges(Vec<Node>);

impl Drop for Edges {
    fn drop(&mut self) {
        for edge in &mut self.0 {
            // If it still runs, it is stopped when it is dropped.
            let _ = edge.program.crash();
        }
    }
}

pub fn measure(troop: &Path, args: &EdgesArgs, report: &mut Report) -> Result<()> {
    let most = *args.counts.last().context("--counts is empty")?;
    ensure!(
        args.counts.is_sorted() && !args.counts.contains(&0),
        "--counts must be above 0 and in ascending order"
    );
    let started = Instant::now();
    let (dir, setup) = (tempfile::tempdir()?, Setup::plain(troop));
    let leader = Node::create(&setup, dir.path())?;
    leader.route_to(origin::start(machine::cores())?)?;
    let join = join_arguments(troop, leader.admin, TOKEN_USES, "edge")?;
    let mut edges = Edges(Vec::new());
    let mut costs = Vec::new();
    for &wanted in &args.counts {
        let before = edges.0.len();
        while edges.0.len() < wanted && started.elapsed().as_secs() < args.seconds {
            let disk = rustix::fs::statvfs(dir.path())?;
            if disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_MIN_BYTES {
                program::progress(&format!("the disk has no room for {wanted} edges"));
                break;
            }
            let start = |attempt: u8| {
                Node::join_as_edge(
                    &setup,
                    dir.path(),
                    &format!("edge-{}-{attempt}", edges.0.len()),
                    &join,
                )
            };
            // A connection of another edge may have got one of its ports.
            let edge = start(1).or_else(|error| {
                program::progress(&format!("starting another edge, because {error:#}"));
                start(2)
            })?;
            edges.0.push(edge);
        }
        if edges.0.len() > before {
            costs.push((edges.0.len(), measure_count(&leader, &edges.0, report)?));
        }
    }
    ensure!(
        !costs.is_empty(),
        "no edge was started: --seconds are over, or the disk has less than {} GiB free",
        FREE_MIN_BYTES >> 30
    );
    if let [(few, first), .., (many, last)] = costs[..] {
        for (what, ratio) in [
            ("time to the last edge", last.0 / first.0),
            ("CPU time of the idle leader", last.1 / first.1),
        ] {
            report.time(
                format!("{what} per edge, {many} edges over {few}"),
                ratio * few as f64 / many as f64,
                "times",
                "edges_growth_ratio",
                format!("1 is linear; {many} of {most} edges fit the time and the disk"),
            );
        }
    }
    Ok(())
}

/// Returns the milliseconds to the last edge, and the leader's percent of a core.
fn measure_count(leader: &Node, edges: &[Node], report: &mut Report) -> Result<(f64, f64)> {
    let count = edges.len();
    thread::sleep(SETTLE_TIME);
    let (edges_before, before, since) = (cpu_clock_of(edges)?, leader.program.cpu_clock()?, Instant::now());
    thread::sleep(IDLE_TIME);
    let percent = |used: Duration| 100.0 * used.as_secs_f64() / since.elapsed().as_secs_f64();
    let idle = percent(leader.program.cpu_clock()? - before);
    let note = format!(
        "the edges together take {:.0} %",
        percent(cpu_clock_of(edges)? - edges_before)
    );
    report.time(
        format!("idle leader with {count} edges"),
        idle,
        "% of a core",
        "",
        note,
    );
    Ok((measure_writes(leader, edges, report)?, idle))
}

fn cpu_clock_of(edges: &[Node]) -> Result<Duration> {
    edges.iter().map(|edge| edge.program.cpu_clock()).sum()
}

/// Returns the milliseconds from the response to the last edge.
fn measure_writes(leader: &Node, edges: &[Node], report: &mut Report) -> Result<f64> {
    let count = edges.len();
    let proxies = edges.iter().map(|edge| Connection::open(edge.proxy));
    let mut proxies = proxies.collect::<Result<Vec<_>>>()?;
    // The first round opens the connections to the origin.
    until_served(&mut proxies, "/bench")?;
    let asking = until_served(&mut proxies, "/bench")?;
    let (mut admin, mut times, since) = (leader.admin()?, Vec::new(), Instant::now());
    let mut from_request = Vec::new();
    let (edges_before, before) = (cpu_clock_of(edges)?, leader.program.cpu_clock()?);
    while times.len() < WRITES && since.elapsed() < WRITING_MAX {
        let path = format!("/edges-{count}-{}/", times.len());
        let sent = Instant::now();
        admin.post("/services/bench/routes", &json!({"paths": [path]}))?;
        times.push(until_served(&mut proxies, &path)?);
        from_request.push(sent.elapsed());
    }
    let of_leader = leader.program.cpu_clock()? - before;
    let of_edge = (cpu_clock_of(edges)? - edges_before).div_f64(count as f64);
    let times = Spread::of_millis(times);
    let note = format!(
        "slowest of {}: {:.1} ms; a request to each edge alone takes {asking:.1?}",
        times.count(),
        times.at(1.0)
    );
    report.time(
        format!("write acknowledged to served by the last of {count} edges, p50"),
        times.median(),
        "ms",
        "",
        note,
    );
    let from_request = Spread::of_millis(from_request);
    report.time(
        format!("write sent to served by the last of {count} edges, p50"),
        from_request.median(),
        "ms",
        "",
        from_request.quartiles(),
    );
    for (who, used, note) in [
        ("the leader", of_leader, "includes its idle work"),
        (
            "an edge",
            of_edge,
            "includes its idle work and the requests for the route",
        ),
    ] {
        report.time(
            format!("CPU time of {who} per write with {count} edges"),
            used.as_secs_f64() * 1e3 / times.count() as f64,
            "ms",
            "",
            note,
        );
    }
    Ok(times.median())
}

/// Asks one edge after the other until it has the route.
fn until_served(proxies: &mut [Connection], path: &str) -> Result<Duration> {
    let since = Instant::now();
    for proxy in proxies {
        loop {
            let status = proxy.exchange("GET", path, None)?.status;
            if status == 200 {
                break;
            }
            let after = since.elapsed();
            ensure!(
                status == 404 && after < EFFECT_TIMEOUT,
                "{path} responds {status} after {after:?}"
            );
            thread::sleep(POLL_PAUSE);
        }
    }
    Ok(since.elapsed())
}
