//! Checks how a plugin instance interacts with the other instances that run for the same requests.

use crate::values::linted;
use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};
use troop_model::{Model, Plugin, Route, Scope};
use troop_schema::{Code, Effect, InstanceLint, Privilege, Property};
use uuid::Uuid;

/// The plugin instances that run for a route's requests without a consumer, keyed by plugin name.
pub(crate) type Chain<'m> = BTreeMap<&'m str, &'m Plugin>;

pub(crate) fn chain<'m>(model: &'m Model, id: Uuid, route: &Route, service: Option<Uuid>) -> Chain<'m> {
    model.plugins_of(Scope::of(Some(id), service), &[], route.traffic())
}

/// Returns the protective plugins, such as authentication, that are attached to a route or to its service.
pub(crate) fn protections<'m>(model: &'m Model, id: Uuid, route: &Route) -> Vec<&'m Plugin> {
    let services = model.services_of(route).into_iter();
    let all = services.flat_map(|service| chain(model, id, route, service).into_values());
    let is_attached =
        |scope: Scope| scope.route.is_some() || (scope.service.is_some() && route.backends().is_empty());
    all.filter(|plugin| plugin.effect.protects() && is_attached(plugin.scope))
        .collect()
}

pub(crate) fn may_name_caller(plugin: &Plugin) -> bool {
    let descriptor = &plugin.descriptor;
    plugin.enabled
        && (descriptor.has(Property::NamesCaller)
            || descriptor.effect == Effect::Unknown
            || descriptor.privilege == Some(Privilege::RunsCode))
}

pub(crate) struct PluginCheck<'m> {
    model: &'m Model,
    /// Whether any enabled instance has an anonymous consumer. This and `names_any_caller` each need a pass over all
    /// instances, so they are computed at most once.
    has_anonymous: OnceCell<bool>,
    names_any_caller: OnceCell<bool>,
}

impl<'m> PluginCheck<'m> {
    pub(crate) fn new(model: &'m Model) -> Self {
        PluginCheck {
            model,
            has_anonymous: OnceCell::new(),
            names_any_caller: OnceCell::new(),
        }
    }

    pub(crate) fn about(&self, plugin: &Plugin, lint: &InstanceLint) -> Option<(Code, &'static str)> {
        let is_open =
            |tools: &InstanceLint, login: &InstanceLint| tools.serves_tools && login.takes_any_audience;
        let has_prices = !lint.limited_providers.is_empty() || !lint.unpriced_providers.is_empty();
        Some(if self.is_in_circle(plugin) {
            (
                Code::OrderingCircle,
                "has an `ordering` that forms a circle with other plugins, so requests that meet them all get a 500",
            )
        } else if plugin.descriptor.has(Property::NeedsCaller) && !self.may_have_caller(plugin) {
            (
                Code::NoAuthentication,
                "refuses every request, because no plugin says who is calling",
            )
        } else if !plugin.scope.is_for_all() && !self.may_have_caller(plugin) {
            (
                Code::NoAuthentication,
                "never runs: it is for a consumer or a group, and no plugin says who is calling",
            )
        } else if lint.needs_anonymous && self.needs_credentials(plugin) {
            (
                Code::NoAnonymous,
                "keeps nobody logged in, because the authentication beside it refuses requests that have only a session",
            )
        } else if (lint.serves_tools || lint.takes_any_audience) && self.meets(plugin, lint, is_open) {
            (
                Code::AnyAudience,
                "lets tokens for other services call MCP tools, because the authentication checks no audience",
            )
        } else if has_prices && plugin.scope.is_for_all() && self.meets(plugin, lint, limits_unpriced) {
            (
                Code::AlwaysFails,
                "cannot serve a model that lacks `input_cost` or `output_cost` while costs are limited: its calls get a 500",
            )
        } else {
            let route = self.model.route(plugin.scope.route?)?;
            let is_foreign = plugin.scope.service.is_some() && plugin.scope.service != route.service;
            return (is_foreign && route.backends().is_empty()).then_some((
                Code::NoEffect,
                "never runs, because its route does not belong to its service",
            ));
        })
    }

