//! The response to `/troop/search`, the full-text search over entities.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchResults {
    /// The matching entities, best match first.
    pub data: Vec<Hit>,
    /// Whether there are more matches than `data` contains, or may be: a search that has found a name does not read
    /// all of a very long list.
    pub more: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hit {
    pub entity: String,
    pub id: Uuid,
    /// The entity's name, or its id if it has no name.
    pub name: String,
    /// The entity's searchable field values, as one string.
    pub text: String,
}
