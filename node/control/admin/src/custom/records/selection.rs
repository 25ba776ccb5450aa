//! Finds the entities that matter for comparing a file with select tags: those that the file manages, those that refer
//! to them, those that the file names, and the routes and plugins that the lint compares with the file's. The work follows
//! the size of that set. The command must get the same result from it as from all entities.

use crate::error::ApiError;
use std::collections::{BTreeMap, HashSet};
use troop_api_types::changes::RecordsQuery;
use troop_catalog::{decode, indexed_ids, parent_id};
use troop_declarative::WORKSPACE_TAG_PREFIX;
use troop_model::{Model, Scope, Subject};
use troop_schema::{Entity, MEMBERSHIPS, Registry};
use troop_store::{Key, ReadView};
use uuid::Uuid;

/// Why an entity is sent. Each reason brings along all entities that the reasons before it do.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    /// It brings what it refers to, and a route or service brings its plugins.
    Context,
    /// It also brings the children whose compound keys may collide with entities of the file.
    Named,
    /// It brings all its children.
    Managed,
}

#[derive(Clone, Copy)]
pub(super) struct Selector<'a> {
    pub(super) view: &'a dyn ReadView,
    pub(super) registry: &'a Registry,
    pub(super) model: &'a Model,
    pub(super) query: &'a RecordsQuery,
    /// The entity types that the file does not manage.
    pub(super) skipped: &'a HashSet<&'static str>,
}

#[derive(Default)]
struct Found {
    reasons: BTreeMap<Subject, Reason>,
    /// The selected entities whose parents and children still have to be looked up.
    due: Vec<(Subject, Reason)>,
}

impl Found {
    fn add(&mut self, entity: &'static str, ids: impl IntoIterator<Item = Uuid>, reason: Reason) {
        for subject in ids.into_iter().map(|id| (entity, id)) {
            if self.reasons.get(&subject) < Some(&reason) {
                self.reasons.insert(subject, reason);
                self.due.push((subject, reason));
            }
        }
    }
}

impl Selector<'_> {
    /// Returns the selected entities. Some of them may not exist.
    pub(super) fn select(&self) -> Result<Vec<Subject>, ApiError> {
        let (
            Selector {
                view, model, query, ..
            },
            mut found,
        ) = (*self, Found::default());
        for entity in self.registry.entities() {
            if !self.skipped.contains(entity.name()) {
                found.add(
                    entity.name(),
                    indexed_ids::tagged(view, entity.name(), &query.select_tags)?,
                    Reason::Managed,
                );
            }
            for name in query.names.get(entity.name()).into_iter().flatten() {
                found.add(
                    entity.name(),
                    indexed_ids::named(view, entity, name)?,
                    Reason::Named,
                );
            }
        }
        for tag in query
            .select_tags
            .iter()
            .filter(|tag| tag.starts_with(WORKSPACE_TAG_PREFIX))
        {
            for entity in ["routes", "consumers"] {
                found.add(
                    entity,
                    indexed_ids::tagged_besides(view, entity, WORKSPACE_TAG_PREFIX, tag)?,
                    Reason::Context,
                );
            }
        }
        found.add(
            "plugins",
            model.plugins_in(Scope::default()).map(|plugin| plugin.id),
            Reason::Context,
        );
        if query.all_routes {
            for entity in ["routes", "plugins"] {
                found.add(entity, model.ids(entity), Reason::Context);
            }
        }
        found.add("routes", model.routes_near_any(&query.routes), Reason::Context);
        while let Some(((name, id), reason)) = found.due.pop() {
            if let Some(entity) = self.registry.entity(name)
                && let Some(row) = view.get(&Key::record(name, id.as_bytes()))?
            {
                let record = decode(name, &row.value)?;
                for foreign in entity.foreigns() {
                    found.add(
                        foreign.reference,
                        parent_id(&record, foreign.field),
                        Reason::Context,
                    );
                }
                self.add_relatives(&mut found, (name, id), reason)?;
            }
        }
        Ok(found.reasons.into_keys().collect())
    }

    fn add_relatives(&self, found: &mut Found, (name, id): Subject, reason: Reason) -> Result<(), ApiError> {
        if let Some(route) = self.model.route(id).filter(|_| name == "routes") {
            found.add(
                "services",
                self.model.named_services(route).into_iter().flatten(),
                Reason::Context,
            );
        } else if name == "services" && reason == Reason::Managed {
            found.add("routes", self.model.routes_of(id), reason);
        }
        for child in self.registry.children(name) {
            let has_compound_key = self
                .registry
                .entity(child.entity)
                .and_then(Entity::unique_together)
                .is_some();
            let may_collide =
                reason == Reason::Named && has_compound_key && self.query.names.contains_key(child.entity);
            let protects = child.entity == "plugins" && matches!(name, "routes" | "services");
            if (reason == Reason::Managed || may_collide || protects) && !self.skipped.contains(child.entity)
            {
                // One foreign member is enough to keep a group from being deleted. Own members come with their consumers.
                let is_group = name == "consumer_groups" && child.entity == MEMBERSHIPS;
                let limit = if is_group {
                    found.reasons.len() + 1
                } else {
                    usize::MAX
                };
                let inherited = if reason == Reason::Managed {
                    reason
                } else {
                    Reason::Context
                };
                found.add(
                    child.entity,
                    indexed_ids::children(self.view, (child.entity, child.field), id, limit)?,
                    inherited,
                );
            }
        }
        Ok(())
    }
}
