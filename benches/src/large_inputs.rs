//! The memory that large inputs take: bodies for `POST /config`, and an export. Each has a new node.

use crate::{
    entity_kinds::Kind,
    figure::Report,
    node::{Node, Setup},
    program::{Placement, Program, words},
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{fs, net::SocketAddr, path::Path, thread, time::Duration};

/// The allocator returns memory that was unused for ten seconds.
const RETURN_TIME: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// With eight bytes each.
const SMALL_OBJECTS: usize = 600_000;
const SERVICES: usize = 10_000;
const MIB: f64 = 1024.0 * 1024.0;

pub fn measure(troop: &Path, report: &mut Report) -> Result<()> {
    let small = json!({"_format_version": "3.0", "services": vec![json!({"a": 1}); SMALL_OBJECTS]});
    let dir = tempfile::tempdir()?;
    let node = Node::create(&Setup::plain(troop), dir.path())?;
    post(
        &node,
        ("a body of small objects", "body_memory_ratio"),
        &small,
        400,
        report,
    )?;
    drop(node);
    // No request is sent to it.
    let origin = SocketAddr::from(([127, 0, 0, 1], 9));
    let dir = tempfile::tempdir()?;
    let mut node = Node::create(&Setup::plain(troop), dir.path())?;
    let idle_mib = node.program.rss_mib()?;
    let what = format!("a document of {SERVICES} services with routes and plugins");
    let kept_mib = post(
        &node,
        (what.as_str(), ""),
        &Kind::Services.document(SERVICES, origin)?,
        201,
        report,
    )?;
    let peak_mib = node.program.rss_peak_mib()? - idle_mib;
    export(troop, &node, dir.path(), report)?;
    node.restart()?;
    thread::sleep(RETURN_TIME);
    let needed_mib = node.program.rss_mib()? - idle_mib;
    report.count(
        format!("{what}: peak memory, over that after a restart"),
        peak_mib / needed_mib,
        "x",
        "document_peak_ratio",
        format!("{peak_mib:.0} MiB, {needed_mib:.0} MiB"),
    );
    report.count(
        format!("{what}: memory that is kept, over that after a restart"),
        kept_mib / needed_mib,
        "x",
        "document_kept_ratio",
        format!("{kept_mib:.0} MiB, {needed_mib:.0} MiB"),
    );
    Ok(())
}

/// Returns the MiB that the node keeps.
fn post(
    node: &Node,
    (what, ceiling): (&str, &'static str),
    body: &Value,
    status: u16,
    report: &mut Report,
) -> Result<f64> {
    let size_mib = body.to_string().len() as f64 / MIB;
    let idle_mib = node.program.rss_mib()?;
    let response = node.admin()?.exchange("POST", "/config", Some(body))?;
    ensure!(response.status == status, "{what}: {}", response.status);
    thread::sleep(RETURN_TIME);
    let (peak_mib, kept_mib) = (
        node.program.rss_peak_mib()? - idle_mib,
        node.program.rss_mib()? - idle_mib,
    );
    let response_mib = response.body.len() as f64 / MIB;
    let note = format!("{peak_mib:.0} MiB for {size_mib:.1} MiB; the response has {response_mib:.1} MiB");
    report.count(
        format!("{what}: peak memory over its size"),
        peak_mib / size_mib,
        "x",
        ceiling,
        note,
    );
    let note = format!("after {} s", RETURN_TIME.as_secs());
    report.count(format!("{what}: memory that is kept"), kept_mib, "MiB", "", note);
    Ok(kept_mib)
}

fn export(troop: &Path, node: &Node, dir: &Path, report: &mut Report) -> Result<()> {
    let file = dir.join("export.yaml");
    let mut command = words([troop]);
    command.extend(words([
        "config",
        "export",
        "--admin",
        &node.admin.to_string(),
        "-o",
    ]));
    command.push(file.clone().into_os_string());
    let export = Program::start("export", &command, dir, Placement::Anywhere)?;
    let mut peak_mib = f64::NAN;
    // A process that has ended has no memory.
    while let Ok(so_far_mib) = export.rss_peak_mib() {
        peak_mib = so_far_mib;
        thread::sleep(POLL_INTERVAL);
    }
    let note = format!("the file has {:.1} MiB", fs::metadata(&file)?.len() as f64 / MIB);
    report.count(
        "their export: peak memory of the command",
        peak_mib,
        "MiB",
        "",
        note,
    );
    Ok(())
}
