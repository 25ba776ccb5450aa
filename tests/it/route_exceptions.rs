//! A route that is exempt from a plugin, or that stays out of the access log.

use crate::blocks::{publish_with_keys, run};
use serde_json::{Value, json};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    wire::Request,
};

fn preview(node: &Node, line: &str) -> Option<i32> {
    node.run_command(&Vec::from_iter(
        format!("{line} --dry-run --fail-on-impact --allow-unknown-impact").split(' '),
    ))
    .code
}

#[test]
fn the_preview_sees_an_exemption_from_a_login_and_from_a_ban_of_one_consumer() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    publish_with_keys(&node, &origin, &["ann"]);
    node.admin().publish("health", origin.address(), "/health");
    run(&node, "plugin enable key-auth --global --yes");
    run(
        &node,
        "plugin enable request-termination --consumer ann status_code=403 --yes",
    );
    assert_eq!(preview(&node, "plugin exempt key-auth --route health"), Some(8));
    assert_eq!(
        preview(&node, "plugin exempt request-termination --route shop"),
        Some(8)
    );
    assert_eq!(preview(&node, "route set shop access_log=off"), Some(0));
    let of_ann = Request::get("/shop").header("apikey", "ann");
    node.proxy(&of_ann).expecting(403);
    run(&node, "plugin exempt request-termination --route shop --yes");
    node.proxy(&of_ann).expecting(200);
    run(&node, "plugin exempt key-auth --route health --yes");
    node.fetch("/health").expecting(200);
    assert!(run(&node, "access --open").contains("health"));
}

#[test]
fn a_role_exempts_only_from_what_it_may_remove_and_cannot_widen_an_exempt_route() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    run(&node, "admin-role set team --write --tag team");
    let token = node
        .run_command(&["admin-token", "create", "team", "--role", "team"])
        .expecting(0)
        .stdout;
    let send = |method: &str, path: &str, body: Value| {
        let request = Request::new(method, path).header("Kong-Admin-Token", token.trim());
        node.admin().send(&request.json(&body)).status
    };
    let url = format!("http://{}", origin.address());
    assert_eq!(
        send(
            "POST",
            "/services",
            json!({"name": "s", "url": url, "tags": ["team"]})
        ),
        201
    );
    assert_eq!(
        send(
            "POST",
            "/services/s/routes",
            json!({"name": "health", "paths": ["/health"]})
        ),
        201
    );
    assert_eq!(send("POST", "/services/s/plugins", json!({"name": "cors"})), 201);
    run(&node, "plugin enable key-auth --global --yes");
    for (plugin, status) in [("key-auth", 403), ("pre-function", 403), ("cors", 200)] {
        assert_eq!(
            send("PATCH", "/routes/health", json!({"exempt_from": [plugin]})),
            status,
            "{plugin}"
        );
    }
    assert_eq!(
        send(
            "POST",
            "/services/s/routes",
            json!({"paths": ["/"], "exempt_from": ["key-auth"]})
        ),
        403
    );
    run(&node, "plugin exempt key-auth --route health --yes");
    assert_eq!(send("PATCH", "/routes/health", json!({"paths": ["/"]})), 403);
    assert_eq!(send("PATCH", "/routes/health", json!({"tags": ["checked"]})), 200);
    assert_eq!(send("PATCH", "/routes/health", json!({"exempt_from": null})), 200);
    node.fetch("/health").expecting(401);
}

#[test]
fn a_route_logs_all_its_requests_or_its_failures_or_none() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    for mode in ["off", "failures", "all"] {
        node.admin().publish(mode, origin.address(), &format!("/{mode}"));
        run(&node, &format!("route set {mode} access_log={mode}"));
    }
    // One connection keeps the lines in order, so the last line shows that none is still on its way.
    let mut connection = node.connect();
    for mode in ["off", "failures", "all"] {
        for status in ["200", "503"] {
            let request = Request::get(&format!("/{mode}/{status}")).header("X-Response-Status", status);
            connection.exchange(&request).unwrap();
        }
    }
    let lines = eventually(DEADLINE, "the last request is logged", || {
        Some(node.access_log())
            .filter(|lines| lines.iter().any(|line| line.contains("/all/503")))
            .ok_or("not yet")
    });
    let targets = lines
        .iter()
        .filter_map(|line| line.split_once("GET ")?.1.split(' ').next());
    assert_eq!(Vec::from_iter(targets), ["/failures/503", "/all/200", "/all/503"]);
}
