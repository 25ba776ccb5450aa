//! Records of entities that no plugin of this node defines, because it is installed on other nodes only. They
//! are kept as they are. A record that they refer to is not deleted here: this node could not delete them
//! with it.

use crate::{catalog::Catalog, error::CatalogError, layout, plugin_code::PLUGIN_CODE};
use troop_schema::Entity;
use troop_store::{Key, ReadView, Space, ViewError};
use uuid::Uuid;

/// More names than this are not of plugins; a damaged key must not make a loop without an end.
const NAMES_MAX: usize = 10_000;

impl Catalog {
    /// The names of entities that have records here but no schema.
    pub fn unknown_entities(&self, view: &dyn ReadView) -> Result<Vec<String>, CatalogError> {
        let mut names = names(view, &Key::space(Space::Record))?;
        names.retain(|name| name != PLUGIN_CODE && self.registry().entity(name).is_none());
        Ok(names)
    }
}

/// The references of unknown entities, read once for a write.
#[derive(Default)]
pub(crate) struct UnknownReferences(Option<Vec<(String, String)>>);

impl UnknownReferences {
    /// Refuses to delete a record that an unknown one refers to. Returns the key prefixes that must stay
    /// empty.
    pub(crate) fn check(
        &mut self,
        catalog: &Catalog,
        view: &dyn ReadView,
        parent: &Entity,
        id: Uuid,
    ) -> Result<Vec<Key>, CatalogError> {
        let references = match self.0.take() {
            Some(references) => references,
            None => references(catalog, view)?,
        };
        let mut prefixes = Vec::new();
        for (entity, field) in &references {
            let prefix = layout::children(entity, field, id);
            if !view.scan(&prefix, None, 1)?.is_empty() {
                return Err(CatalogError::ReferencedByUnknown {
                    by: entity.clone(),
                    entity: parent.name(),
                });
            }
            prefixes.push(prefix);
        }
        self.0 = Some(references);
        Ok(prefixes)
    }
}

/// Unknown entities with the fields that refer to others.
fn references(catalog: &Catalog, view: &dyn ReadView) -> Result<Vec<(String, String)>, CatalogError> {
    let mut references = Vec::new();
    for entity in catalog.unknown_entities(view)? {
        let indexes = names(view, &layout::indexes(&entity))?;
        let fields = indexes.iter().filter_map(|index| index.strip_prefix("by:"));
        references.extend(fields.map(|field| (entity.clone(), field.to_owned())));
    }
    Ok(references)
}

/// The different names that follow `prefix` in keys. One read each, however many rows there are.
fn names(view: &dyn ReadView, prefix: &Key) -> Result<Vec<String>, ViewError> {
    let (mut names, mut after) = (Vec::new(), None);
    while names.len() < NAMES_MAX {
        let rows = view.scan(prefix, after.as_ref(), 1)?;
        let Some(rest) = rows.first().and_then(|(key, _)| key.strip_prefix(prefix)) else {
            break;
        };
        let name = rest.split(|byte| *byte == 0).next().unwrap_or_default();
        // Names end with 0, so this is behind all keys with the name.
        after = Some(Key::from_bytes([prefix.as_bytes(), name, &[1]].concat()));
        names.push(String::from_utf8_lossy(name).into_owned());
    }
    Ok(names)
}
