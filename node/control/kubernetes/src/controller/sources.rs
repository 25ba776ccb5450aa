//! The watches of one term, and whether all of them are current. While one is not, nothing is written: with the routes
//! of now and the Services of before, a route would be closed for no reason. A custom kind that keeps failing alone is
//! left behind where that is safe: its objects stay as they were last seen, and the others go on.

use crate::{
    api::{Api, Source, Update, watch},
    model::{Key, Namespace, Options, Parsed, Parser, Resource, Resources, Service, Translators},
};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use tokio::{
    sync::mpsc::{Receiver, channel},
    task::JoinSet,
};

/// Updates that wait while a change is committed, and become the next one together. Then the watches wait.
pub const UPDATES_MAX: usize = 1_024;

/// Watches that fail together do not recover in the same moment.
const ALONE_AFTER: Duration = Duration::from_secs(3);
/// They protect routes that do not name them, so a new route would be served without them.
const IMPLICIT_GUARDS: [&str; 2] = ["BackendTLSPolicy", "KongClusterPlugin"];

#[derive(Default)]
struct Outdated {
    error: Option<String>,
    was_listed: bool,
    /// Its first failure while namespaces could be watched.
    alone_since: Option<Instant>,
    /// `None` until that is decided.
    is_left_behind: Option<bool>,
}

pub struct Sources {
    outdated: BTreeMap<Source, Outdated>,
    /// They end when this is dropped.
    _watches: JoinSet<()>,
}

impl Sources {
    pub fn start(
        api: &Api,
        options: &Options,
        translators: &Translators,
    ) -> (Self, Receiver<(Source, Update<Parsed>)>) {
        let (sender, updates) = channel(UPDATES_MAX);
        let (mut outdated, mut watches) = (BTreeMap::new(), JoinSet::new());
        for (&kind, &parser) in &translators.kinds {
            let mut namespaces: Vec<_> = options.namespaces.iter().cloned().map(Some).collect();
            if namespaces.is_empty() || !kind.is_namespaced {
                namespaces = vec![None];
            } else if kind == Service::KIND {
                namespaces.extend(options.service.as_ref().map(|own| Some(own.namespace.clone())));
            }
            let parser = if kind.is_on_demand {
                Parsed::name_only as Parser
            } else {
                parser
            };
            for namespace in namespaces {
                let source = Source { kind, namespace };
                if outdated.insert(source.clone(), Outdated::default()).is_none() {
                    watches.spawn(watch(api.clone(), source, parser, sender.clone()));
                }
            }
        }
        let sources = Sources {
            outdated,
            _watches: watches,
        };
        (sources, updates)
    }

    pub fn listed(&mut self, source: &Source) {
        self.outdated.remove(source);
    }

    /// `has_stored` tells whether a collection of the store has entities of the source. Without a list of it they would
    /// be deleted.
    pub fn failed(
        &mut self,
        source: &Source,
        error: String,
        now: Instant,
        has_stored: impl FnOnce(&str) -> bool,
    ) {
        let is_alone = !self.outdated.keys().any(|other| other.kind == Namespace::KIND);
        let listed = Outdated {
            was_listed: true,
            ..Outdated::default()
        };
        let state = self.outdated.entry(source.clone()).or_insert(listed);
        state.error = Some(error);
        state.alone_since = state.alone_since.or(Some(now)).filter(|_| is_alone);
        if state.is_left_behind.is_some() || state.alone_since.is_none_or(|since| now < since + ALONE_AFTER) {
            return;
        }
        state.is_left_behind = Some(match source.kind.name {
            name if state.was_listed => source.kind.is_custom() && !IMPLICIT_GUARDS.contains(&name),
            "HTTPRoute" | "GRPCRoute" | "TLSRoute" | "TCPRoute" | "UDPRoute" => !has_stored("routes"),
            "ListenerSet" => !has_stored("listeners"),
            "KongConsumer" => !has_stored("consumers"),
            "KongConsumerGroup" => !has_stored("consumer_groups"),
            "TCPIngress" | "UDPIngress" | "KongVault" => true,
            // The store does not show what depends on them.
            _ => false,
        });
    }

    /// Those that are not current and whose namespace does not exist. They are empty, and cannot be listed to prove it
    /// if troop's role went with the namespace.
    pub fn without_namespace(&self, resources: &Resources) -> Vec<Source> {
        let sources = self.outdated.keys();
        if sources.clone().any(|source| source.kind == Namespace::KIND) {
            return Vec::new();
        }
        let is_missing = |name: &str| resources.get(Namespace::KIND, &Key::new("", name)).is_none();
        let sources = sources.filter(|source| source.namespace.as_deref().is_some_and(is_missing));
        sources.cloned().collect()
    }

    /// Why nothing may be written.
    pub fn obstacle(&self) -> Option<String> {
        self.describe(false)
    }

    /// What is not followed although the rest is.
    pub fn left_behind(&self) -> Option<String> {
        self.describe(true)
            .map(|text| format!("{text}. Changes of other kinds are applied"))
    }

    fn describe(&self, is_left_behind: bool) -> Option<String> {
        let outdated = self.outdated.iter();
        let outdated = outdated.filter(|(_, state)| state.is_left_behind.unwrap_or(false) == is_left_behind);
        let (first, _) = outdated.clone().next()?;
        let mut failed = outdated.filter_map(|(source, state)| Some((source, state.error.as_ref()?)));
        let Some((source, error)) = failed.next() else {
            return Some(format!("the API server has not listed {first} yet"));
        };
        Some(match failed.count() {
            0 => format!("cannot watch {source}: {error}"),
            others => format!("cannot watch {source} and {others} more: {error}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_that_fails_alone_holds_up_the_others_only_if_they_need_it() {
        let kinds = crate::translators::all().kinds;
        let source = |name: &str| Source {
            kind: kinds.keys().copied().find(|kind| kind.name == name).unwrap(),
            namespace: None,
        };
        for (name, unlisted, has_stored, goes_on) in [
            ("UDPRoute", None, true, true),
            ("UDPRoute", Some("UDPRoute"), false, true),
            ("UDPRoute", Some("UDPRoute"), true, false),
            ("UDPRoute", Some("Namespace"), false, false),
            ("KongPlugin", None, true, true),
            ("KongPlugin", Some("KongPlugin"), false, false),
            ("BackendTLSPolicy", None, false, false),
            ("Service", None, false, false),
        ] {
            let mut sources = Sources {
                outdated: BTreeMap::from_iter(unlisted.map(|name| (source(name), Outdated::default()))),
                _watches: JoinSet::new(),
            };
            let now = Instant::now();
            sources.failed(&source(name), "403".into(), now, |_| has_stored);
            assert!(sources.obstacle().is_some());
            sources.failed(&source(name), "403".into(), now + ALONE_AFTER, |_| has_stored);
            assert_eq!(sources.obstacle().is_none(), goes_on, "{name} {unlisted:?}");
            assert_eq!(sources.left_behind().is_some(), goes_on);
            sources.listed(&source(name));
            assert_eq!(sources.left_behind(), None);
        }
    }
}
