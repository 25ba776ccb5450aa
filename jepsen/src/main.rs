//! The program. With network namespaces it runs as two processes: the outer one creates the namespaces,
//! starts the inner one in them, waits, and deletes them however the inner one ended.

use anyhow::{Context as _, Result, anyhow};
use clap::Parser as _;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    env,
    io::{self, Write as _},
    path::PathBuf,
    process::{Child, Command as Process, ExitCode},
};
use tokio::{
    runtime::Runtime,
    signal::unix::{Signal as Signals, SignalKind, signal},
};
use troop_jepsen::{
    args::{Cli, Command, EndureArgs, NetworkMode, ReplayArgs, RunArgs, default_directory},
    endurance,
    fault::{KINDS, Requirement},
    mutations::{self, BUGS},
    network::namespaces::Namespaces,
    report::{Outcome, document},
    run, workload,
};

fn main() -> ExitCode {
    match begin(Cli::parse()) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            print_line(&format!("not run: {error:#}"));
            ExitCode::from(Outcome::Invalid.exit_code())
        }
    }
}

fn begin(cli: Cli) -> Result<u8> {
    match cli.command {
        Command::List => {
            list();
            Ok(0)
        }
        Command::Plant { bug, program } => {
            print_line(&mutations::build(bug_named(&bug)?, &program)?.to_string_lossy());
            Ok(0)
        }
        Command::Run(args) => start(*args),
        Command::Replay(args) => start(replay_args(args)?),
        Command::Endure(args) => endure(args),
    }
}

fn list() {
    print_line("faults:");
    for entry in &KINDS {
        print_line(&format!("  {}{}", entry.name, requirement_text(entry.needs)));
    }
    print_line("workloads:");
    workload::NAMES
        .iter()
        .for_each(|name| print_line(&format!("  {name}")));
    print_line("planted bugs:");
    for bug in &BUGS {
        print_line(&format!("  {}: {}", bug.name, bug.about));
    }
    print_line("planted bugs for the endurance test:");
    for bug in &mutations::LEAKS {
        print_line(&format!("  {}: {}", bug.name, bug.about));
    }
    print_line("planted bugs for the simulation:");
    for bug in &mutations::simulated::BUGS {
        print_line(&format!("  {}: {}", bug.name, bug.about));
    }
}

fn requirement_text(requirement: Requirement) -> &'static str {
    match requirement {
        Requirement::Nothing => "",
        Requirement::Network => " (needs network namespaces)",
        Requirement::Disks => " (needs a separate disk for each node)",
        Requirement::Shim => " (needs a C compiler)",
        Requirement::Previous => " (needs --previous)",
        Requirement::Edges => " (needs --edges)",
        Requirement::NetworkAndEdges => " (needs network namespaces and --edges)",
    }
}

/// The arguments of the run to repeat.
fn replay_args(args: ReplayArgs) -> Result<RunArgs> {
    let from = args.from.unwrap_or_else(|| default_directory(args.seed));
    let Command::Run(defaults) = Cli::parse_from(["troop-jepsen", "run"]).command else {
        return Err(anyhow!("the default command line is invalid"));
    };
    let defaults = RunArgs {
        out: Some(args.out.unwrap_or_else(|| from.join("replay"))),
        troop: args.troop,
        ..*defaults
    };
    document::read_setting(&from, defaults)
}

fn start(mut args: RunArgs) -> Result<u8> {
    if let Some(name) = args.planted_bug.take() {
        plant(&name, &mut args)?;
    }
    let seed = *args.seed.get_or_insert_with(|| rand::random::<u32>().into());
    let runtime = Runtime::new().context("a runtime")?;
    let is_outer = args.inside.is_none() && use_namespaces(args.network)?;
    if is_outer {
        // Reports invalid names before any namespace is created.
        args.kinds(run::capabilities(&args, true))
            .map_err(|reason| anyhow!(reason))?;
        return runtime.block_on(outer(&args));
    }
    runtime.block_on(async {
        let out = args.directory(seed);
        print_line(&format!(
            "seed {seed}, {} nodes, {} minutes, report in {}",
            args.nodes,
            args.minutes,
            out.display()
        ));
        let report = run::run(&args, seed).await?;
        for violation in report.violations().iter().take(20) {
            print_line(&format!(
                "violation: {}: {}: {}",
                violation.checker, violation.subject, violation.text
            ));
        }
        report
            .invalid
            .iter()
            .for_each(|reason| print_line(&format!("invalid: {reason}")));
        for tally in report.tallies() {
            print_line(&format!("check {tally}"));
        }
        print_line(&report.last_line());
        Ok(report.outcome().exit_code())
    })
}

fn endure(mut args: EndureArgs) -> Result<u8> {
    if let Some(name) = &args.planted_bug {
        args.troop = Some(build_with(bug_named(name)?)?);
    }
    print_line(&format!(
        "{} minutes, report in {}",
        args.minutes,
        args.directory().display()
    ));
    let runtime = Runtime::new().context("a runtime")?;
    let summary = runtime.block_on(endurance::run(&args, print_line))?;
    summary.problems().iter().for_each(|problem| print_line(problem));
    print_line(summary.outcome().word());
    Ok(summary.outcome().exit_code())
}

