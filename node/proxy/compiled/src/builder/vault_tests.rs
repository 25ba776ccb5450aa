//! Vault references are resolved when a configuration is compiled, and again when a vault changes.

use super::*;
use crate::builder::tests::{NoTasks, write};
use serde_json::{Value, json};
use std::sync::Mutex;
use tokio::runtime::Handle;
use troop_plugin_api::{Handler, Misconfigured, Phases, Plugin, Scope, Setup};
use troop_schema::{Field, PluginSchema};

/// The configurations that the plugin was compiled with.
#[derive(Default)]
struct RecordedConfigs(Mutex<Vec<String>>);

/// A test plugin that records its configuration, and rejects a `key` equal to this package's name.
struct RecordingPlugin(Arc<RecordedConfigs>);

struct Idle;

impl Handler for Idle {
    fn phases(&self) -> Phases {
        Phases::NONE
    }
}

impl Plugin for RecordingPlugin {
    fn name(&self) -> &'static str {
        "recording"
    }

    fn priority(&self) -> i32 {
        1
    }

    fn schema(&self) -> PluginSchema {
        PluginSchema::new("recording", vec![("key", Field::string().referenceable())])
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let key = setup
            .config
            .get("key")
            .and_then(Value::as_str)
            .unwrap_or_default();
        self.0.0.lock().expect("no panic").push(key.to_owned());
        if key == env!("CARGO_PKG_NAME") {
            return Err(Misconfigured {
                field: "key",
                reason: format!("'{key}' is no key"),
            });
        }
        Ok(Arc::new(Idle))
    }
}

struct TestConfig {
    recorded: Arc<RecordedConfigs>,
    plugin_registry: Arc<PluginRegistry>,
    resolver: Arc<Resolver>,
    compiled: CompiledConfig,
}

impl TestConfig {
    fn new() -> Self {
        let recorded = Arc::new(RecordedConfigs::default());
        TestConfig {
            plugin_registry: Arc::new(PluginRegistry::new(
                vec![Arc::new(RecordingPlugin(Arc::clone(&recorded)))],
                Arc::new(NoTasks),
            )),
            recorded,
            resolver: Resolver::new(Handle::current(), &Default::default(), Arc::default()),
            compiled: CompiledConfig::default(),
        }
    }

    fn put(&mut self, schema: &str, record: &Value) -> bool {
        let mut builder = ConfigBuilder::new(self.compiled.clone(), Arc::clone(&self.plugin_registry));
        let put = write(&mut builder, schema, record).is_ok();
        self.compiled = builder.finish(Revision::new(1), &self.resolver).0;
        put
    }

    /// Returns the first configuration warning, and checks that there is one exactly when the plugin chain fails
    /// requests.
    fn problem(&self) -> Option<String> {
        let chain = self.compiled.instances.chain(Scope::GLOBAL, &[]);
        let warnings = self.compiled.unusable.warnings();
        assert_eq!(chain[0].phases.has(Phases::ACCESS), !warnings.is_empty());
        warnings.into_iter().next()
    }

    /// Returns the configurations recorded since the last call.
    fn seen(&self) -> Vec<String> {
        std::mem::take(&mut *self.recorded.0.lock().expect("no panic"))
    }
}

fn plugin(key: &str) -> Value {
    json!({"id": Uuid::from_u128(1), "name": "recording", "enabled": true, "config": {"key": key}})
}

fn vault(prefix: Option<&str>) -> Value {
    json!({"id": Uuid::from_u128(2), "name": "env", "prefix": "v1", "config": {"prefix": prefix}})
}

// Cargo sets this variable for every test.
const DIRECTORY: &str = env!("CARGO_MANIFEST_DIR");

#[tokio::test]
async fn a_vault_reference_is_resolved_when_the_plugin_is_compiled() {
    let mut config = TestConfig::new();
    assert!(config.put("plugins", &plugin("{vault://env/cargo-manifest-dir}")));
    assert!(config.put("plugins", &plugin("plain")));
    assert_eq!(config.seen(), [DIRECTORY, "plain"]);
}

#[tokio::test]
async fn the_prefix_of_the_settings_counts_for_references_without_a_vault_entity() {
    let mut config = TestConfig::new();
    let plugin_registry = PluginRegistry::clone(&config.plugin_registry);
    config.plugin_registry = Arc::new(plugin_registry.with_vaults(Some("cargo_manifest_"), true));
    config.put("vaults", &vault(None));
    for reference in [
        "{vault://env/dir}",
        "{vault://env/manifest-dir?prefix=cargo-}",
        "{vault://v1/cargo-manifest-dir}",
    ] {
        assert!(config.put("plugins", &plugin(reference)), "{reference}");
        assert_eq!(config.seen(), [DIRECTORY], "{reference}");
    }
}

#[tokio::test]
async fn a_plugin_is_recompiled_when_its_vault_changes() {
    let mut config = TestConfig::new();
    assert!(
        !config.put("plugins", &plugin("{vault://v1/dir}")),
        "the vault does not exist yet"
    );
    let problem = config.problem().expect("a problem");
    assert!(
        problem.contains("config.key = {vault://v1/dir}: there is no vault"),
        "{problem}"
    );
    config.put("vaults", &vault(Some("cargo_manifest_")));
    assert_eq!(config.seen(), [DIRECTORY]);
    assert_eq!(config.problem(), None);
    config.put("vaults", &vault(Some("forgotten_")));
    assert!(config.seen().is_empty(), "no value stands for the missing one");
    let problem = config.problem().expect("a problem");
    assert!(problem.contains("FORGOTTEN_DIR is not set"), "{problem}");
    config.put("plugins", &plugin("plain"));
    config.put("vaults", &vault(Some("x")));
    assert_eq!(config.seen(), ["plain"], "the vault is gone");
}

#[tokio::test]
async fn a_value_that_the_plugin_refuses_is_named_by_its_reference() {
    let mut config = TestConfig::new();
    assert!(config.put("plugins", &plugin("plain")));
    assert!(!config.put("plugins", &plugin("{vault://env/cargo-pkg-name}")));
    let problem = config.problem().expect("a problem");
    let reason = "config.key: '******' is no key (with config.key = {vault://env/cargo-pkg-name})";
    assert!(problem.ends_with(reason), "{problem}");
}

#[tokio::test]
async fn an_instance_of_a_plugin_that_the_node_lacks_fails_until_it_is_disabled() {
    let mut config = TestConfig::new();
    assert!(config.put("plugins", &plugin("plain")));
    let other = |enabled: bool| json!({"id": Uuid::from_u128(3), "name": "other", "enabled": enabled});
    assert!(!config.put("plugins", &other(true)));
    let problem = config.problem().expect("a problem");
    assert!(problem.contains("does not have the plugin"), "{problem}");
    assert!(config.put("plugins", &other(false)));
    assert_eq!(config.problem(), None);
}
