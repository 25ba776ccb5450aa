//! A change whose impact is to be predicted, with what its reader may learn of it.

use troop_access::{Change, Entities, Reader};
use troop_model::Model;
use troop_schema::Registry;

pub struct ProposedChange<'a> {
    pub registry: &'a Registry,
    /// All entities before the change.
    pub entities: &'a dyn Entities,
    pub reader: Reader<'a>,
    /// Whether the role sees only some entities.
    pub is_limited_to_role: bool,
    /// Whether the role could make the change. Only then may it learn that requests which it does not see would be harmed.
    pub may_write: bool,
    /// The configuration model before the change.
    pub model: &'a Model,
    pub changes: &'a [Change],
    /// The time in milliseconds since 1970.
    pub now_ms: u64,
}

/// Returns whether a preview of these changes may have to replay the sample of recent requests.
pub fn needs_sample(changes: &[Change]) -> bool {
    changes
        .iter()
        .any(|change| change.is_evaluated() || change.entity == "snis")
}
