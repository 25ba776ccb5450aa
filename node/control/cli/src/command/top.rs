//! `troop top`: the nodes of the cluster and their traffic live, or once for scripts.
//!
//! A thread asks the node for its status and for the traffic of all nodes, one question at a time, so that keys
//! work also while no answer comes. Rates of nodes are differences of two answers.

mod entities;
mod figures;
mod nodes;
mod screen;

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

/// How long a node may take to answer before that is shown. It waits up to 5 s for a quorum.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(8);
/// How often keys and signals are looked at.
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

/// Without a selection, only of the nodes.
fn sample(selection: Option<&Selection>, target: &Target) -> Result<Sample, CommandError> {
    let status = match target.get("/troop/status") {
        // A role that is limited to some entities sees their traffic, but not the nodes.
        Err(CommandError::Refused { status: 403, .. }) => {
            let entities = selection.map(|selection| Entities::ask(selection, target));
            return Ok(Sample {
                at: Instant::now(),
                status: ClusterStatus::default(),
                traffic: Value::Null,
                entities: entities.transpose()?.flatten(),
            });
        }
        document => target.parse(&document?)?,
    };
    let traffic = match target.get("/troop/traffic") {
        // An older node does not count it.
        Err(CommandError::Refused { status: 404, .. }) => Value::Null,
        traffic => traffic?,
    };
    let at = Instant::now();
    let entities = match selection.filter(|_| !traffic.is_null()) {
        Some(selection) => Entities::ask(selection, target)?,
        None => None,
    };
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
    // Not the output of the command, which would escape the movements of the cursor.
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

/// One sample per interval, and never more than one ahead. The thread ends with the receiver or the process.
fn follow(
    interval: Duration,
    selection: Selection,
    target: &Target,
) -> Receiver<Result<Sample, CommandError>> {
    let target = Target {
        timeout: target.timeout.min(ANSWER_TIMEOUT),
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
