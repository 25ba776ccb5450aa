//! A kind of plugin: its name, schema and priority, and how to make a handler from a stored instance.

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

/// One stored instance of a plugin.
#[derive(Clone, Copy)]
pub struct Setup<'a> {
    /// The instance's id.
    pub id: Uuid,
    /// The entities that the instance is limited to.
    pub scope: Scope,
    /// The instance's configuration.
    pub config: &'a Record,
    /// Runs work that requests must not wait for.
    pub background_tasks: &'a Arc<dyn BackgroundTasks>,
}

impl Setup<'_> {
    /// The configuration as a struct whose fields have the names of the schema's. It need not have all of them.
    ///
    /// At any depth, a field that is not stored has its default, and a number without a fraction reads as an
    /// integer. Null reads as `None`, as `false`, as an empty list or map, or else as the default; a text, number
    /// or enum without one needs an `Option`. Instead of `#[serde(flatten)]`, read several structs.
    ///
    /// # Errors
    /// The struct has a field that the plugin's schema lacks, or one of another type.
    pub fn read<T: DeserializeOwned>(&self, plugin: &dyn Plugin) -> Result<T, Misconfigured> {
        typed_config::read(self.config, &|| plugin.schema()).map_err(misconfigured)
    }
}

/// As [`Setup::read`], for code that serves plugins with different schemas. No defaults are known, so a field that
/// may be absent needs an `Option` or `#[serde(default)]`.
///
/// # Errors
/// A field is missing or has another type.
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
    /// What is wrong with it. Never contains the value, which may be a secret.
    pub reason: String,
}

/// For plugins whose name people have given to Lua plugins too. A node that lacks those files must not run the
/// instances with the bundled code, which lacks their checks.
///
/// # Errors
/// The configuration has a field that the plugin lacks.
pub fn refuse_foreign(config: &Record, plugin: &dyn Plugin) -> Result<(), Misconfigured> {
    let schema = plugin.schema();
    let is_own = |name: &&String| schema.config().fields().any(|(own, _)| own == *name);
    match config.keys().find(|name| !is_own(name)) {
        None => Ok(()),
        Some(name) => Err(Misconfigured {
            field: "*",
            reason: format!(
                "the bundled plugin has no field `{name}`; install the Lua plugin that this instance was made for, and name it in `plugins`"
            ),
        }),
    }
}

/// A kind of plugin.
pub trait Plugin: Send + Sync {
    /// Its name in the Admin API.
    fn name(&self) -> &'static str;

    /// Plugins with a higher priority run first.
    fn priority(&self) -> i32;

    /// The Kong version with which it is compatible.
    fn version(&self) -> &'static str {
        "3.9.1"
    }

    /// The schema of its configuration.
    fn schema(&self) -> PluginSchema;

    /// Whether it only reports requests, as logs, metrics or traces. An instance that cannot be configured then
    /// reports nothing; one of any other plugin fails its requests.
    fn only_observes(&self) -> bool {
        false
    }

    /// Writes the metrics that its instances collected on this node.
    fn report(&self, _node: &Node, _out: &mut Exposition) {}

    /// Whether the metrics of the node are to include the health of all targets.
    fn reports_target_health(&self) -> bool {
        false
    }

    /// What its code names and this node lacks, each with what to do. Requests fail when they get there.
    fn missing(&self) -> &[String] {
        &[]
    }

    /// Endpoints that the plugin adds to the Admin API.
    fn admin_endpoints(&self) -> Option<Arc<dyn AdminEndpoints>> {
        None
    }

    /// Certificates for server names that have none in the configuration.
    fn certificate_source(&self) -> Option<Arc<dyn CertificateSource>> {
        None
    }

    /// Handles a message that was sent with [`Records::broadcast`]. Every node gets all of them in the same
    /// order, before it serves later changes. `None` means that some were lost. It must not block.
    fn receive(&self, _message: Option<&Bytes>) {}

    /// Called on each worker thread when it starts, in the thread's `LocalSet`, also without instances.
    fn start_worker(&self) {}

    /// Called on each worker thread after its last request, in the thread's `LocalSet`. The thread ends when all
    /// plugins are done, so each must have a limit.
    fn stop_worker(&self) -> LocalBoxFuture<'static, ()> {
        Box::pin(ready(()))
    }

    /// Makes a handler for one instance. The configuration is parsed here, once.
    ///
    /// # Errors
    /// [`Misconfigured`] names the field. Requests of the instance then fail, see [`Plugin::only_observes`].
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

    /// For an instance that cannot be configured, most often for a missing secret: a configuration that can safely serve
    /// in its place, while the node warns of the problem. `is_usable` tries one. All have their vault references
    /// unresolved. With `None`, the requests of the instance fail.
    fn usable_part(&self, _config: &Record, _is_usable: &dyn Fn(Record) -> bool) -> Option<Record> {
        None
    }
}

/// Starts background tasks and gives them access to the store.
///
/// A handler must not delay a request, so slow work, such as sending log batches, runs in a background task.
/// At shutdown a task is told when the last request has ended. It then has a limited time to finish.
pub trait BackgroundTasks: Send + Sync {
    /// Runs a task outside the worker threads. The task must end by itself once no handler can send it more
    /// work.
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>);

    /// Resolves when the last request has ended. Tasks that still run some time later are aborted.
    fn closing(&self) -> BoxFuture<'static, ()>;

    /// The current record from the store, or `None` if there is none.
    ///
    /// # Errors
    /// The store could not be read, so it is unknown whether the record exists.
    fn record(
        &self,
        entity: &'static str,
        id: Uuid,
    ) -> BoxFuture<'static, Result<Option<Record>, LookupError>>;

    /// The memory that the whole node may use.
    fn memory_max_bytes(&self) -> u64 {
        u64::MAX
    }

    /// Whether the handler is made only to validate a write, and is dropped with its tasks. The result of
    /// [`Plugin::configure`] must then not depend on the environment of this node, and nothing is to be logged.
    fn is_for_validation(&self) -> bool {
        false
    }

    /// Writes records and sends messages to all nodes.
    fn records(&self) -> Arc<dyn Records> {
        Arc::new(NoRecords)
    }
}
