//! What all commands that change entities have in common: the old and new values, the preview, the question, dry runs,
//! comments, and concurrent changes.

use super::{done, refused, run};
use serde_json::{Value, json};
use std::{
    fs,
    io::{Read, Write},
    path::Path,
    process::{Command, Stdio},
};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    program::{self, Finished},
};

const LOST: &str = "100 % of the requests would get 404";

/// A node whose route `a` has recent requests.
fn busy_node() -> Node {
    let node = Node::single(&[]);
    done(&node, "route add a --path /a");
    eventually(DEADLINE, "the preview has a request", || {
        node.fetch("/a").expecting(200);
        let preview = run(&node, "route remove a --dry-run").expecting(0).stdout;
        preview.contains(LOST).then_some(()).ok_or(preview)
    });
    node
}

fn paths(node: &Node) -> Value {
    node.admin().get("/routes/a").json()["paths"].take()
}

/// `script` gives the shell command a pseudo-terminal, and types its own input there.
fn terminal(node: &Node, variables: &str, arguments: &str) -> Command {
    let (program, admin) = (program::program().display(), node.addresses().admin);
    let line = format!("{variables} TROOP_ADMIN={admin} {program} {arguments}");
    let mut command = program::command_of(Path::new("script"));
    command.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
    command
}

fn answered(mut command: Command, answer: &str) -> Finished {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script runs");
    writeln!(child.stdin.take().expect("a pipe"), "{answer}").expect("the answer is typed");
    let ended = child.wait_with_output().expect("script ends");
    Finished {
        code: ended.status.code(),
        stdout: String::from_utf8_lossy(&ended.stdout).into_owned(),
        stderr: String::new(),
    }
}

#[test]
fn a_harmful_change_needs_a_yes_only_from_a_person_at_a_terminal() {
    let node = busy_node();
    let file = node.data_dir().with_file_name("empty.json");
    fs::write(
        &file,
        r#"{"_format_version": "3.0", "services": [{"name": "a", "host": "echo.troop.internal"}]}"#,
    )
    .unwrap();
    let apply = format!("config apply {}", file.display());
    for arguments in [
        "route set a paths=/b",
        "route set a paths=/b 2>/dev/null",
        "route remove a",
        &apply,
    ] {
        let asked = answered(terminal(&node, "", arguments), "n").expecting(1);
        assert!(
            asked.stdout.contains(LOST) && asked.stdout.contains("[y/N]"),
            "{asked:?}"
        );
        assert!(asked.stdout.contains(" routes a ("), "{asked:?}");
        assert_eq!(paths(&node), json!(["/a"]));
    }
    for (variables, flags, answer, is_asked) in [
        ("", "", "y", true),
        ("", "--yes", "n", false),
        ("", "--output json", "n", false),
        ("", "| cat", "n", false),
        ("", "< /dev/null", "n", false),
        ("CI=true", "", "n", false),
    ] {
        let arguments = format!("route set a paths=/b {flags}");
        let made = answered(terminal(&node, variables, &arguments), answer).expecting(0);
        assert_eq!(
            made.stdout.contains("[y/N]"),
            is_asked,
            "{variables} {flags}: {made:?}"
        );
        assert_eq!(
            made.stdout.matches(LOST).count(),
            1,
            "{variables} {flags}: {made:?}"
        );
        assert_eq!(paths(&node), json!(["/b"]));
        let harmless = answered(terminal(&node, "", "route set a paths=/a"), "n").expecting(0);
        assert!(!harmless.stdout.contains("[y/N]"), "{harmless:?}");
    }
}

