//! Reads the entities of a snapshot file into memory, as `troop config diff` does with the entities of a running
//! cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use troop_backup::SnapshotReader;
use troop_catalog::{Catalog, CatalogError, PLUGIN_CODE, PluginCode};
use troop_declarative::Records;
use troop_encryption::{DecryptedView, KeyError, Keys, is_used, ring_key};
use troop_schema::{CALLER_BLOCKS, Flavor, Registry};
use troop_stdx::clock;
use troop_store::{
    Key, ReadView, Revision, Table,
    memory::RevisionView,
    state::{Changes, MemoryState, Pair},
};

use crate::args::{KeyArgs, KnownPlugins, Tables};
use crate::error::CommandError;

use super::files::{open, unusable};

/// The number of stored entities of each type.
#[derive(Default)]
pub(super) struct EntityCounts(BTreeMap<String, u64>);

impl EntityCounts {
    pub(super) fn add(&mut self, table: Table, pairs: &[Pair]) {
        for (key, _) in pairs.iter().filter(|_| table == Table::Rows) {
            if let Some((entity, _)) = Key::from_bytes(key.clone()).as_record() {
                *self.0.entry(entity.to_owned()).or_default() += 1;
            }
        }
    }

    pub(super) fn by_entity(&self) -> &BTreeMap<String, u64> {
        &self.0
    }
}

pub(super) struct SnapshotRecords {
    state: MemoryState,
    revision: Revision,
    flavor: Flavor,
    counts: EntityCounts,
    keys: Arc<Keys>,
}

impl SnapshotRecords {
    /// Reads a whole snapshot file. Fails if the file is incomplete, or if it is encrypted and its key is not
    /// available.
    pub(super) fn read(file: &Path, key: &KeyArgs) -> Result<Self, CommandError> {
        let mut reader = SnapshotReader::open(open(file)?).map_err(|error| unusable(file, &error))?;
        let head = reader.head();
        let flavor = Flavor::ALL
            .into_iter()
            .find(|flavor| flavor.as_str() == head.router_flavor);
        let unknown = || {
            unusable(
                file,
                &format!(
                    "this version of troop does not know the router flavor '{}'",
                    head.router_flavor
                ),
            )
        };
        let mut records = SnapshotRecords {
            state: MemoryState::default(),
            revision: Revision::new(head.revision),
            flavor: flavor.ok_or_else(unknown)?,
            counts: EntityCounts::default(),
            keys: Keys::new(Vec::new()),
        };
        while let Some((table, pairs)) = reader.next_block().map_err(|error| unusable(file, &error))? {
            records.counts.add(table, &pairs);
            let is_needed = |pair: &Pair| {
                let key = Key::from_bytes(pair.0.clone());
                key.as_record().is_some() || key == ring_key()
            };
            let pairs = pairs
                .into_iter()
                .filter(|pair| table == Table::Rows && is_needed(pair));
            let changes: Changes = pairs.map(|(key, value)| ((table, key), Some(value))).collect();
            records.state.write(changes);
        }
        let view = RevisionView::new(&records.state, records.revision);
        if is_used(&view).map_err(invalid)? {
            let keys = key.load()?;
            if let Some(error) = keys.key_error(&view).map_err(invalid)? {
                return Err(unusable(file, &unreadable(error)));
            }
            records.keys = keys;
        }
        Ok(records)
    }

    /// Builds the schema registry for this snapshot, including the plugins that were uploaded to its cluster.
    pub(super) fn registry(&self, tables: Tables<'_>) -> Result<Registry, CommandError> {
        let mut plugins = BTreeMap::new();
        for stored in self.with_view(|view| PluginCode::all(view)).map_err(invalid)? {
            let code =
                PluginCode::read(&stored.bytes).map_err(|error| CommandError::Document(error.message()))?;
            plugins.insert(code.name, code.files);
        }
        tables(self.flavor, KnownPlugins::OfCluster(&plugins)).map_err(CommandError::Document)
    }

    /// Returns all entities of the snapshot, except those that nodes create at run time.
    pub(super) fn configuration(&self, registry: &Arc<Registry>) -> Result<Records, CommandError> {
        let mut records = self.read_entities(registry, |_| true)?;
        records.drop_made_at_run_time(registry);
        Ok(records)
    }

    /// Returns the blocks of the snapshot that have not expired.
    pub(super) fn blocks(&self, registry: &Arc<Registry>) -> Result<Records, CommandError> {
        self.read_entities(registry, |entity| entity == CALLER_BLOCKS)
    }

    fn read_entities(
        &self,
        registry: &Arc<Registry>,
        is_wanted: fn(&str) -> bool,
    ) -> Result<Records, CommandError> {
        let catalog = Catalog::new(Arc::clone(registry));
        let now_ms = clock::now_ms();
        let mut records = Records::new();
        for entity in registry.entities().filter(|entity| is_wanted(entity.name())) {
            let mut insert = |id, record| {
                let inserted = records.insert(entity, record);
                inserted.map_err(|_| CatalogError::NotFound(id))
            };
            let read =
                self.with_view(|view| catalog.each_with_expiry(view, entity.name(), now_ms, &mut insert));
            read.map_err(|error| CommandError::Document(error.message()))?;
        }
        Ok(records)
    }

    /// Returns the entity types that occur in the snapshot but have no schema in `registry`.
    pub(super) fn unknown_entities(&self, registry: &Registry) -> BTreeSet<String> {
        let names = self.counts.by_entity().keys();
        names
            .filter(|name| *name != PLUGIN_CODE && registry.entity(name).is_none())
            .cloned()
            .collect()
    }

    fn with_view<R>(&self, f: impl FnOnce(&dyn ReadView) -> R) -> R {
        let view = RevisionView::new(&self.state, self.revision);
        f(&DecryptedView::new(&view, &self.keys))
    }
}

fn invalid(error: troop_store::ViewError) -> CommandError {
    CommandError::Document(error.to_string())
}

/// Explains why an encrypted snapshot cannot be read. The message does not assume that the user has a running node.
fn unreadable(error: KeyError) -> String {
    let (wanted, found) = match error {
        KeyError::Missing { wanted } => (wanted, "no key is set here".to_owned()),
        KeyError::Other { wanted, found } => (wanted, format!("the key that is set here has {found}")),
        KeyError::Damaged(reason) => return format!("its data keys cannot be read: {reason}"),
    };
    format!(
        "it is encrypted with the encryption_key that has the fingerprint {wanted}, and {found}. --conf names a settings file with the right key, or set TROOP_ENCRYPTION_KEY"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_lacks_the_key_of_a_snapshot_learns_which_one_it_is_and_how_to_name_it() {
        let (wanted, found) = ("0a1b".to_owned(), "2c3d".to_owned());
        let missing = KeyError::Missing {
            wanted: wanted.clone(),
        };
        for (error, part) in [
            (missing, "no key is set here"),
            (KeyError::Other { wanted, found }, "set here has 2c3d"),
        ] {
            let text = unreadable(error);
            assert!(text.contains("fingerprint 0a1b") && text.contains(part), "{text}");
            assert!(text.contains("--conf") && !text.contains("node"), "{text}");
        }
    }
}
