//! The literal prefix of a regex, under which its route is indexed.
//!
//! `/users/(\d+)/posts` only matches paths that start with `/users/`, so the regex runs only for those. A
//! pattern without a common prefix, such as `/a|/b`, is run for every path.

use regex_syntax::hir::{Hir, HirKind, Look};

/// The longest text that every match of `pattern` starts with. May be empty.
pub(crate) fn literal_prefix(pattern: &str) -> Vec<u8> {
    let mut prefix = Vec::new();
    if let Ok(hir) = regex_syntax::parse(pattern)
        && hir.properties().look_set_prefix().contains(Look::Start)
    {
        collect(&hir, &mut prefix);
    }
    prefix
}

/// Appends the literal that `hir` starts with. Returns true if `hir` is nothing but that literal, so that the
/// literal continues in what follows.
fn collect(hir: &Hir, prefix: &mut Vec<u8>) -> bool {
    match hir.kind() {
        HirKind::Empty => true,
        HirKind::Look(Look::Start) => prefix.is_empty(),
        HirKind::Literal(literal) => {
            prefix.extend_from_slice(&literal.0);
            true
        }
        HirKind::Capture(group) => collect(&group.sub, prefix),
        HirKind::Concat(parts) => parts.iter().all(|part| collect(part, prefix)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(pattern: &str, expected: &str) {
        assert_eq!(
            String::from_utf8_lossy(&literal_prefix(pattern)),
            expected,
            "{pattern}"
        );
    }

    #[test]
    fn the_literal_prefix_ends_at_the_first_alternative() {
        check("^/users/(?<id>\\d+)/posts", "/users/");
        check("^/users$", "/users");
        check("^/(?<kind>users)/x", "/users/x");
        check("^/c+", "/");
        check("^/ü/x?", "/ü/");
        check("^/a(b|c)", "/a");
    }

    #[test]
    fn a_pattern_that_may_match_anywhere_has_no_prefix() {
        check("^/a|/b", "");
        check("/a", "");
        check("^(?i)/a", "/");
        check("^", "");
        check("(", "");
    }
}
