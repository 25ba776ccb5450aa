//! Removes what editors and shells add to a text: byte order marks and carriage returns. Line numbers are preserved.

use std::borrow::Cow;

pub(crate) const BOM: &str = "\u{feff}";
/// Ctrl-Z, which the Windows command `copy a+b c` appends to a file.
const END_OF_FILE: char = '\u{1a}';

/// Converts line ends to line feeds. It also removes the traces of joining files, which are a byte order mark at the start
/// of any line and a final Ctrl-Z.
pub fn with_line_feeds(text: &str) -> Cow<'_, str> {
    let text = without_bom(text).trim_end_matches(END_OF_FILE);
    if !text.contains('\r') && !text.contains("\n\u{feff}") {
        return Cow::Borrowed(text);
    }
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    Cow::Owned(text.split_inclusive('\n').map(without_bom).collect())
}

/// Strips a leading byte order mark from a value that another program has read from a file, as in `TOKEN=$(cat token.txt)`.
pub fn without_bom(text: &str) -> &str {
    text.trim_start_matches(BOM)
}

/// Strips a leading byte order mark from an HTTP body that is parsed as bytes. A proxied body is never decoded, because
/// its other bytes must pass unchanged whatever their encoding.
#[inline]
pub fn body_without_bom(body: &[u8]) -> &[u8] {
    body.strip_prefix(BOM.as_bytes()).unwrap_or(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_and_line_ends_make_no_difference() {
        for text in ["a\nb\n", "a\r\nb\r\n", "a\rb\r", "\u{feff}a\r\n\u{feff}b\n\u{1a}"] {
            assert_eq!(with_line_feeds(text), "a\nb\n", "{text:?}");
        }
    }
}
