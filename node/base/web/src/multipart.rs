//! `multipart/form-data` (RFC 7578): [`fields`] reads a body, [`Multipart`] changes one.
//! File names and transfer encodings are ignored. Kong: the content of a part is its value.

mod editor;
mod parser;

pub use editor::Multipart;
pub use parser::{Field, Syntax, fields};
