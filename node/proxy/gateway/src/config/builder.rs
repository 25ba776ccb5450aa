//! Builds the next compiled configuration from the current one and a set of changed records.
//!
//! The cost follows the change, not the size of the configuration. Upstreams are rebuilt once at the end,
//! however many of their targets changed.

mod rotation;

use crate::{
    balancing::{
        resolver::Resolver,
        upstream::{TargetEntry, Upstream},
    },
    config::{
        CompiledConfig,
        compile::{Route, RouteEntry, Service},
        plugins::{PluginInstance, PluginRegistry},
        route_backends::route_of,
        stream_routes::StreamEntry,
        tls_clients::UpstreamTlsKey,
        unusable::listed,
        vaults::{Vaults, is_reference},
    },
    records::{
        AuthorityRecord, CONFIG_ENTITIES, CertificateRecord, CompileError, KeyRecord, PluginRecord,
        RouteRecord, ServiceRecord, TargetRecord, UpstreamRecord, read,
    },
};
use std::{collections::BTreeSet, sync::Arc};
use troop_model::{Protocols, Traffic};
use troop_plugin_api::Scope;
use troop_router::Router;
use troop_store::Revision;
use uuid::Uuid;

pub(crate) struct ConfigBuilder {
    config: CompiledConfig,
    plugin_registry: Arc<PluginRegistry>,
    upstreams: BTreeSet<Uuid>,
    vaults_changed: bool,
    /// Certificates and authorities that were written or deleted.
    changed_certificates: BTreeSet<Uuid>,
    streams_changed: bool,
}

fn may_hold_vault_reference(bytes: &[u8]) -> bool {
    const MARK: &[u8] = b"{vault://";
    bytes.windows(MARK.len()).any(|window| window == MARK)
}

impl ConfigBuilder {
    /// Starts from the current configuration, or from [`CompiledConfig::default`] to build a whole one.
    pub fn new(mut config: CompiledConfig, plugin_registry: Arc<PluginRegistry>) -> Self {
        config.vaults.settings = plugin_registry.vault_settings().clone();
        ConfigBuilder {
            config,
            plugin_registry,
            upstreams: BTreeSet::new(),
            vaults_changed: false,
            changed_certificates: BTreeSet::new(),
            streams_changed: false,
        }
    }

    pub fn vaults(&self) -> &Vaults {
        &self.config.vaults
    }

    /// As [`ConfigBuilder::apply`] for a committed record, which the model gets too.
    pub fn apply_committed(
        &mut self,
        schema: &str,
        id: Uuid,
        written: Option<&[u8]>,
        revision: Revision,
    ) -> Result<(), CompileError> {
        self.config.model.apply(schema, id, written, revision.get());
        self.apply(schema, id, written)
    }

    /// Applies a record that was written, or with `None` deleted. One that cannot be compiled also replaces its previous
    /// version, which a node that starts now would not have either. The configuration then keeps the reason.
    pub fn apply(&mut self, schema: &str, id: Uuid, written: Option<&[u8]>) -> Result<(), CompileError> {
        let Some(schema) = CONFIG_ENTITIES.into_iter().find(|own| *own == schema) else {
            return Ok(());
        };
        self.config.unusable.set(schema, id, None);
        let Some(bytes) = written else {
            self.remove(schema, id);
            return Ok(());
        };
        self.put(schema, bytes).inspect_err(|error| {
            if !matches!(error, CompileError::Unusable) {
                self.put_unreadable(schema, id, bytes, error);
            }
        })
    }

    /// A plugin and a certificate stay, and fail what depends on them. Any other entity is left out.
    fn put_unreadable(&mut self, schema: &'static str, id: Uuid, bytes: &[u8], error: &CompileError) {
        self.remove(schema, id);
        if schema == "plugins" {
            // The reason of the error may quote a secret.
            let record = PluginRecord::unreadable(id, bytes);
            return self.set_plugin_instance(id, self.plugin_registry.compile(&record, &self.config.vaults));
        }
        let problem = if schema == "certificates" {
            self.config.certificates.put_unusable(id);
            format!(
                "certificate {id} fails handshakes for its names, and requests that need it: the record cannot be read"
            )
        } else {
            format!("{schema}/{id} is not served: {error}")
        };
        self.config.unusable.set(schema, id, Some(&problem));
    }

