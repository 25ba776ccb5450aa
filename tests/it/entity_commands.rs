//! The commands for routes, services, targets, plugins and credentials, beyond the examples of `guides/commands.md`.

mod changes;
pub(crate) mod credentials;
mod generated;
mod limited_roles;
mod named_values;
mod plugins;
mod route_fields;
mod same_answers;
mod targets;

use serde_json::{Value, json};
use std::{
    io::{Read, Write},
    net::TcpStream,
};
use troop_tests::{node::Node, origin::Origin, ports, program::Finished};

fn run(node: &Node, line: &str) -> Finished {
    node.run_command(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn done(node: &Node, line: &str) -> Value {
    run(node, &format!("{line} --output json")).expecting(0).json()
}

#[track_caller]
fn refused(node: &Node, line: &str, reason: &str) {
    let finished = run(node, line).expecting(1);
    assert!(finished.stderr.contains(reason), "{finished:?}");
}

#[test]
fn errors_and_warnings_name_fields_as_the_user_types_them() {
    let node = Node::single(&[]);
    done(&node, "route add a --path /a --url http://echo.troop.internal");
    done(
        &node,
        "plugin enable request-transformer --global add.headers=a:b",
    );
    for (line, reason) in [
        (
            "plugin set request-transformer add.headers=",
            "(add.headers: required field missing); to empty the list, write 'add.headers:=[]'",
        ),
        (
            "plugin set request-transformer config.add.headers=",
            "(config.add.headers: required",
        ),
        (
            "plugin set request-transformer add.body+=a add.body+=b:c",
            "(add.body[1]: key 'a' has no value)",
        ),
        (
            "plugin enable rate-limiting --global minute=1 policy=redis",
            "; redis.host: required field missing",
        ),
        (
            "route set a backends[1].service=a backends[1].weight=-1",
            "backends[1].weight: value should be",
        ),
        ("route set a paths+=b", "(paths[2]: should start with"),
        (
            "service set a retries=x port=y",
            "2 schema violations (port: expected an integer; retries: ",
        ),
    ] {
        refused(&node, line, reason);
    }
    done(&node, "plugin set request-transformer add.headers:=[]");
    let split = run(
        &node,
        "route set a service= backends[1].service=a backends[2].service=b",
    )
    .expecting(0);
    assert!(split.stderr.contains("routes a, backends[2]"), "{split:?}");
}

#[test]
fn differences_show_a_referenced_entity_by_its_name() {
    let node = Node::single(&[]);
    done(&node, "route add a --path /a --url http://echo.troop.internal");
    done(&node, "service add b url=http://echo.troop.internal");
    let file = node
        .data_dir()
        .with_file_name("before.yaml")
        .display()
        .to_string();
    run(&node, &format!("config export -o {file}")).expecting(0);
    let printed = |line: &str, part: &str| {
        let text = run(&node, line).expecting(0).stdout;
        assert!(text.contains(part), "{line}: {text}");
    };
    printed("plugin enable cors --route a --dry-run", "    route: \"a\"\n");
    printed("route set a service=b", "    service: \"a\" -> \"b\"\n");
    let revision = &node.admin().get("/troop/history?size=1").json()["data"][0]["revision"];
    printed(
        &format!("config history show {revision}"),
        "    service: \"a\" -> \"b\"\n",
    );
    printed(
        &format!("config rollback --only {revision} --dry-run"),
        "    service: \"b\" -> \"a\"\n",
    );
    printed(
        &format!("config apply {file} --dry-run"),
        "    service: \"b\" -> \"a\"\n",
    );
    printed("top --once", "1 node, ");
}

#[test]
fn a_name_is_free_after_a_deletion_and_what_others_use_stays() {
    let node = Node::single(&[]);
    let add = "route add a --path /a --url http://echo.troop.internal --url http://echo.troop.internal:81";
    let first = done(&node, add);
    node.admin().delete("/routes/a").expecting(204);
    refused(&node, "route add a --path /a", "--service");
    assert_eq!(done(&node, add)["service"]["id"], first["service"]["id"]);
    done(&node, "route add b --path /b --service a");
    done(&node, "route set b service= backends[1].service=a");
    done(&node, "route remove a");
    node.fetch("/b").expecting(200);
    refused(&node, "route remove a", "there is no route 'a'");
    refused(&node, "service remove a", "the route b uses");
    refused(&node, "upstream remove a.upstream", "the service a uses");
    done(&node, "route set b backends= service=a");
    done(&node, "route remove b");
    done(&node, "service remove a");
    assert_eq!(done(&node, "upstream list")["data"], json!([]));
}

#[test]
fn a_plugin_is_changed_in_its_scope_only_and_keeps_its_service() {
    let node = Node::single(&[]);
    done(&node, "route add a --path /a");
    let first = done(&node, "plugin enable key-auth --service a realm=r tags=t");
    assert_eq!(first["tags"], json!(["t"]));
    refused(&node, "plugin disable key-auth --global", "no instance");
    done(&node, "plugin disable key-auth --service a");
    node.fetch("/a").expecting(200);
    assert_eq!(
        done(&node, "plugin enable key-auth --service a")["config"]["realm"],
        "r"
    );
    done(&node, "route remove a");
    done(&node, "route add a --path /a");
    node.fetch("/a").expecting(401);
    refused(&node, "plugin add key-auth", "troop plugin enable key-auth");
}

#[test]
fn a_rotation_never_prolongs_a_key() {
    let node = Node::single(&[]);
    done(&node, "consumer add anna");
    refused(&node, "key rotate anna --overlap 1h", "has no key");
    let first = done(&node, "key create anna");
    done(&node, "key rotate anna --overlap 1h");
    done(&node, "key rotate anna --overlap 24h");
    let path = format!("/key-auths/{}", first["id"].as_str().unwrap());
    assert!(node.admin().get(&path).json()["ttl"].as_u64().unwrap() <= 3_600);
    let last = done(&node, "key rotate anna --overlap 0");
    let listed = done(&node, "key list anna");
    assert_eq!(listed["data"].as_array().unwrap().len(), 1);
    assert!(listed["data"][0].get("key").is_none());
    done(
        &node,
        &format!("key remove anna {}", last["id"].as_str().unwrap()),
    );
    assert_eq!(done(&node, "key list anna")["data"], json!([]));
}

#[test]
fn domains_come_and_go_with_their_routes() {
    let node = Node::single(&[]);
    let add = |name: &str| format!("route add {name} --host {name}.localhost --https --https-port 443");
    std::thread::scope(|scope| {
        scope.spawn(|| done(&node, &add("a")));
        scope.spawn(|| done(&node, &add("b")));
        done(&node, &add("c"));
    });
    done(&node, "route add more --host a.localhost --path /more");
    let domains = || node.admin().get("/plugins").json()["data"][0]["config"]["local_domains"].take();
    assert_eq!(domains().as_array().map(Vec::len), Some(3));
    for name in ["a", "b", "c"] {
        done(&node, &format!("route remove {name}"));
    }
    assert_eq!(domains(), json!(["a.localhost"]));
    refused(&node, "route set more hosts=a.example", "tos_accepted=true");
    done(&node, "route set more hosts=a.localhost hosts=d.localhost");
    assert_eq!(domains(), json!(["a.localhost", "d.localhost"]));
    done(&node, "route set more hosts=d.localhost");
    assert_eq!(domains(), json!(["d.localhost"]));
}

#[test]
fn a_route_for_a_host_preserves_it_or_says_how() {
    let node = Node::single(&[]);
    let add = |flags: &str| {
        run(&node, &format!("route add {flags} --url http://127.0.0.1:1"))
            .expecting(0)
            .stdout
    };
    let hint = add("a --host a.test");
    assert!(
        hint.contains("--preserve-host") && hint.contains("troop route set a preserve_host=true"),
        "{hint}"
    );
    assert!(!add("b --path /b").contains("preserve"));
    assert!(!add("c --host c.test --preserve-host --preserve-port --preserve-path").contains("--preserve"));
    let route = node.admin().get("/routes/c").json();
    for field in ["preserve_host", "preserve_port", "preserve_path"] {
        assert_eq!(route[field], true, "{field}");
    }
}

#[test]
fn a_url_for_streams_makes_a_stream_route() {
    let (plain, tls, udp) = (ports::free(), ports::free(), ports::free());
    let node = Node::single(&[("stream_listen", &format!("{plain}, {tls} ssl, {udp} udp"))]);
    let origin = Origin::start("a");
    let url = format!("--url tcp://{}", origin.address());
    let added = done(&node, &format!("route add a {url} --port {}", plain.port()));
    assert_eq!(
        (&added["route"]["protocols"], &added["address"]),
        (&json!(["tcp"]), &json!(format!("tcp://{plain}")))
    );
    let (mut stream, mut start) = (TcpStream::connect(plain).expect("a connection"), [0; 12]);
    stream
        .write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        .expect("sent");
    stream.read_exact(&mut start).expect("a response");
    assert_eq!(&start, b"HTTP/1.1 200");
    let route = done(&node, "route add b --service a --host db.test --alpn postgresql")["route"].take();
    let matched = ["protocols", "snis", "alpn"].map(|field| route[field][0].as_str());
    assert_eq!(matched, [Some("tls"), Some("db.test"), Some("postgresql")]);
    assert_eq!(route["destinations"][0]["port"], tls.port());
    assert_eq!(
        done(&node, "route add c --url udp://127.0.0.1:1")["route"]["protocols"],
        json!(["udp"])
    );
    refused(
        &node,
        &format!("route add d {url} --port 1"),
        "add `0.0.0.0:1` to stream_listen",
    );
    refused(
        &node,
        "route set a alpn=postgresql",
        "only be set when 'protocols' has 'tls'",
    );
    for (flags, reason) in [
        (url.clone(), "choose a --port"),
        (format!("{url} --path /d"), "--path is for HTTP"),
        ("--path /d --port 1".to_owned(), "need a --url with tcp://"),
        ("--url http://a".to_owned(), "needs a --path or a --host"),
    ] {
        let finished = run(&node, &format!("route add d {flags}")).expecting(2);
        assert!(finished.stderr.contains(reason), "{finished:?}");
    }
}
