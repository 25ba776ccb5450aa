//! An instance of a plugin.

use crate::reference::Reference;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use std::{borrow::Cow, fmt, sync::Arc};
use troop_schema::Record;
use uuid::Uuid;

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct PluginRecord {
    pub id: Uuid,
    pub name: String,
    pub instance_name: Option<String>,
    pub enabled: bool,
    #[serde(default)]
    pub config: PluginConfig,
    pub protocols: Option<Vec<String>>,
    pub route: Option<Reference>,
    pub service: Option<Reference>,
    pub consumer: Option<Reference>,
    pub consumer_group: Option<Reference>,
    pub ordering: Option<Arc<OrderingRecord>>,
    pub tags: Option<Vec<String>>,
    /// Whether only some fields could be read. Such an instance must fail the requests in its scope.
    #[serde(skip)]
    pub is_unreadable: bool,
}

impl PluginRecord {
    /// Returns a copy for keeping, whose `config` is packed.
    #[must_use]
    pub fn packed(&self) -> Self {
        let config = match &self.config {
            PluginConfig::Parsed(tree) => PluginConfig::Packed(tree.to_string().into()),
            packed @ PluginConfig::Packed(_) => packed.clone(),
        };
        PluginRecord {
            config,
            ..self.clone()
        }
    }

    /// Returns the names of the plugins that this instance must run before in the `access` phase.
    pub fn before(&self) -> &[String] {
        self.ordering.as_deref().map_or(&[], OrderingRecord::before)
    }

    /// Returns the names of the plugins that this instance must run after in the `access` phase.
    pub fn after(&self) -> &[String] {
        self.ordering.as_deref().map_or(&[], OrderingRecord::after)
    }

    /// Returns whether two instances of a plugin do the same, whatever their scopes are.
    pub fn is_configured_like(&self, other: &PluginRecord) -> bool {
        self.ordering == other.ordering && self.config.get() == other.config.get()
    }
}

/// The `config` of an instance. Its fields are the plugin's business, so it stays JSON.
#[derive(Clone)]
pub enum PluginConfig {
    Parsed(Arc<Value>),
    /// The JSON text, which takes an eighth of the memory.
    Packed(Arc<str>),
}

impl PluginConfig {
    /// Returns the configuration, which is an object or null.
    pub fn get(&self) -> Cow<'_, Value> {
        match self {
            PluginConfig::Parsed(tree) => Cow::Borrowed(tree),
            PluginConfig::Packed(text) => Cow::Owned(serde_json::from_str(text).unwrap_or_default()),
        }
    }

    pub fn to_record(&self) -> Record {
        match self.get().into_owned() {
            Value::Object(record) => record,
            _ => Record::new(),
        }
    }
}

impl Default for PluginConfig {
    fn default() -> Self {
        PluginConfig::Parsed(Arc::default())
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
        Ok(PluginConfig::Parsed(Arc::new(
            record.map_or(Value::Null, Value::Object),
        )))
    }
}

impl Serialize for PluginConfig {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.get().serialize(to)
    }
}

/// The plugins that an instance must run before and after.
#[derive(Debug, Default, Deserialize, Serialize, PartialEq)]
pub struct OrderingRecord {
    before: Option<OrderedPlugins>,
    after: Option<OrderedPlugins>,
}

#[derive(Debug, Deserialize, Serialize, PartialEq)]
struct OrderedPlugins {
    access: Option<Vec<String>>,
}

impl OrderingRecord {
    pub fn is_before(&self, plugin: &str) -> bool {
        self.before().iter().any(|name| name == plugin)
    }

    pub fn is_after(&self, plugin: &str) -> bool {
        self.after().iter().any(|name| name == plugin)
    }

    fn before(&self) -> &[String] {
        OrderedPlugins::names(self.before.as_ref())
    }

    fn after(&self) -> &[String] {
        OrderedPlugins::names(self.after.as_ref())
    }
}

impl OrderedPlugins {
    fn names(plugins: Option<&Self>) -> &[String] {
        plugins
            .and_then(|plugins| plugins.access.as_deref())
            .unwrap_or_default()
    }
}
