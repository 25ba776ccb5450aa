//! Runs the lint on a valid document, and adds the warnings that depend on how the document is written.

use crate::{
    diagnostic::{self, Diagnostic},
    limits::WARNINGS_MAX,
    packed::PackedRecord,
    path::Path,
    records::Records,
    selection::Selection,
    validate::Validated,
};
use troop_schema::{Code, Registry};
use uuid::Uuid;

const IS_OUTSIDE: &str = "refers to a record that is not in the file; the cluster must have it";
const HASHED_AGAIN: &str = "looks like a hash but will be hashed again";

/// The function that lints a valid document. It is passed in from a higher layer, because it needs the router.
pub type Lint<'l> = &'l dyn Fn(&ValidDocument<'_>) -> Vec<Diagnostic>;

pub struct ValidDocument<'a> {
    pub registry: &'a Registry,
    /// Whether the document and the known stored entities are the whole configuration, so that any other entity
    /// certainly does not exist.
    pub is_whole: bool,
    pub(crate) validated: &'a [Validated<'a>],
    pub(crate) cluster: Option<&'a Records>,
    pub(crate) keeps_others: bool,
    pub(crate) selection: &'a Selection,
}

impl ValidDocument<'_> {
    pub fn records(&self) -> impl Iterator<Item = (&'static str, Uuid, &Path, &PackedRecord)> {
        self.validated
            .iter()
            .map(|one| (one.entity.name(), one.id, &one.path, &one.record))
    }

    /// Returns whether the document has exactly the cluster's entities of one type, with the same ids and contents.
    pub fn equals_cluster(&self, entity: &str) -> bool {
        let own = || self.validated.iter().filter(|one| one.entity.name() == entity);
        self.cluster.is_some_and(|cluster| {
            own().all(|one| one.is_stored) && own().count() == cluster.packed_of(entity).count()
        })
    }

    /// Returns the cluster's entities of one type, each with whether it is assumed to remain if the document has no
    /// entity with its name. Consumers always are, because an apply may skip them. A route without a name is not kept
    /// by `keeps_others`, because it may be one of the document's routes, matched by content.
    pub fn stored(&self, entity: &'static str) -> impl Iterator<Item = (Uuid, &PackedRecord, bool)> {
        let all = self
            .cluster
            .into_iter()
            .flat_map(move |records| records.packed_of(entity));
        all.map(move |(id, record)| {
            let is_kept = self.keeps_others
                && record
                    .only(&["name"])
                    .get("name")
                    .is_some_and(|name| name.is_string());
            let stays = is_kept || entity == "consumers" || !self.selection.contains_packed(record);
            (*id, record, stays)
        })
    }

    /// Adds the warnings about the document to `warnings`. `transform` says whether its secrets will be hashed when it
    /// is applied.
    pub(crate) fn warn(&self, lint: Option<Lint<'_>>, transform: bool, warnings: &mut Vec<Diagnostic>) {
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
            if transform && one.entity.hashes() && one.entity.holds_hash(&one.record.unpack()) {
                diagnostic::warn(warnings, &one.path, Code::HashedTwice, HASHED_AGAIN);
            }
        }
    }
}
