//! Tests that run whole commands against a fake node with canned responses.

mod changes;
mod config;
mod entities;
mod errors;
mod grammar;
mod guards;
mod help;
mod history;
mod old_nodes;
mod packaging;
mod pending;
mod reference;
mod rollouts;
mod snapshots;

use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use std::thread::JoinHandle;

use troop_schema::{Flavor, Registry};

use super::*;

struct CommandResult {
    code: u8,
    output: String,
    errors: String,
}

fn tables(flavor: Flavor, _: KnownPlugins<'_>) -> Result<Registry, String> {
    Ok(Registry::of_flavor(flavor, Vec::new()).unwrap())
}

fn run_command(args: &[&str]) -> CommandResult {
    let (mut output, mut errors) = (Vec::new(), Vec::new());
    let args = ["troop"].iter().chain(args).map(OsString::from);
    let code = match begin_with(args, &tables, &mut output, &mut errors) {
        Begin::Done(code) => code,
        Begin::Check(_) => exit::OK,
        Begin::CheckPlugins(_) => panic!("needs the Lua runtime"),
        Begin::Recover { .. } | Begin::Restore { .. } | Begin::Salvage { .. } => panic!("needs the store"),
        Begin::Start(args) => panic!("{args:?}"),
    };
    let text = |bytes| String::from_utf8(bytes).unwrap();
    CommandResult {
        code,
        output: text(output),
        errors: text(errors),
    }
}

/// Starts a fake node that replies to each request with the next status and body in `responses`. Returns its address,
/// and a thread that yields the requests that it received.
fn node(responses: Vec<(u16, &'static str)>) -> (String, JoinHandle<Vec<String>>) {
    node_with("X-Troop-Feature-Level: 10\r\n", responses)
}

/// Works like [`node`], with this header line in each response.
fn node_with(header: &'static str, responses: Vec<(u16, &'static str)>) -> (String, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let thread = std::thread::spawn(move || {
        let mut sent = Vec::new();
        for (status, body) in responses {
            let mut connection = loop {
                let (mut connection, _) = listener.accept().unwrap();
                let line = request(&mut connection);
                // A command polls its change set if the commit takes a second. Such polls get no response here, which
                // the command tolerates.
                if !line.starts_with("GET /troop/changes/") {
                    sent.push(line);
                    break connection;
                }
            };
            write!(
                connection,
                "HTTP/1.1 {status} X\r\n{header}Content-Length: {}\r\n\r\n{body}",
                body.len()
            )
            .unwrap();
        }
        sent
    });
    (address, thread)
}

