//! Which services a changed record concerns: those that it belonged to before the change, and those after it.

use crate::config::{CompiledConfig, builder::ConfigBuilder, changes::Touched, compile::ServiceHost};
use std::sync::Arc;
use troop_stdx::clock::now_s;
use troop_store::Revision;
use uuid::Uuid;

impl ConfigBuilder {
    /// Notes what `change` touches, which puts or removes this record.
    pub fn noting(&mut self, schema: &str, id: Uuid, revision: Revision, change: impl FnOnce(&mut Self)) {
        let config = &self.config;
        let mut touched = config.touched_by(schema, id);
        let ids: Vec<Uuid> = match schema {
            "routes" => vec![id],
            "services" => {
                let own = config.routes_of.range((id, Uuid::nil())..=(id, Uuid::max()));
                own.map(|(_, route)| *route).collect()
            }
            _ => Vec::new(),
        };
        let served = ids.iter().filter(|route| config.router.get(**route).is_some());
        let mut routes: Vec<_> = served
            .filter_map(|route| config.routes.get(route).cloned())
            .collect();
        change(self);
        routes.retain(|route| schema == "routes" || self.config.router.get(route.settings.id).is_none());
        touched.extend(routes.into_iter().map(Touched::Route));
        touched.extend(self.config.touched_by(schema, id));
        self.config.changes.add(touched, revision.get(), now_s());
    }

    pub fn note_new_code(&mut self, plugin: &str, revision: Revision) {
        let config = &self.config;
        let instances = config.code_dependents.values().filter(|own| own.name == plugin);
        let touched = instances
            .flat_map(|own| config.touched_by("plugins", own.id))
            .collect();
        self.config.changes.add(touched, revision.get(), now_s());
    }
}

impl CompiledConfig {
    /// The last revision since `from_s` that has touched the service.
    pub fn last_change_of(&self, service: Uuid, from_s: u64) -> Option<u64> {
        let host = match self.service(service).map(|own| &own.host) {
            Some(ServiceHost::Name(name)) => Some(&**name),
            _ => None,
        };
        let mut ids = vec![service];
        if let Some(record) = self.tls_services.get(&service) {
            ids.extend(record.client_certificate.as_ref().map(|own| own.id));
            ids.extend(record.ca_certificates.iter().flatten().copied());
        }
        let upstream = host.and_then(|host| self.upstream_records.get(&self.upstreams.get(host)?.id));
        ids.extend(
            upstream
                .and_then(|own| own.client_certificate.as_ref())
                .map(|own| own.id),
        );
        let found = self.changes.since(from_s).find(|change| match &change.touched {
            Touched::AllServices => true,
            Touched::Entity(id) => ids.contains(id),
            Touched::Upstream(name) => host == Some(&**name),
            Touched::Route(_) => false,
        });
        found.map(|change| change.revision)
    }

    fn touched_by(&self, schema: &str, id: Uuid) -> Vec<Touched> {
        let touched = match schema {
            "services" | "certificates" | "ca_certificates" => Some(vec![Touched::Entity(id)]),
            "routes" => self.routes.get(&id).map(|route| {
                let backends = route.forwarding.iter().flat_map(|own| &own.backends);
                let services = backends.filter_map(|own| self.service_keys.id(own.service.as_ref()?));
                services
                    .chain([route.service.unwrap_or_default()])
                    .map(Touched::Entity)
                    .collect()
            }),
            "plugins" => self
                .instances
                .scope_of(id)
                .map(|scope| match (scope.route, scope.service) {
                    (_, Some(service)) => vec![Touched::Entity(service)],
                    (Some(route), None) => self.touched_by("routes", route),
                    (None, None) => vec![Touched::AllServices],
                }),
            "upstreams" => {
                let upstream = self.upstream_records.get(&id);
                upstream.map(|own| vec![Touched::Upstream(Arc::clone(&own.name))])
            }
            "targets" => {
                let upstream = self.upstream_of_target.get(&id);
                upstream.map(|own| self.touched_by("upstreams", *own))
            }
            "vaults" => {
                let plugins = self.vault_dependents.keys();
                Some(plugins.flat_map(|own| self.touched_by("plugins", *own)).collect())
            }
            _ => None,
        };
        touched.unwrap_or_default()
    }
}
