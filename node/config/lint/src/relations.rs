//! Lint checks that involve several entities: routes that shadow other routes, references to missing entities, and
//! plugins that cannot work.

use crate::{
    counted_path,
    overlap::{competing_routes, lacks_route, siblings, within},
    partial::partly_hidden,
    plugins::{PluginCheck, chain, may_name_caller, protections},
    route::{Parsed, lists_options, stream_key},
    values::{has_health_checks, linted, of_entity},
    warning::{Warning, label, route_label},
};
use std::{
    cell::OnceCell,
    collections::{BTreeSet, HashMap},
    rc::Rc,
};
use troop_entities::Typed;
use troop_model::{Model, Plugin, Route, Subject, Traffic};
use troop_schema::{Code, Effect, InstanceLint, Meaning, Property, Record, Registry};
use uuid::Uuid;

/// The entity types that are linted as part of a configuration model.
pub const CHECKED: [&str; 6] = [
    "services",
    "routes",
    "plugins",
    "upstreams",
    "targets",
    "listeners",
];

/// The maximum number of parsed routes that are cached. Each takes a few KiB.
const PARSED_MAX: usize = 1_024;
/// The maximum number of routes of the same service that are checked for losing a host to a newly written route. The
/// response to the write waits for this check.
const SIBLINGS_MAX: usize = 32;

const NO_PREFLIGHT: &str =
    "does not get the preflight requests of browsers, because the `methods` of its route lack OPTIONS";

