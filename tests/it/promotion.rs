//! One route or service on its way from one cluster to another.

use crate::blocks::run;
use serde_json::json;
use std::fs;
use troop_tests::{node::Node, origin::Origin, wire::Request};

#[test]
fn a_route_arrives_with_what_it_needs_and_with_another_host_and_url() {
    let (staging, production) = (Node::single(&[]), Node::single(&[]));
    let ([old, new], folder) = (["old", "new"].map(Origin::start), tempfile::tempdir().unwrap());
    let run = |node: &Node, line: &str| node.run_command(&Vec::from_iter(line.split(' ')));
    let (file, secrets) = (
        folder.path().join("a.yaml").display().to_string(),
        folder.path().join("s.yaml").display().to_string(),
    );
    let routes = json!([
        {"name": "cart", "hosts": ["staging.test"], "paths": ["/cart"], "plugins": [{"name": "key-auth", "config": {"anonymous": "guest"}}]},
        {"name": "draft", "hosts": ["staging.test"], "plugins": [{"name": "cors"}]},
    ]);
    let document = json!({
        "_format_version": "3.0",
        "services": [{"name": "shop", "host": "pool", "routes": routes, "plugins": [{"name": "correlation-id"}]}, {"name": "other", "host": "a.test"}],
        "upstreams": [{"name": "pool", "targets": [{"target": old.address()}]}],
        "consumers": [{"username": "guest", "keyauth_credentials": [{"key": "k"}]}, {"username": "tester"}],
        "plugins": [{"name": "ip-restriction", "config": {"allow": ["127.0.0.1"]}}],
    });
    fs::write(&file, document.to_string()).unwrap();
    run(&staging, &format!("config apply {file} --yes")).expecting(0);
    production.admin().publish("kept", new.address(), "/kept");
    let promote = |part: &str| {
        let exported = run(
            &staging,
            &format!("config export {part} --host shop.test -o {file} --secrets-file {secrets}"),
        )
        .expecting(0);
        assert!(
            exported.stderr.contains("global plugin ip-restriction")
                && !exported.stderr.contains("would fail"),
            "{}",
            exported.stderr
        );
        run(
            &production,
            &format!("config apply {file} --keep-others --secrets-file {secrets} --yes"),
        )
        .expecting(0);
        production
            .proxy(&Request::get("/cart").header("Host", "shop.test"))
            .expecting(200);
        let count = |kind| {
            production.admin().get(&format!("/{kind}")).json()["data"]
                .as_array()
                .unwrap()
                .len()
        };
        [
            "services",
            "routes",
            "plugins",
            "upstreams",
            "consumers",
            "key-auths",
        ]
        .map(count)
    };
    assert_eq!(
        promote(&format!("--route cart --url http://{}", new.address())),
        [2, 2, 2, 0, 1, 0]
    );
    assert_eq!((old.hits(), new.hits()), (0, 1));
    // Without --url, production keeps its address, and gets nothing of the pool of staging.
    assert_eq!(promote("--service shop"), [2, 3, 3, 0, 1, 0]);
    assert_eq!((old.hits(), new.hits()), (0, 2));
    let mirror = json!({"filters": {"mirrors": [{"service": "other"}]}});
    staging.admin().patch("/routes/cart", &mirror).expecting(200);
    let exported = run(&staging, "config export --route cart --url http://b.test").expecting(0);
    assert!(
        exported.stderr.contains("the service other gets requests"),
        "{}",
        exported.stderr
    );
    for wrong in [
        "--route absent",
        "--route cart --host a/b",
        "--route cart --url ftp://a",
    ] {
        run(&staging, &format!("config export {wrong}")).expecting(1);
    }
}

