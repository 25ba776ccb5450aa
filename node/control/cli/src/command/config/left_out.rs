//! Tells the user of `config export --select-tag` what protects the exported routes but is not in the export.

use std::collections::BTreeMap;
use std::io::Write;

use troop_stdx::counted;
use uuid::Uuid;

use super::inventory::Inventory;
use super::messages::warn;
use crate::error::CommandError;

/// The maximum number of plugin instances that are named. The others are counted.
const NAMED_MAX: usize = 20;

pub(super) fn report(
    inventory: &Inventory,
    tags: &[String],
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let Inventory {
        registry, records, ..
    } = inventory;
    let (model, exported) = (
        troop_access::model_of(registry, records),
        records.owned_by(registry, tags),
    );
    let mut routes_of = BTreeMap::<Uuid, Vec<Uuid>>::new();
    for (route, _) in exported.of("routes") {
        let protections = troop_access::protections_of(&model, *route).into_iter();
        for plugin in protections.filter(|id| exported.get("plugins", id).is_none()) {
            routes_of.entry(plugin).or_default().push(*route);
        }
    }
    let mut warnings = Vec::new();
    for (id, routes) in routes_of.iter().take(NAMED_MAX) {
        let plugin = model.plugin(*id).map_or("", |plugin| &plugin.name);
        let first = model
            .name(("routes", routes[0]))
            .map_or_else(|| routes[0].to_string(), str::to_owned);
        let others = match routes.len() as u64 - 1 {
            0 => String::new(),
            more => format!(" and {}", counted(more, "other route")),
        };
        warnings.push(format!(
            "the export leaves out {plugin} ({id}), which protects the route {first}{others}"
        ));
    }
    if routes_of.len() > NAMED_MAX {
        warnings.push(format!(
            "the export leaves out {} more plugins that protect its routes",
            routes_of.len() - NAMED_MAX
        ));
    }
    warn(&warnings, errors)?;
    let untagged = exported.len() - records.tagged(tags).len();
    if untagged > 0 {
        writeln!(
            errors,
            "troop: note: {untagged} of the exported entities have no tag, and belong to it through their parents; in this \
             cluster, a file can delete them only after `config apply --adopt` has tagged them"
        )?;
    }
    Ok(())
}
