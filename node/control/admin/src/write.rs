//! The write path of a single request: plans the change on this node's state, commits it, and waits until the proxy
//! serves it. The local state may be stale, which [`troop_writer::write`] handles safely. Every attempt has its own
//! request id. An attempt whose outcome is unknown is never retried, and the client is given its request id instead.

use crate::{
    context::ApiContext,
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    node::traits::Served,
    parsing::request_options::Match,
    response_headers::ResponseInfo,
    write_warnings::Warnings,
};
use http::Method;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use troop_catalog::{PreparedWrite, Unnamed};
use troop_schema::{Record, WriteContext};
use troop_stdx::clock::now_ms;
use troop_store::{Op, ReadView, Revision, Store, read};
use troop_writer::{
    ChangeError, Plan, Prepared, StoredResponse,
    guards::{PendingChange, StoredGuard},
    no_change,
    roles::masked_write,
};

#[derive(Debug)]
pub(crate) struct WriteResult {
    /// The prepared write, or `None` if there was nothing to change. Its operations and preconditions have been moved
    /// into the plan.
    pub(crate) prepared: Option<PreparedWrite>,
    /// The revision of the change, or the revision that was read if nothing needed to change.
    pub(crate) revision: Revision,
    /// The nodes that serve the change, if that is to be reported to the client.
    pub(crate) served: Option<Served>,
}

impl WriteResult {
    pub(crate) fn info(&self) -> ResponseInfo {
        ResponseInfo {
            revision: self.revision,
            entity: self.prepared.as_ref().map(|_| self.revision),
            served: self.served.clone(),
        }
    }
}

