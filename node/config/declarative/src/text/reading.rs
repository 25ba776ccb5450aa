//! The result of parsing a JSON or YAML text: either the value with its warnings, or an error.

use crate::{
    diagnostic::{self, Diagnostic},
    limits::{
        DEPTH_MAX, DOCUMENT_MAX_BYTES, UNFOLDED_MAX_BYTES, UNPACKED_ENTRIES_MAX, UNPACKED_OBJECTS_MAX,
        WARNINGS_MAX,
    },
    packed::PackedLists,
    path::{Path, Position},
};
use serde_json::Value;
use thiserror::Error;
use troop_schema::Code;

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ReadError {
    #[error("the document has {bytes} bytes; the limit is {DOCUMENT_MAX_BYTES}")]
    TooLong { bytes: usize },
    #[error("{position}: values are nested more than {DEPTH_MAX} levels deep")]
    TooDeep { position: Position },
    #[error("{position}: anchors or aliases expand to more than {UNFOLDED_MAX_BYTES} bytes")]
    TooMuch {
        /// The position of the anchor or alias that exceeds the limit.
        position: Position,
    },
    #[error(
        "more than {UNPACKED_OBJECTS_MAX} objects are in one entity or outside the collections; list entities at the top \
         of the document, or use `troop config apply`"
    )]
    TooManyObjects,
    #[error(
        "more than {UNPACKED_ENTRIES_MAX} entries of lists and maps are in one entity or outside the collections"
    )]
    TooManyEntries,
    #[error("{position}: {reason}")]
    Syntax {
        position: Position,
        /// The parser's message.
        reason: String,
    },
    #[error("expected an object")]
    NotAnObject,
}

impl From<troop_text::NotText> for ReadError {
    fn from(error: troop_text::NotText) -> Self {
        ReadError::Syntax {
            position: Position {
                line: error.line,
                column: error.column,
            },
            reason: error.reason.to_owned(),
        }
    }
}

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Reading {
    pub(crate) value: Value,
    /// The content of the top-level lists of `value`, if they were stored as JSON text during parsing.
    pub(crate) lists: PackedLists,
    pub(crate) warnings: Vec<Diagnostic>,
    /// The position at which a second YAML document begins, if there is one. That document was not parsed.
    pub(crate) second_document: Option<Position>,
}

const TWICE: &str = "given twice; the last value is used";
const TWICE_WITH_CONTENT: &str =
    "given twice; the last value is used, and what the first contains is left out";

/// Adds a warning that a key occurs twice and that its last value is used.
pub(super) fn warn_twice(
    warnings: &mut Vec<Diagnostic>,
    path: &Path,
    position: Option<Position>,
    (first, last): (&Value, &Value),
) {
    let has_content = match first {
        Value::Array(list) => list.iter().any(Value::is_object),
        Value::Object(members) => !members.is_empty(),
        _ => false,
    };
    if has_content && first != last {
        // This warning may exceed the limit by one, so that less important warnings cannot crowd it out.
        let text = Code::DuplicateKey.explain(TWICE_WITH_CONTENT);
        diagnostic::add(warnings, WARNINGS_MAX + 1, path, position, &text);
    } else {
        let text = Code::DuplicateKey.explain(TWICE);
        diagnostic::add(warnings, WARNINGS_MAX, path, position, &text);
    }
}

/// Returns whether the warning says that a duplicate key dropped a mapping or a list of mappings, which may have held
/// entities or select tags.
pub(crate) fn is_about_dropped_content(warning: &Diagnostic) -> bool {
    warning.text.starts_with(TWICE_WITH_CONTENT)
}
