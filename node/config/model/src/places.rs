//! The index of routes by host and by the literal beginning of their paths. It finds the few routes that may match the same
//! requests as another route. The result may be too large, but is never too small.

use crate::entities::Route;
use imbl::OrdSet;
use rustc_hash::FxBuildHasher;
use std::{
    collections::BTreeSet,
    hash::BuildHasher,
    sync::{Arc, LazyLock},
};
use troop_entities::{RouteRecord, Traffic};
use uuid::Uuid;

/// The host key under which a route is listed a second time if its [`Route::prefixes`] do not cover all of its requests.
const EVERY_HOST: &str = "*";
/// The path key of stream routes. The keys of HTTP routes begin with a slash.
const STREAMS: &str = "streams";
/// A route with more pairs of host and path is listed as if it had no hosts.
const PAIRS_MAX: usize = 1_024;

/// Returns the route with an id.
type Routes<'a, 'm> = &'a dyn Fn(Uuid) -> Option<&'m Route>;

/// The places of all routes in two orders. Many sites have the same path and many APIs the same host, so neither order alone can
/// answer every question without a scan.
#[derive(Clone, Default)]
pub(crate) struct Places {
    /// The hash of a host key, and a path key. A route that is found under another host with the same hash only makes a result
    /// larger.
    by_host: OrdSet<(u64, Arc<str>, Uuid)>,
    /// The path and the host of each of a route's [`Route::prefixes`].
    by_path: OrdSet<(Arc<str>, Arc<str>, Uuid)>,
}

impl Places {
    pub(crate) fn set(&mut self, id: Uuid, route: &Route, is_in: bool) {
        let (hosts, paths) = keys(route);
        let prefixes = route.prefixes();
        let every_host = (!has_plain_prefixes(route)).then_some(EVERY_HOST);
        for host in hosts.iter().map(|host| &**host).chain(every_host) {
            for path in &paths {
                let same_text = prefixes
                    .first()
                    .map(|(first, _)| first)
                    .filter(|first| *first == path);
                let key = (hash(host), Arc::clone(same_text.unwrap_or(path)), id);
                _ = if is_in {
                    self.by_host.insert(key)
                } else {
                    self.by_host.remove(&key)
                };
            }
        }
        for (path, host) in prefixes {
            let key = (path, host, id);
            _ = if is_in {
                self.by_path.insert(key)
            } else {
                self.by_path.remove(&key)
            };
        }
    }

