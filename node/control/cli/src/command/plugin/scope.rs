//! The scope of a plugin instance: the route, service, consumer or consumer group for whose requests it runs. A plugin has
//! at most one instance in each scope.

use std::collections::{BTreeSet, HashMap};

use serde_json::{Value, json};
use troop_stdx::escaped;

use super::names;
use crate::args::{ScopeArgs, Target};
use crate::error::CommandError;
use crate::records::{Lookup, id_of, name_of};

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
            let group = target
                .find("/consumer_groups", name)?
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
        let Some((noun, parent)) = self.0.first() else {
            return target.related(Lookup::GlobalPlugins, |instance| {
                references(instance).count() == 0
            });
        };
        let mut instances = target.all(&format!("/{noun}s/{}/plugins", id_of(parent)))?;
        instances.retain(|instance| {
            self.0
                .iter()
                .all(|(field, entity)| instance[*field]["id"] == entity["id"])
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
            let others = match &self.0[..] {
                [("route", route)] => format!(
                    "`troop plugin list` shows all instances, and `troop plugin exempt {plugin} --route {}` exempts the route from a global or service-wide one",
                    escaped(name_of(route))
                ),
                _ => "`troop plugin list` shows all instances".to_owned(),
            };
            let hint = names::hint(plugin, target).unwrap_or(others);
            CommandError::Document(format!("{plugin} has no instance for {}; {hint}", self.text()))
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
    target.related(Lookup::InstancesOf(plugin), |instance| instance["name"] == plugin)
}

pub(super) fn not_configured(plugin: &str, target: &Target) -> CommandError {
    let hint = names::hint(plugin, target);
    let hint = hint
        .as_deref()
        .unwrap_or("see `troop plugin list` and `troop plugin enable`");
    CommandError::Document(format!("the plugin {plugin} is not configured anywhere; {hint}"))
}

/// Adds the names of their scopes to plugin instances, and sorts them by plugin and scope.
pub(super) fn add_names(instances: &mut [Value], target: &Target) -> Result<(), CommandError> {
    let mut ids = ScopeIds::default();
    instances.iter().for_each(|instance| ids.add(instance));
    let names = ids.names(target)?;
    instances.iter_mut().for_each(|instance| names.add_to(instance));
    instances.sort_by_cached_key(sort_key);
    Ok(())
}

pub(super) fn sort_key(instance: &Value) -> (String, String) {
    (name_of(instance).to_owned(), text_of(instance))
}

/// The ids of the entities to which some plugin instances are attached, for each of [`FIELDS`].
#[derive(Default)]
pub(super) struct ScopeIds([BTreeSet<String>; FIELDS.len()]);

/// The names of the entities in [`ScopeIds`] that the caller's role can read, by id, for each of [`FIELDS`].
pub(super) struct ScopeNames(Vec<HashMap<String, String>>);

impl ScopeIds {
    pub(super) fn add(&mut self, instance: &Value) {
        for (field, ids) in FIELDS.into_iter().zip(&mut self.0) {
            ids.extend(instance[field]["id"].as_str().map(str::to_owned));
        }
    }

    pub(super) fn names(self, target: &Target) -> Result<ScopeNames, CommandError> {
        let names = FIELDS.into_iter().zip(self.0).map(|(field, ids)| {
            match target.names(&format!("/{field}s"), &ids) {
                Err(CommandError::Refused { status: 403, .. }) => Ok(HashMap::new()),
                names => names,
            }
        });
        Ok(ScopeNames(names.collect::<Result<_, _>>()?))
    }
}

impl ScopeNames {
    /// Adds a `name` next to the `id` in each foreign key of a plugin instance, if the name is known.
    pub(super) fn add_to(&self, instance: &mut Value) {
        for (field, names) in FIELDS.into_iter().zip(&self.0) {
            if let Some(name) = names.get(id_of(&instance[field])) {
                instance[field]["name"] = json!(name);
            }
        }
    }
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
