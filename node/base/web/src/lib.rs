//! The small formats of the web. Parsers work on bytes and borrow from their input, so what a proxy does not
//! change keeps its bytes, and looking for a name allocates nothing unless it has escapes.
//!
//! | file | subject |
//! |---|---|
//! | `query.rs` | [`query`]: reading and writing of queries and web forms |
//! | `arguments.rs` | [`Arguments`]: editing them |
//! | `target.rs` | [`target`]: the characters that a path or query must escape |
//! | `cookie.rs` | [`cookie`]: the `Cookie` header |
//! | `multipart.rs` | [`multipart`]: reading and editing of multipart forms |
//! | `lua_pattern.rs` | [`lua_pattern`]: patterns of Lua as regular expressions |

mod arguments;
pub mod cookie;
pub mod local_names;
pub mod lua_pattern;
pub mod multipart;
pub mod query;
pub mod target;

pub use crate::arguments::Arguments;