/// Reads one request, and returns its request line and its body.
fn request(connection: &mut std::net::TcpStream) -> String {
    let mut received = Vec::new();
    let mut byte = [0];
    while !received.ends_with(b"\r\n\r\n") {
        connection.read_exact(&mut byte).unwrap();
        received.push(byte[0]);
    }
    let head = String::from_utf8(received).unwrap();
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("Content-Length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    connection.read_exact(&mut body).unwrap();
    let first = head.lines().next().unwrap().trim_end_matches(" HTTP/1.1");
    format!("{first} {}", String::from_utf8(body).unwrap())
        .trim_end()
        .to_owned()
}

#[track_caller]
fn check(args: &[&str], response: (u16, &'static str), sent: &str, code: u8, output: &str) {
    let (address, node) = node(vec![response]);
    let result = run_command(&[args, &["--admin", &address]].concat());
    assert_eq!(node.join().unwrap(), [sent]);
    assert_eq!(
        (result.code, result.output.as_str()),
        (code, output),
        "{}",
        result.errors
    );
}

const STATUS: &str = r#"{"id":1,"name":"blue","role":"leader","leader":1,"quorum":true,"term":3,"last_log_index":12,
"applied_index":12,"served_revision":11,"feature_level":2,"verdict":{"summary":"it is well"},"members":[
{"id":1,"name":"blue","address":"10.0.0.1:7443","role":"voter","served_revision":11,"lag":0}]}"#;

const NONE_PENDING: (u16, &str) = (200, r#"{"data":[]}"#);

#[test]
fn status_is_a_summary_and_a_table_of_members() {
    let text = "verdict   it is well\nnode      blue (id 1), leader\nterm      3, led by this node\n\
                revision  serves 11, applied 12, log ends at 12\nfeatures  level 2\n\n\
                ID  NAME  ADDRESS        ROLE   SERVES  LAG\n \
                1  blue  10.0.0.1:7443  voter      11    0\n";
    let (address, node) = node(vec![(200, STATUS), NONE_PENDING]);
    let result = run_command(&["status", "--admin", &address]);
    let sent = [
        "GET /troop/status",
        "GET /troop/guards?state=pending&consistency=local",
    ];
    assert_eq!(node.join().unwrap(), sent);
    assert_eq!((result.code, result.output.as_str()), (exit::OK, text));
}

#[test]
fn status_ends_with_warnings() {
    let status = r#"{"members":[{"id":1,"name":"blue"}],"warnings":["nodes differ"]}"#;
    let (address, node) = node(vec![(200, status), NONE_PENDING]);
    let result = run_command(&["status", "--admin", &address]);
    node.join().unwrap();
    let end = "\n\nwarning: nodes differ\n";
    assert!(result.output.ends_with(end), "{}", result.output);
}

#[test]
fn json_output_is_the_nodes_own_document() {
    let (address, node) = node(vec![(200, STATUS), NONE_PENDING]);
    let result = run_command(&["status", "--output", "json", "--admin", &address]);
    node.join().unwrap();
    let printed: serde_json::Value = serde_json::from_str(&result.output).unwrap();
    assert_eq!(
        printed,
        serde_json::from_str::<serde_json::Value>(STATUS).unwrap()
    );
}

#[test]
fn yaml_output_has_the_members_of_the_nodes_document() {
    let (address, node) = node(vec![(200, r#"{"nodes":[{"id":7,"name":"red"}],"quorum":true}"#)]);
    let result = run_command(&["node", "list", "--output", "yaml", "--admin", &address]);
    node.join().unwrap();
    assert_eq!(
        result.output, "nodes:\n- id: 7\n  name: red\nquorum: true\n",
        "{}",
        result.errors
    );
}

#[test]
fn top_prints_one_table_where_there_is_no_terminal() {
    const FIRST: &str =
        r#"{"nodes":[{"id":1,"traffic":{"requests":5,"errors":0,"connections":1,"response_times_us":[]}}]}"#;
    const SECOND: &str = r#"{"nodes":[{"id":1,"traffic":{"requests":9,"errors":0,"connections":1,"response_times_us":[[1024,4]]}}]}"#;
    const SERVICES: &str = r#"{"from":90,"until":100}"#;
    let bodies = [STATUS, FIRST, STATUS, SECOND, SERVICES];
    let (address, node) = node(bodies.map(|body| (200, body)).to_vec());
    let result = run_command(&["top", "--once", "--interval", "100ms", "--admin", &address]);
    let mut sent = ["GET /troop/status", "GET /troop/traffic"].repeat(2);
    sent.push("GET /troop/traffic/services?window=10");
    assert_eq!(node.join().unwrap(), sent);
    let row = result.output.lines().nth(3).unwrap_or_default();
    assert!(row.contains("blue  leader        11"), "{}", result.output);
    assert!(row.ends_with("1.02    1.02      1"), "{}", result.output);
    assert!(
        result
            .output
            .ends_with("\nall nodes are well\n\nno requests for services in the last 10 s\n"),
        "{}",
        result.output
    );
}

#[test]
fn a_created_token_is_printed_as_the_command_to_run() {
    let response = r#"{"token":"T","join":"troop start --join a:1 --token T","id":"t1","role":"learner",
                     "expires_at":1763784000,"uses":2}"#;
    let text = "On the new machine run:\n\n    troop start --join a:1 --token T\n\n\
                Token t1 admits 2 node(s) as learner within 2h.\n";
    check(
        &[
            "token", "create", "--role", "learner", "--ttl", "2h", "--uses", "2",
        ],
        (201, response),
        r#"POST /troop/tokens {"role":"learner","ttl_seconds":7200,"uses":2}"#,
        exit::OK,
        text,
    );
}

#[test]
fn tokens_are_listed_and_revoked_by_id() {
    let response = r#"{"tokens":[{"id":"t1","role":"voter","uses":1,"expires_at":0}]}"#;
    let text = "ID  ROLE   USES LEFT  VALID FOR\nt1  voter          1  0s\n";
    check(
        &["token", "list"],
        (200, response),
        "GET /troop/tokens",
        exit::OK,
        text,
    );
    check(
        &["token", "revoke", "t1"],
        (204, ""),
        "DELETE /troop/tokens/t1",
        exit::OK,
        "revoked t1\n",
    );
}

#[test]
fn nodes_are_listed_and_removed_by_id() {
    let response = r#"{"nodes":[{"id":7,"name":"red","address":"b:1","role":"learner","leader":false,
                     "served_revision":null,"lag":null,"round_trip_ms":80.5}]}"#;
    let text = "ID  NAME  ADDRESS  ROLE     LEADS  SERVES  LAG  RTT MS  SYNC MS\n 7  red   b:1      learner  no     -       -      80.5  -\n";
    check(
        &["node", "list"],
        (200, response),
        "GET /troop/nodes",
        exit::OK,
        text,
    );
    let status = r#"{"verdict":{"tolerates":0},"members":[{"id":1,"role":"voter","served_revision":11}]}"#;
    let (address, node) = node(vec![(200, status), (204, "")]);
    let result = run_command(&["node", "remove", "7", "--admin", &address]);
    assert_eq!(
        node.join().unwrap(),
        ["GET /troop/status", "DELETE /troop/nodes/7"]
    );
    assert_eq!((result.code, result.output.as_str()), (exit::OK, "removed 7\n"));
    assert_eq!(
        result.errors,
        "troop: note: without this node, the cluster has one voter and tolerates no failure\n"
    );
}

#[test]
fn leadership_is_transferred_to_a_given_node_or_to_the_best_voter() {
    for (arguments, request) in [
        (
            &["node", "transfer-leader", "3"][..],
            r#"POST /troop/leader {"id":3}"#,
        ),
        (&["node", "transfer-leader"], "POST /troop/leader {}"),
    ] {
        check(
            arguments,
            (200, r#"{"leader":3}"#),
            request,
            exit::OK,
            "node 3 leads\n",
        );
    }
}

#[test]
fn voters_are_changed_in_one_request() {
    for (arguments, request, response, text) in [
        (
            &["node", "promote", "4", "5"][..],
            r#"POST /troop/voters {"promote":[4,5]}"#,
            r#"{"promoted":[4,5],"demoted":[],"removed":false}"#,
            "promoted 4, 5\n",
        ),
        (
            &["node", "replace", "1", "4"],
            r#"POST /troop/voters {"demote":[1],"promote":[4],"remove":true}"#,
            r#"{"promoted":[4],"demoted":[1],"removed":true}"#,
            "promoted 4\nremoved 1\n",
        ),
    ] {
        check(arguments, (200, response), request, exit::OK, text);
    }
}

#[test]
fn a_refusal_shows_the_nodes_message_with_exit_code_1() {
    let (address, node) = node(vec![
        (200, STATUS),
        (409, r#"{"message":"the last voter cannot go"}"#),
    ]);
    let result = run_command(&["node", "remove", "1", "--admin", &address]);
    node.join().unwrap();
    assert_eq!(result.code, exit::FAILED);
    assert_eq!(
        result.errors,
        format!("troop: the node at {address} refused with 409: the last voter cannot go\n")
    );
}

#[test]
fn health_is_one_word_and_an_exit_code() {
    check(
        &["health"],
        (200, r#"{"healthy":true}"#),
        "GET /troop/health",
        exit::OK,
        "healthy\n",
    );
    let (address, node) = node(vec![(503, r#"{"healthy":false,"reason":"no quorum"}"#)]);
    let result = run_command(&["health", "--admin", &address]);
    node.join().unwrap();
    assert_eq!(result.code, exit::FAILED);
    assert!(
        result.errors.ends_with("is not healthy: no quorum\n"),
        "{}",
        result.errors
    );
}

#[test]
fn a_node_without_a_quorum_is_live() {
    const NO_QUORUM: &str =
        r#"{"healthy":false,"reason":"no quorum","ready":true,"writable":false,"live":true}"#;
    const STOPPED: &str =
        r#"{"healthy":false,"reason":"stopped","ready":true,"writable":false,"live":false}"#;
    const DRAINS: &str = r#"{"healthy":false,"reason":"draining","ready":false,"writable":true,"live":true}"#;
    for (sent, document, code) in [
        (None, NO_QUORUM, exit::FAILED),
        (Some("ready"), NO_QUORUM, exit::OK),
        (Some("live"), NO_QUORUM, exit::OK),
        (Some("writable"), NO_QUORUM, exit::FAILED),
        (None, STOPPED, exit::NOT_LIVE),
        (Some("live"), STOPPED, exit::NOT_LIVE),
        (None, DRAINS, exit::NOT_READY),
    ] {
        let (address, node) = node(vec![(503, document)]);
        let words: Vec<&str> = ["health"]
            .into_iter()
            .chain(sent)
            .chain(["--admin", &address])
            .collect();
        assert_eq!(run_command(&words).code, code, "{sent:?} {document}");
        node.join().unwrap();
    }
}

/// The fake node closes its listening socket last, as an exiting process does.
#[test]
fn stop_waits_until_the_socket_of_the_process_is_closed() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let has_ended = Arc::new(AtomicBool::new(false));
    let ended = Arc::clone(&has_ended);
    let node = std::thread::spawn(move || {
        let (mut connection, _) = listener.accept().unwrap();
        assert_eq!(request(&mut connection), "POST /troop/stop {}");
        connection
            .write_all(b"HTTP/1.1 202 X\r\nContent-Length: 2\r\n\r\n{}")
            .unwrap();
        drop(connection);
        // The fake node has stopped responding. Connections in the backlog are closed together with the socket, or
        // slightly earlier.
        drop(listener.accept().unwrap());
        let _waiting = listener.accept().unwrap();
        ended.store(true, Ordering::SeqCst);
    });
    let result = run_command(&["stop", "--admin", &address]);
    assert!(has_ended.load(Ordering::SeqCst), "{}", result.errors);
    assert_eq!((result.code, result.output.as_str()), (exit::OK, "stopped\n"));
    node.join().unwrap();
}

#[test]
fn an_unreachable_node_is_exit_code_3() {
    // Port 1 is used, because another test could reuse a port that was just closed.
    let address = "127.0.0.1:1";
    let result = run_command(&["status", "--admin", address]);
    assert_eq!(result.code, exit::UNREACHABLE);
    assert!(
        result
            .errors
            .starts_with(&format!("troop: no node answers at {address}")),
        "{}",
        result.errors
    );
}

#[test]
fn wrong_arguments_are_exit_code_2() {
    for args in [
        &["frobnicate"][..],
        &["start", "--proxy-lisen", "x"],
        &["token", "create", "--uses", "0"],
        &["token", "revoke", "../x"],
        &["status", "--admin", "localhost"],
    ] {
        let result = run_command(args);
        assert_eq!(result.code, exit::USAGE, "{args:?}");
        assert!(!result.errors.is_empty() && result.output.is_empty(), "{args:?}");
    }
}

#[test]
fn a_name_that_no_node_or_several_have_is_exit_code_2() {
    for args in [
        &["node", "remove", "blue"][..],
        &["node", "transfer-leader", "blue"],
        &["node", "promote", "red"],
        &["node", "replace", "1", "blue"],
        &["cert", "renew", "blue"],
    ] {
        let list = r#"{"nodes":[{"id":1,"name":"blue"},{"id":2,"name":"blue"}]}"#;
        let (address, node) = node(vec![(200, list)]);
        let result = run_command(&[args, &["--admin", &address]].concat());
        node.join().unwrap();
        assert_eq!(result.code, exit::USAGE, "{args:?}");
        assert!(result.errors.contains("troop node list"), "{}", result.errors);
    }
}

#[test]
fn help_and_version_go_to_standard_output() {
    let result = run_command(&["start", "--help"]);
    assert_eq!(result.code, exit::OK);
    for text in ["--proxy-listen", "/etc/troop/troop.conf"] {
        assert!(result.output.contains(text), "{}", result.output);
    }
    let result = run_command(&["help", "token", "create"]);
    assert_eq!(result.code, exit::OK, "{}", result.errors);
    assert!(result.output.contains("--ttl"), "{}", result.output);
    assert!(run_command(&["version"]).output.starts_with("troop "));
    assert!(run_command(&["--version"]).output.starts_with("troop "));
}

#[test]
fn settings_are_printed_with_their_source() {
    let result = run_command(&["settings", "--workers", "3"]);
    assert_eq!(result.code, exit::OK, "{}", result.errors);
    assert!(
        result
            .output
            .lines()
            .any(|line| line.contains("= 3  # flag --workers")),
        "{}",
        result.output
    );
    assert_eq!(run_command(&["settings", "--workers", "many"]).code, exit::USAGE);
    assert!(
        run_command(&["settings", "--reference"])
            .output
            .starts_with("# Settings")
    );
}

#[test]
fn start_is_left_to_the_program() {
    let args = ["troop", "start", "--data-dir", "/d"].map(OsString::from);
    match begin_with(args, &tables, &mut Vec::new(), &mut Vec::new()) {
        Begin::Recover { .. } | Begin::Restore { .. } | Begin::Salvage { .. } => panic!("another command"),
        Begin::Start(args) => assert_eq!(args.given, [("data_dir", "/d".to_owned())]),
        Begin::Check(args) => panic!("{args:?}"),
        Begin::CheckPlugins(args) => panic!("{args:?}"),
        Begin::Done(code) => panic!("{code}"),
    }
}

#[test]
fn a_missing_record_is_not_taken_for_a_wrong_server() {
    let (address, node) = node(vec![(404, r#"{"message":"Not found"}"#)]);
    let args = Cli::try_parse_from(["troop", "stop", "--admin", &address]).unwrap();
    let Command::Stop(target) = args.command else {
        panic!("another command");
    };
    let error = target.get("/vaults/shop").unwrap_err().to_string();
    assert_eq!(node.join().unwrap(), ["GET /vaults/shop"]);
    assert!(
        error.ends_with("refused with 404: Not found: /vaults/shop"),
        "{error}"
    );
}
