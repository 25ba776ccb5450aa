//! Finds the pages of servers that a route newly reaches, and the checks that protected those pages on other routes. What is
//! protected is a server's page and not a service, so two services with one address are compared with each other.
//!
//! Routes divide the pages of a server by prefixes. One page is tried for each such division, and stands for all its pages.

use crate::{
    conditions::Methods,
    gate::Gate,
    protections::Protections,
    report::{Comparand, What, Widening},
    side::{Reach, Side},
    ways::{ANY_REST, Target, Way},
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeSet, HashMap},
    rc::Rc,
};
use troop_api_types::{impact::AccessChange, route_access::Audience};
use troop_model::{Plugin, Server};
use uuid::Uuid;

/// The most routes to one server that a new way is compared with, which takes some tens of milliseconds. The search usually
/// ends at the first route, because that one already reaches the same pages with the same checks.
const ROUTES_MAX: usize = 5_000;
/// The number of pages that any change may try, which takes about a second, and the number that each compared route adds.
const TRIES_MAX: usize = 200_000;
const TRIES_PER_ROUTE: usize = 50;

pub(crate) struct Destinations<'a> {
    protections: &'a Protections<'a>,
    before: &'a Side<'a>,
    after: &'a Side<'a>,
    /// The routes that led to each server before the change, and one more than [`ROUTES_MAX`] if there are too many.
    routes_to: RefCell<HashMap<Server, Rc<[Uuid]>>>,
    tries_left: Cell<usize>,
}

/// A way after the change, with the request paths whose pages it may newly reach.
struct NewWay<'w> {
    way: &'w Way,
    gate: Gate<'w>,
    /// The beginning of those request paths, and the beginning of their pages.
    prefix: &'w str,
    root: String,
}

/// The ways that led to some of the pages of a new way before the change.
#[derive(Default)]
struct EarlierWays {
    /// The ways that were open to all clients of the new way. Those of the route itself come first.
    open: Vec<Rc<Way>>,
    own: usize,
    /// The other ways, each with the checks that the new way lacks.
    protected: Vec<(Rc<Way>, Vec<Widening>)>,
    is_complete: bool,
}

/// The result for one route.
#[derive(Default)]
pub(crate) struct Reached {
    pub(crate) found: Vec<Widening>,
    /// Whether the route reaches pages that its clients could not reach on any route before.
    pub(crate) has_new_pages: bool,
}

impl<'a> Destinations<'a> {
    pub(crate) fn new(protections: &'a Protections<'a>, before: &'a Side<'a>, after: &'a Side<'a>) -> Self {
        Destinations {
            protections,
            before,
            after,
            routes_to: RefCell::default(),
            tries_left: Cell::new(TRIES_MAX),
        }
    }

    /// Returns whether the route sends the same requests to the same pages as before.
    pub(crate) fn leads_alike(&self, id: Uuid) -> bool {
        let targets = |side: &Side<'_>| Target::all_of(side.model, id, side.flavor);
        targets(self.before) == targets(self.after)
    }

    /// Returns whether nobody passed the checks of the route before the change, so that all its pages are new to its clients.
    pub(crate) fn begins_to_admit(&self, id: Uuid) -> bool {
        let gates = |side: &'a Side<'a>| {
            let (route, shares) = (side.served(id), side.model.shares(id).into_iter());
            shares.filter_map(move |share| Some(Gate::of(side.model, route?, &share)))
        };
        let mut pairs = gates(self.before).zip(gates(self.after));
        pairs.any(|(old, new)| self.admits_only_later(&old, &new))
    }

    /// Compares the ways of a route with the earlier ways to the same servers. `taken_from` limits that to the requests that
    /// the route takes over from another route.
    pub(crate) fn compare(&self, id: Uuid, taken_from: Option<Uuid>) -> Reached {
        self.tries_left.update(|left| left + TRIES_PER_ROUTE);
        let (mut reached, taken) = (Reached::default(), taken_from.map(|from| self.before.parts(from)));
        for way in self.after.ways(id).iter() {
            let own = way.part.path().0;
            let prefixes = match &taken {
                None => BTreeSet::from([own]),
                Some(parts) => parts
                    .iter()
                    .filter_map(|part| longer_of(own, part.path().0))
                    .collect(),
            };
            for prefix in prefixes {
                let Some(gate) = self.after.gate(way).filter(|gate| !gate.ends_requests()) else {
                    continue;
                };
                let root = root_of(way, prefix);
                self.compare_way(
                    &NewWay {
                        way,
                        gate,
                        prefix,
                        root,
                    },
                    &mut reached,
                );
            }
        }
        reached
    }

