//! The `config` of a plugin instance. Its fields are the plugin's business, so it stays JSON. It is kept as text, which takes an
//! eighth of the memory of a tree, and equal texts are stored once.

use crate::pool::Pool;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::IgnoredAny};
use serde_json::Value;
use std::{
    borrow::Cow,
    fmt,
    sync::{Arc, OnceLock},
};
use troop_schema::Record;

/// A text that this many instances share also keeps its tree, which then costs each of them no more than a text of its own.
const POPULAR_USERS: usize = 8;

static TEXTS: Pool<Text> = Pool::new();

#[derive(Clone)]
pub struct PluginConfig {
    text: Arc<Text>,
    /// The tree of a configuration that has just been parsed, and will probably be compiled next.
    parsed: Option<Arc<Value>>,
}

struct Text {
    json: Box<str>,
    popular_tree: OnceLock<Box<Value>>,
}

impl PluginConfig {
    /// Returns the configuration, which is an object or null.
    pub fn get(&self) -> Cow<'_, Value> {
        let parse = || serde_json::from_str(&self.text.json).unwrap_or_default();
        match &self.parsed {
            Some(tree) => Cow::Borrowed(tree),
            None if Arc::strong_count(&self.text) < POPULAR_USERS => Cow::Owned(parse()),
            None => Cow::Borrowed(self.text.popular_tree.get_or_init(|| Box::new(parse()))),
        }
    }

    pub fn to_record(&self) -> Record {
        match self.get().into_owned() {
            Value::Object(record) => record,
            _ => Record::new(),
        }
    }

    /// Returns the configuration as JSON text, which may hold secrets.
    pub fn text(&self) -> &str {
        &self.text.json
    }

    /// Returns a copy without a tree of its own.
    #[must_use]
    pub fn packed(&self) -> Self {
        PluginConfig {
            text: Arc::clone(&self.text),
            parsed: None,
        }
    }

    /// Reads the object at the start of `json`, and returns it with the rest of the text. A configuration that is already in
    /// use is not parsed again.
    pub(crate) fn read_start(json: &str) -> Option<(Self, &str)> {
        let mut values = serde_json::Deserializer::from_str(json).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let (own, rest) = json.split_at_checked(values.byte_offset())?;
        let config = match known(own) {
            Some(text) => PluginConfig { text, parsed: None },
            None => PluginConfig::new(own, Value::Object(serde_json::from_str(own).ok()?)),
        };
        Some((config, rest))
    }

    fn of_tree(tree: Value) -> Self {
        PluginConfig::new(&tree.to_string(), tree)
    }

    fn new(json: &str, tree: Value) -> Self {
        let text = known(json).unwrap_or_else(|| {
            let text = Text {
                json: json.into(),
                popular_tree: OnceLock::new(),
            };
            TEXTS.add(json, text)
        });
        PluginConfig {
            text,
            parsed: Some(Arc::new(tree)),
        }
    }
}

fn known(json: &str) -> Option<Arc<Text>> {
    TEXTS.find(json, |text| *text.json == *json)
}

impl Default for PluginConfig {
    fn default() -> Self {
        static NULL: OnceLock<PluginConfig> = OnceLock::new();
        NULL.get_or_init(|| PluginConfig::of_tree(Value::Null)).clone()
    }
}

/// A configuration may hold secrets, so none of it is shown.
impl fmt::Debug for PluginConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PluginConfig")
    }
}

impl<'de> Deserialize<'de> for PluginConfig {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let record = Option::<Record>::deserialize(from)?;
        Ok(PluginConfig::of_tree(record.map_or(Value::Null, Value::Object)))
    }
}

impl Serialize for PluginConfig {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.get().serialize(to)
    }
}
