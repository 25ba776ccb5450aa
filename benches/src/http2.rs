//! Instructions and system calls of a request over HTTP/2, beside those of HAProxy.
//!
//! Both depend on how many requests a proxy finds at once. Under valgrind it is always busy, as at full load.

use crate::{
    baseline::{Baseline, Front},
    callgrind::{Callgrind, Dump},
    figure::Report,
    instructions::once_and_twice,
    machine,
    node::{Node, Setup},
    origin,
    request_kind::RequestKind,
};
use anyhow::{Context, Result};
use std::{ffi::OsString, fs, net::SocketAddr, path::Path};

const REQUESTS: usize = 1_000;

pub fn measure(troop: &Path, report: &mut Report) -> Result<()> {
    let origin = origin::start(machine::cores())?;
    let (instructions, calls) = {
        let dir = tempfile::tempdir()?;
        let setup = Setup {
            prefix: prefix(dir.path()),
            ..Setup::on_proxy_core(troop)
        };
        let node = Node::create(&setup, dir.path())?;
        node.route_to(origin)?;
        count(dir.path(), node.program.pid(), node.http2)?
    };
    let dir = tempfile::tempdir()?;
    let haproxy = Baseline::Haproxy.start(origin, dir.path(), &prefix(dir.path()), Front::Plain)?;
    let (their_instructions, their_calls) = count(dir.path(), haproxy.program.pid(), haproxy.http2)?;
    report.count(
        "user instructions per HTTP/2 request",
        instructions,
        "",
        "instructions_per_http2_request",
        format!("HAProxy {their_instructions:.0}"),
    );
    report.count(
        "its system calls and readings of the clock",
        calls,
        "",
        "",
        format!("HAProxy {their_calls:.1}"),
    );
    Ok(())
}

fn prefix(dir: &Path) -> Vec<OsString> {
    let mut prefix = Callgrind::new(dir).prefix();
    prefix.push("--collect-systime=yes".into());
    prefix
}

/// Instructions and system calls of the worker for one request.
fn count(dir: &Path, pid: u32, proxy: SocketAddr) -> Result<(f64, f64)> {
    let (one, two) = once_and_twice(&mut Callgrind::new(dir), pid, proxy, RequestKind::Http2, REQUESTS)?;
    let instructions = two.busiest().1 as f64 - one.busiest().1 as f64;
    let calls = system_calls(&two)? - system_calls(&one)?;
    Ok((instructions / REQUESTS as f64, calls / REQUESTS as f64))
}

/// They include readings of the clock, which need the kernel only under valgrind.
fn system_calls(dump: &Dump) -> Result<f64> {
    calls_in(&fs::read_to_string(dump.busiest().0)?).map(f64::from)
}

/// The line `totals:` also has the calls from before the counters were reset.
fn calls_in(dump: &str) -> Result<u32> {
    let summary = dump.lines().find_map(|line| line.strip_prefix("summary:"));
    let calls = summary.and_then(|summary| summary.split_whitespace().nth(1));
    Ok(calls.context("the dump has no system calls")?.parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_calls_of_the_warm_up_do_not_count() {
        let dump = "events: Ir sysCount sysTime\nsummary: 42213302 7747 6471\ntotals: 42216386 15826 15027\n";
        assert_eq!(calls_in(dump).unwrap(), 7747);
        assert!(calls_in("summary: 0\n").is_err());
    }
}
