//! The entities of one configuration revision, with their indexes and lookup functions.
//!
//! Every index is a set whose keys end with the entity's id. So two entities may briefly have the same name, and the
//! result does not depend on the order in which changes are applied.

use crate::{
    entities::{ByScope, Kept, Listener, Plugin, Route, ScopeStart},
    entry::Entry,
    places::Places,
    references::{Kind, Link, Reference, Subject, may_have_loose_references, references},
    servers::Server,
};
use imbl::{OrdMap, OrdSet};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use troop_entities::{RouteRecord, ServiceRecord, TargetRecord, Traffic, Typed, Unreadable, UpstreamRecord};
use troop_schema::{Descriptors, Effect, Scope};
use uuid::Uuid;

/// The entity types that a model contains.
pub const ENTITIES: [&str; 10] = [
    "services",
    "routes",
    "plugins",
    "upstreams",
    "targets",
    "listeners",
    "certificates",
    "snis",
    "ca_certificates",
    "vaults",
];

#[derive(Clone, Default)]
pub struct Model(Arc<Tables>);

#[derive(Clone, Default)]
struct Tables {
    descriptors: Descriptors,
    /// One map for each collection, in the order of [`ENTITIES`].
    entries: [OrdMap<Uuid, Arc<Entry>>; ENTITIES.len()],
    names: OrdSet<(Link, Uuid)>,
    /// The reverse index of references: a referenced name or id, and the type and id of the entity that refers to it.
    referrers: OrdSet<(Link, Kind, Uuid)>,
    plugins: OrdSet<ByScope>,
    /// Pairs of an upstream and one of its targets.
    targets: OrdSet<(Uuid, Uuid)>,
    places: Places,
    /// The services and the targets, by the [`Server::key`] of their address. A host may also be the name of an upstream.
    servers: OrdSet<(u64, Uuid)>,
    /// The plugin instances that can choose another server than that of the service.
    rerouting: OrdSet<Uuid>,
    /// The number of routes that are attached to listener entities.
    attached_routes: usize,
    /// The number of plugin instances that are limited to a consumer or a group, other than limits on traffic.
    client_plugins: usize,
}

macro_rules! typed {
    ($($entity:literal $kind:ident $type:ident $one:ident $all:ident,)*) => {$(
        pub fn $one(&self, id: Uuid) -> Option<&$type> {
            match &self.entry(($entity, id))?.kept {
                Kept::$kind(kept) => Some(kept),
                _ => None,
            }
        }

        pub fn $all(&self) -> impl Iterator<Item = (Uuid, &$type)> {
            self.entries($entity).filter_map(|(id, entry)| match &entry.kept {
                Kept::$kind(kept) => Some::<&$type>(kept).map(|kept| (*id, kept)),
                _ => None,
            })
        }
    )*};
}

impl Model {
    pub fn new(descriptors: Descriptors) -> Self {
        Model(Arc::new(Tables {
            descriptors,
            ..Tables::default()
        }))
    }

    /// Applies a write to an entity in the revision `modified`. `written` is the entity's JSON, or `None` for a
    /// deletion. Entity types that are not in [`ENTITIES`] are ignored.
    pub fn apply(&mut self, entity: &str, id: Uuid, written: Option<&[u8]>, modified: u64) {
        let written = written.filter(|_| ENTITIES.contains(&entity));
        let read = written.map(|json| Typed::read(entity, id, json));
        self.apply_parsed(entity, id, written.zip(read.as_ref()), modified);
    }

    /// Like [`Model::apply`], for a caller that has already parsed the JSON. The model shares the result.
    pub fn apply_parsed(
        &mut self,
        entity: &str,
        id: Uuid,
        written: Option<(&[u8], &Result<Typed, Unreadable>)>,
        modified: u64,
    ) {
        let Some(table) = ENTITIES.iter().position(|known| *known == entity) else {
            return;
        };
        let (tables, entity) = (Arc::make_mut(&mut self.0), ENTITIES[table]);
        // Removing a key copies shared nodes of the map even if the key is absent.
        let exists = tables.entries[table].contains_key(&id);
        if exists && let Some(old) = tables.entries[table].remove(&id) {
            tables.index((entity, id), &old, false);
        }
        let Some(written) = written else {
            return;
        };
        let entry = Entry::new(entity, written, &tables.descriptors, modified);
        tables.index((entity, id), &entry, true);
        tables.entries[table].insert(id, Arc::new(entry));
    }

