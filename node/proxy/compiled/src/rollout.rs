//! The part of this node in a roll-out: when it begins to serve the change, and when it stops.
//!
//! A node tries a change once. After a failure or a restart it serves the committed configuration, and says why.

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

/// Where the gateway learns of roll-outs. Errors are those of the storage.
pub trait RolloutSource: Send + Sync {
    /// `None` unless this node is in the current stage of a roll-out.
    fn stage(&self, view: &dyn ReadView) -> Result<Option<RolloutStage>, ViewError>;

    /// `None` if the roll-out with this revision has ended.
    fn change(
        &self,
        view: &dyn ReadView,
        revision: Revision,
    ) -> Result<Option<Arc<dyn PendingRecords>>, ViewError>;

    /// What is wrong with the node now. A problem that begins while it serves the change ends that.
    fn problems(&self) -> Vec<String>;

    /// Called when the whole node begins or ends to serve a change, for other parts that read the store.
    fn set_served(&self, change: Option<Arc<dyn PendingRecords>>);
}

#[derive(Clone, Copy, Debug)]
pub struct RolloutStage {
    pub id: Uuid,
    /// That which names the roll-out.
    pub revision: Revision,
    /// When the leader last wrote that it goes on.
    pub renewed: Revision,
    /// Of the requests of this node.
    pub percent: u8,
}

pub struct RolloutOptions {
    pub source: Arc<dyn RolloutSource>,
    /// The file with the id of the last roll-out that this node tried.
    pub note: PathBuf,
    /// How long a change is served without being renewed. No abort reaches a node that is cut off.
    pub silence_max: Duration,
}

/// The roll-out in whose stage this node is, by its revision.
pub type RolloutStatus = Option<(Revision, RolloutNodeState)>;

pub struct RolloutContext {
    pub options: RolloutOptions,
    /// That for the committed state.
    pub lookup: ConsumerLookup,
    pub closed_ports: Box<dyn Fn() -> Vec<String> + Send + Sync>,
    pub status: watch::Sender<RolloutStatus>,
    /// The roll-out that this process has noted last. It may be served again after it has made way for another one.
    pub noted: Mutex<Option<Uuid>>,
}

pub(crate) struct Attempt {
    pub stage: RolloutStage,
    pub phase: Phase,
    renewed_at: Instant,
    /// The first revision that was seen without the roll-out.
    gone_at: Option<Revision>,
    problems_before: Vec<String>,
}

pub(crate) enum Phase {
    Loading,
    Serving(Overlay),
    Failed(String),
}

impl RolloutContext {
    /// Brings `current` up to the end of `page`. `view` may be ahead of that.
    pub(crate) fn review(
        &self,
        current: &mut Option<Attempt>,
        view: &dyn ReadView,
        page: &EventPage,
    ) -> Result<(), ViewError> {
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
            // The events of the commit may be still to come. Clients must not get the old configuration until then.
            // Only a served change waits: a failed one may be of a replaced state, whose revision never comes.
            if attempt.overlay().is_some()
                && !is_overwritten
                && page.upto < *attempt.gone_at.get_or_insert(view.revision())
            {
                return Ok(());
            }
        }
        // The change may need anything that was committed before it.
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

    /// Notes on disk that the change is tried. An error says why it must not be. Blocks.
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

    /// The first reason stays.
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
