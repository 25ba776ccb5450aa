//! A secret that is missing is never an empty one.

use serde_json::{Value, json};
use std::fs;
use troop_tests::{
    admin::merged,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    ports, program,
    wire::Request,
};

const FORGOTTEN: &str = "{vault://env/forgotten}";

/// A route `/{name}` with the plugin `name`. Returns the id of the instance.
#[track_caller]
fn publish(node: &Node, origin: &Origin, name: &str, config: &Value) -> String {
    node.admin().publish(name, origin.address(), &format!("/{name}"));
    let plugin = json!({"name": name, "config": config});
    let created = node
        .admin()
        .post(&format!("/routes/{name}/plugins?wait=all"), &plugin);
    created.expecting(201).json()["id"]
        .as_str()
        .expect("an id")
        .to_owned()
}

#[track_caller]
fn wait_for_warning(node: &Node, words: &[&str]) {
    eventually(DEADLINE, "the status has the warning", || {
        let status = node.run_command(&["status"]).stdout;
        let is_named = status
            .lines()
            .any(|line| words.iter().all(|word| line.contains(word)));
        is_named.then_some(()).ok_or(status)
    });
}

#[test]
fn an_instance_without_its_secret_fails_its_requests_and_the_status_names_it() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    let issuer = format!("http://{}", ports::free());
    let discovery = format!("{issuer}/.well-known/openid-configuration");
    let open = json!({"issuer": issuer, "auth_methods": ["session"], "run_on_preflight": false});
    let oidc = json!({"client_id": "a", "client_secret": "b", "discovery": discovery, "ignore_auth_filters": "/oidc"});
    for (name, field, config) in [
        ("session", "secret", json!({})),
        ("openid-connect", "session_secret", open),
        ("oidc", "session_secret", oidc),
    ] {
        let id = publish(&node, &origin, name, &merged(config, json!({field: FORGOTTEN})));
        let request = Request::new("OPTIONS", &format!("/{name}"));
        let failed = node.proxy(&request).expecting(500);
        assert!(!failed.text().contains("vault"), "{failed:?}");
        wait_for_warning(&node, &[name, &id, field, "FORGOTTEN is not set"]);

        let secret = json!({"config": {field: "0123456789abcdef0123456789abcdef"}});
        node.admin()
            .patch(&format!("/plugins/{id}?wait=all"), &secret)
            .expecting(200);
        node.proxy(&request).expecting(200);
    }
}

#[test]
fn a_plugin_that_only_observes_lets_requests_pass_without_its_secret() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    let config =
        json!({"http_endpoint": format!("http://{}", origin.address()), "headers": {"X-Key": FORGOTTEN}});
    let id = publish(&node, &origin, "http-log", &config);
    node.fetch("/http-log").expecting(200);
    wait_for_warning(&node, &[&id, "reports nothing"]);
}

#[test]
fn no_reference_has_a_value_while_vaults_are_off() {
    let origin = Origin::start("origin");
    for (vaults, status) in [("bundled", 200), ("off", 500)] {
        let node = Node::single(&[("vaults", vaults)]);
        publish(
            &node,
            &origin,
            "session",
            &json!({"secret": "{vault://env/path}"}),
        );
        node.fetch("/session").expecting(status);
    }
}

#[test]
fn a_credential_without_a_secret_accepts_no_signature() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    let admin = node.admin();
    publish(
        &node,
        &origin,
        "hmac-auth",
        &json!({"clock_skew": 10_000_000_000_u64}),
    );
    admin
        .post("/consumers", &json!({"username": "ann"}))
        .expecting(201);
    admin
        .post("/consumers/ann/hmac-auth", &json!({"username": "ann"}))
        .expecting(201);
    let removed = admin.patch("/consumers/ann/hmac-auth/ann?wait=all", &json!({"secret": null}));
    assert_eq!(removed.expecting(200).json()["secret"], Value::Null);
    // Made with an empty key.
    let signature = r#"hmac username="ann", algorithm="hmac-sha256", headers="date", signature="uXZ+E5OCwOAy79WdEPt6EciSD1fJ6EMiqGylsItGP4o=""#;
    let request = Request::get("/hmac-auth").header("Date", "Thu, 22 Jun 2017 17:15:21 GMT");
    node.proxy(&request.header("Authorization", signature))
        .expecting(401);
}

