//! Changes members of a JSON object, with values of configured types.

use bytes::Bytes;
use serde_json::Value;
use std::convert::Infallible;
use troop_plugins_shared::{
    edits::{Changes, Target},
    json_object::JsonObject,
};

/// The changed document; `None` if it is not a JSON object.
pub(super) fn changed(document: &Bytes, changes: &Changes<Option<Value>>) -> Option<Bytes> {
    let mut object = JsonObject::read(document)?;
    let Ok(()) = changes.apply(&mut object, |value| Ok::<_, Infallible>(value.clone()));
    Some(object.write())
}

impl Target<Option<Value>> for JsonObject {
    fn has(&self, name: &str) -> bool {
        self.value(name).is_some()
    }

    fn remove(&mut self, name: &str) {
        JsonObject::remove(self, name);
    }

    fn rename(&mut self, old: &str, new: &str) {
        JsonObject::rename(self, old, new);
    }

    fn set(&mut self, name: &str, value: Option<Value>) {
        if let Some(value) = value {
            JsonObject::set(self, name, &value);
        }
    }

    fn append(&mut self, name: &str, value: Option<Value>) {
        if let Some(value) = value {
            JsonObject::append(self, name, &value);
        }
    }
}
