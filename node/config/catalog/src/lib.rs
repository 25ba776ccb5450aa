//! Entities over transactions: keys, indexes, references and pages, derived from the tables of
//! `troop-schema`. [`Catalog`] reads a [`troop_store::ReadView`] and returns a [`PreparedWrite`] or a
//! [`CatalogError`]. The state may have changed when the write is applied, so guards cover all that it relies
//! on. When one fails, the caller prepares the write again on newer state. This crate does not propose, wait,
//! retry or read a clock.

mod all_records;
mod bulk;
mod catalog;
mod child_index;
mod current;
mod delete;
mod error;
mod expiry;
mod key_text;
mod label;
mod layout;
pub mod level_marks;
mod memberships;
mod names;
mod page;
mod plugin_code;
mod plugin_entities;
mod plugin_protocols;
mod prepared_write;
mod read;
mod references;
mod relations;
mod replacement;
mod restore;
mod tag_list;
mod tags;
mod unique;
mod unknown_entities;
mod write;

pub use bulk::{BulkWrite, Conditions};
pub use catalog::{Catalog, Found, Parent, Selector, decode};
pub use current::CurrentCatalog;
pub use error::{CatalogError, Unresolved};
pub use label::{label, name_of};
pub use layout::{children as children_prefix, id_of, parent_id};
pub use page::{Page, PageQuery, page_size};
pub use plugin_code::unchanged_since as code_unchanged_since;
pub use plugin_code::{LIBRARY_DIRECTORY, PLUGIN_CODE, PluginCode, PluginCodeError, StoredCode};
pub use prepared_write::PreparedWrite;
pub use relations::{Referrer, UniqueKey};
pub use replacement::Unnamed;
pub use tags::TagFilter;
