//! The JSON bodies of the Admin API, other than entities. The server serializes its responses from these types, and the
//! CLI and the console parse them. Entities remain untyped JSON, because their schemas describe them.
//!
//! The CLI also calls nodes of other versions, so unknown fields are ignored, and a field that the previous release
//! does not send has a default. Times are Unix timestamps in seconds.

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
pub mod lint;
pub mod lists;
pub mod members;
pub mod plugins;
pub mod route_access;
pub mod routing;
pub mod search;
pub mod signals;
pub mod tail;
pub mod targets;
pub mod traffic;
pub mod usage;
pub mod usage_csv;

/// The `User-Agent` of the CLI.
pub const COMMAND_USER_AGENT: &str = "troop-cli";

/// The header in which commands and nodes after release 0.6.0 tell each other the highest feature level that they know.
pub const FEATURE_LEVEL_HEADER: &str = "x-troop-feature-level";