/// A callback that returns whether an entity of the given type has the given name or id.
type Exists<'a> = &'a dyn Fn(&'static str, &str) -> bool;

/// One lint finding, as its warning code, the affected field and the message.
type Finding = (Code, &'static str, String);

/// The state of one lint pass over some or all entities of a model.
pub(crate) struct Check<'a> {
    model: &'a Model,
    registry: &'a Registry,
    exists: Exists<'a>,
    plugins: PluginCheck<'a>,
    parsed: HashMap<Uuid, Rc<Parsed>>,
    /// The active stream routes, grouped by their matching conditions.
    streams: OnceCell<HashMap<Box<str>, Vec<Uuid>>>,
}

/// The routes that take the requests of another route's path or rule.
#[derive(Default)]
struct Shadowing {
    winners: BTreeSet<Uuid>,
    /// Whether some of the requests match routes of equal priority, so that the winner depends on route ids or creation
    /// times.
    is_tie: bool,
}

impl<'a> Check<'a> {
    pub(crate) fn new(model: &'a Model, registry: &'a Registry, exists: Exists<'a>) -> Self {
        Check {
            model,
            registry,
            exists,
            plugins: PluginCheck::new(model),
            parsed: HashMap::new(),
            streams: OnceCell::new(),
        }
    }

    pub(crate) fn all(&mut self) -> Vec<Warning> {
        let model = self.model;
        let subjects = CHECKED
            .into_iter()
            .flat_map(|entity| model.ids(entity).map(move |id| (entity, id)));
        let subjects = BTreeSet::from_iter(subjects).into_iter();
        subjects.flat_map(|subject| self.one(subject)).collect()
    }

    /// Returns the warnings about an entity that was written, and about what that entity does to others.
    pub(crate) fn around(&mut self, subject: Subject) -> Vec<Warning> {
        let (model, (entity, id)) = (self.model, subject);
        let mut found = self.one(subject);
        if entity == "routes"
            && let Some(route) = model.route(id)
        {
            let siblings = route
                .service
                .into_iter()
                .flat_map(|service| model.routes_of(service));
            for other in within(model, route)
                .into_iter()
                .chain(siblings.take(SIBLINGS_MAX))
                .filter(|other| *other != id)
            {
                let hidden = self.hidden(other, &[id]);
                if hidden.is_empty() {
                    let warning = self.partly_hidden(other, |route| competing_routes(model, other, route));
                    found.extend(warning.filter(|warning| warning.causes == [id]));
                }
                found.extend(hidden);
            }
            for plugin in model.plugins_on_route(id).filter(|plugin| plugin.enabled) {
                found.extend(self.one(("plugins", plugin.id)));
            }
            found.extend(self.wider_limits(id, route));
        } else if entity == "plugins"
            && let Some(plugin) = model.plugin(id).filter(|instance| {
                instance.enabled && instance.effect.protects() && instance.scope.is_for_all()
            })
        {
            let service = plugin.scope.service.filter(|_| plugin.scope.route.is_none());
            let of_service = service.into_iter().flat_map(|service| model.routes_of(service));
            for route in plugin.scope.route.into_iter().chain(of_service.take(PARSED_MAX)) {
                let of_route = self.shadows(route).into_iter();
                found.extend(of_route.filter(|warning| {
                    matches!(warning.code, Code::HiddenProtection | Code::PartialProtection)
                }));
            }
        } else if entity == "upstreams" {
            let first = model.targets_of(id).find(|(_, target)| target.failover);
            found.extend(first.and_then(|(target, _)| about_target(model, target)));
        }
        found
    }

    pub(crate) fn one(&mut self, subject: Subject) -> Vec<Warning> {
        let (model, (entity, id)) = (self.model, subject);
        let typed = model.typed(subject);
        let name = typed.as_ref().map_or(model.name(subject), Typed::name);
        let tree = model.json_with_vault(subject);
        let tree: Option<Record> = tree.and_then(|json| serde_json::from_slice(json).ok());
        let (mut found, lint) = of_entity(self.registry, subject, name, typed.as_ref(), tree.as_ref());
        let mut about = Vec::new();
        if entity == "routes"
            && let Some(route) = model.route(id)
        {
            found.extend(self.shadows(id));
            if let Some(duplicate_stream_route) = self.duplicate_stream_route(id, route) {
                let loss = Shadowing {
                    winners: BTreeSet::from([duplicate_stream_route]),
                    is_tie: true,
                };
                found.push(loss.warning(model, id, route, ""));
            }
            about = about_route(model, id, route);
            about.extend(about_exemptions(model, self.registry, id, route));
        } else if entity == "plugins"
            && let Some(plugin) = model.plugin(id).filter(|plugin| plugin.enabled)
        {
            about = self.about_plugin(plugin, lint);
        } else if entity == "targets" {
            found.extend(about_target(model, id));
        }
        let mut warn = |code, field: &str, message: &str| {
            found.push(Warning::new(code, subject, &label(subject, name), field, message))
        };
        for name in model.loose_references(subject) {
            if !(self.exists)(name.entity, &name.name) {
                let message = format!("names '{}', which is not among the {}", name.name, name.entity);
                warn(Code::MissingEntity, &name.field, &message);
            } else if name.entity == "listeners" && is_wrong_listener(model, id, &name.name) {
                let message = "names a listener that serves none of the route's `protocols`";
                warn(Code::NoEffect, &name.field, message);
            }
        }
        for (code, field, message) in about {
            warn(code, field, &message);
        }
        found
    }

    /// Warns if this route brings additional paths under a service-wide or global rate limit that counts by one
    /// specific path.
    fn wider_limits(&self, id: Uuid, route: &Route) -> Vec<Warning> {
        let model = self.model;
        let services = model.services_of(route).into_iter();
        let plugins = services.flat_map(|service| chain(model, id, route, service).into_values());
        let limits =
            plugins.filter(|instance| instance.effect == Effect::Limits && instance.scope.route.is_none());
        let about = |plugin: &Plugin| {
            let subject = ("plugins", plugin.id);
            let path = linted(*plugin.descriptor, plugin).counted_path?;
            let label = label(subject, Some(&plugin.name));
            counted_path::has_other_paths(route, &path).then(|| {
                Warning::new(
                    Code::OtherPaths,
                    subject,
                    &label,
                    "config.path",
                    counted_path::MESSAGE,
                )
            })
        };
        limits.filter_map(about).collect()
    }

    fn about_plugin(&self, plugin: &Plugin, lint: InstanceLint) -> Vec<Finding> {
        let model = self.model;
        let needs_preflight = plugin.descriptor.paths(Meaning::Origins).next().is_some();
        let about = self.plugins.about(plugin, &lint).or_else(|| {
            let route = plugin.scope.route.filter(|_| needs_preflight)?;
            lacks_preflight(model, route).then_some((Code::CorsPreflight, NO_PREFLIGHT))
        });
        let mut found = Vec::from_iter(about.map(|(code, message)| (code, "", message.to_owned())));
        if lint
            .redirect_uris
            .iter()
            .filter_map(|uri| path_of(uri))
            .any(|path| lacks_route(model, path))
        {
            let message = "has a path that no route matches, so browsers cannot finish a login here";
            found.push((Code::MissingEntity, "config.redirect_uri", message.to_owned()));
        }
        if lint
            .counted_path
            .is_some_and(|path| counted_path::meets_other_paths(model, plugin, &path))
        {
            found.push((Code::OtherPaths, "config.path", counted_path::MESSAGE.to_owned()));
        }
        found
    }

    /// Returns the warnings about requests of this route that other routes take.
    fn shadows(&mut self, id: Uuid) -> Vec<Warning> {
        let model = self.model;
        let competing_routes = model.route(id).map(|route| competing_routes(model, id, route));
        let competing_routes = competing_routes.unwrap_or_default();
        let mut found = self.hidden(id, &competing_routes);
        if found.is_empty() {
            found.extend(self.partly_hidden(id, |_| competing_routes));
        }
        found
    }

    /// Returns another stream route that has exactly the same matching conditions as this route, if there is one.
    fn duplicate_stream_route(&self, id: Uuid, route: &Route) -> Option<Uuid> {
        let is_stream = |route: &Route| route.traffic() == Traffic::Stream && self.model.is_served(route);
        let streams = is_stream(route).then(|| {
            self.streams.get_or_init(|| {
                let mut streams = HashMap::<_, Vec<Uuid>>::new();
                for (id, route) in self.model.routes().filter(|(_, route)| is_stream(route)) {
                    streams.entry(stream_key(route)).or_default().push(id);
                }
                streams
            })
        })?;
        streams
            .get(&stream_key(route))?
            .iter()
            .copied()
            .find(|other| *other != id)
    }

    /// Warns if the routes in `competing_routes` shadow route `id`. There is one warning if they take all its requests, and
    /// otherwise one warning per shadowed path or rule.
    fn hidden(&mut self, id: Uuid, competing_routes: &[Uuid]) -> Vec<Warning> {
        if competing_routes.is_empty() {
            return Vec::new();
        }
        let model = self.model;
        let (Some(route), Some(this_route)) = (model.route(id), self.parse(id)) else {
            return Vec::new();
        };
        let competing_routes = competing_routes
            .iter()
            .filter_map(|other| Some((*other, self.parse(*other)?)));
        let competing_routes: Vec<_> = competing_routes
            .filter(|(_, competitor)| competitor.admits(&this_route))
            .collect();
        let losses: Vec<_> = (0..this_route.parts.len())
            .filter_map(|at| Some((at, loss(&this_route, at, &competing_routes)?)))
            .collect();
        if losses.len() < this_route.parts.len() {
            let field = if route.r#match.is_some() {
                "match.rules"
            } else {
                "paths"
            };
            let warning =
                |(at, loss): (usize, Shadowing)| loss.warning(model, id, route, &format!("{field}.{at}"));
            return losses.into_iter().map(warning).collect();
        }
        let whole = Shadowing {
            is_tie: losses.iter().any(|(_, loss)| loss.is_tie),
            winners: losses.into_iter().flat_map(|(_, loss)| loss.winners).collect(),
        };
        vec![whole.warning(model, id, route, "")]
    }

    /// `competing_routes` is called only if the route has a protection.
    fn partly_hidden(
        &mut self,
        id: Uuid,
        competing_routes: impl FnOnce(&Route) -> Vec<Uuid>,
    ) -> Option<Warning> {
        let model = self.model;
        let route = model.route(id)?;
        protections(model, id, route).first()?;
        let ids: BTreeSet<Uuid> = [id]
            .into_iter()
            .chain(competing_routes(route))
            .chain(siblings(model, route))
            .collect();
        if ids.len() == 1 {
            return None;
        }
        let this_route = self.parse(id)?;
        let routes = ids
            .into_iter()
            .filter_map(|other| Some((other, self.parse(other)?)));
        let routes: Vec<_> = routes.filter(|(_, other)| other.admits(&this_route)).collect();
        partly_hidden(model, id, &this_route, &routes)
    }

    /// Returns the parsed form of a route, from the cache if possible. Returns `None` for a route that is not in the
    /// HTTP router.
    fn parse(&mut self, id: Uuid) -> Option<Rc<Parsed>> {
        if let Some(parsed) = self.parsed.get(&id) {
            return Some(Rc::clone(parsed));
        }
        let route = self.model.route(id).filter(|route| self.model.is_served(route))?;
        let parsed = Rc::new(Parsed::of(&route.record, self.registry.flavor())?);
        if self.parsed.len() == PARSED_MAX {
            self.parsed.clear();
        }
        self.parsed.insert(id, Rc::clone(&parsed));
        Some(parsed)
    }
}

