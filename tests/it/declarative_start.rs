//! Nodes that get their configuration from a file in their settings.

use rustix::process::Signal;
use serde_json::json;
use std::{fs, os::unix::fs::symlink, path::Path};
use tempfile::{NamedTempFile, TempDir};
use troop_tests::{
    admin::Admin,
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    node::Node,
};

/// A configuration whose only route answers with this status.
fn text(path: &str, status: u16) -> String {
    format!(
        "_format_version: '3.0'\nroutes:\n- name: only\n  paths: [{path}]\n  plugins:\n  - name: request-termination\n    config: {{status_code: {status}}}\n"
    )
}

fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().expect("a temporary file");
    fs::write(file.path(), text).expect("a temporary file");
    file
}

fn name(path: &Path) -> &str {
    path.to_str().expect("a temporary path is text")
}

#[test]
fn the_file_is_served_by_the_time_the_node_is_ready() {
    let file = file(&text("/a", 418));
    let node = Node::single(&[("declarative_config", name(file.path())), ("database", "off")]);
    assert_eq!(node.fetch("/a").status, 418);
    let status = Admin::at(node.addresses().status);
    status.get("/status/ready").expecting(200);
    let configuration = node.admin().get("/").expecting(200).json()["configuration"].clone();
    assert_eq!(configuration["database"], "off");
    let listener = &configuration["proxy_listeners"][0];
    assert_eq!(listener["port"], node.addresses().proxy.port(), "{listener}");
    assert_eq!(listener["ip"], "127.0.0.1", "{listener}");
    assert_eq!(
        configuration["admin_listeners"][0]["port"],
        node.addresses().admin.port()
    );
    assert_eq!(configuration["stream_listeners"], json!({}));
    assert_eq!(
        (&configuration["pg_port"], &configuration["pg_ssl"]),
        (&json!(5432), &json!(false))
    );
}

#[test]
fn a_node_without_a_database_is_not_ready_until_it_is_configured() {
    let node = Node::single(&[("database", "off")]);
    let status = Admin::at(node.addresses().status);
    status.get("/status/ready").expecting(503);
    let zeros = status.get("/status").expecting(200).json()["configuration_hash"].clone();
    assert_eq!(zeros, "0".repeat(32));
    let document = json!({"config": text("/a", 418)});
    node.admin().post("/config", &document).expecting(201);
    status.get("/status/ready").expecting(200);
}

#[test]
fn an_invalid_file_ends_the_start_and_names_the_line() {
    let invalid = file("_format_version: '3.0'\nservices:\n- name: a\n  host: 5\n");
    for (path, words) in [
        (name(invalid.path()), ["services[0].host", "line 4"]),
        ("/no/such/kong.yml", ["/no/such/kong.yml", "cannot be read"]),
    ] {
        let mut node = Node::new("refused", &[("declarative_config", path)]);
        let refused = node.start_refused();
        assert_eq!(refused.code, Some(1), "{refused:?}");
        for word in words {
            assert!(refused.stderr.contains(word), "no {word:?} in {}", refused.stderr);
        }
        assert!(!node.data_dir().exists(), "nothing was created");
    }
}

#[test]
fn without_a_database_the_file_wins_at_each_start_and_at_sighup() {
    let file = file(&text("/a", 418));
    let mut node = Node::single(&[("declarative_config", name(file.path())), ("database", "off")]);
    node.admin()
        .post("/services", &json!({"host": "a.test"}))
        .expecting(405);

    fs::write(file.path(), text("/a", 420)).expect("the file");
    node.signal(Signal::HUP);
    let status = |node: &Node, expected: u16| match node.fetch("/a").status {
        status if status == expected => Ok(()),
        status => Err(status),
    };
    eventually(DEADLINE, "the new file is served", || status(&node, 420));

    fs::write(file.path(), "_format_version: '3.0'\nservices: 5\n").expect("the file");
    node.signal(Signal::HUP);
    eventually(DEADLINE, "the error is logged", || {
        let log = node.log();
        let line = log
            .lines()
            .find(|line| line.contains("keeping the running configuration"));
        line.filter(|line| line.contains("services"))
            .map(drop)
            .ok_or(log.clone())
    });
    assert_eq!(node.fetch("/a").status, 420);

    let wait_until_named = |node: &Node, expected: bool| {
        eventually(DEADLINE, "the verdict follows the file", || {
            let verdict = node.admin().status()?["verdict"].to_string();
            let is_named = verdict.contains("declarative_config is not applied: ");
            if is_named == expected {
                Ok(())
            } else {
                Err(verdict)
            }
        });
    };
    wait_until_named(&node, true);
    fs::write(file.path(), text("/a", 420)).expect("the file");
    node.signal(Signal::HUP);
    wait_until_named(&node, false);

    let by_hand = json!({"config": text("/a", 421)});
    node.admin().post("/config", &by_hand).expecting(201);
    fs::write(file.path(), text("/a", 422)).expect("the file");
    assert_eq!(node.stop(), Some(0));
    node.start();
    node.wait_healthy();
    assert_eq!(node.fetch("/a").status, 422);
}

