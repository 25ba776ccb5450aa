//! Finds the line and column of paths by parsing the text again. This is only done if there is something to report.
//!
//! A value that comes from an alias or from `<<` has no line of its own, so the line of the alias is returned. JSON is
//! parsed as YAML here, so JSON that is not valid YAML gets no positions.

use super::{scalar, yaml};
use crate::{
    diagnostic::Diagnostic,
    path::{Path, PathSegment, Position},
};

/// Looks up the line and column for each diagnostic that does not have them yet.
pub(crate) fn add_positions(diagnostics: &mut [Diagnostic], text: &str) {
    let lost: Vec<_> = diagnostics
        .iter_mut()
        .filter(|diagnostic| diagnostic.position.is_none())
        .collect();
    if lost.is_empty() {
        return;
    }
    let paths: Vec<_> = lost.iter().map(|diagnostic| diagnostic.path.clone()).collect();
    for (diagnostic, position) in lost.into_iter().zip(locate(text, &paths)) {
        diagnostic.position = position;
        if diagnostic.text == "expected a string" && position.is_some_and(|at| is_boolean_word(text, at)) {
            diagnostic.text +=
                "; YAML reads words such as no and off as booleans, so write the value in quotes";
        }
    }
}

/// Whether the list element or the value of the key at this position is a boolean that does not look like one.
fn is_boolean_word(text: &str, at: Position) -> bool {
    let line = text.lines().nth(at.line.saturating_sub(1)).unwrap_or_default();
    let rest = line.chars().skip(at.column.saturating_sub(1));
    let member = String::from_iter(rest.take_while(|letter| !",]}#".contains(*letter)));
    let value = member.rsplit(": ").next().unwrap_or_default().trim();
    scalar::plain(value).is_boolean() && value.to_lowercase().parse::<bool>().is_err()
}

/// Returns the keys of the top-level mapping with their positions, in order and including duplicates.
pub fn top_level_keys(text: &str) -> Vec<(String, Position)> {
    let mut keys: Vec<(String, Position)> = Vec::new();
    let mut observe = |path: &Path, position: Position| {
        if let [PathSegment::Key(key)] = path.segments() {
            keys.push((key.clone(), position));
        }
    };
    if let Ok(text) = troop_text::decode_lines(text.as_bytes()) {
        let _read_as_far_as_it_goes = yaml::read(&text, false, &mut observe);
    }
    keys
}

/// Returns the position of each path in `wanted`, or of its longest prefix that exists in the text.
fn locate(text: &str, wanted: &[Path]) -> Vec<Option<Position>> {
    let mut found: Vec<Option<(usize, Position)>> = vec![None; wanted.len()];
    let mut observe = |path: &Path, position: Position| {
        for (wanted, found) in wanted.iter().zip(&mut found) {
            let deeper = found.is_none_or(|(depth, _)| depth < path.depth());
            if deeper && wanted.segments().starts_with(path.segments()) {
                *found = Some((path.depth(), position));
            }
        }
    };
    // Positions found before a syntax error are still correct.
    if let Ok(text) = troop_text::decode_lines(text.as_bytes()) {
        let _read_as_far_as_it_goes = yaml::read(&text, false, &mut observe);
    }
    found
        .into_iter()
        .map(|found| found.map(|(_, position)| position))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, path: Path, wanted: Option<(usize, usize)>) {
        let found = locate(text, std::slice::from_ref(&path))[0].map(|at| (at.line, at.column));
        assert_eq!(found, wanted, "{path}");
    }

    #[test]
    fn a_path_is_found_as_deep_as_the_text_goes() {
        let text = "services:\n- name: a\n- name: b\n  port: x\n";
        let second = Path::root().key("services").index(1);
        check(text, second.key("port"), Some((4, 3)));
        check(text, second.key("host"), Some((3, 3)));
        check(text, Path::root().key("routes"), None);
    }

    #[test]
    fn a_text_that_yaml_1_2_forbids_has_lines_too() {
        check(
            "a: 'x'#\nb:\n  c: 1\n",
            Path::root().key("b").key("c"),
            Some((3, 3)),
        );
    }

    #[test]
    fn json_has_lines_too() {
        let text = "{\n  \"a\": [\n    {\"b\": 1}\n  ]\n}";
        check(text, Path::root().key("a").index(0).key("b"), Some((3, 6)));
    }
}
