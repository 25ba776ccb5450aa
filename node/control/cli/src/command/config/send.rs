//! Sends a list of changes to a node in batches. Nothing is visible before the commit. If a batch fails, the
//! change set is deleted. A large commit takes time. The node is polled meanwhile; if its response is lost,
//! any node can report the outcome.

use std::borrow::Cow;
use std::sync::mpsc;
use std::sync::mpsc::RecvTimeoutError;
use std::thread;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::{Value, json};
use troop_api_types::changes::{
    ChangeSetState, CommittedChangeSet, OpenedChangeSet, Selection, WITHOUT_CONSENT,
};
use troop_api_types::impact::Impact;
use troop_declarative::{Change, ChangeSet, ChangeStep};
use troop_schema::{Record, former_tags};

use crate::args::Target;
use crate::command::impact;
use crate::error::CommandError;
use crate::http::Request;
use crate::progress::{Progress, Ticker};

/// The maximum number of changes per request. Together with the approximate byte limit below, it keeps requests well
/// under the Admin API's size limit.
const BATCH_MAX_CHANGES: usize = 1_000;
const BATCH_MAX_BYTES: usize = 2 << 20;
/// The maximum time to wait for a commit, even if the node still reports progress.
const COMMIT_MAX: Duration = Duration::from_secs(3_600);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for the commit response, which contains the warnings, once the node is known to serve the changes. It may
/// first wait a few seconds for a vault.
const SERVED_WAIT: Duration = Duration::from_secs(5);
const LOCAL_STATUS: &str = "/troop/status?consistency=local";
const LOST_WARNINGS: &str =
    "the node's response to the change was lost, and with it any warnings about the change";
/// If the commit response was lost and the change set is still unknown after this time, it is considered not applied.
/// By then, a new leader would have applied it.
const LOST_AFTER: Duration = Duration::from_secs(10);

/// The metadata that is sent along with the changes of a change set.
#[derive(Clone, Copy)]
pub(super) struct Envelope<'a> {
    /// The changes are applied only if no entity of the selection has changed after this revision.
    pub(super) since: u64,
    pub(super) selection: &'a Selection,
    /// The user's comment, which is stored in the configuration history.
    pub(super) comment: Option<&'a str>,
    /// The query string with the `--guard` and `--rollout` options, including the leading `?`. It is empty if there are
    /// none.
    pub(super) query: &'a str,
    /// Whether the node checks again at the commit that the changes need no consent.
    pub(super) is_rechecked: bool,
}

pub(super) fn send(
    target: &Target,
    envelope: Envelope<'_>,
    changes: &ChangeSet,
) -> Result<CommittedChangeSet, CommandError> {
    let id = open(target, envelope, envelope.query, false)?.id;
    let path = format!("/troop/changes/{id}");
    fill(target, &path, changes.changes().iter().map(Line::of))?;
    commit(target, &id, &path)
}

/// A change set that the node has received for both the preview and the commit. It is discarded when it is dropped.
pub(super) struct SentChanges<'t> {
    target: &'t Target,
    /// The id of the change set, or `None` once its commit has begun.
    id: Option<String>,
}

impl<'t> SentChanges<'t> {
    /// Sends the changes and returns their impact. Returns `None` if there are so few that sending them twice costs little.
    pub(super) fn with_impact(
        target: &'t Target,
        envelope: Envelope<'_>,
        changes: &ChangeSet,
    ) -> Result<Option<(Self, Impact)>, CommandError> {
        if changes.changes().len() <= BATCH_MAX_CHANGES {
            return Ok(None);
        }
        let id = open(target, envelope, envelope.query, true)?.id;
        let path = format!("/troop/changes/{id}");
        let sent = SentChanges { target, id: Some(id) };
        copy(target, &path, changes.changes().iter().map(Line::of))?;
        let _progress = Ticker::start("checking the changes");
        let impact = match patient(target).post(&format!("{path}/impact"), &json!({})) {
            Ok(response) => impact::in_response(target, &response),
            Err(error) => Impact::unknown(&error.to_string()),
        };
        Ok(Some((sent, impact)))
    }

    pub(super) fn commit(mut self) -> Result<CommittedChangeSet, CommandError> {
        let id = self.id.take().expect("invariant: only the commit takes the id");
        commit(self.target, &id, &format!("/troop/changes/{id}"))
    }
}

impl Drop for SentChanges<'_> {
    fn drop(&mut self) {
        if let Some(id) = &self.id {
            // If this fails, the node drops the abandoned change set by itself.
            let _ = self.target.delete(&format!("/troop/changes/{id}"));
        }
    }
}

