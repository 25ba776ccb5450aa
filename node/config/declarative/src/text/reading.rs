//! What parsing a text returns, whatever its format: the value with warnings, or the error.

use crate::{
    diagnostic::{self, Diagnostic},
    limits::{DEPTH_MAX, DOCUMENT_MAX_BYTES, UNFOLDED_MAX_BYTES, UNPACKED_OBJECTS_MAX, WARNINGS_MAX},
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
        /// The anchor or alias that exceeds the limit.
        position: Position,
    },
    #[error(
        "more than {UNPACKED_OBJECTS_MAX} objects are in one entity or outside the collections; list entities at the top \
         of the document, or use `troop config apply`"
    )]
    TooManyObjects,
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
    /// The content of the lists at the top of `value`, if they were packed.
    pub(crate) lists: PackedLists,
    pub(crate) warnings: Vec<Diagnostic>,
    /// Where a second YAML document begins. It was not read.
    pub(crate) second_document: Option<Position>,
}

const TWICE: &str = "given twice; the last value is used";
const TWICE_WITH_CONTENT: &str =
    "given twice; the last value is used, and what the first contains is left out";

/// Warns that a key occurs twice; the later value counts.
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
        // One more than others may have, so that these cannot hide it.
        let text = Code::DuplicateKey.explain(TWICE_WITH_CONTENT);
        diagnostic::add(warnings, WARNINGS_MAX + 1, path, position, &text);
    } else {
        let text = Code::DuplicateKey.explain(TWICE);
        diagnostic::add(warnings, WARNINGS_MAX, path, position, &text);
    }
}

/// Whether the warning is about a mapping or a list of them that was dropped: entities, or the tags that select them.
pub(crate) fn is_about_dropped_content(warning: &Diagnostic) -> bool {
    warning.text.starts_with(TWICE_WITH_CONTENT)
}
