//! `troop rollout`, and waiting for the outcome of a change made with `--guard` or `--rollout`. The cluster decides
//! whether to keep the change, even if the command exits earlier. The command polls any of the nodes in `--admin`, so
//! it survives the failure of the node that accepted the change.

use std::io::{self, IsTerminal, Write};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use troop_api_types::guards::{GuardList, GuardMeasure, GuardState, GuardedChange, Rollout};

use super::wait::is_temporary;
use crate::args::{GuardArgs, GuardCommand, Output, Target};
use crate::columns::{Column, print, render};
use crate::error::CommandError;
use crate::exit;
use crate::progress::Progress;

pub(super) const PATH: &str = "/troop/guards";
/// The interval between two polls of a guarded change. The leader evaluates the change once per second.
const PAUSE: Duration = Duration::from_millis(500);
/// The timeout of one poll. It is longer than a node's wait for a quorum, but short enough that a hung node leaves time
/// to try the other nodes.
const ATTEMPT_MAX: Duration = Duration::from_secs(10);
/// How often a progress line is printed if stderr is not a terminal, so that a CI log shows that the command is still
/// running.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

const COLUMNS: [Column; 5] = [
    ("REVISION", "revision"),
    ("STATE", "state"),
    ("LEFT", "left"),
    ("BY", "actor"),
    ("REASON", "reason"),
];

pub(super) fn run(
    command: GuardCommand,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let (one, action) = match command {
        GuardCommand::List { pending, target } => {
            let query = if pending { "?state=pending" } else { "" };
            return target.print(&target.get(&format!("{PATH}{query}"))?, table, output);
        }
        GuardCommand::Follow(one) => {
            let is_over = |guard: &GuardedChange| {
                (guard.state != GuardState::Pending && !guard.is_comparing) || is_undecided(guard)
            };
            let document = follow(&one.target, one.revision, is_over, errors)?;
            return conclude(&one.target, &document, &document, output, errors);
        }
        GuardCommand::Show(one) => (one, None),
        GuardCommand::Confirm(one) => (one, Some("confirm")),
        GuardCommand::Undo(one) => (one, Some("undo")),
    };
    let (target, path) = (&one.target, format!("{PATH}/{}", one.revision));
    let document = match action {
        Some(action) => target.post(&format!("{path}/{action}"), &json!({}))?,
        None => target.get(&path)?,
    };
    let text = |guard: &GuardedChange| {
        let table = action.map_or_else(|| measures(guard), |_| String::new());
        format!("{}\n{table}", sentence(guard))
    };
    target.print(&document, text, output)
}

/// Returns the query string for `--guard`, `--rollout` and `--confirm-within`, which is empty if none of them is set.
/// Checks the release of the node first, because an old one may ignore them and make the change at once.
pub(super) fn query(args: GuardArgs, target: &Target) -> Result<String, CommandError> {
    let times = [
        ("guard", args.guard),
        ("rollout", args.rollout),
        ("confirm_within", args.confirm_within),
    ];
    let argument = |(name, time): (&str, Option<Duration>)| {
        time.map(|time| match time.subsec_millis() {
            0 => format!("{name}={}s", time.as_secs()),
            _ => format!("{name}={}ms", time.as_millis()),
        })
    };
    let arguments: Vec<String> = times.into_iter().filter_map(argument).collect();
    if arguments.is_empty() {
        return Ok(String::new());
    }
    target.check_release(false)?;
    Ok(format!("?{}", arguments.join("&")))
}

/// Prints the report of the change at `revision`, as a document or as text. If the change is guarded, it also waits
/// while the cluster compares error rates, and adds the outcome. It does not wait for a confirmation, because the user
/// needs the terminal to run `troop rollout confirm`.
pub(super) fn finish(
    args: GuardArgs,
    target: &Target,
    revision: u64,
    (mut report, text): (Value, String),
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    if !args.is_any() {
        return print(target.output, &report, |_| text, output);
    }
    if target.output == Output::Text {
        // The caller's text says that the change has been applied, which is not yet true of a roll-out.
        let text = args
            .rollout
            .map_or(text, |_| format!("roll-out {revision} has begun\n"));
        print(target.output, &report, |_| text, output)?;
    }
    let guard = follow(
        target,
        revision,
        |guard| args.detach || !guard.is_comparing || needs_confirmation(guard),
        errors,
    )?;
    report["guard"] = guard.clone();
    conclude(target, &guard, &report, output, errors)
}

