//! Faults in which a backend, clients, a script or the reader of the log take what the routes of one member share.
//! Each has a service and a route of its own, and is observed for [`crate::check::isolation`].

mod backend;
mod clients;
mod load;
mod probes;

use super::Kind;
use crate::{
    check::isolation::Observations,
    cluster::{Cluster, RECOVERY},
    connection::{AdminRequest, send_once},
    history::recorder::Clock,
    workload::client::RESPONSE_TIMEOUT,
};
use anyhow::{Context as _, Result, ensure};
use http::Method;
use load::{Evidence, Load};
use probes::Probes;
use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tokio::{net::TcpStream, task::JoinSet, time::sleep};

pub use load::NODE_FILES_MAX;

const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// For so long after a flood, a node leaves out further lines of it, and its log would not be blocked.
const LINE_LIMIT_PERIOD: Duration = Duration::from_secs(10);

/// This process has the other ends of all connections of a node, and the clients that wait.
pub fn raise_file_limit() -> Result<()> {
    let (mut limit, needed) = (getrlimit(Resource::Nofile), 4 * NODE_FILES_MAX);
    limit.current = limit.current.map(|files| files.max(needed));
    setrlimit(Resource::Nofile, limit).with_context(|| format!("these faults need {needed} open files"))
}

/// Its clients and backends end when it is dropped.
#[derive(Debug)]
pub(super) struct GreedyFault {
    load: Load,
    name: String,
    node: usize,
    evidence: Arc<Evidence>,
    probes: Arc<Probes>,
    tasks: JoinSet<()>,
}

impl GreedyFault {
    pub(super) async fn begin(
        cluster: &Cluster,
        clock: Clock,
        kind: Kind,
        node: usize,
        earlier: &[Observations],
    ) -> Result<Self> {
        let turn = earlier.iter().filter(|seen| seen.fault == kind.name()).count();
        let load = Load::of(kind, turn).context("this fault has no load")?;
        let name = format!("greedy-{:05}", earlier.len());
        let victim = cluster.node(node);
        let (admin, proxy) = (victim.admin(), victim.proxy());
        let (evidence, mut tasks) = (Arc::new(Evidence::default()), JoinSet::new());
        // The address at which the node reaches this process, also from a network namespace.
        let own_ip = TcpStream::connect(admin).await?.local_addr()?.ip();
        for (name, path) in [("bystander", "/bystander"), (name.as_str(), "/greedy")] {
            let backend = backend::start(own_ip, Arc::clone(&evidence), &mut tasks)?;
            let service = format!("{name}-service");
            let url = format!("http://{backend}");
            put(admin, &format!("/services/{service}"), json!({"url": url})).await?;
            let route = json!({"paths": [path], "service": {"name": service}});
            put(admin, &format!("/routes/{name}-route"), route).await?;
        }
        if let Some((plugin, config)) = load.plugin() {
            let id = uuid::Uuid::from_u128(rand::random());
            let route = format!("{name}-route");
            let plugin = json!({"name": plugin, "config": config, "route": {"name": route}});
            put(admin, &format!("/plugins/{id}"), plugin).await?;
        }
        let probes = Arc::new(Probes {
            clock,
            admin,
            proxy,
            cause: load.cause(victim.id().context("the id of the node is unknown")?, &name),
            seen: Mutex::new(Observations {
                fault: kind.name(),
                node,
                ..Observations::default()
            }),
        });
        // The verdict names an earlier fault for a while, which must not count for this one.
        let deadline = Instant::now() + RECOVERY;
        while !probes.is_cause_absent().await {
            ensure!(
                Instant::now() < deadline,
                "there is no verdict without {:?}",
                probes.cause
            );
            sleep(RETRY_PAUSE).await;
        }
        if load == Load::LogLines {
            if earlier.last().is_some_and(|last| last.fault == kind.name()) {
                sleep(LINE_LIMIT_PERIOD).await;
            }
            victim.log_pipe().context("the log is no pipe")?.block();
        }
        probes.lock().span.start = clock.now();
        probes.start(&mut tasks);
        for number in cluster.numbers() {
            if let Some(pid) = cluster.node(number).pid() {
                let evidence = (number == node).then(|| Arc::clone(&evidence));
                tasks.spawn(Arc::clone(&probes).watch_process(number, pid, evidence));
            }
        }
        clients::start(load, proxy, &evidence, &mut tasks);
        Ok(GreedyFault {
            load,
            name,
            node,
            evidence,
            probes,
            tasks,
        })
    }

    /// Returns what was seen, and the proof.
    pub(super) async fn end(&mut self, cluster: &Cluster) -> (Observations, Result<String, String>) {
        // Taken first, because requests fail when their backend ends.
        let mut seen = self.probes.lock().clone();
        seen.span.end = self.probes.clock.now();
        let unread = cluster
            .node(self.node)
            .log_pipe()
            .map_or(0, |pipe| pipe.release());
        let proof = self.load.proof(&self.evidence, unread);
        seen.took_hold = proof.is_ok();
        self.tasks.shutdown().await;
        (seen, proof)
    }

    /// The plugin goes with its route.
    pub(super) async fn delete_entities(&self) -> Result<()> {
        for entity in ["route", "service"] {
            let target = format!("/{entity}s/{}-{entity}", self.name);
            write(self.probes.admin, AdminRequest::new(Method::DELETE, target)).await?;
        }
        Ok(())
    }
}

async fn put(admin: SocketAddr, path: &str, body: Value) -> Result<()> {
    write(
        admin,
        AdminRequest::new(Method::PUT, format!("{path}?wait=all")).json(body),
    )
    .await
}

async fn write(admin: SocketAddr, request: AdminRequest) -> Result<()> {
    let deadline = Instant::now() + RECOVERY;
    loop {
        let reason = match send_once(admin, request.clone(), RESPONSE_TIMEOUT).await {
            Ok(reply) if reply.status < 300 => return Ok(()),
            Ok(reply) => reply.summary(),
            Err(no_response) => no_response.to_string(),
        };
        ensure!(
            Instant::now() < deadline,
            "{} {}: {reason}",
            request.method,
            request.target
        );
        sleep(RETRY_PAUSE).await;
    }
}
