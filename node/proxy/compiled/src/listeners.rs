//! The `listeners` entities: which listener a connection or request belongs to, and the routes of each listener.
//!
//! Routers are stored by listener name, whether or not that listener exists. A listener change therefore recompiles no
//! route, a route change recompiles no listener, and a route whose listener is missing is not served.

pub mod listener;
pub mod ports;

use crate::{
    certificates::Certificates,
    compile::Route,
    listeners::{
        listener::{Listener, ListenerRecord},
        ports::Ports,
    },
    tls_clients::UpstreamTlsCache,
};
use imbl::HashMap;
use rustls::crypto::CryptoProvider;
use std::{collections::BTreeSet, sync::Arc};
use troop_backends::CertifiedKeys;
use troop_router::{RouteSpec, Router};
use uuid::Uuid;

#[derive(Clone, Default)]
pub struct Listeners {
    /// The listeners by port. This value is replaced as a whole when a listener changes, and only then.
    pub ports: Arc<Ports>,
    compiled: HashMap<Uuid, Arc<Listener>>,
    /// The HTTP router of each listener, by listener name. Every router in this map has at least one route.
    routers: HashMap<Arc<str>, Router<Route>>,
    /// The listeners that were written, or deleted (`None`), since the last [`Listeners::finish`].
    changed: HashMap<Uuid, Option<Arc<ListenerRecord>>>,
    /// Whether a listener name has gained its first route or lost its last one.
    are_names_changed: bool,
}

impl Listeners {
    pub fn put(&mut self, record: ListenerRecord) {
        self.changed.insert(record.id, Some(Arc::new(record)));
    }

    pub fn remove(&mut self, id: Uuid) {
        self.changed.insert(id, None);
    }

    /// Returns the listener's router, or `None` if it has no HTTP routes.
    pub fn router(&self, listener: &Listener) -> Option<&Router<Route>> {
        self.routers.get(&listener.record.name)
    }

    pub fn insert_route(&mut self, listener: &Arc<str>, spec: Arc<RouteSpec>, route: Arc<Route>) {
        let router = self.routers.entry(Arc::clone(listener)).or_default();
        self.are_names_changed |= router.is_empty();
        router.insert_or_set_payload(spec, route);
    }

    pub fn remove_route(&mut self, listener: &Arc<str>, id: Uuid) {
        let Some(router) = self.routers.get_mut(listener) else {
            return;
        };
        router.remove(id);
        if router.is_empty() {
            self.routers.remove(listener);
            self.are_names_changed = true;
        }
    }

    /// Marks the listeners that use any of these certificates or CA certificates as changed.
    pub fn invalidate(&mut self, certificates: &BTreeSet<Uuid>) {
        for (id, listener) in &self.compiled {
            if listener.record.uses_any_of(certificates) && !self.changed.contains_key(id) {
                self.changed.insert(*id, Some(Arc::clone(&listener.record)));
            }
        }
    }

    /// Compiles the changed listeners. Returns whether the result of [`Listeners::missing`] may have changed.
    pub fn finish(
        &mut self,
        certificates: &Certificates,
        authorities: &UpstreamTlsCache,
        provider: &Arc<CryptoProvider>,
    ) -> bool {
        let are_names_changed = std::mem::take(&mut self.are_names_changed);
        if self.changed.is_empty() {
            return are_names_changed;
        }
        for (id, record) in std::mem::take(&mut self.changed) {
            match record {
                Some(record) => {
                    let listener = Listener::compile(record, certificates, authorities, provider);
                    self.compiled.insert(id, Arc::new(listener))
                }
                None => self.compiled.remove(&id),
            };
        }
        self.ports = Arc::new(Ports::new(self.compiled.values().cloned().collect()));
        true
    }

    /// Returns the listener names that routes refer to but that no listener has. `of_streams` supplies the names from
    /// stream routes.
    pub fn missing<'n>(&'n self, of_streams: impl Iterator<Item = &'n Arc<str>>) -> BTreeSet<&'n str> {
        let mut names: BTreeSet<&str> = self
            .routers
            .keys()
            .chain(of_streams)
            .map(|name| &**name)
            .collect();
        for listener in self.compiled.values() {
            names.remove(&*listener.record.name);
        }
        names
    }

    /// Returns the certificates of all enabled listeners, each with the listener's name.
    pub fn certificates(&self) -> impl Iterator<Item = (&str, &Arc<CertifiedKeys>)> {
        self.compiled.values().flat_map(|listener| {
            let configured = listener.tls.iter().flat_map(|tls| &tls.certificates);
            configured
                .flat_map(|configured| &configured.0)
                .map(move |keys| (&*listener.record.name, keys))
        })
    }
}
