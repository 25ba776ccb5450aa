//! What the Admin API adds to the plan of any change: its warnings, the response for a retry, and the wait until the
//! change is served.

use crate::{
    context::ApiContext,
    endpoint::ApiRequest,
    error::ApiError,
    response::{self, Response},
    response_headers::ResponseInfo,
    write_warnings::{self, Warnings},
};
use serde_json::{Value, json};
use troop_schema::Record;
use troop_store::{ReadView, Revision, read};
use troop_writer::{Plan, StoredResponse};

/// A change that was made, or that a dry run has found possible.
pub(crate) struct Committed {
    pub(crate) info: ResponseInfo,
    warnings: Warnings,
}

impl Committed {
    /// The state of this revision needed no change.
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

    /// A response with the record and the member `revision`.
    pub(crate) fn respond_with(self, mut record: Record) -> Response {
        record.insert("revision".to_owned(), self.info.revision.get().into());
        self.on(response::ok(&Value::Object(record)))
    }
}

impl ApiContext {
    /// Commits the plan of a request, and waits until the change is served. `record` is what the response to a retry is
    /// made of. `None` if others have changed what the plan read.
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

    /// As [`ApiContext::commit`], without the wait.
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

    /// Finds the warnings that are needed before the commit, and stores the response if the request has a key.
    pub(crate) async fn complete(
        &self,
        request: &ApiRequest,
        plan: &mut Plan,
        record: &Record,
        warnings: &mut Warnings,
    ) -> Result<(), ApiError> {
        // Other changes are checked after their commit, on the model that the proxy builds anyway.
        if plan.author().is_dry_run || plan.author().rolls_out() || request.idempotency_key.is_some() {
            warnings.planned = Some(write_warnings::of_writes(self, plan.writes()).await);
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

    /// The response that an earlier request with the same `Idempotency-Key` has got.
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
