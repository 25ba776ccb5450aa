//! `multipart/form-data` (RFC 7578): [`fields`] reads a body, [`Multipart`] changes one.
//! File names and transfer encodings are ignored. Kong: the content of a part is its value.
//!
//! multer is not used, because it reads a stream and does not say where a part lies, which an edit in place needs.

mod editor;
mod parser;

pub use editor::Multipart;
pub use parser::{Field, Syntax, fields};
