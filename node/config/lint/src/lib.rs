//! Warnings about a configuration that is valid but probably not what its author meant. If in doubt, there is no
//! warning.
//!
//! `values` checks one entity, `relations` what follows from several in a model.
//! `document` makes that model from files, and `stored` gets that of the store. The codes are [`troop_schema::Code`].

mod counted_path;
mod document;
mod expression;
mod origins;
mod overlap;
mod partial;
mod plugins;
mod relations;
mod route;
mod stored;
mod values;
mod warning;

pub use document::of_document;
pub use stored::{FullPass, Written};
pub use troop_model::Subject;
pub use values::of_record;
pub use warning::Warning;