    fn compare_way(&self, new: &NewWay<'_>, reached: &mut Reached) {
        let own = self.before.ways(new.way.route);
        if let Some(plugin) = &new.way.target.chosen_by
            && !own
                .iter()
                .any(|old| old.target == new.way.target && old.maps_like(new.way))
        {
            reached.found.push(What::ReachesAnyServer.by(plugin));
        }
        for server in &new.way.target.servers {
            let mut earlier = self.own_ways(new, server, &own);
            if self.unreached(new, &earlier.open).is_empty() {
                continue;
            }
            if self.before.served(new.way.route).is_some() {
                reached.found.push(self.listed(new, server));
            }
            self.add_others(new, server, &mut earlier);
            reached.has_new_pages |= !self.unreached(new, &earlier.open).is_empty();
            let opened = earlier
                .protected
                .iter()
                .map(|(old, lacking)| self.opened(new, old, lacking, &earlier));
            let gravest = |found: &Vec<Widening>| found.iter().map(Widening::access).max();
            let mut worst = Vec::new();
            for found in opened {
                if gravest(&found) > gravest(&worst) {
                    worst = found;
                }
                if gravest(&worst) == Some(AccessChange::Open) {
                    break;
                }
            }
            let is_undecided = worst.is_empty() && (!earlier.is_complete || self.tries_left.get() == 0);
            reached.found.extend(
                worst
                    .into_iter()
                    .chain(is_undecided.then(|| What::TooManyRoutes.into())),
            );
        }
    }

    /// Sorts the earlier ways of the route itself. What the route loses on the way to one service is reported elsewhere, but
    /// its other backends may have had checks of their own.
    fn own_ways(&self, new: &NewWay<'_>, server: &Server, own: &[Rc<Way>]) -> EarlierWays {
        let mut earlier = EarlierWays::default();
        let is_split = [self.before, self.after]
            .iter()
            .any(|side| side.model.shares(new.way.route).len() > 1);
        // The pages of an inexact way cannot be divided by prefixes, so requests that it takes over may reach any of them anew.
        let has_further_requests = !new.way.is_exact() && new.prefix != new.way.part.path().0;
        for old in own.iter().filter(|old| leads_to(old, server, &new.root)) {
            let Some(gate) = self.before.gate(old) else {
                continue;
            };
            let mut lacking = Vec::from_iter(triggered_check(&gate, old, new.way));
            if is_split && old.target.service != new.way.target.service {
                lacking.extend(self.protections.lacking(&gate, &new.gate));
            }
            if !lacking.is_empty() {
                earlier.protected.push((Rc::clone(old), lacking));
            } else if old.is_as_easy_as(new.way)
                && !has_further_requests
                && (gate.ends_requests() || !self.admits_only_later(&gate, &new.gate))
            {
                earlier.open.push(Rc::clone(old));
            }
        }
        earlier.own = earlier.open.len();
        earlier
    }

    fn listed(&self, new: &NewWay<'_>, server: &Server) -> Widening {
        let is_hidden = self.protections.sides.proposal.reader.is_hidden;
        let is_shown = new.way.target.is_for_all
            && new
                .way
                .target
                .service
                .is_some_and(|id| !is_hidden("services", id));
        let is_shown = is_shown || self.protections.sides.proposal.reader.sees_secrets;
        What::ReachesPages(is_shown.then(|| format!("{server}{}", new.root))).into()
    }

    /// Adds the ways of other routes, until one of them is found that already reached all pages of the new way.
    fn add_others(&self, new: &NewWay<'_>, server: &Server, earlier: &mut EarlierWays) {
        let model = self.before.model;
        let siblings = new
            .way
            .target
            .service
            .into_iter()
            .flat_map(|id| model.routes_of(id));
        let siblings = BTreeSet::from_iter(siblings.take(ROUTES_MAX));
        let all = std::iter::once_with(|| self.routes_to(server))
            .flat_map(|all| (0..all.len()).map(move |at| all[at]));
        let routes = siblings
            .iter()
            .copied()
            .chain(all.filter(|id| !siblings.contains(id)));
        let mut is_covered = false;
        for id in routes.filter(|id| *id != new.way.route) {
            for old in self
                .before
                .ways(id)
                .iter()
                .filter(|old| leads_to(old, server, &new.root))
            {
                let Some(gate) = self.before.gate(old).filter(|_| self.spend()) else {
                    continue;
                };
                let mut lacking = self.protections.lacking(&gate, &new.gate);
                lacking.extend((!old.part.has_sources_of(&new.way.part)).then(|| What::LosesSources.into()));
                lacking.extend(triggered_check(&gate, old, new.way));
                if !lacking.is_empty() {
                    earlier.protected.push((Rc::clone(old), lacking));
                } else if old.is_as_easy_as(new.way)
                    && old.part.is_on_listeners_of(&new.way.part)
                    && !self.admits_only_later(&gate, &new.gate)
                {
                    earlier.open.push(Rc::clone(old));
                    let has_host = sends_host_of(old, new.way);
                    if (has_host || !is_covered) && new.root.starts_with(&old.root) {
                        let covers = self.unreached(new, std::slice::from_ref(old)).is_empty();
                        if covers && has_host {
                            earlier.protected.clear();
                            earlier.is_complete = true;
                            return;
                        }
                        is_covered |= covers;
                    }
                }
            }
        }
        earlier.is_complete = is_covered || self.routes_to(server).len() <= ROUTES_MAX;
    }

