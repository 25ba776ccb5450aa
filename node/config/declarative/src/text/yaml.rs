//! Parses YAML with anchors, aliases and merge keys (`<<`). Values that are nested too deep or expand to too
//! much are refused.
//!
//! Explicit keys override merged ones, whatever their order, and do not count as duplicates. Kong: only the
//! first document of a text is used; a second one causes a warning.

use super::{
    reading::{ReadError, Reading, warn_twice},
    scalar,
};
use crate::{
    diagnostic::Diagnostic,
    limits::{DEPTH_MAX, NODE_BYTES, UNFOLDED_MAX_BYTES},
    path::{Path, PathSegment, Position},
};
use saphyr_parser::{Event, Parser, ScalarStyle, Span, StrInput, Tag};
use serde_json::{Map, Value};
use std::{
    borrow::Cow,
    collections::{HashMap, HashSet},
};

/// The merge key.
const MERGE: &str = "<<";

/// Called with the path and position of each value.
pub(super) type Observe<'o> = &'o mut dyn FnMut(&Path, Position);

/// Parses the first document of a text.
pub(super) fn read(text: &str, observe: Observe<'_>) -> Result<Reading, ReadError> {
    let mut reader = Reader {
        parser: Parser::new_from_str(text),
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
        warnings: reader.warnings,
        second_document: reader.second_document,
    })
}

struct Reader<'t, 'o> {
    parser: Parser<'t, StrInput<'t>>,
    anchors: HashMap<usize, Value>,
    path: Path,
    /// Whether the value that is read is within an anchor.
    is_anchored: bool,
    anchored_bytes: usize,
    unfolded_bytes: usize,
    warnings: Vec<Diagnostic>,
    second_document: Option<Position>,
    observe: Observe<'o>,
}

type YamlEvent<'t> = (Event<'t>, Position);

