//! The access log: formats, sampling, secrets, rotation.

use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    fs,
    io::{BufRead, BufReader},
    os::{fd::OwnedFd, unix::net::UnixStream},
    path::PathBuf,
    process::Stdio,
};
use troop_tests::{
    deadline::{DEADLINE, eventually, lines, try_within},
    node::Node,
    origin::Origin,
    response::Response,
    wire::{Request, send},
};

const SECRET: &str = "key-of-anna";

/// A node with one published service that requires an API key.
fn guarded(origin: &Origin, settings: &[(&str, &str)]) -> Node {
    let node = Node::single(settings);
    let admin = node.admin();
    admin.publish("p", origin.address(), "/p");
    admin
        .post("/consumers", &json!({"username": "anna"}))
        .expecting(201);
    admin
        .post("/consumers/anna/key-auth", &json!({"key": SECRET}))
        .expecting(201);
    admin
        .post("/services/p/plugins?wait=all", &json!({"name": "key-auth"}))
        .expecting(201);
    node
}

fn log(node: &Node) -> PathBuf {
    node.data_dir().join("access.log")
}

#[test]
fn json_log_lines_name_route_consumer_and_upstream_but_no_secret() {
    let origin = Origin::start("origin");
    let node = guarded(&origin, &[("proxy_access_log_format", "json")]);
    let request = Request::get(&format!("/p?apikey={SECRET}&x=1")).header("Authorization", "Basic c2VjcmV0");
    node.proxy(&request).expecting(200);
    let written = lines(&log(&node), 1);
    let record: Value = serde_json::from_str(&written[0]).expect("a JSON object");
    assert_eq!(record["target"], "/p?apikey=***&x=1");
    assert_eq!(record["consumer"], "anna");
    assert_eq!((&record["route"], &record["service"]), (&json!("p"), &json!("p")));
    assert_eq!(
        (&record["status"], &record["peer_status"]),
        (&json!(200), &json!(200))
    );
    assert_eq!(record["peer"], origin.address().to_string());
    let guessed = Request::get("/p?apikey=guessed-wrong").header("Cookie", "session=secret-cookie");
    node.proxy(&guessed).expecting(401);
    let text = lines(&log(&node), 2).join("\n");
    for secret in [SECRET, "c2VjcmV0", "guessed-wrong", "secret-cookie"] {
        assert!(!text.contains(secret), "{text}");
    }
}

#[test]
fn standard_output_may_be_a_socket_as_under_systemd() {
    let (log, theirs) = UnixStream::pair().expect("a pair of sockets");
    let node = Node::new("node", &[("proxy_access_log", "/dev/stdout")]);
    let mut command = node.command();
    command.stdout(OwnedFd::from(theirs)).stderr(Stdio::null());
    let mut process = command.spawn().expect("the program can be run");
    drop(command);
    let answered = try_within(DEADLINE, || {
        send(node.addresses().proxy, &Request::get("/path")).map_err(|error| error.to_string())
    });
    log.set_read_timeout(Some(DEADLINE)).expect("a timeout");
    let mut line = String::new();
    let read = BufReader::new(log).read_line(&mut line);
    process.kill().expect("it can be killed");
    process.wait().expect("it was started");
    answered.expect("the node answers");
    assert!(read.is_ok() && line.contains("/path"), "{read:?} {line}");
}

#[test]
fn a_custom_format_and_sampling_apply() {
    let origin = Origin::start("origin");
    let node = Node::single(&[
        (
            "proxy_access_log_format",
            "$request_method $uri $status ${http_x_team}!",
        ),
        ("proxy_access_log_sampling", "0.5"),
        ("workers", "1"),
    ]);
    node.admin().publish("p", origin.address(), "/p");
    for _ in 0..10 {
        node.proxy(&Request::get("/p/x?secret=1").header("X-Team", "blue"))
            .expecting(200);
    }
    let written = lines(&log(&node), 5);
    assert_eq!(written, vec!["GET /p/x 200 blue!"; 5]);
}

#[test]
fn a_log_format_that_contains_a_secret_is_refused_at_startup() {
    let mut node = Node::new(
        "refused",
        &[("proxy_access_log_format", "$status $http_authorization")],
    );
    let finished = node.start_refused().expecting(2);
    assert!(finished.stderr.contains("carries a secret"), "{finished:?}");
}

