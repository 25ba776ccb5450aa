//! Names, values and messages of users, files and other servers cannot forge lines or control the terminal, in any
//! command or log.

use serde_json::{Value, json};
use std::fs;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    http_server::HttpServer,
    node::Node,
    permits::ProcessPermits,
    program::{self, Finished},
    wire::Request,
};

const STEERING: &str = "Zoë\nFORGED\r\u{1b}[8m\u{7f}\u{9b}\u{2028}\u{202e}";
const ESCAPED: &str = r"Zoë\nFORGED\r\u001b[8m\u007f\u009b\u2028\u202e";

#[track_caller]
fn check_harmless(text: &str) {
    let steers =
        |letter: char| (letter.is_control() && letter != '\n') || "\u{2028}\u{202e}".contains(letter);
    assert!(!text.contains(steers) && !text.contains("\nFORGED"), "{text:?}");
}

#[track_caller]
fn check_escaped(finished: &Finished) {
    let text = format!("{}{}", finished.stdout, finished.stderr);
    check_harmless(&text);
    assert!(text.contains(ESCAPED), "{finished:?}");
}

#[test]
fn names_values_and_comments_are_escaped_in_differences_and_in_the_history() {
    let node = Node::single(&[]);
    let home = tempfile::tempdir().unwrap();
    let path = |name: &str| home.path().join(name).display().to_string();
    let (file, snapshot) = (path("a.json"), path("snapshot"));
    let write = |custom_id: &str| {
        let consumers = json!([{"username": STEERING, "custom_id": custom_id}]);
        let document = json!({"_format_version": "3.0", "consumers": consumers});
        fs::write(&file, document.to_string()).unwrap();
    };
    node.run_command(&["snapshot", "save", &snapshot]).expecting(0);
    write("a");
    check_escaped(&node.run_command(&["config", "diff", &file]));
    node.run_command(&["config", "apply", &file]).expecting(0);
    write(STEERING);
    let diff = node.run_command(&["config", "diff", &file]);
    assert!(
        diff.stdout.contains(&format!("\"a\" -> \"{ESCAPED}\"")),
        "{diff:?}"
    );
    let applied = node.run_command(&["config", "apply", &file, "-m", "a\u{202e}b", "--output", "json"]);
    let revision = applied.expecting(0).json()["revision"].to_string();
    for command in [
        &["config", "history"][..],
        &["config", "history", "show", &revision],
        &[
            "config",
            "history",
            "diff",
            &(revision.parse::<u64>().unwrap() - 1).to_string(),
        ],
        &["config", "rollback", "--only", &revision, "--dry-run"],
        &["snapshot", "diff", &snapshot],
        &["config", "rollback", "--only", &revision, "--yes"],
    ] {
        check_escaped(&node.run_command(command));
    }
}

#[test]
fn json_and_yaml_have_the_exact_values_without_raw_controls() {
    let node = Node::single(&[]);
    let consumer = json!({ "username": STEERING });
    node.admin().post("/consumers", &consumer).expecting(201);
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    for format in ["yaml", "json"] {
        check_escaped(&node.run_command(&["config", "history", "--output", format]));
        check_escaped(&node.run_command(&["config", "export", "--format", format]));
        node.run_command(&["config", "export", "--format", format, "-o", path])
            .expecting(0);
        check_harmless(&fs::read_to_string(path).unwrap());
        node.run_command(&["config", "diff", path]).expecting(0);
    }
    let exported = node.run_command(&["config", "export", "--format", "json"]).json();
    assert_eq!(exported["consumers"][0]["username"], STEERING);
}

#[test]
fn errors_escape_the_names_of_files_and_what_they_quote() {
    let home = tempfile::tempdir().unwrap();
    let folder = home.path().to_str().unwrap();
    let file = home.path().join(format!("{STEERING}.json"));
    let path = file.to_str().unwrap();
    check_escaped(&program::run(&["config", "validate", path]));
    check_escaped(&program::run(&["snapshot", "inspect", path]));
    check_escaped(&program::run(&["settings", "--log-level", STEERING]));
    check_escaped(&program::run(&["start", "--log-level", STEERING]));
    let document = json!({"_format_version": "3.0", STEERING: [], "plugins": [{"name": STEERING}]});
    for text in ["[", &document.to_string()] {
        fs::write(&file, text).unwrap();
        check_escaped(&program::run(&["config", "validate", folder]));
    }
    let plain = home.path().join("plain.json");
    fs::rename(&file, &plain).unwrap();
    let mut node = Node::new("refused", &[("declarative_config", plain.to_str().unwrap())]);
    check_escaped(&node.start_refused());
}

