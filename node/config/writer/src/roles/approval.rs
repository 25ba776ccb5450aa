//! Authorizes the writes of a restricted role, for all endpoints. The role must cover each written entity both before
//! and after the write. A parent may be written later in the same change set, and [`Approval::finish`] rejects the
//! change set if it never was. Parents that a decision relied on become preconditions, so that they are unchanged when
//! the write is applied.

use crate::{
    error::ChangeError,
    roles::{
        blocks,
        consulted::Consulted,
        ownership::Ownership,
        privileges::{scripts, texts},
        protected_plugins::ProtectedPlugins,
        requester::Requester,
        role::{EntityRights, Role},
        shared_counters,
        visible::{Parent, includes, reference, stored},
        writes::{Write, refused, write},
    },
};
use serde_json::Value;
use std::{
    cell::RefCell,
    collections::{BTreeMap, HashMap, HashSet},
};
use troop_catalog::{decode, label};
use troop_schema::{
    EXTERNAL_VAULTS, Entity, MASK, Meaning, Record, Registry, backend_services, mirror_services,
    ownership::is_parent, route_filters, values_at,
};
use troop_store::{Guard, Key, Op, ReadView, ViewError};
use uuid::Uuid;

/// The authorization state of one change set that a restricted role writes.
#[derive(Debug, Default)]
pub(crate) struct Approval {
    /// The keys of the entities that the change set has written so far.
    written: HashSet<Key>,
    /// Parents that did not exist yet when their children were written, each with the label of one such child for the
    /// error message.
    awaited: BTreeMap<Key, String>,
    ownership: Ownership,
    pub consulted: Consulted,
    /// The writes of system rows that must be applied together with the checked operations.
    pub marks: Vec<Op>,
}

struct Check<'a> {
    role: &'a Role,
    rights: &'a EntityRights,
    protected: ProtectedPlugins<'a>,
    registry: &'a Registry,
    view: &'a dyn ReadView,
    /// Preconditions on the entities that the writes start to refer to, such as a client certificate.
    used: RefCell<HashMap<Key, Guard>>,
}

impl Approval {
    /// Authorizes the next operations of a change set, and returns the preconditions that the decision relies on.
    /// `view` is the state before these operations.
    pub(crate) fn check(
        &mut self,
        requester: Requester<'_>,
        view: &dyn ReadView,
        ops: &[Op],
    ) -> Result<Vec<Guard>, ChangeError> {
        let Requester { role, catalog, .. } = requester;
        let registry = catalog.registry();
        let Some(rights) = role.limits() else {
            return Ok(Vec::new());
        };
        let check = Check {
            role,
            rights,
            protected: ProtectedPlugins::new(rights, requester, view),
            registry,
            view,
            used: RefCell::default(),
        };
        let writes: Vec<Write> = ops.iter().filter_map(write).collect();
        let puts = writes.iter().filter(|(_, after)| after.is_some());
        self.written.extend(puts.map(|(key, _)| key.clone()));
        let mut guards = HashMap::new();
        for (key, after) in &writes {
            check.write(key, after.as_ref(), self, &mut guards)?;
        }
        check.refuse_undoing(check.protected.undone_for_routes(ops)?)?;
        if !rights.all {
            let names = shared_counters::check(role, rights, catalog, view, &writes)?;
            self.consulted.shared_names.extend(names);
            let foreign_block = || refused(role, "lift or change a block that an administrator has made");
            self.marks
                .extend(blocks::marks(view, &writes)?.ok_or_else(foreign_block)?);
        }
        let claims = self.ownership.check(role, rights, registry, view, &writes)?;
        self.consulted.scopes.extend(check.protected.compared.take());
        guards.extend(check.used.take());
        Ok(guards.into_values().chain(claims).collect())
    }

    /// Rejects the change set if it wrote an entity whose parent neither existed nor was written by the change set.
    pub(crate) fn finish(&self, role: &Role) -> Result<(), ChangeError> {
        match self
            .awaited
            .iter()
            .find(|(parent, _)| !self.written.contains(*parent))
        {
            Some((_, child)) => Err(refused(
                role,
                &format!("write {child}, whose parent does not exist"),
            )),
            None => Ok(()),
        }
    }
}

