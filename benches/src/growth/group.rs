//! Single nodes with the same entities, and the steps that they take. A step returns the mean cost for one node: seconds
//! of CPU time, or MiB more than the node had without entities.

use crate::{
    admin::Connection,
    entity_kinds::{Kind, Probe},
    node::{Node, Setup},
    program::{Placement, Program, words},
};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    panic::resume_unwind,
    path::{Path, PathBuf},
    thread::{self, ScopedJoinHandle},
    time::{Duration, Instant},
};
use tempfile::TempDir;

const CHANGES: usize = 100;
const REQUESTS: usize = 10_000;
const START_TIMEOUT: Duration = Duration::from_secs(240);
/// Longer than the second after which a leader begins its work in the background.
const IDLE_WINDOW: Duration = Duration::from_millis(1_200);
/// The CPU time that the timers of an idle node may take in that window.
const IDLE_MAX_S: f64 = 0.05;
/// Enough for 250,000 consumers with their keys.
const BODY_MAX: &str = "64m";

pub struct Group {
    pub kind: Kind,
    /// The number in each node.
    pub entities: usize,
    troop: PathBuf,
    document: Value,
    members: Vec<Member>,
}

struct Member {
    node: Node,
    empty_mib: f64,
    started_mib: Option<f64>,
    // After `node`, so that the directory is removed after the node has ended.
    dir: TempDir,
}

impl Group {
    /// Starts empty nodes on the proxies' core.
    pub fn create(
        troop: &Path,
        kind: Kind,
        entities: usize,
        nodes: usize,
        origin: SocketAddr,
    ) -> Result<Self> {
        let mut setup = Setup::on_proxy_core(troop);
        setup.more = words(["--admin-client-max-body-size", BODY_MAX]);
        if kind == Kind::ExpressionRoutes {
            setup.more.extend(words(["--router-flavor", "expressions"]));
        }
        Ok(Group {
            kind,
            entities,
            troop: troop.to_owned(),
            document: kind.document(entities, origin)?,
            members: (0..nodes)
                .map(|_| Member::create(&setup))
                .collect::<Result<_>>()?,
        })
    }

    pub fn apply(&mut self) -> Result<f64> {
        self.post(&self.document)
    }

    pub fn delete(&mut self) -> Result<f64> {
        self.post(&json!({"_format_version": "3.0"}))
    }

    /// The work is the same for any number of entities, so one node does it.
    pub fn change(&mut self) -> Result<f64> {
        let node = &self.members[0].node;
        seconds(node, || {
            let mut admin = node.admin()?;
            for round in 0..CHANGES {
                let (method, path, body) = self.kind.change(round);
                let status = admin.exchange(method, &path, Some(&body))?.status;
                ensure!(status == 200, "{method} {path}: {status}");
            }
            Ok(())
        })
    }

    /// By one node, like [`Group::change`].
    pub fn request(&self, probe: &Probe) -> Result<f64> {
        let node = &self.members[0].node;
        seconds(node, || {
            let mut proxy = Connection::open(node.proxy)?;
            (0..REQUESTS).try_for_each(|_| ask(&mut proxy, probe))
        })
    }

    /// With the CPU time of the command.
    pub fn export(&mut self) -> Result<f64> {
        self.mean(|Member { node, dir, .. }| {
            let mut command = words([&self.troop]);
            command.extend(words(["config", "export", "--admin", &node.admin.to_string()]));
            let before = cpu_seconds(node)?;
            let export = Program::start("export", &command, dir.path(), Placement::ProxyCore)?;
            Ok(export.finish()?.as_secs_f64() + cpu_seconds(node)? - before)
        })
    }

    /// After a crash. The next node starts while the one before waits to become idle.
    pub fn start(&mut self) -> Result<f64> {
        let probe = self.kind.probe();
        thread::scope(|scope| {
            let mut settling = Vec::new();
            for member in &mut self.members {
                restart(&mut member.node, &probe)?;
                member.started_mib = Some(member.node.program.rss_mib()?);
                let node = &member.node;
                settling.push(scope.spawn(move || cpu_seconds_until_idle(node)));
            }
            mean(settling.into_iter().map(joined))
        })
    }

    pub fn peak_memory(&mut self) -> Result<f64> {
        self.mean(|member| Ok(member.node.program.rss_peak_mib()? - member.empty_mib))
    }

    pub fn memory_after_start(&mut self) -> Result<f64> {
        self.mean(|member| Ok(member.started_mib.context("not restarted yet")? - member.empty_mib))
    }

    fn post(&self, document: &Value) -> Result<f64> {
        self.mean(|Member { node, .. }| seconds(node, || node.admin()?.post("/config", document).map(drop)))
    }

    fn mean(&self, cost: impl Fn(&Member) -> Result<f64>) -> Result<f64> {
        mean(self.members.iter().map(cost))
    }
}

impl Member {
    fn create(setup: &Setup) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let node = Node::create(setup, dir.path())?;
        Ok(Member {
            empty_mib: node.program.rss_mib()?,
            started_mib: None,
            node,
            dir,
        })
    }
}

/// Propagates a panic of the thread.
pub fn joined<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| resume_unwind(panic))
}

fn mean(costs: impl ExactSizeIterator<Item = Result<f64>>) -> Result<f64> {
    let count = costs.len();
    Ok(costs.sum::<Result<f64>>()? / count as f64)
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
fn cpu_seconds_until_idle(node: &Node) -> Result<f64> {
    let deadline = Instant::now() + START_TIMEOUT;
    let pause = || {
        thread::sleep(IDLE_WINDOW);
        Ok(())
    };
    while seconds(node, pause)? > IDLE_MAX_S {
        ensure!(Instant::now() < deadline, "the node stays busy after its start");
    }
    cpu_seconds(node)
}

/// CPU time of the node during `step`.
fn seconds(node: &Node, step: impl FnOnce() -> Result<()>) -> Result<f64> {
    let before = cpu_seconds(node)?;
    step()?;
    Ok(cpu_seconds(node)? - before)
}

fn cpu_seconds(node: &Node) -> Result<f64> {
    Ok(node.program.cpu_clock()?.as_secs_f64())
}
