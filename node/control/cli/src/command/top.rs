//! `troop top`: shows the cluster's nodes and their traffic, either live or once for scripts.
//!
//! A background thread polls the node for its status and for the traffic of all nodes, one request at a time, so that
//! the keyboard stays responsive while a request hangs. Per-node rates are computed from two consecutive samples.

mod entities;
mod figures;
mod nodes;
mod screen;
mod timeline;

use std::io::{IsTerminal, Write};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use troop_api_types::cluster::ClusterStatus;

use self::entities::Entities;
pub(super) use self::entities::Selection;
use self::nodes::{Sample, Summary};
use self::screen::{Pressed, Screen};
use crate::args::{Output, Target};
use crate::columns::{print, terminal_width};
use crate::error::CommandError;

/// The request timeout in the live view, after which an error is displayed. It exceeds the 5 s that a node may wait for
/// a quorum.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
/// A window of more than an hour is read from the disk, and changes slowly.
const LONG_INTERVAL: Duration = Duration::from_secs(10);

/// How often key presses and signals are polled.
const KEY_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn run(
    once: bool,
    interval: Duration,
    selection: &Selection,
    target: &Target,
    output: &mut dyn Write,
) -> Result<(), CommandError> {
    let is_live = !once && target.output == Output::Text && std::io::stdout().is_terminal();
    let first = sample(is_live.then_some(selection), target)?;
    if is_live {
        let interval = if selection.is_long() {
            interval.max(LONG_INTERVAL)
        } else {
            interval
        };
        return live(first, interval, selection, target);
    }
    thread::sleep(interval);
    let summary = Summary::between(&first, &sample(Some(selection), target)?);
    let width = std::io::stdout().is_terminal().then(terminal_width);
    print(
        target.output,
        &summary.document(),
        |_| summary.text(width, None),
        output,
    )
}

/// Fetches the current status and traffic counters. Without a `selection`, it skips the traffic per service, route or
/// caller.
fn sample(selection: Option<&Selection>, target: &Target) -> Result<Sample, CommandError> {
    let status = match target.get("/troop/status") {
        // A role that is limited to some entities sees their traffic, but not the nodes.
        Err(CommandError::Refused { status: 403, .. }) => {
            let entities = selection.map(|selection| Entities::ask(selection, target));
            return Ok(Sample {
                at: Instant::now(),
                status: ClusterStatus::default(),
                traffic: Value::Null,
                entities: entities.transpose()?,
            });
        }
        document => target.parse(&document?)?,
    };
    let traffic = target.get("/troop/traffic")?;
    let at = Instant::now();
    let entities = selection
        .map(|selection| Entities::ask(selection, target))
        .transpose()?;
    Ok(Sample {
        at,
        status,
        traffic,
        entities,
    })
}

fn live(
    first: Sample,
    interval: Duration,
    selection: &Selection,
    target: &Target,
) -> Result<(), CommandError> {
    let samples = follow(interval, selection.clone(), target);
    // Write directly to stdout, because the command's `output` would escape the cursor control sequences.
    let mut terminal = std::io::stdout();
    let mut screen = Screen::open(&mut terminal)?;
    let mut previous = first;
    let mut summary = Summary::between(&previous, &previous);
    let mut problem = None;
    loop {
        let (width, height) = screen.size();
        let mut text = summary.text(Some(width), Some(height));
        if let Some(problem) = &problem {
            text.insert_str(0, &format!("{problem}; what follows is older\n"));
        }
        screen.draw(&text)?;
        match wait(&samples, &screen)? {
            Next::End => return Ok(()),
            Next::Redraw => {}
            Next::Sample(Ok(sample)) => {
                summary = Summary::between(&previous, &sample);
                previous = sample;
                problem = None;
            }
            Next::Sample(Err(error)) => problem = Some(error.printable()),
        }
    }
}

enum Next {
    End,
    Redraw,
    Sample(Result<Sample, CommandError>),
}

fn wait(samples: &Receiver<Result<Sample, CommandError>>, screen: &Screen<'_>) -> Result<Next, CommandError> {
    loop {
        match screen.pressed()? {
            Some(Pressed::End) => return Ok(Next::End),
            Some(Pressed::Resized) => return Ok(Next::Redraw),
            None => {}
        }
        match samples.recv_timeout(KEY_INTERVAL) {
            Ok(sample) => return Ok(Next::Sample(sample)),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => {
                unreachable!("invariant: the thread ends after its receiver")
            }
        }
    }
}

/// Starts a thread that fetches one sample per interval, and returns a channel that buffers at most one sample. The
/// thread ends when the receiver is dropped.
fn follow(
    interval: Duration,
    selection: Selection,
    target: &Target,
) -> Receiver<Result<Sample, CommandError>> {
    let target = Target {
        timeout: target.timeout.min(RESPONSE_TIMEOUT),
        ..target.clone()
    };
    let (sender, receiver) = mpsc::sync_channel(1);
    thread::spawn(move || {
        loop {
            thread::sleep(interval);
            if sender.send(sample(Some(&selection), &target)).is_err() {
                return;
            }
        }
    });
    receiver
}
