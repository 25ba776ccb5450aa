//! Parses YAML with anchors, aliases and merge keys (`<<`). Values that are nested too deeply or expand to too much
//! data are rejected.
//!
//! Explicit keys override merged keys regardless of their order, and do not count as duplicates. Kong: only the first
//! document of a text is used. A second document causes a warning. The choice of the parser is explained in
//! `docs/internals/decisions/0037-one-yaml-parser.md`.

use super::{
    input::KongInput,
    packing::Packer,
    reading::{ReadError, Reading, warn_twice},
    scalar,
};
use crate::{
    diagnostic::Diagnostic,
    limits::{DEPTH_MAX, NODE_BYTES, UNFOLDED_MAX_BYTES},
    path::{Path, PathSegment, Position},
};
use granit_parser::{ErrorKind, Event, Marker, Parser, ScanError};
use serde_json::{Map, Value};
use std::collections::{HashMap, HashSet};

/// YAML's merge key, which includes the members of other mappings.
const MERGE: &str = "<<";

/// A callback that receives the path and position of each parsed value.
pub(super) type Observe<'o> = &'o mut dyn FnMut(&Path, Position);

/// The parser numbers anchors from 1, and gives this number to a value without an anchor.
const NO_ANCHOR: usize = 0;

/// Parses the first document of a text, with the types that Kong gives to unquoted scalars.
pub(super) fn read(text: &str, packs: bool, observe: Observe<'_>) -> Result<Reading, ReadError> {
    read_with(text, scalar::plain, packs, observe)
}

/// Parses the first document of a text. `plain` converts its unquoted scalars.
pub(super) fn read_with(
    text: &str,
    plain: fn(&str) -> Value,
    packs: bool,
    observe: Observe<'_>,
) -> Result<Reading, ReadError> {
    let mut reader = Reader {
        text,
        parser: Parser::new(KongInput::new(text)),
        position: Position { line: 1, column: 1 },
        plain,
        packer: Packer::new(packs),
        anchors: HashMap::new(),
        path: Path::root(),
        is_anchored: false,
        anchored_bytes: 0,
        unfolded_bytes: 0,
        warnings: Vec::new(),
        second_document: None,
        observe,
    };
    let value = reader.stream()?;
    Ok(Reading {
        value,
        lists: reader.packer.lists,
        warnings: reader.warnings,
        second_document: reader.second_document,
    })
}

struct Reader<'t, 'o> {
    text: &'t str,
    parser: Parser<'t, KongInput<'t>>,
    /// The position of the latest event.
    position: Position,
    plain: fn(&str) -> Value,
    packer: Packer,
    anchors: HashMap<usize, Value>,
    path: Path,
    /// Whether the value being parsed is inside an anchored value.
    is_anchored: bool,
    anchored_bytes: usize,
    unfolded_bytes: usize,
    warnings: Vec<Diagnostic>,
    second_document: Option<Position>,
    observe: Observe<'o>,
}