    /// Returns whether only the new gate admits anybody. A list of groups without a login is such a check that nobody passes.
    fn admits_only_later(&self, old: &Gate<'_>, new: &Gate<'_>) -> bool {
        let sides = self.protections.sides;
        old.known_audience(&sides.callers_before) == Audience::Nobody
            && new.known_audience(&sides.callers_after) != Audience::Nobody
    }

    /// Returns the `lacking` checks as findings, if `new` lets clients fetch a page that `old` protected with them.
    fn opened(
        &self,
        new: &NewWay<'_>,
        old: &Rc<Way>,
        lacking: &[Widening],
        earlier: &EarlierWays,
    ) -> Vec<Widening> {
        // A server may keep its virtual hosts apart, so a way for another host does not show that these pages were open.
        let shares_host = old.target.preserves_host
            && new.way.target.preserves_host
            && old.part.may_share_host(&new.way.part);
        let is_usable = |(at, open): &(usize, &Rc<Way>)| {
            let has_host = !shares_host || sends_host_of(open, new.way) || sends_host_of(open, old);
            (*at < earlier.own || has_host) && longer_of(&open.root, &old.root).is_some()
        };
        let open = Vec::from_iter(
            earlier
                .open
                .iter()
                .enumerate()
                .filter(is_usable)
                .map(|(_, open)| Rc::clone(open)),
        );
        let mut pages = self.pages_to_try(new, &open);
        pages.extend(self.divisions(self.before, old, &new.root));
        pages.retain(|page| page.starts_with(&old.root));
        let is_opened = |page: &String| {
            let methods = self.newly_reached(new, &open, page);
            !methods.is_empty()
                && !methods
                    .within(self.reach(self.before, old, page).possible)
                    .is_empty()
        };
        if !pages.iter().any(is_opened) {
            return Vec::new();
        }
        let reaches = |page: &String| {
            old.methods()
                .without(self.reach(self.after, new.way, page).possible)
                .is_empty()
        };
        let are_all = old.pages_below(old.part.path().0).iter().all(reaches);
        let is_declared = self
            .after
            .served(new.way.route)
            .is_some_and(|route| route.is_declared_public());
        if is_declared && !are_all {
            return Vec::new();
        }
        let sides = self.protections.sides;
        let route = (!(sides.proposal.reader.is_hidden)("routes", old.route))
            .then(|| sides.name("routes", old.route));
        let shared = old
            .target
            .service
            .filter(|_| old.target.service == new.way.target.service);
        let service = shared.map(|id| sides.name("services", id));
        let gravest = if old.is_exact() && new.way.is_exact() {
            AccessChange::Open
        } else {
            AccessChange::Unknown
        };
        let of_pages = |one: &Widening| {
            let comparand = Comparand::Pages {
                route: route.clone(),
                service: service.clone(),
                are_all,
            };
            one.clone()
                .rated(one.access().min(gravest))
                .compared_with(comparand)
        };
        lacking.iter().map(of_pages).collect()
    }

    /// Returns the pages of the new way that none of the `open` ways reached.
    fn unreached(&self, new: &NewWay<'_>, open: &[Rc<Way>]) -> Vec<String> {
        let pages = self.pages_to_try(new, open).into_iter();
        pages
            .filter(|page| !self.newly_reached(new, open, page).is_empty())
            .take(1)
            .collect()
    }

    fn newly_reached(&self, new: &NewWay<'_>, open: &[Rc<Way>], page: &str) -> Methods {
        let mut methods = self.reach(self.after, new.way, page).possible;
        for old in open.iter().filter(|old| page.starts_with(&old.root)) {
            if methods.is_empty() {
                break;
            }
            let reach = self.reach(self.before, old, page);
            if old.route == new.way.route && old.maps_like(new.way) {
                // What is not known of the route's own way is unchanged, except for what another route no longer takes.
                let freed = match reach.possible == reach.certain {
                    true => Methods::default(),
                    false => self.freed(old, new.way, page),
                };
                methods = methods.without(reach.possible.without(freed));
            } else if old.is_exact() || old.maps_like(new.way) {
                methods = methods.without(reach.certain);
            }
        }
        methods
    }

