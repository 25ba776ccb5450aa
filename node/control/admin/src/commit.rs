//! Commits the write plan of a change for the Admin API. This adds warnings, stores the response for idempotent
//! retries, and waits until the proxy serves the change.

use crate::{
    context::ApiContext,
    endpoint::ApiRequest,
    error::ApiError,
    missing_secrets,
    response::{self, Response},
    response_headers::ResponseInfo,
    write_warnings::{self, Findings, Warnings},
};
use serde_json::{Value, json};
use troop_schema::Record;
use troop_store::{ReadView, Revision, read};
use troop_writer::{Plan, StoredResponse};

/// The result of a change that was committed, or that passed a dry run.
pub(crate) struct Committed {
    pub(crate) info: ResponseInfo,
    pub(crate) warnings: Warnings,
}

impl Committed {
    /// Returns the result for a request that had nothing to change at `revision`.
    pub(crate) fn nothing(revision: Revision) -> Self {
        Committed {
            info: ResponseInfo::at(revision),
            warnings: Warnings::default(),
        }
    }

    pub(crate) async fn served(mut self, api: &ApiContext, request: &ApiRequest) -> Result<Self, ApiError> {
        if !request.options.dry_run {
            self.info = api.wait_served(request, self.info.revision).await?;
        }
        Ok(self)
    }

    pub(crate) fn on(self, mut response: Response) -> Response {
        self.warnings.attach_to(&mut response);
        self.info.on(response)
    }

    /// Builds a 200 response from `record`, with an added `revision` field.
    pub(crate) fn respond_with(self, mut record: Record) -> Response {
        record.insert("revision".to_owned(), self.info.revision.get().into());
        self.on(response::ok(&Value::Object(record)))
    }
}

impl ApiContext {
    /// Commits the plan of a request and waits until the proxy serves the change. The record in `response` is stored as
    /// the response to an idempotent retry. Returns `None` if a concurrent write changed data that the plan had read.
    pub(crate) async fn commit(
        &self,
        request: &ApiRequest,
        plan: Plan,
        response: (&Record, Warnings),
    ) -> Result<Option<Committed>, ApiError> {
        match self.commit_unserved(request, plan, response).await? {
            Some(committed) => committed.served(self, request).await.map(Some),
            None => Ok(None),
        }
    }

    /// Commits like [`ApiContext::commit`], but does not wait until the proxy serves the change.
    pub(crate) async fn commit_unserved(
        &self,
        request: &ApiRequest,
        mut plan: Plan,
        (record, mut warnings): (&Record, Warnings),
    ) -> Result<Option<Committed>, ApiError> {
        if let Err(error) = self.complete(request, &mut plan, record, &mut warnings).await {
            plan.discard().await;
            return Err(error);
        }
        let info = plan.commit().await?.map(ResponseInfo::at);
        Ok(info.map(|info| Committed { info, warnings }))
    }

    /// Prepares a plan for its commit: computes the warnings that must be known in advance and, if the request has an
    /// `Idempotency-Key`, adds the response to the plan's writes.
    pub(crate) async fn complete(
        &self,
        request: &ApiRequest,
        plan: &mut Plan,
        record: &Record,
        warnings: &mut Warnings,
    ) -> Result<(), ApiError> {
        // All other changes get their warnings after the commit, from the configuration model that the proxy builds
        // anyway.
        if plan.author().is_dry_run || plan.author().rolls_out() || request.idempotency_key.is_some() {
            warnings.planned = Some(match request.options.is_urgent && self.is_loading() {
                true => Findings::Unchecked,
                false => write_warnings::of_writes(self, plan.writes()).await,
            });
        }
        if plan.author().is_dry_run {
            warnings.missing_secrets = Box::pin(missing_secrets::of_writes(self, plan.writes())).await;
        }
        if let Some(key) = &request.idempotency_key {
            let response = (record, json!(warnings));
            read(&*self.whole_store, |view| {
                let (guards, ops) = key.rows(view, response, &self.role)?;
                plan.require(guards);
                plan.add(view, ops)
            })?;
        }
        Ok(())
    }

    /// Returns the stored response of an earlier request with the same `Idempotency-Key`.
    pub(crate) fn earlier_response(&self, request: &ApiRequest) -> Result<Option<Response>, ApiError> {
        let stored = read(&*self.whole_store, |view| self.stored_response(request, view))?;
        Ok(stored.map(|stored| {
            let info = ResponseInfo::at(stored.revision);
            let warnings = Warnings::of_stored(&stored);
            Committed { info, warnings }.respond_with(stored.record)
        }))
    }

    pub(crate) fn stored_response(
        &self,
        request: &ApiRequest,
        view: &dyn ReadView,
    ) -> Result<Option<StoredResponse>, ApiError> {
        match &request.idempotency_key {
            Some(key) => Ok(key.stored_response(view, &self.role)?),
            None => Ok(None),
        }
    }
}