    fn put(&mut self, schema: &str, bytes: &[u8]) -> Result<(), CompileError> {
        match schema {
            "certificates" => self.put_certificate(&Arc::new(read(schema, bytes)?))?,
            "snis" => self.config.certificates.put_sni(read(schema, bytes)?),
            "ca_certificates" => self.put_authority(read(schema, bytes)?)?,
            "keys" => self.put_key(&Arc::new(read(schema, bytes)?)),
            "listeners" => self.config.listeners.put(read(schema, bytes)?),
            "services" => self.put_service_record(read(schema, bytes)?)?,
            "routes" => self.put_route(bytes)?,
            "plugins" => self.put_plugin(bytes)?,
            "upstreams" => self.put_upstream(bytes)?,
            "targets" => self.put_target(bytes)?,
            "vaults" => {
                self.config.vaults.put(read(schema, bytes)?);
                self.vaults_changed = true;
            }
            _ => {}
        }
        Ok(())
    }

    fn remove(&mut self, schema: &str, id: Uuid) {
        match schema {
            "certificates" => {
                self.config.certificates.remove(id);
                self.config.vaults.assign("certificates", id);
                self.changed_certificates.insert(id);
            }
            "ca_certificates" => {
                self.config.upstream_tls.remove_authority(id);
                self.changed_certificates.insert(id);
            }
            "keys" => {
                self.config.keys.remove(&id);
                self.config.vaults.assign("keys", id);
            }
            "snis" => self.config.certificates.remove_sni(id),
            "listeners" => self.config.listeners.remove(id),
            "services" => {
                self.config.tls_services.remove(&id);
                self.replace_service(id, None);
            }
            "routes" => self.remove_route(id),
            "plugins" => {
                self.set_plugin_instance(id, None);
                self.config.vault_dependents.remove(&id);
                self.config.code_dependents.remove(&id);
            }
            "upstreams" => self.remove_upstream(id),
            "targets" => self.remove_target(id),
            "vaults" => {
                self.config.vaults.remove(id);
                self.vaults_changed = true;
            }
            _ => {}
        }
    }

    /// The new configuration, and the upstreams that were rebuilt.
    pub fn finish(mut self, revision: Revision, resolver: &Resolver) -> (CompiledConfig, Vec<Arc<Upstream>>) {
        self.config.revision = revision;
        if self.vaults_changed {
            self.reload_vault_references();
        }
        if !self.changed_certificates.is_empty() {
            self.config.certificate_requests.invalidate();
            self.config.listeners.invalidate(&self.changed_certificates);
            self.rebuild_tls();
        }
        self.rebuild_certificate_requests();
        if self.streams_changed {
            let (services, keys) = (&self.config.services, &self.config.service_keys);
            self.config
                .streams
                .rebuild_router(|key| services.get(&keys.id(key)?).cloned());
        }
        self.finish_listeners();
        let rebuilt = std::mem::take(&mut self.upstreams);
        let rebuilt = rebuilt
            .into_iter()
            .filter_map(|id| self.rebuild_upstream(id, resolver))
            .collect();
        (self.config, rebuilt)
    }

    /// The router of the new configuration. Nothing else is completed.
    pub fn into_router(self) -> Router<Route> {
        self.config.router
    }

    fn put_certificate(&mut self, record: &Arc<CertificateRecord>) -> Result<(), CompileError> {
        let (config, id) = (&mut self.config, record.id);
        self.changed_certificates.insert(id);
        let put = config
            .certificates
            .put(record, &config.vaults, self.plugin_registry.provider());
        config.vaults.assign("certificates", id);
        let problem = put.err().map(|reason| {
            format!("certificate {id} fails handshakes for its names, and requests that need it: {reason}")
        });
        config.unusable.set("certificates", id, problem.as_deref());
        problem.map_or(Ok(()), |_| Err(CompileError::Unusable))
    }

    fn put_key(&mut self, record: &Arc<KeyRecord>) {
        let (config, id) = (&mut self.config, record.id);
        let references: Vec<_> = record.texts().filter(|(_, text)| is_reference(text)).collect();
        let unresolved: Vec<_> = references
            .iter()
            .filter_map(|(field, text)| config.vaults.resolve(field, text).err())
            .collect();
        config.vaults.assign("keys", id);
        let problem = (!unresolved.is_empty())
            .then(|| format!("key {id} cannot be read by plugins: {}", listed(&unresolved)));
        config.unusable.set("keys", id, problem.as_deref());
        if references.is_empty() {
            config.keys.remove(&id);
        } else {
            config.keys.insert(id, Arc::clone(record));
        }
    }

