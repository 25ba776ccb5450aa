//! The `troop` commands: output, exit codes, settings.

use serde_json::{Value, json};
use troop_tests::{
    cluster::{Cluster, with_cluster},
    deadline::{DEADLINE, eventually},
    node::Node,
    ports, program,
};

/// Whether both commands name the same leader, and all members report that they serve this revision.
fn status_and_list_agree(node: &Node, revision: u64) -> Result<(), String> {
    let show = |command: &[&str]| {
        let finished = node.run_command(&[command, &["--output", "json"]].concat());
        finished.expecting(0).json()
    };
    let (status, list) = (show(&["status"]), show(&["node", "list"]));
    let own = node.id();
    let role = if status["leader"] == own {
        "leader"
    } else {
        "follower"
    };
    let nodes = list["nodes"].as_array().into_iter().flatten();
    let leaders: Vec<_> = nodes.filter(|node| node["leader"] == true).collect();
    let members = status["members"].as_array().cloned().unwrap_or_default();
    let serves =
        |member: &Value| member["served_revision"].as_u64() >= Some(revision) && member["lag"].is_u64();
    if status["role"] == role
        && leaders.len() == 1
        && leaders[0]["id"] == status["leader"]
        && members.len() == 3
        && members.iter().all(serves)
    {
        Ok(())
    } else {
        Err(format!("{status} {list}"))
    }
}

#[test]
fn status_and_node_list_agree_on_every_node() {
    with_cluster(3, |cluster| {
        let service = json!({"name": "a", "host": "a.test"});
        let revision = cluster
            .node(2)
            .admin()
            .post("/services?wait=all", &service)
            .expecting(201)
            .revision();
        for n in 1..=3 {
            let node = cluster.node(n);
            // A leader may be elected between two commands, and a member may be late to report.
            eventually(DEADLINE, "status and node list agree", || {
                status_and_list_agree(node, revision)
            });
            let status = node
                .run_command(&["status", "--output", "json"])
                .expecting(0)
                .json();
            for number in ["id", "term", "last_log_index", "applied_index", "served_revision"] {
                assert!(
                    status[number].as_u64().is_some_and(|number| number > 0),
                    "{number} in {status}"
                );
            }
            let text = node.run_command(&["node", "list"]).expecting(0).stdout;
            assert!((1..=3).all(|n| text.contains(&format!("node-{n}"))), "{text}");
        }
    });
}

#[test]
fn health_is_an_exit_code_with_a_reason() {
    let node = Node::single(&[]);
    assert_eq!(node.run_command(&["health"]).expecting(0).stdout, "healthy\n");
    for the_leader in [true, false] {
        with_cluster(3, |cluster| {
            let leader = cluster.leader();
            let survivor = if the_leader {
                leader
            } else {
                cluster.others(leader)[0]
            };
            for n in cluster.others(survivor) {
                cluster.node_mut(n).kill();
            }
            let unhealthy = eventually(DEADLINE, "the survivor is unhealthy", || {
                let output = cluster
                    .node(survivor)
                    .run_command(&["health", "--output", "json"]);
                if output.code == Some(1) {
                    Ok(output)
                } else {
                    Err(format!("{output:?}"))
                }
            });
            let document = unhealthy.json();
            assert_eq!(document["healthy"], false);
            assert!(
                unhealthy
                    .stderr
                    .contains(document["reason"].as_str().unwrap_or("no reason")),
                "{unhealthy:?}"
            );
        });
    }
}

#[test]
fn an_unreachable_node_is_exit_code_3() {
    let unreachable = ports::free().to_string();
    for command in [
        &["status"][..],
        &["health"],
        &["node", "list"],
        &["token", "create"],
        &["stop"],
    ] {
        let refused = program::run(&[command, &["--admin", &unreachable]].concat()).expecting(3);
        assert!(
            refused.stderr.contains(&unreachable) && refused.stdout.is_empty(),
            "{refused:?}"
        );
    }
}

#[test]
fn tokens_are_created_listed_and_revoked() {
    let node = Node::single(&[]);
    let created = node
        .run_command(&[
            "token", "create", "--role", "learner", "--ttl", "10m", "--uses", "3", "--output", "json",
        ])
        .expecting(0)
        .json();
    let (id, text) = (
        created["id"].as_str().unwrap_or_default(),
        created["token"].as_str().unwrap_or_default(),
    );
    let join = format!("troop start --join {} --token {text}", node.addresses().peer);
    assert_eq!(created["join"], join);
    let list = node
        .run_command(&["token", "list", "--output", "json"])
        .expecting(0)
        .json();
    assert_eq!(list["tokens"][0]["id"], id);
    assert_eq!(
        (&list["tokens"][0]["role"], &list["tokens"][0]["uses"]),
        (&json!("learner"), &json!(3))
    );
    assert!(!list.to_string().contains(text), "the list shows the token");
    let text_output = node.run_command(&["token", "create"]).expecting(0).stdout;
    assert!(text_output.contains("troop start --join"), "{text_output}");
    node.run_command(&["token", "revoke", id]).expecting(0);
    let gone = node.run_command(&["token", "revoke", id]).expecting(1);
    assert!(
        gone.stderr.contains("404") && gone.stderr.contains(id),
        "{gone:?}"
    );
    for bad in [&["--ttl", "soon"][..], &["--uses", "0"], &["--role", "king"]] {
        node.run_command(&[&["token", "create"], bad].concat())
            .expecting(2);
    }
}

