//! Refuses to store a plugin instance if its bundled plugin cannot be configured with it. The check calls the plugin's
//! `configure`, so a schema need not repeat the requirements of the plugin's code.
//!
//! Inputs that can differ between nodes are not checked: an instance that refers to a file or to a vault secret skips
//! this check.

use futures_util::future::{BoxFuture, pending, ready};
use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{BackgroundTasks, LookupError, Misconfigured, Plugin, Scope, Setup};
use troop_schema::{Descriptors, FieldErrors, MASK, Meaning, PluginSchema, Record, is_vault_reference};
use uuid::Uuid;

/// Returns a plugin's schema. For a bundled plugin, it includes the check that calls `configure`.
pub(crate) fn schema(plugin: &dyn Plugin, fresh: fn(&str) -> Option<Arc<dyn Plugin>>) -> PluginSchema {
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
        // The check uses a fresh plugin object, because a plugin tracks its instances and shares state between them.
        let configured = fresh(name).map_or(Ok(()), |plugin| configure(&*plugin, instance));
        configured.map_err(|error| {
            let mut errors = FieldErrors::new();
            errors.set_path(&format!("config.{}", error.field), error.reason);
            errors
        })
    })
}

/// Whether the configuration contains a vault reference or a masked secret, whose real value is not available here.
fn lacks_a_secret(value: &Value) -> bool {
    match value {
        Value::Array(list) => list.iter().any(lacks_a_secret),
        Value::Object(members) => members.values().any(lacks_a_secret),
        text => is_vault_reference(text) || text == MASK,
    }
}

fn configure(plugin: &dyn Plugin, instance: &Value) -> Result<(), Misconfigured> {
    // A declarative file may refer to an entity by name instead of by id, so every reference is replaced with the nil
    // UUID.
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

/// A task runner that drops every task, so that validation never contacts a host from the configuration.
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
