//! Entities that this node cannot use, most often for a missing secret.
//!
//! Plugin instances and certificates stay in the configuration and fail what depends on them. Left out, a plugin would let everybody pass and a
//! certificate would give way to another; an earlier version would last only until the next restart.

use crate::{records::PluginRecord, vaults::Unresolved};
use imbl::OrdMap;
use std::{collections::BTreeMap, sync::Arc};
use troop_model::Subject;
use troop_plugin_api::{AccessResult, Action, Exchange, Handler, Phases, PluginError, Session};
use uuid::Uuid;

/// Every report of a node to its peers has the warnings. One forgotten variable can concern thousands of instances.
const WARNINGS_MAX: usize = 20;

/// For the same reason. References and names of fields may have any length.
const WARNING_MAX_CHARS: usize = 600;

/// What is wrong with each, by entity and id. The texts have no secrets.
#[derive(Clone, Default)]
pub struct UnusableRecords(OrdMap<Subject, Arc<str>>);

impl UnusableRecords {
    /// Logs a problem that is new; `None` ends it.
    pub fn set(&mut self, schema: &'static str, id: Uuid, problem: Option<&str>) {
        let Some(problem) = problem else {
            self.0.remove(&(schema, id));
            return;
        };
        let problem: Arc<str> = printable(problem).into();
        if self.0.insert((schema, id), Arc::clone(&problem)).as_ref() != Some(&problem) {
            tracing::error!(schema, %id, problem = &*problem, "entity cannot be used on this node");
        }
    }

    /// The entities that were compiled since `before`, whether their problem is new or not, in groups.
    pub fn set_since<G: Ord>(&self, before: &Self, group: impl Fn(&Subject) -> G) -> BTreeMap<G, Self> {
        let mut groups: BTreeMap<G, Self> = BTreeMap::new();
        for (key, problem) in self.0.iter().take_while(|_| !self.0.ptr_eq(&before.0)) {
            if !before.0.get(key).is_some_and(|own| Arc::ptr_eq(own, problem)) {
                groups
                    .entry(group(key))
                    .or_default()
                    .0
                    .insert(*key, Arc::clone(problem));
            }
        }
        groups
    }

    pub fn first_not_in(&self, other: &UnusableRecords) -> Option<&str> {
        let new = self
            .0
            .iter()
            .find(|(key, problem)| other.0.get(*key) != Some(*problem));
        new.map(|(_, problem)| &**problem)
    }

    pub fn warnings(&self) -> Vec<String> {
        let named = self.0.values().take(WARNINGS_MAX).map(ToString::to_string);
        let more = self.0.len().saturating_sub(WARNINGS_MAX);
        let more = (more > 0).then(|| format!("{more} more entities cannot be used; the log names them"));
        named.chain(more).collect()
    }
}

/// On one line, and of limited length.
fn printable(text: &str) -> String {
    let mut line = String::new();
    for letter in text.chars().take(WARNING_MAX_CHARS) {
        match letter {
            '\'' | '"' | '\\' => line.push(letter),
            _ => line.extend(letter.escape_debug()),
        }
    }
    line
}

pub(crate) fn listed(references: &[Unresolved]) -> String {
    let texts: Vec<String> = references.iter().map(ToString::to_string).collect();
    texts.join("; ")
}

/// Takes the place of the handler of a plugin instance.
pub struct UnusableInstance {
    /// Names the instance, and says why.
    pub problem: String,
    pub fails_requests: bool,
}

impl UnusableInstance {
    pub fn new(record: &PluginRecord, reason: &str, only_observes: bool, serves_in_part: bool) -> Self {
        let name = record.instance_name.as_ref();
        let name = name.map(|name| format!(" ({name})")).unwrap_or_default();
        let effect = if serves_in_part {
            "serves only in part"
        } else if only_observes {
            "reports nothing"
        } else {
            "fails its requests with 500"
        };
        let problem = format!("plugin {} {}{name} {effect}: {reason}", record.name, record.id);
        UnusableInstance {
            problem: printable(&problem),
            fails_requests: !only_observes && !serves_in_part,
        }
    }
}

impl Handler for UnusableInstance {
    fn phases(&self) -> Phases {
        if self.fails_requests {
            Phases::ACCESS | Phases::PREREAD
        } else {
            Phases::NONE
        }
    }

    fn access<'a>(&'a self, _exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::Done(Err(PluginError::new(&*self.problem)))
    }

    fn preread(&self, _session: &Session<'_>) -> Result<Action, PluginError> {
        Err(PluginError::new(&*self.problem))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_few_short_and_on_one_line() {
        let mut unusable = UnusableRecords::default();
        let problem = format!("a\n\u{1b}[8m{}", "x".repeat(10_000));
        (0..25).for_each(|n| unusable.set("plugins", Uuid::from_u128(n), Some(&problem)));
        unusable.set("plugins", Uuid::from_u128(3), None);
        let warnings = unusable.warnings();
        assert_eq!(warnings.len(), WARNINGS_MAX + 1);
        assert!(warnings[0].starts_with("a\\n\\u{1b}[8mx") && warnings[0].len() < 700);
        assert!(warnings[WARNINGS_MAX].starts_with("4 more"));
    }
}
