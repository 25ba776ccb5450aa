//! All routes of one configuration, in a persistent data structure.
//!
//! Clones share all data, so changing a clone copies only the changed parts and does not affect requests that use the
//! old version. Routes that no index can tell apart are tried one after another, and a change copies their whole list.
//! A few hundred such routes are fine, but a hundred thousand are not.

use std::fmt;
use std::sync::Arc;

use imbl::{HashMap, OrdMap};
use uuid::Uuid;

use crate::bucket::Bucket;
use crate::candidate::{IndexedCandidate, split};
use crate::host::{HostPattern, HostRule, Ports, lower_case, split_host};
use crate::matched::Match;
use crate::prefix_tree::{Backward, Forward, PrefixTree};
use crate::ranked_list::{ListEdit, RankedList};
use crate::request::{Headers, RequestHead};
use crate::search::{PathTable, Search};
use crate::spec::RouteSpec;

/// The router for HTTP requests. `T` is a value that the caller stores with each route.
pub struct Router<T> {
    /// All routes by id. When a route is removed, its spec is needed to find its entries in the index.
    routes: OrdMap<Uuid, Installed<T>>,
    exact: HashMap<Box<str>, PathTable<T>>,
    /// The routes with a leading wildcard. `*.a.test` is stored under the bytes of `.a.test` in reverse order.
    suffixes: PrefixTree<PathTable<T>>,
    /// The routes with a trailing wildcard. `a.*` is stored under the key `a.`.
    prefixes: PrefixTree<PathTable<T>>,
    /// Routes without hosts.
    any: PathTable<T>,
}

struct Installed<T> {
    /// The spec is behind a pointer, because half of the slots in the nodes of the map are empty.
    spec: Arc<RouteSpec>,
    payload: Arc<T>,
}

impl<T> Clone for Installed<T> {
    fn clone(&self) -> Self {
        Installed {
            spec: Arc::clone(&self.spec),
            payload: Arc::clone(&self.payload),
        }
    }
}

impl<T> Clone for Router<T> {
    fn clone(&self) -> Self {
        Router {
            routes: self.routes.clone(),
            exact: self.exact.clone(),
            suffixes: self.suffixes.clone(),
            prefixes: self.prefixes.clone(),
            any: self.any.clone(),
        }
    }
}

impl<T> Default for Router<T> {
    fn default() -> Self {
        Router {
            routes: OrdMap::new(),
            exact: HashMap::new(),
            suffixes: PrefixTree::default(),
            prefixes: PrefixTree::default(),
            any: PathTable::default(),
        }
    }
}

impl<T> fmt::Debug for Router<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Router")
            .field("routes", &self.len())
            .finish_non_exhaustive()
    }
}

impl<T> FromIterator<(RouteSpec, Arc<T>)> for Router<T> {
    fn from_iter<I: IntoIterator<Item = (RouteSpec, Arc<T>)>>(routes: I) -> Self {
        let mut router = Router::new();
        for (spec, payload) in routes {
            router.insert(spec, payload);
        }
        router
    }
}

impl<T> Router<T> {
    pub fn new() -> Self {
        Router::default()
    }