/// Polls the state of a guarded change until `is_over` returns true, and returns that state.
fn follow(
    target: &Target,
    revision: u64,
    is_over: impl Fn(&GuardedChange) -> bool,
    errors: &mut dyn Write,
) -> Result<Value, CommandError> {
    let timeout = target.timeout.min(ATTEMPT_MAX);
    let mut nodes: Vec<Target> = target.each().map(|node| Target { timeout, ..node }).collect();
    let mut progress = Progress::start();
    let (mut last_contact, mut last_line) = (Instant::now(), Instant::now());
    let mut printed = Rollout::default();
    loop {
        let state = match nodes[0].get(&format!("{PATH}/{revision}")) {
            Ok(document) => {
                let guard: GuardedChange = target.parse(&document)?;
                if let Some(rollout) = guard.rollout.as_ref().filter(|rollout| **rollout != printed) {
                    // Dropping the previous `Progress` erases its line from the terminal.
                    progress = Progress::start();
                    print_stages(rollout, &printed, errors)?;
                    printed.clone_from(rollout);
                }
                if is_over(&guard) {
                    return Ok(document);
                }
                last_contact = Instant::now();
                format!("{} left: {}", left(&guard), guard.reason)
            }
            Err(error) if !is_temporary(&error) && !is_lost(&error) => return Err(error),
            Err(error) if last_contact.elapsed() > target.timeout => {
                return Err(CommandError::Unfinished(format!(
                    "{error}. The cluster decides on revision {revision} without this command; `troop rollout follow {revision}` shows the result"
                )));
            }
            Err(error) => {
                nodes.rotate_left(1);
                error.to_string()
            }
        };
        progress.show(&state);
        if !io::stderr().is_terminal() && last_line.elapsed() >= LINE_INTERVAL {
            last_line = Instant::now();
            writeln!(errors, "{}", troop_stdx::escaped(&state))?;
        }
        thread::sleep(PAUSE);
    }
}

/// Prints a line for each event of the roll-out since the state in `printed`: preview findings, a new warning, new stages
/// and the commit.
fn print_stages(rollout: &Rollout, printed: &Rollout, errors: &mut dyn Write) -> io::Result<()> {
    for finding in rollout.findings.iter().skip(printed.findings.len()) {
        writeln!(errors, "preview: {}", troop_stdx::escaped(finding))?;
    }
    if let Some(warning) = rollout
        .warning
        .as_ref()
        .filter(|_| rollout.warning != printed.warning)
    {
        writeln!(errors, "troop: warning: {}", troop_stdx::escaped(warning))?;
    }
    for (at, stage) in rollout.stages.iter().enumerate().skip(printed.stages.len()) {
        writeln!(
            errors,
            "stage {}: {}",
            at + 1,
            troop_stdx::escaped(&stage.scope())
        )?;
    }
    if let Some(revision) = rollout
        .committed_revision
        .filter(|_| printed.committed_revision.is_none())
    {
        writeln!(errors, "commit: all nodes, at revision {revision}")?;
    }
    Ok(())
}

fn needs_confirmation(guard: &GuardedChange) -> bool {
    guard
        .rollout
        .as_ref()
        .is_some_and(|rollout| rollout.needs_confirmation)
}

/// Returns whether a roll-out is waiting for a confirmation although the user did not pass `--confirm-within`.
fn is_undecided(guard: &GuardedChange) -> bool {
    needs_confirmation(guard) && guard.confirm_within_seconds.is_none()
}

fn is_lost(error: &CommandError) -> bool {
    matches!(error, CommandError::CutOff { .. } | CommandError::Unknown { .. })
}

/// Prints the outcome of a guarded change: `report` for JSON or YAML output, or a sentence about `guard` for text
/// output. Returns an error unless the change has passed, was confirmed, or is still pending as the user requested.
fn conclude(
    target: &Target,
    guard: &Value,
    report: &Value,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let guard: GuardedChange = target.parse(guard)?;
    if target.output == Output::Text {
        // The table goes with the progress, so that scripts still find only the sentence on stdout.
        errors.write_all(measures(&guard).as_bytes())?;
    }
    let message = sentence(&guard);
    let code = match guard.state {
        GuardState::Pending if is_undecided(&guard) => exit::INCONCLUSIVE,
        GuardState::Pending | GuardState::Passed | GuardState::Confirmed => {
            let text = |_: &Value| format!("{}\n", troop_stdx::escaped(&message));
            return print(target.output, report, text, output);
        }
        GuardState::Undone => exit::UNDONE,
        GuardState::UndoFailed => exit::UNDO_FAILED,
        GuardState::Inconclusive => exit::INCONCLUSIVE,
    };
    print(target.output, report, |_| String::new(), output)?;
    let message = match code {
        exit::INCONCLUSIVE => format!("{message}. {}", choices(&guard)),
        _ => message,
    };
    Err(CommandError::Guard { message, code })
}