    fn put_authority(&mut self, record: AuthorityRecord) -> Result<(), CompileError> {
        self.changed_certificates.insert(record.id);
        Ok(self.config.upstream_tls.put_authority(&record)?)
    }

    fn put_service_record(&mut self, record: Arc<ServiceRecord>) -> Result<(), CompileError> {
        let (id, tls_key) = (
            record.id,
            UpstreamTlsKey::of(&record, &self.plugin_registry.verification),
        );
        let service = self.compile_service(&record, &tls_key);
        // Also a service that cannot be compiled now: the certificate that it needs may change later.
        if tls_key.is_custom() {
            self.config.tls_services.insert(id, record);
        } else {
            self.config.tls_services.remove(&id);
        }
        let problem = service
            .as_ref()
            .err()
            .map(|error| format!("services/{id} is not served: {error}"));
        self.config.unusable.set("services", id, problem.as_deref());
        self.replace_service(id, service.ok().map(Arc::new));
        problem.map_or(Ok(()), |_| Err(CompileError::Unusable))
    }

    fn compile_service(
        &mut self,
        record: &ServiceRecord,
        tls_key: &UpstreamTlsKey,
    ) -> Result<Service, CompileError> {
        let CompiledConfig {
            upstream_tls: upstream_tls_cache,
            certificates,
            ..
        } = &mut self.config;
        let mut service = Service::compile(record, || {
            upstream_tls_cache.get(tls_key, certificates, self.plugin_registry.upstream_tls())
        })?;
        if let Some(limit) = &mut service.limit
            && let Some(earlier) = self.config.service(record.id).and_then(|own| own.limit.as_ref())
        {
            limit.continue_from(earlier);
        }
        Ok(service)
    }

    /// Rebuilds what uses changed certificates or authorities.
    fn rebuild_tls(&mut self) {
        let changed = std::mem::take(&mut self.changed_certificates);
        self.config.upstream_tls.invalidate(&changed);
        for record in self.config.tls_services.clone().values() {
            let tls_key = UpstreamTlsKey::of(record, &self.plugin_registry.verification);
            if tls_key.uses_any_of(&changed) {
                // A problem is noted and logged there.
                let _ = self.put_service_record(Arc::clone(record));
            }
        }
        let uses_changed = |record: &UpstreamRecord| {
            record
                .client_certificate
                .is_some_and(|certificate| changed.contains(&certificate.id))
        };
        let records = self.config.upstream_records.iter();
        let affected = records
            .filter(|(_, record)| uses_changed(record))
            .map(|(id, _)| *id);
        self.upstreams.extend(affected);
    }

    /// Compiles the listeners that have changed, and warns of those that routes name in vain.
    fn finish_listeners(&mut self) {
        let (config, provider) = (&mut self.config, self.plugin_registry.provider());
        let are_changed = config
            .listeners
            .finish(&config.certificates, &config.upstream_tls, provider);
        if are_changed || self.streams_changed {
            let mut missing = config.listeners.missing(config.streams.listener_names());
            if !missing.is_empty() {
                // What a route from Kubernetes lacks is in the status of its Gateway, and is no fault of the node.
                let routes = config.routes.iter();
                let routes = routes.map(|(id, entry)| (*id, entry.listeners.as_deref().unwrap_or_default()));
                let routes = routes.chain(config.streams.attachments());
                let own = routes.filter(|(id, _)| !troop_schema::managed::is_id(*id));
                let named: BTreeSet<&str> = own.flat_map(|(_, names)| names).map(|name| &**name).collect();
                missing.retain(|name| named.contains(*name));
            }
            let names = missing.into_iter().collect::<Vec<_>>().join(", ");
            let problem =
                (!names.is_empty()).then(|| format!("routes name listeners that do not exist: {names}"));
            config.unusable.set("listeners", Uuid::nil(), problem.as_deref());
        }
    }

    fn rebuild_certificate_requests(&mut self) {
        if !self.config.certificate_requests.is_outdated() {
            return;
        }
        let mut requests = std::mem::take(&mut self.config.certificate_requests);
        let routes = |scope: Scope| match (scope.route, scope.service) {
            (Some(route), _) => Some(self.config.routes.get(&route).cloned().into_iter().collect()),
            (None, Some(service)) => Some(self.routes_of(service)),
            (None, None) => None,
        };
        let problems = requests.rebuild(routes, &self.config.upstream_tls);
        self.config.certificate_requests = requests;
        for (id, problem) in problems {
            self.config
                .unusable
                .set("ca_certificates", id, problem.as_deref());
        }
    }

