//! Escapes characters with which a text could forge log lines, control a terminal, or reorder or hide what is
//! displayed. Letters of all writing systems are left unchanged.
//!
//! The escapes are those of JSON (`\n`, `\u001b`), and backslashes are not escaped. So escaped JSON keeps its value,
//! and escaping twice changes nothing.

use std::borrow::Cow;
use std::fmt::Write;

/// Escapes all unsafe characters, including line breaks, so that the text prints on one line.
pub fn escaped(text: &str) -> Cow<'_, str> {
    escaped_if(text, needs_escape)
}

/// Like [`escaped`], but keeps line feeds and tabs. It is meant for a multi-line text whose untrusted parts are already
/// escaped.
pub fn escaped_lines(text: &str) -> Cow<'_, str> {
    escaped_if(text, |letter| {
        !matches!(letter, '\n' | '\t') && needs_escape(letter)
    })
}

/// Returns whether a character is unsafe to print. The joiners U+200C and U+200D are allowed, because Persian, Indic
/// scripts and emoji need them.
fn needs_escape(letter: char) -> bool {
    matches!(letter,
        // The C0 control characters, DEL and the C1 control characters.
        '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}'
        // The Unicode line and paragraph separators.
        | '\u{2028}' | '\u{2029}'
        // The bidirectional marks, embeddings, overrides and isolates.
        | '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        // Zero-width spaces and interlinear annotation characters.
        | '\u{200b}' | '\u{2060}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}'
        // Noncharacters that YAML does not allow.
        | '\u{fffe}' | '\u{ffff}'
    )
}

fn escaped_if(text: &str, needs_escape: impl Fn(char) -> bool) -> Cow<'_, str> {
    // Without an early exit, the compiler checks many bytes at once.
    let is_printable_ascii = text
        .bytes()
        .fold(true, |so_far, byte| so_far & (b' '..=b'~').contains(&byte));
    if is_printable_ascii || !text.contains(&needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            _ if !needs_escape(letter) => out.push(letter),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            _ => {
                let _infallible = write!(out, "\\u{:04x}", u32::from(letter));
            }
        }
    }
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_ends_controls_and_direction_overrides_are_escaped() {
        let text = "a\r\n\t\u{1b}[8m\u{7f}\u{9b}\u{85}\u{2028}\u{202e}\u{2066}\u{200b}";
        let expected = r"a\r\n\t\u001b[8m\u007f\u009b\u0085\u2028\u202e\u2066\u200b";
        assert_eq!(escaped(text), expected);
        assert_eq!(escaped(expected), expected);
        assert_eq!(escaped_lines("a\r\n\tb\u{1b}"), "a\\r\n\tb\\u001b");
    }

    #[test]
    fn names_in_any_script_stay_readable() {
        for name in [
            "Zoë",
            "ノード",
            "שלום",
            "می\u{200c}خواهم",
            "👩\u{200d}💻",
            r#"a\b "c""#,
        ] {
            assert_eq!(escaped(name), name);
        }
    }

    #[test]
    fn every_escape_has_the_four_digits_that_json_allows() {
        assert!(!('\u{10000}'..=char::MAX).any(needs_escape));
    }
}