    pub fn len(&self) -> usize {
        self.routes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    pub fn get(&self, id: Uuid) -> Option<&Arc<T>> {
        self.routes.get(&id).map(|installed| &installed.payload)
    }

    pub(crate) fn installed(&self) -> impl Iterator<Item = (&RouteSpec, &Arc<T>)> {
        self.routes.values().map(|one| (&*one.spec, &one.payload))
    }

    /// Adds a route, or replaces the route with the same id.
    pub fn insert(&mut self, spec: impl Into<Arc<RouteSpec>>, payload: Arc<T>) {
        let spec: Arc<RouteSpec> = spec.into();
        self.remove(spec.id);
        for indexed in split(&spec, &payload) {
            for rule in host_rules(&spec.hosts) {
                self.index(&spec, rule, &indexed);
            }
        }
        self.routes.insert(spec.id, Installed { spec, payload });
    }

    /// Adds a route. If a route with the same id exists, only its payload is replaced, so no index entry has to move.
    pub fn insert_or_set_payload(&mut self, spec: impl Into<Arc<RouteSpec>>, payload: Arc<T>) {
        let spec: Arc<RouteSpec> = spec.into();
        let Some(installed) = self.routes.get_mut(&spec.id) else {
            return self.insert(spec, payload);
        };
        installed.payload = payload;
        let installed = installed.clone();
        self.edit_lists(&installed, RankedList::set_payload);
    }

    /// Removes a route and returns whether it existed.
    pub fn remove(&mut self, id: Uuid) -> bool {
        let Some(installed) = self.routes.remove(&id) else {
            return false;
        };
        self.edit_lists(&installed, RankedList::withdraw);
        true
    }

    /// The matching route with the highest rank.
    pub fn find<H: Headers + ?Sized>(&self, head: &RequestHead<'_, H>) -> Option<Match<'_, T>> {
        let (host, host_port) = split_host(head.host);
        self.find_split(head, &lower_case(host), host_port)
    }

    /// Like `find`, for a caller that already has the result of [`split_host`] for `head.host`. `host` must be in lower
    /// case.
    pub fn find_split<H: Headers + ?Sized>(
        &self,
        head: &RequestHead<'_, H>,
        host: &str,
        host_port: Option<u16>,
    ) -> Option<Match<'_, T>> {
        let mut search = Search::new(head, Ports::new(head, host_port));
        if !host.is_empty() {
            for table in self.tables_of(host) {
                search.visit(table);
            }
        }
        search.visit(&self.any);
        search.finish()
    }

    /// All tables that a lookup for `host` visits.
    pub(crate) fn tables_with_any<'r>(&'r self, host: &str) -> impl Iterator<Item = &'r PathTable<T>> {
        let of_host = self.tables_of(host).filter(move |_| !host.is_empty());
        of_host.chain([&self.any])
    }

    /// The tables of all host patterns that match `host`.
    fn tables_of<'r>(&'r self, host: &str) -> impl Iterator<Item = &'r PathTable<T>> {
        let exact = self.exact.get(host);
        let prefixes = self.prefixes.prefixes_of(Forward(host.as_bytes()));
        let suffixes = self.suffixes.prefixes_of(Backward(host.as_bytes()));
        exact
            .into_iter()
            .chain(prefixes.map(|(_, table)| table))
            .chain(suffixes.map(|(_, table)| table))
    }

    fn index(&mut self, spec: &RouteSpec, rule: Option<&HostRule>, indexed: &IndexedCandidate<T>) {
        self.edit_table(rule, |table| {
            for prefix in &indexed.prefixes {
                table.edit(prefix, |slot| {
                    Bucket::add(slot, indexed.candidate.for_host(spec, rule))
                });
            }
        });
    }

    fn edit_lists(&mut self, Installed { spec, payload }: &Installed<T>, change: ListEdit<T>) {
        for indexed in split(spec, payload) {
            for rule in host_rules(&spec.hosts) {
                let candidate = indexed.candidate.for_host(spec, rule);
                self.edit_table(rule, |table| {
                    for prefix in &indexed.prefixes {
                        table.edit(prefix, |slot| Bucket::edit_lists(slot, &candidate, change));
                    }
                });
            }
        }
    }

    /// Edits the table of a host pattern. Creates it if needed and removes it if it is empty afterwards.
    fn edit_table(&mut self, rule: Option<&HostRule>, change: impl FnOnce(&mut PathTable<T>)) {
        match rule.map(|rule| &rule.pattern) {
            None => change(&mut self.any),
            Some(HostPattern::Prefix(prefix)) => {
                self.prefixes
                    .edit(prefix.as_bytes(), |slot| edit_slot(slot, change));
            }
            Some(HostPattern::Suffix(suffix)) => {
                let reversed: Vec<u8> = suffix.bytes().rev().collect();
                self.suffixes.edit(&reversed, |slot| edit_slot(slot, change));
            }
            Some(HostPattern::Exact(host)) => {
                let mut slot = self.exact.remove(host);
                edit_slot(&mut slot, change);
                if let Some(table) = slot {
                    self.exact.insert(host.clone(), table);
                }
            }
        }
    }
}

/// The hosts of a route, or one `None` if it has none.
fn host_rules(hosts: &[HostRule]) -> impl Iterator<Item = Option<&HostRule>> {
    let none = hosts.is_empty().then_some(None);
    hosts.iter().map(Some).chain(none)
}

fn edit_slot<T>(slot: &mut Option<PathTable<T>>, change: impl FnOnce(&mut PathTable<T>)) {
    let table = slot.get_or_insert_default();
    change(table);
    if table.is_empty() {
        *slot = None;
    }
}
