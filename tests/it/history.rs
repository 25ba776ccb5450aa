//! The history of the configuration, and the way back, on three nodes.

use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};
use troop_tests::{
    admin::Admin, background::while_repeating, cluster::with_cluster, deadline::DEADLINE, node::Node,
    response::Response,
};

const DOCUMENT: &str = "_format_version: '3.0'\nservices:\n- name: shop\n  host: a.test\n  routes:\n  - name: shop\n    paths: [/shop]\n";

/// The newest revision, as a node lists it.
fn newest(node: &Node) -> Value {
    let listed = node.run_command(&["config", "history", "--limit", "1", "--output", "json"]);
    listed.expecting(0).json()["revisions"][0].clone()
}

#[test]
fn a_rollback_at_any_node_is_one_change_with_an_author_on_every_node() {
    with_cluster(3, |cluster| {
        let file = cluster.node(1).data_dir().with_extension("yaml");
        std::fs::write(&file, DOCUMENT).expect("the file can be written");
        let path = file.to_str().expect("paths of tests are text");
        cluster
            .node(2)
            .run_command(&["config", "apply", path, "-m", "first version"])
            .expecting(0);
        std::fs::remove_file(&file).expect("the file can be removed");
        let good = newest(cluster.node(1));
        assert_eq!(
            (&good["comment"], &good["changes"]),
            (&json!("first version"), &json!(2)),
            "{good}"
        );
        let to = good["revision"].to_string();
        cluster
            .node(3)
            .admin()
            .patch("/services/shop", &json!({"host": "b.test"}))
            .expecting(200);
        cluster
            .node(1)
            .admin()
            .delete("/routes/shop?wait=all")
            .expecting(204);

        let node = cluster.node(3);
        let unsure = node.run_command(&["config", "rollback", "--to", &to]);
        assert!(unsure.stderr.contains("add --yes"), "{unsure:?}");
        let read_by_a_program = ["config", "rollback", "--to", &to, "--output", "json"];
        let unsure = node.run_command(&read_by_a_program);
        assert!(
            unsure.stdout.is_empty() && unsure.stderr.contains("+ routes shop ("),
            "{unsure:?}"
        );
        let planned = node
            .run_command(&["config", "rollback", "--to", &to, "--dry-run"])
            .expecting(0)
            .stdout;
        for line in [
            "+ routes shop (",
            "~ services shop (",
            "    host: \"b.test\" -> \"a.test\"",
            "1 to create, 1 to update, 0 to delete",
        ] {
            assert!(planned.contains(line), "{planned}");
        }
        let made = node
            .run_command(&["config", "rollback", "--to", &to, "--yes", "-m", "broken"])
            .expecting(0);
        assert!(made.stdout.contains("done at revision "), "{made:?}");
        for n in 1..=3 {
            let entry = newest(cluster.node(n));
            assert_eq!(
                (&entry["comment"], &entry["changes"]),
                (&json!("broken"), &json!(2)),
                "{entry}"
            );
            let difference = cluster
                .node(n)
                .run_command(&["config", "history", "diff", &to])
                .expecting(0);
            assert_eq!(difference.stdout, "0 created, 0 updated, 0 deleted\n");
            cluster.node(n).admin().get("/routes/shop").expecting(200);
        }
        let again = node
            .run_command(&["config", "rollback", "--to", &to, "--yes"])
            .expecting(0);
        assert_eq!(again.stdout, "nothing to change\n");
    });
}

/// A rollback with the revision up to which it may undo changes.
struct Rollback {
    made_at: u64,
    upto: u64,
}

fn roll_back(admin: &Admin, to: u64) -> Option<Rollback> {
    let body = |upto: Option<u64>| json!({"to": to, "if_revision": upto});
    let planned: Response = admin
        .post("/troop/history/rollback?dry_run=1", &body(None))
        .expecting(200);
    let upto = planned.json()["revision"].as_u64().expect("a revision");
    thread::sleep(Duration::from_millis(20));
    let made = admin.post("/troop/history/rollback", &body(Some(upto)));
    // Too many others wrote meanwhile: nothing was changed.
    if made.status == 503 {
        return None;
    }
    let made_at = made.expecting(200).json()["revision"]
        .as_u64()
        .expect("a revision");
    Some(Rollback { made_at, upto })
}

#[test]
fn a_rollback_undoes_what_was_looked_at_and_nothing_later() {
    const ROLLBACKS_MIN: usize = 20;
    const CHANGES_MIN: usize = 100;
    with_cluster(3, |cluster| {
        let start = cluster
            .node(1)
            .admin()
            .post("/services?wait=all", &json!({"name": "first", "host": "h"}));
        let start = start.expecting(201).revision();
        let all = Mutex::new(BTreeMap::new());
        let written = || all.lock().unwrap_or_else(PoisonError::into_inner);
        let writers = [1, 2].map(|writer| {
            let (admin, written, mut n) = (cluster.node(writer).admin(), &written, 0);
            move || {
                n += 1;
                let name = format!("s{writer}-{n}");
                let made = admin.post("/services?wait=local", &json!({"name": name, "host": "h"}));
                written().insert(made.expecting(201).revision(), name);
                thread::sleep(Duration::from_millis(10));
            }
        });
        let rollbacks = while_repeating(writers, || {
            let (admin, until) = (cluster.node(3).admin(), Instant::now() + DEADLINE);
            let mut rollbacks = Vec::new();
            while rollbacks.len() < ROLLBACKS_MIN || written().len() < CHANGES_MIN {
                let counts = (rollbacks.len(), written().len());
                assert!(Instant::now() < until, "rollbacks and changes: {counts:?}");
                rollbacks.extend(roll_back(&admin, start));
            }
            rollbacks
        });
        let written = written();
        let is_undone = |revision: u64| {
            rollbacks
                .iter()
                .any(|rollback| revision <= rollback.upto && revision < rollback.made_at)
        };
        let mut expected: Vec<_> = written
            .iter()
            .filter(|(revision, _)| !is_undone(**revision))
            .map(|(_, name)| name.clone())
            .collect();
        expected.push("first".to_owned());
        expected.sort();
        let page = cluster
            .node(2)
            .admin()
            .get("/services?size=1000")
            .expecting(200)
            .json();
        let mut names: Vec<_> = page["data"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|service| service["name"].as_str().map(str::to_owned))
            .collect();
        names.sort();
        assert_eq!(names, expected);
    });
}
