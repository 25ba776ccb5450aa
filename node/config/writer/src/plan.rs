//! Every change to entities goes through a [`Plan`]: the caller adds operations to it and commits it. The plan itself
//! enforces every rule, so a new kind of write gets all checks automatically. A dry run goes through the same steps,
//! and only [`Staging`] knows that nothing is to be proposed. A plan is applied at one revision, and only if the data
//! that it read has not changed in the meantime ([`Reads`]).

mod controller_writes;
mod dependencies;
mod staging;

use crate::{
    access_check::{AccessCheck, CheckedWrites},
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
use troop_catalog::{Conditions, PreparedWrite, Validated};
use troop_store::{
    FailedCondition, Guard, Key, Op, Outcome, ProposeError, ReadView, Revision, Store, Txn, read,
};

/// The default timeout for committing a plan. It is generous: a hundred thousand consumers with their keys are applied
/// in a few seconds.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum number of times that the plan's final log entry is proposed when unrelated concurrent writes keep
/// interfering. Each attempt takes a few milliseconds.
const PROPOSALS_MAX: u32 = 32;
/// How many of the first proposals require that nothing at all was written since the plan was last checked against the
/// history. That never holds on a busy cluster, so later proposals rely on the plan's per-row preconditions, provided
/// that those cover everything it read.
const STRICT_PROPOSALS: u32 = 3;

pub struct Plan {
    writer: Writer,
    staging: Staging,
    /// Whether the role's current permissions have been loaded from the store. They are loaded when the first entity is
    /// added.
    has_role: bool,
    approval: Approval,
    growth: Growth,
    dependencies: Dependencies,
    /// The preconditions on system rows. They are always part of the final log entry, because the history does not show
    /// changes to system rows.
    required: Vec<Guard>,
    /// The pending rollouts that will be aborted before this change is committed.
    replaced_rollouts: Vec<Revision>,
    within: Duration,
    /// Whether some operations were refused. The rest of such a change must not be applied.
    is_refused: bool,
    checked: Option<CheckedWrites>,
}

impl Writer {
    /// Begins an empty plan. `since` is the revision of the configuration from which the change was computed.
    pub fn plan(&self, author: Author, since: Revision, reads: Reads) -> Plan {
        Plan::new(self.clone(), author, since, reads)
    }

    /// Creates the plan for a write that the catalog has prepared on `view`. The operations and preconditions are moved
    /// out of `prepared`.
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
        plan.add_prepared(view, take(&mut prepared.ops), &prepared.validated)?;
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
            is_refused: false,
            checked: None,
            writer,
        }
    }

    /// Validates the entities that `ops` write, checks them against every rule, and adds them. `view` is the state before
    /// these operations. After an error, the plan cannot be committed.
    pub fn add(&mut self, view: &dyn ReadView, ops: Vec<Op>) -> Result<(), ChangeError> {
        self.add_prepared(view, ops, &Validated::default())
    }

    /// Like [`Plan::add`], but does not validate again what the catalog has `validated`.
    pub fn add_prepared(
        &mut self,
        view: &dyn ReadView,
        ops: Vec<Op>,
        validated: &Validated,
    ) -> Result<(), ChangeError> {
        let valid = self.writer.catalog.validate_ops(view, &ops, validated);
        self.is_refused |= valid.is_err();
        valid?;
        self.add_valid(view, ops)
    }

    /// Like [`Plan::add`], for the entities that this crate has validated when it read a document or a change set.
    pub(crate) fn add_valid(&mut self, view: &dyn ReadView, ops: Vec<Op>) -> Result<(), ChangeError> {
        self.check_and_push(view, ops)
            .inspect_err(|_| self.is_refused = true)
    }

    fn check_and_push(&mut self, view: &dyn ReadView, ops: Vec<Op>) -> Result<(), ChangeError> {
        if ops.iter().any(changes_entity) {
            self.authorize(view, &ops)?;
        }
        // The write of a single entity begins with the guard for its id.
        let first = self.dependencies.conditions.guards.first();
        let is_absent = |key: &Key| matches!(first, Some(Guard::Absent(absent)) if absent == key);
        if !self.author().is_internal() && ops.iter().any(changes_entity) {
            let registry = self.writer.catalog.registry();
            refuse_masks(registry, view, &ops)?;
            managed::refuse_changes(registry, view, &ops, is_absent)?;
        }
        self.growth.add(&*self.writer.store, view, &ops, is_absent)?;
        self.dependencies.note(&ops);
        self.staging.push(ops);
        if !self.approval.marks.is_empty() {
            self.staging.push(take(&mut self.approval.marks));
        }
        Ok(())
    }

    /// Writes the operations added so far to the Raft log as staged chunks, if the change needs several log entries.
    /// This keeps a large change out of memory. The chunks stay invisible until the commit.
    pub async fn flush(&mut self) -> Result<(), ChangeError> {
        if self.is_refused {
            return Err(ChangeError::Invalid(
                "a part of this change was refused, so none of it is applied".to_owned(),
            ));
        }
        self.staging.write_full_chunks().await
    }

    /// Applies the change and returns its revision, or `None` if a concurrent write changed data that the plan had
    /// read. A dry run returns the revision that it was planned on.
    pub async fn commit(mut self) -> Result<Option<Revision>, ChangeError> {
        // The box keeps the future of every endpoint that writes small, and so cheap to move.
        let committed = Box::pin(self.check_and_propose()).await;
        if !matches!(committed, Ok(Some(_)) | Err(ChangeError::Unknown { .. })) {
            self.staging.discard().await;
        }
        committed
    }

    /// Abandons the plan, and deletes the staged chunks that [`Plan::flush`] has written.
    pub async fn discard(self) {
        self.staging.discard().await;
    }

    /// Adds conditions that must still hold when the change is applied.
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

    /// Makes the commit fail if `ops`, the plan's writes, do not pass `check` in the state that they would be applied to. Two
    /// changes that do not conflict can each be harmless alone, and open a route together.
    pub fn require_access_check(&mut self, check: Arc<dyn AccessCheck>, ops: Vec<Op>) {
        self.checked = Some(CheckedWrites { check, ops });
    }

    /// Sets the commit timeout. It applies only to a change that fits into a single log entry.
    #[must_use]
    pub fn within(self, within: Duration) -> Self {
        Plan { within, ..self }
    }

    pub fn author(&self) -> &Author {
        &self.staging.author
    }

    /// Returns the guard request that the commit will act on, or `None` if the change is not guarded or writes no
    /// entity.
    pub fn guard(&self) -> Option<&GuardRequest> {
        let guard = self.author().guard.as_ref();
        guard.filter(|_| !self.dependencies.written.is_empty())
    }

    pub fn is_empty(&self) -> bool {
        self.staging.is_empty()
    }

    /// Returns the writes of the change, or `None` if the change is too large to be kept in memory.
    pub fn writes(&self) -> Option<PendingWrites> {
        Some(PendingWrites::of(
            self.staging.all_ops()?,
            self.dependencies.since,
        ))
    }

    /// Returns whether a concurrent write has changed any data that the plan has read so far.
    pub(crate) fn is_outdated(&self) -> Result<bool, ChangeError> {
        let (dependencies, consulted) = (&self.dependencies, &self.approval.consulted);
        Ok(dependencies
            .unaffected_until(&self.writer, consulted, dependencies.since)?
            .is_none())
    }

    pub(crate) fn id(&self) -> String {
        self.staging.id().to_string()
    }

    /// Makes the plan's checks treat these rollouts as already ended.
    pub(crate) fn replace_rollouts(&mut self, rollouts: Vec<Revision>) {
        self.replaced_rollouts = rollouts;
    }

    /// Checks the operations against the role's permissions as stored in `view`, and makes the commit conditional on
    /// the role being unchanged.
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

    /// Runs the checks that need the whole change, and then proposes the final log entry.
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
        let needs_history = !self.approval.consulted.is_empty() || self.checked.is_some();
        if is_guarded && self.dependencies.reads == Reads::Guarded && !needs_history {
            self.add_conditions(&mut txn, take);
            let outcome = self.propose(txn).await?;
            return Ok(matches!(outcome, Outcome::Applied(_)).then(|| outcome.revision()));
        }
        if has_conditions {
            self.add_conditions(&mut txn, |stored_conditions| Conditions {
                guards: stored_conditions.guards.clone(),
                ensures: stored_conditions.ensures.clone(),
            });
        }
        self.propose_while_unaffected(txn, is_guarded).await
    }

    /// Adds the guard row if the author requested a guarded change. For a rollout, the change's operations are replaced
    /// with operations that only store it.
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
        // Postconditions describe the state after the operations, which a rollout does not apply yet. A rollout's
        // pending change has its own conditions.
        if !self.staging.is_held_back() {
            txn.ensures = ensures;
        }
    }

    /// Checks the history for writes that affect the plan, then proposes the entry on condition that nothing has been
    /// written since that check. If something has, checks the new writes and proposes again.
    async fn propose_while_unaffected(
        &self,
        mut txn: Txn,
        is_guarded: bool,
    ) -> Result<Option<Revision>, ChangeError> {
        let (store, first_request) = (&self.writer.store, txn.request);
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
            if let Some(CheckedWrites { check, ops }) = &self.checked {
                check.check(ops).await?;
            }
            let is_strict = !is_guarded || attempt < STRICT_PROPOSALS;
            let mut proposed = txn.clone();
            if is_strict {
                proposed.guards.insert(0, Guard::UnchangedSince(since));
            }
            // Report the first request id, because that is the id under which the history records the change.
            let outcome = self.propose(proposed).await.map_err(|error| match error {
                ProposeError::Unknown { reason, .. } => ProposeError::Unknown {
                    request: first_request,
                    reason,
                },
                error => error,
            })?;
            match outcome {
                Outcome::Applied(revision) => return Ok(Some(revision)),
                Outcome::Refused { refusal, .. } if is_strict && refusal == FailedCondition::Guard(0) => {}
                Outcome::Refused { .. } => return Ok(None),
            }
            // Use a new request id, because the store has recorded the rejection under the old id.
            txn.request = store.next_request();
            // Catch up with the leader, because this node may not have applied the concurrent write yet.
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

pub(crate) fn changes_entity(op: &Op) -> bool {
    matches!(op, Op::Put { key, .. } | Op::Delete { key } if key.as_record().is_some())
}

#[cfg(test)]
mod tests;