impl<'t> Reader<'t, '_> {
    fn next(&mut self) -> Result<(Event<'t>, Position), ReadError> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => {
                self.position = position_of(&span.tag_start().unwrap_or(span.start));
                Ok((event, self.position))
            }
            Some(Err(error)) => Err(self.explain(&error)),
            None => Ok((Event::stream_end(), self.position)),
        }
    }

    /// Converts an error of the parser, and adds the causes that are hard to see.
    fn explain(&self, error: &ScanError) -> ReadError {
        let mut position = position_of(error.marker());
        let mut reason = error.info();
        match error.kind() {
            ErrorKind::RecursionLimitExceeded => return ReadError::TooDeep { position },
            // The parser names the value before the tab.
            ErrorKind::TabInPlainScalar => position = next_tab(self.text, position.line).unwrap_or(position),
            // An unclosed quote is noticed only behind the next quote.
            ErrorKind::InvalidTrailingSingleQuotedScalar | ErrorKind::InvalidTrailingDoubleQuotedScalar
                if self.position.line < position.line =>
            {
                reason += &format!("; a quote near line {} may be open", self.position.line);
            }
            _ => {}
        }
        if let Some(line) = no_break_space(self.text).filter(|line| *line <= position.line) {
            reason += &format!("; line {line} has a no-break space (U+00A0) instead of a space");
        }
        ReadError::Syntax { position, reason }
    }

    fn stream(&mut self) -> Result<Value, ReadError> {
        loop {
            match self.next()? {
                (Event::StreamEnd { .. }, _) => return Ok(Value::Null),
                (Event::DocumentStart { .. }, _) => break,
                _ => {}
            }
        }
        let first = self.next()?;
        let value = self.node(first)?;
        self.next()?; // skip the end of the document
        while let (Event::DocumentStart { .. }, position) = self.next()? {
            // A trailing `---` with nothing after it is not a second document.
            if matches!(self.next(), Ok((Event::Scalar { style, .. }, _)) if style.is_omitted()) {
                self.next()?; // skip the end of the empty document
                continue;
            }
            self.second_document = Some(position);
            self.warnings.push(Diagnostic {
                path: Path::root(),
                position: Some(position),
                text: troop_schema::Code::SecondDocument.explain("only the first YAML document is used"),
            });
            break;
        }
        Ok(value)
    }

    fn node(&mut self, (event, position): (Event<'t>, Position)) -> Result<Value, ReadError> {
        if self.path.depth() > DEPTH_MAX {
            return Err(ReadError::TooDeep { position });
        }
        let is_within = self.is_anchored;
        let anchor = event.anchor_id().unwrap_or(NO_ANCHOR);
        self.is_anchored |= anchor != NO_ANCHOR;
        let value = match event {
            Event::Alias { anchor_id, .. } => self.alias(anchor_id, position)?,
            Event::Scalar {
                value, style, tag, ..
            } => {
                let word = if style.is_omitted() { "" } else { &*value };
                match tag.and_then(|tag| scalar::tagged(tag.core_suffix()?, word)) {
                    Some(tagged) => tagged.map_err(|reason| syntax(position, &reason))?,
                    None if style.is_plain() => (self.plain)(word),
                    None => Value::from(value),
                }
            }
            Event::SequenceStart { .. } => self.sequence()?,
            Event::MappingStart { .. } => self.mapping()?,
            _ => return Err(syntax(position, "a value is missing")),
        };
        self.is_anchored = is_within;
        if anchor != NO_ANCHOR {
            // A nested anchor counts towards the limit, because its value is copied again as part of the enclosing
            // anchor.
            if is_within {
                self.anchored_bytes += weight_bytes(&value);
            }
            if self.anchored_bytes > UNFOLDED_MAX_BYTES {
                return Err(ReadError::TooMuch { position });
            }
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    /// Returns a copy of the anchored value that an alias refers to. An anchor is registered only when its value is
    /// complete, so a value that contains itself is rejected.
    fn alias(&mut self, anchor: usize, position: Position) -> Result<Value, ReadError> {
        // The parser has checked that the anchor exists.
        let Some(value) = self.anchors.get(&anchor) else {
            return Err(syntax(position, "an alias inside the value that it refers to"));
        };
        if self.path.depth() + depth(value) > DEPTH_MAX {
            return Err(ReadError::TooDeep { position });
        }
        self.unfolded_bytes += weight_bytes(value);
        if self.unfolded_bytes > UNFOLDED_MAX_BYTES {
            return Err(ReadError::TooMuch { position });
        }
        Ok(value.clone())
    }

    fn sequence(&mut self) -> Result<Value, ReadError> {
        let (mut list, mut count, held) = (Vec::new(), 0, self.packer.held());
        // Anchored and merged lists are not converted to JSON text, because aliases and merges need their elements.
        let is_merged = matches!(self.path.segments(), [PathSegment::Key(key)] if key == MERGE);
        let stays_whole = self.is_anchored || is_merged;
        loop {
            let next_event = self.next()?;
            if matches!(next_event.0, Event::SequenceEnd { .. }) {
                return Ok(Value::Array(list));
            }
            let element = self.at(PathSegment::Index(count), next_event.1, |reader| {
                reader.node(next_event)
            })?;
            self.packer.count_entry()?;
            if stays_whole {
                list.push(element);
            } else {
                list.extend(self.packer.pack(&self.path, element, held));
            }
            count += 1;
        }
    }

    fn mapping(&mut self) -> Result<Value, ReadError> {
        self.packer.begin_object()?;
        let mut map = Map::new();
        let mut merged = HashSet::new();
        loop {
            let (event, position) = self.next()?;
            if matches!(event, Event::MappingEnd { .. }) {
                return Ok(unquoted_reference(&map).unwrap_or(Value::Object(map)));
            }
            self.packer.count_member(map.len())?;
            let (key, merges) = self.key(event, position)?;
            let value = self.at(PathSegment::Key(key.clone()), position, |reader| {
                reader.packer.begin_member(&reader.path);
                let next_event = reader.next()?;
                reader.node(next_event)
            })?;
            if merges {
                merge_members(&mut map, &mut merged, value, position)?;
                continue;
            }
            if let Some(first) = map.get(&key)
                && !merged.remove(&key)
            {
                warn_twice(
                    &mut self.warnings,
                    &self.path.key(&key),
                    Some(position),
                    (first, &value),
                );
            }
            map.insert(key, value);
        }
    }

    /// Reads a mapping key, and also returns whether it is the merge key. Keys are always strings, so `on:` is the key
    /// `on`.
    fn key(&mut self, event: Event<'t>, position: Position) -> Result<(String, bool), ReadError> {
        match event {
            Event::Scalar {
                value,
                style,
                anchor_id,
                ..
            } => {
                let word = if style.is_omitted() {
                    String::new()
                } else {
                    value.into_owned()
                };
                if anchor_id != NO_ANCHOR {
                    self.anchors.insert(anchor_id, Value::from(&*word));
                }
                let merges = style.is_plain() && word == MERGE;
                Ok((word, merges))
            }
            Event::Alias { anchor_id, .. } => match self.alias(anchor_id, position)? {
                Value::String(key) => Ok((key, false)),
                _ => Err(syntax(position, "a key must be a scalar")),
            },
            _ => Err(syntax(position, "a key must be a scalar")),
        }
    }

    fn at<R>(
        &mut self,
        segment: PathSegment,
        position: Position,
        read: impl FnOnce(&mut Self) -> Result<R, ReadError>,
    ) -> Result<R, ReadError> {
        self.path.enter(segment);
        (self.observe)(&self.path, position);
        let result = read(self);
        self.path.leave();
        result
    }
}

/// The parser counts lines from 1, and columns from 0.
fn position_of(marker: &Marker) -> Position {
    Position {
        line: marker.line(),
        column: marker.col() + 1,
    }
}

/// Returns the position of the first tab that indents something below the line `after`.
fn next_tab(text: &str, after: usize) -> Option<Position> {
    text.lines().zip(1..).skip(after).find_map(|(content, line)| {
        let rest = content.trim_start_matches(' ');
        let column = content.len() - rest.len() + 1;
        let is_blank = matches!(rest.trim_start().chars().next(), None | Some('#'));
        (rest.starts_with('\t') && !is_blank).then_some(Position { line, column })
    })
}

/// Returns the number of the first line that has a no-break space where YAML needs a normal space. Text copied from web
/// pages often has them.
fn no_break_space(text: &str) -> Option<usize> {
    let has_one = |line: &str| {
        let line = line.trim_start_matches([' ', '-']);
        !line.starts_with('#') && (line.starts_with('\u{a0}') || line.contains(":\u{a0}"))
    };
    text.lines().position(has_one).map(|at| at + 1)
}

/// Applies a merge key: adds the members of one or several mappings that `map` does not have yet.
fn merge_members(
    map: &mut Map<String, Value>,
    merged: &mut HashSet<String>,
    source: Value,
    position: Position,
) -> Result<(), ReadError> {
    let sources = match source {
        Value::Array(list) => list,
        one => vec![one],
    };
    for source in sources {
        let Value::Object(members) = source else {
            return Err(syntax(position, "only mappings can be merged"));
        };
        for (key, value) in members {
            if !map.contains_key(&key) {
                merged.insert(key.clone());
                map.insert(key, value);
            }
        }
    }
    Ok(())
}

/// Recognizes a vault reference without quotes, such as `{vault://env/name}`, which YAML parses as a mapping, and
/// returns it as a string.
fn unquoted_reference(map: &Map<String, Value>) -> Option<Value> {
    let (key, value) = map.iter().next().filter(|_| map.len() == 1)?;
    let is_reference = key.starts_with("vault://") && value.is_null();
    is_reference.then(|| format!("{{{key}}}").into())
}

fn weight_bytes(value: &Value) -> usize {
    NODE_BYTES
        + match value {
            Value::String(text) => text.len(),
            Value::Array(list) => list.iter().map(weight_bytes).sum(),
            Value::Object(map) => map
                .iter()
                .map(|(key, value)| key.len() + weight_bytes(value))
                .sum(),
            Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        }
}

/// Returns how many levels of nesting the value has. A scalar has 0.
fn depth(value: &Value) -> usize {
    let below = match value {
        Value::Array(list) => list.iter().map(depth).max(),
        Value::Object(map) => map.values().map(depth).max(),
        _ => None,
    };
    below.map_or(0, |levels| levels + 1)
}

fn syntax(position: Position, reason: &str) -> ReadError {
    ReadError::Syntax {
        position,
        reason: reason.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn reading(text: &str) -> Result<Reading, ReadError> {
        read(text, false, &mut |_, _| {})
    }

    #[track_caller]
    fn check(text: &str, wanted: Value) {
        let reading = reading(text).unwrap();
        assert_eq!((reading.value, reading.warnings), (wanted, vec![]), "{text}");
    }

    #[track_caller]
    fn check_refused(text: &str, wanted: &str) {
        assert_eq!(reading(text).unwrap_err().to_string(), wanted, "{text}");
    }

    #[test]
    fn quoted_tagged_and_block_scalars_are_strings() {
        check(
            "a: '5'\nb: \"yes\"\nc: !!str 5\n",
            json!({"a": "5", "b": "yes", "c": "5"}),
        );
        check(
            "a: |\n  x\n  y\nb: >-\n  x\n  y\n",
            json!({"a": "x\ny\n", "b": "x y"}),
        );
    }

    /// The expected values are those that PyYAML returns with libyaml 0.2.5.
    #[test]
    fn what_libyaml_reads_is_read() {
        check("a:\n  b: [\n    1\n  ]\n", json!({"a": {"b": [1]}}));
        check("a: {\nb: 1\n}\n", json!({"a": {"b": 1}}));
        check("a:\n  b: \"x\n  y\"\n", json!({"a": {"b": "x y"}}));
        check("a:\tx\n", json!({"a": "x"}));
        check("a: [\"/a\"]# comment\n", json!({"a": ["/a"]}));
        check("a: |# comment\n  x\n", json!({"a": "x\n"}));
        check(
            "a: [-, _]\nb: {c: -}\n",
            json!({"a": ["-", "_"], "b": {"c": "-"}}),
        );
        check(
            "a:\n  b: {\n\t\"c\": [\n\t\t1\n\t]\n  }\n",
            json!({"a": {"b": {"c": [1]}}}),
        );
        check("a: &a b\n*a: 1\n", json!({"a": "b", "b": 1}));
        check(
            "a:\n|\n  x\nb: # c\n\n>-\n y\n z\n",
            json!({"a": "x\n", "b": "y z"}),
        );
        check(
            "a:\n  b:\n  |\n    | x |\n  c:\n  -\n  |-\n    > y\n",
            json!({"a": {"b": "| x |\n", "c": ["> y"]}}),
        );
        check(
            "a: | # b:\n\n  |\n  >\nc: \"x\\\n|\"\n",
            json!({"a": "\n|\n>\n", "c": "x|"}),
        );
        check("a: [!tag, b]\n", json!({"a": [null, "b"]}));
        check(
            "a: 'x'#\nb: &b {c: !!str 1}\nd: {<<: *b}\ne: &b on\nf: *b\ng: {vault://env/x}\n",
            json!({"a": "x", "b": {"c": "1"}, "d": {"c": "1"}, "e": true, "f": true, "g": "{vault://env/x}"}),
        );
    }

    #[test]
    fn a_tab_indents_nothing_outside_brackets() {
        for start in ["z: [1]", "z: '['", "z: x[", "z: 1 # [", "z: |\n  ["] {
            let refused = reading(&format!("{start}\na:\n\tb: 1\n")).unwrap_err();
            assert!(refused.to_string().contains("tab"), "{start}: {refused}");
        }
    }

    proptest::proptest! {
        #[test]
        fn the_forms_of_libyaml_change_no_string(inner in r"(\*a:|\*a: |-\]|-,|\[|\]|\{|x#|\t|é|\||>){0,8}") {
            for first in ["|", ">"] {
                let text = format!("{first}{inner}x");
                check(&format!("a:\n|-\n  {text}\n  {text}\n"), json!({"a": format!("{text}\n{text}")}));
                check(&format!("a: 'x\n  {text}'\n"), json!({"a": format!("x {text}")}));
            }
            let word = format!("x{inner}x");
            check(&format!("a: ['{word}', \"{word}\"]\n"), json!({"a": [word, word]}));
            check(&format!("a: |-\n  {word}\n  \t{word}\n"), json!({"a": format!("{word}\n\t{word}")}));
            if !word.contains(": ") && !word.contains(":\t") {
                check(&format!("a: {word}\n{word}: 1\n"), json!({"a": word, &word: 1}));
            }
        }

        #[test]
        fn any_text_is_read_or_refused_at_one_of_its_lines(
            text in r#"(a|é|: |:| |\n|\n  |\t|- |-|\[|\]|\{|\}|,|"|'|#|\||>|&a |\*a|!t|\? |\\|---\n|%){0,16}"#
        ) {
            if let Err(ReadError::Syntax { position, .. }) = reading(&text) {
                proptest::prop_assert!((1..=text.lines().count() + 1).contains(&position.line));
            }
        }
    }

    #[test]
    fn what_only_yaml_1_2_allows_is_read() {
        check("a: 1\n\t# comment\n\t\n", json!({"a": 1}));
        check("a: &x.y 1\nb: *x.y\n", json!({"a": 1, "b": 1}));
        check("a: {b:}\n", json!({"a": {"b": null}}));
    }

    #[test]
    fn the_last_line_needs_no_end() {
        check("a: x\nb: |\n  y", json!({"a": "x", "b": "y\n"}));
        check("a: 'x'#\nb: |\n  y", json!({"a": "x", "b": "y\n"}));
        assert!(reading("a: 'x'#\nb: \"\\").is_err());
    }

    #[test]
    fn an_error_behind_a_form_of_libyaml_has_its_own_line() {
        for rest in ["b: c: d", "b: *none", "b: &b [*b]", "b: [c"] {
            let refused = reading(&format!("a: 'x'#\nz: 1\n{rest}\n"))
                .unwrap_err()
                .to_string();
            assert!(refused.starts_with("line 3, "), "{rest}: {refused}");
        }
    }

    #[test]
    fn errors_name_causes_that_are_hard_to_see() {
        for (text, cause) in [
            (
                "a:\n  b: 1\n\t\n\tc: 2\n",
                "line 4, column 1: while scanning a plain scalar, found a tab",
            ),
            ("a: 1\nb:\u{a0}2\nc: 3\n", "line 2 has a no-break space"),
            ("a:\n  b: \"x\n  c: 1\n  d: \"y\"\n", "a quote near line"),
        ] {
            let refused = reading(text).unwrap_err().to_string();
            assert!(refused.contains(cause), "{refused}");
        }
    }

    #[test]
    fn limits_hold_behind_a_form_of_libyaml() {
        let deep = format!("a: 'x'#\nb: {}", "[".repeat(100_000));
        assert!(matches!(reading(&deep), Err(ReadError::TooDeep { .. })));
        let mut text = format!("a: 'x'#\nb: &b {}\n", "x".repeat(1 << 20));
        text += &format!("c: [{}]\n", "*b, ".repeat(40));
        assert!(matches!(reading(&text), Err(ReadError::TooMuch { .. })));
    }

    #[test]
    fn keys_are_never_converted() {
        check("on: 1\n5: 2\n~: 3\n", json!({"on": 1, "5": 2, "~": 3}));
    }

    #[test]
    fn aliases_are_replaced_by_their_anchors_value() {
        check("a: &x [1, 2]\nb: *x\n", json!({"a": [1, 2], "b": [1, 2]}));
    }

    #[test]
    fn a_vault_reference_needs_no_quotes() {
        check(
            "a: {vault://env/key-1}\nb: [{vault://env/c/d}]\nc: {vault: null}\n",
            json!({"a": "{vault://env/key-1}", "b": ["{vault://env/c/d}"], "c": {"vault": null}}),
        );
    }

    #[test]
    fn explicit_keys_override_merged_ones() {
        let wanted = json!({"base": {"port": 1, "host": "a"}, "s": {"port": 2, "host": "a"}});
        check(
            "base: &b {port: 1, host: a}\ns:\n  <<: *b\n  port: 2\n",
            wanted.clone(),
        );
        check("base: &b {port: 1, host: a}\ns:\n  port: 2\n  <<: *b\n", wanted);
        check(
            "x: &x {a: 1}\ny: &y {a: 2, b: 2}\nz: {<<: [*x, *y]}\n",
            json!({"x": {"a": 1}, "y": {"a": 2, "b": 2}, "z": {"a": 1, "b": 2}}),
        );
    }

    #[test]
    fn syntax_errors_name_the_position() {
        check_refused(
            "a: [1\nb: 2\n",
            "line 2, column 2: illegal placement of ':' indicator",
        );
        check_refused(
            "a: *b\n",
            "line 1, column 4: while parsing node, found unknown anchor",
        );
        check_refused(
            "a: &a [*a]\n",
            "line 1, column 8: an alias inside the value that it refers to",
        );
        check_refused("a:\n  <<: 5\n", "line 2, column 3: only mappings can be merged");
        check_refused("? [a]\n: b\n", "line 1, column 3: a key must be a scalar");
        check_refused("a: !!int x\n", "line 1, column 4: the value is not a valid int");
    }

    #[test]
    fn alias_expansion_is_limited() {
        let mut text = String::from("a0: &a0 [ha, ha, ha, ha, ha, ha, ha, ha, ha, ha]\n");
        for level in 1..12 {
            let below = format!("*a{}", level - 1);
            text += &format!("a{level}: &a{level} [{}]\n", [below.as_str(); 10].join(", "));
        }
        assert!(matches!(reading(&text), Err(ReadError::TooMuch { .. })));
    }

    #[test]
    fn an_alias_counts_with_the_depth_of_its_value() {
        let nested =
            |levels: usize, inner: &str| format!("{}{inner}{}", "[".repeat(levels), "]".repeat(levels));
        let text = |levels| format!("a: &a {}\nb: {}\n", nested(40, "1"), nested(levels, "*a"));
        assert!(reading(&text(DEPTH_MAX - 41)).is_ok());
        assert!(matches!(
            reading(&text(DEPTH_MAX - 40)),
            Err(ReadError::TooDeep { .. })
        ));
    }

    #[test]
    fn anchors_within_anchors_are_limited() {
        let depth = DEPTH_MAX - 4;
        let begin: Vec<String> = (0..depth).map(|level| format!("&a{level} [")).collect();
        let (begin, end) = (begin.concat(), "]".repeat(depth));
        let text = format!("a: {begin}{}1{end}\n", "1, ".repeat(10_000));
        assert!(matches!(reading(&text), Err(ReadError::TooMuch { .. })));
    }

    /// This imitates a large file in which many entities have anchors.
    #[test]
    fn anchors_side_by_side_are_not_limited() {
        let mut text = format!(
            "a0: &a0 [{}1]\n",
            "1, ".repeat(UNFOLDED_MAX_BYTES / NODE_BYTES / 32 - 2)
        );
        for level in 1..32 {
            text += &format!("a{level}: &a{level} [*a{}]\n", level - 1);
        }
        assert!(reading(&text).is_ok());
    }

    #[test]
    fn a_second_document_is_a_warning() {
        for text in ["a: 1\n---\nb: 2\n", "a: 1\n---\n---\nb: 2\n"] {
            let reading = reading(text).unwrap();
            assert_eq!(reading.value, json!({"a": 1}));
            assert_eq!(reading.warnings.len(), 1, "{text}");
        }
        check("---\na: 1\n---\n", json!({"a": 1}));
    }

    #[test]
    fn every_value_is_reported_with_its_position() {
        let mut seen = Vec::new();
        read("a:\n- x\n-  b: 1\n", false, &mut |path, at| {
            seen.push(format!("{path} {}:{}", at.line, at.column))
        })
        .unwrap();
        assert_eq!(seen, ["a 1:1", "a[0] 2:3", "a[1] 3:4", "a[1].b 3:4"]);
    }
}
