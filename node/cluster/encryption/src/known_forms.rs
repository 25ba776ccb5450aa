//! The forms that stored values may have. A leader whose version does not know the archive of the history gives up a
//! form that events there still have. These are then unreadable, or plain in an encrypted cluster, and must go.

use crate::{
    data_key::number_in,
    key_ring::{Form, StoredKeyRing, ring_key},
};
use troop_store::{Event, EventBody, ReadView, StateError, ViewError};

pub struct KnownForms(Vec<Form>);

impl KnownForms {
    /// Needs no key.
    ///
    /// # Errors
    /// The storage fails.
    pub fn read(view: &dyn ReadView) -> Result<Self, ViewError> {
        let Some(row) = view.get(&ring_key())? else {
            return Ok(KnownForms(vec![None]));
        };
        let ring: StoredKeyRing =
            serde_json::from_slice(&row.value).map_err(|error| StateError::Read(error.to_string()))?;
        Ok(KnownForms([vec![ring.current], ring.rows, ring.history].concat()))
    }

    /// Whether the records in a stored event have these forms.
    pub fn cover(&self, event: &Event) -> bool {
        let EventBody::Crud {
            entity, old_entity, ..
        } = &event.body
        else {
            return true;
        };
        entity
            .iter()
            .chain(old_entity)
            .all(|value| self.0.contains(&number_in(value)))
    }
}
