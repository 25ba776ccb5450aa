//! One run: starts a cluster and clients, injects faults, waits for recovery, does the final reads, ends all
//! processes, and runs the checkers. The checkers run last, when no process competes for the machine.

use crate::{
    args::RunArgs,
    check::{
        Findings,
        health::{evidence::Tally, named},
        isolation::{self, Observations},
    },
    cluster::{Cluster, ClusterConfig, disk::Disk, voters_of},
    conditions::ConditionLog,
    fault::{Capabilities, Kind, Requirement, greedy, log, nemesis::Nemesis, schedule::Schedule},
    history::recorder::Clock,
    network::{Network, namespaces::Namespaces},
    report::{Report, RunSettings, document, page, timeline},
    shim::Shim,
    stalls::StallWatch,
    workload::{self, OperationOutcome, Workload, context::RunContext, health},
};
use anyhow::{Context as _, Result, anyhow, ensure};
use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

/// Clients run alone before the first fault, so that there is data that a fault could damage.
const WARM_UP: Duration = Duration::from_secs(2);
/// How long clients may take to stop: a little more than the timeout of one request.
const CLIENT_STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// With fewer acknowledged operations per minute the run tested nothing. Only whole minutes count: a busy machine can
/// stop for seconds.
const OK_PER_MINUTE_MIN: u64 = 200;
/// Events that the nodes keep. At the end of a run those of all nodes are in memory.
pub const HISTORY_EVENTS: u64 = 50_000;
const LOG_LINES_MAX: usize = 40;

/// What a run can use. Disks need the mount namespace that comes with the network namespaces.
pub fn capabilities(args: &RunArgs, with_namespaces: bool) -> Capabilities {
    Capabilities {
        network: with_namespaces,
        disks: with_namespaces && Disk::are_possible().is_ok(),
        shim: Shim::is_possible().is_ok(),
        previous: args.previous.is_some(),
        edges: args.edges > 0,
    }
}

/// Does the run and writes the report. An error means that the run could not start; later failures are in the
/// report.
pub async fn run(args: &RunArgs, seed: u64) -> Result<Report> {
    // Installed before anything is created that an interrupted run must clean up.
    let interrupts = Interrupts::listen()?;
    let kinds = args
        .kinds(capabilities(args, args.inside.is_some()))
        .map_err(|reason| anyhow!(reason))?;
    let names = args.workloads(&kinds).map_err(|reason| anyhow!(reason))?;
    let out = args.directory(seed);
    let program = program(args.troop.as_deref())?;
    let network = match args.inside {
        Some(owner) => Some(Network::connect(
            Namespaces::of(owner, args.hosts()),
            args.distances(),
        )?),
        None => None,
    };
    ensure!(
        network.is_some() || args.round_trips.is_none(),
        "--round-trips needs network namespaces"
    );
    // An earlier report in this directory would mix with the new one.
    if out.join("report.json").exists() || out.join("nodes").exists() {
        fs::remove_dir_all(&out).with_context(|| format!("clearing {}", out.display()))?;
    }
    fs::create_dir_all(&out).with_context(|| format!("making {}", out.display()))?;
    let setting = RunSettings::of(args, seed, &kinds, &names, version(&program));
    let need = |requirement| kinds.iter().any(|kind| kind.needs() == requirement);
    let limits_staleness = names.contains(&health::NAME);
    let is_greedy = kinds.iter().any(|kind| kind.is_greedy());
    let mut config = ClusterConfig {
        files_max: is_greedy.then_some(greedy::NODE_FILES_MAX),
        pipes_log: kinds.contains(&Kind::BlockedLog),
        serves_tls_and_console: false,
        variables: Vec::new(),
        program,
        staleness_max: limits_staleness.then_some(health::STALENESS_MAX),
        conditions: ConditionLog::default(),
        previous: match &args.previous {
            Some(previous) if kinds.contains(&Kind::Upgrade) => {
                Some(self::program(Some(previous.as_path()))?)
            }
            _ => None,
        },
        directory: out.join("nodes"),
        flags: flags(args),
        // An edge that starts alone has to lose unsynced data, if that is possible.
        own_disks: need(Requirement::Disks)
            || need(Requirement::NetworkAndEdges) && Disk::are_possible().is_ok(),
        shim: match need(Requirement::Shim) {
            true => Some(Shim::build(&out)?),
            false => None,
        },
    };
    if is_greedy {
        greedy::raise_file_limit()?;
        let limit = format!("{}m", isolation::MEMORY_MAX_BYTES >> 20);
        config.flags.extend(["--memory-limit".to_owned(), limit]);
    }
    if config.own_disks {
        Disk::prepare()?;
    }
    let edges = usize::from(args.edges);
    let cluster = Cluster::create(config, usize::from(args.nodes), edges, network)
        .await
        .context("starting the cluster")?;
    let mut test_run = TestRun::prepare(cluster, args, seed, &names)?;
    test_run.execute(&kinds, args, interrupts).await;
    let report = test_run.evaluate(setting, &kinds);
    write_report(&report, &out)?;
    if !args.keep && report.is_clean() {
        clear_data(&out.join("nodes"));
    }
    Ok(report)
}

