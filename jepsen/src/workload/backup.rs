//! Backups: `troop snapshot save` at all nodes while faults happen. Some of the files are restored at the end, each
//! to a cluster of its own, and must have a state that the cluster once had.

use super::{
    client::Client,
    context::RunContext,
    event_log::read_to_end,
    interface::{OperationOutcome, OperationSample, Task, Workload, WorkloadResult},
};
use crate::{
    check::{
        Findings,
        events::NodeHistory,
        restored::{self, RestoredState},
    },
    cluster::node_table::NodeEntry,
    connection::{AdminRequest, send_once},
    history::{Counts, Nanos},
    host::Host,
};
use anyhow::{Context as _, Result, bail, ensure};
use http::Method;
use rand::RngExt as _;
use serde_json::{Value, json};
use std::{
    fs,
    future::Future,
    path::{Path, PathBuf},
    pin::Pin,
    process::{Output, Stdio},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep, timeout},
};

const NAME: &str = "backup";
/// Between two backups, in units of the pause of other clients.
const PAUSES: usize = 25;
/// Backups that are kept and restored at the end. Each takes a second or two.
const KEPT: usize = 3;
/// More than a backup takes, and more than a node searches for a quorum.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Each revision has two or three events, and the cluster keeps [`HISTORY_EVENTS`](crate::run::HISTORY_EVENTS).
const REVISIONS_BACK_MAX: u64 = 10_000;
/// In the warning of `troop snapshot save` when the backup may lack changes.
const NO_QUORUM: &str = "no quorum";
const START_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Backups {
    shared: Arc<Shared>,
}

struct Shared {
    context: RunContext,
    results: Mutex<Results>,
}

#[derive(Default)]
struct Results {
    findings: Findings,
    counts: Counts,
    samples: Vec<OperationSample>,
    kept: Vec<Backup>,
    cluster: Option<NodeHistory>,
    restored: Vec<RestoredState>,
    /// Why backups could not be checked.
    gaps: Vec<String>,
}

#[derive(Clone, Debug)]
struct Backup {
    file: PathBuf,
    revision: u64,
}

impl Backups {
    pub fn new(context: &RunContext) -> Self {
        Backups {
            shared: Arc::new(Shared {
                context: context.clone(),
                results: Mutex::default(),
            }),
        }
    }
}

impl Workload for Backups {
    fn name(&self) -> &'static str {
        NAME
    }

    fn clients(&self, context: &RunContext) -> Vec<Task> {
        let client = Client::new(context, NAME, 0, 1);
        let shared = Arc::clone(&self.shared);
        vec![Box::pin(async move { shared.save_repeatedly(client).await })]
    }

    fn finish<'a>(&'a self, _: &'a RunContext) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(self.shared.restore_all())
    }

    fn evaluate(&self) -> WorkloadResult {
        let results = self.shared.lock();
        let mut findings = results.findings.clone();
        findings.checked = results.counts.ok;
        for (cluster, state) in results
            .cluster
            .iter()
            .flat_map(|cluster| results.restored.iter().map(move |state| (cluster, state)))
        {
            findings.add(restored::check(cluster, state));
        }
        for gap in &results.gaps {
            findings.undecided(NAME, "end of the run", gap);
        }
        WorkloadResult {
            findings,
            counts: results.counts,
            samples: results.samples.clone(),
            remarks: vec![format!(
                "{} backups, {} restored",
                results.counts.ok,
                results.restored.len()
            )],
            ..WorkloadResult::default()
        }
    }
}

