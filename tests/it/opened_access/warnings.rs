//! A command, a roll-out or a pipeline warns or stops before a change lets in callers whom nobody has named.

use super::{
    examples::{STRICT, check, node_with, run},
    saved,
};
use serde_json::json;
use std::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::Duration,
};
use troop_tests::{
    background::while_repeating,
    deadline::{DEADLINE, eventually},
    node::Node,
    wire::Request,
};

const REMOVE_SCRIPT: &str = "plugin remove pre-function --route api";
const DAY_SECONDS: u64 = 86_400;
/// The pause between requests leaves processor time for other tests. No assertion depends on it.
const STRANGER_INTERVAL: Duration = Duration::from_millis(2);

/// Starts a node whose route `api` is protected only by a script.
fn node_with_a_script() -> Node {
    let node = node_with(&["route add api --path /api"]);
    let script = "if kong.request.get_header('token') ~= 'secret' then return kong.response.exit(401) end";
    let plugin = json!({"name": "pre-function", "config": {"access": [script]}});
    node.admin().post("/routes/api/plugins", &plugin).expecting(201);
    node.fetch("/api").expecting(401);
    node
}

#[track_caller]
fn check_says_unknown(text: &str) {
    let is_about_access = |line: &&str| line.contains("access") || line.contains("pre-function");
    assert!(
        text.lines()
            .filter(is_about_access)
            .any(|line| line.contains("unknown")),
        "no line says that access is unknown:\n{text}"
    );
}

#[test]
fn a_command_that_removes_a_script_says_that_access_is_unknown() {
    let node = node_with_a_script();
    run(&node, &format!("{REMOVE_SCRIPT} --fail-on-impact")).expecting(9);
    node.fetch("/api").expecting(401);
    check_says_unknown(&run(&node, REMOVE_SCRIPT).expecting(0).stderr);
    node.fetch("/api").expecting(200);
}

#[test]
fn a_rollout_that_removes_a_script_says_that_access_is_unknown() {
    let node = node_with_a_script();
    let begun = run(&node, &format!("{REMOVE_SCRIPT} --rollout 5s --detach")).expecting(0);
    check_says_unknown(&format!("{}{}", begun.stdout, begun.stderr));
}

#[test]
fn a_terminal_asks_before_a_script_is_removed() {
    let node = node_with_a_script();
    let refused = node.run_in_terminal(REMOVE_SCRIPT, "n");
    assert!(refused.stdout.contains("[y/N]"), "{refused:?}");
    check_says_unknown(&refused.expecting(1).stdout);
    node.fetch("/api").expecting(401);
    node.run_in_terminal(REMOVE_SCRIPT, "y").expecting(0);
    node.fetch("/api").expecting(200);
}

#[test]
fn a_rollout_with_confirm_within_serves_no_stranger_before_the_confirmation() {
    let node = node_with(&["route add api --path /api", "plugin enable key-auth --route api"]);
    let (sent, served) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let mut connection = node.connect();
    let stranger = || {
        // A stage of a roll-out may choose its share by connection, so the stranger opens many.
        if sent.load(Ordering::Relaxed).is_multiple_of(20) {
            connection = node.connect();
        }
        let response = connection.exchange(&Request::get("/api")).expect("a response");
        served.fetch_add(usize::from(response.status != 401), Ordering::Relaxed);
        sent.fetch_add(1, Ordering::Relaxed);
        thread::sleep(STRANGER_INTERVAL);
    };
    let wait_for_more_requests = |more: usize| {
        let count = sent.load(Ordering::Relaxed) + more;
        eventually(DEADLINE, "the stranger sends requests", || {
            (sent.load(Ordering::Relaxed) >= count)
                .then_some(())
                .ok_or("too few")
        });
    };
    let revision = while_repeating([stranger], || {
        wait_for_more_requests(20);
        let line = "plugin remove key-auth --route api --rollout 5s --confirm-within 1h";
        let waiting = run(&node, line);
        assert!(matches!(waiting.code, Some(0 | 12)), "{waiting:?}");
        let output = format!("{}{}", waiting.stdout, waiting.stderr);
        assert!(output.contains("troop rollout confirm"), "{waiting:?}");
        wait_for_more_requests(400);
        run(&node, "rollout list --pending --output json")
            .expecting(0)
            .json()["data"][0]["revision"]
            .clone()
    });
    let (sent, served) = (sent.into_inner(), served.into_inner());
    assert_eq!(
        served, 0,
        "{served} of {sent} requests were served before the confirmation"
    );
    run(&node, &format!("rollout confirm {revision}")).expecting(0);
    eventually(DEADLINE, "the confirmed change serves strangers", || {
        let status = node.fetch("/api").status;
        (status == 200).then_some(()).ok_or(status)
    });
}

#[test]
fn an_old_file_does_not_give_a_rotated_key_its_90_days_back_unnoticed() {
    let node = node_with(&["consumer add ann", "key create ann --ttl 90d"]);
    let exported = run(&node, "config export").expecting(0).stdout;
    let file = saved(&node, "old.yaml", &exported);
    let key = node.admin().get("/consumers/ann/key-auth").json()["data"][0].clone();
    run(&node, "key rotate ann --overlap 1h").expecting(0);
    for flags in ["", " --keep-others"] {
        let line = format!("config apply {file}{flags}");
        let preview = run(&node, &format!("{line} --dry-run --output json")).expecting(0);
        let impact = &preview.json()["impact"];
        assert_eq!(
            [&impact["access"], &impact["verdict"]],
            ["open", "harmful"],
            "{impact:#}"
        );
        check(&node, &format!("{line} {STRICT}"), 8, "consumer ann");
        run(&node, &format!("{line} --fail-on-impact")).expecting(8);
    }
    let path = format!("/consumers/ann/key-auth/{}", key["id"].as_str().expect("an id"));
    let left = node.admin().get(&path).json()["ttl"].as_u64();
    assert!(left.is_some_and(|left| left < DAY_SECONDS), "{left:?}");
}
