//! Decides whether a node may start with an unknown name in a `kong.conf`. Kong ignores all such names, so old files have
//! settings that Kong dropped long ago. A name that is probably misspelt, or that asks for a protection, stops the node.

use crate::table::table;
use troop_stdx::distance;

/// The settings of Kong before 2.0 that have a word of [`PROTECTIONS`] or resemble a current setting. They have no effect
/// in Kong, whatever their value.
const DROPPED: [&str; 8] = [
    "admin_http2",
    "admin_listen_ssl",
    "admin_ssl",
    "custom_plugins",
    "proxy_listen_ssl",
    "server_tokens",
    "latency_tokens",
    "ssl",
];

/// A name with one of these words may be meant to keep somebody out.
const PROTECTIONS: [&str; 18] = [
    "acl", "allow", "auth", "cert", "cipher", "deny", "crypt", "enforce", "key", "listen", "rbac", "sandbox",
    "secur", "ssl", "tls", "token", "trust", "verif",
];

pub(crate) fn is_harmless(name: &str, value: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let mut known = table()
        .iter()
        .flat_map(|setting| setting.kong.into_iter().chain([setting.name]));
    let is_misspelt = known.any(|known| distance(&name, known) <= (name.len() / 5).max(1));
    let may_protect = PROTECTIONS.iter().any(|word| name.contains(word)) && !value.trim().is_empty();
    DROPPED.contains(&name.as_str()) || !(is_misspelt || may_protect)
}