#[test]
fn usage_errors_escape_the_arguments_that_they_quote() {
    check_escaped(&program::run(&[STEERING]));
    check_escaped(&program::run(&["status", &format!("--{STEERING}")]));
    check_escaped(&program::run(&["admin-role", "set", STEERING]));
}

#[test]
fn what_another_server_says_is_escaped() {
    let refusing = HttpServer::start(|_| (400, Vec::new(), json!({ "message": STEERING }).to_string()));
    let member = json!({"id": 1, "name": STEERING});
    let status = json!({"name": STEERING, "members": [member], "warnings": [STEERING]});
    let answering = HttpServer::start(move |_| (200, Vec::new(), status.to_string()));
    for server in [&refusing, &answering] {
        let admin = server.address().to_string();
        for command in [&["status"][..], &["health"], &["top", "--interval", "100ms"]] {
            check_escaped(&program::run(&[command, &["--admin", &admin]].concat()));
        }
    }
    let service = json!({"id": "00000001-1111-4111-8111-111111111111", "name": STEERING, STEERING: 1});
    let page = json!({"version": format!("3.9{STEERING}"), "data": [service]});
    let kong = HttpServer::start(move |_| (200, Vec::new(), page.to_string()));
    let node = Node::single(&[]);
    for server in [&refusing, &kong] {
        let from = format!("http://{}", server.address());
        check_escaped(&node.run_command(&["import", "--dry-run", "--from", &from]));
    }
}

#[test]
fn an_event_is_one_line_of_the_log_in_both_formats() {
    let _permits = ProcessPermits::take(1);
    for format in ["text", "json"] {
        let mut node = Node::new("alone", &[("log_format", format)]);
        node.start();
        node.wait_healthy();
        let script = "kong.log.err(kong.request.get_query_arg('q')) return kong.response.exit(204)";
        let route = json!({"name": "a", "paths": ["/a"]});
        node.admin().post("/routes", &route).expecting(201);
        let plugin = json!({"name": "pre-function", "config": {"access": [script]}});
        node.admin().post("/routes/a/plugins", &plugin).expecting(201);
        let query: String = STEERING.bytes().map(|byte| format!("%{byte:02X}")).collect();
        node.fetch(&format!("/a?q={query}")).expecting(204);
        let log = node.log();
        check_harmless(&log);
        let line = log.lines().find(|line| line.contains("Zoë")).expect("the event");
        assert!(line.contains(r"Zoë\nFORGED"), "{line}");
        if format == "json" {
            let event: Value = serde_json::from_str(line).unwrap();
            let mut values = event.as_object().unwrap().values().filter_map(Value::as_str);
            assert!(values.any(|value| value.contains(STEERING)), "{line}");
        }
    }
}

#[test]
fn the_audit_log_and_the_access_log_in_json_have_no_raw_controls() {
    let node = Node::single(&[("proxy_access_log_format", "json"), ("audit_log", "on")]);
    let text = "a\u{9b}\u{202e}b";
    node.proxy(&Request::get("/").header("User-Agent", text));
    let line = eventually(DEADLINE, "a line", || node.access_log().pop().ok_or("none"));
    check_harmless(&line);
    assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["user_agent"], text);

    node.admin().put(&format!("/consumers/{text}"), &json!({}));
    let exported = eventually(DEADLINE, "a line", || {
        let exported = node.run_command(&["audit", "export"]).expecting(0).stdout;
        exported.contains("/consumers/").then_some(exported).ok_or("none")
    });
    check_harmless(&exported);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), exported).unwrap();
    program::run(&["audit", "verify", file.path().to_str().unwrap()]).expecting(0);
}
