//! A foreign key.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq, Hash)]
pub struct Reference {
    pub id: Uuid,
}

/// Reads and writes an optional foreign key as the bare id.
pub(crate) mod id {
    use crate::reference::Reference;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use uuid::Uuid;

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Uuid>, D::Error> {
        Ok(Option::<Reference>::deserialize(from)?.map(|reference| reference.id))
    }

    pub(crate) fn serialize<S: Serializer>(id: &Option<Uuid>, to: S) -> Result<S::Ok, S::Error> {
        id.map(|id| Reference { id }).serialize(to)
    }
}
