//! Normalizes paths before matching, so that `/a/../b`, `/%62` and `//b` all match a route for `/b` and cannot bypass
//! its plugins.
//!
//! Escapes of reserved characters are kept, in upper case, because decoding `/a%2Fb` would turn one segment into two.
//! This also makes normalization idempotent. The upstream gets the normalized path, unless the route has
//! `preserve_path`.

use percent_encoding::percent_encode_byte;
use std::borrow::Cow;

/// Why a path is rejected with status 400.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error("the path does not start with a slash")]
    NotAbsolute,
    /// A percent sign is not followed by two hexadecimal digits.
    #[error("the path has a broken percent escape")]
    BadEscape,
    /// The path contains `%00` or a literal zero byte.
    #[error("the path has a zero byte")]
    ZeroByte,
    /// The path contains `#`, where most servers end it.
    #[error("the path has a fragment")]
    Fragment,
    /// The path has more `..` segments than there are segments before them.
    #[error("the path climbs above the root")]
    AboveRoot,
}

/// Normalizes the path of a request target, without its query. A path is returned without copying only if it is already
/// normalized, and no server finds other segments in it.
///
/// Kong: its router runs behind nginx, which decodes all escapes, including `%2F`, and rejects a path that climbs above
/// the root or has a broken escape. troop rejects the same paths, and also those that would climb above the root after
/// normalization.
///
/// # Errors
/// See [`PathError`].
pub fn normalize_path(raw: &str) -> Result<Cow<'_, str>, PathError> {
    if !raw.starts_with('/') {
        return Err(PathError::NotAbsolute);
    }
    if is_plain(raw.as_bytes()) {
        return Ok(Cow::Borrowed(raw));
    }
    if raw.contains('#') {
        return Err(PathError::Fragment);
    }
    check_decoded(raw)?;
    let normal = walk(&decode(raw));
    // Check again, because in `/a%2Fb/../..%2Fc` the first `..` removes both of the decoded segments that the second
    // one needs.
    if normal.contains("%2F") {
        check_decoded(&normal)?;
    }
    Ok(Cow::Owned(normal))
}

/// Returns whether the path is certainly normalized already: it has no double slashes, no segment that starts with a
/// dot, and no [special byte](ByteKind::Special).
fn is_plain(raw: &[u8]) -> bool {
    let mut before = ByteKind::Usual;
    raw.iter().all(|byte| {
        let kind = KINDS[usize::from(*byte)];
        let is_allowed = match kind {
            ByteKind::Usual => true,
            ByteKind::Slash | ByteKind::Dot => before != ByteKind::Slash,
            ByteKind::Special => false,
        };
        before = kind;
        is_allowed
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ByteKind {
    Usual,
    Slash,
    Dot,
    /// A percent sign, a byte that is rejected, or a byte that some servers read as a separator.
    Special,
}

/// The kind of each byte value. This is a lookup table because the path of every request is checked.
static KINDS: [ByteKind; 256] = {
    let mut kinds = [ByteKind::Usual; 256];
    kinds[b'/' as usize] = ByteKind::Slash;
    kinds[b'.' as usize] = ByteKind::Dot;
    kinds[b'%' as usize] = ByteKind::Special;
    kinds[0] = ByteKind::Special;
    kinds[b'#' as usize] = ByteKind::Special;
    kinds[b';' as usize] = ByteKind::Special;
    kinds[b'\\' as usize] = ByteKind::Special;
    kinds
};

/// Rejects the paths that nginx rejects, by checking the fully decoded path. The decoded form is used for nothing else.
fn check_decoded(raw: &str) -> Result<(), PathError> {
    let decoded = decode_all(raw.as_bytes())?;
    if decoded.contains(&0) {
        return Err(PathError::ZeroByte);
    }
    let mut depth: usize = 0;
    for segment in decoded.split(|byte| *byte == b'/') {
        depth = match segment {
            b"" | b"." => depth,
            b".." => depth.checked_sub(1).ok_or(PathError::AboveRoot)?,
            _ => depth + 1,
        };
    }
    Ok(())
}

fn decode_all(mut raw: &[u8]) -> Result<Vec<u8>, PathError> {
    let mut decoded = Vec::with_capacity(raw.len());
    while let Some((byte, rest)) = raw.split_first() {
        raw = rest;
        if *byte == b'%' {
            decoded.push(escaped_byte(raw).ok_or(PathError::BadEscape)?);
            raw = &raw[2..];
        } else {
            decoded.push(*byte);
        }
    }
    Ok(decoded)
}

/// Parses the two hexadecimal digits at the start of `digits` as a byte.
pub(crate) fn escaped_byte(digits: &[u8]) -> Option<u8> {
    let digit = |at: usize| char::from(*digits.get(at)?).to_digit(16);
    u8::try_from(digit(0)? << 4 | digit(1)?).ok()
}

/// Decodes the escapes of unreserved characters. The caller has already checked that all escapes are valid.
fn decode(raw: &str) -> String {
    let mut decoded = Vec::with_capacity(raw.len());
    let mut rest = raw.as_bytes();
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        match escaped_byte(rest) {
            Some(meant) if *byte == b'%' => {
                rest = &rest[2..];
                if is_reserved(meant) {
                    push_escape(&mut decoded, meant)
                } else {
                    decoded.push(meant)
                }
            }
            _ => decoded.push(*byte),
        }
    }
    into_text(decoded)
}

/// Returns whether a byte is a reserved character of RFC 3986 section 2.2, or the percent sign.
fn is_reserved(byte: u8) -> bool {
    b"!*'();:@&=+$,/?%#[]".contains(&byte)
}

fn push_escape(text: &mut Vec<u8>, byte: u8) {
    text.extend_from_slice(percent_encode_byte(byte).as_bytes());
}

/// Converts bytes to a string, percent-encoding those that are not valid UTF-8.
fn into_text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap_or_else(|error| {
        let mut text = Vec::new();
        for chunk in error.as_bytes().utf8_chunks() {
            text.extend_from_slice(chunk.valid().as_bytes());
            chunk
                .invalid()
                .iter()
                .for_each(|byte| push_escape(&mut text, *byte));
        }
        String::from_utf8(text).expect("invariant: valid chunks and ASCII escapes are UTF-8")
    })
}

/// Removes `.`, `..` and empty segments.
pub(crate) fn walk(path: &str) -> String {
    let mut walked: Vec<&str> = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(walked.pop()),
            _ => walked.push(segment),
        }
    }
    let mut normalize = String::with_capacity(path.len());
    for segment in &walked {
        normalize.push('/');
        normalize.push_str(segment);
    }
    if walked.is_empty() || ends_in_a_folder(path) {
        normalize.push('/');
    }
    normalize
}

