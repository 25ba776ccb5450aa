//! Transforms fields that are stored in a different form than they are sent, such as passwords, which are stored as a
//! hash. The hash may be salted with another field (the consumer's id), so both fields must be sent together. An update
//! without a password must not hash the stored hash again, so a transformation looks at the fields that were *sent*,
//! not only at the merged record.

use crate::{
    field_errors::FieldErrors,
    message::Message,
    record::{Record, is_empty, value_at},
    validation_error::text,
    write_context::WriteContext,
};

/// What the client sent in a write, together with the previously stored record.
#[derive(Clone, Copy, Debug)]
pub struct Sent<'a> {
    /// The fields of the request body, with references resolved to ids.
    pub fields: &'a Record,
    /// The stored record that a partial update is applied to. It is `None` for a create or a full replacement.
    pub stored: Option<&'a Record>,
    /// The previously stored record, for both a partial update and a full replacement.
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

/// If two records store the same secret in different forms, returns the first record with the form of the second.
pub(crate) type InFormOf = fn(&Record, &Record) -> Option<Record>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Transform {
    /// The field that is transformed. The transformation runs only if the client sent this field.
    pub(crate) input: &'static str,
    /// The path of another field that must be set together with `input`.
    pub(crate) needs: Option<&'static str>,
    pub(crate) write: Write,
    /// This is set if the transformation hashes the value, so that the sent value cannot be recovered from the store.
    pub(crate) hash: Option<Hash>,
    /// The field that the transformation computes from other fields, if any.
    pub(crate) derived: Option<&'static str>,
}

/// Functions for handling a secret that is stored only as a hash.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hash {
    /// Whether a stored record contains a hash.
    pub(crate) is_in: fn(&Record) -> bool,
    /// For salted hashes: if the secret in the first record matches the hash in the stored record, this replaces the
    /// secret with that hash and returns true.
    pub(crate) keep: Option<fn(&mut Record, &Record) -> bool>,
    /// For a secret that can be stored with or without a hash.
    pub(crate) in_form_of: Option<InFormOf>,
}

impl Transform {
    /// Checks that `input` and `needs` are either both set or both unset. Kong: if an update changes or omits the
    /// `needs` field, only the sent fields are checked, and otherwise the merged record is.
    pub(crate) fn validate(&self, record: &Record, sent: &Sent<'_>, errors: &mut FieldErrors) {
        let Some(needs) = self.needs else {
            return;
        };
        let moved = sent
            .stored
            .is_some_and(|stored| value_at(stored, needs) != value_at(sent.fields, needs));
        if !moved && !self.is_input_sent(sent) {
            return;
        }
        let seen = if moved { sent.fields } else { record };
        if is_empty(value_at(seen, self.input)) != is_empty(value_at(seen, needs)) {
            errors.add_entity_error(Message::own(text::mutually_required(&[self.input, needs])));
        }
    }

    pub(crate) fn write(&self, record: &mut Record, sent: &Sent<'_>, context: &mut WriteContext<'_>) {
        let is_known = self.needs.is_none_or(|needs| !is_empty(value_at(record, needs)));
        if self.is_input_sent(sent) && is_known {
            (self.write)(record, context);
        }
    }

    fn is_input_sent(&self, sent: &Sent<'_>) -> bool {
        !is_empty(value_at(sent.fields, self.input))
    }
}
