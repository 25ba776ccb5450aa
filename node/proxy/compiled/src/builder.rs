//! Builds the next compiled configuration from the current one and a set of changed records.
//!
//! The cost follows the change, not the size of the configuration. Upstreams are rebuilt once at the end,
//! however many of their targets changed.

mod rotation;

use crate::{
    compile::{Route, RouteEntry, Service},
    config::CompiledConfig,
    plugin_registry::PluginRegistry,
    plugins::PluginInstance,
    records::{AuthorityRecord, CONFIG_ENTITIES, CompileError, KeyRecord},
    route_backends::route_of,
    stream_routes::StreamEntry,
    tls_clients::UpstreamTlsKey,
    unusable::listed,
    vaults::{Vaults, is_reference},
};
use std::{collections::BTreeSet, sync::Arc};
use troop_backends::{Resolver, TargetEntry, Upstream};
use troop_entities::{
    CertificateRecord, PluginRecord, RouteRecord, ServiceRecord, Typed, Unreadable, UpstreamRecord, whole,
};
use troop_model::{Model, Protocols, Subject, Traffic};
use troop_plugin_api::Scope;
use troop_router::Router;
use troop_store::Revision;
use uuid::Uuid;

pub(crate) struct ConfigBuilder {
    config: CompiledConfig,
    plugin_registry: Arc<PluginRegistry>,
    upstreams: BTreeSet<Uuid>,
    vaults_changed: bool,
    /// The ids of the certificates and CA certificates that were written or deleted.
    changed_certificates: BTreeSet<Uuid>,
    streams_changed: bool,
}

impl ConfigBuilder {
    /// Starts from the current configuration. Pass [`CompiledConfig::default`] to build a configuration from scratch.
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

    /// Sets the model of the records that [`ConfigBuilder::put_or_note`] has compiled.
    pub fn set_model(&mut self, model: Model) {
        self.config.model = model;
    }

    /// Returns whether the record is a certificate that was added without reading its keys.
    pub fn defer(&mut self, typed: &Typed) -> bool {
        matches!(typed, Typed::Certificate(record) if self.config.certificates.defer(record, self.plugin_registry.provider()))
    }

    pub fn vaults(&self) -> &Vaults {
        &self.config.vaults
    }

    /// Like [`ConfigBuilder::apply_committed`], but for a record that has not been committed and so has no revision.
    pub fn apply(&mut self, schema: &str, id: Uuid, written: Option<&[u8]>) -> Result<(), CompileError> {
        self.apply_committed(schema, id, written, Revision::new(u64::MAX))
    }

    /// Applies a written record, or a deletion if `written` is `None`, and rebuilds the entities that refer to it.
    pub fn apply_committed(
        &mut self,
        schema: &str,
        id: Uuid,
        written: Option<&[u8]>,
        revision: Revision,
    ) -> Result<(), CompileError> {
        let Some(schema) = CONFIG_ENTITIES.into_iter().find(|known| *known == schema) else {
            return Ok(());
        };
        // Collect the dependents both before and after the change, because a service may lose the name by which routes
        // refer to it, and a target may move to another upstream.
        let existed = self.config.model.modified((schema, id)).is_some();
        let mut dependents = if existed {
            self.dependents((schema, id))
        } else {
            BTreeSet::new()
        };
        let read = written.map(|json| Typed::read(schema, id, json));
        self.config
            .model
            .apply_parsed(schema, id, written.zip(read.as_ref()), revision.get());
        dependents.extend(self.dependents((schema, id)));
        let compiled = self.compile(schema, id, read);
        self.rebuild(dependents);
        compiled
    }

    /// Returns the entities to rebuild when `subject` changes: the routes that refer to a service, or the upstream of a
    /// target.
    fn dependents(&self, subject: Subject) -> BTreeSet<Subject> {
        let model = &self.config.model;
        match subject {
            ("services", _) => model.referrers_of(subject).collect(),
            ("targets", id) => {
                BTreeSet::from_iter(model.target(id).map(|target| ("upstreams", target.upstream.id)))
            }
            _ => BTreeSet::new(),
        }
    }

