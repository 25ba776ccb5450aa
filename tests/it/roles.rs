//! Teams with roles of their own on a real node: what they cannot remove, take or read.

use serde_json::{Value, json};
use std::fs;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    program::Finished,
    response::Response,
    wire::Request,
};

/// In every secret.
const SECRET: &str = "s3cret";

/// Somebody with a token.
struct Member<'a> {
    node: &'a Node,
    token: String,
}

impl<'a> Member<'a> {
    fn of(node: &'a Node, role: &str) -> Self {
        let created = node.run_command(&["admin-token", "create", role, "--role", role]);
        let token = created.expecting(0).stdout.trim().to_owned();
        Member { node, token }
    }

    /// Of a new role for the tag of its name, with a service of that name.
    fn of_team(node: &'a Node, name: &str, origin: &Origin) -> Self {
        node.run_command(&["admin-role", "set", name, "--write", "--tag", name])
            .expecting(0);
        let member = Member::of(node, name);
        let service = json!({ "name": name, "url": format!("http://{}", origin.address()), "tags": [name] });
        member.send("POST", "/services", &service).expecting(201);
        member
    }

    fn send(&self, method: &str, path: &str, body: &Value) -> Response {
        let request = Request::new(method, path).header("Kong-Admin-Token", &self.token);
        self.node.admin().send(&request.json(body))
    }

    fn run(&self, arguments: &[&str]) -> Finished {
        let file = saved(self.node, "token", &self.token);
        self.node
            .run_command(&[arguments, &["--token-file", &file]].concat())
    }
}

/// Returns the path of the file.
fn saved(node: &Node, name: &str, text: &str) -> String {
    let path = node.data_dir().with_file_name(name);
    fs::write(&path, text).expect("a file can be written");
    path.display().to_string()
}

#[test]
fn a_team_cannot_remove_the_function_of_the_admin_from_its_service() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    let team = Member::of_team(&node, "a", &origin);
    let route = json!({ "name": "r", "paths": ["/a"] });
    team.send("POST", "/services/a/routes", &route).expecting(201);
    let other = json!({ "name": "other", "host": "a.test", "tags": ["a"] });
    team.send("POST", "/services", &other).expecting(201);
    let without = saved(
        &node,
        "without.yaml",
        &team.run(&["config", "export"]).expecting(0).stdout,
    );
    let guard = json!({ "name": "pre-function", "config": { "access": ["kong.response.exit(418)"] } });
    let guard = node
        .admin()
        .post("/services/a/plugins", &guard)
        .expecting(201)
        .json();
    let path = format!("/plugins/{}", guard["id"].as_str().expect("an id"));

    let delete = |path: &str| json!({ "method": "DELETE", "path": path });
    for (method, path, body) in [
        ("DELETE", path.as_str(), Value::Null),
        ("DELETE", &format!("/services/a{path}"), Value::Null),
        (
            "PUT",
            &path,
            json!({ "name": "cors", "service": guard["service"] }),
        ),
        ("PATCH", &path, json!({ "service": { "name": "other" } })),
        ("PATCH", "/routes/r", json!({ "service": { "name": "other" } })),
        (
            "POST",
            "/troop/batch",
            json!({ "operations": [delete("/routes/r"), delete("/services/a")] }),
        ),
        ("POST", "/config", json!({ "_format_version": "3.0" })),
    ] {
        let refused = team.send(method, path, &body).expecting(403).text();
        assert!(
            refused.contains("the plugin 'pre-function'"),
            "{method} {path}: {refused}"
        );
    }
    let refused = team.run(&["config", "apply", &without]).expecting(1);
    assert!(
        refused.stderr.contains("delete the plugin 'pre-function'"),
        "{refused:?}"
    );

    // The team goes on with its own export, which has asterisks for the script.
    let export = team.run(&["config", "export"]).expecting(0).stdout;
    let changed = saved(&node, "changed.yaml", &export.replace("/a\n", "/b\n"));
    team.run(&["config", "apply", &changed]).expecting(0);
    node.fetch("/b").expecting(418);
    let document = json!({ "config": export });
    team.send("POST", "/config", &document).expecting(201);
    node.fetch("/a").expecting(418);
    assert_eq!(origin.hits(), 0);
}

