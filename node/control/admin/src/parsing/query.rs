//! Query strings and forms as pairs of names and values, decoded once. Order and repetition matter, and `a`
//! differs from `a=`. Escapes may encode bytes that are not UTF-8. They become NUL, which no name, tag or
//! path may contain, so that such a value is refused or not found instead of matching another one.

use crate::error::ApiError;
use percent_encoding::percent_decode_str;
pub use troop_web::query::encoded as escape;
use troop_web::query::{decode, pairs};

/// A name with its value; `None` without `=`.
pub type Pair = (String, Option<String>);

pub fn parse_pairs(text: &str, max: usize) -> Result<Vec<Pair>, ApiError> {
    if pairs(text.as_bytes()).nth(max).is_some() {
        return Err(ApiError::TooManyArguments);
    }
    let decoded = |written| readable(&decode(written));
    Ok(pairs(text.as_bytes())
        .map(|(name, value)| (decoded(name), value.map(decoded)))
        .collect())
}

/// Decodes percent escapes, as in paths.
pub fn unescape(text: &str) -> String {
    let bytes: Vec<u8> = percent_decode_str(text).collect();
    readable(&bytes)
}

/// Text from bytes; what is not UTF-8 becomes NUL.
pub fn readable(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        out.push_str(chunk.valid());
        if !chunk.invalid().is_empty() {
            out.push('\0');
        }
    }
    out
}

#[derive(Clone, Debug, Default)]
pub struct Query(Vec<Pair>);

impl Query {
    pub fn parse(text: &str, max: usize) -> Result<Self, ApiError> {
        parse_pairs(text, max).map(Query)
    }

    /// The first value of `name`; empty if it has none.
    pub fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.0.iter().find(|(own, _)| own == name)?;
        Some(value.as_deref().unwrap_or_default())
    }

    /// How many rows are wanted.
    pub fn size(&self, default: usize, max: usize) -> Result<usize, ApiError> {
        let Some(text) = self.get("size") else {
            return Ok(default);
        };
        let size = text.parse().ok().filter(|size| (1..=max).contains(size));
        size.ok_or_else(|| {
            ApiError::bad(format!(
                "invalid option (size: expected 1 to {max}, got '{text}')"
            ))
        })
    }

    /// Whether `name` is given and not switched off. Python writes `False`.
    pub fn is_on(&self, name: &str) -> bool {
        const OFF: [&str; 4] = ["0", "false", "off", "no"];
        self.get(name)
            .is_some_and(|value| !OFF.iter().any(|off| value.eq_ignore_ascii_case(off)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: &[(&str, Option<&str>)]) {
        let pairs = parse_pairs(text, 10).unwrap();
        let seen: Vec<_> = pairs.iter().map(|(n, v)| (n.as_str(), v.as_deref())).collect();
        assert_eq!(seen, expected, "{text}");
    }

    #[test]
    fn pairs_are_split_and_decoded() {
        check("a=1&b=2", &[("a", Some("1")), ("b", Some("2"))]);
        check("a=b=c", &[("a", Some("b=c"))]);
        check("a&b=", &[("a", None), ("b", Some(""))]);
        check("&&a=1&", &[("a", Some("1"))]);
        check("a=x+y%20z%2B", &[("a", Some("x y z+"))]);
        check("%5Ba%5D=%C3%BC", &[("[a]", Some("ü"))]);
        check("a=%zz%4", &[("a", Some("%zz%4"))]);
        check("a=%FFb", &[("a", Some("\0b"))]);
        check("", &[]);
    }

    #[test]
    fn one_pair_too_many_is_refused() {
        assert!(parse_pairs("a&b&c", 3).is_ok());
        assert!(matches!(
            parse_pairs("a&b&c&d", 3),
            Err(ApiError::TooManyArguments)
        ));
    }

    #[test]
    fn a_name_without_value_is_on_and_empty() {
        let query = Query::parse("strict&size=&off=0&secrets=False", 10).unwrap();
        assert!(query.is_on("strict") && !query.is_on("off") && !query.is_on("absent"));
        assert!(!query.is_on("secrets"));
        assert_eq!((query.get("size"), query.get("absent")), (Some(""), None));
    }

    #[test]
    fn a_size_is_a_number_within_its_limits() {
        let size = |text| Query::parse(text, 10).unwrap().size(20, 100).ok();
        assert_eq!(
            (size(""), size("size=1"), size("size=100")),
            (Some(20), Some(1), Some(100))
        );
        assert_eq!(
            (size("size=0"), size("size=101"), size("size=x")),
            (None, None, None)
        );
    }
}
