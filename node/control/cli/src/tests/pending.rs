//! Tests of how commands that list pending changes behave when the node fails to return that list.

use super::*;

const HISTORY: &str = r#"{"data":[],"next":null,"first_revision":1}"#;
const NOTHING_TO_ROLL_BACK: &str =
    r#"{"revision":7,"point":4,"changes":[],"create":0,"update":0,"delete":0}"#;

/// Each command, and the response to the request that it sends before it asks for the pending changes.
const COMMANDS: [(&str, &str); 3] = [
    ("status", STATUS),
    ("config history", HISTORY),
    ("config rollback --to 4 --dry-run", NOTHING_TO_ROLL_BACK),
];

fn run(line: &str, first: &'static str, listing: Option<(u16, &'static str)>) -> CommandResult {
    let (address, node) = node([(200, first)].into_iter().chain(listing).collect());
    let words: Vec<&str> = line.split(' ').chain(["--admin", &address]).collect();
    let result = run_command(&words);
    node.join().unwrap();
    assert_eq!(result.code, exit::OK, "{line}: {}", result.errors);
    result
}

#[test]
fn a_failed_listing_is_not_shown_as_no_pending_change() {
    let failures = [Some((500, "{}")), Some((403, "{}")), Some((200, "<html>")), None];
    for (line, first) in COMMANDS {
        for failure in failures {
            let result = run(line, first, failure);
            let printed = result.output + &result.errors;
            assert!(
                printed.contains("warning: cannot tell whether a change is pending"),
                "{line}, {failure:?}: {printed}"
            );
        }
    }
}

#[test]
fn json_names_the_failure_of_the_listing() {
    for (line, first) in &COMMANDS[..2] {
        let failure = (500, r#"{"message":"the store has stopped"}"#);
        let result = run(&format!("{line} --output json"), first, Some(failure));
        let document: serde_json::Value = serde_json::from_str(&result.output).unwrap();
        let error = document["pending_error"].as_str();
        assert!(
            error.is_some_and(|error| error.contains("the store has stopped")),
            "{document}"
        );
    }
}

#[test]
fn an_empty_list_causes_no_warning() {
    for (line, first) in COMMANDS {
        let result = run(line, first, Some(NONE_PENDING));
        let printed = result.output + &result.errors;
        assert!(!printed.contains("pending"), "{line}: {printed}");
    }
}
