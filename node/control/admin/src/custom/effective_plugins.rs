//! `GET /troop/effective-plugins?route=NAME` or `?service=NAME`: lists the plugin instances that apply to a route or
//! service in execution order, including instances that do not run and the reason why. The configuration model decides
//! which instances run.

mod coverage;
mod scopes;

use self::{
    coverage::coverage,
    scopes::{is_visible, named_scope},
};
use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{EndpointDef, Parameter, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    response,
};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use troop_api_types::effective_plugins::{
    EffectivePlugin, EffectivePlugins, PluginState, RoutePlugins, ScopeRecord,
};
use troop_model::{Model, Plugin, Scope, Traffic};
use troop_plugin_api::runs_before;
use troop_runtime::blocking;
use troop_store::{Key, ReadView, read};
use troop_writer::joined;
use uuid::Uuid;

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::get("/troop/effective-plugins", Needs::AnyRole, handler!(effective))
        .summary("The plugins of a route or a service, with inherited ones, in the order in which they run")
        .errors(&[404])
        .parameters(&[
            Parameter::non_empty_text("route", "Name or id of a route."),
            Parameter::non_empty_text("service", "Name or id of a service, in place of `route`."),
        ]),
    EndpointDef::get(
        "/troop/effective-plugins/{plugin}",
        Needs::AnyRole,
        handler!(coverage),
    )
    .summary("Which instance of one plugin runs for which routes")
    .errors(&[404])
    .parameters(&[
        Parameter::non_empty_text("route", "Only the route with this name or id."),
        Parameter::non_empty_text(
            "service",
            "Only the requests for the service with this name or id.",
        ),
        Parameter::non_empty_text("consumer", "The requests of the consumer with this name or id."),
        Parameter::non_empty_text(
            "consumer_group",
            "The requests of a member of the group with this name or id.",
        ),
    ]),
];

/// The maximum number of listed plugin instances that are scoped to a consumer or consumer group. A limit is needed
/// because every consumer may have its own instances.
const CONDITIONAL_MAX: usize = 20;
/// The maximum number of a service's routes whose own plugins are listed. A service may have thousands of routes.
const ROUTES_MAX: usize = 20;

/// Describes the requests that the queried route or service handles, for the purpose of selecting their plugins.
struct Requests<'m> {
    model: &'m Model,
    /// One plugin scope for each service that the requests can be sent to.
    scopes: Vec<Scope>,
    traffic: Traffic,
}

async fn effective(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let (entity, key) = match (request.query.get("route"), request.query.get("service")) {
        (Some(key), None) => ("routes", key.to_owned()),
        (None, Some(key)) => ("services", key.to_owned()),
        _ => return Err(ApiError::bad("invalid option (expected either route or service)")),
    };
    api.ready_to_read(request).await?;
    let api = api.clone();
    let plugins = blocking::spawn(move || {
        let model = api.current_model()?;
        read(&*api.store, |view| {
            let requests = Requests::find(&model, view, entity, &key)?;
            let (instances, more) = requests.instances(view)?;
            let (routes, more_routes) = requests.differing_routes(view)?;
            Ok::<_, ApiError>(EffectivePlugins {
                routes,
                more_routes,
                data: requests.ordered(&api, view, instances)?,
                more,
                sees_all: api.role.limits().is_none_or(|rights| rights.all),
            })
        })
    });
    Ok(response::ok(&json!(joined(plugins.await)?)))
}

impl<'m> Requests<'m> {
    fn find(
        model: &'m Model,
        view: &dyn ReadView,
        entity: &'static str,
        key: &str,
    ) -> Result<Self, ApiError> {
        let id = model.find(entity, key).ok_or(ApiError::NotFound)?;
        view.get(&Key::record(entity, id.as_bytes()))?
            .ok_or(ApiError::NotFound)?;
        let (scopes, traffic) = match model.route(id).filter(|_| entity == "routes") {
            Some(route) => {
                let services = model.services_of(route).into_iter();
                (
                    services.map(|service| Scope::of(Some(id), service)).collect(),
                    route.traffic(),
                )
            }
            None => (
                vec![Scope::of(None, Some(id))],
                model.service(id).ok_or(ApiError::NotFound)?.traffic(),
            ),
        };
        Ok(Requests {
            model,
            scopes,
            traffic,
        })
    }

    /// Returns the plugin instances that apply to these requests and that the role can see. The flag is true if further
    /// consumer- or group-scoped instances were omitted.
    fn instances(&self, view: &dyn ReadView) -> Result<(Vec<&'m Plugin>, bool), ApiError> {
        let (mut found, mut conditional, mut more) = (BTreeMap::new(), 0, false);
        for scope in self.scopes.iter().flat_map(|request| request.preferred(&[])) {
            for plugin in self.model.plugins_of_any_client(scope) {
                if found.contains_key(&plugin.id)
                    || view.get(&Key::record("plugins", plugin.id.as_bytes()))?.is_none()
                {
                    continue;
                }
                if !plugin.scope.is_for_all() && conditional == CONDITIONAL_MAX {
                    more = true;
                    break;
                }
                conditional += usize::from(!plugin.scope.is_for_all());
                found.insert(plugin.id, plugin);
            }
        }
        Ok((found.into_values().collect(), more))
    }

