//! Whether costs grow with the work and no faster: each step is done with N entities of a kind and with ten times as
//! many, on a new node each time. Times are CPU times of the node and its commands.

use crate::{
    admin::Connection,
    args::GrowthArgs,
    ceilings::Ceilings,
    entity_kinds::{Kind, Probe},
    figure::Report,
    machine,
    node::{Node, Setup},
    origin,
    program::{self, words},
};
use anyhow::{Context, Result, ensure};
use nix::{
    sys::{
        resource::{UsageWho, getrusage},
        time::TimeValLike as _,
    },
    time::ClockId,
    unistd::Pid,
};
use serde_json::json;
use std::{
    net::SocketAddr,
    path::Path,
    thread,
    time::{Duration, Instant},
};

/// A shorter time counts as this one, because the node's timers would decide its ratio.
const TIME_MIN_S: f64 = 0.05;
/// The same for memory: the allocator and the store take theirs in pieces of some MiB.
const MEMORY_MIN_MIB: f64 = 8.0;
/// A busy neighbouring core can double a CPU time. So a kind that grows too fast is run again, and the lowest costs count.
const ATTEMPTS_MAX: usize = 3;
const GROWTH_CEILING: &str = "growth_ratio";
const CHANGES: usize = 100;
const REQUESTS: usize = 10_000;
const START_TIMEOUT: Duration = Duration::from_secs(240);
/// Longer than the second after which a leader begins its work in the background.
const IDLE_WINDOW: Duration = Duration::from_millis(1_200);

/// Enough for 250,000 consumers with their keys.
const BODY_MAX: &str = "64m";

// Steps that are also compared with each other.
const MAKE: &str = "make";
const FOUND: &str = "10,000 requests";
const PLAIN: &str = "10,000 requests to a plain route";
const MEMORY: &str = "memory after the start";
const DELETE: &str = "delete";

/// A step, its cost, and the unit.
type Cost = (&'static str, f64, &'static str);
type Costs = Vec<Cost>;

pub fn measure(troop: &Path, args: &GrowthArgs, report: &mut Report) -> Result<()> {
    let origin = origin::start(machine::cores())?;
    for kind in &args.kinds {
        if let Err(error) = compare(troop, *kind, args.entities_few, origin, report) {
            report.failed(&format!("{kind:?}"), &error);
        }
    }
    Ok(())
}

fn compare(troop: &Path, kind: Kind, few: usize, origin: SocketAddr, report: &mut Report) -> Result<()> {
    let many = few * 10;
    let run = |count| costs(troop, kind, count, origin).with_context(|| format!("{count} entities"));
    let (mut with_few, mut with_many) = (run(few)?, run(many)?);
    let ceiling = Ceilings::read()?.of(GROWTH_CEILING).unwrap_or(f64::INFINITY);
    for _ in 1..ATTEMPTS_MAX {
        if with_few
            .iter()
            .zip(&with_many)
            .all(|(small, large)| growth(small, large) <= ceiling)
        {
            break;
        }
        keep_lower(&mut with_few, run(few)?);
        keep_lower(&mut with_many, run(many)?);
    }
    for (small, large) in with_few.iter().zip(&with_many) {
        let (step, unit) = (small.0, small.2);
        let note = format!(
            "{:.3} {unit} with {many}, {:.3} {unit} with {few}",
            large.1, small.1
        );
        report.count(
            format!("{kind:?}: {step}"),
            growth(small, large),
            "x",
            GROWTH_CEILING,
            note,
        );
    }
    let of = |costs: &Costs, step: &str| {
        costs
            .iter()
            .find(|cost| cost.0 == step)
            .map_or(f64::NAN, |cost| cost.1)
    };
    for (what, step, baseline, ceiling) in [
        ("a request over a plain one", FOUND, PLAIN, "growth_request_ratio"),
        ("deleting over making", DELETE, MAKE, "growth_delete_ratio"),
    ] {
        let ratio = of(&with_many, step).max(TIME_MIN_S) / of(&with_many, baseline).max(TIME_MIN_S);
        report.time(
            format!("{kind:?}: {what}"),
            ratio,
            "x",
            ceiling,
            format!("with {many}"),
        );
    }
    let kib = (of(&with_many, MEMORY) - of(&with_few, MEMORY)) * 1024.0 / (many - few) as f64;
    let has_classes = matches!(kind, Kind::ClassRoutes | Kind::ExpressionRoutes);
    let ceiling = if has_classes { "growth_class_route_kib" } else { "" };
    report.count(
        format!("{kind:?}: memory of one"),
        kib,
        "KiB",
        ceiling,
        "after the start",
    );
    Ok(())
}

fn growth((_, small, unit): &Cost, (_, large, _): &Cost) -> f64 {
    let floor = if *unit == "MiB" {
        MEMORY_MIN_MIB
    } else {
        TIME_MIN_S
    };
    large.max(floor) / small.max(floor)
}

