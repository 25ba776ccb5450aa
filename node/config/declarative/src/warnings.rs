//! Hands a valid document to the lint, and adds the warnings that only its written form shows.

use crate::{
    diagnostic::{self, Diagnostic},
    limits::WARNINGS_MAX,
    path::Path,
    records::Records,
    selection::Selection,
    validate::Validated,
};
use troop_schema::{Code, Record, Registry};
use uuid::Uuid;

const IS_OUTSIDE: &str = "refers to a record that is not in the file; the cluster must have it";
const HASHED_AGAIN: &str = "looks like a hash but will be hashed again";

/// It needs the router, so it is in a higher layer.
pub type Lint = fn(&ValidDocument<'_>) -> Vec<Diagnostic>;

pub struct ValidDocument<'a> {
    pub registry: &'a Registry,
    /// Whether an entity that is neither in the document nor stored is known not to exist.
    pub is_whole: bool,
    pub(crate) validated: &'a [Validated<'a>],
    pub(crate) cluster: Option<&'a Records>,
    pub(crate) keeps_others: bool,
    pub(crate) selection: &'a Selection,
}

impl ValidDocument<'_> {
    pub fn records(&self) -> impl Iterator<Item = (&'static str, Uuid, &Path, Record)> {
        self.validated
            .iter()
            .map(|one| (one.entity.name(), one.id, &one.path, one.record.unpack()))
    }

    /// The records of the cluster, and whether each counts as staying if the document has none with its name. Consumers
    /// do, because they may be skipped. A route without a name may be one of the document, matched by its content.
    pub fn stored(&self, entity: &'static str) -> impl Iterator<Item = (Uuid, Record, bool)> {
        let all = self
            .cluster
            .into_iter()
            .flat_map(move |records| records.of(entity));
        all.map(move |(id, record)| {
            let is_kept = self.keeps_others && record.get("name").is_some_and(|name| name.is_string());
            let stays = is_kept || entity == "consumers" || !self.selection.contains(&record);
            (*id, record, stays)
        })
    }

    /// `transform`: whether secrets of the document are hashed when it is applied.
    pub(crate) fn warn(&self, lint: Option<Lint>, transform: bool, warnings: &mut Vec<Diagnostic>) {
        if let Some(lint) = lint {
            warnings.splice(0..0, lint(self).into_iter().take(WARNINGS_MAX));
        }
        for one in self.validated {
            for dangling in &one.dangling {
                diagnostic::warn(
                    warnings,
                    &one.path.key(dangling.field),
                    Code::OutsideReference,
                    IS_OUTSIDE,
                );
            }
            if one.entity.name() == "plugins" {
                let given = serde_json::Value::Object(one.given.unpack());
                if given["name"] == "session" && given["config"]["secret"].is_null() {
                    let text = "has no `secret`, so sessions end whenever an import generates a new one";
                    diagnostic::warn(warnings, &one.path, Code::RandomSecret, text);
                }
            }
            if transform && one.entity.holds_hash(&one.record.unpack()) {
                diagnostic::warn(warnings, &one.path, Code::HashedTwice, HASHED_AGAIN);
            }
        }
    }
}