#[test]
fn a_second_promotion_changes_what_the_excerpt_owns_and_nothing_else() {
    let (staging, production, folder) = (Node::single(&[]), Node::single(&[]), tempfile::tempdir().unwrap());
    let file = folder.path().join("shop.yaml").display().to_string();
    for (node, name, target) in [
        (&staging, "test", "10.0.0.1:80"),
        (&production, "real", "10.1.0.1:80"),
    ] {
        run(node, &format!("consumer add ann custom_id={name} tags={name}"));
        run(node, "upstream add pool");
        run(node, &format!("target add pool {target}"));
        run(node, "route add shop --path /shop --url http://pool");
    }
    for line in [
        "route add old --path /old --service shop",
        "plugin enable cors --route shop",
        "plugin enable rate-limiting --route shop --consumer ann minute=1",
    ] {
        run(&staging, line);
    }
    run(&production, "consumer add bob");
    run(
        &production,
        "plugin enable rate-limiting --route shop --consumer bob minute=9",
    );
    let read = |path: &str| production.admin().get(path).json()["data"].take();
    let referred = || ["/consumers", "/upstreams", "/upstreams/pool/targets", "/services"].map(read);
    let before = referred();
    let promote = |flags: &str| {
        run(
            &staging,
            &format!("config export --service shop -o {file}{flags}"),
        );
        production
            .run_command(&["config", "diff", &file, "--keep-others"])
            .expecting(2);
        run(&production, &format!("config apply {file} --keep-others --yes"));
        assert!(run(&production, &format!("config apply {file}")).contains("nothing to change"));
        assert_eq!(referred(), before);
        ["/routes", "/plugins"].map(|path| read(path).as_array().unwrap().len())
    };
    assert_eq!(promote(""), [2, 3]);
    for line in [
        "route remove old --yes",
        "plugin remove cors --route shop --yes",
        "plugin remove rate-limiting --route shop --consumer ann --yes",
    ] {
        run(&staging, line);
    }
    assert_eq!(promote(" --url http://10.1.0.9"), [1, 1]);
    assert_eq!(read("/plugins")[0]["config"]["minute"], 9);
    // One route does not take the plugins of its service from the other routes, nor the plan from a customer.
    run(&production, "plugin enable cors --service shop");
    run(&staging, "consumer add bob");
    run(
        &staging,
        "plugin enable rate-limiting --route shop --consumer bob minute=2",
    );
    let kept = read("/plugins");
    run(&staging, &format!("config export --route shop -o {file}"));
    assert!(run(&production, &format!("config apply {file}")).contains("lacks the tag"));
    assert_eq!(read("/plugins"), kept);
    run(&staging, "route set shop name=store");
    run(&staging, &format!("config export --service shop -o {file}"));
    assert!(run(&production, &format!("config apply {file} --dry-run")).contains("rename it here first"));
    let text = fs::read_to_string(&file).unwrap();
    production
        .admin()
        .post("/config", &json!({"config": text}))
        .expecting(400);
}

#[test]
fn a_service_keeps_the_path_that_belongs_to_its_address() {
    let (staging, production, folder) = (Node::single(&[]), Node::single(&[]), tempfile::tempdir().unwrap());
    let file = folder.path().join("shop.yaml").display().to_string();
    let promote = |flags: &str| {
        run(&staging, &format!("config export --route shop {flags}-o {file}"));
        run(&production, &format!("config apply {file} --yes"));
        production.admin().get("/services/shop").json()["path"].clone()
    };
    run(
        &staging,
        "route add shop --path /shop --url http://127.0.0.1:9/v2",
    );
    assert_eq!(promote("--url http://127.0.0.2:9/prod "), "/prod");
    assert_eq!(promote(""), "/prod");
    // Where both clusters have the same address, the path is a setting like any other.
    run(&production, "service set shop host=127.0.0.1");
    assert_eq!(promote(""), "/v2");
}

#[test]
fn an_export_names_only_the_global_plugins_that_run_for_its_routes() {
    let node = Node::single(&[]);
    for line in [
        "route add shop --path /shop --url http://127.0.0.1:9 exempt_from=key-auth",
        "plugin enable key-auth --global",
        "plugin enable basic-auth --global",
        "plugin enable rate-limiting --global minute=5",
        "plugin disable rate-limiting --global --yes",
    ] {
        run(&node, line);
    }
    let warnings = node.run_command(&["config", "export", "--route", "shop"]);
    let warnings = warnings.expecting(0).stderr;
    assert_eq!(warnings.matches("the global plugin").count(), 1, "{warnings}");
    assert!(warnings.contains("the global plugin basic-auth"), "{warnings}");
}
