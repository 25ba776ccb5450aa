//! Sets of host names: `a.test`, `*.a.test`, `a.*` and `*`.
//!
//! Letter case and a trailing dot are ignored, because DNS and clients treat `A.test.` as `a.test`.

use crate::host::HostPattern;
use std::fmt;

/// A set of host names. The default matches any name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamePattern(HostPattern);

impl Default for NamePattern {
    fn default() -> Self {
        NamePattern(HostPattern::Suffix("".into()))
    }
}

impl NamePattern {
    /// Parses a host name without a port. A `*` at either end matches any text, which may contain dots or be empty.
    pub fn parse(text: &str) -> Self {
        NamePattern::new(match (text.strip_prefix('*'), text.strip_suffix('*')) {
            (Some(suffix), _) => HostPattern::Suffix(suffix.into()),
            (None, Some(prefix)) => HostPattern::Prefix(prefix.into()),
            (None, None) => HostPattern::Exact(text.into()),
        })
    }

    pub(crate) fn new(pattern: HostPattern) -> Self {
        let end = |text: &str| text.trim_end_matches('.').to_ascii_lowercase().into();
        match pattern {
            HostPattern::Exact(name) => NamePattern(HostPattern::Exact(end(&name))),
            HostPattern::Suffix(suffix) => NamePattern(HostPattern::Suffix(end(&suffix))),
            HostPattern::Prefix(prefix) if prefix.is_empty() => NamePattern::default(),
            HostPattern::Prefix(prefix) => {
                NamePattern(HostPattern::Prefix(prefix.to_ascii_lowercase().into()))
            }
        }
    }

    pub fn is_any(&self) -> bool {
        matches!(&self.0, HostPattern::Suffix(suffix) if suffix.is_empty())
    }

    /// Whether some name matches both patterns.
    pub fn overlaps(&self, other: &NamePattern) -> bool {
        use HostPattern::{Exact, Prefix, Suffix};
        match (&self.0, &other.0) {
            (Prefix(_), Suffix(_)) | (Suffix(_), Prefix(_)) => true,
            // `a.*` matches `a.`, which is the name `a` with a trailing dot.
            (Prefix(prefix), Exact(name)) | (Exact(name), Prefix(prefix))
                if prefix.strip_suffix('.') == Some(&**name) =>
            {
                true
            }
            _ => self.covers(other) || other.covers(self),
        }
    }

    /// Whether this pattern matches every name that `other` matches.
    pub fn covers(&self, other: &NamePattern) -> bool {
        use HostPattern::{Exact, Prefix, Suffix};
        match (&self.0, &other.0) {
            (Exact(pattern), Exact(other)) => pattern == other,
            (Suffix(pattern), Exact(other) | Suffix(other)) => other.ends_with(&**pattern),
            (Prefix(pattern), Exact(other) | Prefix(other)) => other.starts_with(&**pattern),
            _ => self.is_any(),
        }
    }

    /// Returns the narrower of the two patterns. The result matches at least every name that both patterns match.
    pub(super) fn narrower<'a>(&'a self, other: &'a NamePattern) -> &'a NamePattern {
        if self.covers(other) { other } else { self }
    }
}

impl fmt::Display for NamePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            HostPattern::Exact(name) => f.write_str(name),
            HostPattern::Suffix(suffix) => write!(f, "*{suffix}"),
            HostPattern::Prefix(prefix) => write!(f, "{prefix}*"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_overlap_if_a_name_is_in_both() {
        for (one, other, overlap, covers) in [
            ("a.test", "A.TEST.", true, true),
            ("a.test", "b.test", false, false),
            ("*.a.test", "x.y.a.test", true, true),
            ("*.a.test", "a.test", false, false),
            ("*.test.", "*.a.test", true, true),
            ("*.a.test", "*.b.test", false, false),
            ("a.*", "a.b.*", true, true),
            ("a.*", "*.b.test", true, false),
            ("a.test.*", "a.test", true, false),
            ("*", "a.*", true, true),
        ] {
            let (one, other) = (NamePattern::parse(one), NamePattern::parse(other));
            let found = (one.overlaps(&other), other.overlaps(&one), one.covers(&other));
            assert_eq!(found, (overlap, overlap, covers), "{one} {other}");
        }
    }
}