    /// Recompiles entities after something that they refer to has changed.
    fn rebuild(&mut self, entities: impl IntoIterator<Item = Subject>) {
        let mut entities = Vec::from_iter(entities);
        while let Some(subject @ (entity, id)) = entities.pop() {
            match entity {
                "routes" => {
                    self.streams_changed |= self.config.streams.has(id);
                    self.config.certificate_requests.invalidate();
                    if let Some(entry) = self.config.routes.get(&id).cloned() {
                        self.insert_route(&entry);
                    }
                }
                "upstreams" => _ = self.upstreams.insert(id),
                "services" | "plugins" => {
                    // A plugin instance that cannot be read is compiled too, so that it keeps failing its requests.
                    let is_compiled = entity == "plugins" || self.config.model.is_whole(subject);
                    if let Some(typed) = self.config.model.typed(subject).filter(|_| is_compiled) {
                        // `put_or_note` has already recorded and logged any error.
                        let _ = self.put_or_note(entity, id, &typed);
                    }
                    entities.extend(self.dependents(subject));
                }
                _ => {}
            }
        }
    }

    /// Compiles or removes one record. A record that cannot be compiled still replaces its previous version, because a
    /// freshly started node would not have that version either. The reason is stored in the configuration.
    fn compile(
        &mut self,
        schema: &'static str,
        id: Uuid,
        read: Option<Result<Typed, Unreadable>>,
    ) -> Result<(), CompileError> {
        self.config.unusable.set(schema, id, None);
        match read {
            None => self.remove(schema, id),
            Some(Ok(typed)) => self.put_or_note(schema, id, &typed)?,
            Some(Err(Unreadable { error, salvaged })) => {
                let error = CompileError::from(error);
                self.put_unusable(schema, id, &salvaged, &error);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Compiles a record without adding it to the model or rebuilding what refers to it.
    pub fn put_or_note(&mut self, schema: &'static str, id: Uuid, typed: &Typed) -> Result<(), CompileError> {
        self.put(schema, typed).inspect_err(|error| {
            if !matches!(error, CompileError::Unusable) {
                self.put_unusable(schema, id, typed, error);
            }
        })
    }

    /// Handles a record that cannot be compiled. A plugin or certificate stays in the configuration as unusable, so
    /// that whatever depends on it fails. Any other entity is left out.
    fn put_unusable(&mut self, schema: &'static str, id: Uuid, typed: &Typed, error: &CompileError) {
        self.remove(schema, id);
        if let Typed::Plugin(salvaged) = typed {
            // The error text is not used, because it may quote a secret.
            return self.set_plugin_instance(id, self.plugin_registry.compile(salvaged, &self.config.vaults));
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

    fn put(&mut self, schema: &str, typed: &Typed) -> Result<(), CompileError> {
        match typed {
            Typed::Route(record) => self.put_route(record)?,
            Typed::Service(record) => self.put_service(record)?,
            Typed::Upstream(record) => self.put_upstream(record),
            Typed::Target(record) => {
                _ = self
                    .config
                    .targets
                    .insert(record.id, Arc::new(TargetEntry::compile(record)?))
            }
            Typed::Certificate(record) => self.put_certificate(record)?,
            Typed::Plugin(record) => self.put_plugin(record)?,
            Typed::Other(tree) => self.put_other(schema, tree)?,
        }
        Ok(())
    }

    fn put_other(&mut self, schema: &str, tree: &serde_json::Value) -> Result<(), CompileError> {
        match schema {
            "snis" => self.config.certificates.put_sni(whole(schema, tree)?),
            "ca_certificates" => self.put_authority(whole(schema, tree)?)?,
            "keys" => self.put_key(&Arc::new(whole(schema, tree)?)),
            "listeners" => self.config.listeners.put(whole(schema, tree)?),
            "caller_blocks" => self.config.blocks.put(whole(schema, tree)?),
            "vaults" => {
                self.config.vaults.put(whole(schema, tree)?);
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
            "caller_blocks" => self.config.blocks.remove(id),
            "services" => _ = self.config.services.remove(&id),
            "routes" => self.remove_route(id),
            "plugins" => self.set_plugin_instance(id, None),
            "upstreams" => self.remove_upstream(id),
            "targets" => _ = self.config.targets.remove(&id),
            "vaults" => {
                self.config.vaults.remove(id);
                self.vaults_changed = true;
            }
            _ => {}
        }
    }

    /// Completes the build, and returns the new configuration and the upstreams that were rebuilt.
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
            let config = &mut self.config;
            config.streams.rebuild_router(&config.model, &config.services);
        }
        self.finish_listeners();
        self.config.blocks.finish();
        let rebuilt = std::mem::take(&mut self.upstreams);
        let rebuilt = rebuilt
            .into_iter()
            .filter_map(|id| self.rebuild_upstream(id, resolver))
            .collect();
        (self.config, rebuilt)
    }

    /// Returns only the router of the new configuration, skipping the rest of `finish`.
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

    fn put_service(&mut self, record: &ServiceRecord) -> Result<(), CompileError> {
        let tls_key = &UpstreamTlsKey::of(record, &self.plugin_registry.verification);
        let CompiledConfig {
            upstream_tls: upstream_tls_cache,
            certificates,
            ..
        } = &mut self.config;
        let mut service = Service::compile(record, || {
            upstream_tls_cache.get(tls_key, certificates, self.plugin_registry.upstream_tls())
        })?;
        if let Some(limit) = &mut service.limit
            && let Some(earlier) = self
                .config
                .service(record.id)
                .and_then(|previous| previous.limit.as_ref())
        {
            limit.continue_from(earlier);
        }
        self.config.unusable.set("services", record.id, None);
        self.config.services.insert(record.id, Arc::new(service));
        Ok(())
    }

    /// Rebuilds the entities that use a changed certificate or CA certificate.
    fn rebuild_tls(&mut self) {
        let changed = std::mem::take(&mut self.changed_certificates);
        self.config.upstream_tls.invalidate(&changed);
        let subjects = changed
            .iter()
            .flat_map(|id| [("certificates", *id), ("ca_certificates", *id)]);
        let users = subjects.flat_map(|subject| self.config.model.referrers_of(subject));
        // Plugins need no rebuild, because they look up their CA certificates on demand.
        let users: BTreeSet<_> = users.filter(|(entity, _)| *entity != "plugins").collect();
        self.rebuild(users);
    }

    /// Compiles the listeners that have changed, and warns about listeners that routes refer to but that do not exist.
    fn finish_listeners(&mut self) {
        let (config, provider) = (&mut self.config, self.plugin_registry.provider());
        let are_changed = config
            .listeners
            .finish(&config.certificates, &config.upstream_tls, provider);
        if are_changed || self.streams_changed {
            let mut missing = config.listeners.missing(config.streams.listener_names());
            if !missing.is_empty() {
                // Skip routes from Kubernetes. Their missing listeners are reported in the Gateway's status, and are
                // not a problem of this node.
                let routes = config.routes.iter();
                let routes = routes.map(|(id, entry)| (*id, entry.listeners().unwrap_or_default()));
                let routes = routes.chain(config.streams.attachments());
                let unmanaged = routes.filter(|(id, _)| !troop_schema::managed::is_id(*id));
                let named: BTreeSet<&str> = unmanaged
                    .flat_map(|(_, names)| names)
                    .map(|name| &**name)
                    .collect();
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
        let entry = |route: Uuid| self.config.routes.get(&route).cloned();
        let routes = |scope: Scope| match (scope.route, scope.service) {
            (Some(route), _) => Some(Vec::from_iter(entry(route))),
            (None, Some(service)) => Some(self.config.model.routes_of(service).filter_map(entry).collect()),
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

    fn put_route(&mut self, record: &Arc<RouteRecord>) -> Result<(), CompileError> {
        let id = record.id;
        let stream = StreamEntry::compile(record, self.plugin_registry.flavor())?;
        let compiled = RouteEntry::compile(record, self.plugin_registry.flavor())?;
        self.remove_route(id);
        if let Some(entry) = stream {
            self.config.streams.put(entry);
            self.config
                .streams
                .instances
                .set_exemptions(id, record.exempt_from.as_ref());
            self.streams_changed = true;
        }
        if let Some(entry) = compiled {
            let entry = Arc::new(entry);
            self.insert_route(&entry);
            self.config
                .instances
                .set_websocket_route(id, entry.is_for_websockets);
            self.config
                .instances
                .set_exemptions(id, record.exempt_from.as_ref());
            self.config.routes.insert(id, entry);
        }
        Ok(())
    }

    fn remove_route(&mut self, id: Uuid) {
        self.config.certificate_requests.invalidate();
        self.streams_changed |= self.config.streams.remove(id);
        self.config.instances.set_websocket_route(id, false);
        self.config.instances.set_exemptions(id, None);
        self.config.streams.instances.set_exemptions(id, None);
        if let Some(entry) = self.config.routes.remove(&id) {
            self.config.withdraw_route(&entry);
        }
    }

    /// Adds a route to the router if its service can serve it, and otherwise removes it.
    fn insert_route(&mut self, entry: &RouteEntry) {
        let Some(route) = route_of(entry, &self.config.model, &self.config.services) else {
            self.config.withdraw_route(entry);
            return;
        };
        self.config.insert_route(entry, Arc::new(route));
    }

    fn put_plugin(&mut self, record: &PluginRecord) -> Result<(), CompileError> {
        let instance = self.plugin_registry.compile(record, &self.config.vaults);
        let is_usable = instance
            .as_ref()
            .is_none_or(|instance| instance.unusable.is_none());
        self.set_plugin_instance(record.id, instance);
        is_usable.then_some(()).ok_or(CompileError::Unusable)
    }

    /// Recompiles all instances of a plugin whose code has changed, and returns their ids.
    pub fn replace_plugin(&mut self, name: &str) -> Vec<Subject> {
        let instances = self
            .config
            .model
            .plugins()
            .filter(|(_, plugin)| plugin.name == name);
        let instances: Vec<Subject> = instances.map(|(id, _)| ("plugins", id)).collect();
        self.rebuild(instances.iter().copied());
        instances
    }

    /// Registers a plugin instance for HTTP requests, stream sessions or both, according to its protocols, and removes
    /// it where it does not apply. `None` removes it everywhere.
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
                // Stream routes have a separate set of instances, all of which run, so no protocol filter is needed.
                protocols: Protocols::of(None),
                ..instance
            }),
            None => self.config.streams.instances.remove(id),
        }
    }

    /// Recompiles every certificate, key and plugin that has vault references.
    fn reload_vault_references(&mut self) {
        for record in self.config.certificates.vault_dependents.clone().values() {
            // `put_certificate` has already recorded and logged any error.
            let _ = self.put_certificate(record);
        }
        for record in self.config.keys.clone().values() {
            self.put_key(record);
        }
        let model = self.config.model.clone();
        let plugins = model.ids("plugins").map(|id| ("plugins", id));
        self.rebuild(plugins.filter(|plugin| model.json_with_vault(*plugin).is_some()));
    }

    fn put_upstream(&mut self, record: &Arc<UpstreamRecord>) {
        if let Some(old) = self.config.upstream_records.get(&record.id)
            && old.name != record.name
        {
            // The upstream was renamed. Retire the old one, because the statistics of its backends are stored under the
            // old name.
            let old = Arc::clone(&old.name);
            if let Some(existing) = self.config.upstreams.remove(&old) {
                existing.retire();
            }
        }
        self.upstreams.insert(record.id);
        self.config.upstream_records.insert(record.id, Arc::clone(record));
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

    fn rebuild_upstream(&mut self, id: Uuid, resolver: &Resolver) -> Option<Arc<Upstream>> {
        let record = Arc::clone(self.config.upstream_records.get(&id)?);
        let targets = self.config.model.targets_of(id);
        let mut targets: Vec<_> = targets
            .filter_map(|(id, _)| self.config.targets.get(&id).cloned())
            .collect();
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
