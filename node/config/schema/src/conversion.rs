//! Functions of a plugin's schema that convert records when they are written or read. Kong: `transformations`.
//!
//! A conversion with `input` runs on a write only if these fields were sent, so that a change of other fields does not
//! convert a stored value again.

use crate::{
    function::Function,
    masking_rule::MASK,
    record::{Record, is_empty, value_at},
    validation_error::text,
    validator_writes,
};
use serde_json::Value;

/// Gets the record, and returns the members that replace its own.
pub type Convert = Function<Record, Result<Record, String>>;

/// One conversion.
#[derive(Clone, Debug, Default)]
pub struct Conversion {
    /// Paths of the values that it converts. It runs only if all of them are set.
    pub input: Vec<&'static str>,
    /// Paths of other values that must be set.
    pub needs: Vec<&'static str>,
    /// If `on_write` stands for validators, the fields that they may change. It then runs only if one of these is new,
    /// and returns those that it changed, whole.
    pub validated: Vec<&'static str>,
    pub on_write: Option<Convert>,
    pub on_read: Option<Convert>,
}

impl Conversion {
    /// Most validators change nothing, and must not make an export one that decK cannot read.
    pub(crate) fn changes(&self, record: &Record) -> bool {
        self.on_write.as_ref().is_some_and(|convert| {
            self.validated.is_empty() || !convert.call(record).is_ok_and(|changed| changed.is_empty())
        })
    }

    /// `sent` has the fields of `record` that come from the client; the others come from `stored`.
    pub(crate) fn write(
        &self,
        record: &mut Record,
        sent: &Record,
        stored: Option<&Record>,
        before: Option<&Record>,
    ) -> Result<(), String> {
        // A mask stands for the stored value.
        if self.input.iter().any(|path| *value_at(sent, path) == MASK) {
            return Ok(());
        }
        let is_moved =
            |path: &&str| stored.is_some_and(|stored| value_at(stored, path) != value_at(record, path));
        let is_sent = self.input.iter().any(|path| !is_empty(value_at(sent, path)));
        // What was converted with the old value of a needed field is of no use with the new one.
        let is_outdated = self.needs.iter().any(is_moved) && are_set(record, &self.input);
        let is_complete = are_set(sent, &self.input) && are_set(record, &self.needs);
        if (is_sent || is_outdated) && !is_complete {
            return Err(text::mutually_required(&[&self.input[..], &self.needs].concat()));
        }
        let is_new = stored.is_none() || self.validated.iter().any(is_moved);
        match &self.on_write {
            Some(convert) if !self.validated.is_empty() => {
                if is_new {
                    validator_writes::apply(convert, record, before)?;
                }
                Ok(())
            }
            Some(convert) if is_complete => apply(convert, record),
            _ => Ok(()),
        }
    }

    pub(crate) fn read(&self, record: &mut Record) -> Result<(), String> {
        match &self.on_read {
            Some(convert) if are_set(record, &self.input) && are_set(record, &self.needs) => {
                apply(convert, record)
            }
            _ => Ok(()),
        }
    }
}

fn are_set(record: &Record, paths: &[&str]) -> bool {
    paths.iter().all(|path| !is_empty(value_at(record, path)))
}

fn apply(convert: &Convert, record: &mut Record) -> Result<(), String> {
    let members = convert
        .call(record)
        .map_err(|error| format!("transformation failed: {error}"))?;
    merge(record, members);
    Ok(())
}

fn merge(record: &mut Record, members: Record) {
    for (name, value) in members {
        match (record.get_mut(&name), value) {
            (Some(Value::Object(inner)), Value::Object(members)) => merge(inner, members),
            // Lua has no other table for an empty list.
            (Some(Value::Array(list)), Value::Object(members)) if members.is_empty() => list.clear(),
            (_, value) => _ = record.insert(name, value),
        }
    }
}