impl Check<'_> {
    fn write(
        &self,
        key: &Key,
        after: Option<&Record>,
        approval: &mut Approval,
        guards: &mut HashMap<Key, Guard>,
    ) -> Result<(), ChangeError> {
        let schema = key.as_record().map_or("", |(schema, _)| schema);
        let Some(entity) = self.registry.entity(schema).filter(|_| self.rights.write) else {
            return Err(self.refused(&format!("change {schema}")));
        };
        let before = stored(self.view, key)?.record();
        if let Some(before) = &before
            && !self.includes_stored(entity, before, approval, guards)?
        {
            // Do not put the stored name into the error, because the role may not see this entity.
            let id = before.get("id").and_then(Value::as_str).unwrap_or_default();
            let entity_label = after.map_or_else(|| format!("{schema}/{id}"), |after| label(schema, after));
            return Err(self.refused(&format!("change {entity_label}: the role does not include it")));
        }
        if let Some(after) = after {
            let mut awaited = HashSet::new();
            let is_included = self.includes(entity, after, approval, guards, &mut awaited)?;
            approval
                .awaited
                .extend(awaited.into_iter().map(|parent| (parent, label(schema, after))));
            if !is_included {
                return Err(self.refused(&self.needed(entity, after)));
            }
        }
        let checked = self.check_included(entity, before.as_ref(), after, approval);
        checked.map_err(|error| match after.or(before.as_ref()) {
            Some(record) => error.about(&label(schema, record)),
            None => error,
        })
    }

    /// Applies the remaining authorization rules to an entity that the role covers both before and after the write.
    fn check_included(
        &self,
        entity: &Entity,
        before: Option<&Record>,
        after: Option<&Record>,
        approval: &mut Approval,
    ) -> Result<(), ChangeError> {
        if entity.name() == "vaults" {
            self.check_vault(before.into_iter().chain(after))?;
        }
        // A listener could take over host names on another listener's port, as well as routes that refer to it by name.
        if entity.name() == "listeners" && !self.rights.all {
            return Err(self.refused("change listeners: that needs a role for all entities"));
        }
        if let Some(before) = before {
            if self.protected.is_unchanged(entity, before, after)? {
                return Ok(());
            }
            self.refuse_undoing(self.protected.undone_by(entity, before, after)?)?;
        }
        let Some(after) = after else { return Ok(()) };
        if entity.name() == "routes" {
            self.check_exemptions(before, after, approval)?;
        }
        let mut awaited = HashSet::new();
        self.check_uses(entity, before, after, approval, &mut awaited)?;
        let named = awaited
            .into_iter()
            .map(|used| (used, label(entity.name(), after)));
        approval.awaited.extend(named);
        self.check_values(entity, before, after)
    }

    /// Checks that the role could also delete every plugin instance from which it exempts a route. A protected plugin is
    /// refused even while it has no instance, because an administrator may add one later.
    fn check_exemptions(
        &self,
        before: Option<&Record>,
        after: &Record,
        approval: &Approval,
    ) -> Result<(), ChangeError> {
        let plugins = self
            .registry
            .entity("plugins")
            .expect("invariant: plugins are built in");
        for (name, instances) in self.protected.exemptions_used(before, after)? {
            let what = format!("exempt requests from the plugin '{name}'");
            self.refuse_undoing(self.protected.is_protected(&name).then(|| what.clone()))?;
            for id in instances.into_iter().filter(|_| !self.rights.all) {
                let key = Key::record("plugins", id.as_bytes());
                if let Some(instance) = stored(self.view, &key)?.record()
                    && !self.includes_stored(plugins, &instance, approval, &mut HashMap::new())?
                {
                    return Err(
                        self.refused(&format!("{what}: the role may not remove all of its instances"))
                    );
                }
            }
        }
        Ok(())
    }

    fn refuse_undoing(&self, undoing: Option<String>) -> Result<(), ChangeError> {
        let refusal = |what| self.refused(&format!("{what}: the role has to list it in 'plugins'"));
        undoing.map(refusal).map_or(Ok(()), Err)
    }

    fn includes(
        &self,
        entity: &Entity,
        record: &Record,
        approval: &Approval,
        guards: &mut HashMap<Key, Guard>,
        awaited: &mut HashSet<Key>,
    ) -> Result<bool, ViewError> {
        let mut parent = |key: &Key| {
            if approval.written.contains(key) {
                return Ok(Parent::Visible);
            }
            let Some(row) = self.view.get(key)? else {
                awaited.insert(key.clone());
                return Ok(Parent::Visible);
            };
            let guard = Guard::RevisionIs {
                key: key.clone(),
                revision: row.modified,
            };
            guards.insert(key.clone(), guard);
            let record = serde_json::from_slice(&row.value).ok();
            Ok(record.map_or(Parent::Missing, Parent::Stored))
        };
        includes(
            self.rights,
            (self.registry, self.view),
            entity,
            record,
            &mut parent,
        )
    }

    /// Returns whether the role covers a stored entity, based on the stored versions of its parents. Adds a
    /// precondition for each parent, except parents that the change set writes, because those writes have their own
    /// preconditions.
    fn includes_stored(
        &self,
        entity: &Entity,
        record: &Record,
        approval: &Approval,
        guards: &mut HashMap<Key, Guard>,
    ) -> Result<bool, ViewError> {
        let mut parents = HashMap::new();
        let is_included = self.includes(
            entity,
            record,
            &Approval::default(),
            &mut parents,
            &mut HashSet::new(),
        )?;
        guards.extend(
            parents
                .into_iter()
                .filter(|(key, _)| !approval.written.contains(key)),
        );
        Ok(is_included)
    }

    /// Checks that the role can also see every entity that `after` newly refers to, such as a client certificate.
    fn check_uses(
        &self,
        entity: &Entity,
        before: Option<&Record>,
        after: &Record,
        approval: &Approval,
        awaited: &mut HashSet<Key>,
    ) -> Result<(), ChangeError> {
        for foreign in entity.foreigns().filter(|foreign| !is_parent(foreign)) {
            let used = reference(after, &foreign);
            let Some(key) = used
                .filter(|used| before.and_then(|before| reference(before, &foreign)).as_ref() != Some(used))
            else {
                continue;
            };
            if !self.may_use(foreign.reference, key, approval, awaited)? {
                return Err(self.refused(&format!("use this {}", foreign.field)));
            }
        }
        if entity.name() == "routes" {
            self.check_forwarding(before, after, approval, awaited)?;
        }
        Ok(())
    }

    fn may_use(
        &self,
        schema: &str,
        key: Key,
        approval: &Approval,
        awaited: &mut HashSet<Key>,
    ) -> Result<bool, ViewError> {
        if approval.written.contains(&key) {
            return Ok(true);
        }
        let Some(row) = self.view.get(&key)? else {
            awaited.insert(key);
            return Ok(true);
        };
        let (Ok(record), Some(entity)) = (decode(schema, &row.value), self.registry.entity(schema)) else {
            return Ok(false);
        };
        let (mut guards, revision) = (self.used.borrow_mut(), row.modified);
        guards.insert(key.clone(), Guard::RevisionIs { key, revision });
        self.includes(entity, &record, approval, &mut guards, &mut HashSet::new())
    }

    /// Checks that a route forwards and mirrors requests only to services that the role covers. These must be given by
    /// id, because a name could later pass to another team's service. A role with a plugin allowlist may not change a
    /// route's filters, because filters can do what plugins do.
    fn check_forwarding(
        &self,
        before: Option<&Record>,
        after: &Record,
        approval: &Approval,
        awaited: &mut HashSet<Key>,
    ) -> Result<(), ChangeError> {
        let nothing = Record::new();
        let before = before.unwrap_or(&nothing);
        if self.rights.plugins.is_some() && !route_filters(before).eq(route_filters(after)) {
            return Err(
                self.refused("change the 'filters' of a route: that needs a role without a list of plugins")
            );
        }
        let backends = backend_services(after).filter(|new| backend_services(before).all(|old| old != *new));
        let mirrors = mirror_services(after).filter(|new| mirror_services(before).all(|old| old != *new));
        for service in backends.chain(mirrors).filter(|_| !self.rights.all) {
            let Some(id) = service.parse::<Uuid>().ok().filter(|_| service.len() == 36) else {
                return Err(self.refused("name a service in 'backends' or 'mirrors' other than by its id"));
            };
            if !self.may_use(
                "services",
                Key::record("services", id.as_bytes()),
                approval,
                awaited,
            )? {
                return Err(self.refused("use this service in 'backends' or 'mirrors'"));
            }
        }
        Ok(())
    }

    fn check_values(
        &self,
        entity: &Entity,
        before: Option<&Record>,
        after: &Record,
    ) -> Result<(), ChangeError> {
        if entity.name() == "plugins" {
            let name = after.get("name").and_then(Value::as_str).unwrap_or_default();
            if !self.may_configure(name) {
                return Err(self.refused(&format!(
                    "configure the plugin '{name}': the role has to list it in 'plugins'"
                )));
            }
            self.check_scripts(before, after)?;
            self.check_cloud_identity(name, before, after)?;
            self.check_ordering(before, after)?;
        }
        let mut known = HashSet::new();
        before.into_iter().flat_map(Record::values).for_each(|value| {
            texts(value, &mut |text| {
                known.insert(text);
            });
        });
        let mut error = None;
        after.values().for_each(|value| {
            texts(value, &mut |text| {
                if !known.contains(text) {
                    error = error.take().or_else(|| self.text_error(text));
                }
            });
        });
        error.map_or(Ok(()), Err)
    }

    fn may_configure(&self, plugin: &str) -> bool {
        let descriptor = self.registry.descriptors().get(plugin);
        self.rights.may_configure(plugin, descriptor.is_privileged())
    }

    /// Checks plugin settings that use the nodes' cloud identity. Enabling such a setting needs the same permission as
    /// configuring a privileged plugin.
    fn check_cloud_identity(
        &self,
        plugin: &str,
        before: Option<&Record>,
        after: &Record,
    ) -> Result<(), ChangeError> {
        for &(path, meaning) in self.registry.descriptors().get(plugin).fields {
            let Meaning::CloudIdentity(value) = meaning else {
                continue;
            };
            let (part, _) = path.rsplit_once('.').unwrap_or_default();
            let [old, new] = [before, Some(after)].map(|record| {
                record
                    .and_then(|plugin_record| plugin_record.get("config"))
                    .unwrap_or(&Value::Null)
            });
            let is_new_use = values_at(old, part) != values_at(new, part)
                && values_at(new, path).contains(&&Value::from(value));
            if is_new_use && !self.rights.may_configure(plugin, true) {
                return Err(self.refused(&format!(
                    "set config.{path} to '{value}', which uses the cloud identity of the nodes: the role has to list '{plugin}' in 'plugins'"
                )));
            }
        }
        Ok(())
    }

    /// Checks a change to a plugin's `ordering`. Reordering moves a plugin past all plugins in between, so a plugin
    /// that sends a response could run before authentication. A role with a plugin allowlist therefore may not set
    /// `ordering`, and other roles may name only plugins that they are allowed to configure.
    fn check_ordering(&self, before: Option<&Record>, after: &Record) -> Result<(), ChangeError> {
        let known = before.and_then(|before| before.get("ordering"));
        let Some(ordering) = after
            .get("ordering")
            .filter(|new_ordering| Some(*new_ordering) != known)
        else {
            return Ok(());
        };
        let mut is_allowed = self.rights.plugins.is_none();
        texts(ordering, &mut |plugin| is_allowed &= self.may_configure(plugin));
        if is_allowed {
            return Ok(());
        }
        Err(self.refused(
            "write this 'ordering': it could move a plugin past one that the role may not configure",
        ))
    }

    /// Restricts changes to external vaults, which can read the node's files and send the node's credentials to any
    /// address. The prefix is checked too, because a vault whose prefix is the name of a vault type receives the
    /// references to that type.
    fn check_vault<'r>(&self, versions: impl Iterator<Item = &'r Record>) -> Result<(), ChangeError> {
        let mut names = versions.flat_map(|vault| ["name", "prefix"].map(|field| vault.get(field)?.as_str()));
        let is_external = names.any(|name| name.is_some_and(|name| EXTERNAL_VAULTS.contains(&name)));
        if is_external && !(self.rights.all && self.rights.secrets) {
            return Err(
                self.refused("change external vaults: that needs a role for all entities with secrets")
            );
        }
        Ok(())
    }

    /// Requires the permission for `pre-function` to add Lua to any plugin's configuration. Such Lua is just as
    /// powerful: it can read the node's environment and the entities of other teams.
    fn check_scripts(&self, before: Option<&Record>, after: &Record) -> Result<(), ChangeError> {
        let plugins = self.registry.descriptors();
        let known = before
            .map(|plugin_record| scripts(plugin_record, plugins))
            .unwrap_or_default();
        if self.rights.may_configure("pre-function", true) || scripts(after, plugins).is_subset(&known) {
            return Ok(());
        }
        Err(self.refused(
            "write Lua in the configuration of a plugin: the role has to list 'pre-function' in 'plugins'",
        ))
    }

    fn text_error(&self, text: &str) -> Option<ChangeError> {
        if text == MASK && !self.rights.secrets {
            return Some(ChangeError::Invalid(format!(
                "'{MASK}' stands for a secret that the role '{}' does not see; send the secret, or change only other \
                 fields with PATCH",
                self.role.name
            )));
        }
        // Vault references can read the node's environment, which also holds the secrets of other teams.
        let may_refer = self.rights.all && self.rights.secrets;
        (text.starts_with("{vault://") && !may_refer).then(|| {
            self.refused("write references to vaults: that needs a role for all entities with secrets")
        })
    }

    /// Describes, for an error message, what a new entity would need in order to be covered by the role.
    fn needed(&self, entity: &Entity, record: &Record) -> String {
        let mut requirements = Vec::new();
        if entity.has_tags() && !self.rights.tags.is_empty() && entity.name() != "plugins" {
            requirements.push(format!("a tag of the role ({})", self.rights.tags.join(", ")));
        }
        if entity.foreigns().any(|foreign| is_parent(&foreign)) {
            requirements.push("a parent that the role includes".to_owned());
        }
        let requirements = if requirements.is_empty() {
            "another role".to_owned()
        } else {
            requirements.join(" or ")
        };
        format!("write {}: it needs {requirements}", label(entity.name(), record))
    }

    fn refused(&self, what: &str) -> ChangeError {
        refused(self.role, what)
    }
}