/// Returns the target with a timeout that is long enough for the commit or the preview of a large change.
fn patient(target: &Target) -> Target {
    Target {
        timeout: COMMIT_MAX,
        ..target.clone()
    }
}

/// Sends the changes as a dry run, and fails with the error that [`send`] would get. Returns the node's response.
pub(super) fn dry_run(
    target: &Target,
    envelope: Envelope<'_>,
    changes: &ChangeSet,
) -> Result<Value, CommandError> {
    dry_run_lines(target, envelope, changes.changes().iter().map(Line::of))
}

/// Returns the impact of changes of the form `{"entity", "id", "after"}`. If one request cannot hold them, they are sent as
/// the dry run of a change set.
pub(crate) fn impact_of(
    target: &Target,
    since: u64,
    selection: &Selection,
    lines: impl ExactSizeIterator<Item = Value> + Clone,
) -> Impact {
    impact::of_lines(target, lines.clone()).unwrap_or_else(|| {
        let envelope = Envelope {
            since,
            selection,
            comment: None,
            query: "?impact=1",
            is_rechecked: false,
        };
        match dry_run_lines(target, envelope, lines) {
            Ok(response) => impact::in_response(target, &response),
            Err(error) => Impact::unknown(&error.to_string()),
        }
    })
}

fn dry_run_lines(
    target: &Target,
    envelope: Envelope<'_>,
    lines: impl ExactSizeIterator<Item = impl Serialize>,
) -> Result<Value, CommandError> {
    let separator = if envelope.query.is_empty() { '?' } else { '&' };
    let query = format!("{}{separator}dry_run=1", envelope.query);
    let id = open(target, envelope, &query, false)?.id;
    fill(target, &format!("/troop/changes/{id}?dry_run=1"), lines)?;
    let _progress = Ticker::start("checking the changes");
    let patient_target = patient(target);
    let target = if envelope.query.contains("impact=1") {
        &patient_target
    } else {
        target
    };
    target.post(&format!("/troop/changes/{id}/commit?dry_run=1"), &json!({}))
}

fn open(
    target: &Target,
    envelope: Envelope<'_>,
    query: &str,
    wants_preview: bool,
) -> Result<OpenedChangeSet, CommandError> {
    let mut body = json!({"revision": envelope.since});
    if let Some(comment) = envelope.comment {
        body["comment"] = json!(comment);
    }
    if *envelope.selection != Selection::default() {
        body["selection"] = json!(envelope.selection);
    }
    if envelope.is_rechecked {
        body[WITHOUT_CONSENT] = json!(true);
    }
    if wants_preview {
        body["preview"] = json!(true);
    }
    target.parse(&target.post(&format!("/troop/changes{query}"), &body)?)
}

fn fill(
    target: &Target,
    path: &str,
    lines: impl ExactSizeIterator<Item = impl Serialize>,
) -> Result<(), CommandError> {
    copy(target, path, lines).inspect_err(|_| {
        // Best effort: the node drops abandoned change sets by itself.
        let _ = target.delete(path);
    })
}

fn commit(target: &Target, id: &str, path: &str) -> Result<CommittedChangeSet, CommandError> {
    let (sender, response) = mpsc::channel();
    let patient_target = patient(target);
    let commit = format!("{path}/commit");
    thread::spawn(move || sender.send(patient_target.post(&commit, &json!({}))));
    let started = Instant::now();
    let mut progress = Progress::start();
    let (mut last_contact, mut lost, mut made) = (started, None, None);
    loop {
        match response.recv_timeout(POLL_INTERVAL) {
            Ok(Ok(applied)) => return target.parse(&applied),
            Ok(Err(error)) if !is_unknown(&error) => return Err(error),
            Ok(Err(_)) => lost = lost.or_else(|| Some(Instant::now())),
            Err(RecvTimeoutError::Disconnected) => thread::sleep(POLL_INTERVAL),
            Err(RecvTimeoutError::Timeout) => {}
        }
        match target.get(path).and_then(|state| target.parse(&state)) {
            Ok(ChangeSetState::Made { revision }) => match is_served(target, revision, lost.is_some()) {
                Ok(true) => {
                    return match response.recv_timeout(SERVED_WAIT) {
                        Ok(Ok(applied)) => target.parse(&applied),
                        _ => Ok(CommittedChangeSet {
                            revision,
                            changes: 0,
                            warnings: vec![LOST_WARNINGS.to_owned()],
                        }),
                    };
                }
                Ok(false) => (last_contact, made) = (Instant::now(), Some(revision)),
                Err(_) => made = Some(revision),
            },
            Ok(ChangeSetState::Unknown) => {
                if lost.is_some_and(|lost| lost.elapsed() > LOST_AFTER) {
                    return Err(CommandError::Inapplicable(
                        "the node stopped before the changes were made".to_owned(),
                    ));
                }
            }
            Ok(_) => last_contact = Instant::now(),
            Err(_) => {}
        }
        if last_contact.elapsed() > target.timeout || started.elapsed() > COMMIT_MAX {
            return Err(match made {
                Some(revision) => CommandError::Unfinished(format!(
                    "the changes are stored at revision {revision}, but the node is not known to serve them yet; `troop status` shows when it does"
                )),
                None => CommandError::UnknownChanges { id: id.to_owned() },
            });
        }
        let step = if made.is_some() {
            "the node is loading the changes"
        } else {
            "applying the changes"
        };
        progress.show(&format!("{step}: {} s", started.elapsed().as_secs()));
    }
}

