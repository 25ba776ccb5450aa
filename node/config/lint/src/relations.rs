//! What follows from several entities: routes that hide others, names that lead nowhere, plugins that cannot work.

use crate::{
    index::{ANY_SERVICE, GLOBAL, Index, Plugin, Route, children},
    ordering::is_in_circle,
    partial::partly_hidden,
    route::Parsed,
    warning::{Subject, Warning},
};
use serde_json::Value;
use std::{
    collections::{BTreeSet, HashMap},
    rc::Rc,
};
use troop_schema::{Code, Effect, Flavor, InstanceLint};
use uuid::Uuid;

/// A parsed route takes some KiB.
const PARSED_MAX: usize = 1_024;
/// Routes of the same service, which may lose a host to a written one. Its response waits for them.
const SIBLINGS_MAX: usize = 32;

const NO_PREFLIGHT: &str =
    "does not get the preflight requests of browsers, because the `methods` of its route lack OPTIONS";

/// Whether a collection has an entity with this name or id.
type Exists<'a> = &'a dyn Fn(&'static str, &str) -> bool;

/// One pass over some entities, or all.
pub(crate) struct Check<'a> {
    index: &'a Index,
    flavor: Flavor,
    exists: Exists<'a>,
    parsed: HashMap<Uuid, Rc<Parsed>>,
}

/// Who takes the requests of a path or rule.
#[derive(Default)]
struct Loss {
    winners: BTreeSet<Uuid>,
    /// Ids or age decide about some of them.
    is_tie: bool,
}

impl<'a> Check<'a> {
    pub(crate) fn new(index: &'a Index, flavor: Flavor, exists: Exists<'a>) -> Self {
        Check {
            index,
            flavor,
            exists,
            parsed: HashMap::new(),
        }
    }

    pub(crate) fn all(&mut self) -> Vec<Warning> {
        let mut subjects: BTreeSet<Subject> = self.index.own.keys().copied().collect();
        subjects.extend(self.index.routes.keys().map(|id| ("routes", *id)));
        subjects.extend(self.index.plugins.keys().map(|id| ("plugins", *id)));
        subjects.extend(self.index.failovers.keys().map(|id| ("targets", *id)));
        subjects
            .into_iter()
            .flat_map(|subject| self.one(subject))
            .collect()
    }

    /// About an entity that was written, and about what it does to others.
    pub(crate) fn around(&mut self, subject: Subject) -> Vec<Warning> {
        let (index, (entity, id)) = (self.index, subject);
        let mut found = self.one(subject);
        if entity == "routes"
            && let Some(route) = index.routes.get(&id)
        {
            let siblings = route
                .service
                .into_iter()
                .flat_map(|service| index.routes_of(service));
            for other in index
                .affected(route)
                .into_iter()
                .chain(siblings.take(SIBLINGS_MAX))
                .filter(|other| *other != id)
            {
                let hidden = self.hidden(other, &[id]);
                if hidden.is_empty() {
                    found.extend(self.partly_hidden(other).filter(|warning| warning.causes == [id]));
                }
                found.extend(hidden);
            }
            for plugin in index.plugin_ids(id) {
                found.extend(self.one(("plugins", plugin)));
            }
        } else if entity == "plugins"
            && let Some(plugin) = index.plugins.get(&id).filter(|plugin| plugin.protects())
        {
            for route in plugin
                .route
                .into_iter()
                .chain(index.routes_of(plugin.scope()).take(PARSED_MAX))
            {
                let of_route = self.one(("routes", route)).into_iter();
                found.extend(of_route.filter(|warning| {
                    matches!(warning.code, Code::HiddenProtection | Code::PartialProtection)
                }));
            }
        } else if entity == "upstreams" {
            let own = index.failovers.iter().filter(|(_, upstream)| **upstream == id);
            found.extend(own.min().and_then(|(target, _)| about_target(index, *target)));
        }
        found
    }

