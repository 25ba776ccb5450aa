//! Chooses a target for a request, and another target after a failure. The response phases are delegated to the chosen
//! target. Each attempt starts from the client's original request, so nothing from an earlier target, in particular its
//! API key, reaches the next target.

use super::{
    access_rules::{AccessOptions, AccessRules},
    balancer::{ActiveCall, Balancer},
    balancer_options::{BalancerOptions, nearest_criterion},
    candidates::Candidates,
    first_event,
    outages::Outages,
    stored_ids::StoredIds,
    targets::{self, Target},
};
use crate::{ai_proxy::handler::ModelProxy, model_list, request::refusal};
use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, ready};
use http::Method;
use serde::Deserialize;
use std::sync::Arc;
use troop_client::retry_after;
use troop_plugin_api::{
    AccessResult, Action, BodyCheck, Chunk, Edits, Exchange, Handler, LogRecord, Misconfigured, Phases,
    PluginError, Response, Setup, Shared, UpstreamFailure, keys,
};
use troop_plugins_shared::{
    body::{self, Unreadable},
    json_object::JsonObject,
    stop::{Stop, finish},
};
use troop_stdx::clock::MonotonicTime;

/// The key under which `Attempts` is stored in the request's shared context.
const ATTEMPTS: &str = "ai-proxy-advanced";

#[derive(Deserialize)]
pub(super) struct Options {
    balancer: BalancerOptions,
    acls: Option<AccessOptions>,
}

pub(super) struct BalancingProxy {
    targets: Vec<Target>,
    balancer: Balancer,
    access_rules: AccessRules,
    stored_ids: StoredIds,
    outages: Outages,
}

/// The request as it was before any target changed it.
struct Original {
    /// The buffered body. It is `None` if the body is too large to buffer, in which case the request can be sent only
    /// once.
    body: Option<Bytes>,
    headers: Edits,
    query: Option<String>,
    method: Option<Method>,
    tls_verify: Option<bool>,
    hashed: Option<Vec<u8>>,
    access_rules: Vec<usize>,
}

#[derive(Clone)]
struct Attempts {
    original: Arc<Original>,
    candidates: Candidates,
    /// The candidates that have already been tried in this round.
    tried: Vec<usize>,
    count: u64,
    /// The target of the latest attempt. `headers` holds the header edits up to and including that target's edits.
    current: Option<(usize, Arc<ActiveCall>)>,
    headers: Edits,
}

impl BalancingProxy {
    pub fn configure(setup: &Setup<'_>, options: &Options) -> Result<Self, Misconfigured> {
        let targets = targets::configure(setup)?;
        let weights = targets
            .iter()
            .map(|target| (target.weight, target.identity.clone()));
        let access_rules = options.acls.as_ref().map(AccessRules::new).transpose()?;
        Ok(BalancingProxy {
            balancer: Balancer::new(options.balancer.clone(), weights),
            access_rules: access_rules.unwrap_or_default(),
            stored_ids: StoredIds::default(),
            outages: Outages::new(setup.id, targets.len()),
            targets,
        })
    }

    async fn begin(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        let takes_list = |target: &Target| target.alias.is_none() && target.proxy.options.passes_model_list();
        if model_list::is_requested(exchange) && !self.targets.iter().any(takes_list) {
            return self.list_models(exchange).await;
        }
        let body = match body::decoded(exchange).await {
            Ok(body) => Some(body),
            // Keep the raw body if possible. A target that needs to parse it will reject the request.
            Err(Unreadable::TooLarge | Unreadable::UnknownEncoding) => body::whole(exchange).await.ok(),
            Err(reason) => return Err(reason.into()),
        };
        let candidates = {
            let _charge = body::reserve_parsed(exchange, body.as_deref().unwrap_or_default())?;
            let (path, object) = (
                exchange.request.raw_path(),
                body.as_ref().and_then(JsonObject::read),
            );
            Candidates::of(&self.targets, &self.stored_ids, path, object.as_ref())?
        };
        let header = self.balancer.options.hash_on_header.as_deref();
        let edits = exchange.request.edits();
        let original = Original {
            body,
            headers: edits.headers.clone(),
            query: edits.query.clone(),
            method: edits.method.clone(),
            tls_verify: edits.upstream.as_ref().and_then(|upstream| upstream.tls_verify),
            hashed: header
                .and_then(|name| exchange.distinguishing_header(&name.to_ascii_lowercase()))
                .map(<[u8]>::to_vec),
            access_rules: self.access_rules.of_request(exchange).await?,
        };
        let attempts = Attempts {
            original: Arc::new(original),
            candidates,
            tried: Vec::new(),
            count: 0,
            current: None,
            headers: Edits::new(),
        };
        self.attempt(exchange, attempts).await.map(|()| Action::Continue)
    }

