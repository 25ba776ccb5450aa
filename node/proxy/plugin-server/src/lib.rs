//! Plugin servers: processes that run Kong's plugins in Go, JavaScript and Python. This crate asks them which plugins
//! they have, keeps them running, and knows whether they accept connections. Requests reach them through `troop-lua`,
//! because what such a plugin calls is the plugin development kit for Lua.

mod process;
mod query;
mod supervisor;

pub use query::{Offer, Protocol, QueryError, query};
pub use supervisor::{Supervisor, Unreachable};
