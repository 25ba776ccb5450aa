//! The syntax of one edit, `NAME=VALUE`. The `=` may be preceded by these modifiers, in this order: `+` or `-` for
//! lists, `:` for JSON, and `@` for a file. Because all modifiers come before the `=`, the value is always literal,
//! even if it begins with `@`.

use serde_json::{Deserializer, Value};

/// The maximum number of segments in a field name. It bounds recursion, and no schema is nearly this deep.
const DEPTH_MAX: usize = 32;

const SYNTAX: &str = "a field is NAME=VALUE, as in retries=3";

#[derive(Clone, Debug)]
pub(crate) struct Edit {
    /// The field name as the user typed it, which is quoted in messages.
    pub(crate) name: String,
    pub(super) path: Vec<Segment>,
    pub(super) operation: Operation,
    pub(super) input: Input,
    pub(crate) is_from_file: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Segment {
    /// The first segment of a field name, or a segment after a dot.
    Dotted(String),
    /// A segment in brackets, such as `[2]`, `[a.b]` or `[]`.
    Bracketed(String),
    /// A JSON string in brackets, which can hold any key.
    Quoted(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Set,
    Add,
    Remove,
}

#[derive(Clone, Debug)]
pub(super) enum Input {
    /// Plain text, which is converted to the field's type from the schema. Empty text means null.
    Text(String),
    Json(Value),
}

impl Edit {
    /// Parses one `NAME=VALUE` argument. For `NAME@=FILE`, it also reads the file.
    pub(crate) fn parse(argument: &str) -> Result<Edit, String> {
        let (name, value) = split(argument).ok_or(SYNTAX)?;
        let (name, is_from_file) = without_mark(name, '@');
        let (name, is_json) = without_mark(name, ':');
        let (name, operation) = match (without_mark(name, '+'), without_mark(name, '-')) {
            ((name, true), _) => (name, Operation::Add),
            (_, (name, true)) => (name, Operation::Remove),
            _ => (name, Operation::Set),
        };
        let path = path(name).ok_or(SYNTAX)?;
        if path.len() > DEPTH_MAX {
            return Err(format!("the name of a field has more than {DEPTH_MAX} parts"));
        }
        let text = if is_from_file {
            read(value)?
        } else {
            value.to_owned()
        };
        let input = if is_json {
            let mut value =
                serde_json::from_str(&text).map_err(|error| format!("the value is not JSON: {error}"))?;
            troop_schema::tidy(&mut value);
            Input::Json(value)
        } else {
            Input::Text(text)
        };
        Ok(Edit {
            name: name.to_owned(),
            path,
            operation,
            input,
            is_from_file,
        })
    }

    /// Creates an edit that sets a top-level field of the entity.
    pub(crate) fn set(field: &str, value: impl Into<Value>) -> Edit {
        Edit {
            name: field.to_owned(),
            path: vec![Segment::Dotted(field.to_owned())],
            operation: Operation::Set,
            input: Input::Json(value.into()),
            is_from_file: false,
        }
    }

    /// Returns the top-level field that the edit changes, which is the first segment of its name.
    pub(crate) fn field(&self) -> &str {
        self.path[0].text()
    }

    /// Prefixes the edit's field path with `parent`, so that `a=1` becomes `parent.a=1`.
    pub(crate) fn below(mut self, parent: &str) -> Edit {
        self.path.insert(0, Segment::Dotted(parent.to_owned()));
        self
    }

    /// Returns a copy of the edit without the first segment of its field path, or `None` if the path has only one
    /// segment.
    pub(crate) fn without_prefix(&self) -> Option<Edit> {
        let mut edit = self.clone();
        edit.path.remove(0);
        (!edit.path.is_empty()).then_some(edit)
    }
}

impl Segment {
    pub(super) fn text(&self) -> &str {
        let (Segment::Dotted(text) | Segment::Bracketed(text) | Segment::Quoted(text)) = self;
        text
    }
}

/// Splits at the first `=` that is not in a quoted key.
fn split(argument: &str) -> Option<(&str, &str)> {
    let mut rest = argument;
    loop {
        rest = &rest[rest.find(['=', '['])?..];
        if let Some(value) = rest.strip_prefix('=') {
            return Some((&argument[..argument.len() - rest.len()], value));
        }
        rest = quoted_key(rest).map_or(&rest[1..], |(_, after)| after);
    }
}

fn without_mark(name: &str, mark: char) -> (&str, bool) {
    name.strip_suffix(mark).map_or((name, false), |name| (name, true))
}

fn path(name: &str) -> Option<Vec<Segment>> {
    let (first, mut rest) = dotted(name)?;
    let mut path = vec![first];
    while !rest.is_empty() {
        let (segment, after) = if let Some((key, after)) = quoted_key(rest) {
            (Segment::Quoted(key), after)
        } else if let Some(inner) = rest.strip_prefix('[') {
            let (key, after) = inner.split_once(']')?;
            (Segment::Bracketed(key.to_owned()), after)
        } else {
            dotted(rest.strip_prefix('.')?)?
        };
        path.push(segment);
        rest = after;
    }
    Some(path)
}

fn dotted(text: &str) -> Option<(Segment, &str)> {
    let (name, rest) = text.split_at(text.find(['.', '[']).unwrap_or(text.len()));
    (!name.is_empty()).then(|| (Segment::Dotted(name.to_owned()), rest))
}

/// Reads `["key"]` at the start of the text, and returns the key and the rest of the text.
fn quoted_key(text: &str) -> Option<(String, &str)> {
    let inner = text.strip_prefix('[').filter(|inner| inner.starts_with('"'))?;
    let mut strings = Deserializer::from_str(inner).into_iter::<String>();
    let key = strings.next()?.ok()?;
    Some((key, inner[strings.byte_offset()..].strip_prefix(']')?))
}

/// Reads a value from a file. If the file has only one line, the trailing newline is stripped, because `echo` and
/// editors append one to a password. An empty file is refused, because empty text would mean null.
fn read(path: &str) -> Result<String, String> {
    let text = troop_text::read_value(path);
    let mut text = text.map_err(|error| format!("the file cannot be read: {error}"))?;
    if text.find('\n').is_some_and(|end| end + 1 == text.len()) {
        text.truncate(text.trim_end_matches(['\r', '\n']).len());
    }
    if text.is_empty() {
        return Err("the file is empty".to_owned());
    }
    Ok(text)
}