    /// Returns the model as it would be after an uncommitted change. Each item of `change` is an entity type, an id,
    /// and the entity's JSON or `None` for a deletion.
    pub fn with<'c>(&self, change: impl IntoIterator<Item = (&'c str, Uuid, Option<&'c [u8]>)>) -> Model {
        let mut changed = self.clone();
        for (entity, id, written) in change {
            changed.apply(entity, id, written, u64::MAX);
        }
        changed
    }

    pub fn descriptors(&self) -> &Descriptors {
        &self.0.descriptors
    }

    /// Whether one of the two models is an unchanged copy of the other.
    pub fn is_same(&self, other: &Model) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    typed! {
        "routes" Route Route route routes,
        "services" Service ServiceRecord service services,
        "plugins" Plugin Plugin plugin plugins,
        "upstreams" Upstream UpstreamRecord upstream upstreams,
        "targets" Target TargetRecord target targets,
        "listeners" Listener Listener listener listeners,
    }

    pub fn ids(&self, entity: &str) -> impl Iterator<Item = Uuid> {
        self.entries(entity).map(|(id, _)| *id)
    }

    /// Returns the typed form of an entity. The model keeps none for certificates, which hold keys.
    pub fn typed(&self, subject: Subject) -> Option<Typed> {
        self.entry(subject)?.kept.typed()
    }

    /// Returns whether the entity exists and could be read whole.
    pub fn is_whole(&self, subject: Subject) -> bool {
        self.entry(subject).is_some_and(|entry| entry.is_whole)
    }

    /// Returns the JSON of an entity as it was stored, if some text in it mentions a vault.
    pub fn json_with_vault(&self, subject: Subject) -> Option<&[u8]> {
        self.entry(subject)?.json_with_vault()
    }

    /// The revision of the entity's last change; `None` if the entity does not exist.
    pub fn modified(&self, subject: Subject) -> Option<u64> {
        Some(self.entry(subject)?.modified)
    }

    /// The name by which other entities can refer to this entity.
    pub fn name(&self, subject: Subject) -> Option<&str> {
        self.entry(subject)?.name()
    }

    /// The entity with this name or id.
    pub fn find(&self, entity: &'static str, name: &str) -> Option<Uuid> {
        match Link::to(entity, name) {
            Link::Id(id, _) => self.entry((entity, id)).map(|_| id),
            name => self
                .0
                .names
                .range((name, Uuid::nil())..=(name, Uuid::max()))
                .next()
                .map(|(_, id)| *id),
        }
    }

    /// Returns what an entity refers to, except for the route and service of a plugin and the upstream of a target.
    pub fn references(&self, subject: Subject) -> Vec<Reference> {
        let plugin = self.plugin(subject.1).map(|plugin| *plugin.descriptor);
        self.typed(subject).map_or_else(Vec::new, |typed| {
            references(subject.0, &typed, plugin.unwrap_or_default())
        })
    }

    /// Returns the references of an entity that may name something which does not exist.
    pub fn loose_references(&self, subject: Subject) -> Vec<Reference> {
        let may_have_any = match subject {
            ("routes", _) => true,
            ("plugins", id) => self
                .plugin(id)
                .is_some_and(|plugin| may_have_loose_references(*plugin.descriptor)),
            _ => false,
        };
        if !may_have_any {
            return Vec::new();
        }
        let mut found = self.references(subject);
        found.retain(|reference| reference.may_dangle);
        found
    }

    /// Returns the entities that refer to this name or id, even if no entity with that name or id exists.
    pub fn referrers(&self, entity: &'static str, name: &str) -> Vec<Subject> {
        self.linked_to(Link::to(entity, name)).collect()
    }

    /// Returns the entities that refer to `subject`, by its id or by its name.
    pub fn referrers_of(&self, subject: Subject) -> impl Iterator<Item = Subject> {
        let kind = Kind::of(subject.0);
        let links = self
            .name(subject)
            .map(|name| Link::to_name(name, kind))
            .into_iter();
        links
            .chain([Link::Id(subject.1, kind)])
            .flat_map(|link| self.linked_to(link))
    }

    /// Returns the services that receive a route's requests. A `None` entry stands for requests that go to no service.
    pub fn services_of(&self, route: &Route) -> Vec<Option<Uuid>> {
        let backends = route.backends().iter().filter(|backend| backend.weight > 0);
        let mut services: Vec<_> = backends
            .map(|weighted| self.backend_service(route, weighted.service.as_deref()))
            .collect();
        services.extend(services.is_empty().then_some(route.service));
        services
    }

    /// Returns all services that a route names, including those that currently receive no requests or do not exist. A
    /// `None` entry stands for an unknown service name, or for a route without a service.
    pub fn named_services(&self, route: &Route) -> Vec<Option<Uuid>> {
        let id = |name: &str| match Link::to("services", name) {
            Link::Id(id, _) => Some(id),
            Link::Name(..) => self.find("services", name),
        };
        let names = route
            .backends()
            .iter()
            .filter_map(|backend| backend.service.as_deref());
        let mut services: Vec<_> = names.map(id).collect();
        services.extend(services.is_empty().then_some(route.service));
        services
    }

    /// Returns the service that a route's backend names, if that service is enabled and can carry the route's kind of
    /// traffic.
    pub fn backend_service(&self, route: &Route, name: Option<&str>) -> Option<Uuid> {
        let id = self.find("services", name?)?;
        let service = self.service(id)?;
        let fits = (service.traffic() == Traffic::Stream) == (route.traffic() == Traffic::Stream);
        (service.enabled && fits).then_some(id)
    }

    /// Returns the routes that use this service, directly or as one of their backends. A route may be listed twice.
    pub fn routes_of(&self, service: Uuid) -> impl Iterator<Item = Uuid> {
        let is_it = move |name: &str| self.find("services", name) == Some(service);
        let forwards = move |route: &Route| {
            route.service == Some(service)
                || route
                    .backends()
                    .iter()
                    .filter_map(|backend| backend.service.as_deref())
                    .any(is_it)
        };
        let ids = self.referrers_of(("services", service)).map(|(_, id)| id);
        ids.filter(move |id| self.route(*id).is_some_and(forwards))
    }

    /// Kong: the routes of a disabled service match nothing.
    pub fn is_served(&self, route: &Route) -> bool {
        route
            .service
            .and_then(|id| self.service(id))
            .is_none_or(|service| service.enabled)
    }

    /// Iterates over the [`Route::prefixes`] of all routes as path, host and route id. The order is by path and then
    /// host, starting at the given `path` and `host`.
    pub fn routes_from<'m>(
        &'m self,
        path: &str,
        host: &str,
    ) -> impl Iterator<Item = (&'m str, &'m str, Uuid)> + use<'m> {
        self.0.places.from(path, host)
    }

    /// Returns the routes that may match some of the requests of `route`, which need not be in this model.
    pub fn routes_near(&self, route: &Route) -> BTreeSet<Uuid> {
        self.0.places.near(route, &|id| self.route(id))
    }

    /// Works like [`Model::routes_near`] for several routes, which are JSON and need only their conditions.
    pub fn routes_near_any(&self, routes: &[serde_json::Value]) -> BTreeSet<Uuid> {
        self.0
            .places
            .near_any(routes.iter().map(RouteRecord::shown), &|id| self.route(id))
    }

    /// Returns the routes that match all clients of one of the hosts of `route`, and that may match a path which begins with
    /// `prefix`.
    pub fn routes_on_path(&self, route: &Route, prefix: &str) -> BTreeSet<Uuid> {
        self.0.places.on_path(route, prefix, &|id| self.route(id))
    }

    /// Returns the services and the targets that may have the address of `server`.
    pub(crate) fn with_address(&self, server: &Server) -> impl Iterator<Item = Uuid> + use<'_> {
        let key = server.key();
        self.0
            .servers
            .range((key, Uuid::nil())..=(key, Uuid::max()))
            .map(|(_, id)| *id)
    }

    pub(crate) fn rerouting_plugins(&self) -> impl Iterator<Item = &Plugin> {
        self.0.rerouting.iter().filter_map(|id| self.plugin(*id))
    }

    /// Returns whether any plugin instance is limited to a consumer or a group. Limits on traffic do not count.
    pub fn has_client_plugins(&self) -> bool {
        self.0.client_plugins > 0
    }

    /// Returns whether any route is attached to a listener entity.
    pub fn has_attached_routes(&self) -> bool {
        self.0.attached_routes > 0
    }

    pub fn targets_of(&self, upstream: Uuid) -> impl Iterator<Item = (Uuid, &TargetRecord)> {
        let ids = self
            .0
            .targets
            .range((upstream, Uuid::nil())..=(upstream, Uuid::max()));
        ids.filter_map(|(_, id)| Some((*id, self.target(*id)?)))
    }

    /// Returns the plugin instances that run for a request, keyed by plugin name. `groups` holds the consumer's groups,
    /// sorted by group name.
    pub fn plugins_of(&self, request: Scope, groups: &[Uuid], traffic: Traffic) -> BTreeMap<&str, &Plugin> {
        let mut chosen = BTreeMap::new();
        let exemptions = self.exemptions(request);
        let runs =
            |plugin: &&Plugin| plugin.runs_for(traffic) && !plugin.scope.is_waived(&plugin.name, exemptions);
        for scope in request.preferred(groups) {
            for plugin in self.plugins_in(scope).filter(runs) {
                chosen.entry(plugin.name.as_str()).or_insert(plugin);
            }
        }
        chosen
    }

    /// Returns the names of the plugins from which the route of a request is exempt.
    pub fn exemptions(&self, request: Scope) -> &[String] {
        let route = request.route.and_then(|id| self.route(id));
        route.map(|route| route.exempt_from()).unwrap_or_default()
    }

    /// Returns the instances of a plugin that an exemption keeps from the requests of this route and service, including
    /// disabled instances and those of consumers and groups.
    pub fn waivable<'m>(&'m self, request: Scope, plugin: &'m str) -> impl Iterator<Item = &'m Plugin> {
        let scopes = Scope::of(None, request.service).preferred(&[]).into_iter();
        scopes
            .flat_map(|scope| self.plugins_of_any_client(scope))
            .filter(move |instance| instance.name == plugin)
    }

    /// Returns the plugin instances with exactly this scope, including disabled instances.
    pub fn plugins_in(&self, scope: Scope) -> impl Iterator<Item = &Plugin> {
        self.plugins_from(scope)
            .take_while(move |plugin| plugin.scope == scope)
    }

    /// Returns the plugin instances with this scope's route and service, whatever their consumer or group. Instances
    /// for all clients come first, followed by those for single consumers and groups.
    pub fn plugins_of_any_client(&self, scope: Scope) -> impl Iterator<Item = &Plugin> {
        self.plugins_from(scope)
            .take_while(move |plugin| Scope::of(plugin.scope.route, plugin.scope.service) == scope)
    }

    /// Returns the plugin instances that are scoped to this route, including disabled instances.
    pub fn plugins_on_route(&self, route: Uuid) -> impl Iterator<Item = &Plugin> {
        self.plugins_from(Scope::of(Some(route), None))
            .take_while(move |plugin| plugin.scope.route == Some(route))
    }

    /// Iterates over the plugin instances sorted by route, service, consumer and group, starting at `scope`.
    pub fn plugins_from(&self, scope: Scope) -> impl Iterator<Item = &Plugin> {
        let from = self.0.plugins.range(ScopeStart(scope)..);
        from.map(|instance| &*instance.0)
    }

    fn linked_to(&self, link: Link) -> impl Iterator<Item = Subject> {
        let from = self.0.referrers.range((link, Kind::default(), Uuid::nil())..);
        from.take_while(move |(target, ..)| *target == link)
            .map(|(_, kind, id)| (kind.name(), *id))
    }

    fn table(&self, entity: &str) -> Option<&OrdMap<Uuid, Arc<Entry>>> {
        Some(&self.0.entries[ENTITIES.iter().position(|known| *known == entity)?])
    }

    fn entries<'m>(&'m self, entity: &str) -> impl Iterator<Item = (&'m Uuid, &'m Arc<Entry>)> + use<'m> {
        self.table(entity).into_iter().flatten()
    }

    fn entry(&self, (entity, id): Subject) -> Option<&Entry> {
        self.table(entity)?.get(&id).map(Arc::as_ref)
    }
}