impl Shared {
    fn lock(&self) -> std::sync::MutexGuard<'_, Results> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn violated(&self, subject: impl Into<String>, text: impl Into<String>) {
        let now = self.context.clock.now();
        self.lock().findings.violated(NAME, subject, now, text);
    }

    async fn save_repeatedly(&self, mut client: Client) {
        loop {
            for _ in 0..PAUSES {
                if !client.pause().await {
                    return;
                }
            }
            let node_entries = self.context.node_table.node_entries();
            if !node_entries.is_empty() {
                let at = client.random.random_range(0..node_entries.len());
                self.save(&mut client, &node_entries[at]).await;
            }
        }
    }

    /// Makes a backup of a state that has the client's last write.
    async fn save(&self, client: &mut Client, node_entry: &NodeEntry) {
        let number = self.context.number();
        let body = json!({"host": "origin.test", "tags": [format!("v{number}")]});
        let request = AdminRequest::new(Method::PUT, "/services/before-backup?wait=local").json(body);
        let writer = self.context.node_table.node_entries();
        let writer = &writer[number as usize % writer.len()];
        let written = client.send(writer, request).await.ok();
        let written = written
            .filter(|reply| reply.status == 200)
            .and_then(|reply| reply.revision());
        let file = self.context.directory.join(format!("backup-{number}.snapshot"));
        let (began, admin) = (self.context.clock.now(), node_entry.host.admin.to_string());
        let arguments = [
            "snapshot",
            "save",
            "--output",
            "json",
            "--timeout",
            "8s",
            "--admin",
            &admin,
        ];
        let saved = self.run(&arguments, &file).await;
        self.count(began, saved.is_ok());
        match saved {
            Ok((report, warnings)) => {
                let revision = report["revision"].as_u64().unwrap_or_default();
                // Without a quorum it is the state of one node, and the command says so.
                let written = written.filter(|_| !warnings.contains(NO_QUORUM));
                if let Some(written) = written.filter(|written| revision < *written) {
                    let text =
                        format!("it is of revision {revision}, after revision {written} was acknowledged");
                    self.violated(file.display().to_string(), text);
                }
                self.keep(client, Backup { file, revision });
            }
            // It may have been complete when the time was over.
            Err(_)
                if file.exists()
                    && self
                        .run(&["snapshot", "verify", "--output", "json"], &file)
                        .await
                        .is_err() =>
            {
                self.violated(
                    file.display().to_string(),
                    "an incomplete backup has its final name",
                );
            }
            Err(_) => {}
        }
    }

    fn count(&self, began: Nanos, is_ok: bool) {
        let took = self.context.clock.now() - began;
        let mut results = self.lock();
        let outcome = if is_ok {
            results.counts.ok += 1;
            OperationOutcome::Ok
        } else {
            results.counts.fail += 1;
            OperationOutcome::Fail
        };
        results.samples.push(OperationSample {
            at: began,
            took,
            is_write: false,
            outcome,
        });
    }

    /// Keeps a random choice of the backups that the cluster's history still reaches back to.
    fn keep(&self, client: &mut Client, backup: Backup) {
        let mut results = self.lock();
        let made = results.counts.ok as usize;
        let is_recent = |kept: &Backup| kept.revision + REVISIONS_BACK_MAX > backup.revision;
        let (mut kept, mut removed): (Vec<_>, Vec<_>) =
            std::mem::take(&mut results.kept).into_iter().partition(is_recent);
        if kept.len() < KEPT {
            kept.push(backup);
        } else if client.random.random_range(0..made) < KEPT {
            let at = client.random.random_range(0..KEPT);
            removed.push(std::mem::replace(&mut kept[at], backup));
        } else {
            removed.push(backup);
        }
        results.kept = kept;
        for Backup { file, .. } in removed {
            // A file that stays only takes space.
            let _ = fs::remove_file(file);
        }
    }

    /// Runs a command whose last argument is a file, and returns its report and its warnings.
    async fn run(&self, arguments: &[&str], file: &Path) -> Result<(Value, String)> {
        let mut command = Command::new(&self.context.program);
        command.args(arguments).arg(file);
        let output = finish(command, SAVE_TIMEOUT).await?;
        let warnings = String::from_utf8_lossy(&output.stderr).into_owned();
        Ok((serde_json::from_slice(&output.stdout)?, warnings))
    }

    async fn restore_all(&self) {
        let kept = self.lock().kept.clone();
        let Some(newest) = kept.iter().map(|backup| backup.revision).max() else {
            return;
        };
        for node_entry in self.context.node_table.node_entries() {
            let received = read_to_end(&node_entry, newest).await;
            if received.reached >= newest {
                self.lock().cluster = Some(NodeHistory {
                    node: node_entry.number,
                    events: received.events,
                });
                break;
            }
        }
        if self.lock().cluster.is_none() {
            let gap = format!("no node sent its events up to revision {newest}, so no backup was checked");
            self.lock().gaps.push(gap);
            return;
        }
        for backup in kept {
            match self.restore(&backup).await {
                Ok(restored) => self.lock().restored.push(restored),
                Err(error) => {
                    let text = format!("it cannot be restored: {error:#}");
                    self.violated(backup.file.display().to_string(), text);
                }
            }
        }
    }

    /// Starts a new cluster from the file and reads what it contains.
    async fn restore(&self, backup: &Backup) -> Result<RestoredState> {
        let data_dir = backup.file.with_extension("data");
        let mut command = Command::new(&self.context.program);
        command.args(["snapshot", "restore"]).arg(&backup.file);
        command.arg("--data-dir").arg(&data_dir);
        finish(command, START_TIMEOUT).await?;
        let hosts = Host::on_loopback(1)?;
        let host = hosts.first().context("a free host")?;
        let log = backup.file.with_extension("log");
        let mut node = start(&self.context.program, host, &data_dir, &log)?;
        let state = self.read_state(backup, host, &mut node).await;
        node.kill().await?;
        if state.is_ok() {
            // What stays only takes space.
            let _ = fs::remove_dir_all(&data_dir);
        }
        state
    }

    async fn read_state(&self, backup: &Backup, host: &Host, node: &mut Child) -> Result<RestoredState> {
        let deadline = Instant::now() + START_TIMEOUT;
        let request = |path: &str| AdminRequest::new(Method::GET, path);
        loop {
            let health = send_once(host.admin, request("/troop/health"), SAVE_TIMEOUT).await;
            if health.is_ok_and(|reply| reply.status == 200) {
                break;
            }
            if let Some(status) = node.try_wait()? {
                bail!("the new node ended with {status}");
            }
            ensure!(Instant::now() < deadline, "the new node is not healthy");
            sleep(Duration::from_millis(50)).await;
        }
        let node_entry = NodeEntry {
            number: 0,
            host: host.clone(),
        };
        let reply = send_once(host.admin, request("/troop/records"), SAVE_TIMEOUT).await;
        let reply = reply.map_err(|error| anyhow::anyhow!("reading its records: {error}"))?;
        ensure!(
            reply.status == 200,
            "its records cannot be read: {}",
            reply.summary()
        );
        let text = String::from_utf8_lossy(&reply.body);
        let received = read_to_end(&node_entry, backup.revision).await;
        ensure!(
            received.reached >= backup.revision,
            "it sends events up to revision {} instead of {}",
            received.reached,
            backup.revision
        );
        Ok(RestoredState {
            name: backup.file.display().to_string(),
            revision: backup.revision,
            events: received.events,
            records: text.lines().skip(1).map(record).collect::<Result<_>>()?,
        })
    }
}

/// `["services",{"id":…}]`
fn record(line: &str) -> Result<((String, String), String)> {
    let (schema, record): (String, Value) = serde_json::from_str(line)?;
    let id = record["id"].as_str().context("a record without an id")?;
    Ok(((schema, id.to_owned()), record.to_string()))
}

fn start(program: &Path, host: &Host, data_dir: &Path, log: &Path) -> Result<Child> {
    let log = fs::File::create(log)?;
    let mut command = Command::new(program);
    command.arg("start").arg("--data-dir").arg(data_dir);
    for (flag, address) in [
        ("--proxy-listen", host.proxy),
        ("--admin-listen", host.admin),
        ("--status-listen", host.status),
        ("--peer-listen", host.peer),
    ] {
        command.arg(flag).arg(address.to_string());
    }
    command.args(["--proxy-access-log", "off", "--workers", "1"]);
    command
        .env_clear()
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log);
    Ok(command.kill_on_drop(true).spawn()?)
}

/// Runs a command to its end, without settings from the environment.
async fn finish(mut command: Command, limit: Duration) -> Result<Output> {
    command.env_clear().stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(limit, command.output()).await??;
    ensure!(
        output.status.success(),
        "{}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(output)
}
