//! The ways on which the requests of a route reach the pages of servers. A page is a method and the path that a server gets.
//! A way says which page each request path becomes, and which request paths lead to a page.

use crate::{
    conditions::{Methods, Overlap, Part},
    gate::Gate,
};
use serde_json::{Value, json};
use std::{borrow::Cow, collections::BTreeSet, rc::Rc};
use troop_entities::NewPathRecord;
use troop_model::{Model, Plugin, Route, Server, Share};
use troop_router::{PathHandling, PathKind, normalize_path, upstream_path};
use troop_schema::{Effect, Flavor, Meaning};
use uuid::Uuid;

/// The end of a path that stands for all paths with the same beginning, because no route is expected to name it.
pub(crate) const ANY_REST: &str = "~~";

/// The requests of one part of a route, on their way to some servers.
pub(crate) struct Way {
    pub(crate) route: Uuid,
    /// The index of the way's share among the route's shares.
    pub(crate) share: usize,
    pub(crate) part: Rc<Part>,
    pub(crate) target: Rc<Target>,
    /// The beginning that all pages of this way have in common.
    pub(crate) root: String,
}

/// Where a route sends requests, and with which path.
#[derive(Clone, PartialEq)]
pub(crate) struct Target {
    pub(crate) service: Option<Uuid>,
    pub(crate) servers: BTreeSet<Server>,
    /// The name of the plugin that takes the server from a template.
    pub(crate) chosen_by: Option<String>,
    pub(crate) mapping: Mapping,
    /// Whether every client that passes the route's checks can make a request take this way.
    pub(crate) is_for_all: bool,
    pub(crate) preserves_host: bool,
    /// The configurations of the plugins that decide which requests take this way.
    selected_by: Vec<Value>,
    /// Whether the requests that such a plugin selects take this way, and not the rest.
    is_rerouted: bool,
}

/// How the path of a request becomes the path of a page.
#[derive(Clone, PartialEq)]
pub(crate) enum Mapping {
    /// The request's path, or what follows the matched prefix, is appended to `base`.
    Joined {
        base: String,
        strips: bool,
        handling: PathHandling,
    },
    Fixed(String),
    /// A template makes some path that begins with this text.
    Unknown(String),
}

impl Way {
    /// Returns the ways of a route with these parts. A route that refuses its requests has the ways that it closes.
    pub(crate) fn all_of(model: &Model, id: Uuid, parts: &[Rc<Part>], flavor: Flavor) -> Vec<Way> {
        let mut ways = Vec::new();
        for (share, target) in Target::all_of(model, id, flavor) {
            let target = Rc::new(target);
            ways.extend(parts.iter().map(|part| Way {
                route: id,
                share,
                root: target.mapping.root(part),
                part: Rc::clone(part),
                target: Rc::clone(&target),
            }));
        }
        ways
    }

    /// Returns whether the pages of this way are known exactly. Otherwise it may reach any page below its root.
    pub(crate) fn is_exact(&self) -> bool {
        match self.target.mapping {
            Mapping::Joined { .. } => self.part.path().1 != PathKind::Regex,
            Mapping::Fixed(_) => true,
            Mapping::Unknown(_) => false,
        }
    }

    /// Returns whether the two ways turn the same request paths into the same pages.
    pub(crate) fn maps_like(&self, other: &Way) -> bool {
        self.target.mapping == other.target.mapping && self.part.has_path_of(&other.part)
    }

    /// Returns pages that stand for all pages which the requests below the path `prefix` become.
    pub(crate) fn pages_below(&self, prefix: &str) -> Vec<String> {
        if !self.is_exact() {
            return vec![format!("{}{ANY_REST}", self.root)];
        }
        let paths = [
            prefix.to_owned(),
            format!("{prefix}{ANY_REST}"),
            format!("{}/{ANY_REST}", prefix.trim_end_matches('/')),
        ];
        let matched = paths.into_iter().filter(|path| self.part.may_match_path(path));
        matched
            .map(|path| self.target.mapping.page(&self.part, &path))
            .collect()
    }

    /// Returns the request paths that become `page`. If the way is not exact, they are only likely ones.
    pub(crate) fn requests_for(&self, page: &str) -> Vec<String> {
        let (prefix, mapping) = (self.part.path().0, &self.target.mapping);
        let candidates = match mapping {
            _ if !page.starts_with(&self.root) => return Vec::new(),
            Mapping::Joined { base, strips, .. } => {
                let rest = page.strip_prefix(base.trim_end_matches('/')).unwrap_or_default();
                let (start, rest) = (if *strips { prefix } else { "" }, rest.trim_start_matches('/'));
                vec![
                    format!("{}/{rest}", start.trim_end_matches('/')),
                    format!("{start}{rest}"),
                ]
            }
            Mapping::Fixed(_) | Mapping::Unknown(_) => {
                vec![prefix.to_owned(), format!("{prefix}/{ANY_REST}")]
            }
        };
        let leads_there = |path: &String| {
            self.part.may_match_path(path) && (!self.is_exact() || mapping.page(&self.part, path) == page)
        };
        let mut found = Vec::from_iter(candidates.into_iter().filter(leads_there));
        found.dedup();
        if found.is_empty() && !self.is_exact() && page.strip_suffix(ANY_REST) == Some(&self.root) {
            // The root lacks a final slash that the regex may demand.
            found.push(format!("{prefix}{ANY_REST}"));
        }
        found
    }

