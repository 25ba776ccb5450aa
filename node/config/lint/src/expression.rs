//! Detects common mistakes in a route `expression` that is syntactically valid.

use troop_entities::RouteRecord;
use troop_schema::Code;

pub(crate) fn traps(route: &RouteRecord, warn: &mut dyn FnMut(Code, &str, &str)) {
    let code = bare(route.expression.as_deref().unwrap_or(""));
    if has_and_after_or(&code) {
        let message = "is read from left to right, so `a || b && c` means `(a || b) && c`";
        warn(Code::MixedOperators, "expression", message);
    }
    let mut comparisons = code
        .split("http.path")
        .skip(1)
        .filter(|rest| !rest.starts_with('.'))
        .peekable();
    // Skip negated expressions, because a negated condition matches no part of the path that could be stripped.
    if route.strip_path == Some(true)
        && !code.contains("!(")
        && comparisons.peek().is_some()
        && comparisons.all(|rest| rest.starts_with("=^") || rest.starts_with("contains"))
    {
        let message = "cuts the beginning of the path, though `=^` and `contains` match elsewhere in it";
        warn(Code::StrippedPath, "strip_path", message);
    }
}

/// Returns the expression without its string literals and whitespace.
fn bare(text: &str) -> String {
    let (mut code, mut signs) = (String::new(), text.chars());
    while let Some(sign) = signs.next() {
        if sign == '#' {
            let end = signs.as_str().get(1..).and_then(|raw| raw.split_once("\"#"));
            signs = end.map_or("", |(_, rest)| rest).chars();
        } else if sign == '"' {
            while signs.find(|sign| matches!(sign, '"' | '\\')) == Some('\\') {
                signs.next();
            }
        } else if !sign.is_whitespace() {
            code.push(sign);
        }
    }
    code
}

/// Returns whether `&&` follows `||` within the same parentheses. The opposite order, `a && b || c`, is fine because it
/// means the same as in other languages.
fn has_and_after_or(code: &str) -> bool {
    let (mut has_or, mut outer) = (false, Vec::new());
    for sign in code.chars() {
        match sign {
            '(' => outer.push(std::mem::take(&mut has_or)),
            ')' => has_or = outer.pop().unwrap_or(false),
            '|' => has_or = true,
            '&' if has_or => return true,
            _ => {}
        }
    }
    false
}