/// Prepares a write on a view: reads the body, validates it, and returns the change, or `None` when there is
/// nothing to do.
pub(crate) trait PrepareWrite:
    Fn(&dyn ReadView, &mut WriteContext<'_>) -> Result<Option<PreparedWrite>, ApiError> + Send + Sync
{
}
impl<F: Fn(&dyn ReadView, &mut WriteContext<'_>) -> Result<Option<PreparedWrite>, ApiError> + Send + Sync>
    PrepareWrite for F
{
}

/// The results of one write attempt that are needed to build the response.
#[derive(Default)]
struct Attempt {
    prepared: Option<PreparedWrite>,
    /// The revision that the attempt read, or the revision of the earlier request with the same `Idempotency-Key`.
    revision: Revision,
    warnings: Warnings,
    /// The operations of the write. They are kept only for a dry run with the `impact` option.
    ops: Vec<Op>,
}

impl ApiContext {
    /// Plans a write, commits it, waits until the proxy serves it, and builds the response. Inside a batch, the write
    /// is instead prepared on top of the batch's earlier operations and added to the batch's plan.
    pub(crate) async fn write(
        &self,
        request: &ApiRequest,
        prepare: impl PrepareWrite,
        respond: impl FnOnce(WriteResult) -> ApiResult + Send,
    ) -> ApiResult {
        let mut attempt = Attempt::default();
        let mut served = None;
        if let Some(batch) = &request.batch {
            (attempt.revision, attempt.prepared) = self.prepare(|view, context| {
                let prepared = batch.add(view, |view| {
                    let mut prepared = prepare(view, context)?;
                    if let Some(prepared) = &mut prepared {
                        attempt.warnings = self.mask_and_collect_warnings(request, prepared);
                    }
                    Ok::<_, ApiError>(prepared)
                })?;
                Ok((view.revision(), prepared))
            })?;
        } else {
            attempt = self.write_outside_batch(request, &prepare).await?;
            if attempt.prepared.is_some() && !request.options.dry_run {
                served = self.served(request, attempt.revision).await?;
            }
        }
        let mut response = respond(WriteResult {
            prepared: attempt.prepared,
            revision: attempt.revision,
            served,
        })?;
        if request.wants_impact() {
            response = Box::pin(self.with_impact(request, response, attempt.ops)).await?;
        }
        attempt.warnings.attach_to(&mut response);
        Ok(response)
    }

    async fn write_outside_batch(
        &self,
        request: &ApiRequest,
        prepare: &impl PrepareWrite,
    ) -> Result<Attempt, ApiError> {
        let (within, attempts) = (self.options.write_timeout, self.options.write_attempts_max);
        let (is_dry_run, is_delete) = (request.options.dry_run, request.method == Method::DELETE);
        // Catch up with the leader first, because no precondition would detect stale state in a dry run, or in an
        // idempotent delete that finds nothing to delete.
        if is_dry_run || (is_delete && request.idempotency_key.is_some()) {
            self.catch_up(request, within).await.map_err(no_change)?;
        }
        let plan_now = || self.prepare(|view, context| self.plan(request, view, context, prepare));
        let first = plan_now();
        let id = first
            .as_ref()
            .ok()
            .and_then(|(plan, attempt)| plan.as_ref().and(attempt.prepared.as_ref()));
        let turn = match id.map(|prepared| prepared.id) {
            Some(id) if !id.is_nil() && !is_dry_run => Some(self.write_queues.enter(id, within).await),
            _ => None,
        };
        let mut first = Some(first);
        if turn.as_ref().is_some_and(|turn| turn.has_waited) {
            first = None;
            self.store.linearize(within).await.map_err(no_change)?;
        }
        let next = || self.completed(request, first.take().unwrap_or_else(plan_now));
        let written: Result<_, ApiError> =
            troop_writer::write(&*self.whole_store, within, attempts, next).await;
        let has_nothing = matches!(
            written,
            Ok((Attempt { prepared: None, .. }, _)) | Err(ApiError::NotFound)
        );
        if has_nothing && is_delete && Box::pin(self.withdraw_deleted(request, prepare)).await? {
            return Ok(Attempt {
                revision: read(&*self.whole_store, |view| view.revision()),
                ..Attempt::default()
            });
        }
        let (mut attempt, applied) = written?;
        if let Some(turn) = turn {
            turn.finish();
        }
        attempt.revision = applied.unwrap_or(attempt.revision);
        Ok(attempt)
    }

    /// Plans one attempt of a write. The plan is `None` if there is nothing to change, or if a request with the same
    /// `Idempotency-Key` has already made the write.
    fn plan(
        &self,
        request: &ApiRequest,
        view: &dyn ReadView,
        context: &mut WriteContext<'_>,
        prepare: &impl PrepareWrite,
    ) -> Result<(Option<Box<Plan>>, Attempt), ApiError> {
        if let Some(stored) = self.stored_response(request, view)? {
            return Ok((None, Attempt::repeated(stored)));
        }
        let mut attempt = Attempt {
            prepared: prepare(view, context)?,
            revision: view.revision(),
            ..Attempt::default()
        };
        if request.idempotency_key.is_some() && request.method == Method::DELETE {
            // Store the response even if there was nothing to delete, so that a retry cannot delete an entity that is
            // created later.
            attempt
                .prepared
                .get_or_insert_with(|| PreparedWrite::of_record(Record::new()));
        }
        let Some(prepared) = &mut attempt.prepared else {
            return Ok((None, attempt));
        };
        attempt.warnings = self.mask_and_collect_warnings(request, prepared);
        if request.wants_impact() {
            attempt.ops.clone_from(&prepared.ops);
        }
        let plan = self.writer().plan_write(view, request.author(), prepared)?;
        // The plan is large, and passes through several futures.
        Ok((Some(Box::new(plan)), attempt))
    }

    async fn completed(
        &self,
        request: &ApiRequest,
        planned: Result<(Option<Box<Plan>>, Attempt), ApiError>,
    ) -> Prepared<Attempt, ApiError> {
        let (plan, mut attempt) = match planned {
            Ok(planned) => planned,
            Err(error) => return Prepared::Nothing(Err(error)),
        };
        match (plan, &attempt.prepared) {
            (Some(mut plan), Some(prepared)) => {
                match self
                    .complete(request, &mut plan, &prepared.record, &mut attempt.warnings)
                    .await
                {
                    Ok(()) => Prepared::Write(*plan, attempt),
                    Err(error) => Prepared::Nothing(Err(error)),
                }
            }
            (None, Some(_)) => Prepared::Done(Ok(attempt)),
            (_, None) => Prepared::Nothing(Ok(attempt)),
        }
    }

    /// Masks the secrets in the response entity that the role may not see, except secrets that this write generated.
    /// Returns the warnings about that entity.
    fn mask_and_collect_warnings(&self, request: &ApiRequest, prepared: &mut PreparedWrite) -> Warnings {
        let is_sent =
            matches!(request.method, Method::POST | Method::PUT) && prepared.unnamed != Unnamed::Kept;
        // A warning may quote values that the client sent, but never a stored secret. So only an entity that the client
        // sent in full is checked before masking.
        let of_sent = is_sent.then(|| Warnings::of_write(self, request, prepared));
        if self.role.limits().is_some_and(|rights| !rights.secrets) {
            masked_write(
                self.registry(),
                prepared,
                is_sent.then(|| request.payload.fields()),
            );
        }
        of_sent.unwrap_or_else(|| Warnings::of_write(self, request, prepared))
    }

    /// Aborts any pending rollout that would create the entity that this request deletes. Returns whether there was
    /// such a rollout.
    async fn withdraw_deleted(
        &self,
        request: &ApiRequest,
        prepare: &impl PrepareWrite,
    ) -> Result<bool, ApiError> {
        let writer = self.writer();
        let creating = self.prepare(|view, context| {
            let mut creating = Vec::new();
            for guard in StoredGuard::rollouts(view)? {
                let change = PendingChange::read(view, &guard)?;
                let changed = change.over(view);
                if let Ok(Some(mut deletion)) = prepare(&changed, context)
                    && writer
                        .plan_write(&changed, request.author(), &mut deletion)
                        .is_ok()
                {
                    creating.push(guard);
                }
            }
            Ok(creating)
        })?;
        for guard in creating.iter().filter(|_| !request.options.dry_run) {
            if !writer
                .withdraw(guard, &request.actor, "deleted an entity that it creates")
                .await?
            {
                let text = format!("roll-out {} has just ended: repeat the request", guard.revision);
                return Err(ChangeError::Conflict(text).into());
            }
        }
        Ok(!creating.is_empty())
    }

    fn prepare<R>(
        &self,
        prepare: impl FnOnce(&dyn ReadView, &mut WriteContext<'_>) -> Result<R, ApiError>,
    ) -> Result<R, ApiError> {
        let mut random = rand::random::<[u8; 16]>;
        let mut context = WriteContext::new(now_ms(), &mut random);
        read(&*self.whole_store, |view| prepare(view, &mut context))
    }

    /// Waits until this node's data plane serves `revision`, and then for the nodes that the request's `wait` option
    /// selects.
    async fn served(&self, request: &ApiRequest, revision: Revision) -> Result<Option<Served>, ApiError> {
        let within = request.options.timeout.unwrap_or_else(|| self.serve_timeout());
        let started = Instant::now();
        let here = self.served_here(revision, within).await;
        let served = match request.options.wait {
            Some(scope) => {
                let remaining = within.saturating_sub(started.elapsed());
                let mut served = self.serving.wait(revision, scope, remaining).await;
                served.complete &= here;
                Some(served)
            }
            None if here => None,
            None => Some(Served::default()),
        };
        match served {
            Some(served) if request.options.strict && !served.complete => {
                Err(ApiError::NotServed { revision, served })
            }
            served => Ok(served),
        }
    }

    /// Waits like [`Self::served`] for a committed change set, but with a longer default timeout, because a large
    /// change takes longer to load. Returns the information for the response headers.
    pub(crate) async fn wait_served(
        &self,
        request: &ApiRequest,
        revision: Revision,
    ) -> Result<ResponseInfo, ApiError> {
        let served = if request.options.timeout.is_none() && request.options.wait.is_none() {
            let here = self.served_here(revision, self.options.wait_timeout_max).await;
            (!here).then(Served::default)
        } else {
            self.served(request, revision).await?
        };
        Ok(ResponseInfo {
            served,
            ..ResponseInfo::at(revision)
        })
    }

    /// Waits until this node serves `revision`, including that revision's plugins. Returns false on timeout, or if the
    /// node has decided not to load the revision.
    pub(crate) async fn served_here(&self, revision: Revision, within: Duration) -> bool {
        let mut served = self.serving.served();
        let reached = async {
            matches!(
                timeout(within, served.wait_for(|now| *now >= revision)).await,
                Ok(Ok(_))
            )
        };
        let skipped = async {
            let mut skipped = self.whole_store.budget()?.skipped.subscribe();
            skipped
                .wait_for(|last| *last >= Some(revision))
                .await
                .ok()
                .map(drop)
        };
        let here = tokio::select! {
            biased;
            here = reached => here,
            Some(()) = skipped => false,
        };
        if !here {
            tracing::warn!(
                revision = revision.get(),
                "committed change not served by this node in time"
            );
        }
        here
    }
}

impl Attempt {
    fn repeated(stored: StoredResponse) -> Self {
        Attempt {
            warnings: Warnings::of_stored(&stored),
            revision: stored.revision,
            prepared: Some(PreparedWrite::of_record(stored.record)),
            ops: Vec::new(),
        }
    }
}

/// Checks `If-Match` and `If-None-Match` against the entity's current revision `now`. The write's preconditions then
/// ensure that the entity is unchanged when the write is applied. A batch operation uses its `if_match` field instead
/// of the header.
pub(crate) fn compare(request: &ApiRequest, now: Option<Revision>) -> Result<(), ApiError> {
    let failed = |now, header| ApiError::PreconditionFailed {
        now,
        guard: if request.batch.is_some() {
            "if_match"
        } else {
            header
        },
    };
    if let Some(now) = now
        && is_same(request, now)
    {
        return Err(failed(now, "If-None-Match"));
    }
    match (request.options.if_match, now) {
        (None, _) | (Some(Match::Any), Some(_)) => Ok(()),
        (Some(Match::Revision(expected)), Some(now)) if expected == now => Ok(()),
        (Some(_), now) => Err(failed(now.unwrap_or_default(), "If-Match")),
    }
}

/// Whether `If-None-Match` names this revision.
pub(crate) fn is_same(request: &ApiRequest, now: Revision) -> bool {
    match request.options.if_none_match {
        None => false,
        Some(Match::Any) => true,
        Some(Match::Revision(known)) => known == now,
    }
}
