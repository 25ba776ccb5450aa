//! Lints a configuration: warns about things that are valid but probably not what the author intended. In doubtful
//! cases, no warning is given.
//!
//! `values` checks a single entity, and `relations` checks how entities in a model interact. `document` builds that
//! model from files, and `stored` uses the model of the store. The warning codes are [`troop_schema::Code`].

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

pub use document::{of_document, of_unchanged_document};
pub use relations::CHECKED;
pub use stored::{FullPass, Written};
pub use troop_model::Subject;
pub use values::of_record;
pub use warning::ABSENCES;
pub use warning::Warning;