    /// Returns the methods with which another route may have taken the requests for `page` first, and no longer does.
    fn freed(&self, old: &Way, new: &Way, page: &str) -> Methods {
        let after = self.after.perhaps_taken(new, page);
        let before = self.before.perhaps_taken(old, page).into_iter();
        let of_routes =
            before.map(|(taker, methods)| methods.without(after.get(&taker).copied().unwrap_or_default()));
        of_routes.fold(Methods::default(), Methods::with)
    }

    fn pages_to_try(&self, new: &NewWay<'_>, open: &[Rc<Way>]) -> BTreeSet<String> {
        let mut pages = BTreeSet::from_iter(new.way.pages_below(new.prefix));
        for old in open {
            pages.extend(self.divisions(self.before, old, &new.root));
        }
        pages.retain(|page| page.starts_with(&new.root));
        pages
    }

    /// Returns a page for the way itself, and for each other route that may take some of its requests for pages below `root`.
    fn divisions(&self, side: &Side<'_>, way: &Way, root: &str) -> Vec<String> {
        let own = way.part.path().0;
        let mut pages = way.pages_below(own);
        let requests = way.requests_for(&format!("{}/{ANY_REST}", root.trim_end_matches('/')));
        let prefixes = requests
            .iter()
            .map(|path| path.trim_end_matches(ANY_REST).trim_end_matches('/'));
        let mut prefixes = BTreeSet::from_iter(prefixes.filter_map(|prefix| longer_of(own, prefix)));
        prefixes.extend(prefixes.is_empty().then_some(own));
        for id in prefixes
            .into_iter()
            .flat_map(|prefix| side.competing_routes(way, prefix))
            .take_while(|_| self.spend())
        {
            for part in side
                .parts(id)
                .iter()
                .filter(|part| part.path().0.starts_with(own))
            {
                pages.extend(way.pages_below(part.path().0));
            }
        }
        pages.retain(|page| page.starts_with(root));
        pages
    }

    fn reach(&self, side: &Side<'_>, way: &Way, page: &str) -> Reach {
        if self.spend() {
            side.reach(way, page)
        } else {
            Reach::default()
        }
    }

    fn routes_to(&self, server: &Server) -> Rc<[Uuid]> {
        let find = || self.before.model.routes_to(server).take(ROUTES_MAX + 1).collect();
        Rc::clone(
            self.routes_to
                .borrow_mut()
                .entry(server.clone())
                .or_insert_with(find),
        )
    }

    /// Counts a try, and returns whether it may be made.
    fn spend(&self) -> bool {
        self.tries_left.update(|left| left.saturating_sub(1));
        self.tries_left.get() > 0
    }

    /// Returns a finding if some tries were left out, so that no result can be relied on.
    pub(crate) fn exhaustion(&self) -> Option<Widening> {
        (self.tries_left.get() == 0).then(|| What::TooManyRoutes.into())
    }
}

/// Returns a finding if a header that the way `old` needs may also trigger a response of the gateway, which `new` avoids.
fn triggered_check(gate: &Gate<'_>, old: &Way, new: &Way) -> Option<Widening> {
    let is_avoided = |trigger: String| {
        !old.is_as_easy_as(new) || (old.part.needs_argument(&trigger) && !new.part.needs_argument(&trigger))
    };
    let is_triggered = |plugin: &&&Plugin| {
        plugin
            .answered()
            .and_then(|which| which.trigger)
            .is_some_and(is_avoided)
    };
    let plugin = gate.plugins.values().find(is_triggered)?;
    Some(What::LosesPlugin.by(&plugin.name).rated(AccessChange::Unknown))
}

/// Returns the beginning of the pages that the requests below `prefix` become.
fn root_of(way: &Way, prefix: &str) -> String {
    let first = way
        .pages_below(prefix)
        .into_iter()
        .next()
        .filter(|_| way.is_exact());
    first.map_or_else(
        || way.root.clone(),
        |page| page.trim_end_matches(ANY_REST).trim_end_matches('/').to_owned(),
    )
}

/// Returns whether the way may lead to pages of the server that begin with `root`.
fn leads_to(way: &Way, server: &Server, root: &str) -> bool {
    longer_of(&way.root, root).is_some() && way.target.servers.contains(server)
}

/// Returns whether `way` can send the server every `Host` that a client chooses on `other`.
fn sends_host_of(way: &Way, other: &Way) -> bool {
    !other.target.preserves_host || (way.target.preserves_host && way.part.covers_host(&other.part))
}

/// Returns the longer text, if it begins with the shorter one.
fn longer_of<'t>(one: &'t str, other: &'t str) -> Option<&'t str> {
    let (shorter, longer) = if one.len() <= other.len() {
        (one, other)
    } else {
        (other, one)
    };
    longer.starts_with(shorter).then_some(longer)
}
