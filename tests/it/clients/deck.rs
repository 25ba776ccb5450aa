//! decK, which keeps a Kong's configuration in files.

use super::{file, run, with_follower};
use serde_json::Value;
use std::{fs, path::Path, process::Command};
use troop_tests::{admin::Admin, cluster::Cluster, program::Finished};

/// decK's exit code for a difference.
const DIFFERENT: i32 = 2;

/// decK, talking to one node.
struct Deck<'a> {
    url: &'a str,
}

impl Deck<'_> {
    #[track_caller]
    fn run(&self, arguments: &[&str]) -> Finished {
        let mut deck = Command::new("deck");
        deck.args(arguments).args(["--kong-addr", self.url, "--no-color"]);
        run(deck)
    }

    /// Applies a file, then checks that there is no difference left.
    #[track_caller]
    fn sync(&self, path: &Path) {
        self.run(&["sync", "--state", text(path)]).expecting(0);
        self.check_equal(path);
    }

    /// Checks that the node's configuration equals a file.
    #[track_caller]
    fn check_equal(&self, path: &Path) {
        self.run(&["diff", "--non-zero-exit-code", "--state", text(path)])
            .expecting(0);
    }

    /// Checks that the node's configuration differs from a file.
    #[track_caller]
    fn check_different(&self, path: &Path) {
        self.run(&["diff", "--non-zero-exit-code", "--state", text(path)])
            .expecting(DIFFERENT);
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a UTF-8 path")
}

/// Values of a field over a collection, sorted.
fn all(admin: &Admin, path: &str, field: &str) -> Vec<String> {
    let page = admin.get(path).expecting(200).json();
    let rows = page["data"].as_array().cloned().unwrap_or_default();
    let values = rows
        .iter()
        .map(|row| row[field].as_str().unwrap_or_default().to_owned());
    let mut values: Vec<String> = values.collect();
    values.sort();
    values
}

/// A node other than the one decK talks to.
fn other_node(cluster: &Cluster, url: &str) -> Admin {
    let nodes = cluster.numbers().into_iter().map(|n| cluster.node(n).admin());
    let mut others = nodes.filter(|admin| !url.ends_with(&admin.address().to_string()));
    others.next().expect("there are three nodes")
}

#[test]
#[ignore = "needs decK"]
fn deck_syncs_changes_dumps_and_resets_without_drift() {
    with_follower(|cluster, url| {
        let deck = Deck { url };
        let ping = deck.run(&["ping"]).expecting(0);
        assert!(ping.stdout.contains("Successfully connected"), "{ping:?}");

        deck.sync(&file("deck/shop.yml"));
        let admin = other_node(cluster, url);
        assert_eq!(all(&admin, "/services", "name"), ["plain", "shop"]);
        assert_eq!(all(&admin, "/acls", "group"), ["readers", "writers"]);

        deck.check_different(&file("deck/shop-later.yml"));
        deck.sync(&file("deck/shop-later.yml"));
        assert_eq!(all(&admin, "/services", "path"), ["/v2"]);
        assert_eq!(all(&admin, "/snis", "name"), ["shop.test"]);
        assert_eq!(all(&admin, "/consumers", "username"), ["ann", "bob", "carl"]);

        let directory = tempfile::tempdir().expect("a temporary directory");
        let dump = directory.path().join("dump.yaml");
        deck.run(&["dump", "--output-file", text(&dump)]).expecting(0);
        deck.check_equal(&dump);
        assert!(
            fs::read_to_string(&dump)
                .expect("the dump")
                .contains("key-of-ann")
        );

        // decK has no way to mark a password as hashed, and refuses a file that does.
        admin.delete("/consumers/ann/basic-auth/ann").expecting(204);
        let exported = directory.path().join("exported.yaml");
        let export = cluster.node(1).run_command(&["config", "export"]).expecting(0);
        fs::write(&exported, export.stdout).expect("a temporary file");
        deck.check_equal(&exported);

        deck.run(&["reset", "--force"]).expecting(0);
        for collection in [
            "/services",
            "/routes",
            "/consumers",
            "/plugins",
            "/upstreams",
            "/certificates",
            "/snis",
        ] {
            let page = admin.get(collection).expecting(200).json();
            assert_eq!(page["data"], Value::Array(Vec::new()), "{collection}");
        }
        deck.sync(&dump);
    });
}

#[test]
#[ignore = "needs decK"]
fn deck_with_a_select_tag_changes_only_tagged_entities() {
    with_follower(|cluster, url| {
        let deck = Deck { url };
        deck.sync(&file("deck/shop.yml"));
        deck.sync(&file("deck/team-b.yml"));
        let admin = other_node(cluster, url);
        assert_eq!(all(&admin, "/services", "name"), ["plain", "shop", "stock"]);
        assert_eq!(all(&admin, "/services?tags=team-b", "name"), ["stock"]);
        assert_eq!(all(&admin, "/key-auths?tags=team-b", "key"), ["key-of-warehouse"]);

        deck.run(&["reset", "--force", "--select-tag", "team-b"])
            .expecting(0);
        assert_eq!(all(&admin, "/services", "name"), ["plain", "shop"]);
        deck.check_equal(&file("deck/shop.yml"));
    });
}
