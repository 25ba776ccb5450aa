//! All schemas, by name. `operations.rs` has the operations on records.

use crate::{
    descriptor::Descriptors,
    enterprise_plugins, entities,
    entity::{Child, Entity},
    field::Shape,
    plugin::PluginSchema,
    typedef,
};
use std::collections::{BTreeMap, HashMap};
use thiserror::Error;
use troop_expression::Flavor;

#[derive(Debug, Error, PartialEq, Eq)]
pub enum RegistryError {
    #[error("two plugins have the name '{0}'")]
    DuplicatePlugin(String),
    /// The name or the path of an entity of this plugin belongs to another entity.
    #[error("plugin '{plugin}': there is another entity with the name or the path '{name}'")]
    DuplicateEntity {
        plugin: &'static str,
        name: &'static str,
    },
    /// An entity refers to one that no plugin of this node defines.
    #[error("plugin '{plugin}': {entity}.{field} refers to the unknown entity '{reference}'")]
    UnknownReference {
        plugin: &'static str,
        entity: &'static str,
        field: &'static str,
        reference: &'static str,
    },
}

#[derive(Debug)]
pub struct Registry {
    flavor: Flavor,
    entities: Vec<Entity>,
    /// The entities of plugins follow this many built-in ones.
    built_in: usize,
    by_name: HashMap<&'static str, usize>,
    children: HashMap<&'static str, Vec<Child>>,
    descriptions: Vec<Entity>,
    plugins: BTreeMap<&'static str, PluginSchema>,
    bare: Shape,
}

impl Registry {
    /// The built-in entities and these plugins with their own entities, in the default flavor.
    ///
    /// # Errors
    /// Names of plugins or entities contradict each other.
    pub fn new(plugins: Vec<PluginSchema>) -> Result<Self, RegistryError> {
        Registry::of_flavor(Flavor::default(), plugins)
    }

    /// As [`Registry::new`], with the routes of a router flavor.
    ///
    /// # Errors
    /// As [`Registry::new`].
    pub fn of_flavor(flavor: Flavor, plugins: Vec<PluginSchema>) -> Result<Self, RegistryError> {
        let mut by_plugin = BTreeMap::new();
        for plugin in plugins {
            if let Some(twin) = by_plugin.insert(plugin.name(), plugin) {
                return Err(RegistryError::DuplicatePlugin(twin.name().into()));
            }
        }
        let descriptions = entities::described_only();
        let mut entities = entities::all(&by_plugin, flavor);
        let built_in = entities.len();
        add_own_entities(&by_plugin, &descriptions, &mut entities)?;
        let by_name = entities
            .iter()
            .enumerate()
            .map(|(at, e)| (e.name(), at))
            .collect();
        let children = children(&entities);
        Ok(Registry {
            flavor,
            entities,
            built_in,
            by_name,
            children,
            descriptions,
            plugins: by_plugin,
            bare: Shape::new(vec![("id", typedef::id())]),
        })
    }

    /// This registry with these plugins, some perhaps instead of others of the same name.
    ///
    /// # Errors
    /// As [`Registry::new`].
    pub fn with_plugins(&self, new: Vec<PluginSchema>) -> Result<Self, RegistryError> {
        let replaced = |known: &&PluginSchema| new.iter().any(|plugin| plugin.name() == known.name());
        let kept = self.plugins.values().filter(|known| !replaced(known));
        let registry = Registry::of_flavor(self.flavor, kept.chain(&new).cloned().collect())?;
        Ok(registry.with_descriptors(self.descriptors()))
    }

    /// Adds those of bundled plugins that are replaced or not enabled. Their instances may be stored all the same.
    pub fn with_descriptors(mut self, bundled: &Descriptors) -> Self {
        let all: Descriptors = self.descriptors().iter().chain(bundled.iter()).collect();
        self.entities[self.by_name["plugins"]].descriptors = all;
        self
    }

    pub fn descriptors(&self) -> &Descriptors {
        self.entities[self.by_name["plugins"]].descriptors()
    }

    /// The same registry, which also accepts an instance that its plugin cannot be configured with, as release 0.2.0 did.
    ///
    /// # Errors
    /// Those of [`Registry::with_plugins`].
    pub fn without_last_checks(&self) -> Result<Self, RegistryError> {
        let mut plugins: Vec<PluginSchema> = self.plugins().cloned().collect();
        plugins.iter_mut().for_each(|plugin| plugin.last_check = None);
        self.with_plugins(plugins)
    }

