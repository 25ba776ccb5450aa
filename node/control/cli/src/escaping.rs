//! Standard output and standard error of every command pass through [`Escaping`], so no text of a user, a file or
//! a server reaches the terminal with control characters in it.
//!
//! Each `writeln!` is exactly one line, whatever its arguments contain. A text of several lines is written with
//! `write_all`, and its parts are escaped before; `print` and `cell` in `columns.rs` do that.

use std::fmt;
use std::io::{self, Write};

use troop_stdx::{escaped, escaped_lines};

pub(crate) struct Escaping<'a> {
    inner: &'a mut dyn Write,
    /// The first bytes of a character whose others come with the next write.
    incomplete: Vec<u8>,
}

impl<'a> Escaping<'a> {
    pub(crate) fn new(inner: &'a mut dyn Write) -> Self {
        Escaping {
            inner,
            incomplete: Vec::new(),
        }
    }

    /// For bytes that a program needs exactly as they are. A terminal gets them escaped all the same.
    pub(crate) fn exact_unless(&mut self, is_terminal: bool) -> &mut dyn Write {
        if is_terminal { self } else { &mut *self.inner }
    }
}

impl Write for Escaping<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut all = std::mem::take(&mut self.incomplete);
        all.extend_from_slice(bytes);
        let last = all.utf8_chunks().last().map_or(&[][..], |chunk| chunk.invalid());
        let is_incomplete = str::from_utf8(last).is_err_and(|error| error.error_len().is_none());
        let complete = all.len() - if is_incomplete { last.len() } else { 0 };
        self.incomplete = all.split_off(complete);
        let text = String::from_utf8_lossy(&all);
        self.inner.write_all(escaped_lines(&text).as_bytes())?;
        Ok(bytes.len())
    }

    fn write_fmt(&mut self, arguments: fmt::Arguments<'_>) -> io::Result<()> {
        let text = arguments.to_string();
        let line = text.strip_suffix('\n').unwrap_or(&text);
        let end = &text[line.len()..];
        self.write_all(format!("{}{end}", escaped(line)).as_bytes())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> String {
        let mut bytes = Vec::new();
        write(&mut Escaping::new(&mut bytes)).unwrap();
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn a_formatted_line_is_one_line() {
        let name = "a\nb\u{1b}\n";
        assert_eq!(written(|out| writeln!(out, "is {name}")), "is a\\nb\\u001b\\n\n");
    }

    #[test]
    fn a_character_is_escaped_also_if_it_arrives_byte_by_byte() {
        let mut bytes = "é\n\u{9b}ノ\u{202e}".bytes().chain([0x9b, b'!']);
        let text = written(|out| bytes.try_for_each(|byte| out.write_all(&[byte])));
        assert_eq!(text, "é\n\\u009bノ\\u202e\u{fffd}!");
    }
}
