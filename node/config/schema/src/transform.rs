//! Fields that are stored in another form than they are sent, such as passwords, of which only a hash is
//! stored.
//!
//! The hash may be salted with another field (the consumer's id), so both fields must be sent together. A
//! change that does not contain the password must not hash the stored hash again; therefore a transformation
//! looks at the *sent* fields, not only at the finished record.

use crate::{
    field_errors::FieldErrors,
    record::{Record, is_empty, value_at},
    validation_error::text,
    write_context::WriteContext,
};

/// The sent fields, besides the record that results from them.
#[derive(Clone, Copy, Debug)]
pub struct Sent<'a> {
    /// Members of the body, references replaced by ids.
    pub fields: &'a Record,
    /// The record that is changed; `None` for a new record or a replacement.
    pub stored: Option<&'a Record>,
    /// The record that is changed or replaced.
    pub before: Option<&'a Record>,
}

impl<'a> Sent<'a> {
    pub fn whole(fields: &'a Record) -> Self {
        Sent::replacing(fields, None)
    }

    pub fn replacing(fields: &'a Record, before: Option<&'a Record>) -> Self {
        Sent {
            fields,
            stored: None,
            before,
        }
    }
}

/// Converts a complete record into its stored form.
pub(crate) type Write = fn(&mut Record, &mut WriteContext<'_>);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Transform {
    /// The transformation runs only if this field was sent.
    pub(crate) input: &'static str,
    /// Path of another value that must be set too.
    pub(crate) needs: Option<&'static str>,
    pub(crate) write: Write,
    /// Set if the sent value cannot be restored from the stored one.
    pub(crate) hash: Option<Hash>,
    /// A field that is computed from others.
    pub(crate) derived: Option<&'static str>,
}

/// A secret of which only the hash is stored.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hash {
    /// Whether a stored record contains a hash.
    pub(crate) is_in: fn(&Record) -> bool,
    /// For salted hashes: if the secret matches the hash of a stored record, replaces it by that hash and
    /// returns true.
    pub(crate) keep: Option<fn(&mut Record, &Record) -> bool>,
}

impl Transform {
    /// Kong: both or none, by what was sent if the change moves the needed value, by the whole record
    /// otherwise. A change that does not contain the needed value counts as moving it.
    pub(crate) fn validate(&self, record: &Record, sent: &Sent<'_>, errors: &mut FieldErrors) {
        let Some(needs) = self.needs else {
            return;
        };
        let moved = sent
            .stored
            .is_some_and(|stored| value_at(stored, needs) != value_at(sent.fields, needs));
        if !moved && !self.is_asked_for(sent) {
            return;
        }
        let seen = if moved { sent.fields } else { record };
        if is_empty(value_at(seen, self.input)) != is_empty(value_at(seen, needs)) {
            errors.add_entity_error(text::mutually_required(&[self.input, needs]));
        }
    }

    pub(crate) fn write(&self, record: &mut Record, sent: &Sent<'_>, context: &mut WriteContext<'_>) {
        let is_known = self.needs.is_none_or(|needs| !is_empty(value_at(record, needs)));
        if self.is_asked_for(sent) && is_known {
            (self.write)(record, context);
        }
    }

    fn is_asked_for(&self, sent: &Sent<'_>) -> bool {
        !is_empty(value_at(sent.fields, self.input))
    }
}
