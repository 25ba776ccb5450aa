//! Analyzes what a change puts at risk: which routes it affects, in what way, and which traffic each changed entity
//! will receive. The configuration model tells which routes depend on an entity. An entity that belongs to no route,
//! such as a global plugin or a credential, affects all routes that the author's role can see.

use crate::risk::{Delay, Risk, Risks, Versions, changed_fields, delays_of, risks_of, values};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use troop_catalog::{PLUGIN_CODE, PluginCode, parent_id};
use troop_entities::TargetRecord;
use troop_model::{ENTITIES, Model};
use troop_schema::{Entity, Field, Hazard, Registry};
use uuid::Uuid;

/// One changed entity: its type, its id, and its versions before and after the change. Both versions are `None` for plugin code.
pub type ChangedRecord<'e> = (&'e str, Uuid, Versions);

pub(crate) type Ids = BTreeSet<Uuid>;

#[derive(Default)]
pub struct Change {
    /// The configuration before the change, and after it.
    pub(crate) models: [Model; 2],
    risks: BTreeMap<Uuid, Risks>,
    /// The risks that apply to every route, and to requests that have not been routed yet.
    pub(crate) global_risks: Risks,
    /// The risks of all changed records together.
    pub(crate) all_risks: Risks,
    /// The routes that may match fewer requests after the change, including routes that stop being served.
    pub(crate) narrowed: Ids,
    /// The routes that may take over requests from other routes. This includes all new routes.
    pub(crate) widened: Ids,
    /// The changed entities, keyed by the traffic that they receive. Entities that receive the same traffic share one entry.
    pub(crate) entities: BTreeMap<Scope, ChangedEntity>,
    /// The changed records that can make requests fail.
    pub(crate) suspects: Vec<Suspect>,
    /// The upstreams whose settings or targets have changed.
    upstreams: Ids,
    /// The routes that the author's role can see, or `None` if it can see all routes.
    pub(crate) visible: Option<Ids>,
}

/// The traffic that a changed entity gets.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    AllRoutes,
    Routes(Ids),
    /// The traffic of all new routes combined, because the preview does not say which new route gets the requests that move.
    NewRoutes,
    /// The former traffic of a deleted route, which moves to the other routes of its service or to routes that now match more.
    DeletedRoute(Uuid),
    Consumer(Uuid),
    Handshakes,
}

#[derive(Default)]
pub(crate) struct ChangedEntity {
    /// The entity's name for messages, such as `services/orders`.
    pub name: String,
    /// For a target whose weight changed, the N for which one in N requests of the scope reaches that target. It is 0
    /// for any other entity.
    pub one_in: u64,
    pub delays: BTreeSet<Delay>,
}

/// A changed record, for the text that says what has caused a failure.
pub(crate) struct Suspect {
    /// The record's name with its changed fields, such as `services/orders (read_timeout)`.
    pub name: String,
    pub scope: Scope,
    pub risks: Risks,
}

