//! The `Plugin` trait: a plugin's name, schema and priority, and how it creates a handler from a stored instance.

use crate::{
    admin_endpoints::AdminEndpoints,
    certificates::CertificateSource,
    chain::Scope,
    exchange::Node,
    handler::Handler,
    lookup::LookupError,
    records::{NoRecords, Records},
    typed_config,
};
use bytes::Bytes;
use futures_util::future::{BoxFuture, LocalBoxFuture, ready};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use thiserror::Error;
use troop_schema::{PluginSchema, Record};
use troop_telemetry::Exposition;
use uuid::Uuid;

/// The stored plugin instance from which a handler is created.
#[derive(Clone, Copy)]
pub struct Setup<'a> {
    /// The instance's id.
    pub id: Uuid,
    /// The route, service and consumer that the instance is limited to.
    pub scope: Scope,
    /// The instance's configuration.
    pub config: &'a Record,
    /// The spawner for background work that requests must not wait for.
    pub background_tasks: &'a Arc<dyn BackgroundTasks>,
}

impl Setup<'_> {
    /// Deserializes the configuration into a struct whose fields are named as in the schema. The struct may omit
    /// fields.
    ///
    /// At any depth, a missing field takes its default, and a number without a fraction can be read as an integer. Null
    /// becomes `None`, `false`, an empty list or map, or else the default, so a string, number or enum without a
    /// default needs an `Option`. If a field's default turns a protection on, null always becomes that default.
    /// `#[serde(flatten)]` is not supported, so read several structs instead.
    ///
    /// # Errors
    /// The struct has a field that the plugin's schema lacks, or that has a different type.
    pub fn read<T: DeserializeOwned>(&self, plugin: &dyn Plugin) -> Result<T, Misconfigured> {
        typed_config::read(self.config, &|| plugin.schema()).map_err(misconfigured)
    }
}

/// Like [`Setup::read`], for code that is shared by plugins with different schemas. No defaults are applied, so a field
/// that may be absent needs an `Option` or `#[serde(default)]`.
///
/// # Errors
/// A field is missing or has a different type.
pub fn read_part<T: DeserializeOwned>(config: &Record) -> Result<T, Misconfigured> {
    typed_config::read_without_schema(config).map_err(misconfigured)
}

fn misconfigured(error: typed_config::FieldError) -> Misconfigured {
    Misconfigured {
        field: error.field,
        reason: error.reason.to_owned(),
    }
}

/// A stored configuration that passed the schema but that the plugin cannot use.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
#[error("{field}: {reason}")]
pub struct Misconfigured {
    /// Name of the configuration field.
    pub field: &'static str,
    /// What is wrong with the field. It never contains the value, which may be a secret.
    pub reason: String,
}

/// Rejects a configuration that was written for a Lua plugin with the same name as this bundled plugin. A node that
/// lacks the Lua files must not run such an instance with the bundled code, which lacks the Lua plugin's checks.
///
/// # Errors
/// The configuration has a field that the bundled plugin does not have.
pub fn refuse_foreign(config: &Record, plugin: &dyn Plugin) -> Result<(), Misconfigured> {
    let schema = plugin.schema();
    let is_known = |name: &&String| {
        schema
            .config()
            .fields()
            .any(|(field_name, _)| field_name == *name)
    };
    match config.keys().find(|name| !is_known(name)) {
        None => Ok(()),
        Some(name) => Err(Misconfigured {
            field: "*",
            reason: format!(
                "the bundled plugin has no field `{name}`; install the Lua plugin that this instance was made for, and name it in `plugins`"
            ),
        }),
    }
}

/// A type of plugin, from which a handler is created for each configured instance.
pub trait Plugin: Send + Sync {
    /// Returns the plugin's name, as used in the Admin API.
    fn name(&self) -> &'static str;

    /// Returns the plugin's priority. Plugins with a higher priority run first.
    fn priority(&self) -> i32;

