//! A large file is sent to the node once, and is not linted again while it is unchanged. Neither shows in what a command prints.

use crate::selected_downloads::relay;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use std::{fs, sync::mpsc};
use tempfile::TempDir;
use troop_tests::{
    node::Node,
    program::{self, Finished},
    seeds::seeds,
};

/// With its route, each service is two entities. A command takes its shortcuts from a thousand entities on.
const SERVICES: usize = 510;

struct Setup {
    node: Node,
    directory: TempDir,
}

impl Setup {
    fn new() -> Self {
        Setup {
            node: Node::single(&[]),
            directory: tempfile::tempdir().expect("a directory"),
        }
    }

    fn file(&self, services: impl Iterator<Item = Value>, more: &Value) -> String {
        let mut document = more.clone();
        document["_format_version"] = json!("3.0");
        document["services"] = services.collect();
        let path = self.directory.path().join("file.json");
        fs::write(&path, format!("{document:#}")).expect("a file");
        path.display().to_string()
    }

    /// Runs `troop config`, and returns its result with the first line of each of its requests.
    fn config(&self, arguments: &[&str]) -> (Finished, String) {
        let (sender, lines) = mpsc::channel();
        let relay = relay(self.node.addresses().admin, move |line| {
            let _ = sender.send(line.to_owned());
            line.to_owned()
        });
        let options = ["--timeout", "2m", "--admin", &relay.to_string()];
        let finished = program::run(&[&["config"], arguments, &options].concat());
        (finished, lines.try_iter().collect())
    }
}

fn service(number: usize, plugins: &Value) -> Value {
    let route = json!({"name": format!("r{number}"), "paths": [format!("/{number}/")]});
    json!({"name": format!("s{number}"), "host": "a.test", "routes": [route], "plugins": plugins})
}

#[test]
fn a_large_change_is_sent_once_for_its_preview_and_its_commit() {
    let (setup, none) = (Setup::new(), json!({}));
    let first = setup.file((0..1).map(|n| service(n, &json!([{"name": "key-auth"}]))), &none);
    setup.config(&["apply", &first]).0.expecting(0);
    let opening = setup.file((0..SERVICES).map(|n| service(n, &json!([]))), &none);

    // A node has room for four change sets, so each refused one must have been discarded.
    for _ in 0..5 {
        let (refused, requests) = setup.config(&["apply", "--fail-on-impact", &opening]);
        assert!(
            refused.stdout.contains("key-auth") && !requests.contains("/commit"),
            "{requests}"
        );
        assert_ne!(refused.code, Some(0));
    }
    setup.node.admin().get("/services/s1").expecting(404);

    let refused = setup.config(&["apply", &opening]).0.expecting(8);
    assert!(refused.stderr.contains("would lose key-auth"), "{refused:?}");
    setup.node.admin().get("/services/s1").expecting(404);

    let (applied, requests) = setup.config(&["apply", "--yes", &opening]);
    let applied = applied.expecting(0);
    assert!(
        applied.stderr.contains("warning") && applied.stderr.contains("r0"),
        "{}",
        applied.stderr
    );
    assert_eq!(requests.matches("POST /troop/changes ").count(), 1, "{requests}");
    assert!(
        !requests.contains("/troop/impact") && !requests.contains("dry_run"),
        "{requests}"
    );
    setup.config(&["diff", &opening]).0.expecting(0);
}

/// Returns a service with a route that is often shadowed, duplicated or otherwise worth a warning.
fn doubtful_service(number: usize, random: &mut StdRng) -> Value {
    let paths = ["/a", "/a/b", "/a/*", "/b?x=1", "~/a"];
    let plugins = [
        json!([]),
        json!([{"name": "key-auth", "config": {"anonymous": "nobody"}}]),
        json!([{"name": "acl", "config": {"allow": ["a"]}}]),
        json!([{"name": "cors", "config": {"origins": ["a.test/"]}}]),
    ];
    let mut service = service(number, plugins.choose(random).expect("a choice"));
    let route = &mut service["routes"][0];
    route["paths"] = json!([paths.choose(random)]);
    route["methods"] = json!(random.random_bool(0.3).then_some(["GET"]));
    route["path_handling"] = json!(["v0", "v1"].choose(random));
    service
}

#[test]
fn an_unchanged_file_gets_the_same_warnings_from_the_node_as_from_its_own_lint() {
    let setup = Setup::new();
    let warnings = |finished: &Finished| {
        let lines = finished.stderr.lines().filter(|line| line.contains("warning"));
        Vec::from_iter(lines.map(str::to_owned))
    };
    let consumers = json!({"consumers": [{"username": "ann", "custom_id": "{vault://env/id}"}]});
    for seed in seeds(3) {
        let mut random = StdRng::seed_from_u64(seed);
        let services = (0..SERVICES).map(|n| match n % 40 {
            0 => doubtful_service(n, &mut random),
            _ => service(n, &json!([])),
        });
        let file = setup.file(services, &consumers);
        let expected = warnings(&program::run(&["config", "validate", &file]).expecting(0));
        assert!(expected.len() >= 8, "seed {seed}: {expected:#?}");
        let (changed, requests) = setup.config(&["apply", "--yes", &file]);
        assert!(
            !requests.contains("findings") && warnings(&changed.expecting(0)).starts_with(&expected),
            "seed {seed}"
        );
        let (unchanged, requests) = setup.config(&["diff", &file]);
        assert!(requests.contains("/troop/lint?findings=1"), "{requests}");
        assert_eq!(warnings(&unchanged.expecting(0)), expected, "seed {seed}");
    }
}