    /// Iterates over the [`Route::prefixes`] of all routes in the order of path and host, starting at `path` and `host`.
    pub(crate) fn from<'p>(
        &'p self,
        path: &str,
        host: &str,
    ) -> impl Iterator<Item = (&'p str, &'p str, Uuid)> + use<'p> {
        let from = self
            .by_path
            .range((Arc::<str>::from(path), Arc::<str>::from(host), Uuid::nil())..);
        from.map(|(path, host, id)| (&**path, &**host, *id))
    }

    pub(crate) fn near(&self, route: &RouteRecord, routes: Routes<'_, '_>) -> BTreeSet<Uuid> {
        self.near_keys(keys(route), routes)
    }

    pub(crate) fn on_path(
        &self,
        route: &RouteRecord,
        prefix: &str,
        routes: Routes<'_, '_>,
    ) -> BTreeSet<Uuid> {
        // No route has this host, so that only the routes without a host are found for a route that has none.
        let any_host = |host: Arc<str>| if host.is_empty() { Arc::from("-") } else { host };
        let hosts = keys(route).0.into_iter().map(any_host).collect();
        let path = Arc::from(if prefix.is_empty() { "/" } else { prefix });
        self.near_keys((hosts, vec![path]), routes)
    }

    /// Routes that differ only in other conditions, such as headers, are looked up once.
    pub(crate) fn near_any(
        &self,
        given: impl Iterator<Item = RouteRecord>,
        routes: Routes<'_, '_>,
    ) -> BTreeSet<Uuid> {
        let distinct = BTreeSet::from_iter(given.map(|route| keys(&route)));
        distinct
            .into_iter()
            .flat_map(|keys| self.near_keys(keys, routes))
            .collect()
    }

    fn near_keys(
        &self,
        (hosts, paths): (Vec<Arc<str>>, Vec<Arc<str>>),
        routes: Routes<'_, '_>,
    ) -> BTreeSet<Uuid> {
        let mut found = BTreeSet::new();
        let covering = BTreeSet::from_iter(hosts.iter().flat_map(|host| covering(host)));
        if covering.contains(&hash(EVERY_HOST)) {
            found.extend(paths.iter().flat_map(|path| self.of_any_host(path, routes)));
        }
        for host in covering {
            let from = |path: &str| {
                let rest = self.by_host.range((host, text(path), Uuid::nil())..);
                rest.take_while(|(other, ..)| *other == host)
            };
            if from("").next().is_none() {
                continue;
            }
            for path in &paths {
                // The prefixes of `path` are sorted like the index, so one iterator serves them all. A new search skips other paths.
                let mut shorter = from("").peekable();
                for start in (1..path.len()).filter_map(|end| path.get(..end)) {
                    if shorter.peek().is_some_and(|(_, other, _)| **other < *start) {
                        shorter = from(start).peekable();
                    }
                    while let Some((.., id)) = shorter.next_if(|(_, other, _)| **other == *start) {
                        found.insert(*id);
                    }
                }
                let longer = from(path).take_while(|(_, other, _)| other.starts_with(&**path));
                found.extend(longer.map(|(.., id)| *id));
            }
        }
        found
    }

    /// Returns the routes with plain prefixes that have a path which begins with `path`, or with which `path` begins.
    fn of_any_host(&self, path: &str, routes: Routes<'_, '_>) -> BTreeSet<Uuid> {
        let starts = (0..path.len()).filter_map(|end| path.get(..end));
        let shorter = starts.flat_map(|start| {
            self.from(start, "")
                .take_while(move |(other, ..)| *other == start)
        });
        let longer = self
            .from(path, "")
            .take_while(|(other, ..)| other.starts_with(path));
        let mut found = BTreeSet::from_iter(shorter.chain(longer).map(|(.., id)| id));
        // A prefix lacks the last slash of its path, so it has also found `/a/` for `/ab`.
        let overlaps = |other: &Arc<str>| other.starts_with(path) || path.starts_with(&**other);
        found.retain(|id| {
            routes(*id)
                .is_some_and(|route| has_plain_prefixes(route) && path_keys(route).iter().any(overlaps))
        });
        found
    }
}

/// Returns whether each path key of a route begins with one of its [`Route::prefixes`].
fn has_plain_prefixes(route: &Route) -> bool {
    let is_rooted = |path: &String| path.starts_with('/');
    !route.is_irregular && route.traffic() != Traffic::Stream && route.paths().iter().all(is_rooted)
}

fn hash(host: &str) -> u64 {
    FxBuildHasher.hash_one(host)
}

/// Returns a shared text, without allocating the two that most routes have.
fn text(text: &str) -> Arc<str> {
    static ROOT: LazyLock<Arc<str>> = LazyLock::new(|| "/".into());
    match text {
        "" => Arc::default(),
        "/" => Arc::clone(&ROOT),
        _ => text.into(),
    }
}

/// Returns the hashes of the host keys of the routes that may match `host`.
fn covering(host: &str) -> Vec<u64> {
    if host.is_empty() || host.contains('*') {
        return vec![hash(EVERY_HOST)];
    }
    let mut keys = vec![hash(""), hash(host)];
    for (at, _) in host.match_indices('.') {
        keys.extend([["*", &host[at..]], [&host[..=at], "*"]].map(|parts| hash(&parts.concat())));
    }
    keys
}

/// Returns the host keys and the path keys of a route. The empty host key stands for any host.
fn keys(route: &RouteRecord) -> (Vec<Arc<str>>, Vec<Arc<str>>) {
    if route.traffic() == Traffic::Stream {
        return (vec![Arc::default()], vec![STREAMS.into()]);
    }
    let paths = path_keys(route);
    let without_port = |host: &String| Arc::from(host.split(':').next().unwrap_or(host).to_ascii_lowercase());
    let mut hosts: Vec<Arc<str>> = route.hosts.iter().flatten().map(without_port).collect();
    if hosts.is_empty() || hosts.len() * paths.len() > PAIRS_MAX {
        hosts = vec![Arc::default()];
    }
    (hosts, paths)
}

