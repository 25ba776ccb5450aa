//! Plugin instances share a budget or counters by using the same name for them. A restricted role may not give an
//! instance a name that an instance outside the role already uses. An instance may keep a name that it already has.

use crate::{
    error::ChangeError,
    roles::{
        role::{EntityRights, Role},
        visible::{includes, stored},
        writes::{Write, refused},
    },
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use troop_catalog::Catalog;
use troop_schema::{Entity, Meaning, Record};
use troop_store::{Key, ReadView};
use uuid::Uuid;

/// Rejects writes that would share a budget or counters with a plugin instance outside the role. Returns the shared
/// names that the writes start to use.
pub(super) fn check(
    role: &Role,
    rights: &EntityRights,
    catalog: &Catalog,
    view: &dyn ReadView,
    writes: &[Write],
) -> Result<Vec<String>, ChangeError> {
    let (registry, entity) = (catalog.registry(), catalog.entity("plugins")?);
    let mut wanted = BTreeMap::<&str, BTreeSet<&str>>::new();
    for (key, after) in writes {
        if let (Some(("plugins", _)), Some(after)) = (key.as_record(), after)
            && let Some(plugin) = after.get("name").and_then(Value::as_str)
        {
            let before = stored(view, key)?.record();
            let before = before.filter(|before| before.get("name") == after.get("name"));
            let known = Vec::from_iter(before.iter().flat_map(|before| names(entity, before)));
            for name in names(entity, after) {
                if known.iter().all(|known| *known != name) {
                    wanted.entry(plugin).or_default().insert(name);
                }
            }
        }
    }
    for (plugin, wanted) in &wanted {
        let taken = |name: &str| {
            let what = format!("share '{name}' with an instance of {plugin} outside the role");
            refused(role, &format!("{what}: choose another name"))
        };
        if let Some(name) = wanted.iter().copied().find(|name| is_of_scope(name)) {
            return Err(taken(name));
        }
        let mut sharing = Vec::new();
        catalog.each_instance(view, plugin, &mut |other| {
            let name = names(entity, &other).find_map(|name| wanted.get(name).copied());
            sharing.extend(name.map(|name| (name, other)));
        })?;
        for (name, other) in sharing {
            if !includes(rights, (registry, view), entity, &other, &mut |key: &Key| {
                stored(view, key)
            })? {
                return Err(taken(name));
            }
        }
    }
    Ok(wanted.into_values().flatten().map(str::to_owned).collect())
}

pub(super) fn names<'r>(entity: &Entity, instance: &'r Record) -> impl Iterator<Item = &'r str> + use<'r> {
    let budgets = entity.descriptors().values(Meaning::Budget, instance);
    let counters = entity.descriptors().values(Meaning::Counters, instance);
    budgets.chain(counters).filter_map(Value::as_str)
}

/// Returns whether `name` looks like the automatic name of unnamed counters, which consists of the ids of their scope
/// separated by slashes.
fn is_of_scope(name: &str) -> bool {
    name.contains('/')
        && name
            .split('/')
            .all(|id| id.is_empty() || Uuid::try_parse(id).is_ok())
}