#[test]
fn a_credential_with_a_blank_secret_accepts_no_token() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    let admin = node.admin();
    publish(&node, &origin, "jwt", &json!({}));
    admin
        .post("/consumers", &json!({"username": "ann"}))
        .expecting(201);
    admin
        .post(
            "/consumers/ann/jwt?wait=all",
            &json!({"key": "ann", "secret": " "}),
        )
        .expecting(201);
    // `{"iss": "ann"}`, signed with a space.
    let token = "eyJhbGciOiJIUzI1NiJ9.eyJpc3MiOiJhbm4ifQ.mcRxIvEkAh4DiLFII1OiGf8j_OvqLFFtRiBI60mJG2U";
    node.fetch(&format!("/jwt?jwt={token}")).expecting(401);
}

#[test]
fn an_empty_encryption_key_stops_the_start() {
    let folder = tempfile::tempdir().expect("a folder");
    let empty = folder.path().join("key");
    fs::write(&empty, "\n").expect("a file");
    let empty = empty.display().to_string();
    for (variable, value) in [
        ("TROOP_ENCRYPTION_KEY_FILE", &*empty),
        ("TROOP_ENCRYPTION_KEY_FILE", ""),
        ("TROOP_ENCRYPTION_KEY", ""),
    ] {
        let node = Node::new("alone", &[]);
        let mut command = node.command();
        command.env(variable, value);
        let refused = program::finish(command);
        assert_ne!(refused.code, Some(0), "{refused:?}");
        for word in ["encryption_key", variable, "is empty"] {
            assert!(refused.stderr.contains(word), "no {word:?} in {}", refused.stderr);
        }
        assert!(!node.data_dir().join("identity").exists());
    }
}

#[test]
fn of_concurrent_writes_each_is_warned_only_about_its_own_secret() {
    let node = Node::single(&[]);
    let admin = node.admin();
    let write = |number: usize| {
        let route = json!({"name": format!("route-{number}"), "paths": [format!("/{number}/")]});
        admin.post("/routes", &route).expecting(201);
        let is_missing = number.is_multiple_of(2);
        let secret = if is_missing { FORGOTTEN } else { "0123456789abcdef" };
        let plugin = json!({"name": "session", "config": {"secret": secret}});
        let created = admin
            .post(&format!("/routes/route-{number}/plugins"), &plugin)
            .expecting(201);
        let id = created.json()["id"].as_str().expect("an id").to_owned();
        let values = created.headers.iter().map(|(_, value)| value);
        let warnings = Vec::from_iter(values.filter(|value| value.contains("FORGOTTEN")));
        assert_eq!(warnings.len(), usize::from(is_missing), "{warnings:?}");
        assert!(
            warnings.iter().all(|warning| warning.contains(&id)),
            "{warnings:?}"
        );
    };
    std::thread::scope(|scope| (0..32).for_each(|number| drop(scope.spawn(move || write(number)))));
}

#[test]
fn a_dry_run_says_which_references_it_has_not_checked() {
    let node = Node::single(&[]);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file.json").display().to_string();
    let warnings = |count: usize, vault: &str, vaults: Value| {
        let service = |n| {
            let config = json!({"secret_v1": format!("{{vault://{vault}/forgotten-{n}}}")});
            json!({"name": format!("s{n}"), "host": "a.test", "plugins": [{"name": "standard-webhooks", "config": config}]})
        };
        let services = Value::from_iter((0..count).map(service));
        let document = json!({"_format_version": "3.0", "services": services, "vaults": vaults});
        fs::write(&path, document.to_string()).unwrap();
        node.run_command(&["config", "apply", "--dry-run", &path])
            .expecting(0)
            .stderr
    };
    let all_read = warnings(100, "env", json!([]));
    assert_eq!(all_read.matches("is not set").count(), 100, "{all_read}");
    assert!(!all_read.contains("has not checked"), "{all_read}");
    let too_many = warnings(103, "env", json!([]));
    assert!(
        too_many.contains("has not checked 3 vault references, because it reads at most 100"),
        "{too_many}"
    );
    let new_vault = warnings(1, "own", json!([{"name": "env", "prefix": "own"}]));
    assert!(
        new_vault.contains("has not checked 1 vault reference, because the same change"),
        "{new_vault}"
    );
}
