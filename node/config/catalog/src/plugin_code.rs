//! Storage of uploaded plugin code, with one record per plugin next to the entities. Every code change also rewrites an
//! empty marker row, whose revision is therefore that of the latest change. Writes of plugin instances have that row as
//! a precondition, so instances are always validated with the schemas of exactly that revision. A code change also
//! rewrites instances, so it must be applied only if nothing has changed in the meantime.

use crate::{
    catalog::{Catalog, Stored, load_any},
    error::CatalogError,
    layout,
    prepared_write::PreparedWrite,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use thiserror::Error;
use troop_schema::{Entity, Record, WriteContext};
use troop_store::{Guard, Key, Op, ReadView, Revision, ViewError, scan_all};
use uuid::Uuid;

/// The entity type name under which plugin code is stored and appears in events.
pub const PLUGIN_CODE: &str = "lua_plugins";

/// The directory for a plugin's library files, which are loaded under their own module name. For example,
/// `_lib/json.lua` is the module `json`.
pub const LIBRARY_DIRECTORY: &str = "_lib/";

/// The UUID namespace from which the id of a plugin's code record is derived. It must never change.
const IDS: Uuid = Uuid::from_u128(0x3c1e_94a7_5d02_4b8f_a6c9_18f7_e2b0_6d45);

const ROWS_PER_READ: usize = 256;

/// The maximum number of plugin instances listed in an error message.
const NAMED_MAX: usize = 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginCode {
    pub name: String,
    /// The version that the plugin's handler declares.
    pub version: String,
    pub priority: i64,
    /// The source text of each file, keyed by its path relative to the plugin's directory.
    pub files: BTreeMap<String, String>,
    /// The time of the first upload, in seconds since the Unix epoch.
    pub created_at: u64,
    pub updated_at: u64,
}

#[derive(Debug, Error)]
pub enum PluginCodeError {
    #[error("the new schema of plugin '{plugin}' does not fit {}", listed(.instances))]
    Unfit { plugin: String, instances: Vec<String> },
    #[error("plugin '{plugin}' is configured; delete {} first", listed(.instances))]
    InUse { plugin: String, instances: Vec<String> },
    #[error("plugin '{plugin}' has stored entities; delete all {entity} first")]
    HasRecords { plugin: String, entity: &'static str },
    #[error(transparent)]
    Catalog(#[from] CatalogError),
}

impl From<ViewError> for PluginCodeError {
    fn from(error: ViewError) -> Self {
        PluginCodeError::Catalog(error.into())
    }
}

fn listed(instances: &[String]) -> String {
    let named = instances.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>();
    match instances.len().saturating_sub(NAMED_MAX) {
        0 => named.join("; "),
        more => format!("{}; and {more} more", named.join("; ")),
    }
}

fn key(name: &str) -> Key {
    layout::record(PLUGIN_CODE, PluginCode::id(name))
}

/// Returns a precondition that plugin code was last changed at `revision`, as reported by [`PluginCode::changed_at`].
pub fn unchanged_since(revision: Revision) -> Guard {
    match revision {
        // A precondition is needed even if no code exists yet. The first upload may be applied before this write, and
        // its schema may reject the instance.
        Revision::ZERO => Guard::Absent(last_change()),
        revision => Guard::RevisionIs {
            key: last_change(),
            revision,
        },
    }
}

fn last_change() -> Key {
    Key::index(PLUGIN_CODE, "changed", &[])
}

impl PluginCode {
    pub fn id(name: &str) -> Uuid {
        Uuid::new_v5(&IDS, name.as_bytes())
    }

    /// Decodes plugin code from its stored bytes, which is also the form in which history events carry it.
    pub fn read(bytes: &[u8]) -> Result<Self, CatalogError> {
        Ok(serde_json::from_slice(bytes)?)
    }

    pub fn find(view: &dyn ReadView, name: &str) -> Result<Option<(Self, Revision)>, CatalogError> {
        let row = view.get(&key(name))?;
        row.map(|row| Ok((PluginCode::read(&row.value)?, row.modified)))
            .transpose()
    }

    /// Returns the revision of the latest change to any plugin's code, or zero if no code was ever uploaded.
    pub fn changed_at(view: &dyn ReadView) -> Result<Revision, ViewError> {
        let row = view.get(&last_change())?;
        Ok(row.map_or(Revision::ZERO, |row| row.modified))
    }

    /// Returns the stored bytes and the revision of every uploaded plugin, in a stable order.
    pub fn all(view: &dyn ReadView) -> Result<Vec<StoredCode>, ViewError> {
        // Read one row at a time, because each plugin may be as large as a megabyte.
        scan_all(view, &layout::records(PLUGIN_CODE), 1)
            .map(|row| {
                let (key, row) = row?;
                Ok(StoredCode {
                    id: layout::tail_id(&key).unwrap_or_default(),
                    revision: row.modified,
                    bytes: row.value.to_vec(),
                })
            })
            .collect()
    }
}

/// The code of an uploaded plugin in its stored, undecoded form.
#[derive(Clone, Debug)]
pub struct StoredCode {
    pub id: Uuid,
    pub revision: Revision,
    pub bytes: Vec<u8>,
}

impl Catalog {
    /// Checks that this catalog's schemas match the plugin code in `view`.
    ///
    /// # Errors
    /// Returns [`CatalogError::OtherPlugins`] if the stored plugin code is from a different revision.
    pub fn check_code(&self, view: &dyn ReadView) -> Result<(), CatalogError> {
        let changed_at = PluginCode::changed_at(view)?;
        if changed_at == self.code_at {
            Ok(())
        } else {
            Err(CatalogError::OtherPlugins(changed_at))
        }
    }

    /// Whether records of this entity are validated by the schema of a plugin.
    pub(crate) fn depends_on_code(&self, entity: &Entity) -> bool {
        entity.name() == "plugins" || self.registry().is_of_plugin(entity.name())
    }

    /// Calls [`Catalog::check_code`] if records of this entity type are validated by a plugin's schema.
    pub(crate) fn check_code_of(&self, entity: &Entity, view: &dyn ReadView) -> Result<(), CatalogError> {
        if self.depends_on_code(entity) {
            self.check_code(view)?;
        }
        Ok(())
    }

    pub(crate) fn guard_code(&self, prepared: &mut PreparedWrite) {
        prepared.guards.push(unchanged_since(self.code_at));
    }

    /// Returns the operations that store a plugin's code and add the defaults of new fields to its instances. This
    /// catalog must already have the plugin's new schema.
    pub fn put_code(
        &self,
        view: &dyn ReadView,
        code: &PluginCode,
        context: &mut WriteContext<'_>,
    ) -> Result<Vec<Op>, PluginCodeError> {
        let entity = self.entity("plugins")?;
        let value = serde_json::to_vec(code).expect("invariant: texts can be written as JSON");
        let mut ops = vec![
            Op::Put {
                key: key(&code.name),
                value: value.into(),
            },
            changed(),
        ];
        let mut unfit = Vec::new();
        each_instance(view, entity, &code.name, &mut |stored| match self.refitted(
            entity,
            &stored.record,
            context,
        ) {
            Ok(record) if record == stored.record => {}
            Ok(record) => {
                let mut prepared = PreparedWrite::new(stored.id);
                prepared.put(entity, stored.id, Some(&stored.record), &record);
                ops.extend(prepared.ops);
            }
            Err(error) => unfit.push(format!("{}: {}", described(&stored.record), error.message())),
        })?;
        if unfit.is_empty() {
            return Ok(ops);
        }
        Err(PluginCodeError::Unfit {
            plugin: code.name.clone(),
            instances: unfit,
        })
    }

    pub(crate) fn refitted(
        &self,
        entity: &Entity,
        stored: &Record,
        context: &mut WriteContext<'_>,
    ) -> Result<Record, CatalogError> {
        let record = self.registry().merged(entity, Record::new(), stored, context)?;
        Ok(self.registry().validated(entity, record, true)?)
    }

    /// Visits the instances of one plugin.
    pub fn each_instance(
        &self,
        view: &dyn ReadView,
        plugin: &str,
        take: &mut dyn FnMut(Record),
    ) -> Result<(), CatalogError> {
        let entity = self.entity("plugins")?;
        each_instance(view, entity, plugin, &mut |stored| take(stored.record))
    }

    /// Returns the operations that remove a plugin's code, or `None` if no such code is stored. Fails if the plugin
    /// still has instances.
    pub fn delete_code(&self, view: &dyn ReadView, name: &str) -> Result<Option<Vec<Op>>, PluginCodeError> {
        if view.get(&key(name))?.is_none() {
            return Ok(None);
        }
        let mut instances = Vec::new();
        each_instance(view, self.entity("plugins")?, name, &mut |stored| {
            instances.push(described(&stored.record));
        })?;
        if instances.is_empty() {
            return Ok(Some(vec![Op::Delete { key: key(name) }, changed()]));
        }
        Err(PluginCodeError::InUse {
            plugin: name.to_owned(),
            instances,
        })
    }
}

fn changed() -> Op {
    Op::Put {
        key: last_change(),
        value: Vec::new().into(),
    }
}

fn each_instance(
    view: &dyn ReadView,
    entity: &Entity,
    plugin: &str,
    take: &mut dyn FnMut(Stored),
) -> Result<(), CatalogError> {
    let prefix = layout::together(entity.name(), &[&Value::from(plugin)]);
    for row in scan_all(view, &prefix, ROWS_PER_READ) {
        let (_, row) = row?;
        let id = Uuid::from_slice(&row.value).unwrap_or_default();
        if let Some(stored) = load_any(view, entity, id)? {
            take(stored);
        }
    }
    Ok(())
}

/// Describes a plugin instance for an error message, by its id, its instance name and its scope.
fn described(record: &Record) -> String {
    let text = |name: &str| record.get(name).and_then(Value::as_str);
    let mut words = format!("instance {}", text("id").unwrap_or_default());
    if let Some(name) = text("instance_name") {
        words = format!("{words} ({name})");
    }
    for scope in ["route", "service", "consumer", "consumer_group"] {
        if let Some(id) = record.get(scope).and_then(layout::reference) {
            words = format!("{words} of {scope} {id}");
        }
    }
    words
}