#[test]
fn sighup_reopens_the_log_after_a_rotation() {
    let origin = Origin::start("origin");
    let mut node = Node::single(&[]);
    node.admin().publish("p", origin.address(), "/p");
    node.fetch("/p").expecting(200);
    lines(&log(&node), 1);
    let rotated = node.data_dir().join("access.log.1");
    fs::rename(log(&node), &rotated).expect("a rotation");
    node.signal(Signal::HUP);
    eventually(DEADLINE, "there is a new file", || {
        if log(&node).exists() {
            Ok(())
        } else {
            Err("not yet")
        }
    });
    node.fetch("/p").expecting(200);
    assert_eq!(lines(&log(&node), 1).len(), 1);
    assert_eq!(lines(&rotated, 1).len(), 1);
    assert!(node.is_running(), "SIGHUP must not stop the node");
}

/// Kong: `kong.conf` has this path by default, and Kong creates the directory.
#[test]
fn the_directory_of_the_access_log_is_created() {
    let mut node = Node::single(&[("proxy_access_log", "logs/access.log")]);
    node.fetch("/none").expecting(404);
    assert_eq!(node.stop(), Some(0));
    let log = std::fs::read_to_string(node.data_dir().join("logs/access.log")).expect("a log");
    assert!(log.contains("GET /none"), "{log}");
}

#[test]
fn each_request_is_one_log_line() {
    let origin = Origin::start("origin");
    let mut node = Node::single(&[]);
    node.admin().publish("slow", origin.address(), "/slow");
    let request = Request::get("/slow/a?b=c")
        .header("User-Agent", "it \"quoted\" é")
        .header("Referer", "http://r.test/");
    let served = node.proxy(&request).expecting(200);
    let missing = node.fetch("/none").expecting(404);
    // A line is written after the response, and at the latest before the node exits.
    assert_eq!(node.stop(), Some(0));
    let lines = node.access_log();
    assert_eq!(lines.len(), 2, "{lines:?}");
    let peer = origin.address().to_string();
    // Workers write independently, so lines are matched by request id.
    let line_of = |response: &Response| {
        let id = response.required_header("X-Kong-Request-Id");
        lines
            .iter()
            .find(|line| line.contains(id))
            .unwrap_or_else(|| panic!("no {id} in {lines:?}"))
    };
    for (line, words) in [
        (
            line_of(&served),
            [
                "127.0.0.1 - - [",
                "\"GET /slow/a?b=c HTTP/1.1\" 200 ",
                "\"http://r.test/\" \"it \\x22quoted\\x22 \\xC3\\xA9\"",
                &format!(
                    "kong_request_id: \"{}\"",
                    served.required_header("X-Kong-Request-Id")
                ),
                &format!("peer={peer}"),
            ],
        ),
        (
            line_of(&missing),
            [
                "127.0.0.1 - - [",
                "\"GET /none HTTP/1.1\" 404 ",
                " \"-\" \"-\" ",
                &format!(
                    "kong_request_id: \"{}\"",
                    missing.required_header("X-Kong-Request-Id")
                ),
                "peer=-",
            ],
        ),
    ] {
        for word in words {
            assert!(line.contains(word), "no {word:?} in {line}");
        }
    }
    let size = format!("\" 200 {} ", served.body.len());
    assert!(line_of(&served).contains(&size), "no {size:?} in {lines:?}");
}

#[test]
fn a_log_whose_directory_is_gone_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("access.log").display().to_string();
    let node = Node::single(&[("proxy_access_log", &path)]);
    let is_named = || {
        node.fetch("/").expecting(404);
        node.admin()
            .status()
            .unwrap()
            .to_string()
            .contains("cannot be reopened")
    };
    std::fs::remove_dir_all(folder.path()).unwrap();
    eventually(DEADLINE, "the status names the log", || {
        is_named().then_some(()).ok_or("not yet")
    });
    std::fs::create_dir(folder.path()).unwrap();
    eventually(DEADLINE, "the warning ends", || {
        (!is_named()).then_some(()).ok_or("not yet")
    });
}
