//! Observes a greedy fault: the bystander route, writes and the verdict at the node that is hit, and all processes.

use super::load::{Cause, Evidence};
use crate::{
    check::isolation::{Attempt, Failure, Observations},
    connection::{AdminRequest, Connection, NoResponse, Reply, send_once},
    history::recorder::Clock,
    workload::client::RESPONSE_TIMEOUT,
};
use http::Method;
use serde_json::json;
use std::{
    fs,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::Ordering},
    time::Duration,
};
use tokio::{task::JoinSet, time::sleep};

/// A request of the bystander that takes longer is lost.
const PROXY_TIMEOUT: Duration = Duration::from_secs(3);
/// Fewer than 1,000 requests in 10 s, so that one that hangs is not outweighed by the quick ones.
const PROXY_PAUSE: Duration = Duration::from_millis(15);
const ADMIN_PAUSE: Duration = Duration::from_millis(400);
const PROCESS_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Probes {
    pub(super) clock: Clock,
    pub(super) admin: SocketAddr,
    pub(super) proxy: SocketAddr,
    pub(super) cause: Cause,
    pub(super) seen: Mutex<Observations>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Probe {
    NewConnection,
    KeptConnection,
    Write,
    Verdict,
}

impl Probes {
    pub(super) fn start(self: &Arc<Self>, tasks: &mut JoinSet<()>) {
        for probe in [
            Probe::NewConnection,
            Probe::KeptConnection,
            Probe::Write,
            Probe::Verdict,
        ] {
            tasks.spawn(Arc::clone(self).repeat(probe));
        }
    }

    pub(super) async fn is_cause_absent(&self) -> bool {
        let result = send_once(self.admin, get("/troop/status"), RESPONSE_TIMEOUT).await;
        result.is_ok_and(|reply| {
            reply.status == 200 && !self.cause.is_among(&reply.json()["verdict"]["reasons"])
        })
    }

    /// With `evidence` it also counts the open files.
    pub(super) async fn watch_process(
        self: Arc<Self>,
        node: usize,
        pid: u32,
        evidence: Option<Arc<Evidence>>,
    ) {
        loop {
            self.lock().memory.push((node, anonymous_memory_bytes(pid)));
            if let Some(evidence) = &evidence
                && let Ok(files) = fs::read_dir(format!("/proc/{pid}/fd"))
            {
                evidence
                    .files_max
                    .fetch_max(files.count() as u64, Ordering::Relaxed);
            }
            sleep(PROCESS_PAUSE).await;
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Observations> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn repeat(self: Arc<Self>, probe: Probe) {
        let mut kept = Connection::to(self.proxy);
        loop {
            let sent = self.clock.now();
            let result = match probe {
                // The backend closes, so that the node needs new connections on both sides.
                Probe::NewConnection => send_once(self.proxy, get("/bystander/close"), PROXY_TIMEOUT).await,
                Probe::KeptConnection => kept.send(get("/bystander"), PROXY_TIMEOUT).await,
                Probe::Write => {
                    let body = json!({"host": "bystander.invalid", "path": format!("/{sent}")});
                    let request = AdminRequest::new(Method::PUT, "/services/bystander-writes").json(body);
                    send_once(self.admin, request, RESPONSE_TIMEOUT).await
                }
                Probe::Verdict => send_once(self.admin, get("/troop/status"), RESPONSE_TIMEOUT).await,
            };
            let attempt = Attempt {
                span: sent..self.clock.now(),
                failure: self.failure(probe, result),
            };
            match probe {
                Probe::NewConnection => self.lock().on_new_connections.push(attempt),
                Probe::KeptConnection => self.lock().on_kept_connections.push(attempt),
                Probe::Write => self.lock().writes.push(attempt),
                Probe::Verdict => self.lock().verdicts.push(attempt),
            }
            let is_admin = matches!(probe, Probe::Write | Probe::Verdict);
            sleep(if is_admin { ADMIN_PAUSE } else { PROXY_PAUSE }).await;
        }
    }

    fn failure(&self, probe: Probe, result: Result<Reply, NoResponse>) -> Option<Failure> {
        match result {
            Err(no_response) => Some(Failure::NoResponse(no_response.to_string())),
            Ok(reply) if reply.status >= 300 => Some(Failure::Response(reply.summary())),
            Ok(reply) if probe == Probe::Verdict => {
                let status = reply.json();
                let (cause, reasons) = (&self.cause, &status["verdict"]["reasons"]);
                (!cause.is_among(reasons))
                    .then(|| Failure::Response(format!("{cause:?} is not in {reasons}")))
            }
            Ok(_) => None,
        }
    }
}

fn get(target: &str) -> AdminRequest {
    AdminRequest::new(Method::GET, target)
}

/// None if the process has ended, also before it was waited for.
fn anonymous_memory_bytes(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let figure = status.split_once("RssAnon:")?.1.split_whitespace().next()?;
    Some(figure.parse::<u64>().ok()? << 10)
}
