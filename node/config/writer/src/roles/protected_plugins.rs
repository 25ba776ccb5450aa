//! A plugin that a role may not configure stays in force: the role cannot change or delete it, neither by itself nor
//! with its parent, and cannot move a route, a credential or a consumer to where it does not run.

use crate::roles::{role::EntityRights, visible::is_parent};
use serde_json::Value;
use troop_catalog::{Catalog, CatalogError, PageQuery, Parent, Selector, id_of, parent_id};
use troop_schema::{Entity, MEMBERSHIPS, Record, backend_services};
use troop_stdx::clock::now_ms;
use troop_store::ReadView;
use uuid::Uuid;

const PLUGINS: &str = "plugins";
const GROUP: &str = "consumer_group";
/// The fields by which a plugin is attached.
const SCOPES: [&str; 4] = ["service", "route", "consumer", GROUP];

pub(super) struct ProtectedPlugins<'a> {
    pub(super) rights: &'a EntityRights,
    pub(super) catalog: &'a Catalog,
    pub(super) view: &'a dyn ReadView,
}

impl ProtectedPlugins<'_> {
    /// Whether a write leaves such a plugin as it is. A tool that sees asterisks takes it for changed if its file has
    /// the real values.
    pub(super) fn is_unchanged(
        &self,
        entity: &Entity,
        before: &Record,
        after: Option<&Record>,
    ) -> Result<bool, CatalogError> {
        let Some(after) = after.filter(|_| entity.name() == PLUGINS && self.is_protected(before)) else {
            return Ok(false);
        };
        let rest = |record: &Record| self.catalog.without_clocks(PLUGINS, record.clone());
        Ok(rest(before)? == rest(after)?)
    }

    /// What a write does to such a plugin, in words; `None` if it leaves all of them in force.
    pub(super) fn undone_by(
        &self,
        entity: &Entity,
        before: &Record,
        after: Option<&Record>,
    ) -> Result<Option<String>, CatalogError> {
        if entity.name() == PLUGINS {
            let verb = if after.is_some() { "configure" } else { "delete" };
            let what = || format!("{verb} the plugin '{}'", name(before));
            return Ok(self.is_protected(before).then(what));
        }
        let left = match after {
            None if entity.name() == MEMBERSHIPS => {
                self.in_force(GROUP, parent_id(before, GROUP), before)?.pop()
            }
            None => None,
            Some(after) => match self.left_by_move(entity, before, after)? {
                None if entity.name() == "routes" => match self.left_by_backends(before, after)? {
                    None => self.left_by_protocol(before, after)?,
                    left => left,
                },
                None => self.left_with_groups(before, after)?,
                left => left,
            },
        };
        Ok(left.map(|plugin| {
            format!(
                "take this one of {} away from the plugin '{}'",
                entity.name(),
                name(&plugin)
            )
        }))
    }

    /// A plugin of the old parent, unless the new one has the same.
    fn left_by_move(
        &self,
        entity: &Entity,
        before: &Record,
        after: &Record,
    ) -> Result<Option<Record>, CatalogError> {
        let parents = entity.foreigns().filter(is_parent).map(|foreign| foreign.field);
        for field in parents.filter(|field| SCOPES.contains(field)) {
            let (old, new) = (parent_id(before, field), parent_id(after, field));
            // Routes with `backends` have several services.
            let has_backends = field == "service" && backend_services(after).next().is_some();
            if !has_backends && let Some(left) = self.left_behind(field, (old, before), (new, after))? {
                return Ok(Some(left));
            }
        }
        Ok(None)
    }

    /// A plugin of a service of the route, unless each service that the route gets has the same.
    fn left_by_backends(&self, before: &Record, after: &Record) -> Result<Option<Record>, CatalogError> {
        let (old, new) = (self.services(before)?, self.services(after)?);
        for added in new.iter().filter(|service| !old.contains(service)) {
            for service in &old {
                if let Some(left) = self.left_behind("service", (*service, before), (*added, after))? {
                    return Ok(Some(left));
                }
            }
        }
        Ok(None)
    }

    /// `None` stands for one that does not exist.
    fn services(&self, route: &Record) -> Result<Vec<Option<Uuid>>, CatalogError> {
        let mut services = Vec::new();
        for name in backend_services(route) {
            let selector = Selector::Unique {
                field: "name",
                value: name.to_owned(),
            };
            services.push(match name.parse() {
                Ok(id) if name.len() == 36 => Some(id),
                _ => self
                    .catalog
                    .find(self.view, "services", &selector, now_ms())?
                    .map(|found| found.id),
            });
        }
        if services.is_empty() {
            services.push(parent_id(route, "service"));
        }
        Ok(services)
    }

    /// A plugin of the first parent that the second one lacks.
    fn left_behind(
        &self,
        field: &'static str,
        (old, before): (Option<Uuid>, &Record),
        (new, after): (Option<Uuid>, &Record),
    ) -> Result<Option<Record>, CatalogError> {
        if old == new {
            return Ok(None);
        }
        let there = self.in_force(field, new, after)?;
        let is_same = |one: &Record, other: &Record| {
            let members = ["name", "config", "protocols"].into_iter().chain(SCOPES);
            members
                .filter(|member| *member != field)
                .all(|member| one.get(member) == other.get(member))
        };
        let mut here = self.in_force(field, old, before)?.into_iter();
        Ok(here.find(|plugin| !there.iter().any(|other| is_same(plugin, other))))
    }

    /// A plugin of a group that the old consumer of a credential is in, and the new one is not.
    fn left_with_groups(&self, before: &Record, after: &Record) -> Result<Option<Record>, CatalogError> {
        let (old, new) = (parent_id(before, "consumer"), parent_id(after, "consumer"));
        if old == new {
            return Ok(None);
        }
        let groups = |consumer: Option<Uuid>| -> Result<Vec<Uuid>, CatalogError> {
            let found = consumer.map(|id| self.catalog.groups_of(self.view, id, now_ms()));
            let found = found.transpose()?.unwrap_or_default();
            Ok(found.iter().map(|group| group.id).collect())
        };
        let kept = groups(new)?;
        for group in groups(old)?.into_iter().filter(|group| !kept.contains(group)) {
            if let Some(left) = self.in_force(GROUP, Some(group), before)?.pop() {
                return Ok(Some(left));
            }
        }
        Ok(None)
    }

    /// A plugin that runs for a route, but not for a protocol that the route gets.
    fn left_by_protocol(&self, before: &Record, after: &Record) -> Result<Option<Record>, CatalogError> {
        let added = protocols(after)
            .iter()
            .filter(|one| !protocols(before).contains(one));
        let added: Vec<&Value> = added.collect();
        if added.is_empty() {
            return Ok(None);
        }
        let mut plugins = Vec::new();
        for service in self.services(before)? {
            plugins.extend(self.in_force("service", service, before)?);
        }
        plugins.extend(self.in_force("route", id_of(before), before)?);
        Ok(plugins.into_iter().find(|plugin| {
            let runs_for = |protocol: &Value| protocols(plugin).contains(protocol);
            protocols(before).iter().any(runs_for) && !added.iter().copied().all(runs_for)
        }))
    }

    /// The enabled ones of a parent of `record`, without those for other routes.
    fn in_force(
        &self,
        field: &'static str,
        parent: Option<Uuid>,
        record: &Record,
    ) -> Result<Vec<Record>, CatalogError> {
        let Some(parent) = parent else {
            return Ok(Vec::new());
        };
        let mut query = PageQuery {
            parent: Some(Parent { field, id: parent }),
            ..PageQuery::default()
        };
        let counts = |plugin: &Record| {
            let route = parent_id(plugin, "route").filter(|_| field == "service");
            self.is_protected(plugin)
                && plugin.get("enabled") != Some(&Value::Bool(false))
                && route.is_none_or(|route| Some(route) == id_of(record))
        };
        let mut found = Vec::new();
        loop {
            let page = self.catalog.page(self.view, PLUGINS, &query, now_ms())?;
            found.extend(page.data.into_iter().filter(counts));
            query.offset = page.offset;
            if query.offset.is_none() {
                return Ok(found);
            }
        }
    }

    fn is_protected(&self, plugin: &Record) -> bool {
        let descriptor = self.catalog.registry().descriptors().of_instance(plugin);
        !self
            .rights
            .may_configure(name(plugin), descriptor.is_privileged())
    }
}

fn name(plugin: &Record) -> &str {
    plugin.get("name").and_then(Value::as_str).unwrap_or_default()
}

fn protocols(record: &Record) -> &[Value] {
    record
        .get("protocols")
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}
