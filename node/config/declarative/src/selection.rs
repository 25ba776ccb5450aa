//! Which records of a cluster a document manages, by their tags.

use serde_json::Value;
use troop_schema::Record;

/// The default selects every record.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Selection {
    /// A record must have all of these tags.
    pub select_tags: Vec<String>,
    /// A record must have none of these tags. A `*` at the end of one stands for any text.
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

    /// The first tag of the record that `ignore_tags` names.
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
