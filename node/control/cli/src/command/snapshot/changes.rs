//! `troop snapshot diff | apply`: compares the configuration in a snapshot with another snapshot or a running cluster,
//! and applies it to a running cluster.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;

use troop_declarative::{Records, diff as differences};
use troop_schema::{CALLER_BLOCKS, Record};
use troop_stdx::clock::now_ms;
use uuid::Uuid;

use crate::args::{ChangeArgs, Tables, Target};
use crate::command::config::apply::{Difference, apply as apply_changes, show};
use crate::command::config::inventory::Inventory;
use crate::error::CommandError;
use crate::exit;

use super::counts::Counts;
use super::records::SnapshotRecords;

/// What a user loses who replaces a lost cluster by applying its snapshot to a new one.
const LEFT_OUT: &str = "the snapshot's history, join tokens, Admin tokens, roles, uploaded plugins, OAuth 2.0 tokens, login sessions, ACME data and blocks of consumers that Kubernetes manages are not applied; `troop snapshot restore` keeps all but the join tokens";

/// The note that lists what applying a snapshot to a running cluster does not change.
const KEPT: &str = "Admin tokens, roles, uploaded plugins, OAuth 2.0 tokens and login sessions stay as they are, even if the snapshot has revoked them";

pub(super) fn apply(
    wanted: &SnapshotRecords,
    counts: &Counts<'_>,
    args: &ChangeArgs,
    tables: Tables<'_>,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<u8, CommandError> {
    let is_with_usage = counts.choice.with_usage;
    let replaces_lost_cluster = |current: &Records| current.is_empty() || is_with_usage;
    let mut counts = Some(counts);
    // The counts go first, so that no request finds its route without its quota.
    let send_counts = |difference: &Difference, errors: &mut dyn Write| match counts.take() {
        Some(counts) => counts.apply(difference.records == 0, target, errors),
        None => Ok(()),
    };
    // The comparison is repeated after a conflict or an aborted roll-out, but each note is printed once.
    let mut printed = BTreeSet::new();
    let compare = |errors: &mut dyn Write| {
        let wanted_count = Cell::new(0);
        let left_out_blocks = Cell::new(0);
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
            let snapshot = wanted;
            let mut wanted = snapshot.configuration(registry)?;
            if *omits_kubernetes {
                wanted.drop_managed();
            }
            let blocks = snapshot.blocks(registry)?;
            left_out_blocks.set(add_blocks(
                &blocks,
                records,
                &mut wanted,
                replaces_lost_cluster(records),
            ));
            wanted_count.set(wanted.len());
            wanted.count_down_like(registry, records, now_ms());
            Ok(differences(registry, records, &wanted))
        };
        let inventory = Inventory::take(target, tables, false)?;
        let changes = changes_of(&inventory)?;
        let losses = if replaces_lost_cluster(&inventory.records) {
            LEFT_OUT
        } else {
            KEPT
        };
        let mut notes = vec![format!("note: {losses}")];
        if let count @ 1.. = left_out_blocks.get() {
            notes.push(format!("warning: the cluster lacks {count} of the snapshot's blocks, and only --with-usage applies them"));
        }
        for note in notes.into_iter().filter(|note| printed.insert(note.clone())) {
            writeln!(errors, "troop: {note}")?;
        }
        Ok(Difference {
            changes,
            conflicting_rollouts: inventory.conflicting_rollouts(target, tables, changes_of)?,
            selection: Default::default(),
            has_rollouts: !inventory.rollouts.is_empty(),
            revision: inventory.revision,
            records: inventory.records.len(),
            wanted: wanted_count.get(),
            is_partial: inventory.is_partial,
            registry: inventory.registry,
        })
    };
    apply_changes(args, target, output, errors, compare, send_counts)?;
    Ok(exit::OK)
}

/// Adds the blocks of a snapshot to its configuration, because a blocked key would work again without them. A block that the
/// cluster already has for the same caller stays as it is.
///
/// An operator may have lifted a block since the snapshot. So without `takes_all`, only the blocks of the consumers that the
/// snapshot brings back are added. Returns the number of blocks that this leaves out.
fn add_blocks(blocks: &Records, current: &Records, wanted: &mut Records, takes_all: bool) -> usize {
    let mut left_out = 0;
    let blocked = blocked_callers(current);
    for (id, block) in blocks.of(CALLER_BLOCKS) {
        let consumer = block.get("consumer").and_then(|consumer| consumer["id"].as_str());
        let consumer = consumer.and_then(|id| id.parse::<Uuid>().ok());
        // The consumers that Kubernetes manages are not applied.
        let has_caller = consumer.is_none_or(|id| wanted.has("consumers", &id));
        if !has_caller || blocked.contains(&caller(&block)) {
            continue;
        }
        if takes_all || consumer.is_some_and(|id| !current.has("consumers", &id)) {
            wanted.put(CALLER_BLOCKS, *id, &block);
        } else {
            left_out += 1;
        }
    }
    left_out
}

/// The `address` and the `consumer` of a block. Exactly one of them has a value.
type Caller = [Option<String>; 2];

fn caller(block: &Record) -> Caller {
    ["address", "consumer"].map(|field| block.get(field).map(ToString::to_string))
}

fn blocked_callers(records: &Records) -> BTreeSet<Caller> {
    records
        .of(CALLER_BLOCKS)
        .map(|(_, block)| caller(&block))
        .collect()
}

pub(super) fn diff(
    older: &SnapshotRecords,
    to: Option<SnapshotRecords>,
    tables: Tables<'_>,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<u8, CommandError> {
    let (registry, newer, blocked, omits_kubernetes) = match to {
        Some(newer) => {
            let registry = Arc::new(newer.registry(tables)?);
            for entity in newer.unknown_entities(&registry) {
                writeln!(
                    errors,
                    "troop: warning: entities of '{entity}' are not compared: the plugin that defines them is not installed here"
                )?;
            }
            let records = newer.configuration(&registry)?;
            let blocked = blocked_callers(&newer.blocks(&registry)?);
            (registry, records, blocked, false)
        }
        None => {
            let mut inventory = Inventory::take(target, tables, false)?;
            let blocked = blocked_callers(&inventory.records);
            inventory.records.drop_made_at_run_time(&inventory.registry);
            (
                inventory.registry,
                inventory.records,
                blocked,
                inventory.omits_kubernetes,
            )
        }
    };
    let was_blocked = blocked_callers(&older.blocks(&registry)?);
    if was_blocked != blocked {
        let lifted = was_blocked.difference(&blocked).count();
        let added = blocked.difference(&was_blocked).count();
        writeln!(
            errors,
            "troop: note: the blocks differ too, which is not shown: {added} added, {lifted} removed"
        )?;
    }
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