    /// Returns whether a client that can take the way `other` could take this way too, apart from their checks.
    pub(crate) fn is_as_easy_as(&self, other: &Way) -> bool {
        self.target.is_for_all || self.target == other.target
    }

    /// Returns whether `part` may take the requests of this way for `path`. A client that makes a plugin reroute its request
    /// has to send the headers that select it, so it cannot avoid a route that matches those headers.
    pub(crate) fn may_be_taken_by(&self, part: &Part, path: &str) -> bool {
        match self.target.is_rerouted {
            true => part.competes_with(&self.part, path) && part.overlap(&self.part) > Overlap::None,
            false => part.may_take(&self.part, path),
        }
    }

    pub(crate) fn methods(&self) -> Methods {
        self.part.methods()
    }
}

impl Target {
    /// Returns the targets of a route, each with the index of its share.
    pub(crate) fn all_of(model: &Model, id: Uuid, flavor: Flavor) -> Vec<(usize, Target)> {
        let Some(route) = model.route(id).filter(|route| model.is_served(route)) else {
            return Vec::new();
        };
        let mut all = Vec::new();
        for (at, share) in model.shares(id).iter().enumerate() {
            let gate = Gate::of(model, route, share);
            if gate.ends_requests() && !gate.refuses_everybody() {
                continue;
            }
            let of_service = |service| Target::of_service(model, (route, share), service, flavor);
            let mut targets = Vec::from_iter(share.service.and_then(of_service));
            let is_transformed = transform_paths(&gate, &mut targets);
            for plugin in gate.plugins.values() {
                add_rerouted(model, plugin, is_transformed, &mut targets);
            }
            let orderings = orderings_of_paths(&gate);
            for target in &mut targets {
                target.selected_by.extend_from_slice(&orderings);
            }
            let mirrors = mirrored_services(model, share).into_iter().filter_map(of_service);
            targets.extend(mirrors.map(|mirror| Target {
                is_for_all: false,
                ..mirror
            }));
            for mut target in targets {
                target.is_for_all &= !gate.ends_requests();
                target.mapping = target.mapping.resolved();
                all.push((at, target));
            }
        }
        all
    }

    fn of_service(
        model: &Model,
        (route, share): (&Route, &Share),
        id: Uuid,
        flavor: Flavor,
    ) -> Option<Target> {
        let service = model.service(id)?;
        let mut filters = share.filters.iter().rev().flatten();
        let rewritten = filters.find_map(|filters| filters.rewrite.as_ref()?.path.as_ref());
        let is_v1 = flavor == Flavor::Traditional && route.path_handling.as_deref() == Some("v1");
        let joined = Mapping::Joined {
            base: service.path.clone().unwrap_or_default(),
            strips: route.strip_path != Some(false) && route.rules().len() + route.paths().len() > 0,
            handling: if is_v1 { PathHandling::V1 } else { PathHandling::V0 },
        };
        Some(Target {
            service: Some(id),
            servers: model.servers_of(&service.host, service.port),
            chosen_by: None,
            mapping: match rewritten {
                Some(path) => Mapping::of_filter(path),
                None if route.expression.is_some() => {
                    Mapping::Unknown(service.path.clone().unwrap_or_default())
                }
                None => joined,
            },
            is_for_all: true,
            preserves_host: route.preserve_host == Some(true),
            selected_by: Vec::new(),
            is_rerouted: false,
        })
    }
}

/// Returns the services that get copies of the requests of a share.
pub(crate) fn mirrored_services(model: &Model, share: &Share) -> Vec<Uuid> {
    let mirrors = share
        .filters
        .iter()
        .flatten()
        .flat_map(|filters| filters.mirrors.iter().flatten());
    let active = mirrors.filter(|mirror| mirror.percent > 0.0);
    active
        .filter_map(|mirror| model.find("services", &mirror.service))
        .collect()
}

/// Applies the plugins that set the path of all requests, and returns whether there are any. Users can reorder plugins, so any
/// of them may be the last one, whose path counts.
fn transform_paths(gate: &Gate<'_>, targets: &mut Vec<Target>) -> bool {
    let transformers = gate
        .plugins
        .values()
        .filter(|plugin| plugin.effect == Effect::Transforms);
    let mut paths = Vec::from_iter(transformers.filter_map(|plugin| Mapping::set_by(plugin)));
    paths.dedup();
    let Some(target) = targets.pop_if(|_| !paths.is_empty()) else {
        return false;
    };
    let is_for_all = paths.len() == 1;
    targets.extend(paths.into_iter().map(|mapping| Target {
        mapping,
        is_for_all,
        ..target.clone()
    }));
    true
}

