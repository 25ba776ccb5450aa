//! The entities of one revision with their indexes, and the look-ups in them.
//!
//! Every index is a set whose keys end with the id of their entity. So two entities may hold one name for a moment, and
//! the result does not depend on the order of the changes.

use crate::{
    entities::{Listener, Plugin, Route, Service, Target, Typed},
    protocols::Traffic,
    references::{Link, Reference, Subject, references},
};
use imbl::{OrdMap, OrdSet};
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc};
use troop_schema::{Descriptors, Scope};
use uuid::Uuid;

/// The collections that are in a model.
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

/// The model keeps no record of these entities, because no reader needs them and they are large or secret.
const WITHOUT_RECORD: [&str; 3] = ["certificates", "ca_certificates", "vaults"];

#[derive(Clone, Default)]
pub struct Model(Arc<Tables>);

#[derive(Clone, Default)]
struct Tables {
    descriptors: Descriptors,
    /// One map for each collection, in the order of [`ENTITIES`].
    entries: [OrdMap<Uuid, Arc<Entry>>; ENTITIES.len()],
    names: OrdSet<(Link, Uuid)>,
    /// Pairs of a name or id, and an entity that refers to it.
    referrers: OrdSet<(Link, Subject)>,
    plugins: OrdSet<(Scope, Uuid)>,
    /// Pairs of an upstream and one of its targets.
    targets: OrdSet<(Uuid, Uuid)>,
    /// The path, the host and the id of the route, for each of [`Route::prefixes`].
    paths: OrdSet<(Arc<str>, Arc<str>, Uuid)>,
}

struct Entry {
    typed: Typed,
    name: Option<Arc<str>>,
    links: Box<[Link]>,
    /// The record as JSON text. A tree of values would take eight times the memory.
    json: Box<[u8]>,
    modified: u64,
}

