//! What becomes of the edges when all members are lost and a snapshot is restored.

use serde_json::json;
use std::fs;
use troop_tests::{
    cluster::token,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    permits::ProcessPermits,
};

const SECRET: (&str, &str) = ("cluster_secret", "the same long secret on all of the nodes");

fn restart(node: &mut Node) {
    node.kill();
    node.start();
    node.wait_answering();
}

/// Checks that edges which cannot save their state do not join the restored cluster. Saving fails because a file has
/// taken the name of the directory `diverged`.
fn fail_to_save(with_token: &mut Node, with_secret: &mut Node, restored: &Node) {
    let obstacles = [&with_token, &with_secret].map(|edge| edge.data_dir().join("diverged"));
    for obstacle in &obstacles {
        // The unrelated cluster has refused the edges, so they have kept no copy of their state.
        assert_eq!(fs::read_dir(obstacle).into_iter().flatten().count(), 0);
        let _ = fs::remove_dir(obstacle);
        fs::write(obstacle, "").expect("a file");
    }
    let refused = with_token.start_refused();
    assert!(refused.stderr.contains("cannot save its state"), "{refused:?}");
    eventually(DEADLINE, "a restart finds the restored cluster", || {
        restart(with_secret);
        with_secret.fetch("/old").expecting(200);
        let log = with_secret.log();
        log.contains("cannot save its state").then_some(()).ok_or(log)
    });
    let nodes = restored.admin().get("/troop/nodes").expecting(200).json();
    assert_eq!(nodes["nodes"].as_array().map(Vec::len), Some(1), "{nodes}");
    for obstacle in &obstacles {
        fs::remove_file(obstacle).expect("the file");
    }
}

#[test]
fn edges_change_over_to_a_cluster_that_was_restored_from_theirs_and_to_no_other() {
    let _permits = ProcessPermits::take(3);
    let origin = Origin::start("origin");
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("saved.snapshot");
    let file = file.to_str().expect("a plain path");
    let peer = |node: &Node| node.addresses().peer.to_string();
    let edge_token = |host: &Node| token(host, &json!({"role": "edge"}));
    let [mut lost, mut unrelated, mut restored] =
        ["lost", "unrelated", "restored"].map(|name| Node::new(name, &[SECRET]));
    let mut with_token = Node::new("with-token", &[]);
    let mut with_secret = Node::new("with-secret", &[SECRET, ("role", "edge")]);

    lost.start();
    lost.wait_healthy();
    lost.admin().publish("old", origin.address(), "/old");
    with_token.set_join(&peer(&lost), &edge_token(&lost));
    with_secret.set_join_addresses(&peer(&lost));
    for edge in [&mut with_token, &mut with_secret] {
        edge.start();
        edge.wait_healthy();
    }
    lost.run_command(&["snapshot", "save", file]).expecting(0);
    lost.admin()
        .post("/consumers?wait=all", &json!({"username": "late"}))
        .expecting(201);
    lost.kill();

    // The members have lost their directories, and made an empty cluster.
    unrelated.start();
    unrelated.wait_healthy();
    with_secret.set_join_addresses(&peer(&unrelated));
    restart(&mut with_secret);
    with_secret.fetch("/old").expecting(200);
    with_token.kill();
    with_token.set_join(&peer(&unrelated), &edge_token(&unrelated));
    let refused = with_token.start_refused();
    assert!(
        refused.stderr.contains("give this node its own --data-dir"),
        "{refused:?}"
    );
    unrelated.kill();

    restored
        .run_with_settings("snapshot restore", &[file])
        .expecting(0);
    restored.start();
    restored.wait_healthy();
    restored.admin().publish("new", origin.address(), "/new");
    with_token.set_join(&peer(&restored), &edge_token(&restored));
    with_secret.set_join_addresses(&peer(&restored));
    fail_to_save(&mut with_token, &mut with_secret, &restored);
    restart(&mut with_token);
    // An edge with a secret looks for one second at each start, and then goes on with what it has.
    eventually(DEADLINE, "a restart finds the restored cluster", || {
        restart(&mut with_secret);
        match with_secret.fetch("/new").status {
            200 => Ok(()),
            status => Err(status),
        }
    });
    for edge in [&mut with_token, &mut with_secret] {
        let statuses = |edge: &Node| ["/old", "/new"].map(|path| edge.fetch(path).status);
        assert_eq!(statuses(edge), [200; 2], "{}", edge.name());
        // Now it is a node of that cluster, and the token is used up.
        restart(edge);
        assert_eq!(statuses(edge), [200; 2], "{}", edge.name());
        assert_eq!(restored.member(edge.id()).expect("it is listed")["role"], "edge");
    }

    // Each edge has saved the change that came after the backup.
    let [saved, _] = [&with_token, &with_secret].map(|edge| {
        let mut files = fs::read_dir(edge.data_dir().join("diverged")).expect("saved states");
        let file = files.next().expect("a saved state").expect("a file").path();
        let file = file.display().to_string();
        let difference = restored.run_command(&["snapshot", "diff", &file]).expecting(2);
        assert!(difference.stdout.contains("late"), "{difference:?}");
        file
    });
    let apply = ["snapshot", "apply", "--with-usage", &saved];
    restored.run_command(&apply).expecting(0);
    restored.admin().get("/consumers/late").expecting(200);
    let earlier_usage = ["usage", "--fail-on-gaps", "--month", "2020-01"];
    restored.run_command(&earlier_usage).expecting(0);
}
