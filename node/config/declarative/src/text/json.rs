//! Parses JSON. Unlike `serde_json`'s own `Value` parser, it warns about duplicate keys.

use super::{
    packing::Packer,
    reading::{ReadError, Reading, warn_twice},
};
use crate::{
    diagnostic::Diagnostic,
    limits::DEPTH_MAX,
    path::{Path, PathSegment, Position},
};
use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};
use std::fmt;

pub(super) const COMMENT: &str =
    "JSON has no comments; remove this one, or use YAML, where they begin with #";

pub(super) fn read(text: &str, packs: bool) -> Result<Reading, ReadError> {
    let mut json = serde_json::Deserializer::from_str(text);
    let mut reader = Reader {
        packer: Packer::new(packs),
        ..Reader::default()
    };
    let value = reader.deserialize(&mut json);
    let value = value.and_then(|value| json.end().map(|()| value));
    match value {
        Ok(value) => Ok(Reading {
            value,
            lists: reader.packer.lists,
            warnings: reader.warnings,
            second_document: None,
        }),
        Err(error) if is_at_comment(text, &error) => Err(ReadError::Syntax {
            position: Position {
                line: error.line(),
                column: error.column(),
            },
            reason: COMMENT.to_owned(),
        }),
        Err(error) => Err(reader.refused(&error)),
    }
}

/// Returns whether a JSON syntax error is at the start of a comment. `{"paths": [/*]}` has no comment, because it is
/// valid YAML.
fn is_at_comment(text: &str, error: &serde_json::Error) -> bool {
    let line = text.lines().nth(error.line().saturating_sub(1));
    let parts = line.and_then(|line| line.split_at_checked(error.column().saturating_sub(1)));
    parts.is_some_and(|(before, rest)| {
        let comment = rest.strip_prefix("//").or_else(|| rest.strip_prefix("/*"));
        comment.is_some_and(|comment| comment.starts_with(' ') || before.trim().is_empty())
            && text.contains('{')
    })
}

#[derive(Default)]
struct Reader {
    path: Path,
    warnings: Vec<Diagnostic>,
    too_deep: bool,
    packer: Packer,
    /// The error for the limit that stopped parsing, if one was exceeded.
    exceeded: Option<ReadError>,
}

impl Reader {
    fn refused(&self, error: &serde_json::Error) -> ReadError {
        if let Some(exceeded) = &self.exceeded {
            return exceeded.clone();
        }
        let position = Position {
            line: error.line(),
            column: error.column(),
        };
        if self.too_deep {
            return ReadError::TooDeep { position };
        }
        let text = error.to_string();
        let place = format!(" at line {} column {}", error.line(), error.column());
        let reason = text.strip_suffix(&place).unwrap_or(&text).to_owned();
        ReadError::Syntax { position, reason }
    }

    fn enter<E: serde::de::Error>(&mut self, segment: PathSegment) -> Result<(), E> {
        self.path.enter(segment);
        self.too_deep |= self.path.depth() > DEPTH_MAX;
        if self.too_deep {
            return Err(E::custom("too deep"));
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut Reader {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Reader {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: serde::de::Error>(self, value: f64) -> Result<Value, E> {
        let number = Number::from_f64(value).ok_or_else(|| E::custom("a number out of range"))?;
        Ok(Value::Number(number))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Value, A::Error> {
        let (mut list, mut count, held) = (Vec::new(), 0, self.packer.held());
        loop {
            self.enter(PathSegment::Index(count))?;
            let Some(element) = elements.next_element_seed(&mut *self)? else {
                self.path.leave();
                return Ok(Value::Array(list));
            };
            self.path.leave();
            if let Err(error) = self.packer.count_entry() {
                self.exceeded = Some(error);
                return Err(A::Error::custom("too many entries"));
            }
            list.extend(self.packer.pack(&self.path, element, held));
            count += 1;
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        if let Err(error) = self.packer.begin_object() {
            self.exceeded = Some(error);
            return Err(A::Error::custom("too many objects"));
        }
        let mut map = Map::new();
        while let Some(key) = members.next_key::<String>()? {
            if let Err(error) = self.packer.count_member(map.len()) {
                self.exceeded = Some(error);
                return Err(A::Error::custom("too many entries"));
            }
            self.enter(PathSegment::Key(key.clone()))?;
            self.packer.begin_member(&self.path);
            let value = members.next_value_seed(&mut *self).map_err(A::Error::custom)?;
            if let Some(first) = map.get(&key) {
                warn_twice(&mut self.warnings, &self.path, None, (first, &value));
            }
            map.insert(key, value);
            self.path.leave();
        }
        Ok(Value::Object(map))
    }
}
