//! `troop credential`.

use super::{done, refused, run};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::json;
use std::io::{Seek, Write};
use troop_tests::{node::Node, program, wire::Request};

/// Runs a command with a secret on its standard input, and checks that the command does not print the secret.
#[track_caller]
pub(crate) fn with_secret(node: &Node, line: &str, secret: &str, code: i32) {
    let mut input = tempfile::tempfile().expect("a temporary file");
    write!(input, "{secret}\r\n")
        .and_then(|()| input.rewind())
        .expect("the file is written");
    let line = format!("{line} --output json --admin {}", node.addresses().admin);
    let ended = program::command()
        .args(line.split(' '))
        .stdin(input)
        .output()
        .expect("troop runs");
    let printed = String::from_utf8([ended.stdout, ended.stderr].concat()).expect("text");
    assert_eq!(ended.status.code(), Some(code), "{printed}");
    assert!(!printed.contains(secret), "{printed}");
}

#[test]
fn only_the_current_password_is_accepted() {
    let node = Node::single(&[]);
    done(&node, "route add a --path /a");
    done(&node, "plugin enable basic-auth --route a");
    done(&node, "consumer add anna");
    let log_in = |password: &str| {
        let value = format!("Basic {}", STANDARD.encode(format!("anna:{password}")));
        node.proxy(&Request::get("/a").header("Authorization", &value))
    };
    let (first, second) = (" a&b=c+%41 ü ", "second password");
    let (add, set) = (
        "credential add anna basic-auth",
        "credential set anna basic-auth anna",
    );
    run(&node, add).expecting(2);
    with_secret(&node, &format!("{add} password=visible"), "visible", 2);
    with_secret(&node, add, "two\nlines", 2);
    with_secret(&node, add, &"long".repeat(5_000), 2);
    with_secret(&node, add, first, 0);
    done(&node, &format!("{set} tags=t"));
    log_in(first).expecting(200);
    with_secret(&node, set, second, 0);
    log_in(first).expecting(401);
    log_in(second).expecting(200);
    done(&node, "consumer add bo");
    refused(
        &node,
        "credential remove bo basic-auth anna",
        "bo has no basic-auth",
    );
    done(&node, "credential remove anna basic-auth anna");
    log_in(second).expecting(401);
}

#[test]
fn every_kind_is_managed_and_its_secret_is_printed_only_when_generated() {
    let node = Node::single(&[]);
    done(&node, "consumer add anna");
    let error = run(&node, "credential add anna unknown").expecting(2).stderr;
    let kinds: Vec<&str> = error
        .trim()
        .split_once("the kinds are ")
        .unwrap()
        .1
        .split(", ")
        .collect();
    assert!(kinds.len() >= 7, "{error}");
    let help = run(&node, "credential add --help").stdout;
    for kind in kinds {
        assert!(help.contains(kind), "{help}");
        let add = format!("credential add anna {kind}");
        let mut generated = None;
        match kind {
            "acl" => assert_eq!(done(&node, &format!("{add} group=g"))["group"], "g"),
            "mtls-auth" => assert_eq!(done(&node, &format!("{add} subject_name=s"))["subject_name"], "s"),
            "basic-auth" => with_secret(&node, &add, "my own", 0),
            _ => generated = Some(run(&node, &add).expecting(0).stdout.trim().to_owned()),
        }
        let listed = done(&node, "credential list anna");
        let name = format!("anna {kind} {}", listed["data"][0]["id"].as_str().unwrap());
        let changed = done(&node, &format!("credential set {name} tags=t"));
        assert_eq!(changed["tags"], json!(["t"]));
        if let Some(secret) = generated {
            let stored = || node.admin().get(&format!("/consumers/anna/{kind}")).text();
            assert!(stored().contains(&format!("\"{secret}\"")), "{kind}");
            let table = run(&node, "credential list anna").expecting(0).stdout;
            assert!(!format!("{listed}{changed}{table}").contains(&secret), "{kind}");
            with_secret(&node, &format!("credential set {name}"), "my own", 0);
            assert!(stored().contains("\"my own\""), "{kind}");
        }
        done(&node, &format!("credential remove {name}"));
        assert_eq!(done(&node, "credential list anna")["data"], json!([]));
    }
    // The second command is refused, because the key exists.
    for code in [0, 1] {
        with_secret(
            &node,
            "credential add anna key-auth --read-secret",
            "my own",
            code,
        );
    }
}

#[test]
fn a_hashed_secret_is_printed_in_clear_and_stays_hashed_after_a_change() {
    let node = Node::single(&[]);
    done(&node, "consumer add anna");
    let stored = || node.admin().get("/oauth2/app").json()["client_secret"].take();
    let added = done(&node, "credential add anna oauth2 client_id=app hash_secret=true");
    let first = stored();
    assert_ne!(added["client_secret"], first);
    with_secret(&node, "credential set anna oauth2 app", "my own", 0);
    assert!(stored() != first && stored() != "my own");
}
