//! Field edits: parses the `NAME=VALUE` arguments of commands, applies them to an entity, and prints an entity in the
//! same syntax. An edit changes only the value that it names. Nothing in this module contacts a node.

mod apply;
mod argument;
mod patch;
mod schema;
mod violations;
mod words;

pub(crate) use self::apply::{Editor, TypedField};
pub(crate) use self::argument::Edit;
pub(crate) use self::patch::patch;
pub(crate) use self::schema::{FieldSchema, Kind};
pub(crate) use self::violations::{renumbered, worded};
pub(crate) use self::words::{quoted, words};

#[cfg(test)]
mod tests;
