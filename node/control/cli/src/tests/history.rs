//! `troop config history` and `rollback` against a fake node.

use super::*;

fn run(command: &[&str], responses: Vec<(u16, &'static str)>) -> (CommandResult, Vec<String>) {
    let (address, node) = node(responses);
    let result = run_command(&[&["config"], command, &["--admin", &address]].concat());
    (result, node.join().unwrap())
}

const PREVIEW: &str = r#"{"revision":7,"point":4,"left_alone":{"oauth2_tokens":3},"changes":[{"operation":"create",
"entity":"routes","id":"x","name":"r","before":null,"after":{}}],"create":1,"update":0,"delete":0}"#;

#[test]
fn the_list_asks_for_pages_until_there_are_enough_revisions() {
    let first = r#"{"data":[{"revision":9,"changes":1,"records":[]}],"next":"/troop/history?before=9","first_revision":1}"#;
    let second = r#"{"data":[{"revision":8,"changes":1,"records":[]},{"revision":5,"changes":1,"records":[]}],
        "next":"/troop/history?before=5","first_revision":1}"#;
    let command = [
        "history",
        "--entity",
        "routes/a b",
        "--limit",
        "2",
        "--output",
        "json",
    ];
    let (result, requests) = run(&command, vec![(200, first), (200, second)]);
    let expected = [
        "GET /troop/history?size=2&run_time=0&entity=routes%2Fa%20b",
        "GET /troop/history?before=9",
    ];
    assert_eq!(requests, expected);
    let listed: serde_json::Value = serde_json::from_str(&result.output).unwrap();
    assert_eq!(listed["revisions"].as_array().unwrap().len(), 2);
}

#[test]
fn a_rollback_makes_exactly_the_changes_that_it_has_shown() {
    let made = r#"{"revision":8,"point":4,"create":1,"update":0,"delete":0}"#;
    let command = ["rollback", "--to", "2h", "--yes", "-m", "why"];
    let (result, requests) = run(&command, vec![(200, PREVIEW), (200, made)]);
    assert!(
        requests[0].starts_with("POST /troop/history/rollback?dry_run=1&impact=1 {"),
        "{requests:?}"
    );
    assert!(
        requests[1].contains("\"if_revision\":7") && requests[1].contains("\"comment\":\"why\""),
        "{requests:?}"
    );
    let text = "+ routes r (x)\n\nthe impact is unknown: the node has sent no preview\n\n1 to create, 0 to update, 0 to delete\nnot rolled back: oauth2_tokens\ndone at revision 8\n";
    assert_eq!(
        (result.code, result.output.as_str()),
        (0, text),
        "{}",
        result.errors
    );
}

#[test]
fn a_dry_run_and_an_empty_rollback_change_nothing() {
    let (result, _) = run(&["rollback", "--only", "5", "--dry-run"], vec![(200, PREVIEW)]);
    assert!(
        result.code == 0 && result.output.contains("1 to create"),
        "{}",
        result.output
    );
    let nothing = r#"{"revision":7,"point":4,"changes":[],"create":0,"update":0,"delete":0}"#;
    let (result, _) = run(&["rollback", "--only", "5"], vec![(200, nothing)]);
    assert_eq!(result.output, "nothing to change\n");
    assert_eq!(run_command(&["config", "rollback"]).code, exit::USAGE);
    assert_eq!(
        run_command(&["config", "rollback", "--to", "1", "--only", "2"]).code,
        exit::USAGE
    );
}

#[test]
fn a_list_that_the_node_could_not_finish_is_an_error() {
    let cut = r#"{"from":1,"to":9,"changes":[],"error":"events up to 1 are compacted"}"#;
    let (result, requests) = run(
        &["history", "diff", "1", "2026-12-24T10:00:00Z"],
        vec![(200, cut)],
    );
    assert_eq!(
        requests,
        ["GET /troop/history/1/diff?secrets=0&to=2026%2D12%2D24T10%3A00%3A00Z"]
    );
    assert!(
        result.code == 1 && result.errors.contains("are compacted"),
        "{}",
        result.errors
    );
}
