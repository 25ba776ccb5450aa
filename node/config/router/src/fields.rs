//! The matching fields of a route as configured, and why they cannot be parsed.

use troop_expression::{Flavor, RouteRegexError};
use uuid::Uuid;

use crate::endpoint::{Channel, Endpoint};

/// The matching fields of a route as configured.
#[derive(Debug, Clone, Copy, Default)]
pub struct RouteFields<'a> {
    /// Identifies the route and breaks ties in the order.
    pub id: Uuid,
    /// In upper case.
    pub methods: &'a [String],
    /// `a.test`, `*.a.test`, `a.*`, each with an optional `:port`.
    pub hosts: &'a [String],
    /// A plain prefix (`/a`) or a regex after a tilde (`~/a/\d+`).
    pub paths: &'a [String],
    /// Header names with their allowed values; a value that starts with `~*` is a regex.
    pub headers: &'a [(String, Vec<String>)],
    /// `a.test`, `*.a.test`, `a.*`.
    pub snis: &'a [String],
    /// Order among regex paths, greater first.
    pub regex_priority: i64,
    pub sources: &'a [Endpoint],
    pub destinations: &'a [Endpoint],
    /// Plain, TLS or both. Does not count as an attribute in the order.
    pub channel: Channel,
    /// The router flavor, which determines parsing and order.
    pub flavor: Flavor,
    /// Unix time in seconds: in the flavor `traditional` the last but one tie-breaker.
    pub created_at: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum RouteError {
    #[error("path `~{pattern}` is not a valid regex")]
    PathRegex {
        /// Without the tilde.
        pattern: String,
        source: RouteRegexError,
    },
    /// The value may be a credential, so the error has neither the value nor the parser's message, which quotes it.
    #[error("a value of header `{header}` begins with `~*`, but is not a valid regex")]
    HeaderRegex { header: String },
    #[error("`{pattern}` in `match` is not a valid regex")]
    RuleRegex {
        pattern: String,
        source: RouteRegexError,
    },
}
