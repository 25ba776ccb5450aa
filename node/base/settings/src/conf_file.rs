//! `troop.conf`: one `key = value` per line, as in Kong's file. Which names exist is checked elsewhere.
//!
//! A `#` starts a comment, also behind a value, unless a backslash stands before it; `\#` is a plain `#`.
//! Kong also drops the character before an unescaped `#`; that is not copied.

use crate::error::{SettingError, SettingOrigin};

#[derive(Debug, Clone, Copy)]
pub struct ConfFile<'a> {
    /// As given by the user; for messages.
    pub path: &'a str,
    /// As [`troop_text::read`] returns it.
    pub text: &'a str,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Assignment {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(crate) origin: SettingOrigin,
}

/// How `troop settings` ends the line of a setting that is unset. Its output can be pasted into the file.
const AS_PRINTED: &str = "# default";

/// The assignments in order. Other lines are reported in `errors`.
pub(crate) fn parse(file: ConfFile<'_>, errors: &mut Vec<SettingError>) -> Vec<Assignment> {
    let mut lines = Vec::new();
    for (index, text) in file.text.lines().enumerate() {
        let origin = SettingOrigin::File {
            path: file.path.to_owned(),
            line: index + 1,
        };
        let is_default = text.trim_end().ends_with(AS_PRINTED);
        let text = without_comment(text);
        let text = text.trim();
        if text.is_empty() {
            continue;
        }
        match text
            .split_once('=')
            .map(|(name, value)| (name.trim(), value.trim()))
        {
            Some((name, value)) if !name.is_empty() && !name.contains(char::is_whitespace) => {
                lines.push(Assignment {
                    name: name.to_owned(),
                    value: if value.is_empty() && is_default {
                        "NONE"
                    } else {
                        value
                    }
                    .to_owned(),
                    origin,
                });
            }
            _ => errors.push(SettingError::NotAnAssignment { origin }),
        }
    }
    lines
}

fn without_comment(line: &str) -> String {
    let mut kept = String::with_capacity(line.len());
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\\' if chars.peek() == Some(&'#') => kept.extend(chars.next()),
            '#' => break,
            _ => kept.push(c),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: &[(&str, &str, usize)], wrong_lines: usize) {
        let mut errors = Vec::new();
        let lines = parse(
            ConfFile {
                path: "troop.conf",
                text,
            },
            &mut errors,
        );
        let found: Vec<_> = lines
            .iter()
            .map(|line| match &line.origin {
                SettingOrigin::File { line: number, .. } => {
                    (line.name.as_str(), line.value.as_str(), *number)
                }
                origin => panic!("{origin}"),
            })
            .collect();
        assert_eq!(found, expected);
        assert_eq!(errors.len(), wrong_lines, "{errors:?}");
    }

    #[test]
    fn lines_are_assignments_blanks_or_comments() {
        check("# all\n\n  a = 1  \nb=2\r\n", &[("a", "1", 3), ("b", "2", 4)], 0);
    }

    #[test]
    fn a_comment_may_follow_a_value_and_a_backslash_escapes_the_hash() {
        check(
            "a = x # why\nb = x\\#y # why\nc = x#y",
            &[("a", "x", 1), ("b", "x#y", 2), ("c", "x", 3)],
            0,
        );
    }

    #[test]
    fn a_value_may_hold_equals_signs_and_backslashes() {
        check(
            "a = so_keepalive=on\nb = c:\\d",
            &[("a", "so_keepalive=on", 1), ("b", "c:\\d", 2)],
            0,
        );
    }

    #[test]
    fn a_value_may_be_empty() {
        check("a =\nb = # nothing", &[("a", "", 1), ("b", "", 2)], 0);
    }

    #[test]
    fn lines_of_another_form_are_reported_and_the_rest_is_read() {
        check("proxy_listen\n= 5\na b = 1\nc = 1", &[("c", "1", 4)], 3);
    }
}