    /// Rebuilds the routes that use it, by its id, its old name or its new one.
    fn replace_service(&mut self, id: Uuid, new: Option<Arc<Service>>) {
        let mut routes = self.routes_of(id);
        let old = match &new {
            Some(new) => self.config.services.insert(id, Arc::clone(new)),
            None => self.config.services.remove(&id),
        };
        self.config.service_keys.replace(old.as_deref(), new.as_deref());
        let name = |service: &Option<Arc<Service>>| service.as_ref().map(|own| own.name.clone());
        if name(&old) != name(&new) {
            routes.extend(self.routes_of(id));
            routes.sort_by_key(|entry| entry.settings.id);
            routes.dedup_by_key(|entry| entry.settings.id);
            if !routes.is_empty() {
                self.config.certificate_requests.invalidate();
            }
        }
        let streams = &self.config.streams;
        self.streams_changed |= old
            .iter()
            .chain(&new)
            .any(|service| streams.any_to_service(service));
        for entry in routes {
            self.insert_route(&entry);
        }
    }

    fn routes_of(&self, service: Uuid) -> Vec<Arc<RouteEntry>> {
        let ids = self
            .config
            .routes_of
            .range((service, Uuid::nil())..=(service, Uuid::max()));
        let service = self.config.services.get(&service);
        let by_backends = service.map(|service| self.config.service_keys.routes_of(service));
        let ids = ids
            .map(|(_, route)| *route)
            .chain(by_backends.unwrap_or_default());
        ids.filter_map(|route| self.config.routes.get(&route).cloned())
            .collect()
    }

    fn put_route(&mut self, bytes: &[u8]) -> Result<(), CompileError> {
        let record: RouteRecord = read("routes", bytes)?;
        let id = record.id;
        let stream = StreamEntry::compile(&record, self.plugin_registry.flavor())?;
        let compiled = RouteEntry::compile(record, self.plugin_registry.flavor())?;
        self.remove_route(id);
        if let Some(entry) = stream {
            self.config.streams.put(entry);
            self.streams_changed = true;
        }
        if let Some(entry) = compiled {
            let entry = Arc::new(entry);
            self.insert_route(&entry);
            self.config.service_keys.add_route(id, entry.backends());
            if let Some(service) = entry.service {
                self.config.routes_of.insert((service, id));
            }
            self.config
                .instances
                .set_websocket_route(id, entry.is_for_websockets);
            self.config.routes.insert(id, entry);
        }
        Ok(())
    }

    fn remove_route(&mut self, id: Uuid) {
        self.config.certificate_requests.invalidate();
        self.streams_changed |= self.config.streams.remove(id);
        self.config.instances.set_websocket_route(id, false);
        let Some(entry) = self.config.routes.remove(&id) else {
            return;
        };
        self.config.withdraw_route(&entry);
        self.config.service_keys.remove_route(id, entry.backends());
        if let Some(service) = entry.service {
            self.config.routes_of.remove(&(service, id));
        }
    }

    /// Adds a route to the router if its service can serve it.
    fn insert_route(&mut self, entry: &RouteEntry) {
        let Some(route) = route_of(entry, |key| self.config.service_of(key).cloned()) else {
            self.config.withdraw_route(entry);
            return;
        };
        self.config.insert_route(entry, Arc::new(route));
    }

    fn put_plugin(&mut self, bytes: &[u8]) -> Result<(), CompileError> {
        let record: PluginRecord = read("plugins", bytes)?;
        let record = Arc::new(record);
        // Also a plugin that cannot be compiled now: the vault that it needs may be created later.
        if may_hold_vault_reference(bytes) {
            self.config
                .vault_dependents
                .insert(record.id, Arc::clone(&record));
        } else {
            self.config.vault_dependents.remove(&record.id);
        }
        if self.plugin_registry.is_fixed(&record.name) {
            self.config.code_dependents.remove(&record.id);
        } else {
            self.config.code_dependents.insert(record.id, Arc::clone(&record));
        }
        let instance = self.plugin_registry.compile(&record, &self.config.vaults);
        let is_usable = instance
            .as_ref()
            .is_none_or(|instance| instance.unusable.is_none());
        self.set_plugin_instance(record.id, instance);
        is_usable.then_some(()).ok_or(CompileError::Unusable)
    }

    /// Recompiles the instances of a plugin whose code changed.
    pub fn replace_plugin(&mut self, name: &str) {
        let instances = self.config.code_dependents.clone();
        self.recompile(instances.values().filter(|record| record.name == name));
    }

