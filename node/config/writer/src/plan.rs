//! The one path of every change of entities. Whoever wants a change adds its ops to a [`Plan`] and commits that. The
//! plan applies each rule as one step, so a new way to change the configuration gets all rules without naming any.
//! A dry run takes the same steps, and only [`Staging`] knows that nothing is to be proposed.
//! A plan is applied at one revision, and only if nothing that it has read was changed meanwhile ([`Reads`]).

mod controller_writes;
mod dependencies;
mod staging;

use crate::{
    author::Author,
    error::ChangeError,
    growth::Growth,
    guards::GuardRequest,
    managed,
    pending_writes::PendingWrites,
    reads::Reads,
    roles::{Approval, Role, refuse_masks},
    writer::Writer,
};
use dependencies::{Dependencies, guarded_key};
use staging::Staging;
use std::{mem::take, sync::Arc, time::Duration};
use troop_catalog::{Conditions, PreparedWrite};
use troop_store::{FailedCondition, Guard, Op, Outcome, ProposeError, ReadView, Revision, Store, Txn, read};

/// A hundred thousand consumers with their keys are applied in some seconds.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(120);
/// How often the final entry is proposed while others write what the plan does not depend on. Each attempt takes some
/// milliseconds.
const PROPOSALS_MAX: u32 = 32;
/// How often the final entry demands that nothing at all was written since the history was last compared with the plan.
/// On a busy cluster that never holds, so later attempts rely on the plan's guards if these are complete.
const STRICT_PROPOSALS: u32 = 3;

pub struct Plan {
    writer: Writer,
    staging: Staging,
    /// Whether the rights of the role were read. That happens at the first entity.
    has_role: bool,
    approval: Approval,
    growth: Growth,
    dependencies: Dependencies,
    /// Conditions on system rows. The history does not show their changes, so the final entry always has them.
    required: Vec<Guard>,
    /// Pending roll-outs that end before the change is made.
    replaced_rollouts: Vec<Revision>,
    within: Duration,
}

impl Writer {
    /// Begins an empty plan. `since` is the revision of the configuration from which the change was computed.
    pub fn plan(&self, author: Author, since: Revision, reads: Reads) -> Plan {
        Plan::new(self.clone(), author, since, reads)
    }

    /// The plan of a write that the catalog has prepared on `view`. It takes the ops and conditions out of the write.
    pub fn plan_write(
        &self,
        view: &dyn ReadView,
        author: Author,
        prepared: &mut PreparedWrite,
    ) -> Result<Plan, ChangeError> {
        let mut plan = self.plan(author, view.revision(), Reads::Guarded);
        plan.rely_on(Conditions {
            guards: take(&mut prepared.guards),
            ensures: take(&mut prepared.ensures),
        });
        plan.add(view, take(&mut prepared.ops))?;
        Ok(plan)
    }
}

impl Plan {
    fn new(writer: Writer, author: Author, since: Revision, reads: Reads) -> Self {
        Plan {
            staging: Staging::new(Arc::clone(&writer.store), author),
            has_role: false,
            approval: Approval::default(),
            growth: Growth::default(),
            dependencies: Dependencies::new(since, reads),
            required: Vec::new(),
            replaced_rollouts: Vec::new(),
            within: COMMIT_TIMEOUT,
            writer,
        }
    }

    /// Adds ops that the catalog has validated. `view` is the state without them. After an error the plan must not be
    /// committed.
    pub fn add(&mut self, view: &dyn ReadView, ops: Vec<Op>) -> Result<(), ChangeError> {
        if !self.author().is_internal && ops.iter().any(changes_entity) {
            self.authorize(view, &ops)?;
            let registry = self.writer.catalog.registry();
            refuse_masks(registry, view, &ops)?;
            managed::refuse_changes(registry, view, &ops)?;
        }
        self.growth.add(&*self.writer.store, view, &ops)?;
        self.dependencies.note(&ops);
        self.staging.push(ops);
        Ok(())
    }

