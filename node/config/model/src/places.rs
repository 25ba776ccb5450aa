//! An index of routes by host and by the literal beginning of their paths. It finds the few routes that may match the same
//! requests as another route. The result may be too large, but is never too small.

use imbl::OrdSet;
use std::{collections::BTreeSet, sync::Arc};
use troop_entities::{RouteRecord, Traffic};
use uuid::Uuid;

/// The host key under which every route is listed a second time, for the routes that have no exact host.
const EVERY_HOST: &str = "*";
/// The path key of stream routes. The keys of HTTP routes begin with a slash.
const STREAMS: &str = "streams";
/// A route with more pairs of host and path is listed as if it had no hosts.
const PAIRS_MAX: usize = 1_024;

#[derive(Clone, Default)]
pub(crate) struct Places(OrdSet<(Arc<str>, Arc<str>, Uuid)>);

impl Places {
    pub(crate) fn set(&mut self, id: Uuid, route: &RouteRecord, is_in: bool) {
        let (hosts, paths) = keys(route);
        for host in hosts.into_iter().chain([Arc::from(EVERY_HOST)]) {
            for path in &paths {
                let key = (Arc::clone(&host), Arc::clone(path), id);
                _ = if is_in {
                    self.0.insert(key)
                } else {
                    self.0.remove(&key)
                };
            }
        }
    }

    pub(crate) fn near(&self, route: &RouteRecord) -> BTreeSet<Uuid> {
        self.near_keys(keys(route))
    }

    pub(crate) fn on_path(&self, route: &RouteRecord, prefix: &str) -> BTreeSet<Uuid> {
        // No route has this host, so that only the routes without a host are found for a route that has none.
        let any_host = |host: Arc<str>| if host.is_empty() { Arc::from("-") } else { host };
        let hosts = keys(route).0.into_iter().map(any_host).collect();
        self.near_keys((
            hosts,
            vec![Arc::from(if prefix.is_empty() { "/" } else { prefix })],
        ))
    }

    /// Routes that differ only in other conditions, such as headers, are looked up once.
    pub(crate) fn near_any(&self, routes: impl Iterator<Item = RouteRecord>) -> BTreeSet<Uuid> {
        let distinct = BTreeSet::from_iter(routes.map(|route| keys(&route)));
        distinct
            .into_iter()
            .flat_map(|keys| self.near_keys(keys))
            .collect()
    }

    fn near_keys(&self, (hosts, paths): (Vec<Arc<str>>, Vec<Arc<str>>)) -> BTreeSet<Uuid> {
        let mut found = BTreeSet::new();
        for host in BTreeSet::from_iter(hosts.iter().flat_map(|host| covering(host))) {
            let from = |path: &str| {
                let rest = self
                    .0
                    .range((Arc::<str>::from(&*host), Arc::<str>::from(path), Uuid::nil())..);
                rest.take_while(|(other, ..)| **other == *host)
            };
            if from("").next().is_none() {
                continue;
            }
            for path in &paths {
                for start in (1..path.len()).filter_map(|end| path.get(..end)) {
                    let same = from(start).take_while(|(_, other, _)| **other == *start);
                    found.extend(same.map(|(.., id)| *id));
                }
                let longer = from(path).take_while(|(_, other, _)| other.starts_with(&**path));
                found.extend(longer.map(|(.., id)| *id));
            }
        }
        found
    }
}

/// Returns the host keys of the routes that may match `host`.
fn covering(host: &str) -> Vec<String> {
    if host.is_empty() || host.contains('*') {
        return vec![EVERY_HOST.to_owned()];
    }
    let mut keys = vec![String::new(), host.to_owned()];
    for (at, _) in host.match_indices('.') {
        keys.extend([format!("*{}", &host[at..]), format!("{}*", &host[..=at])]);
    }
    keys
}

/// Returns the host keys and the path keys of a route. The empty host key stands for any host.
fn keys(route: &RouteRecord) -> (Vec<Arc<str>>, Vec<Arc<str>>) {
    if route.traffic() == Traffic::Stream {
        return (vec![Arc::default()], vec![STREAMS.into()]);
    }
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
    let rooted = |path: &str| Arc::from(if path.starts_with('/') { path } else { "/" });
    let mut paths: Vec<Arc<str>> = of_fields.chain(of_rules).map(rooted).collect();
    paths.extend(paths.is_empty().then(|| "/".into()));
    let without_port = |host: &String| Arc::from(host.split(':').next().unwrap_or(host).to_ascii_lowercase());
    let mut hosts: Vec<Arc<str>> = route.hosts.iter().flatten().map(without_port).collect();
    if hosts.is_empty() || hosts.len() * paths.len() > PAIRS_MAX {
        hosts = vec![Arc::default()];
    }
    (hosts, paths)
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
