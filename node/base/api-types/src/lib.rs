//! The documents of the Admin API that are no entities. The server writes its responses from these types; the command
//! line and the console read them. Entities stay JSON, because their schemas describe them.
//!
//! The command line also talks to nodes of other versions: unknown members are ignored, and a member that a released
//! version does not send has a default. Times are seconds since 1970.

pub mod access;
pub mod backups;
pub mod certificates;
pub mod changes;
pub mod cluster;
pub mod effective_plugins;
pub mod encryption;
pub mod guards;
pub mod history;
pub mod impact;
pub mod import;
pub mod lists;
pub mod members;
pub mod network;
pub mod plugins;
pub mod reason;
pub mod routing;
pub mod search;
pub mod signals;
pub mod tail;
pub mod targets;
pub mod traffic;