pub(crate) fn program(given: Option<&Path>) -> Result<PathBuf> {
    let path = match given {
        Some(path) => path.to_owned(),
        None => env::current_exe()
            .context("this program's own path")?
            .with_file_name("troop"),
    };
    ensure!(
        path.is_file(),
        "there is no program {}; build it, or name it with --troop",
        path.display()
    );
    path.canonicalize()
        .with_context(|| format!("the path {}", path.display()))
}

pub(crate) fn version(program: &Path) -> String {
    let output = Command::new(program).arg("--version").env_clear().output();
    output
        .map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
        .unwrap_or_default()
}

fn flags(args: &RunArgs) -> Vec<String> {
    let flags = [
        ("--raft-snapshot-every", args.snapshot_every.to_string()),
        ("--raft-log-keep", args.log_keep.to_string()),
        ("--drain-timeout", "2s".to_owned()),
        // The clients ask for readiness as a load balancer does, but need no notice.
        ("--drain-notice", "0".to_owned()),
        ("--history-max-changes", HISTORY_EVENTS.to_string()),
        ("--workers", "1".to_owned()),
        ("--log-level", "info".to_owned()),
    ];
    flags
        .into_iter()
        .flat_map(|(flag, value)| [flag.to_owned(), value])
        .collect()
}

fn write_report(report: &Report, out: &Path) -> Result<()> {
    let put = |name: &str, text: String| {
        let path = out.join(name);
        fs::write(&path, text).with_context(|| format!("writing {}", path.display()))
    };
    put("report.md", page::write(report))?;
    put("report.json", format!("{:#}\n", document::write(report)))?;
    put("timeline.svg", timeline::draw(report))?;
    for (name, text) in report
        .workload_results
        .iter()
        .flat_map(|(_, workload_result)| &workload_result.files)
    {
        put(name, text.clone())?;
    }
    Ok(())
}

