//! Lists the entities, plugins and fields that need a feature level, for the manual.

use super::BUILT_IN;
use crate::{
    descriptor::Descriptors,
    level_requirement::{Conditions, Trigger},
    level_rules::LevelRule,
};

/// Describes each thing in the configuration that needs exactly this level, in Markdown.
pub fn features_of(level: u32, plugins: &Descriptors) -> Vec<String> {
    let of_level = |rules: &[LevelRule], owner: &str| -> Vec<String> {
        let rules = rules.iter().filter(|rule| rule.level == level);
        rules.map(|rule| described(rule, owner)).collect()
    };
    let entities = BUILT_IN.iter();
    let mut features = Vec::from_iter(entities.flat_map(|(entity, rules)| of_level(rules, entity)));
    for (name, descriptor) in plugins.iter() {
        if descriptor.level == Some(level) {
            features.push(format!("the plugin `{name}`"));
        }
        features.extend(of_level(plugins.level_rules(name), &format!("`{name}`")));
    }
    features
}

fn described(rule: &LevelRule, owner: &str) -> String {
    let path = rule.path.join(".");
    match rule.trigger {
        Trigger::Exists(_) => format!("the entity `{owner}`"),
        Trigger::IsSet => format!("the field `{path}` of {owner}"),
        Trigger::Has(value) => format!("the value `{value}` in `{path}` of {owner}"),
        Trigger::Meets(conditions) => format!("`{path}` of {owner}, if {}", clauses(conditions)),
    }
}

fn clauses(conditions: Conditions) -> String {
    let clauses = conditions.iter();
    let clauses =
        clauses.map(|(path, values)| format!("its `{path}` is `{}`", values.replace(' ', "` or `")));
    clauses.collect::<Vec<_>>().join(" and ")
}
