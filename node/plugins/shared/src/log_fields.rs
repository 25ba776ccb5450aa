//! Fields that plugins add to the log record of a request. All log plugins send them.

use serde_json::Value;
use std::sync::{Mutex, PoisonError};
use troop_plugin_api::{FieldCondition, LogField, Shared};

/// The name under which they are shared.
const NAME: &str = "log fields";

/// All phases have the same list, also those that cannot change what is shared. Only one phase runs at a time.
#[derive(Default)]
struct Fields(Mutex<Vec<LogField>>);

/// Sets a field of the log record. `path` has dots between the names of members.
pub fn set(shared: &mut Shared, path: &str, value: Value) {
    expect_more(shared);
    set_late(shared, path, value);
}

/// Allows [`set_late`] in later phases.
pub fn expect_more(shared: &mut Shared) {
    if shared.get::<Fields>(NAME).is_none() {
        shared.put(NAME, Fields::default());
    }
}

/// Sets a field in a phase that cannot change what is shared.
pub fn set_late(shared: &Shared, path: &str, value: Value) {
    if let Some(Fields(fields)) = shared.get(NAME) {
        let mut fields = fields.lock().unwrap_or_else(PoisonError::into_inner);
        fields.push(LogField {
            path: path.into(),
            value,
            condition: FieldCondition::Always,
        });
    }
}

pub fn of(shared: &Shared) -> Vec<LogField> {
    let fields = shared.get::<Fields>(NAME);
    fields.map_or_else(Vec::new, |Fields(fields)| {
        fields.lock().unwrap_or_else(PoisonError::into_inner).clone()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_phases_add_to_the_same_list() {
        let mut shared = Shared::default();
        set_late(&shared, "lost", 0.into());
        set(&mut shared, "a", 1.into());
        let later = shared.clone();
        set_late(&later, "b.c", 2.into());
        let paths: Vec<String> = of(&shared).iter().map(|field| field.path.to_string()).collect();
        assert_eq!(paths, ["a", "b.c"]);
    }
}