#[test]
fn a_node_is_removed_by_its_id() {
    with_cluster(3, |cluster| {
        let gone = {
            let leader = cluster.leader();
            cluster.others(leader)[0]
        };
        let here = cluster.others(gone)[0];
        let id = cluster.node(gone).id().to_string();
        let removed = cluster
            .node(here)
            .run_when_members_respond(&["node", "remove", &id])
            .expecting(0);
        assert_eq!(removed.stdout, format!("removed {id}\n"));
        assert!(
            removed.stderr.contains("has 2 voters and tolerates no failure"),
            "{removed:?}"
        );
        cluster.exclude(gone);
        cluster.wait_voters(here, 2);
        let again = cluster
            .node(here)
            .run_command(&["node", "remove", &id])
            .expecting(1);
        assert!(again.stderr.contains("404"), "{again:?}");
    });
}

#[test]
fn transfer_leader_works_from_any_node_with_and_without_a_target() {
    with_cluster(3, |cluster| {
        let leader = cluster.leader();
        let others = cluster.others(leader);
        let id = cluster.node(others[0]).id().to_string();
        let transfer = |cluster: &Cluster, target: &[&str]| {
            let words = [&["node", "transfer-leader"], target].concat();
            cluster.node(others[1]).run_command(&words)
        };
        // On a busy machine, another leader may be elected right after a transfer.
        let mut transferred = |target: &[&str], expected: &dyn Fn(usize) -> bool| {
            eventually(DEADLINE, "leadership is transferred", || {
                let moved = transfer(cluster, target);
                let leader = cluster.leader();
                if moved.code == Some(0) && expected(leader) {
                    Ok(moved)
                } else {
                    Err(format!("node {leader} leads: {moved:?}"))
                }
            })
        };
        for _ in 0..2 {
            let moved = transferred(&[&id], &|leader| leader == others[0]);
            assert_eq!(moved.stdout, format!("node {id} leads\n"));
        }
        transferred(&[], &|leader| leader != others[0]);
        let unknown = transfer(cluster, &["77"]).expecting(1);
        assert!(unknown.stderr.contains("404"), "{unknown:?}");
        let learner = cluster.join("learner");
        let id = cluster.node(learner).id().to_string();
        let refused = transfer(cluster, &[&id]).expecting(1);
        assert!(
            refused.stderr.contains("409") && refused.stderr.contains("learner"),
            "{refused:?}"
        );
    });
}

#[test]
fn the_version_names_kongs_release() {
    let version = program::run(&["version", "--output", "json"]).expecting(0).json();
    assert_eq!(
        version,
        json!({"version": env!("CARGO_PKG_VERSION"), "kong": "3.9.1", "commit": version["commit"]})
    );
    program::run(&["--help"]).expecting(0);
}

#[test]
fn settings_show_the_source_of_each_value() {
    let mut node = Node::new("seven", &[("workers", "3"), ("log_level", "warn")]);
    // An id, a secret and a fingerprint of the right lengths.
    let [id, rest, authority] = [12, 15, 43].map(|length| "A".repeat(length));
    let token = format!("troop1.{id}.secret-of-a-token{rest}.{authority}");
    node.set_join("127.0.0.1:7443", &token);
    let mut command = program::command();
    let start = node.command();
    let arguments: Vec<_> = start.get_args().skip(1).collect();
    command
        .arg("settings")
        .arg("--output")
        .arg("json")
        .args(arguments)
        .env("TROOP_DRAIN_TIMEOUT", "7s");
    // The file sets a drain timeout too. The variable takes precedence.
    let shown = program::finish(command).expecting(0);
    assert!(!shown.stdout.contains("secret-of-a-token"), "{shown:?}");
    let document = shown.json();
    let settings = document["settings"].as_array().cloned().unwrap_or_default();
    for (name, value, from) in [
        ("workers", "3", "troop.conf line"),
        ("log_level", "warn", "troop.conf line"),
        ("drain_timeout", "7s", "TROOP_DRAIN_TIMEOUT"),
        ("node_name", "seven", "--node-name"),
        ("raft_log_keep", "50000", "default"),
    ] {
        let setting = settings
            .iter()
            .find(|setting| setting["name"] == name)
            .unwrap_or_else(|| panic!("no {name}"));
        assert_eq!(setting["value"], value, "{setting}");
        assert!(
            setting["from"].as_str().is_some_and(|place| place.contains(from)),
            "{setting}"
        );
    }
}

#[test]
fn settings_are_checked_as_at_a_start() {
    let token = ["--join", "127.0.0.1:7443", "--token", "x"];
    for (flags, reason) in [
        (
            &["--proxy-access-log-format", "$no_variable"][..],
            "not a variable of this access log",
        ),
        (&["--error-template-html", "/no/such/page"], "cannot be opened"),
        (&token, "a join token starts with"),
    ] {
        let refused = program::run(&[&["settings"], flags].concat()).expecting(2);
        assert!(refused.stderr.contains(reason), "{refused:?}");
        assert!(refused.stdout.contains("proxy_listen"), "{refused:?}");
    }
}

#[test]
fn a_node_waits_until_its_predecessor_has_withdrawn_its_addresses() {
    use std::os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixDatagram},
    };
    let mut node = Node::single(&[]);
    node.stop();
    let admin = node.addresses().admin;
    let name = SocketAddr::from_abstract_name(format!("troop-api/{}/{}", admin.ip(), admin.port()));
    let announcement = UnixDatagram::bind_addr(&name.expect("a name")).expect("the name is free");
    std::thread::scope(|scope| {
        scope.spawn(move || {
            std::thread::sleep(std::time::Duration::from_secs(2));
            drop(announcement);
        });
        node.start();
        node.wait_healthy();
    });
}
