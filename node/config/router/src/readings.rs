//! The other paths for which servers take a normalized path. The router keeps `/a%2Fb` as one segment, but nginx and Go
//! decode the slash, URL parsers read a backslash as a slash, servlet containers drop `;parameters`, and Express ignores
//! letter case and a trailing slash. A server may do any combination of these, so a path has at most 31 other readings.

use crate::{
    matched::PathMatch,
    normalize::{escaped_byte, walk},
};

/// The ways in which servers find other segments in a path, in the order in which they apply them.
const SEPARATIONS: [fn(&str) -> Option<String>; 3] =
    [decoded, with_backslashes_as_slashes, without_parameters];

/// Returns whether some server finds a `..` segment in `text`, which is a normalized path or a part of one.
pub fn hides_parent_segment(text: &str) -> bool {
    let has_parent = |reading: &String| reading.split('/').any(|segment| segment == "..");
    text.contains("..") && separated(text).iter().skip(1).any(has_parent)
}

/// Returns whether a server that ignores letter case or a trailing slash takes `path` for another path. This is the quick
/// test for a path that `normalize_path` has not copied, because such a path has no further readings.
#[inline]
pub fn can_be_folded(path: &str, matched: &PathMatch<'_>) -> bool {
    let has_final_slash = path.len() > matched.length().max(1) && path.ends_with('/');
    has_final_slash || path.bytes().any(|byte| byte.is_ascii_uppercase())
}

/// Returns the other normalized paths for which a server may take `path`. `matched` is the part that its route has matched.
pub fn other_readings(path: &str, matched: &PathMatch<'_>) -> Vec<String> {
    let mut readings: Vec<String> = separated(path).iter().map(|reading| walk(reading)).collect();
    // A route that spells out `/Docs/` is meant to differ from the routes that take `/docs`.
    let literal_length = matched.length().max(1);
    let cased_length = match matched {
        PathMatch::Regex { regex, .. } if !has_capital_letter(regex.as_str()) => 0,
        _ => literal_length,
    };
    add_readings(&mut readings, |reading| in_lower_case(reading, cased_length));
    add_readings(&mut readings, |reading| {
        let shorter = reading.strip_suffix('/')?;
        (shorter.len() >= literal_length).then(|| shorter.to_owned())
    });
    readings.sort_unstable();
    readings.dedup();
    readings.retain(|reading| reading != path);
    readings
}

/// Returns the path, without its first slash, that a server finds in `target` if it parses it as a relative URL and so
/// takes the segment after two slashes for a host. Returns `None` if the target does not begin with two slashes.
pub fn path_after_authority(target: &str) -> Option<&str> {
    const SLASHES: [char; 2] = ['/', '\\'];
    let path = target.split('?').next()?;
    let authority = path
        .strip_prefix('/')?
        .strip_prefix(SLASHES)?
        .trim_start_matches(SLASHES);
    Some(authority.find(SLASHES).map_or("", |end| &authority[end + 1..]))
}

/// Returns `text`, followed by what each combination of [`SEPARATIONS`] makes of it.
fn separated(text: &str) -> Vec<String> {
    let mut readings = vec![text.to_owned()];
    for separation in SEPARATIONS {
        add_readings(&mut readings, separation);
    }
    readings
}

fn add_readings(readings: &mut Vec<String>, read: impl Fn(&str) -> Option<String>) {
    let added: Vec<String> = readings.iter().filter_map(|reading| read(reading)).collect();
    readings.extend(added);
}

/// Decodes the escapes of reserved characters. `%`, `?` and `#` stay encoded, because a route cannot contain them literally.
fn decoded(text: &str) -> Option<String> {
    let mut pieces = text.split('%');
    let mut path = pieces.next()?.to_owned();
    for piece in pieces {
        match escaped_byte(piece.as_bytes()) {
            Some(byte) if byte.is_ascii() && !b"%?#".contains(&byte) => {
                path.push(byte.into());
                path.push_str(&piece[2..]);
            }
            _ => path.extend(["%", piece]),
        }
    }
    (path.len() < text.len()).then_some(path)
}

fn with_backslashes_as_slashes(text: &str) -> Option<String> {
    text.contains('\\').then(|| text.replace('\\', "/"))
}

fn without_parameters(text: &str) -> Option<String> {
    let names = text
        .split('/')
        .map(|segment| segment.split_once(';').map_or(segment, |(name, _)| name));
    text.contains(';').then(|| names.collect::<Vec<_>>().join("/"))
}

/// Converts the letters after the first `kept` bytes to lower case. The digits of escapes stay in upper case.
fn in_lower_case(path: &str, kept: usize) -> Option<String> {
    let mut digits_left = 0_u8;
    let mut lower = String::with_capacity(path.len());
    for (at, letter) in path.char_indices() {
        let is_kept = at < kept || digits_left > 0;
        lower.push(if is_kept {
            letter
        } else {
            letter.to_ascii_lowercase()
        });
        digits_left = if letter == '%' {
            2
        } else {
            digits_left.saturating_sub(1)
        };
    }
    (lower != path).then_some(lower)
}

/// Returns whether a regular expression has a capital letter other than in a class such as `\S`.
fn has_capital_letter(pattern: &str) -> bool {
    let mut pairs = pattern.as_bytes().array_windows();
    pairs.any(|[before, letter]| letter.is_ascii_uppercase() && *before != b'\\')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parent_segment_is_found_behind_every_separator() {
        for text in [
            "/a/..%2Fb",
            "/a%2F../b",
            "/a%2F..",
            r"/a/..\b",
            "/a/..;x/b",
            "/a/..%3B/b",
            "..%2Fb",
        ] {
            assert!(hides_parent_segment(text), "{text}");
        }
        for text in [
            "/a%2Fb",
            "/main..topic%2Fx",
            "/a/...%2Fb",
            "/a/..%252Fb",
            "/a;../b",
            "../b",
        ] {
            assert!(!hides_parent_segment(text), "{text}");
        }
    }

    #[test]
    fn a_path_has_the_readings_of_all_combinations() {
        for (path, length, expected) in [
            ("/a/b", 1, &[][..]),
            ("/a%2Fb", 1, &["/a/b"]),
            ("/%2F.%2Fa%3Ab%25", 1, &["/a:b%25"]),
            (r"/a;x\b", 1, &["/a", "/a/b", "/a;x/b"]),
            ("/A/", 1, &["/A", "/a", "/a/"]),
            ("/Docs/A", 6, &["/Docs/a"]),
            ("/docs/", 6, &[]),
            ("/", 0, &[]),
        ] {
            assert_eq!(
                other_readings(path, &PathMatch::Prefix { length }),
                expected,
                "{path}"
            );
        }
    }

    #[test]
    fn two_slashes_begin_an_authority() {
        for (target, expected) in [
            ("//x/a/b?q=/c", Some("a/b")),
            (r"/\/x\a", Some("a")),
            ("//x", Some("")),
            ("/x//a", None),
        ] {
            assert_eq!(path_after_authority(target), expected, "{target}");
        }
    }
}