impl Tables {
    /// Adds an entity's keys to all indexes if `is_in` is set, and otherwise removes them.
    fn index(&mut self, subject: Subject, entry: &Entry, is_in: bool) {
        fn set<K: Ord + Clone>(index: &mut OrdSet<K>, key: K, is_in: bool) {
            _ = if is_in {
                index.insert(key)
            } else {
                index.remove(&key)
            };
        }
        let count = |number: &mut usize, counts: bool| match is_in {
            true => *number += usize::from(counts),
            false => *number -= usize::from(counts),
        };
        let (kind, id) = (Kind::of(subject.0), subject.1);
        if let Some(name) = entry.name() {
            set(&mut self.names, (Link::to_name(name, kind), id), is_in);
        }
        for link in entry.links(subject.0) {
            set(&mut self.referrers, (link, kind, id), is_in);
        }
        match &entry.kept {
            Kept::Plugin(plugin) => {
                set(&mut self.plugins, ByScope(Arc::clone(plugin)), is_in);
                if plugin.chooses_servers() {
                    set(&mut self.rerouting, id, is_in);
                }
                count(
                    &mut self.client_plugins,
                    !plugin.scope.is_for_all() && plugin.effect != Effect::Limits,
                );
            }
            Kept::Target(target) => {
                set(&mut self.targets, (target.upstream.id, id), is_in);
                set(
                    &mut self.servers,
                    (Server::of_target(&target.target).key(), id),
                    is_in,
                );
            }
            Kept::Service(service) => {
                set(
                    &mut self.servers,
                    (Server::new(&service.host, service.port).key(), id),
                    is_in,
                );
            }
            Kept::Route(route) => {
                self.places.set(id, route, is_in);
                count(&mut self.attached_routes, route.listeners.is_some());
            }
            Kept::Upstream(_) | Kept::Listener(_) | Kept::Other => {}
        }
    }
}
