//! Tracks what the authorization of a write concluded from entities that have no precondition: which protected plugins
//! run for the entities that the role moves, and which shared counter names are unused. A concurrent write to such an
//! entity makes the plan outdated.

use crate::roles::{
    role::Role,
    shared_counters,
    visible::{includes, stored},
};
use serde_json::Value;
use std::collections::{BTreeSet, HashSet};
use troop_catalog::parent_id;
use troop_schema::{Entity, MEMBERSHIPS, Record, Registry};
use troop_store::{Key, ReadView, ViewError};
use uuid::Uuid;

#[derive(Debug, Default)]
pub(crate) struct Consulted {
    /// The routes, services, consumers and groups whose plugins were compared.
    pub(super) scopes: HashSet<Uuid>,
    /// The names of shared budgets and counters that this change makes the role's plugins use.
    pub(super) shared_names: BTreeSet<String>,
}

impl Consulted {
    pub fn is_empty(&self) -> bool {
        self.scopes.is_empty() && self.shared_names.is_empty()
    }

    /// Returns whether `record` could have affected the authorization checks, so that a concurrent write to it is a
    /// conflict.
    pub fn includes(&self, role: &Role, entity: &Entity, record: &Record) -> bool {
        let Some(rights) = role.limits().filter(|_| !self.is_empty()) else {
            return false;
        };
        let parents = || {
            entity
                .foreigns()
                .filter_map(|foreign| parent_id(record, foreign.field))
        };
        let is_in_scope = parents().any(|id| self.scopes.contains(&id));
        if entity.name() != "plugins" {
            return entity.name() == MEMBERSHIPS && is_in_scope;
        }
        let name = record.get("name").and_then(Value::as_str).unwrap_or_default();
        let is_protected = !rights.may_configure(name, entity.descriptors().get(name).is_privileged());
        let is_global = !self.scopes.is_empty() && parents().next().is_none();
        (is_protected && (is_in_scope || is_global))
            || shared_counters::names(entity, record).any(|name| self.shared_names.contains(name))
    }
}

/// Returns whether the role covers `record`, looking up the record's parents in `view`.
pub(crate) fn sees(
    role: &Role,
    registry: &Registry,
    view: &dyn ReadView,
    entity: &Entity,
    record: &Record,
) -> Result<bool, ViewError> {
    match role.limits() {
        Some(rights) => includes(rights, (registry, view), entity, record, &mut |key: &Key| {
            stored(view, key)
        }),
        None => Ok(true),
    }
}
