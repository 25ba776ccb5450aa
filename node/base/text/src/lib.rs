//! Reads text as people save it: with a byte order mark, in UTF-16 or UTF-32, with any line ends, or with letters of
//! an older encoding in its comments. Such a text gives the same result as a clean one. Where that would take a guess,
//! the error has the line and the cause.
//!
//! [`read`] and [`from_bytes`] do all of it, in two steps: [`decode`] makes Unicode of bytes, [`clean`] does the rest.

mod clean;
mod comments;
mod decode;
mod file;
mod spellings;

pub use crate::clean::{NotText, Syntax, clean, from_bytes, pem, without_bom};
pub use crate::decode::{UNDECODABLE, decode, is_wide};
pub use crate::file::{FILE_MAX_BYTES, read, read_bytes};
pub use crate::spellings::spellings;
