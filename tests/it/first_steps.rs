//! What a new user does first: a node in the background, and a route that answers.

use rustix::process::{Pid, Signal, kill_process};
use std::{fs, net::TcpListener, os::unix::fs::PermissionsExt};
use troop_tests::{
    node::Node,
    permits::ProcessPermits,
    program::{self, Finished},
};

/// A node in the background. A test that fails does not leave it running.
struct Detached {
    pid: Option<Pid>,
    output: String,
}

impl Detached {
    #[track_caller]
    fn start(node: &Node) -> Self {
        let output = start(node).expecting(0).stdout;
        let (_, rest) = output.split_once("(process ").expect("a process id");
        let (pid, _) = rest.split_once(')').expect("a process id");
        let pid = Pid::from_raw(pid.parse().expect("a number"));
        Detached { pid, output }
    }

    #[track_caller]
    fn stop(mut self, node: &Node) {
        node.run_command(&["stop"]).expecting(0);
        self.pid = None;
    }
}

impl Drop for Detached {
    fn drop(&mut self) {
        if let Some(pid) = self.pid {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

fn start(node: &Node) -> Finished {
    node.run_with_settings("start", &["-d"])
}

#[test]
fn a_detached_node_is_ready_when_the_command_returns_and_logs_to_its_data_directory() {
    let _permits = ProcessPermits::take(1);
    let node = Node::new("alone", &[]);
    let detached = Detached::start(&node);
    node.fetch("/").expecting(404);
    node.run_command(&["token", "create"]).expecting(0);
    let log = node.data_dir().join("troop.log");
    for part in [
        format!("http://{}", node.addresses().proxy),
        format!("troop stop --admin {}", node.addresses().admin),
        log.display().to_string(),
    ] {
        assert!(detached.output.contains(&part), "{part} in {}", detached.output);
    }
    assert!(fs::read_to_string(&log).unwrap().contains("the proxy listens"));
    for path in [&log, &node.data_dir()] {
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o077, 0);
    }
    // The first node answers at these addresses, and is not taken for the second.
    let second = start(&node).expecting(1);
    assert!(second.stderr.contains("in use"), "{second:?}");
    detached.stop(&node);
    Detached::start(&node).stop(&node);
}

#[test]
fn a_detached_node_that_joins_serves_the_configuration_when_the_command_returns() {
    let _permits = ProcessPermits::take(2);
    let first = Node::new("first", &[]);
    let _first = Detached::start(&first);
    let service = serde_json::json!({"name": "a", "url": "http://echo.troop.internal"});
    first.admin().post("/services", &service).expecting(201);
    let route = serde_json::json!({"paths": ["/a"]});
    first.admin().post("/services/a/routes", &route).expecting(201);
    let created = first.run_command(&["token", "create", "--output", "json"]);
    let token = created.expecting(0).json()["token"].take();
    let mut second = Node::new("second", &[]);
    second.set_join(&first.addresses().peer.to_string(), token.as_str().unwrap());
    let _second = Detached::start(&second);
    second.fetch("/a").expecting(200);
}

#[test]
fn a_detached_start_that_fails_prints_the_reason_with_the_exit_code_of_the_foreground() {
    let _permits = ProcessPermits::take(1);
    let mut node = Node::new("alone", &[]);
    let taken = TcpListener::bind(node.addresses().proxy).unwrap();
    assert_eq!(start(&node).expecting(1).stderr, node.start_refused().stderr);
    drop(taken);
    node.set_join("127.0.0.1:1", "no-token");
    assert_eq!(start(&node).expecting(2).stderr, node.start_refused().stderr);
    node.set("log_level", "loud");
    assert_eq!(start(&node).expecting(2).stderr, node.start_refused().stderr);
}

#[test]
fn a_detached_start_refuses_settings_in_a_pipe() {
    let home = tempfile::tempdir().unwrap();
    let pipe = home.path().join("troop.conf");
    rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RUSR).unwrap();
    let refused = program::run(&["start", "-d", "--conf", pipe.to_str().unwrap()]);
    assert!(refused.expecting(2).stderr.contains("is a pipe"));
}

#[test]
fn route_add_gives_a_route_that_answers_without_another_server() {
    let node = Node::single(&[]);
    let added = node.run_command(&["route", "add", "hello", "--path", "/hello"]);
    let curl = format!("curl -i http://{}/hello\n", node.addresses().proxy);
    assert!(added.stdout.ends_with(&curl), "{added:?}");
    let echoed = node.fetch("/hello/world?a=b").expecting(200).json();
    assert_eq!([&echoed["path"], &echoed["query"]], ["/world", "a=b"]);
    let url = "http://echo.troop.internal/status/418";
    let add = [
        "route", "add", "tea", "--path", "/", "--host", "tea.test", "--url", url,
    ];
    let added = node.run_command(&[&add[..], &["--output", "json"]].concat());
    let added = added.expecting(0).json();
    assert_eq!(added["route"]["service"]["id"], added["service"]["id"]);
    assert_eq!(added["route"]["hosts"][0], "tea.test");
    assert_eq!(added["service"]["path"], "/status/418");
}

#[test]
fn route_add_creates_both_entities_or_neither_and_says_why() {
    let node = Node::single(&[]);
    let add = |name, path| node.run_command(&["route", "add", name, "--path", path]);
    add("a", "/a").expecting(0);
    let route = serde_json::json!({"name": "b", "paths": ["/b"]});
    node.admin().post("/routes", &route).expecting(201);
    for (name, path, reason) in [
        ("a", "/c", "a service named 'a' exists already"),
        ("b", "/c", "a route named 'b' exists already"),
        ("c", "c", "the route cannot be created: schema violation (paths"),
    ] {
        let refused = add(name, path).expecting(1);
        assert!(refused.stderr.contains(reason), "{refused:?}");
    }
    let refused = node.run_command(&["route", "add", "d", "--path", "/d", "--url", "localhost:3000"]);
    assert!(refused.expecting(2).stderr.contains("begins with its scheme"));
    let services = node.admin().get("/services").json();
    assert_eq!(services["data"].as_array().map(Vec::len), Some(1));
}

#[test]
fn a_misspelt_plugin_gets_the_nearest_name_as_a_hint() {
    let node = Node::single(&[]);
    let create = |name: &str| {
        let refused = node
            .admin()
            .post("/plugins", &serde_json::json!({ "name": name }));
        refused.expecting(400).json()
    };
    let refused = create("rate-limitting");
    assert_eq!(refused["hint"], "did you mean 'rate-limiting'?");
    let kongs = "plugin 'rate-limitting' not enabled; add it to the 'plugins' configuration property";
    assert_eq!(refused["fields"]["name"], kongs);
    assert_eq!(refused["message"], format!("schema violation (name: {kongs})"));
    assert_eq!(create("my-own-plugin").get("hint"), None);

    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    fs::write(
        path,
        "_format_version: '3.0'\nplugins:\n- name: key_auth\n- name: CORS\n",
    )
    .unwrap();
    let mut with_file = Node::new("with-file", &[("declarative_config", path)]);
    for refused in [
        program::run(&["config", "validate", path]),
        node.run_command(&["config", "apply", path]),
        with_file.start_refused(),
    ] {
        for hint in ["did you mean 'key-auth'?", "did you mean 'cors'?"] {
            assert!(refused.stderr.contains(hint), "{refused:?}");
        }
    }
}