/// Deletes the data directories of a clean run. The logs stay.
pub(crate) fn clear_data(nodes: &Path) {
    for entry in fs::read_dir(nodes).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            // Data that cannot be deleted is left behind.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

struct TestRun {
    cluster: Cluster,
    context: RunContext,
    stop: watch::Sender<bool>,
    workloads: Vec<Box<dyn Workload>>,
    voters: usize,
    seed: u64,
    /// How long clients and faults ran.
    lasted: Duration,
    fault_log: log::FaultLog,
    /// Of each greedy fault.
    observations: Vec<Observations>,
    /// Of the comparisons of edges with a member.
    contents: Findings,
    findings: Findings,
    invalid: Vec<String>,
    /// Whether the faults ended because the cluster did not recover.
    ended_early: bool,
}

impl TestRun {
    fn prepare(cluster: Cluster, args: &RunArgs, seed: u64, names: &[&'static str]) -> Result<TestRun> {
        let (stop, stopped) = watch::channel(false);
        let clock = Clock::start();
        cluster.conditions().start(clock);
        let backlog = cluster.network.as_ref().map(Network::backlog);
        let backlog = move || backlog.as_ref().map_or(Duration::ZERO, |backlog| backlog());
        let context = RunContext {
            clock,
            conditions: cluster.conditions().clone(),
            stall_watch: StallWatch::start(clock, &args.directory(seed), backlog)
                .context("watching for stalls")?,
            node_table: cluster.node_table(),
            stop: stopped,
            seed,
            mean_pause: Duration::from_millis(args.pace_ms),
            numbers: Arc::new(AtomicU64::new(1)),
            program: cluster.program().to_owned(),
            directory: args.directory(seed),
            unexpected_responses: Arc::default(),
        };
        Ok(TestRun {
            cluster,
            workloads: names
                .iter()
                .filter_map(|name| workload::by_name(name, &context))
                .collect(),
            context,
            stop,
            voters: voters_of(usize::from(args.nodes)),
            seed,
            lasted: Duration::ZERO,
            fault_log: log::FaultLog::default(),
            observations: Vec::new(),
            contents: Findings::default(),
            findings: Findings::default(),
            invalid: Vec::new(),
            ended_early: false,
        })
    }

    async fn execute(&mut self, kinds: &[Kind], args: &RunArgs, mut interrupts: Interrupts) {
        let (end, ended) = watch::channel(false);
        let mut clients = JoinSet::new();
        for workload in &self.workloads {
            workload
                .clients(&self.context)
                .into_iter()
                .for_each(|task| drop(clients.spawn(task)));
        }
        let faults = async {
            sleep(WARM_UP).await;
            let mut scheduled = kinds.to_vec();
            scheduled.retain(|kind| *kind != Kind::OldMemberDisks);
            let schedule = Schedule::new(self.seed, &scheduled, args.at_once, args.lasting);
            self.inject_faults(schedule, &scheduled, WARM_UP + args.span(), ended)
                .await;
        };
        tokio::select! {
            () = faults => {}
            () = interrupts.next(&end) => self.invalid.push("interrupted".into()),
        }
        self.lasted = self.context.clock.elapsed();
        self.stop.send_replace(true);
        // An interrupted run does not wait for the slowest client.
        let stop_timeout = if self.invalid.is_empty() {
            CLIENT_STOP_TIMEOUT
        } else {
            Duration::ZERO
        };
        if timeout(stop_timeout, async {
            while clients.join_next().await.is_some() {}
        })
        .await
        .is_err()
        {
            self.invalid.push("clients did not stop".into());
        }
        if self.findings.is_clean() && self.invalid.is_empty() {
            let finishing = async {
                for workload in &self.workloads {
                    workload.settle().await;
                }
                for workload in &self.workloads {
                    workload.finish(&self.context).await;
                }
                let mut nemesis = self.nemesis();
                let result = nemesis.finish(kinds).await;
                let Nemesis {
                    was_stalled,
                    contents,
                    ..
                } = nemesis;
                self.contents.add(contents);
                if let Err(reason) = result {
                    self.record_no_recovery(reason, was_stalled);
                }
            };
            tokio::select! {
                () = finishing => {}
                () = interrupts.next(&end) => self.invalid.push("interrupted".into()),
            }
        }
        self.cluster.check_exits();
        for number in self.cluster.numbers() {
            self.cluster.kill(number);
        }
    }

    /// Injects faults until the time is over. Without faults it only waits.
    async fn inject_faults(
        &mut self,
        schedule: Schedule,
        kinds: &[Kind],
        until: Duration,
        mut ended: watch::Receiver<bool>,
    ) {
        let mut nemesis = self.nemesis();
        let result = nemesis.run(schedule, kinds, until, &mut ended).await;
        let Nemesis {
            was_stalled,
            observations,
            contents,
            ..
        } = nemesis;
        self.observations = observations;
        self.contents = contents;
        match result {
            Ok(()) => {
                let rest = until.saturating_sub(self.context.clock.elapsed());
                let _ = timeout(rest, ended.wait_for(|ended| *ended)).await;
                if self
                    .workloads
                    .iter()
                    .any(|workload| workload.name() == health::NAME)
                {
                    let so_far = self.context.clock.now() - self.context.conditions.unchanged_since();
                    let rest = health::CALM_END.saturating_sub(Duration::from_nanos(so_far));
                    self.context.stall_watch.sleep_calm(rest).await;
                }
            }
            Err(reason) => {
                self.record_no_recovery(reason, was_stalled);
                self.ended_early = true;
            }
        }
    }

    fn nemesis(&mut self) -> Nemesis<'_> {
        Nemesis::new(
            &mut self.cluster,
            self.context.clock,
            self.context.stall_watch.clone(),
            self.voters,
            self.fault_log.clone(),
        )
    }

    fn record_no_recovery(&mut self, reason: String, was_stalled: bool) {
        if was_stalled {
            self.findings
                .undecided("recovery", "cluster", format!("the machine stalled; {reason}"));
        } else {
            let now = self.context.clock.now();
            self.findings.violated("recovery", "cluster", now, reason);
        }
    }

    /// Reported like a workload, if there are edges.
    fn content_result(&self) -> Option<(&'static str, workload::WorkloadResult)> {
        let checked = self.contents.checked;
        let result = workload::WorkloadResult {
            findings: self.contents.clone(),
            remarks: vec![format!("{checked} comparisons of an edge with a member")],
            ..Default::default()
        };
        (checked > 0).then_some(("content", result))
    }

    /// Reported like a workload. Its clients belong to the greedy faults, so no run has these without their checks.
    fn isolation_result(&self) -> Option<(&'static str, workload::WorkloadResult)> {
        if self.observations.is_empty() {
            return None;
        }
        let (findings, tallies) = isolation::check(&self.observations, &self.context.stall_watch.stalls());
        let mut result = workload::WorkloadResult {
            findings,
            tallies,
            ..Default::default()
        };
        for seen in &self.observations {
            for attempt in seen.on_new_connections.iter().chain(&seen.on_kept_connections) {
                result.counts.ok += u64::from(attempt.failure.is_none());
                result.counts.fail += u64::from(attempt.failure.is_some());
            }
        }
        let readings = self.observations.iter().flat_map(|seen| &seen.memory);
        if let Some(bytes) = readings.filter_map(|(_, bytes)| *bytes).max() {
            result
                .remarks
                .push(format!("a node used at most {} MiB", bytes >> 20));
        }
        Some(("bystander", result))
    }

    fn evaluate(mut self, setting: RunSettings, requested: &[Kind]) -> Report {
        for text in std::mem::take(&mut self.cluster.unexpected_exits) {
            self.findings.violated("processes", "cluster", 0, text);
        }
        for (text, times) in self.context.unexpected_responses.all() {
            self.findings
                .violated("answers", "Admin API", 0, format!("{times} times: {text}"));
        }
        let fault_records = self.fault_log.all();
        if self.ended_early {
            // The faults that were still to come are no news.
            self.invalid.push(format!(
                "it ended after {:.0} s of {:.0} s, because the cluster did not recover",
                self.lasted.as_secs_f64(),
                setting.minutes * 60.0
            ));
        } else if self.invalid.is_empty() {
            self.invalid.extend(log::not_injected(requested, &fault_records));
        }
        let workload_results: Vec<_> = self
            .workloads
            .iter()
            .map(|workload| (workload.name(), workload.evaluate()))
            .chain(self.isolation_result())
            .chain(self.content_result())
            .collect();
        let ok: u64 = workload_results
            .iter()
            .map(|(_, workload_result)| workload_result.counts.ok)
            .sum();
        if ok < (OK_PER_MINUTE_MIN * (self.lasted.as_secs() / 60)).max(1) {
            self.invalid.push(format!(
                "only {ok} operations were acknowledged: nothing was tested"
            ));
        }
        for (name, workload_result) in &workload_results {
            if workload_result.findings.checked == 0 || !has_success(workload_result) {
                self.invalid
                    .push(format!("the workload {name} completed no operation"));
            }
            let idle = workload_result.tallies.iter();
            let idle = idle.filter(|tally| has_decided_nothing(tally, requested, self.voters));
            self.invalid
                .extend(idle.map(|tally| format!("the check {} decided nothing", tally.check)));
        }
        let log_lines = error_lines(&setting.nodes_directory(), &[]);
        let report = Report {
            setting,
            elapsed: self.context.clock.elapsed(),
            fault_records,
            workload_results,
            findings: std::mem::take(&mut self.findings),
            invalid: std::mem::take(&mut self.invalid),
            log_lines,
        };
        if !report.is_clean() {
            // The disks are deleted with the nodes.
            self.cluster.keep_data();
        }
        report
    }
}

/// The check of names must have judged a fault, if one was requested that must be named.
fn has_decided_nothing(tally: &Tally, requested: &[Kind], voters: usize) -> bool {
    let needs_fault =
        tally.check == named::CHECK && voters >= 3 && requested.iter().any(|kind| kind.must_be_named());
    let kept = if needs_fault {
        tally.kept_under_fault
    } else {
        tally.kept
    };
    kept + tally.violated == 0
}

fn has_success(workload_result: &workload::WorkloadResult) -> bool {
    workload_result.samples.is_empty()
        || workload_result
            .samples
            .iter()
            .any(|sample| sample.outcome == OperationOutcome::Ok)
}

/// SIGTERM ends the faults, so that the run is checked early. SIGINT and a second SIGTERM end the run at once. Signals
/// are kept from its creation on, also if nothing waits for them yet.
pub(crate) struct Interrupts {
    int: Signal,
    term: Signal,
}

impl Interrupts {
    pub(crate) fn listen() -> Result<Self> {
        Ok(Interrupts {
            int: signal(SignalKind::interrupt()).context("listening for SIGINT")?,
            term: signal(SignalKind::terminate()).context("listening for SIGTERM")?,
        })
    }

    /// Waits for either signal, for a run that cannot be checked early.
    pub(crate) async fn any(&mut self) {
        self.next(&watch::Sender::new(true)).await;
    }

    async fn next(&mut self, end: &watch::Sender<bool>) {
        loop {
            tokio::select! {
                _ = self.int.recv() => return,
                _ = self.term.recv() => if end.send_replace(true) {
                    return;
                },
            }
        }
    }
}

/// Errors and panics in the nodes' logs, except the errors of the `expected` modules.
pub(crate) fn error_lines(nodes: &Path, expected: &[&str]) -> Vec<String> {
    let mut lines = Vec::new();
    let mut logs: Vec<PathBuf> = fs::read_dir(nodes)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect();
    logs.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    logs.sort();
    let is_error = |line: &str| {
        let message = line.split_once(" ERROR ").map(|(_, message)| message);
        message.is_some_and(|message| !expected.iter().any(|module| message.starts_with(module)))
    };
    for path in logs {
        let text = fs::read(&path)
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .unwrap_or_default();
        let name = path
            .file_stem()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let errors = text
            .lines()
            .filter(|line| is_error(line) || line.contains("panicked at"));
        lines.extend(errors.take(LOG_LINES_MAX).map(|line| format!("{name}: {line}")));
    }
    lines.truncate(LOG_LINES_MAX);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undecided_cases_alone_prove_nothing_and_names_must_be_checked_under_a_fault() {
        let tally = |check, kept, kept_under_fault| Tally {
            check,
            kept,
            kept_under_fault,
            undecided: 9,
            ..Tally::default()
        };
        assert!(has_decided_nothing(&tally("progress", 0, 0), &[], 3));
        assert!(!has_decided_nothing(
            &tally("progress", 1, 0),
            &[Kind::LostMajority],
            3
        ));
        assert!(has_decided_nothing(
            &tally(named::CHECK, 3, 0),
            &[Kind::LostMajority],
            3
        ));
        assert!(!has_decided_nothing(
            &tally(named::CHECK, 3, 1),
            &[Kind::LostMajority],
            3
        ));
        assert!(!has_decided_nothing(
            &tally(named::CHECK, 3, 0),
            &[Kind::Learner],
            3
        ));
    }
}