    /// Responds with the models that the client may call, listed by alias or else by name.
    async fn list_models(&self, exchange: &Exchange<'_>) -> Result<Action, Stop> {
        let rules = self.access_rules.of_request(exchange).await?;
        let models = self.targets.iter().filter_map(|target| {
            let model = &target.proxy.options.caller.model;
            let (name, provider) = (model.name.as_deref(), model.provider.as_str());
            let listed = target.alias.as_deref().or(name)?;
            let is_allowed = self.access_rules.allow(&rules, provider, name.unwrap_or(listed));
            is_allowed.then_some((listed, provider))
        });
        Ok(Action::Respond(Box::new(model_list::reply(models))))
    }

    /// Rewrites the request for the next target that accepts it. A target may refuse because it lacks a feature or has
    /// reached a limit.
    ///
    /// # Errors
    /// Fails if no target accepts the request. The error is the first refusal, but other refusals are preferred to
    /// a 403.
    async fn attempt(&self, exchange: &mut Exchange<'_>, mut attempts: Attempts) -> Result<(), Stop> {
        let mut refused: Option<Stop> = None;
        loop {
            if attempts
                .candidates
                .all
                .iter()
                .all(|at| attempts.tried.contains(at))
            {
                attempts.tried.clear();
            }
            let mut untried = attempts.candidates.all.clone();
            untried.retain(|at| !attempts.tried.contains(at));
            let comes_first = |at: &usize| !attempts.candidates.fallbacks.contains(at);
            if untried
                .iter()
                .any(|at| comes_first(at) && !self.balancer.is_avoided(*at, MonotonicTime::now()))
            {
                untried.retain(comes_first);
            }
            let Some(at) = self.balancer.pick(
                &untried,
                attempts.original.hashed.as_deref(),
                MonotonicTime::now(),
            ) else {
                return Err(refused.unwrap_or_else(|| refusal("there is no target for this request")));
            };
            match self
                .call(&self.targets[at].proxy, &attempts.original, exchange)
                .await
            {
                Ok(()) => {
                    attempts.tried.push(at);
                    attempts.count += 1;
                    attempts.current = Some((at, Arc::new(self.balancer.begin(at))));
                    attempts.headers = exchange.request.edits().headers.clone();
                    exchange.shared.put(ATTEMPTS, attempts);
                    return Ok(());
                }
                Err(stop) => {
                    attempts.candidates.all.retain(|other| *other != at);
                    let is_informative =
                        |first: &Stop| !matches!(first, Stop::Respond(reply, _) if reply.status == 403);
                    refused = refused.filter(is_informative).or(Some(stop));
                }
            }
        }
    }

    async fn call(
        &self,
        proxy: &ModelProxy,
        original: &Original,
        exchange: &mut Exchange<'_>,
    ) -> Result<(), Stop> {
        let edits = exchange.request.edits_mut();
        edits.headers = original.headers.clone();
        edits.query.clone_from(&original.query);
        edits.method.clone_from(&original.method);
        let upstream = edits.upstream_mut();
        upstream.tls_verify = original.tls_verify;
        upstream.timeouts = Some(self.balancer.options.timeouts());
        // Disable the proxy's retries, because this plugin counts attempts itself. Wait for the body, so that a stream
        // that breaks before its first event can still fail over.
        (upstream.retries, upstream.await_body) = (Some(0), true);
        if let Some(body) = original.body.as_ref().filter(|body| !body.is_empty()) {
            let name = proxy.model_name(exchange)?;
            exchange.request.body().replace(with_model(body, name));
            // Check responses only for requests with a body. Otherwise the response may be a file with arbitrary
            // content.
            exchange
                .shared
                .set(keys::BODY_CHECK, BodyCheck(first_event::status));
        }
        let allows =
            |provider: &str, model: &str| self.access_rules.allow(&original.access_rules, provider, model);
        let has_model_rules = self.access_rules.name_models(&original.access_rules);
        proxy.call(exchange, &allows, has_model_rules).await
    }

    /// Rewrites the request for another attempt after a failure. Returns `None` if no further attempt is made.
    async fn attempt_again(&self, exchange: &mut Exchange<'_>, failure: UpstreamFailure) -> Option<()> {
        let mut attempts = exchange.shared.get::<Attempts>(ATTEMPTS)?.clone();
        let at = attempts.current.as_ref()?.0;
        // End the failed attempt's reservations, so that they do not block the next attempt.
        self.targets[at].proxy.fail(&exchange.shared, failure);
        if !self.note_failure(exchange, &mut attempts, at, failure) || attempts.original.body.is_none() {
            return None;
        }
        let edits = exchange.request.edits_mut();
        let was_buffered = edits.upstream_mut().buffer_response;
        let sent = edits.headers.clone();
        let of_later_plugins = sent.filtered(|edit| attempts.headers.iter().all(|earlier| earlier != *edit));
        let attempted = self.attempt(exchange, attempts).await;
        let edits = exchange.request.edits_mut();
        edits.upstream_mut().buffer_response |= was_buffered;
        if attempted.is_err() {
            // Restore the headers of the last attempt that was sent, so that the log shows them.
            edits.headers = sent;
            return None;
        }
        edits.headers.append(of_later_plugins);
        tracing::debug!(?failure, target = at, "a request goes to another model");
        Some(())
    }

