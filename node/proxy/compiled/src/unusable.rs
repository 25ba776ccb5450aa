//! Entities that this node cannot use, most often because a secret is missing.
//!
//! Unusable plugin instances and certificates stay in the configuration, and whatever depends on them fails. Omitting a
//! plugin would let every request through, omitting a certificate would serve a different one, and keeping the previous
//! version would only work until the next restart.

use crate::vaults::Unresolved;
use imbl::OrdMap;
use std::{collections::BTreeMap, sync::Arc};
use troop_entities::PluginRecord;
use troop_model::Subject;
use troop_plugin_api::{AccessResult, Action, Exchange, Handler, Phases, PluginError, Session};
use uuid::Uuid;

/// The maximum number of warnings listed, because they are part of every status report to peers. One missing
/// environment variable can affect thousands of instances.
const WARNINGS_MAX: usize = 20;

/// The maximum length of one warning, because warnings are sent to peers, and references and field names can be
/// arbitrarily long.
const WARNING_MAX_CHARS: usize = 600;

/// The problem of each unusable record, by entity name and id. The messages contain no secrets.
#[derive(Clone, Default)]
pub struct UnusableRecords(OrdMap<Subject, Arc<str>>);

impl UnusableRecords {
    /// Records the problem of an entity, and logs it if it is new. `None` clears the problem.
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

    /// Returns the unusable entities that were recompiled since `before`, even if their problem is unchanged, grouped
    /// by `group`.
    pub fn set_since<G: Ord>(&self, before: &Self, group: impl Fn(&Subject) -> G) -> BTreeMap<G, Self> {
        let mut groups: BTreeMap<G, Self> = BTreeMap::new();
        for (key, problem) in self.0.iter().take_while(|_| !self.0.ptr_eq(&before.0)) {
            if !before
                .0
                .get(key)
                .is_some_and(|earlier| Arc::ptr_eq(earlier, problem))
            {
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

/// Escapes control characters and truncates the text, so that it fits on one line of limited length.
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

/// A handler that stands in for a plugin instance that could not be configured.
pub struct UnusableInstance {
    /// A message that names the instance and says why it is unusable.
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