/// Returns the `ordering` of each plugin that sets the path, if there are several such plugins.
fn orderings_of_paths(gate: &Gate<'_>) -> Vec<Value> {
    let mut plugins = Vec::from_iter(gate.plugins.values());
    plugins.retain(|plugin| Mapping::set_by(plugin).is_some());
    let orderings = plugins
        .iter()
        .map(|plugin| json!([plugin.before(), plugin.after()]));
    orderings.filter(|_| plugins.len() > 1).collect()
}

/// Applies a plugin that may set the server or the path. Whether it reroutes a request depends on the request, so the earlier
/// targets stay. `is_transformed` says that another plugin may run later, and replace the path that this one sets.
fn add_rerouted(model: &Model, plugin: &Plugin, is_transformed: bool, targets: &mut Vec<Target>) {
    if !matches!(plugin.effect, Effect::Reroutes | Effect::Forwards) {
        return;
    }
    let mut added = Vec::new();
    for target in targets.iter_mut().filter(|_| plugin.effect == Effect::Reroutes) {
        let service = target.service.and_then(|id| model.service(id));
        let rerouted = model.rerouted_servers(plugin, service);
        let path = Mapping::set_by(plugin);
        let earlier = (path.is_none() || is_transformed).then(|| target.mapping.clone());
        added.extend(path.into_iter().chain(earlier).map(|mapping| Target {
            service: target.service,
            chosen_by: rerouted.is_none().then(|| plugin.name.clone()),
            servers: rerouted.clone().unwrap_or_default(),
            mapping,
            is_for_all: false,
            preserves_host: target.preserves_host,
            selected_by: Vec::new(),
            is_rerouted: true,
        }));
    }
    added.extend(plugin.urls().into_iter().map(|(server, path)| Target {
        service: None,
        servers: BTreeSet::from([server]),
        chosen_by: None,
        mapping: Mapping::Fixed(path),
        is_for_all: false,
        preserves_host: false,
        selected_by: Vec::new(),
        is_rerouted: true,
    }));
    targets.extend(added);
    for target in targets {
        target.is_for_all = false;
        if plugin.effect == Effect::Reroutes {
            target.selected_by.push(plugin.config.get().into_owned());
        }
    }
}

impl Mapping {
    fn of_filter(path: &NewPathRecord) -> Mapping {
        let NewPathRecord {
            full,
            prefix,
            template,
        } = path;
        match (full, prefix, template) {
            (Some(full), ..) => Mapping::Fixed(full.clone()),
            (_, Some(prefix), _) => Mapping::Joined {
                base: prefix.clone(),
                strips: true,
                handling: PathHandling::V0,
            },
            (.., template) => Mapping::of_plugin(template.as_deref().unwrap_or("$")),
        }
    }

    fn set_by(plugin: &Plugin) -> Option<Mapping> {
        let paths = plugin.texts(Meaning::Path);
        paths.first().map(|path| Mapping::of_plugin(path))
    }

    fn of_plugin(template: &str) -> Mapping {
        match template.split_once('$') {
            Some((start, _)) => Mapping::Unknown(start.to_owned()),
            None => Mapping::Fixed(template.split('?').next().unwrap_or_default().to_owned()),
        }
    }

    /// Resolves dot segments, repeated slashes and escapes as most servers do, so that each page has one spelling.
    fn resolved(mut self) -> Mapping {
        let (Mapping::Joined { base: text, .. } | Mapping::Fixed(text) | Mapping::Unknown(text)) = &mut self;
        if text.starts_with('/') {
            match resolved_path(text) {
                Some(path) => *text = path,
                None => return Mapping::Unknown(String::new()),
            }
        }
        self
    }

    fn root(&self, part: &Part) -> String {
        match self {
            Mapping::Fixed(start) | Mapping::Unknown(start) => start.clone(),
            Mapping::Joined { .. } => {
                let page = self.page(part, part.path().0);
                page.trim_end_matches('/').to_owned()
            }
        }
    }

    /// Returns the page for a request path that the part matches.
    fn page(&self, part: &Part, path: &str) -> String {
        match self {
            Mapping::Fixed(page) | Mapping::Unknown(page) => page.clone(),
            Mapping::Joined {
                base,
                strips,
                handling,
            } => {
                let stripped = if *strips {
                    part.path().0.len().min(path.len())
                } else {
                    0
                };
                upstream_path(Some(base), path, stripped, *handling).into_owned()
            }
        }
    }
}

/// Returns the path as a server that decodes all escapes understands it, or `None` if the path is malformed.
pub(crate) fn resolved_path(path: &str) -> Option<String> {
    let path = path.replace("%2F", "/").replace("%2f", "/");
    normalize_path(&path).ok().map(Cow::into_owned)
}
