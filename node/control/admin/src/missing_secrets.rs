//! Finds the secrets that a planned change needs and that this node cannot read. After a real write, the proxy reports them.

use crate::context::ApiContext;
use serde_json::Value;
use std::collections::BTreeSet;
use troop_catalog::{decode, label};
use troop_schema::{VaultReference, mentions_vault};
use troop_writer::PendingWrites;

/// The maximum number of references that one dry run reads. Each may be a request to a vault.
const REFERENCES_MAX: usize = 100;

/// Returns a warning for each reference in the written entities that has no value. A reference to a vault that the same
/// change writes is left out, because reading it would use settings that are not committed.
pub(crate) async fn of_writes(api: &ApiContext, writes: &PendingWrites) -> Vec<String> {
    if api.role.limits().is_some_and(|rights| !rights.all) {
        return Vec::new();
    }
    let (mut references, mut vaults) = (Vec::new(), BTreeSet::new());
    for (entity, _, json) in writes.records() {
        let json = json.filter(|json| entity == "vaults" || mentions_vault(json));
        let Some(mut record) = json.and_then(|json| decode(json).ok()) else {
            continue;
        };
        let text = |field: &str| {
            record
                .get(field)
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned()
        };
        let (label, plugin) = (label(entity, &record), api.registry().plugin(&text("name")));
        let mut collect = |field: &str, reference: &str| {
            references.push((
                format!("{label} would be unusable on this node: {field}"),
                reference.to_owned(),
            ));
            Ok::<_, ()>(String::new())
        };
        match (entity, plugin) {
            ("vaults", _) => _ = vaults.insert(text("prefix")),
            _ if record.get("enabled").is_some_and(|is_on| is_on == false) => {}
            ("plugins", Some(plugin)) => {
                if let Some(Value::Object(config)) = record.get_mut("config") {
                    _ = plugin.dereference(config, &mut collect);
                }
            }
            _ => {
                _ = api
                    .registry()
                    .entity(entity)
                    .map(|table| table.dereference(&mut record, &mut collect))
            }
        }
    }
    references.retain(|(_, text)| {
        VaultReference::parse(text).is_none_or(|reference| !vaults.contains(reference.vault))
    });
    references.truncate(REFERENCES_MAX);
    api.node_info.missing_secrets(references).await
}