    /// Adds an instance for HTTP requests, stream sessions or both, and removes it where it no longer
    /// applies.
    fn set_plugin_instance(&mut self, id: Uuid, instance: Option<PluginInstance>) {
        self.config.vaults.assign("plugins", id);
        let unusable = instance.as_ref().and_then(|instance| instance.unusable.as_ref());
        let problem = unusable.map(|unusable| &*unusable.problem);
        self.config.unusable.set("plugins", id, problem);
        let for_requests = instance
            .as_ref()
            .filter(|instance| instance.protocols.cover(Traffic::WebSocket));
        self.config.certificate_requests.set(id, for_requests);
        match for_requests {
            Some(instance) => self.config.instances.put(instance.clone()),
            None => self.config.instances.remove(id),
        }
        match instance.filter(|instance| instance.protocols.cover(Traffic::Stream)) {
            Some(instance) => self.config.streams.instances.put(PluginInstance {
                // Stream routes have instances of their own, and all of those run.
                protocols: Protocols::of(None),
                ..instance
            }),
            None => self.config.streams.instances.remove(id),
        }
    }

    /// Recompiles all that has vault references.
    fn reload_vault_references(&mut self) {
        for record in self.config.certificates.vault_dependents.clone().values() {
            // A problem is noted and logged there.
            let _ = self.put_certificate(record);
        }
        for record in self.config.keys.clone().values() {
            self.put_key(record);
        }
        let dependents = self.config.vault_dependents.clone();
        self.recompile(dependents.values());
    }

    fn recompile<'r>(&mut self, records: impl Iterator<Item = &'r Arc<PluginRecord>>) {
        for record in records {
            let instance = self.plugin_registry.compile(record, &self.config.vaults);
            self.set_plugin_instance(record.id, instance);
        }
    }

    fn put_upstream(&mut self, bytes: &[u8]) -> Result<(), CompileError> {
        let record: UpstreamRecord = read("upstreams", bytes)?;
        if let Some(old) = self.config.upstream_records.get(&record.id)
            && old.name != record.name
        {
            // The stats of its backends are kept under the old name.
            let old = Arc::clone(&old.name);
            if let Some(existing) = self.config.upstreams.remove(&old) {
                existing.retire();
            }
        }
        self.upstreams.insert(record.id);
        self.config.upstream_records.insert(record.id, Arc::new(record));
        Ok(())
    }

    fn remove_upstream(&mut self, id: Uuid) {
        if let Some(record) = self.config.upstream_records.remove(&id)
            && let Some(existing) = self
                .config
                .upstreams
                .get(&record.name)
                .filter(|existing| existing.id == id)
        {
            existing.retire();
            self.config.upstreams.remove(&record.name);
        }
        self.upstreams.remove(&id);
    }

    fn put_target(&mut self, bytes: &[u8]) -> Result<(), CompileError> {
        let record: TargetRecord = read("targets", bytes)?;
        let entry = TargetEntry::compile(&record)?;
        self.remove_target(record.id);
        let upstream = record.upstream.id;
        self.config.targets.insert((upstream, record.id), Arc::new(entry));
        self.config.upstream_of_target.insert(record.id, upstream);
        self.upstreams.insert(upstream);
        Ok(())
    }

    fn remove_target(&mut self, id: Uuid) {
        if let Some(upstream) = self.config.upstream_of_target.remove(&id) {
            self.config.targets.remove(&(upstream, id));
            self.upstreams.insert(upstream);
        }
    }

    fn rebuild_upstream(&mut self, id: Uuid, resolver: &Resolver) -> Option<Arc<Upstream>> {
        let record = Arc::clone(self.config.upstream_records.get(&id)?);
        let targets = self.config.targets.range((id, Uuid::nil())..=(id, Uuid::max()));
        let mut targets: Vec<_> = targets.map(|(_, entry)| Arc::clone(entry)).collect();
        targets.sort_by(|one, other| one.by_age(other));
        let certified_keys = record
            .client_certificate
            .map(|certificate| self.config.certificates.certified_keys(certificate.id));
        let before = self
            .config
            .upstreams
            .get(&record.name)
            .filter(|existing| existing.id == id);
        let upstream = Upstream::new(
            &record,
            targets,
            certified_keys,
            before.map(|existing| &**existing),
            resolver,
        );
        let upstream = Arc::new(upstream);
        self.config
            .upstreams
            .insert(Arc::clone(&record.name), Arc::clone(&upstream));
        Some(upstream)
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod vault_tests;

#[cfg(test)]
mod egress_tests;