#[test]
fn a_change_that_somebody_makes_during_the_question_is_kept() {
    let node = busy_node();
    done(&node, "route set a paths+=/x");
    let mut command = terminal(&node, "", "route set a paths-=/a");
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script runs");
    let (mut input, mut output) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
    let mut until_question = || {
        let (mut text, mut byte) = (Vec::new(), [0]);
        while !text.ends_with(b"[y/N]") {
            output.read_exact(&mut byte).expect("the command asks");
            text.push(byte[0]);
        }
        String::from_utf8(text).unwrap()
    };
    until_question();
    node.admin()
        .patch("/routes/a", &json!({"paths": ["/a", "/x", "/y"]}))
        .expecting(200);
    writeln!(input, "y").unwrap();
    assert!(until_question().contains(r#"["/a","/x","/y"] -> ["/x","/y"]"#));
    writeln!(input, "y").unwrap();
    assert!(child.wait().unwrap().success());
    assert_eq!(paths(&node), json!(["/x", "/y"]));
}

#[test]
fn commands_that_add_to_one_list_at_the_same_time_lose_nothing() {
    let node = Node::single(&[]);
    std::thread::scope(|scope| {
        for last in 1..=6 {
            let (node, line) = (
                &node,
                format!("plugin enable ip-restriction --global deny+=192.0.2.{last}"),
            );
            scope.spawn(move || done(node, &line));
        }
    });
    let deny = node.admin().get("/plugins").json()["data"][0]["config"]["deny"].take();
    assert_eq!(deny.as_array().map(Vec::len), Some(6), "{deny}");
}

#[test]
fn a_script_gets_a_warning_and_goes_on_unless_it_asks_to_stop() {
    let node = busy_node();
    let stopped = run(&node, "route set a paths=/b --fail-on-impact --output json")
        .expecting(8)
        .json();
    assert_eq!(
        (&stopped["update"], &stopped["impact"]["verdict"]),
        (&json!(1), &json!("harmful"))
    );
    assert_eq!(paths(&node), json!(["/a"]));
    let made = run(&node, "route set a paths=/b").expecting(0);
    assert!(
        made.stdout
            .contains("    paths: [\"/a\"] -> [\"/b\"]\nchanged the route a\n"),
        "{made:?}"
    );
    assert!(
        made.stderr.contains("troop: warning: ") && made.stderr.contains(LOST),
        "{made:?}"
    );
}

#[test]
fn every_command_has_a_dry_run_that_changes_nothing_and_records_its_comment() {
    let node = Node::single(&[]);
    let plugin = node.data_dir().with_file_name("own");
    fs::create_dir(&plugin).unwrap();
    fs::write(
        plugin.join("handler.lua"),
        "return { PRIORITY = 1, VERSION = '1.0.0' }",
    )
    .unwrap();
    fs::write(
        plugin.join("schema.lua"),
        "return { name = 'own', fields = { { config = { type = 'record', fields = {} } } } }",
    )
    .unwrap();
    let upload = format!("plugin add {}", plugin.display());
    let newest = || node.admin().get("/troop/history?size=1").json()["data"][0].clone();
    for (line, shown) in [
        ("route add a --path /a", "    paths: [\"/a\"]\n"),
        ("route set a strip_path=false", "strip_path: true -> false"),
        (
            "service add b url=http://echo.troop.internal:81",
            "    port: 81\n",
        ),
        ("service set b retries=1", "retries: 5 -> 1"),
        ("target add b 127.0.0.1:1", "-> \"b.upstream\""),
        ("target set b 127.0.0.1:1 weight=3", "weight: 100 -> 3"),
        ("target drain b 127.0.0.1:1", "weight: 3 -> 0"),
        ("target remove b 127.0.0.1:1", "- targets 127.0.0.1:1"),
        ("route split a b=10", "\"weight\":90"),
        (
            "plugin enable key-auth --route a realm=r",
            "    config.realm: \"r\"\n",
        ),
        (
            "plugin set key-auth key_names+=k",
            "[\"apikey\"] -> [\"apikey\",\"k\"]",
        ),
        ("plugin disable key-auth --route a", "enabled: true -> false"),
        ("route remove a", "- plugins key-auth"),
        ("service remove b", "- targets echo.troop.internal:81"),
        ("consumer add anna", "+ consumers anna"),
        ("key create anna", "key: \"******\""),
        ("key rotate anna --overlap 1h", "ttl: null -> 3"),
        ("credential add anna acl group=g", "group: \"g\""),
        ("credential set anna acl g tags+=t", "tags: null -> [\"t\"]"),
        ("credential remove anna acl g", "- acls"),
        ("consumer remove anna", "- keyauth_credentials ("),
        (upload.as_str(), "+ handler.lua"),
        ("plugin remove own", "own"),
    ] {
        let before = newest();
        let planned = run(&node, &format!("{line} --dry-run")).expecting(0);
        assert!(planned.stdout.contains(shown), "{line}: {planned:?}");
        assert_eq!(newest(), before, "{line}");
        let comment = format!("größer: {}", &line[..10]);
        let made = node
            .run_command(&[line.split(' ').collect::<Vec<_>>(), vec!["-m", &comment]].concat())
            .expecting(0);
        assert!(
            (made.stdout.clone() + &made.stderr).contains(shown),
            "{line}: {made:?}"
        );
        assert_eq!(newest()["comment"], comment.trim(), "{line}");
    }
}

#[test]
fn a_new_key_is_alone_on_standard_output_also_in_a_guarded_change() {
    let node = Node::single(&[]);
    done(&node, "consumer add anna");
    for flags in ["-m new", "--confirm-within 1h", "--rollout 30m --detach"] {
        let made = run(&node, &format!("key create anna {flags}")).expecting(0);
        assert!(
            made.stdout.trim().len() == 32 && !made.stderr.contains(made.stdout.trim()),
            "{made:?}"
        );
    }
}

#[test]
fn an_edit_of_one_header_keeps_the_secret_beside_it_and_never_prints_it() {
    let node = Node::single(&[]);
    let file = node.data_dir().with_file_name("token");
    fs::write(&file, "Bearer s3cret\n").unwrap();
    let enable = format!(
        "plugin enable http-log --global http_endpoint=http://127.0.0.1:1 headers.Authorization@={} headers.X-Team=@red",
        file.display()
    );
    let headers = || node.admin().get("/plugins").json()["data"][0]["config"]["headers"].take();
    for (line, team) in [
        (enable.as_str(), "@red"),
        ("plugin set http-log headers.X-Team=blue", "blue"),
    ] {
        for flags in [
            "--dry-run",
            "--dry-run --output yaml",
            "--output text",
            "--output json",
        ] {
            let printed = format!("{:?}", run(&node, &format!("{line} {flags}")).expecting(0));
            assert!(!printed.contains("s3cret"), "{printed}");
        }
        assert_eq!(
            headers(),
            json!({"Authorization": "Bearer s3cret", "X-Team": team})
        );
    }
}

#[test]
fn enabling_a_plugin_again_shows_what_goes_and_how_to_add() {
    let node = Node::single(&[]);
    done(&node, "plugin enable ip-restriction --global deny=192.0.2.1");
    let made = run(&node, "plugin enable ip-restriction --global deny=192.0.2.2").expecting(0);
    assert!(
        made.stdout
            .contains(r#"config.deny: ["192.0.2.1"] -> ["192.0.2.2"]"#),
        "{made:?}"
    );
    assert!(made.stderr.contains("write deny+=192.0.2.2 instead"), "{made:?}");
}

#[test]
fn a_misspelt_name_gets_a_suggestion() {
    let node = Node::single(&[]);
    done(&node, "route add catalog --path /a");
    for (line, meant) in [
        ("plugin enable ratelimit --global minute=1", "rate-limiting"),
        ("plugin enable key-aut --global", "key-auth"),
        ("plugin set ratelimit minute=1", "rate-limiting"),
        ("plugin disable ratelimit --global", "rate-limiting"),
        ("plugin enable rate-limiting --global minut=1", "minute"),
        ("route set catalog strip_pat=false", "strip_path"),
        ("route set catalgo strip_path=false", "catalog"),
    ] {
        refused(&node, line, &format!("did you mean '{meant}'?"));
    }
}

#[test]
fn the_help_for_a_plugin_lists_its_fields_without_a_node() {
    let help = program::run(&["plugin", "enable", "rate-limiting", "--help"])
        .expecting(0)
        .stdout;
    for part in [
        "Example: troop plugin enable",
        "\n  minute  (number)",
        "\n  redis.host  (",
        "one of local, ",
    ] {
        assert!(help.contains(part), "{part}: {help}");
    }
}

#[test]
fn a_canary_gets_its_share_and_the_other_fields_of_the_backends_stay() {
    let node = Node::single(&[]);
    done(&node, "route add a --path /a");
    done(&node, "service add next url=http://echo.troop.internal/next");
    let backends = |line: &str| {
        let route = done(&node, line);
        let all = route["backends"].as_array().unwrap().iter();
        all.map(|one| format!("{} {} {}", one["service"], one["weight"], one["status"]))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        backends("route split a next=10"),
        [r#""a" 90 500"#, r#""next" 10 500"#]
    );
    let edit = "route set a backends[1].weight=5 backends[2].weight=5 backends[2].status=503";
    assert_eq!(backends(edit), [r#""a" 5 500"#, r#""next" 5 503"#]);
    node.fetch("/a").expecting(200);
    assert_eq!(
        backends("route split a next=100%"),
        [r#""a" 0 500"#, r#""next" 100 503"#]
    );
    assert!(node.fetch("/a").text().contains("/next"));
    refused(&node, "route split a nxt=10", "there is no service 'nxt'");
    refused(&node, "route split a a=9 next=1", "add up to 10 %");
}
