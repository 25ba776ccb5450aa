//! Masks secrets in validation errors. A [`Message`] knows where a value was put into it, so rules need not know which
//! values are secrets, and troop's own words are never touched. Only text that is relayed from a parser or a plugin has
//! to be searched, which [`MessageMask`] does.
//!
//! A field's error is searched only for that field's secrets. Otherwise a client could get its own text quoted, and
//! learn from the masking how a stored secret in another field begins.

use super::{
    parts::hidden_parts,
    records::{SECRET_MIN_BYTES, redact},
};
use crate::{
    field_errors::{FieldError, FieldErrors},
    layers::Layers,
    lua,
    masking_rule::MASK,
    message::{Message, Origin},
    record::Record,
};
use serde_json::Value;
use std::{cmp::Reverse, collections::BTreeSet};

/// A function call or template that is shorter than this cannot contain a credential, so it is not masked. Kong: its
/// tests compare the exact errors for `print(` and `$(1 + )`.
const CODE_MIN_BYTES: usize = 8;

/// Masks a set of secrets in text that somebody else has worded.
#[derive(Default)]
pub struct MessageMask {
    /// The secrets and their individual lines, longest first.
    texts: Vec<String>,
    /// The individual words of the secrets, in lower case. They are masked too, because a parser may quote just one
    /// token or the start of its input.
    words: BTreeSet<String>,
}

impl MessageMask {
    pub fn new<'s>(secrets: impl IntoIterator<Item = &'s str>) -> Self {
        let mut mask = MessageMask::default();
        for secret in secrets
            .into_iter()
            .map(str::trim)
            .filter(|secret| !is_bare_code(secret))
        {
            let lines = secret.lines().map(str::trim).chain([secret]);
            mask.texts.extend(lines.filter(is_long).map(str::to_owned));
            let words = secret.split(|sign| !is_in_word(sign));
            mask.words.extend(words.filter(is_long).map(str::to_lowercase));
        }
        mask.texts
            .sort_by(|a, b| (Reverse(a.len()), a).cmp(&(Reverse(b.len()), b)));
        mask.texts.dedup();
        mask
    }

    /// Stops masking lower-case words of the secrets. This is for messages about a whole configuration, because scripts
    /// count as secrets and share words such as `routes` with those messages.
    pub fn without_plain_words(mut self) -> Self {
        self.words.retain(|word| !is_plain(word));
        self
    }

    /// Returns `message` with the secrets masked. A word is also masked if it is a prefix of a word in a secret.
    pub fn apply(&self, message: &str) -> String {
        let (message, mut shown) = (self.without_texts(message), String::new());
        for piece in message.split_inclusive(|sign| !is_in_word(sign)) {
            // The first letter of the word may belong to an escape sequence such as `\n`.
            let escape = usize::from(shown.ends_with('\\') && piece.starts_with(['n', 'r', 't']));
            let word = piece.trim_end_matches(|sign| !is_in_word(sign));
            let is_quoted = escape > 0 || !is_plain(word) || is_value_after(&shown);
            let is_secret = is_quoted && (self.has_word(word) || self.has_word(&word[escape..]));
            shown.extend([if is_secret { MASK } else { word }, &piece[word.len()..]]);
        }
        shown
    }

    fn has_word(&self, word: &str) -> bool {
        let start = word.to_lowercase();
        let next = self.words.range(start.clone()..).next();
        is_long(&word) && next.is_some_and(|next| next.starts_with(&start))
    }

    fn without_texts(&self, message: &str) -> String {
        let mut message = message.to_owned();
        for secret in &self.texts {
            if message.contains(secret.as_str()) {
                let mut pieces = message.split(secret.as_str());
                let mut shown = pieces.next().unwrap_or_default().to_owned();
                for piece in pieces {
                    let is_quoted = !is_plain(secret) || is_value_after(&shown);
                    shown.extend([if is_quoted { MASK } else { secret }, piece]);
                }
                message = shown;
            }
        }
        message
    }
}

fn is_bare_code(text: &str) -> bool {
    text.len() < CODE_MIN_BYTES && (text.ends_with('(') || text.starts_with("$("))
}

fn is_long(text: &&str) -> bool {
    text.len() >= SECRET_MIN_BYTES
}

fn is_in_word(sign: char) -> bool {
    sign.is_alphanumeric() || sign == '_'
}