    /// Returns the routes of a service on which other plugins run than those of the service, and how many were left out.
    fn differing_routes(&self, view: &dyn ReadView) -> Result<(Vec<RoutePlugins>, usize), ApiError> {
        let [
            of_service @ Scope {
                route: None,
                service: Some(service),
                ..
            },
        ] = self.scopes[..]
        else {
            return Ok((Vec::new(), 0));
        };
        let (model, mut found, mut more) = (self.model, Vec::new(), 0);
        let usual = model.plugins_of(of_service, &[], self.traffic);
        for id in BTreeSet::from_iter(model.routes_of(service)) {
            let Some(route) = model.route(id) else { continue };
            let running = model.plugins_of(Scope::of(Some(id), Some(service)), &[], route.traffic());
            let (mut own, mut without) = (Vec::new(), Vec::new());
            for plugin in running.values().filter(|plugin| plugin.scope.route.is_some()) {
                own.extend(is_visible(view, "plugins", plugin.id)?.then(|| plugin.name.clone()));
            }
            for (_, plugin) in usual.iter().filter(|(name, _)| !running.contains_key(*name)) {
                without.extend(is_visible(view, "plugins", plugin.id)?.then(|| plugin.name.clone()));
            }
            if (own.is_empty() && without.is_empty()) || !is_visible(view, "routes", id)? {
                continue;
            }
            if found.len() == ROUTES_MAX {
                more += 1;
                continue;
            }
            let name = route
                .name
                .as_deref()
                .map_or_else(|| id.to_string(), str::to_owned);
            let route = ScopeRecord {
                entity: "routes".to_owned(),
                id,
                name,
            };
            found.push(RoutePlugins { route, own, without });
        }
        found.sort_by(|one, other| one.route.name.cmp(&other.route.name));
        Ok((found, more))
    }

    fn ordered(
        &self,
        api: &ApiContext,
        view: &dyn ReadView,
        mut instances: Vec<&Plugin>,
    ) -> Result<Vec<EffectivePlugin>, ApiError> {
        let known = api.node_info.plugins().into_iter();
        let priorities: HashMap<String, i64> = known.map(|plugin| (plugin.name, plugin.priority)).collect();
        let priority = |plugin: &Plugin| priorities.get(&plugin.name).copied();
        // A plugin that is not installed sorts last, as it does in the proxy.
        let place = |plugin: &Plugin| priority(plugin).map_or(i32::MIN, |priority| priority as i32);
        instances.sort_by(|one, other| {
            let order = runs_before((place(one), &one.name), (place(other), &other.name));
            order.then_with(|| rank(one.scope).cmp(&rank(other.scope)))
        });
        let described = instances.into_iter().map(|plugin| {
            Ok(EffectivePlugin {
                id: plugin.id,
                name: plugin.name.clone(),
                instance_name: plugin.instance_name.clone(),
                priority: priority(plugin),
                scope: named_scope(api, view, plugin.scope)?,
                state: self.state(plugin),
                access_before: plugin.before().to_vec(),
                access_after: plugin.after().to_vec(),
            })
        });
        described.collect()
    }

    fn state(&self, plugin: &Plugin) -> PluginState {
        let runs = |request: &Scope| {
            let request = Scope {
                consumer: plugin.scope.consumer,
                ..*request
            };
            let chosen = self
                .model
                .plugins_of(request, plugin.scope.group.as_slice(), self.traffic);
            chosen
                .get(plugin.name.as_str())
                .is_some_and(|selected| selected.id == plugin.id)
        };
        let is_waived = |request: &Scope| {
            plugin
                .scope
                .is_waived(&plugin.name, self.model.exemptions(*request))
        };
        match () {
            () if !plugin.enabled => PluginState::Disabled,
            () if !plugin.traffic.cover(self.traffic) => PluginState::OtherProtocols,
            () if self.scopes.iter().all(is_waived) => PluginState::Exempted,
            () if !self.scopes.iter().any(runs) => PluginState::Overridden,
            () if plugin.scope.is_for_all() && self.scopes.iter().all(runs) => PluginState::Runs,
            () => PluginState::Conditional,
        }
    }
}

/// Returns the position of a plugin scope in the precedence order. A lower position takes precedence.
fn rank(scope: Scope) -> Option<usize> {
    let or_any = |id: Option<Uuid>| Some(id.unwrap_or_default());
    let request = Scope {
        consumer: or_any(scope.consumer),
        ..Scope::of(or_any(scope.route), or_any(scope.service))
    };
    request
        .preferred(&[scope.group.unwrap_or_default()])
        .iter()
        .position(|candidate| *candidate == scope)
}
