//! A client's request for a guarded change, and the operations that this request adds to the change's transaction.

use super::{
    pending_change::PendingChange,
    stored::{GuardRow, RolloutRow, StoredGuard, part_key},
};
use crate::{error::ChangeError, feature_level::raise_for, idempotency::stores_response};
use std::{collections::BTreeSet, ops::RangeInclusive, time::Duration};
use troop_api_types::guards::{GuardState, Rollout};
use troop_catalog::PLUGIN_CODE;
use troop_schema::Registry;
use troop_stdx::clock::now_ms;
use troop_store::{Guard, Op, ReadView, Revision};
use uuid::Uuid;

/// The allowed range for how long a change's traffic is monitored. Request counts arrive up to two seconds late, and
/// nodes keep them for one hour.
pub const WATCH_TIMES: RangeInclusive<Duration> = Duration::from_secs(5)..=Duration::from_secs(30 * 60);
/// The allowed range for the confirmation timeout. It has an upper limit because the undo needs the change's history,
/// and later writes can conflict with the undo.
pub const CONFIRM_TIMES: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(24 * 3_600);
/// The maximum number of pending guards. For each guard, the leader queries all nodes several times a second.
/// Concurrent writes may exceed the limit slightly.
const PENDING_MAX: usize = 256;
/// The maximum number of pending rollouts. The leader keeps the change of each one in memory.
const ROLLOUTS_MAX: u16 = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuardRequest {
    pub id: Uuid,
    /// The role of the client.
    pub role: String,
    /// For how long error rates are compared.
    pub watch: Option<Duration>,
    pub confirm_within: Option<Duration>,
    /// The duration of each stage, if the change is a rollout.
    pub rollout: Option<Duration>,
}

impl GuardRequest {
    /// Creates a guard request, or returns `None` if neither duration is given. The caller must still set `role`.
    pub fn new(watch: Option<Duration>, confirm_within: Option<Duration>) -> Option<Self> {
        watch.or(confirm_within).map(|_| GuardRequest {
            id: Uuid::from_bytes(rand::random()),
            role: String::new(),
            watch,
            confirm_within,
            rollout: None,
        })
    }

    /// Creates the request for a rollout whose stages each last `stage`. The caller must still set `role`.
    pub fn of_rollout(stage: Duration, confirm_within: Option<Duration>) -> Self {
        GuardRequest {
            id: Uuid::from_bytes(rand::random()),
            role: String::new(),
            watch: None,
            confirm_within,
            rollout: Some(stage),
        }
    }

    /// Returns the name of the query parameter that requested this guard.
    pub fn argument(&self) -> &'static str {
        match (self.rollout, self.watch) {
            (Some(_), _) => "rollout",
            (None, Some(_)) => "guard",
            (None, None) => "confirm_within",
        }
    }

    /// Adds the guard's row to the `ops` of a change that writes the entity types in `entities`. Does nothing if
    /// `entities` is empty. For a rollout, `ops` must hold the whole change: they are replaced with operations that
    /// only store it, and a precondition for the transaction is returned. The rollouts in `ended` are treated as
    /// finished.
    pub(crate) fn begin(
        &self,
        (view, registry): (&dyn ReadView, &Registry),
        entities: &BTreeSet<String>,
        (actor, comment): (&str, Option<&str>),
        ended: &[Revision],
        ops: &mut Vec<Op>,
    ) -> Result<Option<Guard>, ChangeError> {
        let Some(first) = entities.first() else {
            return Ok(None);
        };
        if !entities.iter().any(|name| match registry.entity(name) {
            Some(entity) => entity.is_configuration(),
            None => name == PLUGIN_CODE && self.rollout.is_some(),
        }) {
            let text = format!("changes of {first} are never rolled back, so they cannot be guarded");
            return Err(ChangeError::Invalid(text));
        }
        if StoredGuard::pending(view)?.len() >= PENDING_MAX {
            let text = format!("{PENDING_MAX} guarded changes are pending, which is the limit");
            return Err(ChangeError::Unavailable(text));
        }
        let reason = match self.watch {
            Some(_) => "errors are not compared yet",
            None if self.rollout.is_some() => "no node is chosen yet",
            None => "waits for a confirmation",
        };
        let rollout = self
            .rollout
            .map(|stage| hold_back(view, registry, stage, ended, ops));
        let row = GuardRow {
            version: GuardRow::VERSION,
            id: self.id,
            actor: actor.to_owned(),
            role: self.role.clone(),
            comment: comment.map(str::to_owned),
            at_ms: now_ms(),
            watch_ms: self.watch.map(|time| time.as_millis() as u64),
            confirm_ms: self.confirm_within.map(|time| time.as_millis() as u64),
            elapsed_ms: 0,
            is_comparing: self.watch.or(self.rollout).is_some(),
            traffic: None,
            measures: Vec::new(),
            undo_reason: None,
            state: GuardState::Pending,
            reason: reason.to_owned(),
            rollout: rollout.transpose()?,
            committed: None,
            is_harmful: false,
            harmed_routes: None,
            undo_refused_at_ms: None,
        };
        ops.push(row.put_pending());
        let place = row.rollout.map(|rollout| rollout.place);
        Ok(place.map(|place| Guard::Absent(part_key(place, 0))))
    }
}

/// Replaces the operations of a change with operations that store it as a pending rollout. The idempotency rows are
/// still written immediately, so that a retry of the request is recognized.
fn hold_back(
    view: &dyn ReadView,
    registry: &Registry,
    stage: Duration,
    ended: &[Revision],
    ops: &mut Vec<Op>,
) -> Result<RolloutRow, ChangeError> {
    let place = free_place(view, ended)?;
    let (responses, held): (Vec<Op>, Vec<Op>) = std::mem::take(ops).into_iter().partition(stores_response);
    let raise = raise_for(view, &held)?;
    *ops = PendingChange::parts(view, registry, place, held)?;
    let parts = ops.len() as u32;
    ops.extend(responses);
    ops.extend(raise);
    Ok(RolloutRow {
        parts,
        place,
        progress: Rollout {
            stage_seconds: stage.as_secs(),
            ..Rollout::default()
        },
        ..RolloutRow::default()
    })
}

/// Returns a free storage slot for a new rollout. Only one rollout may run its stages at a time, so that harm can be
/// attributed to it. A rollout that is only waiting for a confirmation does not block a new one.
fn free_place(view: &dyn ReadView, ended: &[Revision]) -> Result<u16, ChangeError> {
    let mut others = StoredGuard::rollouts(view)?;
    others.retain(|other| !ended.contains(&other.revision));
    if let Some(running) = others.iter().find(|other| !other.waits()) {
        return Err(ChangeError::Conflict(format!(
            "roll-out {} is in its stages, and there is one at a time: wait until it is committed or aborted",
            running.revision
        )));
    }
    let taken = others.iter().filter_map(|other| other.row.rollout.as_ref());
    let taken: BTreeSet<u16> = taken.map(|rollout| rollout.place).collect();
    let free = (0..ROLLOUTS_MAX).find(|place| !taken.contains(place));
    free.ok_or_else(|| {
        ChangeError::Conflict(format!(
            "{ROLLOUTS_MAX} roll-outs wait for a confirmation, which is the limit"
        ))
    })
}
