//! Roll-outs against fake nodes.

use super::*;

macro_rules! rollout {
    ($guard:literal, $rollout:literal) => {
        concat!(
            r#"{"revision":8,"reason":"why","actor":"ci","at":1,"remaining_seconds":9,"#,
            $guard,
            r#","rollout":{"warning":"one process","stages":[{"nodes":[{"id":1,"name":"a"}],"percent":10}"#,
            $rollout,
            "}}"
        )
    };
}

/// The response by which the command finds that the release of the node is supported.
const KNOWN: (u16, &str) = (400, r#"{"message":"expected a question"}"#);
const NEW: (u16, &str) = (404, r#"{"message":"no such code"}"#);
const UPLOADED: &str = r#"{"name":"p","version":"2","priority":1,"revision":8,"missing":[]}"#;
const FIRST_STAGE: &str = rollout!(r#""state":"pending","is_comparing":true"#, "]");

fn upload(responses: Vec<(u16, &'static str)>) -> (CommandResult, Vec<String>) {
    let dir = tempfile::tempdir().unwrap();
    for file in ["handler.lua", "schema.lua"] {
        std::fs::write(dir.path().join(file), "return {}").unwrap();
    }
    let ((address, node), path) = (node(responses), dir.path().to_str().unwrap());
    let command = [
        "plugin",
        "add",
        path,
        "--name",
        "p",
        "--rollout",
        "30s",
        "--admin",
        &address,
    ];
    (run_command(&command), node.join().unwrap())
}

#[test]
fn each_stage_is_shown_once_and_the_exit_code_is_that_of_a_guard() {
    for (end, code, text) in [
        (
            rollout!(
                r#""state":"passed","is_comparing":false,"ended_revision":20"#,
                r#",{"nodes":[{"id":1,"name":"a"},{"id":2,"name":"b"}],"percent":100}]"#
            ),
            exit::OK,
            "stage 2: a, b\n+ handler.lua\n+ schema.lua\nroll-out 8 has begun\nroll-out 8 was committed at revision 20: why\n",
        ),
        (
            rollout!(r#""state":"undone","is_comparing":false"#, "]"),
            exit::UNDONE,
            "roll-out 8 was aborted: why",
        ),
        (
            rollout!(
                r#""state":"pending","is_comparing":true"#,
                r#"],"needs_confirmation":true,"advice":"undo""#
            ),
            exit::INCONCLUSIVE,
            "is aborted in 9s unless you run `troop rollout confirm 8`: why. To undo it now, run `troop rollout undo 8`; troop would undo it",
        ),
        (
            rollout!(
                r#""state":"pending","is_comparing":true,"confirm_within_seconds":99"#,
                r#"],"needs_confirmation":true"#
            ),
            exit::OK,
            "is aborted in 9s unless you run `troop rollout confirm 8`",
        ),
    ] {
        let (result, requests) = upload(vec![KNOWN, NEW, (202, UPLOADED), (200, FIRST_STAGE), (200, end)]);
        assert!(
            requests[2].starts_with("PUT /troop/plugins/p?rollout=30s "),
            "{requests:?}"
        );
        let printed = format!("{}{}", result.errors, result.output);
        assert_eq!(result.code, code, "{printed}");
        for part in [text, "warning: one process", "stage 1: 10 % of the requests of a"] {
            assert_eq!(printed.matches(part).count(), 1, "{part}: {printed}");
        }
        assert!(!printed.contains("runs on all nodes"), "{printed}");
    }
}

#[test]
fn an_upload_that_changes_nothing_is_not_followed() {
    let (result, _) = upload(vec![KNOWN, NEW, (200, UPLOADED)]);
    assert_eq!(result.code, exit::OK, "{}", result.errors);
}

#[test]
fn no_change_is_sent_to_a_node_that_would_apply_it_everywhere() {
    let (result, _) = upload(vec![(404, "{}"), (200, "{}")]);
    assert!(
        result.errors.contains("upgrade it through 0.6.0"),
        "{}",
        result.errors
    );
}

#[test]
fn a_change_has_a_guard_or_a_rollout() {
    let both = ["config", "apply", "a.yaml", "--guard", "5s", "--rollout", "5s"];
    assert!(run_command(&both).errors.contains("cannot be used with"));
}
