//! Implements entities on top of the transactional store: keys, indexes, references and pagination, all derived from
//! the schemas in `troop-schema`. [`Catalog`] reads a [`troop_store::ReadView`] and returns a [`PreparedWrite`] or a
//! [`CatalogError`]. The state may change before the write is applied, so the write has preconditions for everything
//! that it relies on. If one fails, the caller prepares the write again. This crate never proposes, waits, retries or
//! reads a clock.

mod all_records;
mod bulk;
mod catalog;
mod child_index;
mod current;
mod delete;
mod error;
mod expiry;
pub mod former_consumers;
pub mod former_tags;
pub mod indexed_ids;
mod key_rotation;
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
mod validated;
mod validation;
mod write;

pub use bulk::{BulkWrite, Conditions};
pub use catalog::{Catalog, Found, Parent, Selector, decode};
pub use current::CurrentCatalog;
pub use error::{CatalogError, Unresolved};
pub use key_rotation::{API_KEYS, ROTATED_KEYS_MAX};
pub use label::{label, name_of};
pub use layout::{children as children_prefix, id_of, parent_id};
pub use page::{Page, PageQuery, page_size};
pub use plugin_code::unchanged_since as code_unchanged_since;
pub use plugin_code::{LIBRARY_DIRECTORY, PLUGIN_CODE, PluginCode, PluginCodeError, StoredCode};
pub use prepared_write::PreparedWrite;
pub use relations::{Referrer, UniqueKey};
pub use replacement::Unnamed;
pub use tags::TagFilter;
pub use validated::Validated;
