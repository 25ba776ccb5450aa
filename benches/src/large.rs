//! The largest installations, each on a new single node. Times are CPU times of the node and the command together,
//! unless a figure says that it is elapsed time.

mod services;

use crate::{
    admin::Connection,
    args::Installation,
    figure::Report,
    machine,
    node::{Node, Setup},
    origin,
    program::{Placement, Program, words},
};
use anyhow::{Result, ensure};
use clap::ValueEnum as _;
use serde_json::{Value, json};
use std::{
    fs,
    net::{SocketAddr, TcpListener},
    ops::Range,
    path::Path,
    thread,
    time::{Duration, Instant},
};

/// After this time, the allocator has returned the memory that a start has freed.
const REST: Duration = Duration::from_secs(12);
const WAIT_MAX: Duration = Duration::from_secs(240);
const REQUESTS: usize = 5_000;
const WRITES: usize = 200;

struct Run<'a> {
    troop: &'a Path,
    dir: &'a Path,
    node: Node,
    origin: SocketAddr,
    kind: Installation,
    report: &'a mut Report,
}

pub fn measure(troop: &Path, kinds: &[Installation], percent: usize, report: &mut Report) -> Result<()> {
    let origin = origin::start(machine::cores())?;
    for &kind in if kinds.is_empty() {
        Installation::value_variants()
    } else {
        kinds
    } {
        let dir = tempfile::tempdir()?;
        let node = Node::create(&Setup::plain(troop), dir.path())?;
        node.route_to(origin)?;
        let mut run = Run {
            troop,
            dir: dir.path(),
            node,
            origin,
            kind,
            report,
        };
        let measured = match kind {
            Installation::Services => run.services(1_000 * percent, services::with_own_limit),
            Installation::UniformServices => run.services(1_000 * percent, services::uniform),
            Installation::RealisticServices => run.services(300 * percent, services::realistic),
            Installation::Consumers => run.consumers(10_000 * percent),
            Installation::Certificates => run.certificates(500 * percent),
            Installation::Sites => run.sites(1_000 * percent),
            Installation::Upstreams => run.upstreams(100 * percent),
        };
        if let Err(error) = measured {
            report.failed(&format!("{kind:?}"), &error);
        }
    }
    Ok(())
}