    /// The plugin chain that results from the instances in the scope of this instance and in wider scopes.
    fn chain_around(&self, plugin: &Plugin) -> Chain<'m> {
        let route = plugin.scope.route.and_then(|id| self.model.route(id));
        let service = plugin.scope.service.or_else(|| route?.service);
        let traffic = route.map_or(plugin.traffic.traffic(), |route| route.traffic());
        self.model
            .plugins_of(Scope::of(plugin.scope.route, service), &[], traffic)
    }

    /// Returns whether this instance and some instance in its plugin chain satisfy `is_pair`, in either order.
    fn meets(
        &self,
        plugin: &Plugin,
        lint: &InstanceLint,
        is_pair: impl Fn(&InstanceLint, &InstanceLint) -> bool,
    ) -> bool {
        self.chain_around(plugin).values().any(|other| {
            let other = linted(*other.descriptor, other);
            is_pair(lint, &other) || is_pair(&other, lint)
        })
    }

    /// Returns whether the `ordering` fields in the instance's plugin chain form a cycle that requires it to run before
    /// itself.
    fn is_in_circle(&self, plugin: &Plugin) -> bool {
        if plugin.before().is_empty() && plugin.after().is_empty() {
            return false;
        }
        let (chain, mut open, mut seen) = (self.chain_around(plugin), vec![plugin], BTreeSet::new());
        while let Some(first) = open.pop() {
            for (&name, &next) in &chain {
                let follows = first.before().contains(&next.name) || next.after().contains(&first.name);
                if follows && name != first.name && seen.insert(name) {
                    if next.id == plugin.id {
                        return true;
                    }
                    open.push(next);
                }
            }
        }
        false
    }

    /// Returns whether an authentication plugin in the same scope rejects every request without credentials. An
    /// `anonymous` setting in any scope prevents this result, because a session created on a login route may be meant
    /// for another route.
    fn needs_credentials(&self, plugin: &Plugin) -> bool {
        let has_anonymous = || {
            self.model
                .plugins()
                .any(|(_, instance)| instance.enabled && instance.has_anonymous)
        };
        let mut beside = self.model.plugins_in(plugin.scope);
        beside.any(|other| other.enabled && other.effect == Effect::Authenticates)
            && !self.has_anonymous.get_or_init(has_anonymous)
    }

    /// Returns whether any request that this plugin instance handles can have an authenticated consumer.
    fn may_have_caller(&self, plugin: &Plugin) -> bool {
        let model = self.model;
        let on_route = |id: Uuid| {
            model.route(id).is_none_or(|route| {
                let mut services = model.services_of(route).into_iter();
                services.any(|service| {
                    chain(model, id, route, service)
                        .into_values()
                        .any(may_name_caller)
                })
            })
        };
        self.chain_around(plugin).into_values().any(may_name_caller)
            || match (plugin.scope.route, plugin.scope.service) {
                (Some(route), _) => on_route(route),
                (None, Some(service)) => model.routes_of(service).any(on_route),
                // In the model's order, instances of routes and services come after all consumer-scoped instances, so
                // this range skips the latter.
                (None, None) => *self.names_any_caller.get_or_init(|| {
                    model
                        .plugins_in(Scope::default())
                        .chain(model.plugins_from(Scope::of(None, Some(Uuid::nil()))))
                        .any(may_name_caller)
                }),
            }
    }
}

fn limits_unpriced(limit: &InstanceLint, proxy: &InstanceLint) -> bool {
    let is_limited = |provider: &String| {
        limit
            .limited_providers
            .iter()
            .any(|one| one.is_empty() || one == provider)
    };
    proxy.unpriced_providers.iter().any(is_limited)
}
