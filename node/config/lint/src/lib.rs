//! Warnings about a configuration that is valid but probably not what its author meant. What is uncertain gets none.
//!
//! `values` checks one entity, `relations` what follows from several, which `index` and `route` keep in brief.
//! `document` feeds them from files, and `stored` from the store. The codes are [`troop_schema::Code`].

mod document;
mod expression;
mod index;
mod ordering;
mod partial;
mod relations;
mod route;
mod stored;
mod values;
mod warning;

pub use document::of_document;
pub use stored::{FullPass, StoreLint};
pub use values::of_record;
pub use warning::{Subject, Warning};
