//! Finds the few routes that may overlap with a given route, based on path prefixes and hosts, so that only those need
//! to be compared with it.

use std::{cmp::Ordering, collections::BTreeSet};
use troop_model::{Model, Route};
use uuid::Uuid;

/// The maximum number of routes that one route is compared with. Thousands of routes may differ only in a header, and
/// comparing all pairs would take minutes.
const COMPETING_ROUTES_MAX: usize = 32;
/// The maximum number of routes that are checked for being shadowed by a newly written route. The response to the write
/// waits for this check.
const AFFECTED_MAX: usize = 64;
/// The maximum number of index entries that are examined for one path and host of a newly written route. The lint of the
/// whole configuration finds the shadowed routes beyond them.
const EXAMINED_MAX: usize = 2_000;
/// The maximum number of routes with the same path that are examined. Thousands of sites may all have the path `/`.
const HOSTS_MAX: usize = 256;

/// Returns the routes that might shadow `route`, with the shortest paths first.
pub(crate) fn competing_routes(model: &Model, id: Uuid, route: &Route) -> Vec<Uuid> {
    let mut found = Vec::new();
    for (path, host) in &route.prefixes() {
        let mut patterns = vec![String::new(), host.to_string()];
        for (at, _) in host.match_indices('.') {
            patterns.extend([format!("*{}", &host[at..]), format!("{}*", &host[..=at])]);
        }
        patterns.sort_unstable();
        patterns.dedup();
        for start in starts(model, path) {
            // The patterns are sorted like the index, so one iterator serves them all. A new search skips other hosts.
            let mut routes = model.routes_from(start, "").peekable();
            for pattern in &patterns {
                let wanted = (start, pattern.as_str());
                if routes
                    .peek()
                    .is_some_and(|(path, host, _)| (*path, *host) < wanted)
                {
                    routes = model.routes_from(start, pattern).peekable();
                }
                while let Some((.., other)) = routes.next_if(|(path, host, _)| (*path, *host) == wanted) {
                    if found.len() == COMPETING_ROUTES_MAX {
                        return found;
                    }
                    if other != id && !found.contains(&other) {
                        found.push(other);
                    }
                }
            }
        }
    }
    found
}

/// If `route` has a wildcard host or no host, returns the routes of the same service that might take over some of its
/// hosts.
pub(crate) fn siblings(model: &Model, route: &Route) -> Vec<Uuid> {
    let mut found = Vec::new();
    for (path, _) in route.prefixes().iter().filter(|(_, host)| is_open(host)) {
        for start in starts(model, path) {
            let same = model
                .routes_from(start, "")
                .take_while(|(path, ..)| *path == start);
            found.extend(same.take(HOSTS_MAX).map(|(.., id)| id));
        }
    }
    found.retain(|id| model.route(*id).is_some_and(|other| shares_service(route, other)));
    found.truncate(COMPETING_ROUTES_MAX);
    found
}

/// Returns the routes that `route` might shadow. If there are too many, routes with match rules or plugins are
/// preferred.
pub(crate) fn within(model: &Model, route: &Route) -> Vec<Uuid> {
    let mut found = BTreeSet::new();
    for (path, host) in &route.prefixes() {
        let mut routes = model.routes_from(path, "");
        for _ in 0..EXAMINED_MAX {
            let Some((longer, other, id)) = routes.next().filter(|(longer, ..)| longer.starts_with(&**path))
            else {
                break;
            };
            if is_open(host) {
                found.extend(other.contains(host.trim_matches('*')).then_some(id));
                continue;
            }
            // Many sites have the same paths, so the routes of other hosts are skipped and not read.
            match other.cmp(host) {
                Ordering::Equal => _ = found.insert(id),
                Ordering::Less => routes = model.routes_from(longer, host),
                Ordering::Greater => routes = model.routes_from(&format!("{longer}\0"), ""),
            }
        }
    }
    let mut found = Vec::from_iter(found);
    found.sort_by_cached_key(|id| {
        let has_rules = model.route(*id).is_some_and(|route| route.r#match.is_some());
        (!has_rules, model.plugins_on_route(*id).next().is_none())
    });
    found.truncate(AFFECTED_MAX);
    found
}

/// Whether the model has routes, and it is certain that no route matches the path.
pub(crate) fn lacks_route(model: &Model, path: &str) -> bool {
    model.routes_from("", "").next().is_some()
        && starts(model, path).next().is_none()
        && !model.routes().any(|(_, route)| route.is_irregular)
}

pub(crate) fn shares_service(one: &Route, other: &Route) -> bool {
    one.service == other.service && one.backends().is_empty() && other.backends().is_empty()
}

fn is_open(host: &str) -> bool {
    host.is_empty() || host.contains('*')
}

/// Returns the prefixes of `path` that are the path of at least one route.
fn starts<'p>(model: &Model, path: &'p str) -> impl Iterator<Item = &'p str> {
    let all = (0..=path.len()).filter_map(move |end| path.get(..end));
    // The prefixes ascend, so one lookup answers for all of them up to the path that it has found.
    let first_from = move |start| model.routes_from(start, "").next().map(|(path, ..)| path);
    let mut next = first_from("");
    all.filter(move |start| {
        if next.is_some_and(|next| next < *start) {
            next = first_from(start);
        }
        next == Some(*start)
    })
}