fn ends_in_a_folder(path: &str) -> bool {
    path.ends_with('/') || path.ends_with("/.") || path.ends_with("/..")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn check(raw: &str, expected: Result<&str, PathError>) {
        let normalize = normalize_path(raw);
        assert_eq!(normalize.as_deref().map_err(|error| *error), expected, "{raw}");
    }

    #[test]
    fn dot_segments_are_resolved_and_slashes_merged() {
        check("/", Ok("/"));
        check("//", Ok("/"));
        check("/foo/../foo/x", Ok("/foo/x"));
        check("/a/../foo", Ok("/foo"));
        check("/foo//bar", Ok("/foo/bar"));
        check("/foo/./bar", Ok("/foo/bar"));
        check("/foo/.", Ok("/foo/"));
        check("/foo/bar/..", Ok("/foo/"));
        check("/foo/..", Ok("/"));
        check("/a//../b", Ok("/b"));
        check("/foo/..x", Ok("/foo/..x"));
        check("/route../req", Ok("/route../req"));
    }

    #[test]
    fn escapes_are_decoded_unless_the_character_is_reserved() {
        check("/%66oo", Ok("/foo"));
        check("/foo/%2e%2e/foo", Ok("/foo"));
        check("/foo/a%2fb", Ok("/foo/a%2Fb"));
        check("/foo/a%20b", Ok("/foo/a b"));
        check("/foo/%7Euser", Ok("/foo/~user"));
        check("/foo/%c3%bc", Ok("/foo/ü"));
        check("/%2541", Ok("/%2541"));
        check("/%3F%23", Ok("/%3F%23"));
    }

    #[test]
    fn escapes_that_are_not_utf_8_stay() {
        check("/%ff/a", Ok("/%FF/a"));
        check("/%c3/%bc", Ok("/%C3/%BC"));
    }

    #[test]
    fn invalid_paths_are_rejected() {
        check("/../foo", Err(PathError::AboveRoot));
        check("/foo/..%2f..", Err(PathError::AboveRoot));
        check("/a%2Fb/../..%2Fc", Err(PathError::AboveRoot));
        check("/%zz", Err(PathError::BadEscape));
        check("/a%4", Err(PathError::BadEscape));
        check("/%00", Err(PathError::ZeroByte));
        check("/a#b", Err(PathError::Fragment));
        check("*", Err(PathError::NotAbsolute));
        check("", Err(PathError::NotAbsolute));
    }

    #[test]
    fn a_path_in_normal_form_is_not_copied() {
        assert!(matches!(normalize_path("/a/b.c/"), Ok(Cow::Borrowed(_))));
    }

    proptest! {
        #[test]
        fn normalizing_is_idempotent(raw in "/([a./%]|%2[eEfF5]|%6[1-9]|%[cf][3f]){0,12}") {
            if let Ok(once) = normalize_path(&raw) {
                let twice = normalize_path(&once).expect("a normal path is valid");
                prop_assert_eq!(&twice, &once);
                prop_assert!(!once.contains("//") && !once.contains("/./") && !once.contains("/../"));
            }
        }
    }
}