/// Returns whether `word` has only lower-case letters and underscores, so that it may be part of the message's own
/// wording. Masking it there would reveal the secret: "invalid ******: …" shows that the secret is `value`.
fn is_plain(word: &str) -> bool {
    word.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')
}

/// Returns whether a message that begins with `start` continues with a quoted value, judging by the last character.
fn is_value_after(start: &str) -> bool {
    start.ends_with(['\'', '"', '`', '/', '(', '['])
        || start.strip_suffix(' ').unwrap_or(start).ends_with([':', '='])
}

/// Returns the validation errors of a record with that record's secrets masked.
#[cold]
pub(crate) fn masked_errors(layers: Layers<'_>, record: &Record, errors: FieldErrors) -> FieldErrors {
    let mut shown = record.clone();
    redact(layers, &mut shown);
    if shown == *record {
        return errors;
    }
    of_fields(&errors, &record.clone().into(), &shown.into())
}

/// Masks the secrets of `value` in the errors of its fields. `shown` is the masked form of `value`.
fn of_fields(errors: &FieldErrors, value: &Value, shown: &Value) -> FieldErrors {
    let mut masked = FieldErrors::new();
    for (name, error) in errors.iter() {
        let error = match value.get(name) {
            Some(member) => of_value(error, member, shown.get(name).unwrap_or(shown)),
            // The error is about several fields or a deprecated name. A secret that equals a field's name is not
            // masked, because the error may quote field names.
            None => {
                let secrets = secrets(value, shown).into_iter();
                let mask = MessageMask::new(secrets.filter(|secret| value.get(secret).is_none()));
                each_message(error, &|text, origin| match origin {
                    Origin::Value => shown_value(text, value, shown),
                    Origin::Relayed => mask.without_texts(text),
                })
            }
        };
        masked.set(name, error);
    }
    masked
}

fn of_value(error: &FieldError, value: &Value, shown: &Value) -> FieldError {
    match (error, value) {
        _ if value == shown => error.clone(),
        (FieldError::Fields(errors), Value::Object(_)) => of_fields(errors, value, shown).into(),
        (FieldError::List(errors), Value::Array(_)) => {
            let masked = errors.iter().enumerate().map(|(at, error)| {
                Some(of_value(
                    error.as_ref()?,
                    &value[at],
                    shown.get(at).unwrap_or(shown),
                ))
            });
            FieldError::List(masked.collect())
        }
        _ => {
            let mask = MessageMask::new(secrets(value, shown));
            each_message(error, &|text, origin| match origin {
                Origin::Value => shown_value(text, value, shown),
                Origin::Relayed => mask.apply(text),
            })
        }
    }
}

/// Returns what a message may show of `quoted`, which is `value` or a part of it. `shown` is the masked form of `value`.
fn shown_value(quoted: &str, value: &Value, shown: &Value) -> String {
    let texts = texts(value, shown);
    let mut hidden = texts.iter().filter(|(text, shown)| text != shown);
    if let Some((_, shown)) = hidden.find(|(text, _)| text == quoted) {
        return shown.clone();
    }
    let is_secret = secrets(value, shown).contains(&quoted);
    let is_public = !is_secret && texts.iter().any(|(_, shown)| shown.contains(quoted));
    let is_shown = is_public || is_bare_code(quoted);
    (if is_shown { quoted } else { MASK }).to_owned()
}

/// Returns the scalars in `value` as messages quote them, each with its masked form.
fn texts(value: &Value, shown: &Value) -> Vec<(String, String)> {
    match value {
        Value::Array(list) => {
            let elements = list.iter().enumerate();
            elements
                .flat_map(|(at, inner)| texts(inner, shown.get(at).unwrap_or(shown)))
                .collect()
        }
        Value::Object(members) => {
            let members = members.iter();
            members
                .flat_map(|(name, inner)| {
                    let mut found = texts(inner, shown.get(name).unwrap_or(shown));
                    found.extend(shown.get(name).map(|_| (name.clone(), name.clone())));
                    found
                })
                .collect()
        }
        _ => vec![(lua::text(value), lua::text(shown))],
    }
}