impl<'t> Reader<'t, '_> {
    fn next(&mut self) -> Result<YamlEvent<'t>, ReadError> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => Ok((event, position(&span))),
            Some(Err(error)) => Err(ReadError::Syntax {
                position: from_marker(error.marker()),
                reason: error.info().to_owned(),
            }),
            None => Ok((Event::StreamEnd, Position { line: 1, column: 1 })),
        }
    }

    fn stream(&mut self) -> Result<Value, ReadError> {
        loop {
            match self.next()? {
                (Event::StreamEnd, _) => return Ok(Value::Null),
                (Event::DocumentStart(_), _) => break,
                _ => {}
            }
        }
        let first = self.next()?;
        let value = self.node(first)?;
        self.next()?; // the document's end
        while let (Event::DocumentStart(_), position) = self.next()? {
            // A last `---` may have nothing after it.
            if matches!(self.next(), Ok((Event::Scalar(word, ..), _)) if word.is_empty()) {
                self.next()?; // the document's end
                continue;
            }
            self.second_document = Some(position);
            self.warnings.push(Diagnostic {
                path: Path::root(),
                position: Some(position),
                text: "only the first YAML document is used".to_owned(),
            });
            break;
        }
        Ok(value)
    }

    fn node(&mut self, (event, position): YamlEvent<'t>) -> Result<Value, ReadError> {
        if self.path.depth() > DEPTH_MAX {
            return Err(ReadError::TooDeep { position });
        }
        let is_within = self.is_anchored;
        self.is_anchored |= matches!(event, Event::SequenceStart(1.., _) | Event::MappingStart(1.., _));
        let (anchor, value) = match event {
            Event::Alias(id) => return self.alias(id, position),
            Event::Scalar(word, style, anchor, tag) => (anchor, scalar_value(&word, style, tag, position)?),
            Event::SequenceStart(anchor, _) => (anchor, self.sequence()?),
            Event::MappingStart(anchor, _) => (anchor, self.mapping()?),
            _ => return Err(syntax(position, "a value is missing")),
        };
        self.is_anchored = is_within;
        if anchor > 0 {
            // Its value is copied again with the anchor around it.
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

    /// An anchor is known once its value is complete, so a value that contains itself is refused.
    fn alias(&mut self, id: usize, position: Position) -> Result<Value, ReadError> {
        let Some(value) = self.anchors.get(&id) else {
            return Err(syntax(position, "an alias inside the value that it refers to"));
        };
        self.unfolded_bytes += weight_bytes(value);
        if self.unfolded_bytes > UNFOLDED_MAX_BYTES {
            return Err(ReadError::TooMuch { position });
        }
        Ok(value.clone())
    }

    fn sequence(&mut self) -> Result<Value, ReadError> {
        let mut list = Vec::new();
        loop {
            let next_event = self.next()?;
            if next_event.0 == Event::SequenceEnd {
                return Ok(Value::Array(list));
            }
            let element = self.at(PathSegment::Index(list.len()), next_event.1, |reader| {
                reader.node(next_event)
            })?;
            list.push(element);
        }
    }

    fn mapping(&mut self) -> Result<Value, ReadError> {
        let mut map = Map::new();
        let mut merged = HashSet::new();
        loop {
            let (event, position) = self.next()?;
            if event == Event::MappingEnd {
                return Ok(unquoted_reference(&map).unwrap_or(Value::Object(map)));
            }
            let (key, merges) = self.key(event, position)?;
            let value = self.at(PathSegment::Key(key.clone()), position, |reader| {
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

    /// Keys are never converted: `on:` is the key `on`. Also returns whether it is the merge key.
    fn key(&mut self, event: Event<'t>, position: Position) -> Result<(String, bool), ReadError> {
        match event {
            Event::Scalar(word, style, anchor, _) => {
                if anchor > 0 {
                    self.anchors.insert(anchor, Value::from(&*word));
                }
                let merges = style == ScalarStyle::Plain && word == MERGE;
                Ok((word.into_owned(), merges))
            }
            Event::Alias(id) => match self.alias(id, position)? {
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

fn scalar_value(
    word: &str,
    style: ScalarStyle,
    tag: Option<Cow<'_, Tag>>,
    position: Position,
) -> Result<Value, ReadError> {
    let tagged = tag
        .filter(|tag| tag.is_yaml_core_schema())
        .and_then(|tag| scalar::tagged(&tag.suffix, word));
    match tagged {
        Some(value) => value.map_err(|reason| syntax(position, &reason)),
        None if style == ScalarStyle::Plain => Ok(scalar::plain(word)),
        None => Ok(Value::from(word)),
    }
}

/// Adds members that are not there yet, from one mapping or from several.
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

/// A vault reference without quotes, `{vault://env/name}`. For YAML it is a mapping.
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

fn syntax(position: Position, reason: &str) -> ReadError {
    ReadError::Syntax {
        position,
        reason: reason.to_owned(),
    }
}

fn position(span: &Span) -> Position {
    from_marker(&span.start)
}

/// The parser counts columns from zero.
fn from_marker(marker: &saphyr_parser::Marker) -> Position {
    Position {
        line: marker.line(),
        column: marker.col() + 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn reading(text: &str) -> Result<Reading, ReadError> {
        read(text, &mut |_, _| {})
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
        check_refused("a: !!int x\n", "line 1, column 4: 'x' is not a valid int");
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
    fn anchors_within_anchors_are_limited() {
        let depth = DEPTH_MAX - 4;
        let begin: Vec<String> = (0..depth).map(|level| format!("&a{level} [")).collect();
        let (begin, end) = (begin.concat(), "]".repeat(depth));
        let text = format!("a: {begin}{}1{end}\n", "1, ".repeat(10_000));
        assert!(matches!(reading(&text), Err(ReadError::TooMuch { .. })));
    }

    /// As in a large file whose records have anchors.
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
        read("a:\n- x\n-  b: 1\n", &mut |path, at| {
            seen.push(format!("{path} {}:{}", at.line, at.column))
        })
        .unwrap();
        assert_eq!(seen, ["a 1:1", "a[0] 2:3", "a[1] 3:4", "a[1].b 3:4"]);
    }
}
