//! Tests of the error messages and exit codes of commands.

use super::*;

#[track_caller]
fn check_failure(args: &[&str], responses: Vec<(u16, &'static str)>, code: u8, part: &str) {
    let (address, node) = node(responses);
    let result = run_command(&[args, &["--admin", &address]].concat());
    node.join().unwrap();
    assert_eq!(result.code, code, "{}", result.errors);
    assert!(result.errors.contains(part), "{}", result.errors);
}

#[test]
fn a_change_that_the_node_cannot_confirm_is_exit_code_7() {
    const TOO_LATE: (u16, &str) = (504, r#"{"message":"its outcome is unknown"}"#);
    let revoke = ["token", "revoke", "t1"];
    check_failure(
        &revoke,
        vec![TOO_LATE],
        exit::UNKNOWN,
        "its outcome is unknown; check before",
    );
    check_failure(&["token", "list"], vec![TOO_LATE], exit::FAILED, "504");
}

#[test]
fn a_response_that_is_cut_off_is_no_answer_and_leaves_a_change_unknown() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let node = std::thread::spawn(move || {
        for _ in 0..2 {
            let (mut connection, _) = listener.accept().unwrap();
            request(&mut connection);
            connection
                .write_all(b"HTTP/1.1 200 X\r\nContent-Length: 9\r\n\r\n{}")
                .unwrap();
        }
    });
    for (args, code) in [
        (&["token", "list"][..], exit::UNREACHABLE),
        (&["token", "revoke", "t1"], exit::UNKNOWN),
    ] {
        let result = run_command(&[args, &["--admin", &address]].concat());
        assert_eq!(result.code, code, "{}", result.errors);
        assert!(result.errors.contains("cut off"), "{}", result.errors);
    }
    node.join().unwrap();
}

const ENCRYPTING: (u16, &str) = (200, r#"{"state":"encrypting"}"#);

#[test]
fn a_command_waits_for_the_cluster_also_during_an_election() {
    let election = (503, r#"{"message":"no leader is known"}"#);
    let done = (200, r#"{"state":"on"}"#);
    let (address, node) = node(vec![ENCRYPTING, ENCRYPTING, election, done]);
    let result = run_command(&["encryption", "on", "--admin", &address]);
    assert_eq!(
        (result.code, result.output.as_str()),
        (exit::OK, "encryption on\n"),
        "{}",
        result.errors
    );
    let requests = node.join().unwrap();
    assert_eq!(requests[0], r#"PUT /troop/encryption {"state":"on"}"#);
    assert_eq!(requests[1..], ["GET /troop/encryption"; 3]);
}

#[test]
fn work_that_the_cluster_continues_is_exit_code_7() {
    // The fake node has more responses than the command will request.
    let (address, _node) = node(vec![ENCRYPTING; 100]);
    let result = run_command(&["encryption", "on", "--timeout", "2s", "--admin", &address]);
    assert_eq!(result.code, exit::UNKNOWN, "{}", result.errors);
    let text = "the cluster continues: encrypting. `troop encryption status` shows";
    assert!(result.errors.contains(text), "{}", result.errors);
}

#[test]
fn a_refused_token_says_nothing_about_the_health_of_a_node() {
    let refused = (401, r#"{"message":"the Admin token was revoked"}"#);
    check_failure(
        &["health"],
        vec![refused],
        exit::FAILED,
        "revoked. Name a token with --token-file",
    );
}

#[test]
fn a_kong_that_asks_for_a_token_is_not_taken_for_the_own_node() {
    let (kong, old) = node(vec![(401, r#"{"message":"Unauthorized"}"#)]);
    let from = format!("http://{kong}");
    check_failure(
        &["import", "--from", &from],
        vec![VERSION, (200, r#"{"healthy":true}"#)],
        exit::FAILED,
        "KONG_ADMIN_TOKEN",
    );
    assert_eq!(old.join().unwrap(), ["GET /"]);
}

/// A response to `GET /` that could come from either Kong or troop.
const VERSION: (u16, &str) = (200, r#"{"version":"3.9.1"}"#);

#[test]
fn a_kong_or_another_port_is_not_taken_for_the_admin_api() {
    const UNKNOWN: (u16, &str) = (404, r#"{"message":"Not found"}"#);
    const PAGE: (u16, &str) = (403, "<!DOCTYPE html><title>Not allowed</title>");
    let part = "name troop's Admin API with --admin";
    for args in [&["health"][..], &["status"], &["config", "export"]] {
        check_failure(args, vec![UNKNOWN], exit::FAILED, part);
    }
    check_failure(&["token", "create"], vec![PAGE], exit::FAILED, part);
    // The destination is a Kong, which the import must not modify.
    let import = ["import", "--from", "http://127.0.0.1:1"];
    check_failure(&import, vec![VERSION, UNKNOWN], exit::FAILED, part);
}

#[test]
fn options_without_an_effect_are_refused() {
    for args in [
        &["audit", "export", "--output", "yaml"][..],
        &["config", "export", "--format", "yaml", "--output", "json"],
        &["settings", "--reference", "--output", "json"],
        &["import", "--from", "http://kong:8001", "--conf", "kong.conf"],
    ] {
        let result = run_command(args);
        assert_eq!(result.code, exit::USAGE, "{args:?} {}", result.errors);
        assert!(result.errors.contains("--"), "{args:?} {}", result.errors);
    }
}

#[test]
fn a_missing_backup_is_named_and_a_missing_setting_is_exit_code_2() {
    let directory = tempfile::tempdir().unwrap();
    let target = directory.path().to_str().unwrap();
    let missing = run_command(&["snapshot", "fetch", "a.snapshot", "--backup-target", target]);
    assert_eq!(missing.code, exit::FAILED);
    let text = format!("there is no backup a.snapshot in {target}");
    assert!(missing.errors.contains(&text), "{}", missing.errors);
    let unset = run_command(&["snapshot", "list", "--backup-target", ""]);
    assert_eq!(unset.code, exit::USAGE, "{}", unset.errors);
    assert!(unset.errors.contains("--conf"), "{}", unset.errors);
}
