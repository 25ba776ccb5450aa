//! Decides for which server names the TLS handshake requests a client certificate. The route is not known yet, so one
//! is requested for the `snis` of every route with a plugin that needs it. Kong: it is always requested if such a
//! plugin is global or on a route without `snis`. Other names and listeners are left alone, because browsers may show a
//! dialog.

use crate::{
    compile::RouteEntry, listener_tls::AUTHORITY_NAMES_MAX_BYTES, plugins::PluginInstance,
    tls_clients::UpstreamTlsCache,
};
use rustls::DistinguishedName;
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};
use troop_plugin_api::{CertificateRequest, Scope};
use uuid::Uuid;

#[derive(Clone, Default)]
pub struct CertificateRequests {
    instances: imbl::HashMap<Uuid, Arc<Instance>>,
    /// The lookup index, or `None` if no plugin instance requests client certificates.
    index: Option<Arc<Index>>,
    is_outdated: bool,
}

struct Instance {
    plugin: &'static str,
    scope: Scope,
    request: CertificateRequest,
}

/// The ids of the CA certificates whose names are sent in the certificate request.
type Authorities = BTreeSet<Uuid>;

#[derive(Default)]
struct ServerNames {
    /// Set if every client is asked for a certificate, including clients that send no SNI.
    always: Option<Authorities>,
    exact: HashMap<String, Authorities>,
    /// The wildcard server names, which begin or end with `*`.
    patterns: HashMap<String, Authorities>,
}

#[derive(Default)]
struct Index {
    /// The CAs of global plugin instances, which apply on all ports.
    global: Option<Authorities>,
    /// The server names for the proxy ports from the node's settings, as opposed to listener entities.
    unattached: ServerNames,
    /// The server names for each listener entity, by listener name.
    attached: HashMap<Arc<str>, ServerNames>,
    subjects: HashMap<Uuid, DistinguishedName>,
    /// The CA certificates that plugin instances refer to but that do not exist.
    missing: BTreeSet<Uuid>,
}

impl CertificateRequests {
    /// Records whether a changed plugin instance requests client certificates. `None` means that the instance was
    /// removed.
    pub fn set(&mut self, id: Uuid, instance: Option<&PluginInstance>) {
        let wanting = instance.and_then(|instance| {
            Some(Instance {
                plugin: instance.position.plugin(),
                scope: instance.scope,
                request: instance.handler.certificate_request()?.clone(),
            })
        });
        self.is_outdated |= wanting.is_some() || self.instances.contains_key(&id);
        match wanting {
            Some(instance) => self.instances.insert(id, Arc::new(instance)),
            None => self.instances.remove(&id),
        };
    }

    /// Marks the index as outdated, after a route or a CA certificate has changed.
    pub fn invalidate(&mut self) {
        self.is_outdated |= !self.instances.is_empty();
    }

    pub fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// Rebuilds the index. `routes` returns the routes in a plugin's scope, or `None` for a global scope. The result
    /// has a warning for each missing CA certificate, and `None` for each one that is no longer missing.
    pub fn rebuild(
        &mut self,
        routes: impl Fn(Scope) -> Option<Vec<Arc<RouteEntry>>>,
        authorities: &UpstreamTlsCache,
    ) -> HashMap<Uuid, Option<String>> {
        let before = self.index.iter().flat_map(|index| &index.missing);
        let mut problems: HashMap<_, _> = before.map(|id| (*id, None)).collect();
        let mut index = Index::default();
        for (id, instance) in &self.instances {
            for authority in &instance.request.authorities {
                if !index.add_subject(*authority, authorities) && index.missing.insert(*authority) {
                    let plugin = instance.plugin;
                    let problem = format!(
                        "plugin {plugin} {id} refuses the clients of CA certificate {authority}, which does not exist"
                    );
                    problems.insert(*authority, Some(problem));
                }
            }
            index.add(&instance.request, routes(instance.scope));
        }
        self.index = (!self.instances.is_empty()).then(|| Arc::new(index));
        self.is_outdated = false;
        problems
    }

    /// Returns whether the decision to request a client certificate depends on the SNI. `listener` is the listener's
    /// name, or `None` for the proxy ports from the node's settings.
    pub fn depend_on_name(&self, listener: Option<&str>) -> bool {
        let server_names = self.index.as_ref().and_then(|index| index.of(listener));
        server_names
            .is_some_and(|server_names| !server_names.exact.is_empty() || !server_names.patterns.is_empty())
    }

    /// Returns the CA names to send in the certificate request, or `None` if this client is not asked for a
    /// certificate.
    pub fn find(&self, listener: Option<&str>, sni: Option<&str>) -> Option<Vec<DistinguishedName>> {
        let index = self.index.as_ref()?;
        let name = canonical(sni.unwrap_or_default());
        let server_names = index.of(listener).into_iter().flat_map(|server_names| {
            let patterns = server_names
                .patterns
                .iter()
                .filter(|(pattern, _)| fits(pattern, &name));
            patterns
                .map(|(_, ids)| ids)
                .chain(server_names.exact.get(&name))
                .chain(&server_names.always)
        });
        let mut found = server_names.chain(&index.global).peekable();
        found.peek()?;
        let ids: BTreeSet<_> = found.flatten().collect();
        let names = || ids.iter().filter_map(|id| index.subjects.get(*id));
        let bytes: usize = names().map(|name| name.as_ref().len() + 2).sum();
        Some(
            names()
                .filter(|_| bytes <= AUTHORITY_NAMES_MAX_BYTES)
                .cloned()
                .collect(),
        )
    }
}

impl Index {
    fn of(&self, listener: Option<&str>) -> Option<&ServerNames> {
        listener.map_or(Some(&self.unattached), |name| self.attached.get(name))
    }

    /// Caches the subject name of a CA certificate. Returns `false` if there is no such certificate.
    fn add_subject(&mut self, id: Uuid, authorities: &UpstreamTlsCache) -> bool {
        if !self.subjects.contains_key(&id)
            && let Some(der) = authorities.authority(id)
            && let Ok((_, parsed)) = x509_parser::parse_x509_certificate(der)
        {
            self.subjects
                .insert(id, parsed.subject().as_raw().to_vec().into());
        }
        self.subjects.contains_key(&id)
    }

    fn add(&mut self, request: &CertificateRequest, routes: Option<Vec<Arc<RouteEntry>>>) {
        let named: &[Uuid] = if request.names_authorities {
            &request.authorities
        } else {
            &[]
        };
        let Some(routes) = routes else {
            return self.global.get_or_insert_default().extend(named);
        };
        for route in routes {
            if route.listeners().is_none() {
                self.unattached.add(route.snis(), named);
            }
            for listener in route.listeners().unwrap_or_default() {
                let server_names = self.attached.entry(Arc::clone(listener)).or_default();
                server_names.add(route.snis(), named);
            }
        }
    }
}

impl ServerNames {
    fn add(&mut self, snis: &[String], named: &[Uuid]) {
        if snis.is_empty() {
            self.always.get_or_insert_default().extend(named);
        }
        for sni in snis {
            let names = if sni.contains('*') {
                &mut self.patterns
            } else {
                &mut self.exact
            };
            names.entry(canonical(sni)).or_default().extend(named);
        }
    }
}

/// Normalizes a server name as the router does: lower case, without a trailing dot.
fn canonical(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

fn fits(pattern: &str, name: &str) -> bool {
    let (start, end) = pattern.split_once('*').unwrap_or_default();
    name.starts_with(start) && name.ends_with(end)
}
