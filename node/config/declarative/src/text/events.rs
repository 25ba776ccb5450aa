//! The events of two YAML parsers in one form. Each of them reads files that the other refuses.
//!
//! libyaml, which Kong uses and decK has ported, accepts a `]` or the rest of a quoted text at the indentation of its
//! key, a tab behind a colon, and a comment without a space before it. YAML 1.2 forbids these, and allows lines that
//! begin with a tab, dots in the names of anchors, and `{a:}`.

use super::reading::ReadError;
use crate::path::Position;
use libyaml_safer as libyaml;
use saphyr_parser as saphyr;
use std::{
    io::{BufReader, Chain, Read as _},
    panic::{self, AssertUnwindSafe, catch_unwind},
    sync::Once,
};

/// How the tags of YAML's core schema begin.
const CORE_SCHEMA: &str = "tag:yaml.org,2002:";

/// Tells an anchor from the others of its text.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) enum Anchor {
    Number(usize),
    Name(String),
}

#[derive(Debug, PartialEq)]
pub(super) enum Event {
    StreamStart,
    StreamEnd,
    DocumentStart,
    DocumentEnd,
    Alias(Anchor),
    Scalar(Scalar, Option<Anchor>),
    SequenceStart(Option<Anchor>),
    SequenceEnd,
    MappingStart(Option<Anchor>),
    MappingEnd,
}

#[derive(Debug, PartialEq)]
pub(super) struct Scalar {
    pub(super) word: String,
    /// Without quotes, and no block.
    pub(super) is_plain: bool,
    /// Of the core schema: `str` for `!!str`.
    pub(super) tag: Option<String>,
}

pub(super) trait Events {
    fn next(&mut self) -> Result<(Event, Position), ReadError>;
}

pub(super) struct Yaml12<'t>(saphyr::Parser<'t, saphyr::StrInput<'t>>);

impl<'t> Yaml12<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        Yaml12(saphyr::Parser::new_from_str(text))
    }
}

impl Events for Yaml12<'_> {
    fn next(&mut self) -> Result<(Event, Position), ReadError> {
        // It counts columns from zero.
        let position = |marker: &saphyr::Marker| Position {
            line: marker.line(),
            column: marker.col() + 1,
        };
        let Some(next) = self.0.next_event() else {
            return Ok((Event::StreamEnd, Position { line: 1, column: 1 }));
        };
        let (event, span) = next.map_err(|error| ReadError::Syntax {
            position: position(error.marker()),
            reason: error.info().to_owned(),
        })?;
        let anchor = |number: usize| (number > 0).then_some(Anchor::Number(number));
        let event = match event {
            saphyr::Event::Nothing | saphyr::Event::StreamStart => Event::StreamStart,
            saphyr::Event::StreamEnd => Event::StreamEnd,
            saphyr::Event::DocumentStart(_) => Event::DocumentStart,
            saphyr::Event::DocumentEnd => Event::DocumentEnd,
            saphyr::Event::Alias(number) => Event::Alias(Anchor::Number(number)),
            saphyr::Event::Scalar(word, style, number, tag) => {
                let tag = tag.filter(|tag| tag.is_yaml_core_schema());
                let scalar = Scalar {
                    word: word.into_owned(),
                    is_plain: style == saphyr::ScalarStyle::Plain,
                    tag: tag.map(|tag| tag.suffix.clone()),
                };
                Event::Scalar(scalar, anchor(number))
            }
            saphyr::Event::SequenceStart(number, _) => Event::SequenceStart(anchor(number)),
            saphyr::Event::SequenceEnd => Event::SequenceEnd,
            saphyr::Event::MappingStart(number, _) => Event::MappingStart(anchor(number)),
            saphyr::Event::MappingEnd => Event::MappingEnd,
        };
        Ok((event, position(&span.start)))
    }
}

/// The text and the end of its last line.
type Input<'t> = BufReader<Chain<&'t [u8], &'static [u8]>>;

pub(super) struct Libyaml<'t> {
    parser: libyaml::Parser<Input<'t>>,
    /// Of the last event, for errors that have none.
    position: Position,
}

impl<'t> Libyaml<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        hide_panic_at_tags();
        // A text means the same without its last line feed, as for the other parser.
        let end: &[u8] = if text.ends_with('\n') { b"" } else { b"\n" };
        let mut parser = libyaml::Parser::new();
        parser.set_encoding(libyaml::Encoding::Utf8);
        // It keeps what it has read with four bytes for a character, so it gets the text in parts.
        parser.set_input(BufReader::new(text.as_bytes().chain(end)));
        Libyaml {
            parser,
            position: Position { line: 1, column: 1 },
        }
    }

    fn parse(&mut self) -> Result<libyaml::Event, ReadError> {
        // The parser is not used after an error.
        let (mark, reason) = match catch_unwind(AssertUnwindSafe(|| self.parser.parse())) {
            Ok(Ok(event)) => return Ok(event),
            Ok(Err(error)) => match error.context() {
                Some(context) => (error.problem_mark(), format!("{context}, {}", error.problem())),
                None => (error.problem_mark(), error.problem().to_owned()),
            },
            Err(_) => (None, "a value that begins with ! needs quotes".to_owned()),
        };
        let position = mark.map_or(self.position, from_mark);
        Err(ReadError::Syntax { position, reason })
    }
}

/// libyaml-safer 0.3.0 panics at `[!tag, a]`. That becomes a syntax error, so it must not look like a crash too.
/// A node sets its own hook before it reads a document.
fn hide_panic_at_tags() {
    static HIDDEN: Once = Once::new();
    HIDDEN.call_once(|| {
        let report = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if panic.payload_as_str() != Some("TODO: What is expected here?") {
                report(panic);
            }
        }));
    });
}

impl Events for Libyaml<'_> {
    fn next(&mut self) -> Result<(Event, Position), ReadError> {
        use libyaml::EventData as Data;
        let event = self.parse()?;
        self.position = from_mark(event.start_mark);
        let event = match event.data {
            Data::StreamStart { .. } => Event::StreamStart,
            Data::StreamEnd => Event::StreamEnd,
            Data::DocumentStart { .. } => Event::DocumentStart,
            Data::DocumentEnd { .. } => Event::DocumentEnd,
            Data::Alias { anchor } => Event::Alias(Anchor::Name(anchor)),
            Data::Scalar {
                anchor,
                tag,
                value,
                style,
                ..
            } => {
                let scalar = Scalar {
                    word: value,
                    is_plain: style == libyaml::ScalarStyle::Plain,
                    tag: tag.and_then(|tag| tag.strip_prefix(CORE_SCHEMA).map(str::to_owned)),
                };
                Event::Scalar(scalar, anchor.map(Anchor::Name))
            }
            Data::SequenceStart { anchor, .. } => Event::SequenceStart(anchor.map(Anchor::Name)),
            Data::SequenceEnd => Event::SequenceEnd,
            Data::MappingStart { anchor, .. } => Event::MappingStart(anchor.map(Anchor::Name)),
            Data::MappingEnd => Event::MappingEnd,
        };
        Ok((event, self.position))
    }
}

/// It counts lines and columns from zero.
fn from_mark(mark: libyaml::Mark) -> Position {
    Position {
        line: mark.line as usize + 1,
        column: mark.column as usize + 1,
    }
}
