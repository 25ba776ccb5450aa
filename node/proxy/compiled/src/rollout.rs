//! This node's part in a roll-out: when it starts serving the pending change, and when it stops.
//!
//! A node attempts each change only once. After a failure or a restart it serves the committed configuration, and
//! reports the reason.

use crate::{
    lookup::{ConsumerLookup, pending::PendingRecords},
    overlay::Overlay,
};
use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write},
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{sync::watch, time::Instant};
use troop_api_types::guards::RolloutNodeState;
use troop_store::{EventPage, ReadView, Revision, ViewError};
use uuid::Uuid;

/// The interface through which the gateway learns about roll-outs. Its errors are storage errors.
pub trait RolloutSource: Send + Sync {
    /// Returns the current stage of the running roll-out, or `None` if this node is not part of one.
    fn stage(&self, view: &dyn ReadView) -> Result<Option<RolloutStage>, ViewError>;

    /// Returns whether any roll-out is pending, also one in which this node takes no part.
    fn has_any(&self, _view: &dyn ReadView) -> Result<bool, ViewError> {
        Ok(true)
    }

    /// Returns the pending change of the roll-out identified by `revision`, or `None` if that roll-out has ended.
    fn change(
        &self,
        view: &dyn ReadView,
        revision: Revision,
    ) -> Result<Option<Arc<dyn PendingRecords>>, ViewError>;

    /// Returns the node's current health problems. If a new one appears while the node serves a pending change, it
    /// stops serving that change.
    fn problems(&self) -> Vec<String>;

    /// Called when the node starts or stops serving a pending change to all requests, so that other readers of the
    /// store can do the same.
    fn set_served(&self, change: Option<Arc<dyn PendingRecords>>);
}

#[derive(Clone, Copy, Debug)]
pub struct RolloutStage {
    pub id: Uuid,
    /// The revision that identifies the roll-out.
    pub revision: Revision,
    /// The revision at which the leader last confirmed that the roll-out continues.
    pub renewed: Revision,
    /// The percentage of this node's requests that get the pending change.
    pub percent: u8,
}

pub struct RolloutOptions {
    pub source: Arc<dyn RolloutSource>,
    /// The path of the file that holds the id of the last roll-out that this node attempted.
    pub note: PathBuf,
    /// How long a pending change is served without a renewal from the leader. This is needed because an abort cannot
    /// reach a partitioned node.
    pub silence_max: Duration,
}

/// The revision that identifies the roll-out in which this node takes part, and the node's state in it.
pub type RolloutStatus = Option<(Revision, RolloutNodeState)>;

pub struct RolloutContext {
    pub options: RolloutOptions,
    /// The consumer lookup for the committed configuration.
    pub lookup: ConsumerLookup,
    pub closed_ports: Box<dyn Fn() -> Vec<String> + Send + Sync>,
    pub status: watch::Sender<RolloutStatus>,
    /// The id of the roll-out that this process last recorded on disk. That roll-out may be served again after another
    /// roll-out has temporarily taken its place.
    pub noted: Mutex<Option<Uuid>>,
    /// The last reviewed revision, if no roll-out was pending then.
    pub idle_at: Mutex<Option<Revision>>,
}

/// Returns whether `page` continues after `since`, and each of its revisions changes an entity.
fn changes_entities_throughout(since: Revision, page: &EventPage) -> bool {
    let changes = page
        .events
        .iter()
        .filter(|event| matches!(event.body, troop_store::EventBody::Crud { .. }));
    let reached = changes.fold(since.get(), |reached, event| {
        reached + u64::from(event.revision.get() == reached + 1)
    });
    reached > since.get() && reached == page.upto.get()
}

pub(crate) struct Attempt {
    pub stage: RolloutStage,
    pub phase: Phase,
    renewed_at: Instant,
    /// The first revision at which the store no longer had this roll-out.
    gone_at: Option<Revision>,
    problems_before: Vec<String>,
}

pub(crate) enum Phase {
    Loading,
    Serving(Overlay),
    Failed(String),
}