    /// Writes what has been added to the log, if the change needs several entries. That keeps a large change out of
    /// memory. Nothing becomes visible.
    pub async fn flush(&mut self) -> Result<(), ChangeError> {
        self.staging.write_full_chunks().await
    }

    /// Applies the change at one revision. `None` if others have changed what the plan read. A dry run returns the
    /// revision that it was planned on.
    pub async fn commit(mut self) -> Result<Option<Revision>, ChangeError> {
        let committed = self.check_and_propose().await;
        if !matches!(committed, Ok(Some(_)) | Err(ChangeError::Unknown { .. })) {
            self.staging.discard().await;
        }
        committed
    }

    /// Deletes what [`Plan::flush`] has written.
    pub async fn discard(self) {
        self.staging.discard().await;
    }

    /// Adds what must still hold when the change is applied.
    pub fn rely_on(&mut self, Conditions { guards, ensures }: Conditions) {
        self.require(guards);
        self.dependencies.conditions.ensures.extend(ensures);
    }

    pub fn require(&mut self, guards: impl IntoIterator<Item = Guard>) {
        for guard in guards {
            if guarded_key(&guard).is_some_and(|key| !key.is_system()) {
                self.dependencies.conditions.guards.push(guard);
            } else if !self.required.contains(&guard) {
                self.required.push(guard);
            }
        }
    }

    /// Limits the wait for a change that fits one entry.
    #[must_use]
    pub fn within(self, within: Duration) -> Self {
        Plan { within, ..self }
    }

    pub fn author(&self) -> &Author {
        &self.staging.author
    }

    /// The guard that the commit will begin.
    pub fn guard(&self) -> Option<&GuardRequest> {
        let guard = self.author().guard.as_ref();
        guard.filter(|_| !self.dependencies.written.is_empty())
    }

    pub fn is_empty(&self) -> bool {
        self.staging.is_empty()
    }

    /// What the change writes. `None` if it is too large to be kept in memory.
    pub fn writes(&self) -> Option<PendingWrites> {
        Some(PendingWrites::of(
            self.staging.all_ops()?,
            self.dependencies.since,
        ))
    }

    /// Whether others have changed what the plan has read so far.
    pub(crate) fn is_outdated(&self) -> Result<bool, ChangeError> {
        let (own, consulted) = (&self.dependencies, &self.approval.consulted);
        Ok(own
            .unaffected_until(&self.writer, consulted, own.since)?
            .is_none())
    }

    pub(crate) fn id(&self) -> String {
        self.staging.id().to_string()
    }

    /// Judges the change as if these roll-outs had ended.
    pub(crate) fn replace_rollouts(&mut self, rollouts: Vec<Revision>) {
        self.replaced_rollouts = rollouts;
    }

    /// Checks the ops against the role as it is in `view`, and makes the commit depend on that role.
    fn authorize(&mut self, view: &dyn ReadView, ops: &[Op]) -> Result<(), ChangeError> {
        if self.writer.role.limits().is_none() {
            return Ok(());
        }
        if !self.has_role {
            let (role, unchanged) = Role::current(view, &self.writer.role.name)?;
            (self.writer.role, self.has_role) = (role, true);
            self.require(unchanged);
        }
        let guards = self.approval.check(self.writer.requester(), view, ops)?;
        self.require(guards);
        Ok(())
    }

    /// The steps that need the whole change.
    async fn check_and_propose(&mut self) -> Result<Option<Revision>, ChangeError> {
        self.approval.finish(&self.writer.role)?;
        self.flush().await?;
        let _reservation = self.growth.reserve(&*self.writer.store)?;
        self.begin_guard()?;
        let conditions = &self.dependencies.conditions;
        let (mut txn, has_conditions) = match self.staging.final_entry(conditions, &mut self.required).await?
        {
            Some(entry) => entry,
            None => return Ok(None),
        };
        if matches!(txn.ops[..], [Op::Unstage { .. }]) {
            self.within = COMMIT_TIMEOUT;
        }
        txn.guards.append(&mut self.required);
        let is_guarded = has_conditions && self.dependencies.reads.has_guards();
        if is_guarded && self.dependencies.reads == Reads::Guarded && self.approval.consulted.is_empty() {
            self.add_conditions(&mut txn, take);
            let outcome = self.propose(txn).await?;
            return Ok(matches!(outcome, Outcome::Applied(_)).then(|| outcome.revision()));
        }
        if has_conditions {
            self.add_conditions(&mut txn, |own| Conditions {
                guards: own.guards.clone(),
                ensures: own.ensures.clone(),
            });
        }
        self.propose_while_unaffected(txn, is_guarded).await
    }

