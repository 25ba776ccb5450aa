//! Whether an operator made a change, or clients caused it. Stored events tell that, also those of older versions.
//! What is not known counts as an operator's, and so is kept.

use troop_schema::Registry;
use troop_store::{ChangeNote, EventBody, state_machine::RESTORED_CHANNEL};

/// Tokens, sessions and messages are not. The mark of a restored cluster is, because it ends pending guards.
pub(super) fn is_configuration(registry: &Registry, body: &EventBody) -> bool {
    match body {
        EventBody::Crud { schema, .. } => registry
            .entity(schema)
            .is_none_or(|entity| !entity.is_made_at_run_time()),
        EventBody::Broadcast { channel, .. } => channel == RESTORED_CHANNEL,
    }
}

/// Plugins write as `plugin` or `plugin NAME`, and expiry as `troop`. So does the undo of a guarded change, but with a
/// comment. Clients of the Admin API are `NAME@ADDRESS`.
pub(super) fn is_by_operator(note: Option<&ChangeNote>) -> bool {
    note.is_none_or(|note| {
        let is_node = note.actor == "troop" || note.actor.split(' ').next() == Some("plugin");
        !is_node || note.actor.contains('@') || note.comment.is_some()
    })
}