#[test]
fn a_team_cannot_take_the_requests_for_what_another_one_owns() {
    let mut node = Node::single(&[]);
    let (of_a, of_b) = (Origin::start("a"), Origin::start("b"));
    let token = Member::of_team(&node, "a", &of_a).token;
    let b = Member::of_team(&node, "b", &of_b);
    let route = json!({ "hosts": ["b.test"], "paths": ["/api"] });
    b.send("POST", "/services/b/routes", &route).expecting(201);
    let set = ["admin-role", "set", "b", "--write", "--tag", "b"];
    let owned = ["--host", "b.test", "--path", "api.test/b", "--upstream", "b-*"];
    node.run_command(&[&set[..], &owned].concat()).expecting(0);
    assert_eq!(node.stop(), Some(0));
    node.start();
    node.wait_healthy();
    let listed = node.run_command(&["admin-role", "list"]).expecting(0).stdout;
    assert!(
        listed.contains("host b.test, path api.test/b, upstream b-*"),
        "{listed}"
    );

    let a = Member { node: &node, token };
    const ROUTES: &str = "/services/a/routes";
    let to_b = json!({ "upstream_name": "b-pool", "condition": { "a": "b" } });
    for (path, body) in [
        (ROUTES, json!({ "hosts": ["b.test"], "paths": ["/api/orders"] })),
        (
            ROUTES,
            json!({ "hosts": ["*.test"], "paths": ["~/api/.*"], "regex_priority": 4096 }),
        ),
        (ROUTES, json!({ "protocols": ["https"], "snis": ["*"] })),
        (ROUTES, json!({ "protocols": ["tls_passthrough"], "snis": ["*"] })),
        (ROUTES, json!({ "hosts": ["api.test"], "paths": ["~/[b]/x"] })),
        ("/upstreams", json!({ "name": "b-pool", "tags": ["a"] })),
        (
            "/services/a/plugins",
            json!({ "name": "route-by-header", "config": { "rules": [to_b] } }),
        ),
        (
            "/services/a/plugins",
            json!({ "name": "canary", "config": { "upstream_host": "b-pool" } }),
        ),
        (
            "/services/a/plugins",
            json!({ "name": "route-transformer-advanced", "config": { "host": "$(headers.a)-pool" } }),
        ),
    ] {
        let refused = a.send("POST", path, &body).expecting(403).text();
        assert!(refused.contains("belongs to the role 'b'"), "{body}: {refused}");
    }
    let own = json!({ "hosts": ["api.test"], "paths": ["/a"] });
    a.send("POST", ROUTES, &own).expecting(201);
    let export = a.run(&["config", "export"]).expecting(0).stdout;
    let taking = saved(&node, "taking.yaml", &export.replace("api.test", "b.test"));
    let refused = a.run(&["config", "apply", &taking]).expecting(1);
    assert!(
        refused
            .stderr
            .contains("the host 'b.test' belongs to the role 'b'"),
        "{refused:?}"
    );
    node.proxy(&Request::get("/api/orders").header("Host", "b.test"))
        .expecting(200);
    assert_eq!((of_a.hits(), of_b.hits()), (0, 1));

    node.run_command(&set).expecting(0);
    a.run(&["config", "apply", &taking]).expecting(0);
    let again = node.run_command(&[&set[..], &owned].concat()).expecting(0);
    assert!(again.stderr.contains("is not of this role"), "{again:?}");
}