macro_rules! typed {
    ($($entity:literal $kind:ident $one:ident $all:ident,)*) => {$(
        pub fn $one(&self, id: Uuid) -> Option<&$kind> {
            match &self.entry(($entity, id))?.typed {
                Typed::$kind(typed) => Some(typed),
                _ => None,
            }
        }

        pub fn $all(&self) -> impl Iterator<Item = (Uuid, &$kind)> {
            self.entries($entity).filter_map(|(id, entry)| match &entry.typed {
                Typed::$kind(typed) => Some((*id, typed)),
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

    /// Applies a record that was written in the revision `modified`, or with `None` deleted. Other collections than
    /// [`ENTITIES`] are ignored, and a record that is not JSON counts as deleted.
    pub fn apply(&mut self, entity: &str, id: Uuid, written: Option<&[u8]>, modified: u64) {
        let written = written.filter(|_| ENTITIES.contains(&entity));
        let record = written.and_then(|json| serde_json::from_slice(json).ok());
        self.apply_parsed(entity, id, written.zip(record.as_ref()), modified);
    }

    /// Like [`Model::apply`], for a caller that needs the parsed record too.
    pub fn apply_parsed(&mut self, entity: &str, id: Uuid, written: Option<(&[u8], &Value)>, modified: u64) {
        let Some(table) = ENTITIES.iter().position(|own| *own == entity) else {
            return;
        };
        let (tables, entity) = (Arc::make_mut(&mut self.0), ENTITIES[table]);
        if let Some(old) = tables.entries[table].remove(&id) {
            tables.index((entity, id), &old, false);
        }
        let Some((json, record)) = written else {
            return;
        };
        let name = record[if entity == "vaults" { "prefix" } else { "name" }].as_str();
        let plugin = tables.descriptors.get(name.unwrap_or_default());
        let references = references(entity, record, plugin).into_iter();
        let entry = Entry {
            typed: Typed::read(entity, id, record, plugin),
            name: name.filter(|_| entity != "plugins").map(Arc::from),
            links: references
                .map(|reference| Link::to(reference.entity, &reference.name))
                .collect(),
            json: if WITHOUT_RECORD.contains(&entity) {
                Box::default()
            } else {
                json.into()
            },
            modified,
        };
        tables.index((entity, id), &entry, true);
        tables.entries[table].insert(id, Arc::new(entry));
    }

    /// The model after a change that is not committed. Each item is an entity, an id, and the record or `None`.
    pub fn with<'c>(&self, change: impl IntoIterator<Item = (&'c str, Uuid, Option<&'c [u8]>)>) -> Model {
        let mut changed = self.clone();
        for (entity, id, written) in change {
            changed.apply(entity, id, written, u64::MAX);
        }
        changed
    }

    /// Whether one of the two models is an unchanged copy of the other.
    pub fn is_same(&self, other: &Model) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    typed! {
        "routes" Route route routes,
        "services" Service service services,
        "plugins" Plugin plugin plugins,
        "targets" Target target targets,
        "listeners" Listener listener listeners,
    }

    pub fn ids(&self, entity: &str) -> impl Iterator<Item = Uuid> {
        self.entries(entity).map(|(id, _)| *id)
    }

    /// Parses the whole record of an entity. Returns null if the model does not have the record.
    pub fn record(&self, subject: Subject) -> Value {
        let parsed = self
            .json(subject)
            .and_then(|json| serde_json::from_slice(json).ok());
        parsed.unwrap_or_default()
    }

    /// The record of an entity as it was written.
    pub fn json(&self, subject: Subject) -> Option<&[u8]> {
        Some(&self.entry(subject)?.json)
    }

    /// The revision of the entity's last change; `None` if the entity does not exist.
    pub fn modified(&self, subject: Subject) -> Option<u64> {
        Some(self.entry(subject)?.modified)
    }

    /// The name by which other entities can refer to this entity.
    pub fn name(&self, subject: Subject) -> Option<&str> {
        self.entry(subject)?.name.as_deref()
    }

    /// The entity with this name or id.
    pub fn find(&self, entity: &'static str, name: &str) -> Option<Uuid> {
        match Link::to(entity, name) {
            Link::Id(id, _) => self.entry((entity, id)).map(|_| id),
            name => self
                .0
                .names
                .range((name.clone(), Uuid::nil())..=(name, Uuid::max()))
                .next()
                .map(|(_, id)| *id),
        }
    }

    /// What an entity refers to. The caller passes its [`Model::record`], so that it is parsed only once.
    pub fn references(&self, subject: Subject, record: &Value) -> Vec<Reference> {
        let plugin = self.plugin(subject.1).map(|plugin| plugin.descriptor);
        references(subject.0, record, plugin.unwrap_or_default())
    }

    /// The entities that refer to this name or id, whether an entity has it or not.
    pub fn referrers(&self, entity: &'static str, name: &str) -> Vec<Subject> {
        self.linked_to(Link::to(entity, name)).collect()
    }

    /// The entities that refer to this one, by its id or by its name.
    pub fn referrers_of(&self, subject: Subject) -> impl Iterator<Item = Subject> {
        let name = self.entry(subject).and_then(|entry| entry.name.clone());
        let links = name.map(|name| Link::Name(name, subject.0)).into_iter();
        links
            .chain([Link::Id(subject.1, subject.0)])
            .flat_map(|link| self.linked_to(link))
    }

    /// The services that get requests of a route. `None` stands for the requests that go to no service.
    pub fn services_of(&self, route: &Route) -> Vec<Option<Uuid>> {
        let backends = route.backends.iter().filter(|backend| backend.weight > 0);
        let mut services: Vec<_> = backends
            .map(|own| self.backend_service(route, own.service.as_deref()))
            .collect();
        services.extend(services.is_empty().then_some(route.service));
        services
    }

    /// The services that a route names, also those that get no requests now or do not exist. `None` stands for a name
    /// that no service has, and for a route without a service.
    pub fn named_services(&self, route: &Route) -> Vec<Option<Uuid>> {
        let id = |name: &str| match Link::to("services", name) {
            Link::Id(id, _) => Some(id),
            Link::Name(..) => self.find("services", name),
        };
        let names = route.backends.iter().filter_map(|own| own.service.as_deref());
        let mut services: Vec<_> = names.map(id).collect();
        services.extend(services.is_empty().then_some(route.service));
        services
    }

    /// The service that a backend of the route names, if it can take the traffic of the route.
    pub fn backend_service(&self, route: &Route, name: Option<&str>) -> Option<Uuid> {
        let id = self.find("services", name?)?;
        let service = self.service(id)?;
        let fits = (service.traffic() == Traffic::Stream) == (route.traffic() == Traffic::Stream);
        (service.enabled && fits).then_some(id)
    }

    /// The routes that have this service, also among their backends. A route may be listed twice.
    pub fn routes_of(&self, service: Uuid) -> impl Iterator<Item = Uuid> {
        let is_it = move |name: &str| self.find("services", name) == Some(service);
        let forwards = move |route: &Route| {
            route.service == Some(service)
                || route
                    .backends
                    .iter()
                    .filter_map(|own| own.service.as_deref())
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

    /// The [`Route::prefixes`] of all routes with their ids, sorted by path and host, and beginning at this path and
    /// host.
    pub fn routes_from<'m>(
        &'m self,
        path: &str,
        host: &str,
    ) -> impl Iterator<Item = (&'m str, &'m str, Uuid)> + use<'m> {
        let from = self
            .0
            .paths
            .range((Arc::<str>::from(path), Arc::<str>::from(host), Uuid::nil())..);
        from.map(|(path, host, id)| (&**path, &**host, *id))
    }

    pub fn targets_of(&self, upstream: Uuid) -> impl Iterator<Item = (Uuid, &Target)> {
        let ids = self
            .0
            .targets
            .range((upstream, Uuid::nil())..=(upstream, Uuid::max()));
        ids.filter_map(|(_, id)| Some((*id, self.target(*id)?)))
    }

    /// The instance of each plugin that runs for a request, by the name of the plugin. `groups` are those of its
    /// consumer, in the order of their names.
    pub fn plugins_of(&self, request: Scope, groups: &[Uuid], traffic: Traffic) -> BTreeMap<&str, &Plugin> {
        let mut chosen = BTreeMap::new();
        for scope in request.preferred(groups) {
            for plugin in self.plugins_in(scope).filter(|plugin| plugin.runs_for(traffic)) {
                chosen.entry(plugin.name.as_str()).or_insert(plugin);
            }
        }
        chosen
    }

    /// The instances with exactly this scope, also disabled ones.
    pub fn plugins_in(&self, scope: Scope) -> impl Iterator<Item = &Plugin> {
        self.plugins_from(scope)
            .take_while(move |plugin| plugin.scope == scope)
    }

    /// The instances with the route and the service of this scope. Those for all clients come first, then those for
    /// single consumers and groups.
    pub fn plugins_of_any_client(&self, scope: Scope) -> impl Iterator<Item = &Plugin> {
        self.plugins_from(scope)
            .take_while(move |own| Scope::of(own.scope.route, own.scope.service) == scope)
    }

    /// The instances that are limited to this route, also disabled ones.
    pub fn plugins_on_route(&self, route: Uuid) -> impl Iterator<Item = &Plugin> {
        self.plugins_from(Scope::of(Some(route), None))
            .take_while(move |own| own.scope.route == Some(route))
    }

    /// The instances from this scope on, in the order of route, service, consumer and group.
    pub fn plugins_from(&self, scope: Scope) -> impl Iterator<Item = &Plugin> {
        self.0
            .plugins
            .range((scope, Uuid::nil())..)
            .filter_map(|(_, id)| self.plugin(*id))
    }

    fn linked_to(&self, link: Link) -> impl Iterator<Item = Subject> {
        let from = self.0.referrers.range((link.clone(), ("", Uuid::nil()))..);
        from.take_while(move |(own, _)| *own == link)
            .map(|(_, referrer)| *referrer)
    }

    fn table(&self, entity: &str) -> Option<&OrdMap<Uuid, Arc<Entry>>> {
        Some(&self.0.entries[ENTITIES.iter().position(|own| *own == entity)?])
    }

    fn entries<'m>(&'m self, entity: &str) -> impl Iterator<Item = (&'m Uuid, &'m Arc<Entry>)> + use<'m> {
        self.table(entity).into_iter().flatten()
    }

    fn entry(&self, (entity, id): Subject) -> Option<&Entry> {
        self.table(entity)?.get(&id).map(Arc::as_ref)
    }
}

impl Tables {
    /// Adds the keys of an entity to all indexes, or removes them.
    fn index(&mut self, subject: Subject, entry: &Entry, is_in: bool) {
        fn set<K: Ord + Clone>(index: &mut OrdSet<K>, key: K, is_in: bool) {
            _ = if is_in {
                index.insert(key)
            } else {
                index.remove(&key)
            };
        }
        let (entity, id) = subject;
        if let Some(name) = &entry.name {
            set(&mut self.names, (Link::Name(Arc::clone(name), entity), id), is_in);
        }
        for link in &entry.links {
            set(&mut self.referrers, (link.clone(), subject), is_in);
        }
        match &entry.typed {
            Typed::Plugin(plugin) => set(&mut self.plugins, (plugin.scope, id), is_in),
            Typed::Target(target) => set(&mut self.targets, (target.upstream, id), is_in),
            Typed::Route(route) => {
                for (path, host) in route.prefixes.iter().cloned() {
                    set(&mut self.paths, (path, host, id), is_in);
                }
            }
            Typed::Service(_) | Typed::Listener(_) | Typed::Other => {}
        }
    }
}
