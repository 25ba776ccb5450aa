//! Parsing of query strings, as Kong's plugins do it, and writing them.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};

/// RFC 3986: unreserved characters stay as they are. Some servers do not decode the others everywhere.
pub(crate) const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// A decoded argument. `value` is `None` for a bare name (`?debug`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Argument {
    pub name: String,
    pub value: Option<String>,
}

/// The arguments of a query in order. Invalid UTF-8 is replaced; to change arguments, use `arguments.rs`.
pub(crate) fn arguments(query: &str) -> impl Iterator<Item = Argument> {
    let text = |piece| String::from_utf8_lossy(&decode(piece)).into_owned();
    let pieces = query.split('&').filter(|piece| !piece.is_empty());
    pieces.map(move |piece| {
        let (name, value) = split(piece.as_bytes());
        Argument {
            name: text(name),
            value: value.map(text),
        }
    })
}

/// Name and value of an argument, not decoded.
pub(crate) fn split(argument: &[u8]) -> (&[u8], Option<&[u8]>) {
    match argument.iter().position(|byte| *byte == b'=') {
        Some(at) => (&argument[..at], Some(&argument[at + 1..])),
        None => (argument, None),
    }
}

/// Decodes a name or value. A `+` is a space.
pub(crate) fn decode(written: &[u8]) -> Vec<u8> {
    let blank = |byte: &u8| if *byte == b'+' { b' ' } else { *byte };
    let spaced: Vec<u8> = written.iter().map(blank).collect();
    percent_decode(&spaced).collect()
}

/// A text as a part of a path, or as a name or value in a query or a form.
pub(crate) fn encoded(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Arguments as a query, or as the body of a form.
pub(crate) fn written(arguments: &[(&str, &str)]) -> String {
    let pair = |(name, value): &(&str, &str)| format!("{}={}", encoded(name), encoded(value));
    arguments.iter().map(pair).collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(query: &str, expected: &[(&str, Option<&str>)]) {
        let read: Vec<_> = arguments(query).map(|a| (a.name, a.value)).collect();
        let expected: Vec<_> = expected
            .iter()
            .map(|(n, v)| (n.to_string(), v.map(str::to_string)))
            .collect();
        assert_eq!(read, expected, "{query}");
    }

    #[test]
    fn arguments_are_decoded_and_bare_names_have_no_value() {
        check("", &[]);
        check("a=1&b", &[("a", Some("1")), ("b", None)]);
        check("a=&&a=2", &[("a", Some("")), ("a", Some("2"))]);
        check("a+b=%20c%2B&x=1=2", &[("a b", Some(" c+")), ("x", Some("1=2"))]);
    }
}
