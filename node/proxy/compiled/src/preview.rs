//! Builds the current router and the router after a proposed change, to compare how they route sampled requests. The
//! second is built incrementally like a new revision, so its cost depends on the size of the change. Neither is
//! published. A preview also learns here which backends an upstream has, and whether they pass a new health check.

use crate::{
    builder::ConfigBuilder,
    compile::{Route, RouteProtocols},
    config::CompiledConfig,
    plugin_registry::PluginRegistry,
    policy::{Policy, path::OldTarget},
    records::CompileError,
};
use futures_util::future::join_all;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use troop_backends::{HealthChecker, Upstream};
use troop_entities::UpstreamRecord;
use troop_impact::{Change, Forwarding, Probe, Routing, SampledRequest, SeenBackend, UpstreamQuestions};
use troop_router::{PartialRequest, PossibleRoute, Router, upstream_path};
use troop_schema::Record;
use uuid::Uuid;

/// The service fields that a preview ignores. Routing does not need them, and they may refer to certificates that the
/// same change creates.
const TLS_FIELDS: [&str; 3] = ["client_certificate", "ca_certificates", "tls_verify_depth"];

/// The most health checks that one preview sends, and the longest that it waits for them. A roll-out gives its preview five
/// seconds in all.
const PROBES_MAX: usize = 64;
const PROBES_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the backends with a weight of each upstream, with the results of the health checks that are asked for.
pub(crate) async fn backends(
    config: &CompiledConfig,
    checker: &HealthChecker,
    questions: UpstreamQuestions,
) -> BTreeMap<Uuid, Vec<SeenBackend>> {
    let mut probes_left = PROBES_MAX;
    let asked = config.upstreams.values().filter_map(|upstream| {
        let (question, count) = (questions.get(&upstream.id)?, upstream.backends().entries().len());
        let new = question.as_deref().filter(|_| count <= probes_left);
        probes_left -= new.map_or(0, |_| count);
        Some(async move { (upstream.id, backends_of(upstream, checker, new).await) })
    });
    join_all(Vec::from_iter(asked)).await.into_iter().collect()
}

async fn backends_of(
    upstream: &Upstream,
    checker: &HealthChecker,
    new: Option<&UpstreamRecord>,
) -> Vec<SeenBackend> {
    let entries = Vec::from_iter(
        upstream
            .backends()
            .entries()
            .iter()
            .filter(|entry| entry.backend.weight > 0)
            .cloned(),
    );
    // A proposed upstream has not always been validated, and its texts are written into a request as they are.
    let is_one_request = |new: &&UpstreamRecord| {
        let active = &new.healthchecks.active;
        let headers = active
            .headers
            .iter()
            .flatten()
            .flat_map(|(name, values)| values.iter().chain([name]));
        headers
            .chain([&active.http_path])
            .all(|text| !text.contains(['\r', '\n']))
    };
    let failures = match new.filter(is_one_request) {
        Some(new) => tokio::time::timeout(
            PROBES_TIMEOUT,
            checker.try_out(upstream, &new.healthchecks, &entries),
        )
        .await
        .ok()
        .flatten(),
        None => None,
    };
    let seen = entries.iter().enumerate().filter_map(|(at, entry)| {
        let target = upstream
            .targets
            .iter()
            .find(|target| target.target == entry.backend.target)?;
        Some(SeenBackend {
            target: target.id,
            address: entry.backend.address,
            probe: failures.as_ref().map_or(Probe::NotSent, |all| {
                all[at].clone().map_or(Probe::Passed, Probe::Failed)
            }),
        })
    });
    seen.collect()
}

/// Returns the routers before and after `changes`. The error names the record that cannot be compiled.
pub(crate) fn routers(
    config: &CompiledConfig,
    plugin_registry: Arc<PluginRegistry>,
    changes: &[Change],
) -> Result<[Box<dyn Routing>; 2], String> {
    let mut builder = ConfigBuilder::new(config.clone(), plugin_registry);
    for Change { entity, id, after } in changes {
        let put = match (entity.as_str(), after) {
            ("services", Some(service)) => {
                without_tls(service).and_then(|json| builder.apply(entity, *id, Some(&json)))
            }
            ("routes" | "services", _) => builder.apply(entity, *id, after.as_deref()),
            _ => continue,
        };
        put.map_err(|error| format!("{entity}/{id}: {error}"))?;
    }
    let routers = [config.router.clone(), builder.into_router()];
    Ok(routers.map(|router| Box::new(SampleRouter(router)) as Box<dyn Routing>))
}

fn without_tls(service: &[u8]) -> Result<Vec<u8>, CompileError> {
    let mut record: Record = serde_json::from_slice(service)?;
    record.retain(|field, _| !TLS_FIELDS.contains(&field.as_str()));
    Ok(serde_json::to_vec(&record)?)
}

struct SampleRouter(Router<Route>);

impl Routing for SampleRouter {
    fn possible_routes(&self, request: &PartialRequest<'_>) -> Vec<PossibleRoute> {
        self.0.possible_routes(request)
    }

    fn forwarding(&self, found: &PossibleRoute, request: &SampledRequest) -> Forwarding {
        let Some(route) = self.0.get(found.route) else {
            return Forwarding::default();
        };
        let settings = &route.settings;
        let path_of = |route: &Route| forwarded_path(route, &request.path, found.matched_length);
        let path = match &route.backends {
            None => path_of(route),
            // With weighted backends, the forwarded path is known only if it is the same for all of them.
            Some(backends) => {
                let with_service = backends.parts().filter(|(_, backend)| backend.service.is_some());
                let mut paths: Vec<_> = with_service.map(|(_, backend)| path_of(backend)).collect();
                paths.dedup();
                paths.pop().filter(|_| paths.is_empty()).flatten()
            }
        };
        let accepts_protocol = match settings.protocols {
            RouteProtocols::Any => true,
            RouteProtocols::Https => request.is_secure,
            RouteProtocols::Grpc => request.is_grpc,
            RouteProtocols::Grpcs => request.is_grpc && request.is_secure,
        };
        Forwarding {
            accepts_protocol,
            path,
        }
    }
}

/// Returns the path that is sent upstream. Returns `None` if the request is not forwarded, or if the path depends on
/// data that the sample lacks.
fn forwarded_path(route: &Route, path: &str, matched_length: Option<usize>) -> Option<String> {
    let (service, settings, policy) = (route.service.as_ref()?, &route.settings, route.policy.as_deref());
    if policy.is_some_and(|policy| policy.redirect().is_some()) {
        return None;
    }
    match policy.and_then(Policy::new_path) {
        Some(new) if new.has_groups() => None,
        Some(new) => {
            let old = OldTarget {
                path,
                matched_length: matched_length?,
                captures: &[],
                query: "",
            };
            Some(new.apply(&old)?.path)
        }
        None => {
            let stripped = if settings.strip_path { matched_length? } else { 0 };
            Some(upstream_path(service.path.as_deref(), path, stripped, settings.path_handling).into_owned())
        }
    }
}