fn keep_lower(costs: &mut [Cost], again: Costs) {
    for (cost, other) in costs.iter_mut().zip(again) {
        cost.1 = cost.1.min(other.1);
    }
}

fn costs(troop: &Path, kind: Kind, count: usize, origin: SocketAddr) -> Result<Costs> {
    let dir = tempfile::tempdir()?;
    let mut setup = Setup::plain(troop);
    setup.more = words(["--admin-client-max-body-size", BODY_MAX]);
    if kind == Kind::ExpressionRoutes {
        setup.more.extend(words(["--router-flavor", "expressions"]));
    }
    let mut node = Node::create(&setup, dir.path())?;
    let document = kind.document(count, origin)?;
    let idle_mib = node.program.rss_mib()?;
    let apply = |node: &Node| node.admin()?.post("/config", &document).map(drop);
    let mut costs = vec![(MAKE, seconds(&node, apply)?, "s")];
    costs.push((
        "peak memory of making",
        node.program.rss_peak_mib()? - idle_mib,
        "MiB",
    ));
    costs.push(("apply again", seconds(&node, apply)?, "s"));
    costs.push((
        "change one, 100 times",
        seconds(&node, |node| change(node, kind))?,
        "s",
    ));
    let found = seconds(&node, |node| request(node, &kind.probe()))?;
    costs.push((FOUND, found, "s"));
    let plain = seconds(&node, |node| request(node, &Probe::plain()))?;
    costs.push((PLAIN, plain, "s"));
    let export = |node: &Node| {
        let mut command = words([troop]);
        command.extend(words(["config", "export", "--admin", &node.admin.to_string()]));
        program::output(&command).map(drop)
    };
    costs.push(("export", seconds(&node, export)?, "s"));
    restart(&mut node, &kind.probe())?;
    costs.push((MEMORY, node.program.rss_mib()? - idle_mib, "MiB"));
    wait_until_idle(&node)?;
    costs.push(("start", cpu_seconds(&node)?, "s"));
    let empty = json!({"_format_version": "3.0"});
    let delete = |node: &Node| node.admin()?.post("/config", &empty).map(drop);
    costs.push((DELETE, seconds(&node, delete)?, "s"));
    Ok(costs)
}

fn change(node: &Node, kind: Kind) -> Result<()> {
    let mut admin = node.admin()?;
    for round in 0..CHANGES {
        let (method, path, body) = kind.change(round);
        let status = admin.exchange(method, &path, Some(&body))?.status;
        ensure!(status == 200, "{method} {path}: {status}");
    }
    Ok(())
}

fn request(node: &Node, probe: &Probe) -> Result<()> {
    let mut proxy = Connection::open(node.proxy)?;
    (0..REQUESTS).try_for_each(|_| ask(&mut proxy, probe))
}

fn ask(proxy: &mut Connection, probe: &Probe) -> Result<()> {
    let status = proxy.get_with(&probe.path, &probe.headers)?.status;
    ensure!(status == 200, "GET {}: {status}", probe.path);
    Ok(())
}

fn restart(node: &mut Node, probe: &Probe) -> Result<()> {
    node.program.crash()?;
    node.program.start_again()?;
    let (proxy, admin) = (node.proxy, node.admin);
    node.program.wait_until("the node serves", START_TIMEOUT, || {
        ask(&mut Connection::open(proxy)?, probe)?;
        Ok(Connection::open(admin)?.get("/troop/health")?["healthy"] == json!(true))
    })
}

/// A new leader reads its whole history in the background. That is a cost of the start, not of the step after it.
fn wait_until_idle(node: &Node) -> Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    let pause = |_: &Node| {
        thread::sleep(IDLE_WINDOW);
        Ok(())
    };
    while seconds(node, pause)? > TIME_MIN_S {
        ensure!(Instant::now() < deadline, "the node stays busy after its start");
    }
    Ok(())
}

/// CPU time of the node and of the commands that `step` runs.
fn seconds(node: &Node, step: impl FnOnce(&Node) -> Result<()>) -> Result<f64> {
    let so_far = || Ok::<_, anyhow::Error>(cpu_seconds(node)? + cpu_seconds_of_commands()?);
    let before = so_far()?;
    step(node)?;
    Ok(so_far()? - before)
}

/// With the threads that have ended. `/proc` has it only in ticks of 10 ms, of which a small step takes five to ten.
fn cpu_seconds(node: &Node) -> Result<f64> {
    let clock = ClockId::pid_cpu_clock_id(Pid::from_raw(node.program.pid().try_into()?))?;
    Ok(Duration::from(clock.now()?).as_secs_f64())
}

fn cpu_seconds_of_commands() -> Result<f64> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    Ok((usage.user_time() + usage.system_time()).num_microseconds() as f64 / 1e6)
}