/// Returns the hint for a guarded change whose result is inconclusive: how to undo it, and the cluster's recommendation
/// if there is one.
fn choices(guard: &GuardedChange) -> String {
    let revision = guard.revision;
    if guard.state != GuardState::Pending {
        let applied = guard
            .rollout
            .as_ref()
            .and_then(|rollout| rollout.committed_revision);
        return format!(
            "To undo it, run `troop config rollback --only {}`",
            applied.unwrap_or(revision)
        );
    }
    let advice = guard.rollout.as_ref().and_then(|rollout| rollout.advice);
    let advice = advice.map_or_else(String::new, |advice| format!("; {}", advice.text()));
    format!("To undo it now, run `troop rollout undo {revision}`{advice}")
}

pub(super) fn sentence(guard: &GuardedChange) -> String {
    let GuardedChange { revision, reason, .. } = guard;
    let (ended, left) = (guard.ended_revision.unwrap_or_default(), left(guard));
    if let Some(rollout) = &guard.rollout {
        let confirm = format!("unless you run `troop rollout confirm {revision}`");
        let state = match (guard.state, rollout.committed_revision) {
            (GuardState::Pending, None) if rollout.needs_confirmation => {
                format!("is not committed, and is aborted in {left} {confirm}")
            }
            (GuardState::Pending, None) => "is not committed yet".to_owned(),
            (GuardState::Pending, Some(_)) if rollout.needs_confirmation => {
                format!("is committed, and is undone in {left} {confirm}")
            }
            (GuardState::Pending, Some(_)) => "is committed, and is still watched".to_owned(),
            (GuardState::Confirmed, _) if guard.is_comparing => {
                format!("was committed at revision {ended}, and is undone if it makes requests fail now")
            }
            (GuardState::Passed | GuardState::Confirmed, _) => format!("was committed at revision {ended}"),
            (GuardState::Inconclusive, _) => {
                format!("was committed at revision {ended}, but not judged since")
            }
            (GuardState::Undone, None) => "was aborted".to_owned(),
            (GuardState::Undone, Some(_)) => format!("was undone at revision {ended}"),
            (GuardState::UndoFailed, _) => "cannot be undone and is still in effect".to_owned(),
        };
        return format!("roll-out {revision} {state}: {reason}");
    }
    match guard.state {
        GuardState::Pending if guard.confirm_within_seconds.is_some() => format!(
            "revision {revision} is undone in {left} unless you run `troop rollout confirm {revision}`: {reason}"
        ),
        GuardState::Pending => format!("revision {revision} is guarded for another {left}: {reason}"),
        GuardState::Passed | GuardState::Confirmed => format!("revision {revision} stays: {reason}"),
        GuardState::Inconclusive => format!("revision {revision} stays, but was not judged: {reason}"),
        GuardState::Undone => format!("revision {revision} was undone at revision {ended}: {reason}"),
        GuardState::UndoFailed => {
            format!("revision {revision} cannot be undone and is still in effect: {reason}")
        }
    }
}

/// Renders the table of the measures that were compared, or nothing if there are none.
fn measures(guard: &GuardedChange) -> String {
    const MEASURE_COLUMNS: [Column; 4] = [
        ("REQUESTS THAT", "measure"),
        ("WITHOUT", "without"),
        ("WITH THE CHANGE", "with"),
        ("RESULT", "result"),
    ];
    let row = |cells: [String; 4]| {
        let members = MEASURE_COLUMNS.map(|(_, member)| member);
        Value::from_iter(members.into_iter().zip(cells))
    };
    let rows = Vec::from_iter(guard.measures.iter().map(GuardMeasure::cells).map(row));
    match rows.is_empty() {
        true => String::new(),
        false => render(&MEASURE_COLUMNS, &rows),
    }
}

fn left(guard: &GuardedChange) -> String {
    match guard.remaining_seconds {
        None => String::new(),
        Some(seconds @ ..60) => format!("{seconds}s"),
        Some(seconds @ ..3_600) => format!("{}m{}s", seconds / 60, seconds % 60),
        Some(seconds) => format!("{}h{}m", seconds / 3_600, seconds / 60 % 60),
    }
}

fn table(list: &GuardList) -> String {
    if list.data.is_empty() {
        return "no guarded changes\n".to_owned();
    }
    let row = |guard: &GuardedChange| {
        json!({
            "revision": guard.revision, "state": guard.state.as_str(), "left": guard.remaining_seconds.map(|_| left(guard)),
            "actor": guard.actor, "reason": guard.reason,
        })
    };
    render(&COLUMNS, &list.data.iter().map(row).collect::<Vec<_>>())
}
