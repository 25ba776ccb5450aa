//! Reads text as editors save it: in UTF-8, or in UTF-16 with a byte order mark, and with any line ends. Any other
//! encoding is an error that gives the line and the remedy.
//!
//! [`decode()`] converts bytes to text, [`with_line_feeds`] unifies its line ends, and [`read`] does both for a file.

mod decode;
mod file;
mod lines;
mod spellings;

pub use crate::decode::{NotText, decode, decode_lines, decode_verbatim};
pub use crate::file::{FILE_MAX_BYTES, read, read_bytes, read_value};
pub use crate::lines::{body_without_bom, with_line_feeds, without_bom};
pub use crate::spellings::spellings;