/// Waits until the node serves a revision that another command has stored. A node that does not say what it serves to this
/// role is not waited for.
pub(super) fn wait_until_served(target: &Target, revision: u64) -> Result<(), CommandError> {
    let (started, mut progress) = (Instant::now(), Progress::start());
    let served = || match target.get(LOCAL_STATUS) {
        Err(CommandError::Refused { status: 403, .. }) => Ok(None),
        status => status.map(|status| status["served_revision"].as_u64()),
    };
    while served()?.is_some_and(|served| served < revision) {
        if started.elapsed() > target.timeout {
            return Err(CommandError::Unfinished(format!(
                "there is nothing to change at revision {revision}, but the node does not serve it yet; `troop status` shows when it does"
            )));
        }
        progress.show(&format!(
            "the node is loading the configuration: {} s",
            started.elapsed().as_secs()
        ));
        thread::sleep(POLL_INTERVAL / 10);
    }
    Ok(())
}

/// Returns whether the node serves a revision, which it does only after it has compiled it. A role that may not read the status
/// can only wait for the response to the commit, unless that `is_lost`.
fn is_served(target: &Target, revision: u64, is_lost: bool) -> Result<bool, CommandError> {
    match target.get(LOCAL_STATUS) {
        Err(CommandError::Refused { status: 403, .. }) => Ok(is_lost),
        status => Ok(status?["served_revision"].as_u64() >= Some(revision)),
    }
}

/// Returns whether the changes may have been applied despite this error.
fn is_unknown(error: &CommandError) -> bool {
    matches!(
        error,
        CommandError::Unreachable { .. }
            | CommandError::Unknown { .. }
            | CommandError::Unexpected { .. }
            | CommandError::NotConfirmed { .. }
    )
}

fn copy(
    target: &Target,
    path: &str,
    lines: impl ExactSizeIterator<Item = impl Serialize>,
) -> Result<(), CommandError> {
    let mut progress = Progress::start();
    let (mut batch, mut bytes, count) = (Vec::new(), 0, lines.len());
    for (at, line) in lines.enumerate() {
        let text = serde_json::to_string(&line).expect("invariant: a change can be written as JSON");
        bytes += text.len();
        batch.push(text);
        if batch.len() == BATCH_MAX_CHANGES || bytes >= BATCH_MAX_BYTES || at + 1 == count {
            let body = format!(r#"{{"changes":[{}]}}"#, std::mem::take(&mut batch).join(","));
            target.document(Request {
                method: "POST",
                path,
                body: Some(&body),
                comment: None,
            })?;
            bytes = 0;
            progress.count("sending changes", at + 1, count);
        }
    }
    Ok(())
}

/// One element of `changes` in the body of `POST /troop/changes/{id}`.
#[derive(Serialize)]
struct Line<'a> {
    /// It has the form that nodes of release 0.6.0 understand too.
    after: Option<Cow<'a, Record>>,
    entity: &'a str,
    id: String,
}

impl<'a> Line<'a> {
    fn of(change: &'a Change) -> Self {
        let after = match &change.step {
            ChangeStep::Create { after } | ChangeStep::Update { after, .. } => Some(after),
            ChangeStep::Delete { .. } => None,
        };
        Line {
            entity: change.entity,
            id: change.id.to_string(),
            after: after.map(|record| former_tags::with_tag(change.entity, record)),
        }
    }
}

pub(super) fn line(change: &Change) -> Value {
    json!(Line::of(change))
}
