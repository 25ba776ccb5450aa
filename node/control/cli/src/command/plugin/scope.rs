//! The scope of a plugin instance: the route, service, consumer or consumer group for whose requests it runs. A plugin has
//! at most one instance in each scope.

use std::collections::{BTreeSet, HashMap};

use serde_json::{Value, json};
use troop_stdx::escaped;

use super::names;
use crate::args::{ScopeArgs, Target};
use crate::error::CommandError;
use crate::records::{id_of, name_of};

pub(super) const FIELDS: [&str; 4] = ["route", "service", "consumer", "consumer_group"];

/// The entities to which a plugin instance is attached, each paired with the name of the foreign key field, such as
/// `route`. The list is empty for the global scope.
pub(super) struct Scope(Vec<(&'static str, Value)>);

impl Scope {
    /// Looks up the scope that flags such as `--route` and `--global` select. Returns `None` if no such flag is given.
    pub(super) fn read(args: &ScopeArgs, target: &Target) -> Result<Option<Scope>, CommandError> {
        let mut entities = Vec::new();
        for (noun, name) in FIELDS
            .into_iter()
            .zip([&args.route, &args.service, &args.consumer])
        {
            if let Some(name) = name {
                entities.push((noun, target.existing(noun, name)?));
            }
        }
        if let Some(name) = &args.consumer_group {
            let mut groups = target.all("/consumer_groups")?.into_iter();
            let group = groups.find(|group| name_of(group) == name || id_of(group) == name);
            let group = group
                .ok_or_else(|| CommandError::Document(format!("there is no consumer group '{name}'")))?;
            entities.push(("consumer_group", group));
        }
        Ok((args.global || !entities.is_empty()).then_some(Scope(entities)))
    }

    pub(super) fn of_route(route: Value) -> Scope {
        Scope(vec![("route", route)])
    }

    pub(super) fn of_instance(instance: &Value) -> Scope {
        Scope(
            references(instance)
                .map(|(field, entity)| (field, entity.clone()))
                .collect(),
        )
    }

    /// Returns the plugin instances that are attached to all entities of this scope, including instances that are also
    /// attached to other entities.
    pub(super) fn instances(&self, target: &Target) -> Result<Vec<Value>, CommandError> {
        let parent = self
            .0
            .first()
            .map(|(noun, entity)| format!("/{noun}s/{}", id_of(entity)));
        let mut instances = target.all(&(parent.unwrap_or_default() + "/plugins"))?;
        instances.retain(|instance| {
            self.0
                .iter()
                .all(|(field, entity)| instance[*field]["id"] == entity["id"])
                && (!self.0.is_empty() || references(instance).count() == 0)
        });
        Ok(instances)
    }

    /// The instance of a plugin for exactly this scope.
    pub(super) fn find(&self, plugin: &str, target: &Target) -> Result<Option<Value>, CommandError> {
        let mut instances = self.instances(target)?.into_iter();
        Ok(instances
            .find(|instance| instance["name"] == plugin && references(instance).count() == self.0.len()))
    }

    pub(super) fn existing(&self, plugin: &str, target: &Target) -> Result<Value, CommandError> {
        self.find(plugin, target)?.ok_or_else(|| {
            CommandError::Document(format!(
                "{plugin} has no instance for {}; {}",
                self.text(),
                names::hint(plugin, target)
                    .unwrap_or_else(|| "`troop plugin list` shows all instances".to_owned())
            ))
        })
    }

    /// Returns the foreign key fields and ids that attach a new plugin instance to this scope.
    pub(super) fn references(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.iter().map(|(field, entity)| (*field, id_of(entity)))
    }

    pub(super) fn text(&self) -> String {
        phrase(self.0.iter().map(|(field, entity)| (*field, entity)))
    }
}

/// The instances of a plugin in all scopes.
pub(super) fn instances_of(plugin: &str, target: &Target) -> Result<Vec<Value>, CommandError> {
    let mut instances = target.all("/plugins")?;
    instances.retain(|instance| instance["name"] == plugin);
    Ok(instances)
}

pub(super) fn not_configured(plugin: &str, target: &Target) -> CommandError {
    let hint = names::hint(plugin, target);
    let hint = hint
        .as_deref()
        .unwrap_or("see `troop plugin list` and `troop plugin enable`");
    CommandError::Document(format!("the plugin {plugin} is not configured anywhere; {hint}"))
}

/// Adds a `name` next to the `id` in each foreign key of the plugin instances, and sorts them by plugin and scope. If
/// the caller's role cannot read an entity, its reference keeps only the id.
pub(super) fn add_names(instances: &mut [Value], target: &Target) -> Result<(), CommandError> {
    for field in FIELDS {
        let ids: BTreeSet<&str> = instances
            .iter()
            .filter_map(|instance| instance[field]["id"].as_str())
            .collect();
        let entities = match target.with_ids(&format!("/{field}s"), &ids) {
            Err(CommandError::Refused { status: 403, .. }) => continue,
            other => other?,
        };
        let names: HashMap<&str, &str> = entities
            .iter()
            .map(|entity| (id_of(entity), name_of(entity)))
            .collect();
        for instance in &mut *instances {
            if let Some(name) = names.get(id_of(&instance[field])).map(|name| json!(name)) {
                instance[field]["name"] = name;
            }
        }
    }
    instances.sort_by_cached_key(|instance| (name_of(instance).to_owned(), text_of(instance)));
    Ok(())
}

/// The scope of an instance in words, such as "the route shop".
pub(super) fn text_of(instance: &Value) -> String {
    phrase(references(instance))
}

fn references(instance: &Value) -> impl Iterator<Item = (&'static str, &Value)> {
    let fields = FIELDS.into_iter().map(|field| (field, &instance[field]));
    fields.filter(|(_, entity)| !entity.is_null())
}

fn phrase<'a>(entities: impl Iterator<Item = (&'static str, &'a Value)>) -> String {
    let parts: Vec<String> = entities
        .map(|(field, entity)| format!("the {} {}", field.replace('_', " "), escaped(name_of(entity))))
        .collect();
    if parts.is_empty() {
        "all requests".to_owned()
    } else {
        parts.join(" and ")
    }
}
