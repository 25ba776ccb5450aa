//! Finds a parameter in a request, reads it in its style of OpenAPI, and validates it. Of one that is sent several
//! times each value must fit, because services differ in which they take.

use super::{
    json_schema::{self, Validator},
    value_types::ValueTypes,
};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::{Map, Value};
use troop_plugin_api::Exchange;
use troop_plugins_shared::{forwarded_request, unambiguous_json};
use troop_web::{cookie, query};

pub(super) const STYLES: [&str; 7] = [
    "label",
    "form",
    "matrix",
    "simple",
    "spaceDelimited",
    "pipeDelimited",
    "deepObject",
];

#[derive(Deserialize)]
pub(crate) struct Config {
    r#in: Place,
    name: String,
    required: bool,
    schema: Option<String>,
    style: Option<Style>,
    explode: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Place {
    Query,
    Header,
    Path,
    Cookie,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Style {
    Label,
    Form,
    Matrix,
    Simple,
    SpaceDelimited,
    PipeDelimited,
    DeepObject,
    /// What OpenAPI describes by a `content`.
    Json,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    Scalar,
    List,
    Object,
}

pub(crate) struct Parameter {
    pub place: Place,
    name: String,
    /// For messages, such as `query parameter 'id'`.
    title: String,
    is_required: bool,
    style: Style,
    explodes: bool,
    shape: Shape,
    schema: Value,
    validator: Validator,
}

/// One occurrence of a parameter, before its texts get their types.
enum Sent {
    Scalar(String),
    List(Vec<String>),
    Object(Vec<(String, String)>),
    Malformed,
}

impl Parameter {
    pub fn configure(config: Config, counts_elements: bool) -> Result<Self, String> {
        Parameter::of_draft(config, "draft4", counts_elements)
    }

    pub fn of_draft(config: Config, draft: &str, counts_elements: bool) -> Result<Self, String> {
        use Style::{DeepObject, Form, Label, Matrix, PipeDelimited, Simple, SpaceDelimited};
        let (place, styles): (_, &[_]) = match config.r#in {
            Place::Query => ("query", &[Form, SpaceDelimited, PipeDelimited, DeepObject]),
            Place::Header => ("header", &[Simple]),
            Place::Path => ("path", &[Simple, Label, Matrix]),
            Place::Cookie => ("cookie", &[Form]),
        };
        let title = format!("{place} parameter '{}'", config.name);
        let style = config.style.unwrap_or(styles[0]);
        if style != Style::Json && !styles.contains(&style) {
            return Err(format!("{title}: a {place} parameter cannot have this style"));
        }
        let failed = |reason| format!("{title}: {reason}");
        let schema =
            json_schema::parse(config.schema.as_deref().unwrap_or("{}"), counts_elements).map_err(failed)?;
        let validator = json_schema::compile(&schema, draft).map_err(failed)?;
        let types = ValueTypes::of(&schema);
        let shape = match (types.has("array"), types.has("object") || style == DeepObject) {
            _ if style == Style::Json => Shape::Scalar,
            (true, _) => Shape::List,
            (_, true) => Shape::Object,
            _ => Shape::Scalar,
        };
        Ok(Parameter {
            place: config.r#in,
            name: config.name,
            title,
            is_required: config.required,
            style,
            explodes: config.explode.unwrap_or(style == Form),
            shape,
            schema,
            validator,
        })
    }

    /// Whether the header or query argument of this name belongs to it.
    pub fn reads(&self, place: Place, name: &str) -> bool {
        match (self.place, place) {
            (Place::Header, Place::Header) => name.eq_ignore_ascii_case(&self.name),
            (Place::Cookie, Place::Header) => name.eq_ignore_ascii_case("cookie"),
            (Place::Query, Place::Query) => {
                let argument = (name.to_owned(), String::new());
                !self
                    .among(std::iter::once(argument), &ValueTypes::of(&self.schema))
                    .is_empty()
            }
            _ => false,
        }
    }

    /// `segments` are named parts of the path, in place of the route's captures. The error says what is wrong only if
    /// `explains`.
    pub fn validate(
        &self,
        exchange: &Exchange<'_>,
        segments: Option<&[(&str, &str)]>,
        explains: bool,
    ) -> Result<(), String> {
        let types = ValueTypes::of(&self.schema);
        let all = match self.place {
            Place::Query => self.in_query(exchange.request.query(), &types),
            Place::Header => self.in_headers(exchange),
            Place::Path => self.in_path(exchange, segments),
            Place::Cookie => self.in_cookies(exchange, &types),
        };
        if all.is_empty() && self.is_required {
            return Err(format!("{} is missing", self.title));
        }
        for sent in all {
            let value = match sent {
                Sent::Scalar(text) if self.style == Style::Json => {
                    unambiguous_json::parse(text.as_bytes()).ok()
                }
                sent => typed(sent, &types),
            };
            let value = value.ok_or_else(|| format!("{} is malformed", self.title))?;
            let valid = json_schema::validate(&self.validator, &value, explains);
            valid.map_err(|reason| format!("{}: {reason}", self.title))?;
        }
        Ok(())
    }

    fn in_query(&self, text: &str, types: &ValueTypes<'_>) -> Vec<Sent> {
        let arguments =
            query::arguments(text).map(|argument| (argument.name, argument.value.unwrap_or_default()));
        self.among(arguments, types)
    }

    fn in_cookies(&self, exchange: &Exchange<'_>, types: &ValueTypes<'_>) -> Vec<Sent> {
        let mut cookies = Vec::new();
        forwarded_request::each_header(exchange, &mut |header, line| {
            if header.eq_ignore_ascii_case("cookie") {
                for (name, value) in cookie::pairs_lossy(line) {
                    let decoded = percent_decode_str(&value).decode_utf8_lossy().into_owned();
                    cookies.push((name.into_owned(), decoded));
                }
            }
        });
        self.among(cookies.into_iter(), types)
    }

    fn among(&self, arguments: impl Iterator<Item = (String, String)>, types: &ValueTypes<'_>) -> Vec<Sent> {
        let one = |members: Vec<_>| Vec::from_iter((!members.is_empty()).then_some(Sent::Object(members)));
        if self.style == Style::DeepObject {
            let member = |(name, value): (String, String)| {
                let member = name
                    .strip_prefix(&self.name)?
                    .strip_prefix('[')?
                    .strip_suffix(']')?;
                Some((member.to_owned(), value))
            };
            return one(arguments.filter_map(member).collect());
        }
        if self.explodes && self.shape == Shape::Object {
            return one(arguments.filter(|(name, _)| types.names_member(name)).collect());
        }
        let values = arguments
            .filter(|(name, _)| *name == self.name)
            .map(|(_, value)| value);
        let values: Vec<_> = values.collect();
        if self.explodes && self.shape == Shape::List && !values.is_empty() {
            return vec![Sent::List(values)];
        }
        let separator = match self.style {
            Style::SpaceDelimited => ' ',
            Style::PipeDelimited => '|',
            _ => ',',
        };
        let split = |value: &String| self.split(value, separator, str::to_owned);
        values.iter().map(split).collect()
    }

    fn in_headers(&self, exchange: &Exchange<'_>) -> Vec<Sent> {
        let mut values = Vec::new();
        forwarded_request::each_header(exchange, &mut |name, value| {
            if name.eq_ignore_ascii_case(&self.name) {
                values.push(String::from_utf8_lossy(value).into_owned());
            }
        });
        if self.shape != Shape::Scalar && values.len() > 1 {
            values = vec![values.join(",")];
        }
        let split = |value: &String| self.split(value, ',', |part| part.trim().to_owned());
        values.iter().map(split).collect()
    }

    fn in_path(&self, exchange: &Exchange<'_>, segments: Option<&[(&str, &str)]>) -> Vec<Sent> {
        let read = |text: &str| self.of_segment(text).unwrap_or(Sent::Malformed);
        if let Some(segments) = segments {
            let found = segments.iter().filter(|(name, _)| *name == self.name);
            return found.map(|(_, text)| read(text)).collect();
        }
        // The name of a group cannot have all the characters that a parameter's can.
        let is_named = |name: &str| name == self.name || name == self.name.replace(['-', '.'], "_");
        let captures = (exchange.info.captures)();
        let found = captures
            .iter()
            .filter(|capture| capture.name.as_deref().is_some_and(is_named));
        found.map(|capture| read(&capture.value)).collect()
    }

    fn of_segment(&self, text: &str) -> Option<Sent> {
        let decode = |part: &str| percent_decode_str(part).decode_utf8_lossy().into_owned();
        let named = format!(";{}=", self.name);
        Some(match (self.style, self.explodes, self.shape) {
            (Style::Label, true, _) => self.split(text.strip_prefix('.')?, '.', decode),
            (Style::Label, false, _) => self.split(text.strip_prefix('.')?, ',', decode),
            (Style::Matrix, true, Shape::Object) => self.split(text.strip_prefix(';')?, ';', decode),
            (Style::Matrix, true, Shape::List) => {
                Sent::List(text.strip_prefix(&named)?.split(&named).map(decode).collect())
            }
            (Style::Matrix, ..) => self.split(text.strip_prefix(&named)?, ',', decode),
            _ => self.split(text, ',', decode),
        })
    }

    /// Members are `a=1,b=2` if they are exploded, else `a,1,b,2`.
    fn split(&self, text: &str, separator: char, decode: impl Fn(&str) -> String) -> Sent {
        let mut parts = text.split(separator).filter(|_| !text.is_empty());
        match self.shape {
            Shape::Scalar => Sent::Scalar(decode(text)),
            Shape::List => Sent::List(parts.map(decode).collect()),
            Shape::Object => {
                let mut members = Vec::new();
                while let Some(part) = parts.next() {
                    let member = match self.explodes {
                        true => part.split_once('='),
                        false => parts.next().map(|value| (part, value)),
                    };
                    match member {
                        Some((name, value)) => members.push((decode(name), decode(value))),
                        None => return Sent::Malformed,
                    }
                }
                Sent::Object(members)
            }
        }
    }
}

/// `None` also if a member that is no list is there twice.
fn typed(sent: Sent, types: &ValueTypes<'_>) -> Option<Value> {
    match sent {
        Sent::Malformed => None,
        Sent::Scalar(text) => Some(types.value(&text)),
        Sent::List(texts) => {
            let elements = texts.iter().enumerate();
            Some(elements.map(|(at, text)| types.element(at).value(text)).collect())
        }
        Sent::Object(members) => {
            let mut object = Map::new();
            for (name, text) in members {
                let types = types.member(&name);
                if types.has("array") {
                    let list = object
                        .entry(name)
                        .or_insert(Value::Array(Vec::new()))
                        .as_array_mut()?;
                    list.push(types.element(list.len()).value(&text));
                } else if object.insert(name, types.value(&text)).is_some() {
                    return None;
                }
            }
            Some(object.into())
        }
    }
}