    /// Adds the guard that the author has asked for. A roll-out replaces the ops by those that store them.
    fn begin_guard(&mut self) -> Result<(), ChangeError> {
        let Some(guard) = self.guard().cloned() else {
            return Ok(());
        };
        let mut ops = match guard.rollout {
            Some(_) => self.staging.hold_back(),
            None => Vec::new(),
        };
        let (registry, written) = (self.writer.catalog.registry(), &self.dependencies.written);
        let condition = read(&*self.writer.store, |view| {
            guard.begin(
                (view, registry),
                written,
                (&self.author().actor, self.author().comment.as_deref()),
                &self.replaced_rollouts,
                &mut ops,
            )
        })?;
        self.require(condition);
        self.staging.push(ops);
        Ok(())
    }

    fn add_conditions(&mut self, txn: &mut Txn, get: fn(&mut Conditions) -> Conditions) {
        let Conditions { mut guards, ensures } = get(&mut self.dependencies.conditions);
        guards.append(&mut txn.guards);
        txn.guards = guards;
        // They are about the state after the ops, which a roll-out does not apply yet. Its pending change has its own.
        if !self.staging.is_held_back() {
            txn.ensures = ensures;
        }
    }

    /// Compares the history with what the plan has read, and proposes the entry on the condition that nothing was
    /// written after that. If something was, it is compared too.
    async fn propose_while_unaffected(
        &self,
        mut txn: Txn,
        is_guarded: bool,
    ) -> Result<Option<Revision>, ChangeError> {
        let (store, noted) = (&self.writer.store, txn.request);
        let mut since = self.dependencies.since;
        for attempt in 0..PROPOSALS_MAX {
            let consulted = &self.approval.consulted;
            let Some(now) = self
                .dependencies
                .unaffected_until(&self.writer, consulted, since)?
            else {
                return Ok(None);
            };
            since = now;
            let is_strict = !is_guarded || attempt < STRICT_PROPOSALS;
            let mut proposed = txn.clone();
            if is_strict {
                proposed.guards.insert(0, Guard::UnchangedSince(since));
            }
            // The history names the change by its first id, so an error does, too.
            let outcome = self.propose(proposed).await.map_err(|error| match error {
                ProposeError::Unknown { reason, .. } => ProposeError::Unknown {
                    request: noted,
                    reason,
                },
                error => error,
            })?;
            match outcome {
                Outcome::Applied(revision) => return Ok(Some(revision)),
                Outcome::Refused { refusal, .. } if is_strict && refusal == FailedCondition::Guard(0) => {}
                Outcome::Refused { .. } => return Ok(None),
            }
            // The refusal is recorded under the id.
            txn.request = store.next_request();
            // What was written meanwhile may not be here yet.
            if store
                .linearize(self.within.min(staging::CHUNK_TIMEOUT))
                .await
                .is_err()
            {
                return Ok(None);
            }
        }
        Ok(None)
    }

    async fn propose(&self, txn: Txn) -> Result<Outcome, ProposeError> {
        let outcome = self.staging.propose(txn, self.within).await?;
        Ok(outcome.unwrap_or(Outcome::Applied(self.dependencies.since)))
    }
}

fn changes_entity(op: &Op) -> bool {
    matches!(op, Op::Put { key, .. } | Op::Delete { key } if key.as_record().is_some())
}

#[cfg(test)]
mod tests;
