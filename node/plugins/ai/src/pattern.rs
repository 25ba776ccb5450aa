//! Regular expressions in configurations that were written for Kong, which uses PCRE.

use regex::{Captures, Regex};
use std::{borrow::Cow, sync::LazyLock};

/// Escapes and repetitions, whose braces have a meaning, and all other braces.
static BRACES: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"(?s)\\[pPx]\{|\\.|\{[0-9]+(?:,[0-9]*)?\}|\{";
    Regex::new(pattern).expect("invariant: the pattern is valid")
});

/// The same expression for `regex`, which refuses an opening brace that begins no repetition. For PCRE it is a
/// character: `{.*}` finds an object.
pub(crate) fn with_escaped_braces(pattern: &str) -> Cow<'_, str> {
    BRACES.replace_all(pattern, |found: &Captures<'_>| match &found[0] {
        "{" => r"\{".to_owned(),
        other => other.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_brace_that_begins_no_repetition_is_itself() {
        for (pattern, expected) in [
            (r"{((.|\n)*)}", r"\{((.|\n)*)}"),
            (r"\{.*\}", r"\{.*\}"),
            (r"a{2}b{3,}c{4,5}{", r"a{2}b{3,}c{4,5}\{"),
            (r"\p{Lu}\x{41}\\{x}", r"\p{Lu}\x{41}\\\{x}"),
        ] {
            let escaped = with_escaped_braces(pattern);
            assert_eq!(escaped, expected);
            assert!(Regex::new(&escaped).is_ok(), "{escaped}");
        }
    }
}
