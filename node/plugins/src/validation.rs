//! Refuses the write of an instance that its bundled plugin cannot be configured with. The check is the plugin's own
//! `configure`, so a schema need not repeat what the code of its plugin requires.
//!
//! What differs between nodes is not checked: an instance that names a file or a secret in a vault is only stored.

use futures_util::future::{BoxFuture, pending, ready};
use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{BackgroundTasks, LookupError, Misconfigured, Plugin, Scope, Setup};
use troop_schema::{Descriptors, FieldErrors, MASK, Meaning, PluginSchema, Record, is_vault_reference};
use uuid::Uuid;

/// Returns the schema of a plugin, with the check if the plugin is a bundled one.
pub(crate) fn schema(plugin: &dyn Plugin, bundled: fn() -> Vec<Arc<dyn Plugin>>) -> PluginSchema {
    let (name, schema) = (plugin.name(), plugin.schema());
    if !schema.is_described() {
        return schema;
    }
    let descriptor = Descriptors::of([&schema]).get(name);
    schema.last_check(move |instance| {
        let config = &instance["config"];
        let names_file = descriptor.values(Meaning::File, config).next().is_some();
        if instance["enabled"] == false || names_file || lacks_a_secret(config) {
            return Ok(());
        }
        // A plugin remembers its instances and shares state between them, so the check gets a plugin of its own.
        let plugin = bundled().into_iter().find(|own| own.name() == name);
        let configured = plugin.map_or(Ok(()), |plugin| configure(&*plugin, instance));
        configured.map_err(|error| {
            let mut errors = FieldErrors::new();
            errors.set_path(&format!("config.{}", error.field), error.reason);
            errors
        })
    })
}

/// Whether a secret is in a vault, or was sent back as the asterisks that stand for it.
fn lacks_a_secret(value: &Value) -> bool {
    match value {
        Value::Array(list) => list.iter().any(lacks_a_secret),
        Value::Object(members) => members.values().any(lacks_a_secret),
        text => is_vault_reference(text) || text == MASK,
    }
}

fn configure(plugin: &dyn Plugin, instance: &Value) -> Result<(), Misconfigured> {
    // A file may refer to an entity by its name, so only the presence of a reference counts.
    let parent = |field: &str| (!instance[field].is_null()).then_some(Uuid::nil());
    let (no_tasks, no_config): (Arc<dyn BackgroundTasks>, _) = (Arc::new(NoTasks), Record::new());
    let setup = Setup {
        id: Uuid::nil(),
        scope: Scope {
            route: parent("route"),
            service: parent("service"),
            consumer: parent("consumer"),
        },
        config: instance["config"].as_object().unwrap_or(&no_config),
        background_tasks: &no_tasks,
    };
    match parent("consumer_group") {
        Some(group) => plugin.configure_for_group(&setup, group).map(drop),
        None => plugin.configure(&setup).map(drop),
    }
}

/// Drops every task, so that no host of the configuration is contacted.
struct NoTasks;

impl BackgroundTasks for NoTasks {
    fn spawn(&self, _: &'static str, _: BoxFuture<'static, ()>) {}

    fn closing(&self) -> BoxFuture<'static, ()> {
        Box::pin(pending())
    }

    fn record(&self, _: &'static str, _: Uuid) -> BoxFuture<'static, Result<Option<Record>, LookupError>> {
        Box::pin(ready(Ok(None)))
    }

    fn is_for_validation(&self) -> bool {
        true
    }
}
