//! `GET /troop/effective-plugins/{plugin}`: says which instance of one plugin runs for which routes. The commands that change an
//! instance use it to tell the user what then happens to requests.

use super::scopes::{is_visible, named_scope};
use crate::{
    context::ApiContext,
    custom::traffic_reports::named,
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    response,
};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use troop_api_types::{
    effective_plugins::{CoveredRoutes, PluginCoverage},
    lists::label,
};
use troop_model::{Model, Scope};
use troop_runtime::blocking;
use troop_stdx::clock::now_ms;
use troop_store::{ReadView, read};
use troop_writer::joined;
use uuid::Uuid;

/// The number of routes that are named for each instance.
const ROUTES_NAMED: usize = 3;
/// The maximum number of instances in a response. Each of a cluster's routes may have its own.
const INSTANCES_MAX: usize = 100;

pub(super) async fn coverage(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let scope = Scope {
        route: named(api, request, "route", "routes").await?,
        service: named(api, request, "service", "services").await?,
        consumer: named(api, request, "consumer", "consumers").await?,
        group: named(api, request, "consumer_group", "consumer_groups").await?,
    };
    api.ready_to_read(request).await?;
    let (api, plugin) = (api.clone(), request.param(0).to_owned());
    let coverage = blocking::spawn(move || {
        let model = api.current_model()?;
        read(&*api.store, |view| {
            Ok::<_, ApiError>(PluginCoverage {
                data: grouped(&api, view, &model, (&plugin, scope))?,
                sees_all: api.role.limits().is_none_or(|rights| rights.all),
            })
        })
    });
    Ok(response::ok(&json!(joined(coverage.await)?)))
}

fn grouped(
    api: &ApiContext,
    view: &dyn ReadView,
    model: &Model,
    (plugin, scope): (&str, Scope),
) -> Result<Vec<CoveredRoutes>, ApiError> {
    let is_limited = api.role.limits().is_some_and(|rights| !rights.all);
    let groups = groups_of(api, view, scope)?;
    let routes: BTreeSet<Uuid> = match (scope.route, scope.service) {
        (Some(route), _) => [route].into(),
        (None, Some(service)) => model.routes_of(service).collect(),
        (None, None) => model.ids("routes").collect(),
    };
    let mut found = BTreeMap::<(Option<Uuid>, bool), CoveredRoutes>::new();
    for (id, route) in routes.into_iter().filter_map(|id| Some((id, model.route(id)?))) {
        if is_limited && !is_visible(view, "routes", id)? {
            continue;
        }
        let mut instances = BTreeSet::new();
        let services = model.services_of(route).into_iter();
        for service in services.filter(|service| scope.service.is_none() || scope.service == *service) {
            let request = Scope {
                consumer: scope.consumer,
                ..Scope::of(Some(id), service)
            };
            let running = model.plugins_of(request, &groups, route.traffic());
            instances.insert(match running.get(plugin) {
                Some(instance) if !is_limited || is_visible(view, "plugins", instance.id)? => {
                    Some(instance.id)
                }
                _ => None,
            });
        }
        let is_exempt = route.exempt_from().iter().any(|name| name == plugin);
        for instance in instances {
            let key = (instance, is_exempt && instance.is_none());
            let is_own = instance
                .and_then(|id| model.plugin(id))
                .is_some_and(|own| own.scope.route.is_some());
            if found.len() >= INSTANCES_MAX && is_own && !found.contains_key(&key) {
                continue;
            }
            let covered = found.entry(key).or_default();
            covered.count += 1;
            if covered.routes.len() < ROUTES_NAMED {
                covered.routes.push(
                    route
                        .name
                        .as_deref()
                        .map_or_else(|| id.to_string(), str::to_owned),
                );
            }
        }
    }
    let described = found.into_iter().map(|((instance, is_exempt), mut covered)| {
        if let Some(plugin) = instance.and_then(|id| model.plugin(id)) {
            covered.scope = named_scope(api, view, plugin.scope)?;
        }
        covered.routes.sort();
        Ok(CoveredRoutes {
            instance,
            is_exempt,
            ..covered
        })
    });
    described.collect()
}

/// Returns the groups of the requests' consumer, sorted by name, which is their order of precedence.
fn groups_of(api: &ApiContext, view: &dyn ReadView, scope: Scope) -> Result<Vec<Uuid>, ApiError> {
    let Some(consumer) = scope.consumer else {
        return Ok(Vec::from_iter(scope.group));
    };
    let mut groups = api.catalog.groups_of(view, consumer, now_ms())?;
    groups.sort_by_cached_key(|group| label(&group.record));
    Ok(groups.iter().map(|group| group.id).collect())
}