impl RolloutContext {
    /// Updates the `current` attempt to reflect the events up to the end of `page`. `view` may be newer than that.
    pub(crate) fn review(
        &self,
        current: &mut Option<Attempt>,
        view: &dyn ReadView,
        page: &EventPage,
    ) -> Result<(), ViewError> {
        // A roll-out begins with a revision that changes no entity, so other revisions need no search of the store.
        let mut idle_at = self.idle_at.lock().unwrap_or_else(PoisonError::into_inner);
        let is_still_idle = idle_at
            .take()
            .is_some_and(|since| changes_entities_throughout(since, page));
        if current.is_none() && (is_still_idle || !self.options.source.has_any(view)?) {
            *idle_at = Some(page.upto);
            return Ok(());
        }
        let stage = self.options.source.stage(view)?;
        if let Some(attempt) = current {
            let is_overwritten = attempt
                .overlay()
                .is_some_and(|overlay| page.events.iter().any(|event| overlay.is_overwritten_by(event)));
            if let Some(stage) = stage.filter(|stage| stage.id == attempt.stage.id) {
                if stage.renewed != attempt.stage.renewed {
                    attempt.renewed_at = Instant::now();
                }
                attempt.stage = stage;
                if let Some(reason) = self.failure(attempt, view, page)? {
                    attempt.fail(reason);
                } else if is_overwritten {
                    attempt.fail("another write has changed the same entity".to_owned());
                }
                return Ok(());
            }
            // The roll-out has ended, but the events of its commit may not have arrived yet, and clients must not fall
            // back to the old configuration meanwhile. Only a change that is being served waits, because a failed one
            // may belong to a replaced state whose revision never arrives.
            if attempt.overlay().is_some()
                && !is_overwritten
                && page.upto < *attempt.gone_at.get_or_insert(view.revision())
            {
                return Ok(());
            }
        }
        // Wait until the events have reached the roll-out's revision, because the change may depend on anything
        // committed before it.
        let stage = stage.filter(|stage| stage.revision <= page.upto);
        *current = stage.map(|stage| Attempt {
            stage,
            phase: Phase::Loading,
            renewed_at: Instant::now(),
            gone_at: None,
            problems_before: self.problems(),
        });
        Ok(())
    }

    /// Records on disk that this node attempts the roll-out. An error gives the reason why it must not be attempted.
    /// This call blocks.
    pub(crate) fn note(&self, id: Uuid) -> Result<(), String> {
        let mut noted = self.noted.lock().unwrap_or_else(PoisonError::into_inner);
        if *noted != Some(id) {
            self.write_note(id)?;
            *noted = Some(id);
        }
        Ok(())
    }

    fn write_note(&self, id: Uuid) -> Result<(), String> {
        let (path, id) = (&self.options.note, id.to_string());
        let failed = |error: io::Error| format!("cannot note the change in {}: {error}", path.display());
        match fs::read(path) {
            Ok(noted) if noted == id.as_bytes() => {
                return Err("restarted while it served the change".to_owned());
            }
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(error)),
            _ => {}
        }
        let mut file = File::create(path).map_err(failed)?;
        file.write_all(id.as_bytes()).map_err(failed)?;
        file.sync_all().map_err(failed)
    }

    fn failure(
        &self,
        attempt: &Attempt,
        view: &dyn ReadView,
        page: &EventPage,
    ) -> Result<Option<String>, ViewError> {
        let Some(overlay) = attempt.overlay() else {
            return Ok(None);
        };
        if attempt.renewed_at.elapsed() >= self.options.silence_max {
            let seconds = self.options.silence_max.as_secs();
            return Ok(Some(format!("heard nothing from a leader for {seconds} s")));
        }
        let mut problems = self.problems().into_iter();
        match problems.find(|problem| !attempt.problems_before.contains(problem)) {
            None if !page.events.is_empty() => overlay.change.conflict(view),
            problem => Ok(problem),
        }
    }

    fn problems(&self) -> Vec<String> {
        [self.options.source.problems(), (self.closed_ports)()].concat()
    }
}

impl Attempt {
    pub fn overlay(&self) -> Option<&Overlay> {
        match &self.phase {
            Phase::Serving(overlay) => Some(overlay),
            Phase::Loading | Phase::Failed(_) => None,
        }
    }

    /// Marks the attempt as failed. If it has already failed, the first reason is kept.
    pub fn fail(&mut self, reason: String) {
        if !matches!(self.phase, Phase::Failed(_)) {
            tracing::warn!(revision = %self.stage.revision, reason, "the change of a roll-out is not served");
            self.phase = Phase::Failed(reason);
        }
    }

    pub fn status(&self) -> (Revision, RolloutNodeState) {
        let state = match &self.phase {
            Phase::Loading => RolloutNodeState::Loading,
            Phase::Serving(_) => RolloutNodeState::Serving,
            Phase::Failed(reason) => RolloutNodeState::Failed(reason.clone()),
        };
        (self.stage.revision, state)
    }
}
