//! Instructions per proxied request, and per write, in user space. Other processes do not influence this figure.
//!
//! Counts N requests, then 2N. The difference is the cost of N requests without anything that happens once.
//! The kernel is not included; troop and nginx make the same four or five system calls per request.

use crate::{
    args::InstructionsArgs,
    baseline::{Baseline, Front},
    callgrind::{Callgrind, Dump},
    figure::Report,
    hot::Hot,
    load::{self, Amount},
    machine,
    node::{Node, Setup},
    origin,
    request_kind::{self, RequestKind},
};
use anyhow::{Context, Result};
use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

/// Enough to keep a worker busy, few enough that each is warm.
const CONNECTIONS: usize = 16;
/// Requests before counting.
const WARM_REQUESTS: usize = 1_000;
/// How long the load continues before counting. valgrind translates code at its first use, so the first calls of a plugin
/// are slow. The worker then throttles the plugin for two seconds, which adds instructions to each request.
const WARM_TIME: Duration = Duration::from_secs(4);
const WARM_WRITES: usize = 50;
const WRITES: usize = 1_000;

/// Counts troop, and nginx unless disabled.
pub fn measure(program: &Path, args: &InstructionsArgs, report: &mut Report) -> Result<()> {
    let origin = origin::start(machine::cores())?;
    let (troop, [keyed, advanced, five]) = of_troop(program, origin, args)?;
    let note = format!("{:.0} more in other threads", troop.elsewhere);
    report.count(
        "user instructions per request",
        troop.worker,
        "",
        "instructions_per_request",
        note,
    );
    report.count(
        "the same, 11 headers",
        troop.browser,
        "",
        "instructions_per_request_11_headers",
        "",
    );
    report.count(
        "the same, key-auth and rate-limiting",
        keyed,
        "",
        "instructions_per_keyed_request",
        "",
    );
    report.count(
        "rate-limiting-advanced in its place",
        advanced / keyed,
        "x",
        "instructions_ratio_advanced_limit",
        format!("{advanced:.0}"),
    );
    report.count(
        "the same, five plugins, 2 KiB responses",
        five,
        "",
        "instructions_per_request_five_plugins",
        "",
    );
    report.count(
        "user instructions per write of a service, all threads",
        per_write(program, args)?,
        "",
        "instructions_per_write",
        "",
    );
    if !args.without_nginx {
        let nginx = of_nginx(origin, args)?;
        report.count(
            "user instructions per request over nginx",
            troop.worker / nginx.worker,
            "x",
            "",
            format!("nginx {:.0}", nginx.worker),
        );
        report.count(
            "the same, 11 headers",
            troop.browser / nginx.browser,
            "x",
            "",
            format!("nginx {:.0}", nginx.browser),
        );
    }
    Ok(())
}

#[derive(Clone, Copy, Debug)]
struct Cost {
    /// Instructions of the worker with a minimal request head.
    worker: f64,
    /// Instructions of the worker with a browser's request head.
    browser: f64,
    /// Instructions of all other threads.
    elsewhere: f64,
}

/// The other values are the worker's costs with key-auth and rate-limiting, with key-auth and rate-limiting-advanced,
/// and with five plugins.
fn of_troop(troop: &Path, origin: SocketAddr, args: &InstructionsArgs) -> Result<(Cost, [f64; 3])> {
    let dir = tempfile::tempdir()?;
    let files = Files::of("troop", dir.path(), args)?;
    let mut callgrind = Callgrind::new(&files.0);
    let setup = Setup {
        prefix: callgrind.prefix(),
        ..Setup::on_proxy_core(troop)
    };
    let node = Node::create(&setup, dir.path())?;
    node.route_to(origin)?;
    let (pid, proxy) = (node.program.pid(), node.proxy);
    let plain = count(&mut callgrind, pid, proxy, args.requests)?;
    // Plugins are added only now, so that plain requests are counted without them.
    node.add_keyed_route("bench", request_kind::KEY)?;
    let mut count_kind = |kind: RequestKind, file_name: &str| -> Result<f64> {
        let (one, two) = once_and_twice(&mut callgrind, pid, proxy, kind, args.requests)?;
        tell_where(&two, 2 * args.requests, file_name)?;
        Ok((two.busiest().1 as f64 - one.busiest().1 as f64) / args.requests as f64)
    };
    let keyed = count_kind(RequestKind::Keyed, "hot-keyed.md")?;
    node.use_advanced_limit()?;
    let advanced = count_kind(RequestKind::Keyed, "hot-advanced.md")?;
    node.add_route_with_five_plugins(request_kind::JWT_SECRET)?;
    let five = count_kind(RequestKind::FivePlugins, "hot-five-plugins.md")?;
    Ok((plain, [keyed, advanced, five]))
}