impl Run<'_> {
    fn services(&mut self, count: usize, service: fn(usize, SocketAddr) -> String) -> Result<()> {
        for path in ["/routes/bench", "/services/bench"] {
            ensure!(self.node.admin()?.exchange("DELETE", path, None)?.status == 204);
        }
        // The cluster has one service before the large file, so that the change gets a preview.
        let first = services::with_own_limit(0, self.origin);
        let mut file = format!("_format_version: '3.0'\nservices:\n{first}");
        fs::write(self.dir.join("file"), &file)?;
        self.config("apply")?;
        file.extend((1..count).map(|n| service(n, self.origin)));
        fs::write(self.dir.join("file"), file)?;
        for (what, step) in [
            ("apply", "apply"),
            ("first diff", "diff"),
            ("second diff", "diff"),
        ] {
            let seconds = self.config(step)?;
            self.note(what, seconds, "s");
            // The node's work in the background belongs to none of the steps.
            thread::sleep(REST / 4);
        }
        self.start()
    }

    fn consumers(&mut self, count: usize) -> Result<()> {
        self.node.add_keyed_route("bench", "bench")?;
        self.load(
            "consumers",
            0..count,
            |n| json!({"id": id(n), "username": format!("consumer-{n}"), "created_at": 1, "updated_at": 1}),
        )?;
        self.load(
            "keyauth_credentials",
            0..count,
            |n| json!({"id": id(n), "consumer": {"id": id(n)}, "key": format!("key-{n}"), "created_at": 1}),
        )?;
        self.start()?;
        let mut proxy = Connection::open(self.node.proxy)?;
        for what in [
            "a request whose key is not cached",
            "a request whose key is cached",
        ] {
            let before = self.node.program.cpu_clock()?;
            for n in 0..REQUESTS {
                let status = proxy
                    .get_with(&format!("/keyed?apikey=key-{}", n * 7_919 % count), "")?
                    .status;
                ensure!(status == 200, "a valid key got {status}");
            }
            self.note(what, self.cpu_since(before)? * 1e6 / REQUESTS as f64, "µs");
        }
        self.node.admin()?.post(
            "/services",
            &json!({"name": "one", "host": "a.test", "tags": ["team"]}),
        )?;
        fs::write(
            self.dir.join("file"),
            "_format_version: '3.0'\nservices: [{name: one, host: a.test}]",
        )?;
        let seconds = self.config("diff --select-tag team")?;
        self.note("diff of one tagged service", seconds, "s");
        let before = self.node.program.cpu_clock()?;
        self.node.admin()?.get("/troop/search?q=consumer-777")?;
        self.note("search for a name", self.cpu_since(before)?, "s");
        self.note(
            "peak memory since the start",
            self.node.program.rss_peak_mib()?,
            "MiB",
        );
        Ok(())
    }

    fn certificates(&mut self, count: usize) -> Result<()> {
        // A node does not share anything between equal certificates, so one pair does for all.
        let pair = rcgen::generate_simple_self_signed(["a.test".to_owned()])?;
        let (cert, key) = (pair.cert.pem(), pair.signing_key.serialize_pem());
        self.load(
            "certificates",
            0..count,
            |n| json!({"id": id(n), "cert": cert, "key": key}),
        )?;
        self.load(
            "snis",
            0..count,
            |n| json!({"id": id(n), "name": format!("{n}.a.test"), "certificate": {"id": id(n)}}),
        )?;
        self.start()
    }

    /// Each site is a route with its own host and the path `/`.
    fn sites(&mut self, count: usize) -> Result<()> {
        let mut admin = self.node.admin()?;
        let template = admin.get("/routes/bench")?;
        for numbers in [0..count / 100, count / 100..count] {
            let what = format!("a write of a route among {}", numbers.end);
            self.load("routes", numbers, |n| {
                with(
                    &template,
                    json!({"id": id(n), "name": null, "hosts": [format!("{n}.a.test")], "paths": ["/"]}),
                )
            })?;
            thread::sleep(REST / 4);
            let before = self.node.program.cpu_clock()?;
            for n in 0..WRITES {
                let change = json!({"strip_path": n % 2 == 0});
                ensure!(
                    admin
                        .exchange("PATCH", &format!("/routes/{}", id(0)), Some(&change))?
                        .status
                        == 200
                );
            }
            self.note(&what, self.cpu_since(before)? * 1e3 / WRITES as f64, "ms");
        }
        Ok(())
    }

    /// One of the five targets of each upstream never answers.
    fn upstreams(&mut self, count: usize) -> Result<()> {
        let (hanging, mut admin) = (TcpListener::bind("127.0.0.1:0")?, self.node.admin()?);
        let mut addresses = vec![hanging.local_addr()?];
        for _ in 1..5 {
            addresses.push(origin::start(1)?);
        }
        let active = json!({"healthy": {"interval": 10}, "unhealthy": {"timeouts": 1, "tcp_failures": 1}});
        let template = admin.post(
            "/upstreams",
            &json!({"name": "template", "healthchecks": {"active": active}}),
        )?;
        self.load("upstreams", 0..count, |n| {
            with(&template, json!({"id": id(n), "name": format!("u{n}")}))
        })?;
        self.load("targets", 0..count * 5, |n| json!({"id": id(n), "upstream": {"id": id(n / 5)}, "target": addresses[n % 5], "weight": 100, "created_at": 1}))?;
        let started = Instant::now();
        for n in (0..count).step_by(97) {
            self.node
                .program
                .wait_until("the hanging target is noticed", WAIT_MAX, || {
                    Ok(admin
                        .get(&format!("/upstreams/u{n}/health"))?
                        .to_string()
                        .contains("UNHEALTHY"))
                })?;
        }
        self.note(
            "elapsed until the hanging targets are noticed",
            started.elapsed().as_secs_f64(),
            "s",
        );
        Ok(())
    }

    /// Creates entities with change sets, which spares the comparison of a file.
    fn load(&self, entity: &str, numbers: Range<usize>, record: impl Fn(usize) -> Value) -> Result<()> {
        let mut admin = self.node.admin()?;
        let revision = admin.get("/troop/status")?["served_revision"].take();
        let opened = admin.post("/troop/changes", &json!({"revision": revision}))?;
        let path = format!("/troop/changes/{}", opened["id"].as_str().unwrap_or_default());
        for batch in Vec::from_iter(numbers).chunks(1_000) {
            let changes: Value = batch
                .iter()
                .map(|n| json!({"entity": entity, "id": id(*n), "after": record(*n)}))
                .collect();
            admin.post(&path, &json!({"changes": changes}))?;
        }
        admin.post(&format!("{path}/commit"), &json!({})).map(drop)
    }

    /// Runs `troop config` on the file, and returns the CPU seconds.
    fn config(&self, arguments: &str) -> Result<f64> {
        let mut command = words([self.troop]);
        command.extend(words(
            format!("config {arguments} --timeout 10m --admin {}", self.node.admin).split(' '),
        ));
        command.push(self.dir.join("file").into());
        let before = self.node.program.cpu_clock()?;
        let of_command = Program::start("config", &command, self.dir, Placement::Anywhere)?.finish()?;
        Ok(of_command.as_secs_f64() + self.cpu_since(before)?)
    }

    /// Measures a start. The start before it replays RocksDB's log of the loaded entities.
    fn start(&mut self) -> Result<()> {
        self.node.restart()?;
        self.node.program.crash()?;
        let (started, proxy) = (Instant::now(), self.node.proxy);
        self.node.program.start_again()?;
        self.node.program.wait_until("the node serves", WAIT_MAX, || {
            Ok(Connection::open(proxy)?.get_with("/bench/0/", "")?.status == 200)
        })?;
        self.note(
            "elapsed from the start until it serves",
            started.elapsed().as_secs_f64(),
            "s",
        );
        self.note("start", self.node.program.cpu_clock()?.as_secs_f64(), "s");
        thread::sleep(REST);
        self.note("memory at rest", self.node.program.rss_mib()?, "MiB");
        Ok(())
    }

    fn cpu_since(&self, before: Duration) -> Result<f64> {
        Ok(self
            .node
            .program
            .cpu_clock()?
            .saturating_sub(before)
            .as_secs_f64())
    }

    fn note(&mut self, what: &str, value: f64, unit: &'static str) {
        self.report
            .time(format!("{:?}: {what}", self.kind), value, unit, "", "");
    }
}

/// Returns the id of an entity. Ids are scattered, as random ones are.
fn id(number: usize) -> String {
    format!(
        "{:08x}-0000-4000-8000-{number:012}",
        (number as u32).wrapping_mul(0x9e37_79b9)
    )
}

fn with(template: &Value, fields: Value) -> Value {
    let mut record = template.clone();
    if let (Value::Object(record), Value::Object(fields)) = (&mut record, fields) {
        record.extend(fields);
    }
    record
}