    pub(crate) fn one(&mut self, subject: Subject) -> Vec<Warning> {
        let (index, (entity, id)) = (self.index, subject);
        let mut found = index.own.get(&subject).cloned().unwrap_or_default();
        let label = if entity == "routes"
            && let Some(route) = index.routes.get(&id)
        {
            let hidden = self.hidden(id, &index.rivals(id, route));
            if hidden.is_empty() {
                found.extend(self.partly_hidden(id));
            }
            found.extend(hidden);
            if let Some(twin) = index.twin(id, route) {
                let loss = Loss {
                    winners: BTreeSet::from([twin]),
                    is_tie: true,
                };
                found.push(loss.warning(index, id, route, ""));
            }
            found.extend(about_route(index, id, route));
            route.label.clone()
        } else if entity == "plugins"
            && let Some(plugin) = index.plugins.get(&id)
        {
            let label = format!("{id} ({})", plugin.name);
            let about = about_plugin(index, plugin);
            found.extend(about.map(|(code, message)| Warning::new(code, subject, &label, "", message)));
            if plugin
                .lint
                .redirect_uris
                .iter()
                .filter_map(|uri| path_of(uri))
                .any(|path| index.lacks_route(path))
            {
                let message = "has a path that no route matches, so browsers cannot finish a login here";
                found.push(Warning::new(
                    Code::MissingEntity,
                    subject,
                    &label,
                    "config.redirect_uri",
                    message,
                ));
            }
            label
        } else {
            if entity == "targets" {
                found.extend(about_target(index, id));
            }
            return found;
        };
        for name in index.names.get(&subject).into_iter().flatten() {
            if !(self.exists)(name.entity, &name.name) {
                let message = format!("names '{}', which is not among the {}", name.name, name.entity);
                found.push(Warning::new(
                    Code::MissingEntity,
                    subject,
                    &label,
                    &name.field,
                    &message,
                ));
            } else if name.entity == "listeners" && index.is_wrong_listener(id, &name.name) {
                let message = "names a listener that serves none of the route's `protocols`";
                found.push(Warning::new(
                    Code::NoEffect,
                    subject,
                    &label,
                    &name.field,
                    message,
                ));
            }
        }
        found
    }

    /// One warning if the rivals take all requests of a route, else one for each path or rule that they take.
    fn hidden(&mut self, id: Uuid, rivals: &[Uuid]) -> Vec<Warning> {
        if rivals.is_empty() {
            return Vec::new();
        }
        let index = self.index;
        let (Some(route), Some(own)) = (index.routes.get(&id), self.parse(id)) else {
            return Vec::new();
        };
        let rivals = rivals
            .iter()
            .filter_map(|other| Some((*other, self.parse(*other)?)));
        let rivals: Vec<_> = rivals.filter(|(_, rival)| rival.admits(&own)).collect();
        let losses: Vec<_> = (0..own.parts.len())
            .filter_map(|at| Some((at, loss(&own, at, &rivals)?)))
            .collect();
        if losses.len() < own.parts.len() {
            let field = if route.has_rules { "match.rules" } else { "paths" };
            let warning =
                |(at, loss): (usize, Loss)| loss.warning(index, id, route, &format!("{field}.{at}"));
            return losses.into_iter().map(warning).collect();
        }
        let whole = Loss {
            is_tie: losses.iter().any(|(_, loss)| loss.is_tie),
            winners: losses.into_iter().flat_map(|(_, loss)| loss.winners).collect(),
        };
        vec![whole.warning(index, id, route, "")]
    }

    fn partly_hidden(&mut self, id: Uuid) -> Option<Warning> {
        let index = self.index;
        let route = index.routes.get(&id)?;
        index.protections(id, route).next()?;
        let ids: BTreeSet<Uuid> = [id]
            .into_iter()
            .chain(index.rivals(id, route))
            .chain(index.siblings(route))
            .collect();
        if ids.len() == 1 {
            return None;
        }
        let own = self.parse(id)?;
        let routes = ids
            .into_iter()
            .filter_map(|other| Some((other, self.parse(other)?)));
        let routes: Vec<_> = routes.filter(|(_, other)| other.admits(&own)).collect();
        partly_hidden(index, id, &own, &routes)
    }

    /// `None` for a route that is not in the HTTP router.
    fn parse(&mut self, id: Uuid) -> Option<Rc<Parsed>> {
        if let Some(parsed) = self.parsed.get(&id) {
            return Some(Rc::clone(parsed));
        }
        let route = self
            .index
            .routes
            .get(&id)
            .filter(|route| self.index.is_served(route))?;
        let parsed = Rc::new(route.matching.as_ref()?.parse(self.flavor)?);
        if self.parsed.len() == PARSED_MAX {
            self.parsed.clear();
        }
        self.parsed.insert(id, Rc::clone(&parsed));
        Some(parsed)
    }
}

