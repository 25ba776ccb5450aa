//! The text of a validation error. It remembers which of its parts are troop's own words, which are quoted values and
//! which come from a parser or a plugin, so that a secret is masked where it was put in and no other word is touched.

use std::{fmt, ops::Deref, ops::Range};

/// Where a part of a message comes from, unless it is troop's own wording.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The validated value, or a part of it.
    Value,
    /// Text that somebody else has worded, and that may quote anything.
    Relayed,
}

/// A message. A constant converts into troop's own words. A `String` converts into relayed text, because nothing is
/// known about what it quotes.
#[derive(Clone, Debug, Default)]
pub struct Message {
    text: String,
    inserted: Vec<(Range<usize>, Origin)>,
}

impl Message {
    /// Starts a message with words that quote nothing which could be a secret.
    pub fn own(words: impl Into<String>) -> Self {
        Message {
            text: words.into(),
            inserted: Vec::new(),
        }
    }

    /// Returns a message that quotes the validated value, or a part of it, between two constants.
    pub fn quoting(before: &'static str, value: &str, after: &'static str) -> Self {
        Message::own(before).value(value).words(after)
    }

    #[must_use]
    pub fn words(mut self, words: &str) -> Self {
        self.text.push_str(words);
        self
    }

    /// Appends the validated value or a part of it. It is masked if it is a secret, however short it is.
    #[must_use]
    pub fn value(self, value: &str) -> Self {
        self.insert(value, Origin::Value)
    }

    /// Appends what a parser or a plugin has said. That text is searched for the secrets of the validated value.
    #[must_use]
    pub fn relaying(self, text: impl fmt::Display) -> Self {
        self.insert(&text.to_string(), Origin::Relayed)
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    fn insert(mut self, text: &str, origin: Origin) -> Self {
        let start = self.text.len();
        self.text.push_str(text);
        self.inserted.push((start..self.text.len(), origin));
        self
    }

    /// Replaces each inserted part with what `shown` returns for it.
    pub(crate) fn with_inserted(&self, shown: impl Fn(&str, Origin) -> String) -> Self {
        let (mut changed, mut copied) = (Message::default(), 0);
        for (place, origin) in &self.inserted {
            changed = changed
                .words(&self.text[copied..place.start])
                .insert(&shown(&self.text[place.clone()], *origin), *origin);
            copied = place.end;
        }
        changed.words(&self.text[copied..])
    }
}

impl From<&'static str> for Message {
    fn from(words: &'static str) -> Self {
        Message::own(words)
    }
}

impl From<String> for Message {
    fn from(text: String) -> Self {
        Message::default().relaying(text)
    }
}

/// Messages are equal if they read the same.
impl PartialEq for Message {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Message {}

impl Deref for Message {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
