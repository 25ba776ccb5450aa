//! Runs the phases from `access` to `forward` for routes that have filters, timeouts or retries. Other routes skip this
//! module.
//!
//! CORS preflights and redirects are handled before the plugins run, because browsers send no credentials with a
//! preflight and should send none before a redirect. Plugins see the rewritten path, but the route's header edits come
//! after theirs.

use crate::{
    in_place::boxed,
    proxy::{
        ProxyOutcome, RequestState,
        access::request_filters::{Variables, filter_request_headers},
        log::exchange_log::MatchedEntity,
        route::routed_request::{RoutedRequest, client_scheme},
        worker::ConfigHandle,
    },
    upstream::attempt::UpstreamResponse,
};
use http::StatusCode;
use std::{mem, rc::Rc};
use troop_compiled::{NewPath, NewTarget, OldTarget, Origin, Policy, Redirect, Snapshot};
use troop_http::{OptionalBody, ProxyError, host::split_host};
use troop_plugin_api::{Edits, Phases, Reply, Request, Scope, keys};

/// The name that is reported as the plugin's name when the route's `cors` filter responds to a preflight request.
pub(crate) const CORS_FILTER: &str = "cors filter";

impl RequestState<'_> {
    /// Applies the route's policy, runs the plugins and forwards the request. Returns when the response head is known.
    pub async fn run_policy(
        &mut self,
        config: &Rc<ConfigHandle>,
        routed: &RoutedRequest<'_>,
        policy: &Policy,
        mut body: OptionalBody,
    ) -> Result<UpstreamResponse, ProxyOutcome> {
        let has_plugins = !config.instances.is_empty();
        self.config = has_plugins.then(|| Rc::clone(config));
        let mut admitted = self.run_filters(routed, |state| state.filter_before_plugins(routed, policy));
        if admitted.is_err() {
            self.skip_access(routed);
        } else if has_plugins {
            admitted = boxed(|| self.access(routed, &mut body)).await;
        }
        if self.chain.logs_details {
            self.shared.set(keys::FILTER_SECRETS, policy.secrets());
        }
        let id = self.id;
        let variables = Variables {
            routed,
            request_id: id.as_str(),
            address: self.address,
            is_trusted: self.client.trusted.get(),
            scheme: self.client.scheme(),
        };
        if policy
            .filters
            .iter()
            .any(|filters| filters.response_headers.is_some())
        {
            self.filter_response_headers(policy, &variables)?;
        }
        admitted?;
        let Some(service) = routed.found.payload.service.as_deref() else {
            return Err(policy
                .status
                .map_or(ProxyError::NoService, ProxyError::NoBackendService)
                .into());
        };
        if !self.chain.has(Phases::AFTER_ACCESS) {
            let mut request = Request::with_edits(routed.request, &mut body, mem::take(&mut self.edits));
            let is_changed = filter_request_headers(policy, &variables, &mut request);
            self.edits = request.into_edits();
            if is_changed {
                // Keep the client from sending a changed header as a trailer instead.
                body.reserve_trailers(|| self.chain.identity_headers.with_edited(&self.edits.headers));
            }
        }
        self.withhold_family_from_service(routed.request);
        let body = self.start_mirrors(config, routed, policy, body);
        self.forward_in_time(routed, service, policy, body).await
    }

    fn filter_response_headers(
        &mut self,
        policy: &Policy,
        variables: &Variables<'_>,
    ) -> Result<(), ProxyOutcome> {
        let apply = |edits: &mut Edits| {
            for filter in policy
                .filters
                .iter()
                .filter_map(|filters| filters.response_headers.as_ref())
            {
                filter.apply(edits);
                for (name, value) in variables.variable_headers(filter) {
                    edits.set(name, value);
                }
            }
        };
        if self.chain.has(Phases::UNFILTERED) {
            let mut edits = Edits::new();
            apply(&mut edits);
            self.shared.set(keys::ROUTE_RESPONSE_EDITS, edits);
        }
        self.run_filters(variables.routed, |state| {
            apply(&mut state.response_headers);
            Ok(())
        })
    }

    /// Calls `filters`. For a test request, also records what they changed.
    #[inline(always)]
    fn run_filters(
        &mut self,
        routed: &RoutedRequest<'_>,
        filters: impl FnOnce(&mut Self) -> Result<(), ProxyOutcome>,
    ) -> Result<(), ProxyOutcome> {
        let Some(recorder) = &routed.config.instances.recorder else {
            return filters(self);
        };
        let before = Snapshot::of_request(routed.request, &self.edits, &self.response_headers);
        let outcome = filters(self);
        let status = match &outcome {
            Err(ProxyOutcome::PluginResponse(_, reply)) => Some(reply.status),
            Err(ProxyOutcome::Error(ProxyError::Redirect(status, _))) => Some(status.as_u16()),
            _ => None,
        };
        let after = Snapshot::of_request(routed.request, &self.edits, &self.response_headers);
        recorder.add_filters(&before, &after, status);
        outcome
    }

    /// Applies the route's CORS, redirect and rewrite filters. An `Err` holds the response that ends the request.
    fn filter_before_plugins(
        &mut self,
        routed: &RoutedRequest<'_>,
        policy: &Policy,
    ) -> Result<(), ProxyOutcome> {
        let request = routed.request;
        if let Some(cors) = policy.last(|filters| filters.cors.as_ref()) {
            if cors.apply(&request.method, &request.headers, &mut self.response_headers) {
                return Err(ProxyOutcome::PluginResponse(
                    CORS_FILTER,
                    Box::new(Reply::empty(204)),
                ));
            }
            if cors.lists_origin(&request.headers) {
                self.shared.set(keys::LISTED_ORIGIN, ());
            }
        }
        if let Some(redirect) = policy.redirect() {
            let status = StatusCode::from_u16(redirect.status).unwrap_or(StatusCode::FOUND);
            return Err(ProxyError::Redirect(status, self.location(routed, redirect)?).into());
        }
        if let Some(host) = policy.last(|filters| filters.rewrite.as_ref()?.host.as_ref()) {
            self.edits.host = Some(host.clone());
        }
        if let Some(path) = policy.new_path() {
            let NewTarget { path, query } = self.new_target(routed, path)?;
            self.edits.path = Some(path);
            self.edits.query = query.or(self.edits.query.take());
        }
        Ok(())
    }

    fn location(&self, routed: &RoutedRequest<'_>, redirect: &Redirect) -> Result<String, ProxyError> {
        let new = redirect
            .path
            .as_ref()
            .map(|path| self.new_target(routed, path))
            .transpose()?;
        let (_, port) = split_host(routed.target.host.as_str());
        let requested = Origin {
            scheme: client_scheme(self.client, &routed.request.headers).as_str(),
            host: routed.host,
            port: port.strip_prefix(':').and_then(|digits| digits.parse().ok()),
        };
        let path = new.as_ref().map_or(routed.target.raw_path, |new| &new.path);
        let query = new.as_ref().and_then(|new| new.query.as_deref());
        Ok(redirect.location(&requested, path, query.unwrap_or(self.query(routed))))
    }

    fn new_target(&self, routed: &RoutedRequest<'_>, new: &NewPath) -> Result<NewTarget, ProxyError> {
        let (path, found) = (&*routed.target.path, &routed.found.path);
        let captures = if new.has_groups() {
            found.captures(path)
        } else {
            Vec::new()
        };
        let old = OldTarget {
            path,
            matched_length: found.length(),
            captures: &captures,
            query: self.query(routed),
        };
        new.apply(&old).ok_or(ProxyError::BadRequest)
    }

    /// Returns the current query string, without the leading question mark.
    fn query<'q>(&'q self, routed: &RoutedRequest<'q>) -> &'q str {
        let sent = routed.target.query.strip_prefix('?').unwrap_or_default();
        self.edits.query.as_deref().unwrap_or(sent)
    }

    /// Selects the route's plugin chain without running its `access` phase, so that the plugins still filter and log
    /// the response.
    pub fn skip_access(&mut self, routed: &RoutedRequest<'_>) {
        let route = routed.found.payload;
        let scope = Scope {
            route: Some(route.settings.id),
            service: route.service.as_ref().map(|service| service.id),
            consumer: None,
        };
        self.chain = self
            .client
            .worker
            .plugin_chains
            .get(&routed.config.instances, scope);
        if self.chain.has(Phases::LOG) {
            self.matched = Some(MatchedEntity::of(route));
        }
    }
}
