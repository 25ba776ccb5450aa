//! Converts bytes to text. The encoding is UTF-8, or UTF-16 if a byte order mark says so; it is never guessed. Errors
//! never quote the text, which may be a secret.

use crate::lines::with_line_feeds;
use encoding_rs::{Encoding, UTF_8};
use std::{borrow::Cow, io};
use thiserror::Error;

const OTHER_ENCODING: &str =
    "a character is not in UTF-8, perhaps in Latin-1 or Windows-1252; save the text as UTF-8";
const NUL: &str = "a NUL byte: the text is binary, in UTF-32, or in UTF-16 from here on, as PowerShell's >> appends it; \
                   save it as UTF-8";

/// The position at which bytes cannot be decoded, and the remedy. The caller adds the name of the file.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("line {line}, column {column}: {reason}")]
pub struct NotText {
    pub line: usize,
    pub column: usize,
    pub reason: &'static str,
}

/// Decodes bytes, and drops their byte order mark. Line ends stay as they are.
///
/// # Errors
/// Returns the position of the first NUL or malformed character.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if is_malformed {
        return Err(NotText::after(
            &well_formed_start(encoding, bytes),
            OTHER_ENCODING,
        ));
    }
    match text.find('\0') {
        Some(at) => Err(NotText::after(&text[..at], NUL)),
        None => Ok(text),
    }
}

/// Decodes a text that consists of lines, and applies [`with_line_feeds`].
///
/// # Errors
/// As for [`decode`].
pub fn decode_lines(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    Ok(match decode(bytes)? {
        Cow::Borrowed(text) => with_line_feeds(text),
        Cow::Owned(text) => Cow::Owned(with_line_feeds(&text).into_owned()),
    })
}

/// Like [`decode`], but returns UTF-8 unchanged, with its byte order mark. This is for texts from which a stored hash or
/// a key is derived.
///
/// # Errors
/// As for [`decode`], unless the bytes are UTF-8.
pub fn decode_verbatim(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    str::from_utf8(bytes)
        .map(Cow::Borrowed)
        .or_else(|_| decode(bytes))
}

/// Returns the text before the first malformed character. A search for U+FFFD would not do, because real files contain it.
fn well_formed_start(encoding: &'static Encoding, bytes: &[u8]) -> String {
    let mut decoder = encoding.new_decoder_with_bom_removal();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::with_capacity(capacity.unwrap_or_default());
    let _stops_at_the_error = decoder.decode_to_string_without_replacement(bytes, &mut text, true);
    text
}

impl NotText {
    fn after(text: &str, reason: &'static str) -> Self {
        let text = with_line_feeds(text);
        let line_start = text.rfind('\n').map_or(0, |end| end + 1);
        NotText {
            line: text.matches('\n').count() + 1,
            column: text[line_start..].chars().count() + 1,
            reason,
        }
    }
}

impl From<NotText> for io::Error {
    fn from(error: NotText) -> Self {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{prop_assert_eq, proptest};

    /// The text in UTF-8 without and with a mark, and in UTF-16 in both byte orders.
    fn saved(text: &str) -> [Vec<u8>; 4] {
        let marked = format!("\u{feff}{text}");
        [
            text.into(),
            marked.clone().into(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ]
    }

    fn position(bytes: &[u8]) -> (usize, usize) {
        let error = decode(bytes).unwrap_err();
        assert!(error.reason.ends_with("as UTF-8"), "{error}");
        (error.line, error.column)
    }

    proptest! {
        #[test]
        fn a_text_is_the_same_in_every_supported_encoding(text in "[a#ö😀\u{fffd}\r\n]{0,12}") {
            for bytes in saved(&text) {
                prop_assert_eq!(decode(&bytes).unwrap(), text.as_str());
            }
        }

        #[test]
        fn a_malformed_character_is_found_where_it_is(
            lines in proptest::collection::vec("[a#ö😀\u{fffd}]{0,4}", 1..5),
            line_end in "\n|\r\n|\r",
        ) {
            let expected = (lines.len(), lines[lines.len() - 1].chars().count() + 1);
            let malformed: [&[u8]; 4] = [b"\xf6r", b"\xf6r", b"\0\xd8r\0", b"\xd8\0\0r"];
            for (start, end) in saved(&lines.join(&line_end)).iter().zip(malformed) {
                prop_assert_eq!(position(&[start, end].concat()), expected);
            }
        }
    }

    #[test]
    fn wide_encodings_are_not_taken_for_utf_8_or_utf_16() {
        assert_eq!(position(b"a = 1\n#\0\r\0\n\0b\0"), (2, 2), "appended UTF-16");
        assert_eq!(position(b"\xff\xfe\0\0a\0\0\0"), (1, 1), "UTF-32LE");
        assert_eq!(position(b"\0\0\xfe\xff\0\0\0a").0, 1, "UTF-32BE");
        assert_eq!(position(b"\xff\xfea\0b"), (1, 2), "half of a code unit");
    }

    #[test]
    fn a_verbatim_text_keeps_only_the_mark_of_utf_8() {
        let texts = saved("a\r\n").map(|bytes| decode_verbatim(&bytes).unwrap().into_owned());
        assert_eq!(texts, ["a\r\n", "\u{feff}a\r\n", "a\r\n", "a\r\n"]);
        assert!(decode_verbatim(b"\xf6").is_err());
    }
}
