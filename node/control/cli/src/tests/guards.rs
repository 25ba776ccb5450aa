//! Tests of changes made with `--guard`, against fake nodes.

use super::*;

macro_rules! guard {
    ($state:literal, $more:literal) => {
        concat!(
            r#"{"revision":8,"reason":"why\nso","actor":"ci","at":1,"state":""#,
            $state,
            "\",",
            $more,
            "}"
        )
    };
}

const PREVIEW: &str = r#"{"revision":7,"point":4,"changes":[],"create":1}"#;
const MADE: &str = r#"{"revision":8,"point":4,"create":1}"#;
const COMPARING: &str = guard!("pending", r#""is_comparing":true,"remaining_seconds":90"#);
const UNDONE: &str = guard!("undone", r#""is_comparing":false,"ended_revision":9"#);

fn roll_back(flags: &[&str], guards: &[&'static str]) -> (CommandResult, Vec<String>) {
    let responses = [&[PREVIEW, MADE], guards].concat();
    let (address, node) = node(responses.into_iter().map(|body| (200, body)).collect());
    let command = ["config", "rollback", "--to", "4", "--yes", "--admin", &address];
    (run_command(&[&command[..], flags].concat()), node.join().unwrap())
}

#[test]
fn the_exit_code_tells_what_became_of_a_guarded_change() {
    for (end, code, text) in [
        (
            guard!("passed", r#""is_comparing":false"#),
            exit::OK,
            "revision 8 stays: why\\nso\n",
        ),
        (
            UNDONE,
            exit::UNDONE,
            "revision 8 was undone at revision 9: why\\nso\n",
        ),
        (
            guard!("undo_failed", r#""is_comparing":false"#),
            exit::UNDO_FAILED,
            "still in effect",
        ),
        (
            guard!("inconclusive", r#""is_comparing":false"#),
            exit::INCONCLUSIVE,
            "was not judged",
        ),
    ] {
        let (result, requests) = roll_back(&["--guard", "2m"], &[COMPARING, end]);
        assert!(
            requests[1].starts_with("POST /troop/history/rollback?guard=120s {"),
            "{requests:?}"
        );
        let printed = format!("{}{}", result.output, result.errors);
        assert!(
            result.code == code && printed.contains(text),
            "{}: {printed}",
            result.code
        );
    }
}

#[test]
fn a_program_gets_one_document_with_the_guard() {
    let (result, _) = roll_back(&["--guard", "2m", "--output", "json"], &[UNDONE]);
    let document: serde_json::Value = serde_json::from_str(&result.output).unwrap();
    assert_eq!((result.code, &document["revision"]), (exit::UNDONE, &8.into()));
    assert_eq!(document["guard"]["state"], "undone");
}

#[test]
fn the_command_waits_neither_for_a_confirmation_nor_when_it_is_detached() {
    let waiting = guard!(
        "pending",
        r#""is_comparing":false,"confirm_within_seconds":300,"remaining_seconds":299"#
    );
    let (result, _) = roll_back(&["--confirm-within", "5m"], &[waiting]);
    let hint = "revision 8 is undone in 4m59s unless you run `troop rollout confirm 8`";
    assert!(
        result.code == exit::OK && result.output.contains(hint),
        "{}",
        result.output
    );
    let (result, _) = roll_back(&["--guard", "2m", "--detach"], &[COMPARING]);
    assert!(
        result.code == exit::OK && result.output.contains("another 1m30s"),
        "{}",
        result.output
    );
    assert_eq!(
        run_command(&["config", "rollback", "--to", "4", "--detach"]).code,
        exit::USAGE
    );
}

#[test]
fn following_goes_on_at_another_node() {
    let (first, lost) = node(vec![(200, COMPARING), (503, r#"{"message":"no quorum"}"#)]);
    let (second, other) = node(vec![(200, UNDONE)]);
    let result = run_command(&["rollout", "follow", "8", "--admin", &format!("{first},{second}")]);
    assert_eq!(result.code, exit::UNDONE, "{}", result.errors);
    assert_eq!((lost.join().unwrap().len(), other.join().unwrap().len()), (2, 1));
}

#[test]
fn the_table_of_measures_has_a_line_for_each_row() {
    let end = guard!(
        "passed",
        r#""is_comparing":false,"measures":[{"measure":"got\n502","count":1,"total":4,"share_without":0,"result":"worse"}]"#
    );
    let (result, _) = roll_back(&["--guard", "2m"], &[end]);
    let table = Vec::from_iter(
        result
            .errors
            .lines()
            .skip_while(|line| !line.starts_with("REQUESTS THAT")),
    );
    let words = Vec::from_iter(table[1].split_whitespace()).join(" ");
    assert_eq!(words, "got\\n502 0 % 25 % (1 of 4) worse");
}