/// Returns the routes that shadow the path or rule at index `at`, or `None` if it still gets requests for some host or
/// method.
fn loss(this_route: &Parsed, at: usize, competing_routes: &[(Uuid, Rc<Parsed>)]) -> Option<Shadowing> {
    let mut methods: Vec<Option<&str>> = this_route.methods(at).into_iter().map(Some).collect();
    methods.resize(methods.len().max(1), None);
    let mut loss = Shadowing::default();
    for part in &this_route.parts[at] {
        for method in &methods {
            let takers = competing_routes
                .iter()
                .filter_map(|(id, competitor)| Some((competitor.takes(this_route, part, *method)?, *id)));
            let (order, winner) = takers.max()?;
            loss.winners.insert(winner);
            loss.is_tie |= order.is_eq();
        }
    }
    Some(loss)
}

impl Shadowing {
    fn warning(self, model: &Model, id: Uuid, route: &Route, field: &str) -> Warning {
        let winners: Vec<&Route> = self.winners.iter().filter_map(|id| model.route(*id)).collect();
        let names: Vec<String> = self.winners.iter().map(|id| route_label(model, *id)).collect();
        let names = names.join(" or ");
        let (mut code, mut message) = match self.is_tie {
            true => (
                Code::DuplicateRoute,
                format!(
                    "may get no request: the route {names} matches them with the same rank, so ids or age decide"
                ),
            ),
            false => (
                Code::HiddenRoute,
                format!("gets no request: the route {names} matches them and is tried first"),
            ),
        };
        if route.r#match.is_some() && winners.iter().all(|winner| winner.r#match.is_none()) {
            message.push_str(", because it has no `match`");
        }
        let is_left = winners
            .iter()
            .any(|winner| winner.backends().is_empty() && winner.service != route.service);
        let lost = protections(model, id, route)
            .into_iter()
            .filter(|plugin| plugin.scope.route.is_some() || is_left);
        let lost: BTreeSet<&str> = lost.map(|plugin| plugin.name.as_str()).collect();
        if !lost.is_empty() {
            code = Code::HiddenProtection;
            message = format!(
                "{message}; requests that go there skip this route's {}",
                Vec::from_iter(lost).join(", ")
            );
        }
        Warning {
            causes: self.winners.into_iter().collect(),
            ..Warning::new(code, ("routes", id), &route_label(model, id), field, &message)
        }
    }
}

