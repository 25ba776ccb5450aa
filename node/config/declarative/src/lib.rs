//! Declarative configuration: loads documents in the format of Kong and decK, computes what they change, and
//! writes them.
//!
//! ```text
//!  text ─ text ─► values ─ header, deck, migrate ─► collections ─ item ─► items ─ validate, constraints ─► Document
//!                                                                                                   │ matching_ids(current)
//!  text ◄──────────────────── Export ◄── Records ◄────────────────── ChangeSet ◄── diff(current, wanted) ◄─┘
//! ```
//!
//! [`Loader`] returns a [`Document`] or all of its errors ([`LoadError`]), in Kong's words and with the line
//! in the file. [`diff`] returns the [`ChangeSet`] between two sets of [`Records`], parents before children.
//! [`Export`] writes records as a document, and [`MinimalExport`] as a short one for version control.
//!
//! Ids are computed from names as Kong does, so that a file means the same at each load. Records that exist
//! under other ids are found by name ([`Document::matching_ids`]).
//!
//! This crate does not write to a store; `troop-catalog` applies change sets. Collections without a table in
//! the [`troop_schema::Registry`] are unknown fields.

mod change;
mod changed_references;
mod constraints;
mod deck;
mod diagnostic;
mod empty_config;
mod enterprise;
pub mod environment;
mod excerpt;
mod export;
mod file_schema;
mod files;
mod flatten;
mod header;
mod identity;
mod item;
pub mod limits;
mod load;
mod load_errors;
mod lua;
mod match_ids;
mod members;
mod memberships;
mod migrate;
mod minimal;
pub mod openapi;
mod order;
mod owners;
mod packed;
mod packed_document;
mod partials;
mod path;
mod record_name;
mod records;
mod reference;
mod render;
mod scope;
mod scope_error;
mod selection;
mod text;
mod ttl;
mod unknown_values;
mod validate;
mod warnings;
mod workspace;

pub use change::{Change, ChangeSet, ChangeStep, diff, each_change};
pub use changed_references::{NameOf, with_names};
pub use deck::Dialect;
pub use diagnostic::Diagnostic;
pub use excerpt::{Excerpt, PROMOTED_TAG};
pub use export::Export;
pub use file_schema::file_schema;
pub use files::{DocumentFile, FilesError, LoadedFiles};
pub use flatten::FlatError;
pub use load::{Document, Loader, Outside};
pub use load_errors::{LoadError, LoadErrors};
pub use migrate::{migrate_plugin, migrated as migrated_path};
pub use minimal::MinimalExport;
pub use packed::PackedRecord;
pub use packed_document::PackedDocument;
pub use path::{Path, PathSegment, Position};
pub use record_name::record_name;
pub use records::{NoId, Records};
pub use render::{FieldChange, field_changes};
pub use scope::types_of_consumers_alone;
pub use scope_error::ScopeError;
pub use selection::Selection as TagSelection;
pub use text::{Format, ReadError, from_yaml, to_yaml, top_level_keys};
pub use warnings::{Lint, ValidDocument};
pub use workspace::TAG_PREFIX as WORKSPACE_TAG_PREFIX;
