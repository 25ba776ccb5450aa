//! `troop snapshot diff | apply`: compares the configuration in a snapshot with another snapshot or a running cluster,
//! and applies it to a running cluster.

use std::io::Write;
use std::sync::Arc;

use troop_declarative::diff as differences;
use troop_stdx::clock::now_ms;

use crate::args::{ChangeArgs, Tables, Target};
use crate::command::config::apply::{Difference, apply as apply_changes, show};
use crate::command::config::inventory::Inventory;
use crate::error::CommandError;
use crate::exit;

use super::counts::Counts;
use super::records::SnapshotRecords;

pub(super) fn apply(
    wanted: &SnapshotRecords,
    counts: &Counts<'_>,
    args: &ChangeArgs,
    tables: Tables<'_>,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<u8, CommandError> {
    let mut counts = Some(counts).filter(|_| !args.dry_run);
    apply_changes(args, target, output, errors, |errors| {
        let changes_of = |Inventory {
                              registry,
                              records,
                              omits_kubernetes,
                              ..
                          }: &Inventory| {
            if let Some(entity) = wanted.unknown_entities(registry).first() {
                return Err(CommandError::Inapplicable(format!(
                    "the snapshot has entities of '{entity}', which this cluster does not know: add the plugin that defines them (`troop plugin add`)"
                )));
            }
            let mut wanted = wanted.configuration(registry)?;
            if *omits_kubernetes {
                wanted.drop_managed();
            }
            wanted.count_down_like(registry, records, now_ms());
            Ok(differences(registry, records, &wanted))
        };
        let inventory = Inventory::take(target, tables, false)?;
        let changes = changes_of(&inventory)?;
        // The counts go first, so that no request finds its route without its quota.
        if let Some(counts) = counts.take() {
            counts.apply(inventory.records.is_empty(), target, errors)?;
        }
        Ok(Difference {
            changes,
            conflicting_rollouts: inventory.conflicting_rollouts(target, tables, changes_of)?,
            selection: Default::default(),
            has_rollouts: !inventory.rollouts.is_empty(),
            revision: inventory.revision,
            records: inventory.records.len(),
            registry: inventory.registry,
        })
    })?;
    Ok(exit::OK)
}

pub(super) fn diff(
    older: &SnapshotRecords,
    to: Option<SnapshotRecords>,
    tables: Tables<'_>,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<u8, CommandError> {
    let (registry, newer, omits_kubernetes) = match to {
        Some(newer) => {
            let registry = Arc::new(newer.registry(tables)?);
            for entity in newer.unknown_entities(&registry) {
                writeln!(
                    errors,
                    "troop: warning: entities of '{entity}' are not compared: the plugin that defines them is not installed here"
                )?;
            }
            let records = newer.configuration(&registry)?;
            (registry, records, false)
        }
        None => {
            let mut inventory = Inventory::take(target, tables, false)?;
            inventory.records.drop_made_at_run_time(&inventory.registry);
            (inventory.registry, inventory.records, inventory.omits_kubernetes)
        }
    };
    let mut older = older.configuration(&registry)?;
    if omits_kubernetes {
        older.drop_managed();
    }
    older.count_down_like(&registry, &newer, now_ms());
    let changes = differences(&registry, &older, &newer);
    show(&changes, &registry, target.output, output)?;
    Ok(if changes.is_empty() {
        exit::OK
    } else {
        exit::DIFFERS
    })
}
