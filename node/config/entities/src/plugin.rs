//! An instance of a plugin.

use crate::Reference;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;
use troop_schema::Record;
use uuid::Uuid;

#[derive(Debug, Deserialize)]
pub struct PluginRecord {
    pub id: Uuid,
    pub name: String,
    pub instance_name: Option<String>,
    pub enabled: bool,
    pub config: Option<Record>,
    pub protocols: Option<Vec<String>>,
    pub route: Option<Reference>,
    pub service: Option<Reference>,
    pub consumer: Option<Reference>,
    pub consumer_group: Option<Reference>,
    pub ordering: Option<Arc<OrderingRecord>>,
    pub tags: Option<Vec<String>>,
    #[serde(skip)]
    pub is_unreadable: bool,
}

impl PluginRecord {
    /// Recovers the scope of a plugin instance whose record cannot be fully deserialized. A scope field that cannot be
    /// read is treated as no restriction.
    pub fn unreadable(id: Uuid, record: &Value) -> Self {
        let reference = |field: &str| Reference::deserialize(&record[field]).ok();
        let all_protocols = || vec!["http".to_owned(), "tcp".to_owned()];
        PluginRecord {
            id,
            name: record["name"].as_str().unwrap_or("without a name").to_owned(),
            instance_name: None,
            enabled: record["enabled"] != false,
            config: None,
            protocols: Some(Vec::deserialize(&record["protocols"]).unwrap_or_else(|_| all_protocols())),
            route: reference("route"),
            service: reference("service"),
            consumer: reference("consumer"),
            consumer_group: reference("consumer_group"),
            ordering: None,
            tags: None,
            is_unreadable: true,
        }
    }
}

/// The plugins that an instance must run before and after.
#[derive(Debug, Default, Deserialize)]
pub struct OrderingRecord {
    before: Option<OrderedPlugins>,
    after: Option<OrderedPlugins>,
}

#[derive(Debug, Deserialize)]
struct OrderedPlugins {
    access: Option<Vec<String>>,
}

impl OrderingRecord {
    pub fn is_before(&self, plugin: &str) -> bool {
        OrderedPlugins::has(self.before.as_ref(), plugin)
    }

    pub fn is_after(&self, plugin: &str) -> bool {
        OrderedPlugins::has(self.after.as_ref(), plugin)
    }
}

impl OrderedPlugins {
    fn has(plugins: Option<&Self>, plugin: &str) -> bool {
        let names = plugins.and_then(|plugins| plugins.access.as_ref());
        names.is_some_and(|names| names.iter().any(|name| name == plugin))
    }
}
