//! Finds the secrets that a planned change needs and that this node cannot read. After a real write, the proxy reports them.

use crate::context::ApiContext;
use serde_json::Value;
use std::collections::BTreeSet;
use troop_catalog::{decode, label};
use troop_schema::{VaultReference, mentions_vault};
use troop_stdx::counted;
use troop_writer::PendingWrites;

/// The maximum number of references that one dry run reads. Each may be a request to a vault.
const REFERENCES_MAX: usize = 100;

/// Returns a warning for each reference in the written entities that has no value, after one for each reason why references were
/// not read. `writes` is `None` for a change that is too large to be kept in memory.
pub(crate) async fn of_writes(api: &ApiContext, writes: Option<PendingWrites>) -> Vec<String> {
    let Some(writes) = writes else {
        return vec!["the change is too large for the dry run to look for missing secrets".to_owned()];
    };
    let (mut references, vaults) = references_in(api, &writes);
    let mut warnings = Vec::new();
    let mut skip = |count: usize, reason: &str| {
        let references = counted(count as u64, "vault reference");
        warnings.extend(
            (count > 0).then(|| format!("the dry run has not checked {references}, because {reason}")),
        );
    };
    // Whether a secret exists would tell a team about the secrets of others.
    if api.role.limits().is_some_and(|rights| !rights.all) {
        skip(
            references.drain(..).count(),
            "your role is limited to certain entities",
        );
    }
    // Reading these would use settings that are not committed.
    let is_of_written_vault = |(_, text): &mut (String, String)| {
        VaultReference::parse(text).is_some_and(|one| vaults.contains(one.vault))
    };
    skip(
        references.extract_if(.., is_of_written_vault).count(),
        "the same change writes their vault",
    );
    skip(
        references.len().saturating_sub(REFERENCES_MAX),
        &format!("it reads at most {REFERENCES_MAX}"),
    );
    references.truncate(REFERENCES_MAX);
    warnings.extend(api.node_info.missing_secrets(references).await);
    warnings
}

/// Returns the vault references in the written entities, as pairs of a field's description and the reference. Also returns the
/// prefixes of the vaults that the change writes.
fn references_in(api: &ApiContext, writes: &PendingWrites) -> (Vec<(String, String)>, BTreeSet<String>) {
    let (mut references, mut vaults) = (Vec::new(), BTreeSet::new());
    for (entity, _, json) in writes.records() {
        let json = json.filter(|json| entity == "vaults" || mentions_vault(json));
        let Some(mut record) = json.and_then(|json| decode(entity, json).ok()) else {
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
    (references, vaults)
}
