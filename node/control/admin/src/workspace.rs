//! Clients of Kong Enterprise name a workspace before each path: `/default/services`. There is only that one, so the
//! prefix changes nothing. Whatever decides by a path must know this.

const PREFIX: &str = "/default";

/// The path that this one stands for, if it begins with the workspace.
pub(crate) fn below(path: &str) -> Option<&str> {
    match path.strip_prefix(PREFIX)? {
        "" => Some("/"),
        rest => rest.starts_with('/').then_some(rest),
    }
}

pub(crate) fn without_prefix(path: &str) -> &str {
    below(path).unwrap_or(path)
}