    /// Records a failed attempt in the balancer, and returns whether another attempt may follow.
    fn note_failure(
        &self,
        exchange: &mut Exchange<'_>,
        attempts: &mut Attempts,
        at: usize,
        failure: UpstreamFailure,
    ) -> bool {
        let headers = exchange.shared.unset(keys::FAILED_HEADERS);
        let status = match failure {
            UpstreamFailure::Status(status) => Some(status),
            _ => None,
        };
        if let Some(status) = status {
            self.targets[at].proxy.options.caller.note_status(status);
        }
        // This target does not have the stored object; OpenAI responds to an unknown `previous_response_id` with 400.
        // That counts neither as a failure nor as a retry.
        if attempts.candidates.is_search && matches!(status, Some(400 | 404)) {
            attempts.candidates.all.retain(|other| *other != at);
            attempts.count -= 1;
            return true;
        }
        let wait = headers.and_then(|headers| retry_after(&headers, troop_stdx::clock::now()));
        let wait = wait.filter(|wait| !wait.is_zero());
        // An error caused by one client's own API key must not make the balancer avoid the target for other clients.
        let takes_keys = self.targets[at].proxy.options.caller.model.auth.keeps_clients_key;
        if !(takes_keys && matches!(status, Some(401 | 402 | 429))) {
            self.balancer.failed(at, failure, MonotonicTime::now());
            self.outages.failed(at, &self.targets[at], failure);
            if let Some(wait) = wait {
                self.balancer.avoid(at, wait, MonotonicTime::now());
            }
        }
        // Do not try this target again for this request, because it would give the same response.
        if wait.is_some() || status.and_then(nearest_criterion).is_some() {
            attempts.candidates.all.retain(|other| *other != at);
        }
        let options = &self.balancer.options;
        attempts.count < options.attempts_max() && options.fails_over(failure, exchange.request.method())
    }

    fn current(&self, shared: &Shared) -> Option<(usize, &ModelProxy)> {
        let (at, _) = shared.get::<Attempts>(ATTEMPTS)?.current.as_ref()?;
        Some((*at, &self.targets.get(*at)?.proxy))
    }
}

/// Replaces the `model` in the body with the target's model name. OpenAI clients must name a model, but cannot know
/// which target they will get.
fn with_model(body: &Bytes, name: Option<String>) -> Bytes {
    let object = JsonObject::read(body).filter(|object| object.value("model").is_some());
    match object.zip(name) {
        Some((mut object, name)) => {
            object.set("model", &name.into());
            object.write()
        }
        None => body.clone(),
    }
}

impl Handler for BalancingProxy {
    fn phases(&self) -> Phases {
        ModelProxy::PHASES | Phases::FAIL_OVER
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move { finish(self.begin(exchange).await, exchange) })
    }

    fn fail_over<'a>(
        &'a self,
        exchange: &'a mut Exchange<'_>,
        failure: UpstreamFailure,
    ) -> LocalBoxFuture<'a, bool> {
        Box::pin(async move { self.attempt_again(exchange, failure).await.is_some() })
    }

    fn response<'a>(
        &'a self,
        shared: &'a mut Shared,
        response: &'a mut Response<'_>,
    ) -> LocalBoxFuture<'a, Result<(), PluginError>> {
        match self.current(shared) {
            Some((_, proxy)) => proxy.response(shared, response),
            None => Box::pin(ready(Ok(()))),
        }
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        let current = self.current(shared);
        current.map_or(Ok(()), |(_, proxy)| proxy.header_filter(shared, response))
    }

    fn body_filter(&self, shared: &mut Shared, chunk: &mut Chunk) -> Result<(), PluginError> {
        // End the call before the client receives the last chunk, so that its next request sees the correct connection
        // count.
        let attempts = shared.get::<Attempts>(ATTEMPTS).filter(|_| chunk.last);
        if let Some((_, call)) = attempts.and_then(|attempts| attempts.current.as_ref()) {
            call.end();
        }
        let Some((at, proxy)) = self.current(shared) else {
            return Ok(());
        };
        proxy.body_filter(shared, chunk)?;
        if self.targets.len() > 1
            && let Some(id) = proxy.take_stored_id(shared)
        {
            self.stored_ids.insert(&id, at);
        }
        Ok(())
    }

    fn log(&self, record: &LogRecord<'_>) {
        if let Some((at, proxy)) = self.current(record.shared)
            && let Some(call) = proxy.end(record)
        {
            self.balancer.served(at, &call);
            self.outages.served(at);
        }
    }
}
