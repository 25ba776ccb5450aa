//! Parses documents such as OpenAPI, whose format is based on YAML 1.2, in which `NO`, `off` and `10:30` are strings.

use super::{
    events::{Event, Events, Libyaml, Yaml12},
    reading::ReadError,
    yaml::read_events,
};
use crate::path::Position;
use serde_json::Value;

const OLD_BOOLEANS: [&str; 4] = ["yes", "no", "on", "off"];

pub(crate) fn read(text: &str) -> Result<Value, ReadError> {
    let text = &*troop_text::decode_lines(text.as_bytes())?;
    if let Ok(value) = serde_json::from_str(text) {
        return Ok(value);
    }
    value_of(Yaml12::new(text)).or_else(|first| value_of(Libyaml::new(text)).map_err(|_| first))
}

fn value_of(events: impl Events) -> Result<Value, ReadError> {
    Ok(read_events(&mut Quoting(events), false, &mut |_, _| {})?.value)
}

/// Wraps a YAML event source and marks as quoted the scalars that only YAML 1.1 reads as booleans or numbers, so that
/// they stay strings.
struct Quoting<E>(E);

impl<E: Events> Events for Quoting<E> {
    fn next(&mut self) -> Result<(Event, Position), ReadError> {
        let (mut event, position) = self.0.next()?;
        if let Event::Scalar(scalar, _) = &mut event {
            let is_boolean = OLD_BOOLEANS
                .iter()
                .any(|word| scalar.word.eq_ignore_ascii_case(word));
            scalar.is_plain &= !is_boolean && !scalar.word.contains([':', '_']);
        }
        Ok((event, position))
    }
}
