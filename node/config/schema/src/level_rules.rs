//! Collects the feature levels that the fields of a schema declare into a flat list, and finds the highest one that a
//! record needs. Few fields declare a level, so a write checks this list instead of visiting every field.

use crate::{
    field::{Field, Kind, Shape},
    level_requirement::{Conditions, Requirement, Trigger},
    record::{Record, is_unset},
};
use serde_json::Value;

/// Stands in a path for every key of a map.
const ANY_KEY: &str = "*";

/// A requirement, with the path of the field or record that declares it.
#[derive(Clone, Debug)]
pub(crate) struct LevelRule {
    pub path: Vec<&'static str>,
    pub level: u32,
    pub trigger: Trigger,
}

/// Returns the rules of a shape that is found at `path`, in the order of its fields.
pub(crate) fn rules_of(shape: &Shape, path: &[&'static str]) -> Vec<LevelRule> {
    let mut rules = Vec::new();
    add_shape(shape, &mut path.to_vec(), &mut rules);
    rules
}

fn add_shape(shape: &Shape, path: &mut Vec<&'static str>, rules: &mut Vec<LevelRule>) {
    add(&shape.requirements, path, rules);
    for (name, field) in shape.fields() {
        path.push(name);
        add_field(field, path, rules);
        path.pop();
    }
}

fn add_field(field: &Field, path: &mut Vec<&'static str>, rules: &mut Vec<LevelRule>) {
    add(&field.requirements, path, rules);
    match &field.kind {
        Kind::Array(elements) | Kind::Set(elements) => add_field(elements, path, rules),
        Kind::Record(shape) => add_shape(shape, path, rules),
        Kind::Map(_, values) => {
            path.push(ANY_KEY);
            add_field(values, path, rules);
            path.pop();
        }
        _ => {}
    }
}

fn add(requirements: &[Requirement], path: &[&'static str], rules: &mut Vec<LevelRule>) {
    rules.extend(requirements.iter().map(|requirement| LevelRule {
        path: path.to_vec(),
        level: requirement.level,
        trigger: requirement.trigger,
    }));
}

impl LevelRule {
    /// Describes the part of `record` that needs this rule's level, or returns `None` if the rule does not apply. `owner` is
    /// the name of the entity or plugin that declares the rule.
    pub fn need_of(&self, owner: &str, record: &Record) -> Option<String> {
        let Some((first, rest)) = self.path.split_first() else {
            return match self.trigger {
                Trigger::Exists(called) => {
                    Some(called.map_or_else(|| format!("the entity {owner}"), str::to_owned))
                }
                _ => self.describe(owner, &Value::Object(record.clone())),
            };
        };
        find_at(record.get(*first)?, rest, &|value| self.describe(owner, value))
    }

    fn describe(&self, owner: &str, value: &Value) -> Option<String> {
        let place = || format!("{} of {owner}", self.path.join("."));
        match self.trigger {
            Trigger::Exists(_) | Trigger::IsSet => (!is_unset(value)).then(place),
            Trigger::Has(wanted) => (value == wanted).then(|| format!("'{wanted}' in {}", place())),
            Trigger::Meets(conditions) => Some(format!("'{}' in {owner}", values_found(value, conditions)?)),
        }
    }
}

/// If `record` meets all `conditions`, returns the values that it has, joined for a message.
fn values_found(record: &Value, conditions: Conditions) -> Option<String> {
    let found = conditions.iter().map(|(path, values)| {
        let is_listed = |value: &Value| values.split(' ').find(|listed| value == listed);
        find_at(record, &Vec::from_iter(path.split('.')), &is_listed)
    });
    Some(found.collect::<Option<Vec<_>>>()?.join("' with '"))
}

/// Returns the first result of `find` for the values at `path`. Lists along the path and at its end are flattened.
fn find_at<T>(value: &Value, path: &[&str], find: &dyn Fn(&Value) -> Option<T>) -> Option<T> {
    match (value, path) {
        (Value::Array(list), _) => list.iter().find_map(|element| find_at(element, path, find)),
        (_, []) => find(value),
        (Value::Object(map), [ANY_KEY, rest @ ..]) => {
            map.values().find_map(|inner| find_at(inner, rest, find))
        }
        (_, [name, rest @ ..]) => find_at(value.get(*name)?, rest, find),
    }
}
