//! Lua patterns as regular expressions, for the paths in `filters`.

/// The regular expression for a pattern; `None` for features that it cannot express.
pub(super) fn to_regex(pattern: &str) -> Option<String> {
    let mut regex = String::new();
    let mut in_set = false;
    // Whether a quantifier may follow.
    let mut has_atom = false;
    let mut rest = pattern.chars().peekable();
    while let Some(char) = rest.next() {
        match char {
            '%' => {
                regex += &class(rest.next()?, in_set)?;
                has_atom = true;
            }
            ']' if in_set => {
                regex.push(']');
                (in_set, has_atom) = (false, true);
            }
            '[' if !in_set => {
                regex.push('[');
                in_set = true;
                if rest.next_if_eq(&'^').is_some() {
                    regex.push('^');
                }
                // As the first character it is one of the set.
                if rest.next_if_eq(&']').is_some() {
                    regex += "\\]";
                }
            }
            char if in_set && char != '-' => regex += &regex::escape(&char.to_string()),
            '-' if in_set => regex.push('-'),
            '-' if has_atom => {
                regex += "*?";
                has_atom = false;
            }
            '*' | '+' | '?' if has_atom => {
                regex.push(char);
                has_atom = false;
            }
            '^' if regex.is_empty() => regex.push('^'),
            '$' if rest.peek().is_none() => regex.push('$'),
            '(' | ')' => {
                regex.push(char);
                has_atom = false;
            }
            '.' => {
                regex.push('.');
                has_atom = true;
            }
            char => {
                regex += &regex::escape(&char.to_string());
                has_atom = true;
            }
        }
    }
    (!in_set).then_some(regex)
}

fn class(char: char, in_set: bool) -> Option<String> {
    let name = match char.to_ascii_lowercase() {
        'a' => "alpha",
        'c' => "cntrl",
        'd' => "digit",
        'l' => "lower",
        'p' => "punct",
        's' => "space",
        'u' => "upper",
        'w' => "alnum",
        'x' => "xdigit",
        // `%b` and `%f` are no classes, `%1` is a back reference.
        other if other.is_ascii_alphanumeric() => return None,
        _ => return Some(regex::escape(&char.to_string())),
    };
    let not = if char.is_ascii_uppercase() { "^" } else { "" };
    let class = format!("[:{not}{name}:]");
    Some(if in_set { class } else { format!("[{class}]") })
}

#[cfg(test)]
mod tests {
    use super::*;
    use regex::Regex;

    #[track_caller]
    fn check(pattern: &str, text: &str, matches: bool) {
        let regex = to_regex(pattern).expect("a pattern");
        let compiled = Regex::new(&regex).expect("a regular expression");
        assert_eq!(compiled.is_match(text), matches, "{pattern} {regex} {text}");
    }

    #[test]
    fn patterns_match_as_in_lua() {
        check("/public", "/a/public/b", true);
        check("^/public$", "/public/b", false);
        check("^/v%d+/", "/v12/x", true);
        check("^/v%d+/", "/vx/x", false);
        check("/a%.b", "/axb", false);
        check("/a%-b", "/a-b", true);
        // A hyphen repeats the character before it.
        check("^/a-b$", "/aab", true);
        check("^/[%w_-]+$", "/a_b-c", true);
        check("^/[^/]+$", "/a/b", false);
        check("/a{2}|", "/a{2}|", true);
    }

    #[test]
    fn what_a_regular_expression_cannot_say_is_refused() {
        for pattern in ["%b()", "%f[a]", "(a)%1", "[a", "%"] {
            assert_eq!(to_regex(pattern), None, "{pattern}");
        }
    }
}