#[test]
fn a_watched_file_is_applied_when_it_changes() {
    // As Kubernetes updates a ConfigMap: a link to a directory is replaced.
    let folder = TempDir::new().expect("a temporary directory");
    let [file, data, next] = ["kong.yml", "data", "next"].map(|name| folder.path().join(name));
    let publish = |version: &str, status: u16| {
        let directory = folder.path().join(version);
        fs::create_dir(&directory).expect("a directory");
        fs::write(directory.join("kong.yml"), text("/a", status)).expect("the file");
        symlink(version, &next).expect("a link");
        fs::rename(&next, &data).expect("a link");
    };
    publish("first", 418);
    symlink("data/kong.yml", &file).expect("a link");
    let node = Node::single(&[
        ("declarative_config", name(&file)),
        ("declarative_config_watch", "on"),
        ("database", "off"),
    ]);
    assert_eq!(node.fetch("/a").status, 418);
    publish("second", 420);
    eventually(DEADLINE, "the new file is served", || {
        match node.fetch("/a").status {
            420 => Ok(()),
            status => Err(status),
        }
    });
}

#[test]
fn a_watched_file_that_was_cut_off_is_applied_only_on_sighup() {
    let whole = text("/a", 403);
    let file = file(&whole);
    let node = Node::single(&[
        ("declarative_config", name(file.path())),
        ("declarative_config_watch", "on"),
        ("database", "off"),
    ]);
    for (end, reason) in [
        ("routes:", "deletes 2 entities"),
        ("  plugins:", "would lose request-termination"),
    ] {
        let (cut, _) = whole.split_once(end).expect("a part of the file");
        fs::write(file.path(), cut).expect("the file");
        eventually(DEADLINE, "the file is refused", || {
            let log = node.log();
            (log.contains(reason) && log.contains("SIGHUP"))
                .then_some(())
                .ok_or(log)
        });
        assert_eq!(node.fetch("/a").status, 403);
    }
    node.signal(Signal::HUP);
    eventually(DEADLINE, "the file is served", || match node.fetch("/a").status {
        403 => Err("the route is still closed"),
        _ => Ok(()),
    });
}

#[test]
fn with_a_database_the_file_is_applied_only_to_an_empty_cluster() {
    let yaml = text("/a", 418);
    let mut node = Node::single(&[]);
    node.stop();
    node.set(
        "declarative_config_string",
        &json!({"_format_version": "3.0", "consumers": [{"username": "c"}]}).to_string(),
    );
    node.start();
    node.wait_healthy();
    node.admin().get("/consumers/c").expecting(200);
    node.admin()
        .post("/services", &json!({"name": "s", "host": "a.test"}))
        .expecting(201);
    node.stop();

    let file = file(&yaml);
    node.set("declarative_config", name(file.path()));
    node.start();
    node.wait_healthy();
    assert!(
        node.log().contains("declarative_config not applied"),
        "{}",
        node.log()
    );
    node.admin().get("/services/s").expecting(200);
    node.admin().get("/routes/only").expecting(404);
}

#[test]
fn nodes_with_the_same_file_apply_it_once() {
    with_cluster(3, |cluster| {
        let folder = TempDir::new().expect("a temporary directory");
        let path = folder.path().join("kong.yml");
        fs::write(&path, text("/a", 418)).expect("the file");
        for n in cluster.numbers() {
            cluster.node_mut(n).stop();
            cluster.node_mut(n).set("declarative_config", name(&path));
            cluster.node_mut(n).set("database", "off");
        }
        cluster.start_stopped();
        for n in cluster.numbers() {
            eventually(DEADLINE, "the file is served", || {
                match cluster.node(n).fetch("/a").status {
                    418 => Ok(()),
                    status => Err(status),
                }
            });
        }
        let route = |n| {
            cluster
                .node(n)
                .admin()
                .get("/routes/only?wait=local")
                .expecting(200)
                .required_header("etag")
                .to_owned()
        };
        let before = route(1);
        cluster.node(2).signal(Signal::HUP);
        eventually(DEADLINE, "the file is applied again", || {
            let log = cluster.node(2).log();
            if log.contains("declarative_config applied; nothing changed") {
                Ok(())
            } else {
                Err(log)
            }
        });
        assert_eq!(route(3), before);
    });
}

/// Otherwise one node with an old file could undo the changes of all others at any time.
#[test]
fn a_restarted_member_does_not_replace_a_newer_file() {
    with_cluster(3, |cluster| {
        let folder = TempDir::new().expect("a temporary directory");
        let path = |n: usize| folder.path().join(format!("{n}.yml"));
        for n in cluster.numbers() {
            fs::write(path(n), text("/a", 418)).expect("the file");
            let node = cluster.node_mut(n);
            node.stop();
            node.set("declarative_config", name(&path(n)));
            node.set("database", "off");
        }
        cluster.start_stopped();
        let served = |node: &Node, expected: u16| {
            eventually(DEADLINE, "the configuration is served", || {
                match node.fetch("/a").status {
                    status if status == expected => Ok(()),
                    status => Err(status),
                }
            });
        };
        served(cluster.node(3), 418);

        fs::write(path(1), text("/a", 420)).expect("the file");
        for n in [1, 3] {
            cluster.node_mut(n).stop();
            cluster.node_mut(n).start();
            cluster.node_mut(n).wait_healthy();
            served(cluster.node(2), 420);
            served(cluster.node(3), 420);
        }
        let log = cluster.node(3).log();
        assert!(log.contains("the cluster has another configuration"), "{log}");

        cluster.node(3).signal(Signal::HUP);
        served(cluster.node(2), 418);
    });
}
