//! `?dry_run=1&impact=1`: predicts whom a change would let in, and how it would affect the recent requests of all
//! nodes. The evaluation runs on a blocking thread, and its result contains only what the caller's role may see.

use crate::{
    context::ApiContext,
    endpoint::{ApiRequest, Endpoint},
    error::{ApiError, ApiResult},
    history::planned_changes,
    parsing::query::Query,
    response::{self, Response},
    response_headers::ResponseInfo,
};
use futures_util::future::BoxFuture;
use http::{Method, StatusCode};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::{sync::Semaphore, time::timeout};
use troop_access::{Revoked, StoredEntities};
use troop_api_types::impact::{Impact, WritePreview};
use troop_impact::{
    Change, ClusterSample, Observations, Preview, ProposedChange, Routing, Wanted, needs_sample,
};
use troop_runtime::blocking;
use troop_stdx::clock::now_ms;
use troop_store::{Op, read};
use troop_writer::{AccessCheck, ChangeError, Growth, joined};

const OPTION: &str = "impact";
/// The endpoints that support the `impact` option, in addition to the entity endpoints.
pub(crate) const ENDPOINTS_WITH_IMPACT: [&str; 4] = [
    "/config",
    "/troop/batch",
    "/troop/changes",
    "/troop/history/rollback",
];

/// The maximum number of concurrent impact evaluations. Each uses a CPU core and may hold the details of all routes in
/// memory.
const EVALUATIONS_MAX: usize = 2;
static EVALUATIONS: Semaphore = Semaphore::const_new(EVALUATIONS_MAX);
const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Rejects the `impact` option on endpoints that would ignore it. The option also requires `dry_run`, because an older
/// node that does not know `impact` would otherwise apply the change.
pub(crate) fn check_option(query: &Query, method: &Method, endpoint: &Endpoint) -> Result<(), ApiError> {
    if !query.is_on(OPTION) || method == Method::GET {
        return Ok(());
    }
    let pattern = endpoint.pattern.to_string();
    if !endpoint.is_of_an_entity() && !ENDPOINTS_WITH_IMPACT.contains(&pattern.as_str()) {
        return Err(ApiError::without_option(OPTION, method, &pattern));
    }
    if !query.is_on("dry_run") {
        return Err(ApiError::bad(
            "invalid option (impact: it needs dry_run=1; nothing was done)",
        ));
    }
    Ok(())
}

impl ApiRequest {
    pub(crate) fn wants_impact(&self) -> bool {
        self.options.dry_run && self.query.is_on(OPTION)
    }
}

impl AccessCheck for ApiContext {
    fn check<'a>(&'a self, ops: &'a [Op]) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            let impact = self.impact_without_traffic(Change::of_ops(ops).collect()).await;
            let impact = impact.map_err(|error| ChangeError::Unavailable(error.to_string()))?;
            impact.opening().map(ChangeError::Conflict).map_or(Ok(()), Err)
        })
    }
}

impl ApiContext {
    /// Wraps the dry-run response of a single write in a preview that also has the write's diff and impact. A wrapper
    /// is needed because a 204 response has no body to extend.
    pub(crate) async fn with_impact(
        &self,
        request: &ApiRequest,
        response: Response,
        ops: Vec<Op>,
    ) -> ApiResult {
        self.refuse_slow_impact(request)?;
        let body = response.body().as_bytes();
        let body: Option<Value> = body.and_then(|bytes| serde_json::from_slice(bytes).ok());
        let changes = read(&*self.store, |view| planned_changes(&self.catalog, view, &ops))?;
        let evaluated = Change::of_ops(&ops).collect();
        let preview = response::ok(&json!(WritePreview {
            status: response.status().as_u16(),
            body: body.unwrap_or_default(),
            changes,
            impact: self.impact(evaluated).await?,
        }));
        Ok(match response.extensions().get::<ResponseInfo>() {
            Some(info) => info.clone().on(preview),
            None => preview,
        })
    }

    /// Fails if an urgent request would have to wait for a large change set to learn its impact.
    pub(crate) fn refuse_slow_impact(&self, request: &ApiRequest) -> Result<(), ApiError> {
        if request.options.is_urgent && self.is_loading() {
            return Err(ApiError::other(
                StatusCode::SERVICE_UNAVAILABLE,
                "this node is loading a large change",
            ));
        }
        Ok(())
    }