    /// Returns the Kong version with which the plugin is compatible.
    fn version(&self) -> &'static str {
        "3.9.1"
    }

    /// Returns the schema of the plugin's configuration.
    fn schema(&self) -> PluginSchema;

    /// Returns whether the plugin only reports on requests, through logs, metrics or traces. If so, a misconfigured
    /// instance merely reports nothing, whereas for other plugins it fails the requests.
    fn only_observes(&self) -> bool {
        false
    }

    /// Returns whether instances with equal settings may use one handler. That requires a handler which keeps no state and
    /// depends on nothing but [`Setup::config`]. [`Plugin::configure`] may then get the nil id and the global scope.
    fn shares_handlers(&self) -> bool {
        false
    }

    /// Writes the metrics that the plugin's instances have collected on this node.
    fn report(&self, _node: &Node, _out: &mut Exposition) {}

    /// Returns whether the node's metrics should include the health of all targets.
    fn reports_target_health(&self) -> bool {
        false
    }

    /// Returns the modules and functions that the plugin's code uses but this node lacks, each with a hint. Requests
    /// fail when they reach that code.
    fn missing(&self) -> &[String] {
        &[]
    }

    /// Returns the endpoints that the plugin adds to the Admin API.
    fn admin_endpoints(&self) -> Option<Arc<dyn AdminEndpoints>> {
        None
    }

    /// Returns a source of certificates for server names that have none in the configuration.
    fn certificate_source(&self) -> Option<Arc<dyn CertificateSource>> {
        None
    }

    /// Handles a message sent with [`Records::broadcast`]. Every node gets all messages in the same order, before it
    /// serves later changes. `None` means that some messages were lost. This method must not block.
    fn receive(&self, _message: Option<&Bytes>) {}

    /// Called when each worker thread starts, inside its `LocalSet`, even if the plugin has no instances.
    fn start_worker(&self) {}

    /// Called on each worker thread after its last request, inside its `LocalSet`. The thread waits for all plugins, so
    /// the future must finish within a bounded time.
    fn stop_worker(&self) -> LocalBoxFuture<'static, ()> {
        Box::pin(ready(()))
    }

    /// Creates the handler for one instance, parsing its configuration once.
    ///
    /// # Errors
    /// [`Misconfigured`] names the invalid field. The instance's requests then fail, unless [`Plugin::only_observes`]
    /// is true.
    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured>;

    /// Called instead of [`Plugin::configure`] for an instance that is scoped to the consumer group with this id.
    ///
    /// # Errors
    /// As [`Plugin::configure`].
    fn configure_for_group(
        &self,
        setup: &Setup<'_>,
        _group: Uuid,
    ) -> Result<Arc<dyn Handler>, Misconfigured> {
        self.configure(setup)
    }

    /// Returns a reduced configuration that can safely be used while an instance cannot be configured, most often
    /// because a secret is missing. The node still warns about the problem. `is_usable` tests a candidate, and vault
    /// references are unresolved in all these configurations. If the result is `None`, the instance's requests fail.
    fn usable_part(&self, _config: &Record, _is_usable: &dyn Fn(Record) -> bool) -> Option<Record> {
        None
    }
}

/// Starts background tasks and gives them access to the store.
///
/// A handler must not delay a request, so slow work such as sending log batches runs in a background task. At shutdown,
/// tasks are notified when the last request has ended, and then have a limited time to finish.
pub trait BackgroundTasks: Send + Sync {
    /// Runs a task outside the worker threads. The task must end by itself once no handler can send it more
    /// work.
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>);

    /// Resolves when the last request has ended. Tasks that are still running after a grace period are aborted.
    fn closing(&self) -> BoxFuture<'static, ()>;

    /// Reads a record from the store, and returns `None` if it does not exist.
    ///
    /// # Errors
    /// The store could not be read, so it is unknown whether the record exists.
    fn record(
        &self,
        entity: &'static str,
        id: Uuid,
    ) -> BoxFuture<'static, Result<Option<Record>, LookupError>>;

    /// Returns the memory limit of the whole node.
    fn memory_max_bytes(&self) -> u64 {
        u64::MAX
    }

    /// Returns whether the handler is being created only to validate a write, and will be dropped together with its
    /// tasks. If so, [`Plugin::configure`] must not depend on this node's environment, and must not log.
    fn is_for_validation(&self) -> bool {
        false
    }

    /// Returns the interface for writing records and broadcasting messages to all nodes.
    fn records(&self) -> Arc<dyn Records> {
        Arc::new(NoRecords)
    }
}

impl troop_dependency::Tasks for dyn BackgroundTasks {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        BackgroundTasks::spawn(self, name, task);
    }

    fn closing(&self) -> BoxFuture<'static, ()> {
        BackgroundTasks::closing(self)
    }
}
