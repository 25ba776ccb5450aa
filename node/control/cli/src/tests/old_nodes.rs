//! Commands against fake nodes of release 0.6.0 and before.

use super::*;

const NOT_FOUND: (u16, &str) = (404, r#"{"message":"Not found"}"#);
const ANYTHING: (u16, &str) = (200, "{}");

fn run(line: &str, responses: Vec<(u16, &'static str)>) -> (CommandResult, Vec<String>) {
    let (address, node) = node_with("", responses);
    let args = Vec::from_iter(line.split(' ').chain(["--admin", &address]));
    (run_command(&args), node.join().unwrap())
}

#[test]
fn a_node_before_0_6_0_is_named_and_gets_no_change() {
    for line in [
        "status",
        "route list",
        "consumer add a",
        "config export",
        "config rollback --to 4 --yes",
    ] {
        for first in [ANYTHING, NOT_FOUND] {
            let (result, requests) = run(line, vec![first, NOT_FOUND, ANYTHING]);
            assert_eq!(
                (result.code, result.output.as_str()),
                (exit::FAILED, ""),
                "{line}"
            );
            assert!(
                result.errors.contains("upgrade it through 0.6.0"),
                "{line}: {}",
                result.errors
            );
            assert!(
                requests[0].starts_with("GET ") || requests[0].contains("dry_run=1"),
                "{requests:?}"
            );
        }
    }
}

#[test]
fn a_node_of_0_6_0_is_asked_for_its_release_once() {
    let (result, requests) = run("status", vec![(200, STATUS), (400, "{}"), NONE_PENDING]);
    assert_eq!((result.code, result.errors.as_str()), (exit::OK, ""));
    assert_eq!(requests[1], "GET /troop/lookup");
    assert!(requests[2].starts_with("GET /troop/guards"), "{requests:?}");
}

#[test]
fn kong_is_not_taken_for_an_old_node() {
    let (result, _) = run("status", vec![NOT_FOUND; 3]);
    assert!(result.errors.contains("If this is a Kong"), "{}", result.errors);
}