fn about_target(model: &Model, id: Uuid) -> Option<Warning> {
    let upstream = model.upstream(model.target(id).filter(|target| target.failover)?.upstream.id)?;
    let message = "does not take over from targets that fail, because its upstream has no health checks";
    (!has_health_checks(upstream)).then(|| {
        Warning::new(
            Code::NeverUnhealthy,
            ("targets", id),
            &id.to_string(),
            "failover",
            message,
        )
    })
}

fn about_route(model: &Model, id: Uuid, route: &Route) -> Vec<Finding> {
    let mut found = Vec::new();
    let origins = route
        .filters
        .as_ref()
        .and_then(|filters| filters.cors.as_ref()?.origins.as_ref());
    if origins.is_some_and(|origins| !origins.is_empty()) && lacks_preflight(model, id) {
        found.push((Code::CorsPreflight, "filters.cors", NO_PREFLIGHT.to_owned()));
    }
    let (mut open, mut protected) = (None, None);
    for name in route
        .backends()
        .iter()
        .filter(|backend| backend.weight > 0)
        .map(|backend| backend.service.as_deref())
    {
        let Some(service) = model.backend_service(route, name) else {
            continue;
        };
        let chain = chain(model, id, route, Some(service));
        if chain
            .values()
            .any(|plugin| plugin.effect == Effect::Authenticates)
        {
            protected = name;
        } else if !chain.into_values().any(may_name_caller) {
            open = name;
        }
    }
    if let (Some(open), Some(protected)) = (open, protected) {
        let message =
            format!("authenticate the requests that go to {protected}, but not those that go to {open}");
        found.push((Code::OpenBackend, "backends", message));
    }
    found
}

/// Warns of exemptions from unknown plugins, and of those that leave a plugin without the caller that it needs.
fn about_exemptions(model: &Model, registry: &Registry, id: Uuid, route: &Route) -> Vec<Finding> {
    let names = route.exempt_from();
    let unknown = names.iter().filter(|name| registry.plugin(name).is_none());
    let mut found = Vec::from_iter(unknown.map(|name| {
        let message = format!("names '{name}', which is not among the plugins");
        (Code::MissingEntity, "exempt_from", message)
    }));
    if names
        .iter()
        .any(|name| model.descriptors().get(name).has(Property::NamesCaller))
    {
        let stranded = model.services_of(route).into_iter().find_map(|service| {
            let chain = chain(model, id, route, service);
            let in_need = chain
                .values()
                .find(|plugin| plugin.descriptor.has(Property::NeedsCaller))?;
            (!chain.values().copied().any(may_name_caller)).then_some(*in_need)
        });
        found.extend(stranded.map(|plugin| {
            let message = format!(
                "leaves no plugin that says who is calling, so {} refuses every request",
                plugin.name
            );
            (Code::NoAuthentication, "exempt_from", message)
        }));
    }
    found
}

