//! An instance of any bundled plugin takes no more memory than `memory_limit` counts for it, and a bounded number of
//! instructions to validate, compile and drop.

// This is a program of its own, because it counts the allocations of the whole process.

use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use std::{
    alloc::System,
    env, fs,
    ops::Range,
    process::Command,
    sync::{Arc, Mutex},
};
use troop_compiled::{CompiledConfig, PluginRegistry, size::config_budget};
use troop_plugin_api::{BackgroundTasks, LookupError, Plugin};
use troop_schema::{Flavor, Record, Registry, WriteContext};
use uuid::Uuid;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The fields without which a plugin cannot work.
const NEEDED: &str = include_str!("../src/typed_configurations.json");
/// The first instance of a plugin also creates what all of its instances share, so it is not counted.
const FIRST: Range<u64> = 0..1;
const COUNTED: Range<u64> = 1..101;
/// Valgrind is slow, and an instruction count does not vary, so a few instances are enough.
const COUNTED_BY_VALGRIND: Range<u64> = 1..4;
/// The most instructions that a debug build may spend on one instance. `openid-connect` takes 8.5 million because of its many
/// fields, and no other plugin takes more than 2.5 million.
const INSTRUCTIONS_MAX: u64 = 10_000_000;
const UNDER_VALGRIND: &str = "TROOP_TEST_UNDER_VALGRIND";

/// Keeps the tasks of plugins without running them, so that their memory counts and no host is contacted.
#[derive(Default)]
struct IdleTasks(Mutex<Vec<BoxFuture<'static, ()>>>);

impl BackgroundTasks for IdleTasks {
    fn spawn(&self, _: &'static str, task: BoxFuture<'static, ()>) {
        self.0.lock().expect("the tasks").push(task);
    }

    fn closing(&self) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    fn record(&self, _: &'static str, _: Uuid) -> BoxFuture<'static, Result<Option<Record>, LookupError>> {
        Box::pin(std::future::ready(Ok(None)))
    }
}

struct Node {
    plugins: Vec<Arc<dyn Plugin>>,
    schemas: Registry,
    registry: PluginRegistry,
    needed: Value,
}

impl Node {
    fn new() -> Self {
        let plugins = troop_plugins::bundled();
        Node {
            schemas: Registry::new(troop_plugins::schemas(&plugins)).expect("a registry"),
            registry: PluginRegistry::new(plugins.clone(), Arc::new(IdleTasks::default())),
            needed: serde_json::from_str(NEEDED).expect("JSON"),
            plugins,
        }
    }

    /// Validates an instance on a service of its own. Its tag is unique, so that it shares no handler with the others.
    fn stored(&self, plugin: &str, number: u64) -> (Uuid, String) {
        let id = Uuid::from_u64_pair(number.wrapping_mul(0x9e37_79b9_7f4a_7c15), 1);
        let config = self.needed.get(plugin).cloned().unwrap_or(json!({}));
        let mut body = json!({"id": id, "name": plugin, "config": config, "tags": [format!("t{number}")]});
        let table = self.schemas.entity("plugins").expect("an entity");
        let validated = |body: &Value| {
            let mut random = || [7; 16];
            let mut context = WriteContext::new(1_700_000_000_000, &mut random);
            let body = body.as_object().cloned().expect("an object");
            let record = self.schemas.new_record(table, body, &mut context)?;
            self.schemas.validated(table, record, false)
        };
        let global = body.clone();
        body["service"] = json!({ "id": id });
        let record = validated(&body).or_else(|_| validated(&global));
        (id, json!(record.expect(plugin)).to_string())
    }

    fn add(&self, config: &mut CompiledConfig, (id, json): &(Uuid, String)) {
        config.model.apply("plugins", *id, Some(json.as_bytes()), 0);
        let record = &config.model.plugin(*id).expect("an instance").record;
        let instance = self.registry.compile(record, &config.vaults).expect("enabled");
        assert!(instance.unusable.is_none(), "{json}");
        config.instances.put(instance);
    }
}

fn bytes_beyond_the_estimate(node: &Node, plugin: &str) -> Option<String> {
    let mut config = CompiledConfig::default();
    FIRST.for_each(|number| node.add(&mut config, &node.stored(plugin, number)));
    let records = Vec::from_iter(COUNTED.map(|number| node.stored(plugin, number)));
    let region = Region::new(ALLOCATOR);
    records.iter().for_each(|record| node.add(&mut config, record));
    let change = region.change();
    // These instances have equal configurations, so the text that each would otherwise keep is added.
    let (_, json) = &records[0];
    let text = serde_json::from_str::<Value>(json).expect("JSON")["config"].to_string();
    let held = (change.bytes_allocated - change.bytes_deallocated) / records.len() + text.len();
    let budget = config_budget(u64::MAX, Flavor::default(), node.schemas.descriptors().clone());
    let counted = budget.bytes_of("plugins", Some(json.as_bytes()));
    (held as u64 > counted).then(|| format!("{plugin} holds {held} bytes, and counts as {counted}"))
}

/// The test never yields, so no task of a plugin runs.
#[tokio::test]
async fn an_instance_of_every_plugin_fits_into_the_bytes_that_are_counted_for_it() {
    let node = Node::new();
    let plugins = node.plugins.iter();
    let too_large = Vec::from_iter(plugins.filter_map(|one| bytes_beyond_the_estimate(&node, one.name())));
    assert!(too_large.is_empty(), "{too_large:#?}");
}

/// Valgrind counts the instructions of this function, and writes them to a new file after each call.
#[inline(never)]
fn counted_by_valgrind(node: &Node, plugin: &str) {
    let mut config = CompiledConfig::default();
    COUNTED_BY_VALGRIND.for_each(|number| node.add(&mut config, &node.stored(plugin, number)));
}

#[tokio::test]
#[ignore = "needs Valgrind"]
async fn an_instance_of_every_plugin_takes_a_bounded_number_of_instructions() {
    let node = Node::new();
    if env::var_os(UNDER_VALGRIND).is_some() {
        for plugin in &node.plugins {
            let mut config = CompiledConfig::default();
            FIRST.for_each(|number| node.add(&mut config, &node.stored(plugin.name(), number)));
            counted_by_valgrind(&node, plugin.name());
        }
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let run = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=counts"])
        .arg("--toggle-collect=instance_sizes::counted_by_valgrind")
        .arg("--dump-after=instance_sizes::counted_by_valgrind")
        .arg(env::current_exe().unwrap())
        .arg("--ignored")
        .env(UNDER_VALGRIND, "1")
        .current_dir(&directory)
        .output()
        .unwrap();
    assert!(run.status.success(), "{run:?}");
    let mut too_slow = Vec::new();
    for (number, plugin) in (1..).zip(&node.plugins) {
        let counts = fs::read_to_string(directory.path().join(format!("counts.{number}"))).unwrap();
        let total = counts.lines().find_map(|line| line.strip_prefix("summary: "));
        let each = total.unwrap().parse::<u64>().unwrap() / COUNTED_BY_VALGRIND.count() as u64;
        println!("{} takes {each} instructions", plugin.name());
        assert!(each > 0, "Valgrind has counted nothing");
        too_slow.extend((each > INSTRUCTIONS_MAX).then(|| format!("{}: {each}", plugin.name())));
    }
    assert!(too_slow.is_empty(), "{too_slow:#?}");
}