    /// Evaluates the impact that `changes` would have if they were applied to this node's current state.
    pub(crate) async fn impact(&self, changes: Vec<Change>) -> Result<Impact, ApiError> {
        let unavailable = |text: &str| ApiError::other(StatusCode::SERVICE_UNAVAILABLE, text);
        let Ok(Ok(permit)) = timeout(PERMIT_TIMEOUT, EVALUATIONS.acquire()).await else {
            return Err(unavailable("this node is busy with the impact of other changes"));
        };
        let sample = match needs_sample(&changes) {
            true => self.cluster.request_sample().await,
            false => ClusterSample::default(),
        };
        // Wait until the proxy has caught up with the store, because the evaluation uses the proxy's routers.
        let revision = read(&*self.whole_store, |view| view.revision());
        let is_served = self.served_here(revision, self.serve_timeout()).await;
        let api = self.clone();
        let comparing = blocking::spawn(Growth::with_same_limit(move || {
            let preview = match is_served {
                true => api.evaluate(&changes, sample)?,
                false => api.compared(&changes, sample, None)?,
            };
            Ok::<_, ApiError>((preview.wanted(), preview, changes, permit))
        }));
        let (wanted, preview, changes, permit) = joined(comparing.await)?;
        let (observed, api) = (self.observe(wanted).await, self.clone());
        let concluding = blocking::spawn(move || {
            let _permit = permit;
            api.with_proposed(&changes, |proposed| preview.conclude(proposed, &observed))
        });
        joined(concluding.await)
    }

    async fn observe(&self, mut wanted: Wanted) -> Observations {
        // A health check is a request to the backends, which only a role that could configure it may cause.
        if self.role.limits().is_some_and(|rights| !rights.write) {
            wanted.upstreams.values_mut().for_each(|check| *check = None);
        }
        let counting = async {
            match wanted.load {
                Some(question) => Some(self.cluster.recent_load(question).await),
                None => None,
            }
        };
        let probing = async {
            match wanted.upstreams.is_empty() {
                true => Default::default(),
                false => self.node_info.previewed_backends(wanted.upstreams).await,
            }
        };
        let (load, backends) = tokio::join!(counting, probing);
        Observations { load, backends }
    }

    fn evaluate(&self, changes: &[Change], sample: ClusterSample) -> Result<Preview, ApiError> {
        let op = |change: &Change| match (change.key(), change.after.clone()) {
            (key, Some(value)) => Op::Put { key, value },
            (key, None) => Op::Delete { key },
        };
        let growth = Growth::of(&*self.whole_store, &changes.iter().map(op).collect::<Vec<_>>())?;
        growth.check(&*self.whole_store)?;
        // Without room for a second router, access and lost routes are still checked.
        if !growth.fits_beside(&*self.whole_store, EVALUATIONS_MAX as u64)? {
            return self.compared(changes, sample, None);
        }
        let [before, after] = self.node_info.routers(changes).map_err(ApiError::bad)?;
        self.compared(changes, sample, Some([&*before, &*after]))
    }

    /// Computes only whom `changes` would let in. This needs neither the other nodes nor the proxy.
    pub(crate) async fn impact_without_traffic(&self, changes: Vec<Change>) -> Result<Impact, ApiError> {
        let api = self.clone();
        let assessing = blocking::spawn(move || {
            let preview = api.compared(&changes, ClusterSample::default(), None)?;
            api.with_proposed(&changes, |proposed| {
                preview.conclude(proposed, &Observations::default())
            })
        });
        joined(assessing.await)
    }

    fn compared(
        &self,
        changes: &[Change],
        sample: ClusterSample,
        routers: Option<[&dyn Routing; 2]>,
    ) -> Result<Preview, ApiError> {
        let may_revive = |change: &Change| {
            change.after.is_some()
                && self
                    .registry()
                    .entity(&change.entity)
                    .is_some_and(Revoked::concerns)
        };
        // A role that cannot write must not learn by guessing which secrets were once valid.
        let may_know = self
            .role
            .limits()
            .is_none_or(|rights| rights.write || (rights.secrets && rights.all));
        let none = Revoked::default();
        let history = (may_know && changes.iter().any(may_revive))
            .then(|| self.revoked.current(&self.catalog, &*self.whole_store));
        let history = history.transpose()?;
        let revoked = history.as_ref().map_or(&none, |known| &known.revoked);
        self.with_proposed(changes, |proposed| {
            Preview::new(proposed, revoked, sample, routers)
        })
    }

    /// Calls `step` with the change as the caller's role sees it in this node's current state.
    fn with_proposed<T>(
        &self,
        changes: &[Change],
        step: impl FnOnce(&ProposedChange<'_>) -> T,
    ) -> Result<T, ApiError> {
        let model = self.current_model()?;
        Ok(read(&*self.whole_store, |view| {
            self.as_reader(view, |reader| {
                step(&ProposedChange {
                    registry: self.registry(),
                    entities: &StoredEntities::new(&self.catalog, view, now_ms()),
                    reader,
                    is_limited_to_role: self.role.limits().is_some_and(|rights| !rights.all),
                    may_write: self.role.limits().is_none_or(|rights| rights.write),
                    model: &model,
                    changes,
                    now_ms: now_ms(),
                })
            })
        }))
    }
}