#[test]
fn a_reader_finds_no_secret_of_a_plugin_anywhere() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    let admin = node.admin();
    admin.publish("p", origin.address(), "/p");
    let headers = json!({ "Authorization": "Bearer s3cret" });
    let script = "kong.service.request.set_header('X-Key', 's3cret')";
    let log = json!({
        "http_endpoint": format!("http://{}", origin.address()), "headers": headers,
        "custom_fields_by_lua": { "key": "return 's3cret'" },
    });
    for (name, config) in [
        ("http-log", log),
        (
            "request-transformer",
            json!({ "add": { "headers": ["Authorization:Bearer s3cret"] } }),
        ),
        ("pre-function", json!({ "access": [script] })),
    ] {
        let plugin = json!({ "name": name, "instance_name": name, "config": config });
        admin.post("/services/p/plugins", &plugin).expecting(201);
    }
    let more = json!({ "config": { "add": { "querystring": ["key:s3cret"] } } });
    let revision = admin
        .patch("/plugins/request-transformer?wait=all", &more)
        .expecting(200)
        .revision();
    let reader = Member::of(&node, "read-only");
    let shown = reader.send("GET", "/plugins", &Value::Null).expecting(200).text();
    for part in [r#""Authorization":"******""#, r#"["Authorization:******"]"#] {
        assert!(shown.contains(part), "{part}: {shown}");
    }

    let endpoints = admin.get("/endpoints").expecting(200).json();
    let patterns = endpoints["data"]
        .as_array()
        .expect("a list")
        .iter()
        .filter_map(Value::as_str);
    let mut masked = 0;
    // Events are a stream without an end.
    for pattern in patterns.filter(|pattern| *pattern != "/events") {
        let path = pattern
            .replace("{plugins}", "http-log")
            .replace("{revision}", &revision.to_string())
            .replace("{services}", "p")
            .replace("{routes}", "p")
            .replace(['{', '}'], "");
        let text = reader.send("GET", &path, &Value::Null).text();
        assert!(!text.contains(SECRET), "{path}: {text}");
        masked += usize::from(text.contains("******"));
    }
    assert!(masked >= 6, "{masked}");
    let revision = revision.to_string();
    for command in [
        &["config", "export"][..],
        &["config", "history", "show", &revision],
        &["route", "explain", "GET", "http://a.test/p", "--output", "json"],
    ] {
        let printed = reader.run(command).expecting(0).stdout;
        assert!(
            !printed.is_empty() && !printed.contains(SECRET),
            "{command:?}: {printed}"
        );
    }

    // The export is the configuration to its reader, and nobody can replace the secrets with it.
    let export = saved(&node, "export.yaml", &reader.run(&["config", "export"]).stdout);
    reader.run(&["config", "diff", &export]).expecting(0);
    let refused = node.run_command(&["config", "apply", &export]).expecting(1);
    assert!(refused.stderr.contains("stands for a secret"), "{refused:?}");
    let echoed = node.fetch("/p").expecting(200).text();
    assert!(echoed.contains("Bearer s3cret"), "{echoed}");
}

#[test]
fn the_verdict_names_a_change_whose_automatic_undo_was_refused_until_an_administrator_acts() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    let team = Member::of_team(&node, "a", &origin);
    let changed = team.send("PATCH", "/services/a?confirm_within=5s", &json!({ "retries": 1 }));
    let revision = changed
        .expecting(200)
        .header("x-troop-guard")
        .expect("a guard")
        .to_owned();
    node.admin()
        .patch("/services/a", &json!({ "tags": ["b"] }))
        .expecting(200);
    let verdict = crate::verdict::wait_named(&node, "undo_failed", Some(node.id())).to_string();
    assert!(
        verdict.contains("the role 'a' may not change services/a"),
        "{verdict}"
    );
    assert_eq!(node.admin().get("/services/a").json()["retries"], 1);

    node.run_command(&["config", "rollback", "--only", &revision, "--yes"])
        .expecting(0);
    eventually(DEADLINE, "the warning ends", || {
        let verdict = node.admin().status()?["verdict"].to_string();
        if verdict.contains("undo_failed") {
            Err(verdict)
        } else {
            Ok(())
        }
    });
}

#[test]
fn the_dry_run_of_a_file_gets_the_refusal_of_its_apply() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    let team = Member::of_team(&node, "a", &origin);
    let taken = json!({ "name": "taken", "host": "b.test" });
    node.admin().post("/services", &taken).expecting(201);
    for (name, tag) in [("foreign", "b"), ("taken", "a")] {
        let services = json!([{ "name": name, "host": "a.test", "tags": [tag] }]);
        let document = json!({ "_format_version": "3.0", "services": services });
        let file = saved(&node, "team.json", &document.to_string());
        let apply = ["config", "apply", &file, "--keep-others"];
        let (dry, real) = (team.run(&[&apply[..], &["--dry-run"]].concat()), team.run(&apply));
        assert_eq!((dry.code, &dry.stderr), (real.code, &real.stderr));
        assert!(
            real.code != Some(0) && real.stderr.contains(&format!("services/{name}")),
            "{}",
            real.stderr
        );
        let diff = team.run(&["config", "diff", &file]).stderr;
        assert!(diff.contains("applying this would be refused"), "{diff}");
    }
}