/// `None` if the path or rule keeps a host or a method.
fn loss(own: &Parsed, at: usize, rivals: &[(Uuid, Rc<Parsed>)]) -> Option<Loss> {
    let mut methods: Vec<Option<&Value>> = own.methods(at).iter().map(Some).collect();
    methods.resize(methods.len().max(1), None);
    let mut loss = Loss::default();
    for part in &own.parts[at] {
        for method in &methods {
            let takers = rivals
                .iter()
                .filter_map(|(id, rival)| Some((rival.takes(own, part, *method)?, *id)));
            let (order, winner) = takers.max()?;
            loss.winners.insert(winner);
            loss.is_tie |= order.is_eq();
        }
    }
    Some(loss)
}

impl Loss {
    fn warning(self, index: &Index, id: Uuid, route: &Route, field: &str) -> Warning {
        let winners: Vec<&Route> = self
            .winners
            .iter()
            .filter_map(|id| index.routes.get(id))
            .collect();
        let names: Vec<&str> = winners.iter().map(|winner| winner.label.as_str()).collect();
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
        if route.has_rules && winners.iter().all(|winner| !winner.has_rules) {
            message.push_str(", because it has no `match`");
        }
        let is_left = |service: &Uuid| {
            winners
                .iter()
                .any(|winner| ![Some(*service), Some(ANY_SERVICE)].contains(&winner.service))
        };
        let scopes = [id].into_iter().chain(route.service.filter(is_left));
        let lost = scopes
            .flat_map(|scope| index.plugins_of(scope))
            .filter(|plugin| plugin.protects());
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
            ..Warning::new(code, ("routes", id), &route.label, field, &message)
        }
    }
}

fn about_target(index: &Index, id: Uuid) -> Option<Warning> {
    let message = "does not take over from targets that fail, because its upstream has no health checks";
    index.unchecked.contains(index.failovers.get(&id)?).then(|| {
        Warning::new(
            Code::NeverUnhealthy,
            ("targets", id),
            &id.to_string(),
            "failover",
            message,
        )
    })
}

