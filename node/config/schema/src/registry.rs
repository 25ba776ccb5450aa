//! The registry of all entity and plugin schemas, by name. Its operations on records are in `operations.rs`.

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
    /// A plugin defines an entity whose name or Admin API path is already taken by another entity.
    #[error("plugin '{plugin}': there is another entity with the name or the path '{name}'")]
    DuplicateEntity {
        plugin: &'static str,
        name: &'static str,
    },
    /// A plugin's entity refers to an entity that neither troop nor any plugin on this node defines.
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
    /// The number of built-in entities at the start of `entities`. The entities of plugins follow them.
    built_in: usize,
    by_name: HashMap<&'static str, usize>,
    children: HashMap<&'static str, Vec<Child>>,
    descriptions: Vec<Entity>,
    plugins: BTreeMap<&'static str, PluginSchema>,
    bare: Shape,
}

impl Registry {
    /// Creates a registry with the built-in entities, these plugins and their custom entities, for the default router
    /// flavor.
    ///
    /// # Errors
    /// Fails if two plugins or entities have the same name, or if an entity refers to an unknown entity.
    pub fn new(plugins: Vec<PluginSchema>) -> Result<Self, RegistryError> {
        Registry::of_flavor(Flavor::default(), plugins)
    }

    /// Like [`Registry::new`], with the route schema of the given router flavor.
    ///
    /// # Errors
    /// Fails in the same cases as [`Registry::new`].
    pub fn of_flavor(flavor: Flavor, plugins: Vec<PluginSchema>) -> Result<Self, RegistryError> {
        let mut by_plugin = BTreeMap::new();
        for plugin in plugins {
            if let Some(duplicate) = by_plugin.insert(plugin.name(), plugin.with_guessed_facts()) {
                return Err(RegistryError::DuplicatePlugin(duplicate.name().into()));
            }
        }
        let descriptions = entities::described_only();
        let mut entities = entities::all(&by_plugin, flavor);
        let built_in = entities.len();
        add_plugin_entities(&by_plugin, &descriptions, &mut entities)?;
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

    /// Returns a copy of this registry with the plugins in `new` added. They replace existing plugins of the same name.
    ///
    /// # Errors
    /// Fails in the same cases as [`Registry::new`].
    pub fn with_plugins(&self, new: Vec<PluginSchema>) -> Result<Self, RegistryError> {
        let replaced = |known: &&PluginSchema| new.iter().any(|plugin| plugin.name() == known.name());
        let unchanged = self.plugins.values().filter(|known| !replaced(known));
        let registry = Registry::of_flavor(self.flavor, unchanged.chain(&new).cloned().collect())?;
        Ok(registry.with_descriptors(self.descriptors()))
    }

    /// Adds the descriptors of bundled plugins that are replaced or not enabled, because the store may still have
    /// instances of them.
    pub fn with_descriptors(mut self, bundled: &Descriptors) -> Self {
        let all = self.descriptors().with(bundled);
        self.entities[self.by_name["plugins"]].descriptors = all;
        self
    }

    pub fn descriptors(&self) -> &Descriptors {
        self.entities[self.by_name["plugins"]].descriptors()
    }

    /// Returns a copy of this registry without the plugins' final and input checks. Like release 0.2.0, it accepts an instance
    /// whose configuration the plugin cannot load.
    ///
    /// # Errors
    /// Fails in the same cases as [`Registry::with_plugins`].
    pub fn without_last_checks(&self) -> Result<Self, RegistryError> {
        let mut plugins: Vec<PluginSchema> = self.plugins().cloned().collect();
        for plugin in &mut plugins {
            plugin.last_check = None;
            plugin.input_check = None;
        }
        self.with_plugins(plugins)
    }

    pub fn flavor(&self) -> Flavor {
        self.flavor
    }

    pub fn entity(&self, name: &str) -> Option<&Entity> {
        self.by_name.get(name).map(|at| &self.entities[*at])
    }

    /// Looks up an entity by the Admin API path of its collection.
    pub fn entity_by_path(&self, admin_path: &str) -> Option<&Entity> {
        self.entities.iter().find(|e| e.admin_path() == admin_path)
    }

    /// Looks up a schema by name, including the schemas of Kong entities that troop describes but does not store.
    pub fn described(&self, name: &str) -> Option<&Entity> {
        let descriptions = || self.descriptions.iter().find(|table| table.name() == name);
        self.entity(name).or_else(descriptions)
    }

    /// Iterates over all entities in a fixed order.
    pub fn entities(&self) -> impl Iterator<Item = &Entity> {
        self.entities.iter()
    }

    /// Returns the foreign keys that refer to the entity `parent`.
    pub fn children(&self, parent: &str) -> &[Child] {
        self.children.get(parent).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the entities that refer to `entity` through a list of ids instead of a foreign key, each with the name
    /// of that field.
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

    /// Returns whether the entity is defined by a plugin rather than built in.
    pub fn is_of_plugin(&self, entity: &str) -> bool {
        self.by_name.get(entity).is_some_and(|at| *at >= self.built_in)
    }

    /// Returns a hint for an unknown plugin name: the replacement for a Kong Enterprise plugin, or "did you mean …?" if
    /// a plugin has a similar name.
    pub fn plugin_hint(&self, name: &str) -> Option<String> {
        if let Some(hint) = enterprise_plugins::hint(name) {
            return Some(hint);
        }
        crate::similar_plugins::hint_among(name, &self.plugins.keys().copied().collect::<Vec<_>>())
    }

    /// Iterates over the plugin schemas in the order of their names.
    pub fn plugins(&self) -> impl Iterator<Item = &PluginSchema> {
        self.plugins.values()
    }

    /// Returns the fields of the entity that a foreign key refers to. An entity that is not in the registry has only an
    /// `id`.
    pub(crate) fn referenced(&self, schema: &str) -> &Shape {
        self.entity(schema).map_or(&self.bare, Entity::shape)
    }
}

/// Appends the custom entities of plugins to `entities`. An entity of one plugin may refer to an entity of another
/// plugin.
fn add_plugin_entities(
    plugins: &BTreeMap<&'static str, PluginSchema>,
    descriptions: &[Entity],
    entities: &mut Vec<Entity>,
) -> Result<(), RegistryError> {
    let of_plugins = || {
        let plugins = plugins.values();
        plugins.flat_map(|plugin| plugin.entities().iter().map(|entity| (plugin.name(), entity)))
    };
    for (plugin, entity) in of_plugins() {
        let taken = |other: &Entity| {
            other.name() == entity.name()
                || (entity.has_endpoints() && other.admin_path() == entity.admin_path())
        };
        if entities.iter().chain(descriptions).any(taken) {
            let name = entity.name();
            return Err(RegistryError::DuplicateEntity { plugin, name });
        }
        // The schema of a plugin's entity cannot say that it holds credentials. Kong's plugins give such an entity a consumer,
        // and a unique or secret field by which a request is recognized.
        let has_consumer = entity.foreigns().any(|foreign| foreign.reference == "consumers");
        let mut fields = entity.shape().fields().map(|(_, field)| field);
        let identifies = fields.any(|field| field.kind_is_string() && (field.unique || field.secret));
        entities.push(match has_consumer && identifies {
            true => entity.clone().of_credentials(),
            false => entity.clone(),
        });
    }
    for (plugin, entity) in of_plugins() {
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
