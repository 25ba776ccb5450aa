//! Edits of an entity: the `NAME=VALUE` arguments of commands, their effect on an entity, and the arguments that
//! describe an entity. An edit changes the value that it names and no other. Nothing in this folder talks to a node.

mod apply;
mod argument;
mod patch;
mod schema;
mod words;

pub(crate) use self::apply::Editor;
pub(crate) use self::argument::Edit;
pub(crate) use self::patch::patch;
pub(crate) use self::schema::{FieldSchema, Kind};
pub(crate) use self::words::{quoted, words};

#[cfg(test)]
mod tests;