/// Returns the path keys of an HTTP route.
fn path_keys(route: &RouteRecord) -> Vec<Arc<str>> {
    let of_fields = route.paths().iter().map(|path| match path.strip_prefix('~') {
        Some(regex) => literal_start(regex),
        None => path,
    });
    let of_rules = route.rules().iter().map(|rule| {
        let (regex, text) = (
            rule.path.as_ref().and_then(|path| path.regex.as_deref()),
            rule.path_text(),
        );
        regex.map_or_else(|| normal_start(text.unwrap_or_default()), literal_start)
    });
    let rooted = |path: &str| text(if path.starts_with('/') { path } else { "/" });
    let mut paths: Vec<Arc<str>> = of_fields.chain(of_rules).map(rooted).collect();
    paths.extend(paths.is_empty().then(|| text("/")));
    paths
}

/// Returns a text with which every path that matches `regex` begins.
fn literal_start(regex: &str) -> &str {
    let regex = regex.trim_start_matches('^');
    let end = regex.find(|sign: char| !sign.is_ascii_alphanumeric() && !"/-_".contains(sign));
    match end {
        _ if regex.contains('|') => "",
        // A quantifier may make the character before it optional.
        Some(end) if regex[end..].starts_with(['?', '*', '{']) => &regex[..end.saturating_sub(1)],
        Some(end) => &regex[..end],
        None => regex,
    }
}

/// Returns the beginning of a rule's path that normalization leaves as it is.
fn normal_start(path: &str) -> &str {
    if path.contains("/.") || path.contains("%2") {
        return "";
    }
    let end = ["%", "//"].into_iter().filter_map(|sign| path.find(sign)).min();
    path[..end.unwrap_or(path.len())].trim_end_matches('/')
}

#[cfg(test)]
mod tests {
    use crate::Model;
    use serde_json::json;
    use std::collections::BTreeSet;
    use uuid::Uuid;

    /// Each host condition with the hosts that it matches, among `a.test`, `b.test` and `c`.
    const HOSTS: [(Option<&str>, &str); 5] = [
        (None, "abc"),
        (Some("a.test"), "a"),
        (Some("B.test:80"), "b"),
        (Some("*.test"), "ab"),
        (Some("a.*"), "a"),
    ];
    /// Each path condition with the text with which its requests begin.
    const PATHS: [(Option<&str>, &str); 8] = [
        (None, "/"),
        (Some("/"), "/"),
        (Some("/a"), "/a"),
        (Some("/a/"), "/a/"),
        (Some("/ab"), "/ab"),
        (Some("/a/b."), "/a/b."),
        (Some("/b"), "/b"),
        (Some(r"~/a/\d+"), "/a/"),
    ];

    #[test]
    fn routes_are_near_if_they_share_a_host_and_only_if_they_share_a_path() {
        let conditions = HOSTS
            .iter()
            .flat_map(|host| PATHS.iter().map(move |path| (host, path)));
        let routes = Vec::from_iter((0..).map(Uuid::from_u128).zip(conditions));
        let mut model = Model::default();
        for (id, ((host, _), (path, _))) in &routes {
            let (hosts, paths) = (host.map(|host| [host]), path.map(|path| [path]));
            let route = json!({"id": id, "protocols": ["http"], "hosts": hosts, "paths": paths});
            model.apply("routes", *id, Some(route.to_string().as_bytes()), 0);
        }
        for (id, ((_, hosts), (_, path))) in &routes {
            let near = model.routes_near(model.route(*id).unwrap());
            for (other, ((_, other_hosts), (_, other_path))) in &routes {
                let shares_path = path.starts_with(other_path) || other_path.starts_with(path);
                let shares_host = hosts.chars().any(|host| other_hosts.contains(host));
                assert!(
                    near.contains(other) || !(shares_path && shares_host),
                    "{id} lacks {other}"
                );
                assert!(shares_path || !near.contains(other), "{id} has {other}");
            }
        }
        let everywhere = model.clone();
        routes
            .iter()
            .for_each(|(id, _)| model.apply("routes", *id, None, 0));
        assert_eq!(
            model.routes_near(everywhere.route(Uuid::nil()).unwrap()),
            BTreeSet::new()
        );
        assert_eq!(model.routes_from("", "").count(), 0);
    }
}