fn build_with(bug: &mutations::Bug) -> Result<PathBuf> {
    print_line(&format!(
        "building a program with the bug {}: {}",
        bug.name, bug.about
    ));
    mutations::build(bug, "troop")
}

/// Builds the program with a bug and uses it as the program under test.
fn plant(name: &str, args: &mut RunArgs) -> Result<()> {
    let bug = bug_named(name)?;
    args.troop = Some(build_with(bug)?);
    if args.faults.is_empty() {
        args.faults = bug.faults.iter().map(|fault| (*fault).to_owned()).collect();
    }
    if bug.lasting {
        args.lasting = 100;
    }
    if bug.frequent_snapshots {
        (args.snapshot_every, args.log_keep) = mutations::FREQUENT_SNAPSHOTS;
    }
    Ok(())
}

fn bug_named(name: &str) -> Result<&'static mutations::Bug> {
    mutations::by_name(name).ok_or_else(|| anyhow!("there is no planted bug {name}; `list` shows them"))
}

fn use_namespaces(mode: NetworkMode) -> Result<bool> {
    match (mode, Namespaces::are_possible()) {
        (NetworkMode::Off, _) => Ok(false),
        (_, Ok(())) => Ok(true),
        (NetworkMode::On, Err(reason)) => Err(anyhow!(reason)),
        (NetworkMode::Auto, Err(reason)) => {
            print_line(&format!("without network faults: {reason}"));
            Ok(false)
        }
    }
}

/// Creates the namespaces, runs the inner process, and deletes the namespaces.
async fn outer(args: &RunArgs) -> Result<u8> {
    // Installed first, so that an early signal does not leave namespaces behind.
    let signals = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let owner = std::process::id();
    let namespaces = Namespaces::of(owner, args.hosts());
    let created = namespaces.create();
    let code = match created {
        Ok(()) => run_inside(&namespaces, owner, args, signals).await,
        Err(error) => Err(error),
    };
    namespaces.delete();
    code
}

async fn run_inside(
    namespaces: &Namespaces,
    owner: u32,
    args: &RunArgs,
    signals: (Signals, Signals),
) -> Result<u8> {
    let program: PathBuf = env::current_exe().context("this program's own path")?;
    // The inner process dies with this one, also when this one is killed. Its own children die with it.
    let mut command = namespaces.driver_command("setpriv".as_ref());
    command
        .args(["--pdeathsig", "KILL", "--"])
        .arg(program)
        .args(arguments(args, owner));
    let child = spawn(command)?;
    wait(child, signals).await
}

fn spawn(mut command: Process) -> Result<Child> {
    command.spawn().with_context(|| format!("starting {command:?}"))
}

/// Waits for the inner process and forwards signals to it.
async fn wait(mut child: Child, (mut int, mut term): (Signals, Signals)) -> Result<u8> {
    let pid = Pid::from_child(&child);
    let mut waiting = tokio::task::spawn_blocking(move || child.wait());
    loop {
        tokio::select! {
            ended = &mut waiting => {
                let status = ended.context("waiting for the inner process")??;
                let code = status.code().and_then(|code| u8::try_from(code).ok());
                return code.ok_or_else(|| anyhow!("the inner process ended with {status}"));
            }
            _ = int.recv() => forward_signal(pid, Signal::INT),
            _ = term.recv() => forward_signal(pid, Signal::TERM),
        }
    }
}

fn forward_signal(pid: Pid, signal: Signal) {
    // Fails if the process has just ended.
    let _ = kill_process(pid, signal);
}

/// The command line of the inner process.
fn arguments(args: &RunArgs, owner: u32) -> Vec<String> {
    let mut all = vec!["run".to_owned()];
    let mut add = |flag: &str, value: String| all.extend([format!("--{flag}"), value]);
    add("nodes", args.nodes.to_string());
    add("edges", args.edges.to_string());
    add("minutes", args.minutes.to_string());
    add("seed", args.seed.unwrap_or_default().to_string());
    if !args.faults.is_empty() {
        add("faults", args.faults.join(","));
    }
    add("at-once", args.at_once.to_string());
    add("lasting", args.lasting.to_string());
    if let Some(round_trips) = args.round_trips {
        add("round-trips", round_trips.to_string());
    }
    add("workloads", args.workloads.join(","));
    add("pace-ms", args.pace_ms.to_string());
    add("snapshot-every", args.snapshot_every.to_string());
    add("log-keep", args.log_keep.to_string());
    add("inside", owner.to_string());
    for (flag, path) in [
        ("out", &args.out),
        ("troop", &args.troop),
        ("previous", &args.previous),
    ] {
        if let Some(path) = path {
            add(flag, path.display().to_string());
        }
    }
    if args.keep {
        all.push("--keep".to_owned());
    }
    all
}

fn print_line(line: &str) {
    // Standard output may be closed. The exit code still tells the result.
    let _ = writeln!(io::stdout(), "{line}");
}