/// Counts all threads of a single node, while one client creates one service after the other.
fn per_write(troop: &Path, args: &InstructionsArgs) -> Result<f64> {
    let dir = tempfile::tempdir()?;
    let files = Files::of("writes", dir.path(), args)?;
    let mut callgrind = Callgrind::new(&files.0);
    let setup = Setup {
        prefix: callgrind.prefix(),
        ..Setup::on_proxy_core(troop)
    };
    let node = Node::create(&setup, dir.path())?;
    let mut admin = node.admin()?;
    let mut write = |number: usize| {
        let service = serde_json::json!({"name": format!("s-{number}"), "host": "localhost"});
        admin.post("/services", &service).map(drop)
    };
    (0..WARM_WRITES).try_for_each(&mut write)?;
    callgrind.zero(node.program.pid())?;
    (WARM_WRITES..WARM_WRITES + WRITES).try_for_each(&mut write)?;
    Ok(callgrind.dump(node.program.pid())?.total() as f64 / WRITES as f64)
}

fn of_nginx(origin: SocketAddr, args: &InstructionsArgs) -> Result<Cost> {
    let dir = tempfile::tempdir()?;
    let files = Files::of("nginx", dir.path(), args)?;
    let mut callgrind = Callgrind::new(&files.0);
    let nginx = Baseline::Nginx.start(origin, dir.path(), &callgrind.prefix(), Front::Plain)?;
    count(&mut callgrind, nginx.program.pid(), nginx.proxy, args.requests)
}

fn count(callgrind: &mut Callgrind, pid: u32, proxy: SocketAddr, requests: usize) -> Result<Cost> {
    let (one, two) = once_and_twice(callgrind, pid, proxy, RequestKind::Lean, requests)?;
    tell_where(&two, 2 * requests, "hot.md")?;
    let (browser_one, browser_two) = once_and_twice(callgrind, pid, proxy, RequestKind::Browser, requests)?;
    let per_request = |one: u64, two: u64| (two as f64 - one as f64) / requests as f64;
    let worker = per_request(one.busiest().1, two.busiest().1);
    Ok(Cost {
        worker,
        browser: per_request(browser_one.busiest().1, browser_two.busiest().1),
        elsewhere: per_request(one.total(), two.total()) - worker,
    })
}

/// Writes tables of the hot functions next to the dump. They are deleted with it.
fn tell_where(dump: &Dump, requests: usize, file_name: &str) -> Result<()> {
    let (file, _) = dump.busiest();
    let hot = Hot::of(&fs::read_to_string(file)?);
    fs::write(file.with_file_name(file_name), hot.tables(requests))?;
    Ok(())
}

pub fn once_and_twice(
    callgrind: &mut Callgrind,
    pid: u32,
    proxy: SocketAddr,
    kind: RequestKind,
    requests: usize,
) -> Result<(Dump, Dump)> {
    load::run(proxy, kind, CONNECTIONS, Amount::Requests(WARM_REQUESTS))?;
    load::run(proxy, kind, CONNECTIONS, Amount::Time(WARM_TIME))?;
    callgrind.zero(pid)?;
    load::run(proxy, kind, CONNECTIONS, Amount::Requests(requests))?;
    let one = callgrind.dump(pid)?;
    load::run(proxy, kind, CONNECTIONS, Amount::Requests(2 * requests))?;
    Ok((one, callgrind.dump(pid)?))
}

/// Directory for callgrind's files: temporary, or the one given with `--keep`.
struct Files(PathBuf);

impl Files {
    fn of(name: &str, dir: &Path, args: &InstructionsArgs) -> Result<Self> {
        let path = args
            .keep
            .as_deref()
            .unwrap_or(dir)
            .join(format!("callgrind-{name}"));
        fs::create_dir_all(&path).with_context(|| format!("creating {}", path.display()))?;
        // Absolute, because the measured program may change its working directory.
        Ok(Files(path.canonicalize()?))
    }
}