/// Applies `change` to the inserted parts of all messages in `error`.
fn each_message(error: &FieldError, change: &dyn Fn(&str, Origin) -> String) -> FieldError {
    match error {
        FieldError::Text(message) => Message::with_inserted(message, change).into(),
        FieldError::List(list) => {
            let changed = list
                .iter()
                .map(|inner| Some(each_message(inner.as_ref()?, change)));
            FieldError::List(changed.collect())
        }
        FieldError::Fields(errors) => {
            let mut changed = FieldErrors::new();
            errors
                .iter()
                .for_each(|(name, inner)| changed.set(name, each_message(inner, change)));
            changed.into()
        }
    }
}

/// Returns the secret strings in `value`, which are the parts that are masked in `shown`.
fn secrets<'v>(value: &'v Value, shown: &'v Value) -> Vec<&'v str> {
    match value {
        _ if value == shown => Vec::new(),
        Value::String(text) => {
            let (parts, _) = hidden_parts(text, shown.as_str().unwrap_or(MASK));
            parts.iter().map(|part| part.secret).collect()
        }
        Value::Array(list) => {
            let elements = list.iter().enumerate();
            elements
                .flat_map(|(at, inner)| secrets(inner, shown.get(at).unwrap_or(shown)))
                .collect()
        }
        Value::Object(members) => {
            let members = members.iter();
            members
                .flat_map(|(name, inner)| secrets(inner, shown.get(name).unwrap_or(shown)))
                .collect()
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Field, PluginSchema, Registry, WriteContext};
    use serde_json::json;

    #[test]
    fn a_secret_is_masked_however_a_message_quotes_it() {
        let print = r#"[string "print("]:1: unexpected symbol near '<eof>'"#;
        for (secret, message, expected) in [
            (
                "Bearer abc\n",
                "invalid value: A:Bearer abc\n",
                "invalid value: A:******\n",
            ),
            ("a\nT0ken", r#"bad "a\nT0ken""#, r#"bad "a\n******""#),
            ("a\nT0ken b", r#"bad "a\nT0ken""#, r#"bad "a\******""#),
            ("value", "invalid value: a:value", "invalid value: a:******"),
            ("(T0KEN", "regex '(t0ken' is open", "regex '(******' is open"),
            (
                "function f() return 'sk_live_123456' sesame",
                r#"error parsing pre-function: [string "f() return 'sk_live_12..."]:1: near 'sesame'"#,
                r#"error parsing pre-function: [string "f() return '******..."]:1: near '******'"#,
            ),
            ("print(", print, print),
            ("abcd", "invalid value: abcd", "invalid value: abcd"),
        ] {
            assert_eq!(MessageMask::new([secret]).apply(message), expected);
        }
    }

    fn message(config: &Value) -> String {
        let fields = vec![
            ("word", Field::string().matches("^a$")),
            ("pin", Field::string().matches("^[0-9]+$").secret()),
            ("store", Field::record(vec![("password", Field::string())])),
        ];
        let plugin = PluginSchema::new("p", fields).old_name("login", Field::string(), "store.password");
        let registry = Registry::new(vec![plugin]).unwrap();
        let record = json!({"name": "p", "config": config})
            .as_object()
            .cloned()
            .unwrap();
        let mut random = || [1; 16];
        let context = &mut WriteContext::new(1_000, &mut random);
        let checked = registry.check_only(registry.entity("plugins").unwrap(), record, context);
        checked.unwrap_err().message()
    }

    #[test]
    fn the_error_about_a_deprecated_name_has_neither_value() {
        let message = message(&json!({"login": "sesame", "store": {"password": "Sesame-2"}}));
        assert!(
            message.contains("login = ****** vs store.password = ******"),
            "{message}"
        );
    }

    #[test]
    fn a_quoted_secret_is_masked_at_any_length_and_the_words_around_it_stay() {
        for secret in ["x", "ab", "value", "invalid", "invalid value", ": ", "pin"] {
            assert_eq!(
                message(&json!({ "pin": secret })),
                "schema violation (config.pin: invalid value: ******)",
                "{secret}"
            );
        }
        let message = message(&json!({"login": "a", "store": {"password": "b"}}));
        assert!(
            message.contains("mismatch: login = ****** vs store.password = ******"),
            "{message}"
        );
    }

    #[test]
    fn the_error_of_a_public_field_does_not_confirm_a_guessed_secret() {
        let message = message(&json!({"word": "Sesame", "store": {"password": "Sesame"}}));
        assert!(message.contains("invalid value: Sesame"), "{message}");
    }
}