impl Change {
    /// Analyzes the change that consists of `records`. `model` may be from before or after the change. `visible` lists
    /// the routes that a restricted author can see.
    pub fn of(
        registry: &Registry,
        model: &Model,
        records: &[&ChangedRecord<'_>],
        visible: Option<Ids>,
    ) -> Self {
        let mut change = Change {
            models: [model.clone(), model.clone()],
            visible,
            ..Change::default()
        };
        for (entity, id, versions) in records.iter().filter(|record| ENTITIES.contains(&record.0)) {
            for (model, version) in change.models.iter_mut().zip(versions) {
                let json = version
                    .as_ref()
                    .and_then(|fields| serde_json::to_vec(fields).ok());
                model.apply(entity, *id, json.as_deref(), u64::MAX);
            }
            if let Some(visible) = change.visible.as_mut().filter(|_| *entity == "routes") {
                visible.insert(*id);
            }
        }
        for record in records {
            match record {
                (PLUGIN_CODE, id, _) => change.add_code(*id),
                _ => change.add(registry, record),
            }
        }
        for id in change.risks.keys() {
            // A route is not served while its service is disabled.
            let is_served = |model: &Model| model.route(*id).is_some_and(|route| model.is_served(route));
            match change.models.each_ref().map(is_served) {
                [true, false] => change.narrowed.extend([id]),
                [false, true] => change.widened.extend([id]),
                _ => {}
            }
        }
        change
    }

    /// Returns the routes that the change can harm, or `None` if it can harm all routes.
    pub fn routes(&self) -> Option<Ids> {
        match self.global_risks.is_empty() {
            true => Some(self.direct_routes()),
            false => self.visible.clone(),
        }
    }

    /// Returns the routes that depend directly on a changed entity. Global entities are not considered.
    pub fn direct_routes(&self) -> Ids {
        self.risks.keys().copied().collect()
    }

    /// Returns the routes whose traffic counts are needed to evaluate the change. `None` means all routes, which is the
    /// case whenever requests may move between routes.
    pub fn counted_routes(&self) -> Option<Ids> {
        let moves_none = self.narrowed.is_empty() && self.widened.is_empty();
        self.routes().filter(|_| moves_none)
    }

    /// Returns the services and upstreams for which per-target traffic counts are needed to evaluate the change.
    pub fn counted_backends(&self) -> Ids {
        let routes = self.risks.iter().filter(|entry| entry.1.contains(&Risk::Backend));
        let services = routes.flat_map(|(id, _)| self.services_of(*id));
        services.chain(self.upstreams.iter().copied()).collect()
    }

    /// Whether the two changes can harm the same request.
    pub fn overlaps(&self, other: &Change) -> bool {
        let both = self.routes().zip(other.routes());
        both.is_none_or(|(routes_here, others)| !routes_here.is_disjoint(&others))
    }

    /// Returns `routes` together with all routes that share a service with one of them after the change.
    pub fn with_siblings(&self, routes: &Ids) -> Ids {
        let services: Ids = routes.iter().flat_map(|id| self.services_of(*id)).collect();
        let siblings = services.into_iter().flat_map(|id| self.models[1].routes_of(id));
        siblings.chain(routes.iter().copied()).collect()
    }

    pub(crate) fn risks_of(&self, route: Uuid) -> Risks {
        let mut risks = self.risks.get(&route).cloned().unwrap_or_default();
        risks.extend(self.global_risks.iter().filter(|_| self.may_name(route)).cloned());
        risks
    }

    /// Returns whether the route depends on a changed entity.
    pub(crate) fn affects(&self, route: Uuid) -> bool {
        self.risks.contains_key(&route) || (!self.global_risks.is_empty() && self.may_name(route))
    }

    /// Returns whether the change edits anything that an existing request can depend on. A tag or a new consumer is no such thing.
    pub fn affects_requests(&self) -> bool {
        !self.risks.is_empty() || !self.all_risks.is_empty()
    }

    pub(crate) fn may_name(&self, route: Uuid) -> bool {
        self.visible.as_ref().is_none_or(|routes| routes.contains(&route))
    }

    pub(crate) fn route_name(&self, id: Uuid) -> String {
        let [old, new] = self.models.each_ref().map(|model| model.name(("routes", id)));
        format!("route {}", new.or(old).unwrap_or(&id.to_string()))
    }

    pub(crate) fn is_new(&self, route: Uuid) -> bool {
        self.widened.contains(&route) && self.models[0].route(route).is_none()
    }

    fn services_of(&self, route: Uuid) -> impl Iterator<Item = Uuid> {
        let in_model = move |model: &Model| {
            model
                .route(route)
                .map(|found_route| model.named_services(found_route))
        };
        self.models.iter().filter_map(in_model).flatten().flatten()
    }

    /// Adds the risks of a change to a plugin's code. Plugin code also runs outside of requests, so it can harm routes
    /// that do not use the plugin.
    fn add_code(&mut self, code: Uuid) {
        self.add_risks((PLUGIN_CODE, code), &Risks::from([Risk::Unknown]));
        for (id, plugin) in self.models[1].clone().plugins() {
            if plugin.enabled && PluginCode::id(&plugin.name) == code {
                let risks = Risks::from([Risk::Plugin(plugin.name.clone()), Risk::Request]);
                let scope = self.add_risks(("plugins", id), &risks);
                let name = format!("the code of {}", plugin.name);
                self.entity(scope.clone(), &name);
                self.suspects.push(Suspect { name, scope, risks });
            }
        }
    }

    fn add(&mut self, registry: &Registry, (entity, id, versions): &ChangedRecord<'_>) {
        let (schema, risks) = (registry.entity(entity), &risks_of(registry, entity, versions));
        let modelled = ENTITIES
            .into_iter()
            .find(|modelled_entity| modelled_entity == entity);
        let Some(record) = versions.iter().flatten().last().filter(|_| !risks.is_empty()) else {
            // An edit such as a longer timeout explains no failure, but its routes are compared like those of any other.
            let is_edit = versions.iter().all(Option::is_some)
                && schema.is_some_and(|schema| !changed_fields(schema, versions).is_empty());
            if let Some(entity) = modelled.filter(|_| is_edit) {
                self.add_risks((entity, *id), risks);
            }
            return;
        };
        let mut scope = self.add_risks((modelled.unwrap_or_default(), *id), risks);
        // Use names only for entities in the routing model. The names of other entities, such as credentials, can be secrets.
        let record_name = modelled.and(record.get("name").or(record.get("target")));
        let name = match record_name.and_then(Value::as_str) {
            Some(name) => format!("{entity}/{name}"),
            None => (*entity).to_owned(),
        };
        self.suspects.push(Suspect {
            name: format!("{name} ({})", what_changes(schema, versions)),
            scope: scope.clone(),
            risks: risks.clone(),
        });
        if let Some(consumer) = parent_id(record, "consumer").or((*entity == "consumers").then_some(*id)) {
            scope = Scope::Consumer(consumer);
        }
        match (*entity, versions) {
            ("routes", [None, _]) => scope = Scope::NewRoutes,
            ("routes", [_, None]) => scope = Scope::DeletedRoute(*id),
            ("routes", _) if let Some(routes) = schema => self.add_matching(routes, *id, versions),
            // Changing a listener can cut off the clients of any route, and refused connections appear in no count. So
            // every route must show traffic after the change.
            ("listeners", [Some(_), _]) => {
                self.global_risks.extend(risks.iter().cloned());
                for route in self.models[1].clone().ids("routes") {
                    self.entity(Scope::Routes(Ids::from([route])), &name);
                }
            }
            ("upstreams", _) => self.upstreams.extend([id]),
            ("targets", _) => self.upstreams.extend(parent_id(record, "upstream")),
            _ => {}
        }
        if risks.contains(&Risk::Certificates) && *entity != "plugins" {
            self.entity(Scope::Handshakes, &name);
            if scope == Scope::Routes(Ids::new()) {
                return;
            }
        }
        let [old_weight, new_weight] = self
            .models
            .each_ref()
            .map(|model| Some(model.target(*id)?.weight));
        let one_in = self.requests_per_pick(*id).filter(|_| old_weight != new_weight);
        let changed = self.entity(scope, &name);
        changed.one_in = changed.one_in.max(one_in.unwrap_or(0));
        changed.delays.extend(
            schema
                .into_iter()
                .flat_map(|schema| delays_of(registry, schema, versions)),
        );
    }

    fn add_matching(&mut self, routes: &Entity, route: Uuid, versions: &Versions) {
        let fields = changed_fields(routes, versions);
        // A field that this router flavor lacks may still decide which requests match.
        let hazard = |name: &str| {
            routes
                .field(name)
                .map_or(Some(&Hazard::MatchedValue), Field::declared_hazard)
        };
        let is_other = fields
            .iter()
            .any(|name| hazard(name) == Some(&Hazard::MatchedValue));
        let (mut matches_less, mut matches_more) = (is_other, is_other);
        for name in fields
            .iter()
            .filter(|name| hazard(name) == Some(&Hazard::MatchedList))
        {
            let [old, new] =
                values(versions, name).map(|value| value.as_array().map_or(&[][..], Vec::as_slice));
            matches_less |=
                !new.is_empty() && (old.is_empty() || old.iter().any(|value| !new.contains(value)));
            // Adding the first value to an empty list narrows a route, but also raises its precedence over other routes.
            matches_more |= new.is_empty() || new.iter().any(|value| !old.contains(value));
        }
        self.narrowed.extend(matches_less.then_some(route));
        self.widened.extend(matches_more.then_some(route));
    }

    /// Assigns `risks` to every route that depends on `entity`, and returns the scope made up of those routes.
    fn add_risks(&mut self, entity: (&'static str, Uuid), risks: &Risks) -> Scope {
        self.all_risks.extend(risks.iter().cloned());
        let [before, after] = [0, 1].map(|side| self.models[side].routes_affected_by([entity]));
        if before.is_all || after.is_all {
            self.global_risks.extend(risks.iter().cloned());
            return Scope::AllRoutes;
        }
        let mut routes = &before.routes | &after.routes;
        routes.retain(|id| self.may_name(*id));
        for route in &routes {
            self.risks.entry(*route).or_default().extend(risks.clone());
        }
        Scope::Routes(routes)
    }

    fn entity(&mut self, scope: Scope, name: &str) -> &mut ChangedEntity {
        let entity = self.entities.entry(scope).or_default();
        if entity.name.is_empty() {
            entity.name = name.to_owned();
        }
        entity
    }

    /// Returns the N for which target `id` receives one in N of its upstream's requests. Returns `None` if `id` is not
    /// a target, or if the target gets no requests while all targets are healthy.
    fn requests_per_pick(&self, id: Uuid) -> Option<u64> {
        let (model, weight) = (&self.models[1], |other_target: &TargetRecord| {
            u64::from(other_target.weight) * u64::from(!other_target.failover)
        });
        let target = model.target(id)?;
        let all = model
            .targets_of(target.upstream.id)
            .map(|(_, other_target)| weight(other_target));
        all.sum::<u64>().checked_div(weight(target))
    }
}

/// Says how a record changes. Values can be secrets, so the only one that it quotes is a new host.
fn what_changes(schema: Option<&Entity>, versions: &Versions) -> String {
    let field = |name: &str| match values(versions, name)[1].as_str().filter(|_| name == "host") {
        Some(host) => format!("host {host}"),
        None => name.to_owned(),
    };
    match (versions, schema) {
        ([None, _], _) => "new".to_owned(),
        ([_, None], _) => "deleted".to_owned(),
        (_, None) => "changed".to_owned(),
        (_, Some(schema)) => {
            Vec::from_iter(changed_fields(schema, versions).into_iter().map(field)).join(", ")
        }
    }
}
