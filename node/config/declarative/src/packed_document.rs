//! A parsed document whose collections are packed. It takes about as much memory as its text, where a tree of values
//! takes up to ninety times as much. Its entities are unpacked one at a time while it is loaded.

use crate::{
    limits::UNPACKED_OBJECTS_MAX,
    packed::PackedLists,
    text::{self, Format, ReadError, Reading},
};
use serde_json::Value;
use troop_schema::Record;

#[derive(Clone, Debug, PartialEq)]
pub struct PackedDocument {
    /// With an empty list in the place of each packed one.
    pub(crate) members: Record,
    pub(crate) lists: PackedLists,
}

impl PackedDocument {
    /// Parses a text in JSON or YAML, as [`troop_text::decode`] returns it.
    ///
    /// # Errors
    /// Why it cannot be parsed.
    pub fn from_text(text: &str) -> Result<Self, ReadError> {
        text::read_packed(text, Format::Either).and_then(PackedDocument::of)
    }

    /// Parses JSON that needs no cleaning.
    ///
    /// # Errors
    /// Why it cannot be parsed.
    pub fn from_json(json: &str) -> Result<Self, ReadError> {
        text::read_packed_json(json).and_then(PackedDocument::of)
    }

    /// Its members. Those that are lists may seem empty.
    pub fn members(&self) -> &Record {
        &self.members
    }

    /// Without spaces and with sorted members, so that equal documents have equal texts.
    pub fn to_json_without(&self, left_out: &[&str]) -> String {
        let mut json = String::from("{");
        let members = self.members.iter();
        for (name, value) in members.filter(|(name, _)| !left_out.contains(&name.as_str())) {
            if json.len() > 1 {
                json.push(',');
            }
            json.push_str(&Value::from(name.as_str()).to_string());
            json.push(':');
            match self.lists.get(name) {
                Some(list) => list.write_json(&mut json),
                None => json.push_str(&value.to_string()),
            }
        }
        json.push('}');
        json
    }

    /// Kong: an empty list is an empty table.
    fn of(reading: Reading) -> Result<Self, ReadError> {
        let members = match reading.value {
            Value::Object(members) => members,
            Value::Array(list) if list.is_empty() => Record::new(),
            _ => return Err(ReadError::NotAnObject),
        };
        Ok(PackedDocument {
            members,
            lists: reading.lists,
        })
    }

    /// Unpacks all lists but the collections.
    pub(crate) fn unpack_others(&mut self, is_collection: impl Fn(&str) -> bool) -> Result<(), ReadError> {
        let others = self.lists.iter().filter(|(name, _)| !is_collection(name));
        let (names, objects): (Vec<String>, Vec<usize>) =
            others.map(|(name, list)| (name.clone(), list.objects)).unzip();
        if objects.iter().sum::<usize>() > UNPACKED_OBJECTS_MAX {
            return Err(ReadError::TooManyObjects);
        }
        names.iter().for_each(|name| self.unpack(name));
        Ok(())
    }

    pub(crate) fn unpack(&mut self, name: &str) {
        if let Some(list) = self.lists.remove(name) {
            self.members.insert(name.to_owned(), list.iter().collect());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn it_has_the_values_of_the_text() {
        for text in [
            r#"{"b": [{"y": "1\n2", "x": [{}]}, 5, []], "a": {"c": [1]}, "e": []}"#,
            r#"{"a": [1], "a": [2], "b": [1], "b": 2, "c": [1], "c": []}"#,
            "a: [1]\na: [2]\nb: [1]\nb: 2",
            "a: &list [{x: 1}]\nb: *list\nc: [&one {x: 2}, *one]",
            "a: [1]\n<<: [{a: [2], b: [3]}, {c: [4]}]\nc: [5]",
            "&all\na: [1]",
        ] {
            let packed = PackedDocument::from_text(text).unwrap();
            let whole = text::from_yaml(text).unwrap();
            assert_eq!(packed.to_json_without(&[]), whole.to_string(), "{text}");
        }
    }

    #[test]
    fn a_collection_takes_no_more_memory_than_its_text() {
        let count = UNPACKED_OBJECTS_MAX + 1;
        let json = format!(r#"{{"routes":[{}]}}"#, vec![r#"{"a":1}"#; count].join(","));
        for text in [json.clone(), format!("routes:\n{}", "- a: 1\n".repeat(count))] {
            let mut packed = PackedDocument::from_text(&text).unwrap();
            assert_eq!(packed.members()["routes"], json!([]));
            assert_eq!(packed.to_json_without(&[]), json);
            assert_eq!(packed.unpack_others(|name| name == "routes"), Ok(()));
            assert_eq!(packed.unpack_others(|_| false), Err(ReadError::TooManyObjects));
        }
    }

    #[test]
    fn too_many_objects_in_one_entity_are_refused() {
        let objects = vec!["{}"; UNPACKED_OBJECTS_MAX].join(",");
        for text in [
            format!(r#"{{"services":[{{"routes":[{objects}]}}]}}"#),
            format!("services:\n- routes: [{objects}]"),
        ] {
            assert_eq!(PackedDocument::from_text(&text), Err(ReadError::TooManyObjects));
        }
    }
}
