//! Lists who can reach each route, and what decides that.

use crate::{
    caller::{Caller, Callers},
    entities::Entities,
    fields::value,
    gate::{Gate, is_relaxed, is_script},
    lists::{entries, named},
    sides::Reader,
};
use std::{collections::BTreeSet, rc::Rc};
use troop_api_types::{
    route_access::{AccessPage, Audience, Restriction, RouteAccess},
    routing::NamedRecord,
};
use troop_model::{Model, Plugin, Route};
use troop_schema::{Access, Meaning};
use uuid::Uuid;

/// Selects the routes of a table. A route whose audience is unknown is always listed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Filter<'a> {
    /// Whether to list only the routes that need no credential.
    pub is_open: bool,
    /// The name or id of a consumer, to list only the routes that it can reach.
    pub consumer: Option<&'a str>,
}

/// The error for a filter that names a consumer which does not exist, or which the reader may not see.
#[derive(Debug)]
pub struct UnknownConsumer;

pub struct AccessTable<'a> {
    model: &'a Model,
    callers: Callers<'a>,
    reader: Reader<'a>,
    is_open: bool,
    caller: Option<Rc<Caller>>,
}

impl<'a> AccessTable<'a> {
    /// # Errors
    /// Fails if the filter's consumer is not found.
    pub fn new(
        model: &'a Model,
        entities: &'a dyn Entities,
        reader: Reader<'a>,
        filter: Filter<'_>,
    ) -> Result<Self, UnknownConsumer> {
        let callers = Callers::new(entities);
        let find = |name| {
            callers
                .find(name)
                .filter(|caller| !(reader.is_hidden)("consumers", caller.id))
        };
        let caller = filter
            .consumer
            .map(|name| find(name).ok_or(UnknownConsumer))
            .transpose()?;
        Ok(AccessTable {
            model,
            callers,
            reader,
            is_open: filter.is_open,
            caller,
        })
    }

    /// Returns up to `size` rows in the order of the routes' ids, beginning with the id `offset`.
    pub fn page(&self, offset: Uuid, size: usize) -> AccessPage {
        let routes = self.model.routes().skip_while(|(id, _)| *id < offset);
        let mut rows = routes.filter_map(|(id, route)| self.row(id, route));
        let data = rows.by_ref().take(size).collect();
        AccessPage {
            data,
            offset: rows.next().map(|row| row.route.id),
        }
    }

    fn row(&self, id: Uuid, route: &Route) -> Option<RouteAccess> {
        let (shares, is_served) = (self.model.shares(id), self.model.is_served(route));
        let gates: Vec<Gate<'_>> = shares
            .iter()
            .map(|share| Gate::of(self.model, route, share))
            .collect();
        let audience = |gate: &Gate<'_>| {
            if is_served {
                gate.audience(&self.callers)
            } else {
                Audience::Nobody
            }
        };
        let widest = gates.iter().max_by_key(|gate| audience(gate))?;
        let is_open = audience(widest) > Audience::Authenticated;
        let admits = |caller: &Caller| {
            gates
                .iter()
                .any(|gate| audience(gate) > Audience::Nobody && gate.admits(caller))
        };
        let is_listed = is_open || (!self.is_open && self.caller.as_deref().is_none_or(admits));
        if !is_listed || (self.reader.is_hidden)("routes", id) {
            return None;
        }
        let rules = route.rules().iter();
        let paths = route
            .paths()
            .iter()
            .map(String::as_str)
            .chain(rules.filter_map(|rule| rule.path_text()));
        Some(RouteAccess {
            route: NamedRecord {
                id,
                name: route.name.as_deref().map(str::to_owned),
            },
            hosts: route.hosts.clone().unwrap_or_default(),
            paths: paths.map(str::to_owned).collect(),
            methods: route.methods.clone().unwrap_or_default(),
            audience: audience(widest),
            decided_by: self.restrictions(route, widest),
        })
    }

    fn restrictions(&self, route: &Route, gate: &Gate<'_>) -> Vec<Restriction> {
        let of_route = [
            (!self.model.is_served(route), "its service is disabled"),
            (gate.is_redirected, "a redirect of the route"),
            (gate.verifies_clients, "its listeners demand a client certificate"),
            (
                route.sources.as_ref().is_some_and(|list| !list.is_empty()),
                "the sources of the route",
            ),
        ];
        let of_route = of_route
            .into_iter()
            .filter(|(applies, _)| *applies)
            .map(|(_, text)| Restriction {
                plugin: None,
                id: None,
                text: text.to_owned(),
            });
        let of_plugins = gate.plugins.values().filter(|plugin| decides(plugin));
        of_route
            .chain(of_plugins.map(|plugin| self.restriction(gate, plugin)))
            .collect()
    }

    fn restriction(&self, gate: &Gate<'_>, plugin: &Plugin) -> Restriction {
        let is_visible = !(self.reader.is_hidden)("plugins", plugin.id);
        let config = plugin.config.to_record();
        let details = gate
            .rules(plugin)
            .iter()
            .filter(|_| is_visible)
            .filter_map(|rule| {
                let listed = entries(value(&config, rule));
                let is_list = matches!(
                    rule.access,
                    Some(Access::AllowList(_) | Access::DenyList(_) | Access::Alternatives(_))
                );
                match (is_list && !listed.is_empty()) || is_relaxed(rule, &config) {
                    true if rule.is_masked => Some(rule.field.to_owned()),
                    true => Some(format!("{}: {}", rule.field, named(&listed))),
                    false => None,
                }
            });
        let exceptions = plugin.descriptor.paths(Meaning::Exception).filter(|_| is_visible);
        let excepted = Some(plugin.texts(Meaning::Exception)).filter(|list| !list.is_empty());
        let exceptions = exceptions
            .zip(excepted)
            .map(|(field, list)| format!("{field}: {}", named(&list)));
        let details = Vec::from_iter(details.chain(exceptions)).join("; ");
        let scope = match (plugin.scope.route, plugin.scope.service) {
            (Some(_), _) => "of the route",
            (None, Some(_)) => "of the service",
            (None, None) => "for all routes",
        };
        let text = format!("{} {scope}", plugin.name);
        Restriction {
            plugin: Some(plugin.name.clone()),
            id: is_visible.then_some(plugin.id),
            text: if details.is_empty() {
                text
            } else {
                format!("{text} ({details})")
            },
        }
    }
}

/// Returns the ids of the plugin instances that can refuse some request of a route, for any of its clients other than those
/// with a global instance of their own.
pub fn protections_of(model: &Model, id: Uuid) -> BTreeSet<Uuid> {
    let mut found = BTreeSet::new();
    let Some(route) = model.route(id) else {
        return found;
    };
    for share in &model.shares(id) {
        let gate = Gate::of(model, route, share);
        let all = gate.plugins.values().copied().chain(gate.client_plugins());
        found.extend(
            all.filter(|plugin| decides(plugin) || plugin.effect.protects())
                .map(|plugin| plugin.id),
        );
    }
    found
}

fn decides(plugin: &Plugin) -> bool {
    plugin.effect.controls_access()
        || plugin.answered().is_some_and(|which| which.trigger.is_none())
        || is_script(plugin)
}
