//! The commands around a roll-out, and a watched file that is rolled out, on a single node.

use serde_json::json;
use std::{fs, thread, time::Duration};
use tempfile::TempDir;
use troop_tests::{
    background::while_repeating,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    ports,
    program::Finished,
    wire::{Connection, Request},
};

const CONNECTIONS: usize = 4;

fn run(node: &Node, command: &str) -> Finished {
    node.run_command(&command.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn check(node: &Node, command: &str, code: i32, part: &str) {
    let done = run(node, command).expecting(code);
    assert!(
        done.stdout.contains(part) || done.stderr.contains(part),
        "{command}: {done:?}"
    );
}

/// Requests for `/shop` come over a few connections, which last as long as the node lets them.
fn under_traffic(node: &Node, test: impl FnOnce()) {
    let proxy = node.addresses().proxy;
    let client = || {
        let mut connection = None;
        move || {
            let open = connection.take().or_else(|| Connection::open(proxy).ok());
            connection = open.and_then(|mut open| open.exchange(&Request::get("/shop")).ok().map(|_| open));
            thread::sleep(Duration::from_millis(40));
        }
    };
    while_repeating([(); CONNECTIONS].map(|()| client()), test);
}

fn shop(url: &str) -> String {
    let service = json!({"name": "shop", "url": url, "routes": [{"name": "shop", "paths": ["/shop"]}]});
    json!({"_format_version": "3.0", "services": [service]}).to_string()
}

#[test]
fn applying_the_old_file_again_ends_a_rollout_that_waits() {
    let (node, folder) = (Node::single(&[]), TempDir::new().unwrap());
    let other = json!({"_format_version": "3.0", "consumers": [{"username": "other"}]}).to_string();
    let [old, new, other] = [
        ("old", shop("http://old.test")),
        ("new", shop("http://new.test")),
        ("other", other),
    ]
    .map(|(name, text)| {
        let path = folder.path().join(format!("{name}.json"));
        fs::write(&path, text).unwrap();
        path.display().to_string()
    });
    run(&node, &format!("config apply {old}")).expecting(0);
    check(
        &node,
        &format!("config apply {new} --rollout 5s --confirm-within 1h"),
        0,
        "is not committed",
    );
    for command in ["status", "config history"] {
        check(&node, command, 0, "pending change of services/shop by ");
    }
    check(&node, &format!("config diff {old}"), 2, "would abort roll-out");
    check(
        &node,
        &format!("config apply {other} --keep-others"),
        0,
        "1 created",
    );
    check(&node, "rollout list --pending", 0, "waits for a confirmation");
    check(
        &node,
        &format!("config apply {old} --keep-others"),
        0,
        "was aborted",
    );
    check(&node, "rollout list --pending", 0, "no guarded changes");
    assert_eq!(node.admin().get("/services/shop").json()["host"], "old.test");
}

#[test]
fn rotating_or_removing_a_key_ends_the_rollout_of_a_new_one() {
    let node = Node::single(&[]);
    run(&node, "consumer add ann").expecting(0);
    run(&node, "key create ann").expecting(0);
    for command in ["key rotate ann --overlap 0", "key remove ann staged"] {
        let staged = node
            .admin()
            .post("/consumers/ann/key-auth?rollout=30m", &json!({"key": "staged"}));
        let rollout = staged.expecting(202).required_header("X-Troop-Guard").to_owned();
        run(&node, command).expecting(0);
        check(&node, &format!("rollout follow {rollout}"), 10, "was aborted");
    }
}

#[test]
fn commands_roll_their_changes_out_over_a_few_lasting_connections() {
    let (node, origin) = (Node::single(&[]), Origin::start("shop"));
    node.admin().publish("shop", origin.address(), "/shop");
    under_traffic(&node, || {
        let header = "plugin enable response-transformer --route shop add.headers=X-New:1";
        check(&node, &format!("{header} --rollout 5s"), 0, "commit: all nodes");
        assert_eq!(node.fetch("/shop").header("X-New"), Some("1"));
        let redirect = "plugin enable pre-function --route shop access=kong.response.exit(301)";
        check(&node, &format!("{redirect} --rollout 1m"), 12, "were redirected");
        check(
            &node,
            "route set shop paths=/typo --rollout 1m",
            12,
            "troop would undo it",
        );
        check(&node, "route remove shop --rollout 1m", 12, "would get 404");
        assert_eq!(node.fetch("/shop").status, 200);
        check(
            &node,
            "route add idle --path /idle --service shop --rollout 5s",
            0,
            "no traffic was affected",
        );
        run(&node, "plugin enable cors --route shop").expecting(0);
        check(
            &node,
            "plugin disable cors --route shop --rollout 5s",
            12,
            "would lose cors",
        );
    });
}

#[test]
fn a_watched_file_is_rolled_out_and_the_verdict_names_one_that_was_withdrawn() {
    let (folder, origins) = (TempDir::new().unwrap(), ["first", "second"].map(Origin::start));
    let (file, next) = (folder.path().join("kong.json"), folder.path().join("next"));
    let publish = |address| {
        fs::write(&next, shop(&format!("http://{address}"))).unwrap();
        fs::rename(&next, &file).unwrap();
    };
    publish(origins[0].address());
    let node = Node::single(&[
        ("declarative_config", file.to_str().unwrap()),
        ("declarative_config_watch", "on"),
        ("declarative_config_rollout", "5s"),
        ("database", "off"),
    ]);
    let wait_for = |command: &str, part: &str| {
        eventually(DEADLINE, part, || {
            let shown = run(&node, command).stdout;
            shown.contains(part).then_some(()).ok_or(shown)
        });
    };
    under_traffic(&node, || {
        publish(ports::free());
        wait_for("status --output json", "was withdrawn: stage ");
        publish(origins[1].address());
        wait_for("rollout list", "passed");
    });
    assert_eq!(
        node.admin().get("/services/shop").json()["port"],
        origins[1].address().port()
    );
    assert!(
        !run(&node, "status --output json")
            .stdout
            .contains("was withdrawn")
    );
}
