//! The `Cookie` header of requests. Blanks around a cookie are dropped, and nothing is decoded or unquoted.
//! The crate `cookie` needs UTF-8, but cookies of a service must reach it whatever their bytes.

use crate::query::split;
use std::borrow::Cow;

/// The cookies in one line of the header, each as it was written.
pub fn written(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let cookies = line.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
    cookies.filter(|cookie| !cookie.is_empty())
}

/// Names and values. A cookie without `=` is skipped.
pub fn pairs(line: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    written(line)
        .map(split)
        .filter_map(|(name, value)| Some((name, value?)))
}

/// As [`pairs`], with U+FFFD for what is not UTF-8.
pub fn pairs_lossy(line: &[u8]) -> impl Iterator<Item = (Cow<'_, str>, Cow<'_, str>)> {
    pairs(line).map(|(name, value)| (String::from_utf8_lossy(name), String::from_utf8_lossy(value)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookies_keep_their_bytes() {
        let line = b" a=1;;b=x=\"%41\" ; bare;c=\xe9;d=";
        let found: Vec<_> = pairs(line).collect();
        let expected: [(&[u8], &[u8]); 4] =
            [(b"a", b"1"), (b"b", b"x=\"%41\""), (b"c", b"\xe9"), (b"d", b"")];
        assert_eq!(found, expected);
        assert_eq!(written(line).nth(2), Some(&b"bare"[..]));
        assert_eq!(pairs_lossy(line).nth(2), Some(("c".into(), "\u{fffd}".into())));
    }
}
