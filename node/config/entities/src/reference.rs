//! A foreign key.

use serde::Deserialize;
use uuid::Uuid;

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
pub struct Reference {
    pub id: Uuid,
}
