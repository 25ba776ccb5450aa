//! `/troop/search`.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchResults {
    /// The best matches first.
    pub data: Vec<Hit>,
    /// Whether more entities match.
    pub more: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hit {
    pub entity: String,
    pub id: Uuid,
    /// The id, if it has no name.
    pub name: String,
    /// The values that were searched.
    pub text: String,
}