fn lacks_preflight(model: &Model, id: Uuid) -> bool {
    let lists = |id: Uuid| lists_options(model.route(id)?);
    let is_taken = |route: &Route| {
        competing_routes(model, id, route)
            .into_iter()
            .any(|other| lists(other) == Some(true))
    };
    lists(id) == Some(false) && !model.route(id).is_some_and(is_taken)
}

/// Returns whether the listener `name` exists and serves a different kind of traffic than the route. Differences within
/// TCP or within HTTP do not count, because they may be intended: an `https` route on an `http` listener redirects.
fn is_wrong_listener(model: &Model, route: Uuid, name: &str) -> bool {
    let family = |protocol: &str| (Traffic::of(protocol) == Traffic::Stream, protocol == "udp");
    let listener = model.find("listeners", name).and_then(|id| model.listener(id));
    listener.zip(model.route(route)).is_some_and(|(listener, route)| {
        route
            .protocols
            .iter()
            .all(|route_protocol| family(route_protocol) != family(&listener.protocol))
    })
}

/// Returns the path of an HTTP or HTTPS URI, or `None` if the path would need normalization.
fn path_of(uri: &str) -> Option<&str> {
    let (scheme, rest) = uri.split(['?', '#']).next()?.split_once("://")?;
    let path = rest.find('/').map_or("/", |at| &rest[at..]);
    let is_normal = ["%", "//", "/."].into_iter().all(|sign| !path.contains(sign));
    (matches!(scheme, "http" | "https") && is_normal).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that `text` gives the warning `code`, and gives none once `wrong` is replaced with `right`. Each line of
    /// `text` is an entity whose id is its line number, and `ID` stands for the id of the first entity.
    #[track_caller]
    fn check(text: &str, code: Code, wrong: &str, right: &str) {
        let (registry, mut model) = (Registry::new(Vec::new()).unwrap(), Model::default());
        let first = Uuid::from_u128(1).to_string();
        for (text, expected) in [
            (text.to_owned(), vec![code]),
            (text.replace(wrong, right), Vec::new()),
        ] {
            for (id, line) in (1..).zip(text.replace("ID", &first).lines()) {
                let (entity, record) = line.trim().split_once(' ').unwrap();
                model.apply(entity, Uuid::from_u128(id), Some(record.as_bytes()), 1);
            }
            let found = Check::new(&model, &registry, &|_, _| true).all();
            let mut codes: Vec<_> = found.iter().map(|one| one.code).collect();
            codes.dedup();
            assert_eq!(codes, expected, "{text}");
        }
    }

    #[test]
    fn what_lacks_its_counterpart_is_named_until_it_is_corrected() {
        let text = r#"upstreams {"name": "u"}
            targets {"failover": true, "upstream": {"id": "ID"}}"#;
        let checks =
            r#""u", "ejection_time": 9, "healthchecks": {"passive": {"unhealthy": {"timeouts": 1}}}"#;
        check(text, Code::NeverUnhealthy, r#""u""#, checks);
        let text = r#"listeners {"name": "l", "protocol": "tcp"}
            routes {"protocols": ["https"], "listeners": ["l"]}"#;
        check(text, Code::NoEffect, "tcp", "http");
    }

    #[test]
    fn traps_of_matching_are_named_until_they_are_corrected() {
        let text = r#"routes {"paths": ["~/a"], "headers": {"a": ["b"]}, "regex_priority": 2}"#;
        check(text, Code::RegexPriority, "2", "8");
        let text = r#"routes {"expression": "a || b && c"}"#;
        for right in ["(a || b)", r#"a == \"||\""#, r##"a ~ r#\"\"|\"#"##] {
            check(text, Code::MixedOperators, "a || b", right);
        }
        let text = r#"routes {"expression": "http.path =^ \".png\"", "strip_path": true}"#;
        check(text, Code::StrippedPath, "true", "false");
        check(text, Code::StrippedPath, "=^", "^=");
    }
}
