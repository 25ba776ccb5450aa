//! Selects by tags which of a cluster's entities a document manages.

use crate::packed::PackedRecord;
use serde_json::Value;
use troop_schema::Record;

/// A filter on the tags of entities. The default value selects every entity.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Selection {
    /// A selected entity must have all of these tags.
    pub select_tags: Vec<String>,
    /// A selected entity must have none of these tags. A trailing `*` matches any text.
    pub ignore_tags: Vec<String>,
}

impl Selection {
    pub(crate) fn is_everything(&self) -> bool {
        self.select_tags.is_empty() && self.ignore_tags.is_empty()
    }

    pub fn contains(&self, record: &Record) -> bool {
        let has = |wanted: &String| tags_of(record).any(|tag| tag == wanted);
        self.select_tags.iter().all(has) && self.ignored_tag(record).is_none()
    }

    pub(crate) fn contains_packed(&self, record: &PackedRecord) -> bool {
        self.is_everything() || self.contains(&record.only(&["tags"]))
    }

    /// Returns the first tag of the entity that matches `ignore_tags`.
    pub(crate) fn ignored_tag<'r>(&self, record: &'r Record) -> Option<&'r str> {
        tags_of(record).find(|tag| self.ignores(tag))
    }

    pub(crate) fn ignores(&self, tag: &str) -> bool {
        self.ignore_tags
            .iter()
            .any(|ignored| match ignored.strip_suffix('*') {
                Some(prefix) => tag.starts_with(prefix),
                None => tag == ignored,
            })
    }
}

pub(crate) fn tags_of(record: &Record) -> impl Iterator<Item = &str> {
    let tags = record.get("tags").and_then(Value::as_array);
    tags.into_iter().flatten().filter_map(Value::as_str)
}
