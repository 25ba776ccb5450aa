//! The change of a roll-out, as the gateway reads it. How it is stored is not the gateway's concern.

use troop_store::{ReadView, ViewError};
use uuid::Uuid;

/// A change that is not committed.
pub trait PendingRecords: Send + Sync {
    /// Entity, id and JSON of each record that it writes, or `None` if it deletes it.
    fn records(&self) -> Vec<(&str, Uuid, Option<&[u8]>)>;

    /// Calls `reader` once, with the state as it would be after the change.
    fn read_over(&self, view: &dyn ReadView, reader: &mut dyn FnMut(&dyn ReadView));

    /// Why it cannot be committed in this state.
    ///
    /// # Errors
    /// The storage fails.
    fn conflict(&self, view: &dyn ReadView) -> Result<Option<String>, ViewError>;
}