    pub fn flavor(&self) -> Flavor {
        self.flavor
    }

    pub fn entity(&self, name: &str) -> Option<&Entity> {
        self.by_name.get(name).map(|at| &self.entities[*at])
    }

    /// By the path of its collection.
    pub fn entity_by_path(&self, admin_path: &str) -> Option<&Entity> {
        self.entities.iter().find(|e| e.admin_path() == admin_path)
    }

    /// By name, including schemas without records.
    pub fn described(&self, name: &str) -> Option<&Entity> {
        let descriptions = || self.descriptions.iter().find(|table| table.name() == name);
        self.entity(name).or_else(descriptions)
    }

    /// In a fixed order.
    pub fn entities(&self) -> impl Iterator<Item = &Entity> {
        self.entities.iter()
    }

    /// References to this entity.
    pub fn children(&self, parent: &str) -> &[Child] {
        self.children.get(parent).map(Vec::as_slice).unwrap_or_default()
    }

    /// Schemas and fields that contain lists of ids of this entity.
    pub fn soft_children<'a>(&'a self, entity: &'a str) -> impl Iterator<Item = (&'a Entity, &'static str)> {
        self.entities.iter().filter_map(move |table| {
            let mut references = table.soft_references();
            let (field, _) = references.find(|(_, reference)| *reference == entity)?;
            Some((table, field))
        })
    }

    pub fn plugin(&self, name: &str) -> Option<&PluginSchema> {
        self.plugins.get(name)
    }

    /// Whether a plugin brought this entity along.
    pub fn is_of_plugin(&self, entity: &str) -> bool {
        self.by_name.get(entity).is_some_and(|at| *at >= self.built_in)
    }

    /// "did you mean …?", if the name is similar to that of a plugin, or what replaces a plugin of Kong Enterprise.
    pub fn plugin_hint(&self, name: &str) -> Option<String> {
        if let Some(hint) = enterprise_plugins::hint(name) {
            return Some(hint);
        }
        crate::similar_plugins::hint_among(name, &self.plugins.keys().copied().collect::<Vec<_>>())
    }

    /// Sorted by name.
    pub fn plugins(&self) -> impl Iterator<Item = &PluginSchema> {
        self.plugins.values()
    }

    /// The fields of a referenced entity. One without a table has only an id.
    pub(crate) fn referenced(&self, schema: &str) -> &Shape {
        self.entity(schema).map_or(&self.bare, Entity::shape)
    }
}

/// Entities that plugins bring along. Those of one plugin may refer to those of another.
fn add_own_entities(
    plugins: &BTreeMap<&'static str, PluginSchema>,
    descriptions: &[Entity],
    entities: &mut Vec<Entity>,
) -> Result<(), RegistryError> {
    let own = || {
        let plugins = plugins.values();
        plugins.flat_map(|plugin| plugin.entities().iter().map(|entity| (plugin.name(), entity)))
    };
    for (plugin, entity) in own() {
        let taken = |other: &Entity| {
            other.name() == entity.name()
                || (entity.has_endpoints() && other.admin_path() == entity.admin_path())
        };
        if entities.iter().chain(descriptions).any(taken) {
            let name = entity.name();
            return Err(RegistryError::DuplicateEntity { plugin, name });
        }
        entities.push(entity.clone());
    }
    for (plugin, entity) in own() {
        let is_unknown = |reference: &str| entities.iter().all(|known| known.name() != reference);
        if let Some(foreign) = entity.foreigns().find(|foreign| is_unknown(foreign.reference)) {
            return Err(RegistryError::UnknownReference {
                plugin,
                entity: entity.name(),
                field: foreign.field,
                reference: foreign.reference,
            });
        }
    }
    Ok(())
}

fn children(entities: &[Entity]) -> HashMap<&'static str, Vec<Child>> {
    let mut children: HashMap<_, Vec<Child>> = HashMap::new();
    for entity in entities {
        for foreign in entity.foreigns() {
            children.entry(foreign.reference).or_default().push(Child {
                entity: entity.name(),
                field: foreign.field,
                on_delete: foreign.on_delete,
            });
        }
    }
    children
}
