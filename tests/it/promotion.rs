//! One route or service on its way from one cluster to another.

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
    assert_eq!(promote("--service shop"), [2, 3, 3, 1, 1, 0]);
    assert_eq!((old.hits(), new.hits()), (1, 1));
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
