//! An instance of a plugin.

use crate::{plugin_config::PluginConfig, reference::Reference, split_record::split_record};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

split_record! {
    #[derive(Clone, Debug)]
    pub struct PluginRecord {
        pub id: Uuid,
        #[serde(default)]
        pub config: PluginConfig,
        pub route: Option<Reference>,
        pub service: Option<Reference>,
        pub consumer: Option<Reference>,
        pub consumer_group: Option<Reference>,
    }

    #[derive(Clone, Debug)]
    pub struct PluginOptions {
        pub name: String,
        pub instance_name: Option<String>,
        pub enabled: bool,
        pub protocols: Option<Vec<String>>,
        pub ordering: Option<Arc<OrderingRecord>>,
        pub external_only: Option<bool>,
        pub tags: Option<Vec<String>>,
        /// Whether only some fields could be read. Such an instance must fail the requests in its scope.
        #[serde(skip)]
        pub is_unreadable: bool,
    }
}

impl PluginRecord {
    /// Parses the JSON of an instance. The members of a stored instance are sorted, so its `config` comes first and can be read
    /// apart from the others.
    pub(crate) fn read(json: &str) -> serde_json::Result<Self> {
        let apart = json.strip_prefix(r#"{"config":"#).and_then(|members| {
            let (config, rest) = PluginConfig::read_start(members)?;
            let others = serde_json::from_str(&["{", rest.strip_prefix(',')?].concat()).ok()?;
            Some(PluginRecord { config, ..others })
        });
        apart.map_or_else(|| serde_json::from_str(json), Ok)
    }

    /// Returns a copy for keeping, whose `config` is packed.
    #[must_use]
    pub fn packed(&self) -> Self {
        PluginRecord {
            config: self.config.packed(),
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
        self.ordering == other.ordering
            && (self.config.text() == other.config.text() || self.config.get() == other.config.get())
    }
}

/// The plugins that an instance must run before and after.
#[derive(Debug, Default, Deserialize, Serialize, PartialEq, Hash)]
pub struct OrderingRecord {
    before: Option<OrderedPlugins>,
    after: Option<OrderedPlugins>,
}

#[derive(Debug, Deserialize, Serialize, PartialEq, Hash)]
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
