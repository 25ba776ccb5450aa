//! The ways in which a change lets more clients in.

use std::collections::{BTreeMap, HashSet};
use troop_api_types::impact::{AccessChange, FindingKind};
use uuid::Uuid;

/// The maximum number of subjects that one finding names. The others are only counted.
const NAMED_MAX: usize = 3;

/// One way in which more clients may be admitted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Widening {
    pub kind: FindingKind,
    /// The kind that applies if real requests are known to be affected. It is graver than `kind` for requests that would
    /// go from a protected route to another application.
    pub kind_if_used: FindingKind,
    /// The predicate of the sentence that describes it, such as "would lose key-auth".
    pub predicate: String,
    pub plugin: Option<String>,
}

/// The entities that a finding is about.
#[derive(Debug, Default)]
pub struct Subjects {
    /// The names of the first few entities.
    pub names: Vec<String>,
    ids: HashSet<Uuid>,
}

#[derive(Debug, Default)]
pub struct Report {
    /// The findings about requests, by the route that matches them before and after the change. For a new route, both ids
    /// are the same.
    pub of_requests: BTreeMap<(Uuid, Uuid), Vec<Widening>>,
    /// The findings about other entities, each with the noun for them, such as "consumer".
    pub of_entities: BTreeMap<(Widening, &'static str), Subjects>,
}

impl Widening {
    pub fn access(&self) -> AccessChange {
        match self.kind {
            FindingKind::WiderAccess => AccessChange::Wider,
            FindingKind::UnknownAccess => AccessChange::Unknown,
            _ => AccessChange::Open,
        }
    }

    pub(crate) fn new(kind: FindingKind, predicate: impl Into<String>) -> Self {
        Widening {
            kind,
            kind_if_used: kind,
            predicate: predicate.into(),
            plugin: None,
        }
    }

    pub(crate) fn wider(predicate: impl Into<String>) -> Self {
        Widening::new(FindingKind::WiderAccess, predicate)
    }

    pub(crate) fn unknown(predicate: impl Into<String>) -> Self {
        Widening::new(FindingKind::UnknownAccess, predicate)
    }

    pub(crate) fn open(predicate: impl Into<String>) -> Self {
        Widening::new(FindingKind::OpensAccess, predicate)
    }

    pub(crate) fn by(self, plugin: &str) -> Self {
        Widening {
            plugin: Some(plugin.to_owned()),
            ..self
        }
    }

    /// Makes the finding harmless, unless real requests are known to be affected.
    pub(crate) fn only_if_used(self) -> Self {
        Widening {
            kind: FindingKind::WiderAccess,
            ..self
        }
    }

    pub(crate) fn with_suffix(mut self, suffix: &str) -> Self {
        self.predicate.push_str(suffix);
        self
    }
}

impl Subjects {
    pub fn count(&self) -> usize {
        self.ids.len()
    }
}

impl Report {
    /// Returns the gravest answer among the findings.
    pub fn access(&self) -> AccessChange {
        let all = self
            .of_requests
            .values()
            .flatten()
            .chain(self.of_entities.keys().map(|(one, _)| one));
        all.map(Widening::access).max().unwrap_or(AccessChange::NotWider)
    }

    pub(crate) fn add_requests(&mut self, from: Uuid, to: Uuid, found: impl IntoIterator<Item = Widening>) {
        for widening in found {
            let known = self.of_requests.entry((from, to)).or_default();
            if !known.contains(&widening) {
                known.push(widening);
            }
        }
    }

    pub(crate) fn add_entity(
        &mut self,
        widening: Widening,
        noun: &'static str,
        id: Uuid,
        name: impl FnOnce() -> String,
    ) {
        let subjects = self.of_entities.entry((widening, noun)).or_default();
        if subjects.ids.insert(id) && subjects.names.len() < NAMED_MAX {
            subjects.names.push(name());
        }
    }
}