fn lacks_prices(index: &Index, plugin: &Plugin) -> bool {
    let service = plugin
        .service
        .or_else(|| index.routes.get(&plugin.route?)?.service);
    plugin.caller.is_none()
        && !(plugin.lint.limited_providers.is_empty() && plugin.lint.unpriced_providers.is_empty())
        && index.chain(plugin.route, service).values().any(|other| {
            limits_unpriced(&plugin.lint, &other.lint) || limits_unpriced(&other.lint, &plugin.lint)
        })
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

/// `None` if the path needs normalization.
fn path_of(uri: &str) -> Option<&str> {
    let (scheme, rest) = uri.split(['?', '#']).next()?.split_once("://")?;
    let path = rest.find('/').map_or("/", |at| &rest[at..]);
    let is_normal = ["%", "//", "/."].into_iter().all(|sign| !path.contains(sign));
    (matches!(scheme, "http" | "https") && is_normal).then_some(path)
}

fn lacks_audience(index: &Index, plugin: &Plugin) -> bool {
    let service = plugin
        .service
        .or_else(|| index.routes.get(&plugin.route?)?.service);
    let is_open = |mcp: &Plugin, login: &Plugin| mcp.lint.serves_tools && login.lint.takes_any_audience;
    (plugin.lint.serves_tools || plugin.lint.takes_any_audience)
        && index
            .chain(plugin.route, service)
            .into_values()
            .any(|other| is_open(plugin, other) || is_open(other, plugin))
}

fn about_route(index: &Index, id: Uuid, route: &Route) -> Vec<Warning> {
    let mut found = Vec::new();
    let mut warn = |code: Code, field: &str, message: &str| {
        found.push(Warning::new(code, ("routes", id), &route.label, field, message));
    };
    if route.has_cors && lacks_preflight(index, id, route) {
        warn(Code::CorsPreflight, "filters.cors", NO_PREFLIGHT);
    }
    let (mut open, mut protected) = (None, None);
    for name in &route.backends {
        let Some(service) = index.service(name) else {
            continue;
        };
        let chain = index.chain(Some(id), Some(service));
        if chain
            .values()
            .any(|plugin| plugin.effect == Effect::Authenticates)
        {
            protected = Some(name);
        } else if !chain.values().any(|plugin| plugin.may_name_caller) {
            open = Some(name);
        }
    }
    if let (Some(open), Some(protected)) = (open, protected) {
        let message =
            format!("authenticate the requests that go to {protected}, but not those that go to {open}");
        warn(Code::OpenBackend, "backends", &message);
    }
    found
}

fn about_plugin(index: &Index, plugin: &Plugin) -> Option<(Code, &'static str)> {
    if is_in_circle(index, plugin) {
        return Some((
            Code::OrderingCircle,
            "has an `ordering` that forms a circle with other plugins, so requests that meet them all get a 500",
        ));
    }
    if plugin.needs_caller && !may_have_caller(index, plugin) {
        return Some((
            Code::NoAuthentication,
            "refuses every request, because no plugin says who is calling",
        ));
    }
    if plugin.caller.is_some() && !may_have_caller(index, plugin) {
        return Some((
            Code::NoAuthentication,
            "never runs: it is for a consumer or a group, and no plugin says who is calling",
        ));
    }
    if plugin.lint.needs_anonymous && needs_credentials(index, plugin) {
        return Some((
            Code::NoAnonymous,
            "keeps nobody logged in, because the authentication beside it refuses requests that have only a session",
        ));
    }
    if lacks_audience(index, plugin) {
        return Some((
            Code::AnyAudience,
            "lets tokens for other services call MCP tools, because the authentication checks no audience",
        ));
    }
    if lacks_prices(index, plugin) {
        return Some((
            Code::AlwaysFails,
            "cannot serve a model that lacks `input_cost` or `output_cost` while costs are limited: its calls get a 500",
        ));
    }
    let id = plugin.route?;
    let route = index.routes.get(&id)?;
    if plugin.service.is_some() && ![plugin.service, Some(ANY_SERVICE)].contains(&route.service) {
        return Some((
            Code::NoEffect,
            "never runs, because its route does not belong to its service",
        ));
    }
    (plugin.needs_preflight && lacks_preflight(index, id, route))
        .then_some((Code::CorsPreflight, NO_PREFLIGHT))
}

fn lacks_preflight(index: &Index, id: Uuid, route: &Route) -> bool {
    let takes_preflight = |other: &Uuid| {
        index
            .routes
            .get(other)
            .is_some_and(|other| other.lists_options == Some(true))
    };
    route.lists_options == Some(false) && !index.rivals(id, route).iter().any(takes_preflight)
}

/// A session of a login route may be meant for another route, so `anonymous` counts in any scope.
fn needs_credentials(index: &Index, plugin: &Plugin) -> bool {
    index
        .plugins_of(plugin.scope())
        .any(|other| other.effect == Effect::Authenticates)
        && index.anonymous.is_empty()
}

/// For any request that the plugin gets.
fn may_have_caller(index: &Index, plugin: &Plugin) -> bool {
    let names_caller = |scope: Uuid| children(&index.naming_callers, scope).next().is_some();
    if names_caller(GLOBAL) || names_caller(plugin.scope()) {
        return true;
    }
    match (plugin.route, plugin.service) {
        (Some(route), _) => index.routes.get(&route).is_none_or(|route| {
            route
                .service
                .is_some_and(|service| service == ANY_SERVICE || names_caller(service))
        }),
        (None, Some(service)) => index
            .routes_of(service)
            .chain(index.routes_of(ANY_SERVICE))
            .any(names_caller),
        (None, None) => !index.naming_callers.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_schema::Registry;

    /// Each line is an entity, with its number as id. `ID` is that of the first.
    #[track_caller]
    fn check(text: &str, code: Code, wrong: &str, right: &str) {
        let (registry, mut index) = (Registry::new(Vec::new()).unwrap(), Index::default());
        let first = Uuid::from_u128(1).to_string();
        for (text, expected) in [
            (text.to_owned(), vec![code]),
            (text.replace(wrong, right), Vec::new()),
        ] {
            for (id, line) in (1..).zip(text.replace("ID", &first).lines()) {
                let (entity, record) = line.trim().split_once(' ').unwrap();
                let subject = (registry.entity(entity).unwrap().name(), Uuid::from_u128(id));
                index.put(
                    &registry,
                    subject,
                    &serde_json::from_str::<Value>(record).unwrap(),
                );
            }
            let found = Check::new(&index, registry.flavor(), &|_, name| name != "gone").all();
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
