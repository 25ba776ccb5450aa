//! Names of request headers in configurations.

use http::HeaderName;

/// The name with `-` for each `_`; `None` if it has none. Kong: a name that the request does not have is looked up
/// again in this spelling.
pub fn hyphenated(name: &str) -> Option<HeaderName> {
    name.contains('_').then(|| name.replace('_', "-").parse().ok())?
}
