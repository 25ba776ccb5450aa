//! Requests and responses of the whole API over an in-memory store, without sockets.

use crate::{
    guarded::Guarded,
    test_admin::{TestAdmin, TestResponse, fields},
};
use futures_util::StreamExt as _;
use serde_json::{Value, json};
use std::sync::atomic::Ordering;
use troop_admin::Options;

#[tokio::test]
async fn a_service_is_created_read_changed_replaced_and_deleted() {
    let test_admin = TestAdmin::new();
    let created = test_admin
        .post("/services", json!({"name": "s", "url": "http://a.test/x"}))
        .await;
    assert_eq!((created.status, &created.body["host"]), (201, &json!("a.test")));
    assert_eq!(test_admin.get("/services/s").await.body, created.body);
    let patched = test_admin
        .send("PATCH", "/services/s", Some(json!({"retries": 1})))
        .await;
    assert_eq!((patched.status, &patched.body["retries"]), (200, &json!(1)));
    let put = test_admin
        .send("PUT", "/services/s", Some(json!({"host": "b.test"})))
        .await;
    assert_eq!(
        (put.status, &put.body["retries"], &put.body["id"]),
        (200, &json!(5), &created.body["id"])
    );
    assert_eq!(test_admin.send("DELETE", "/services/s", None).await.status, 204);
    assert_eq!(test_admin.send("DELETE", "/services/s", None).await.status, 204);
    assert_eq!(test_admin.get("/services/s").await.message(), (404, "Not found"));
}

#[tokio::test]
async fn unknown_paths_are_404_and_unknown_methods_405() {
    let test_admin = TestAdmin::new();
    for (method, path, status, text) in [
        ("GET", "/none", 404, "Not found"),
        ("POST", "/targets", 404, "Not found"),
        ("PUT", "/services", 405, "Method not allowed"),
        ("FOO", "/services", 405, "Method not allowed"),
        ("POST", "/status", 405, "Method not allowed"),
        (
            "GET",
            "/config",
            400,
            "this endpoint is only available when Kong is configured to not use a database",
        ),
    ] {
        let response = test_admin.send(method, path, None).await;
        assert_eq!(response.message(), (status, text), "{method} {path}");
    }
    assert_eq!(test_admin.get("/services/").await.status, 200);
}

#[tokio::test]
async fn a_group_membership_is_found_by_group_name_below_its_consumer() {
    let test_admin = TestAdmin::new();
    test_admin.post("/consumers", json!({"username": "bob"})).await;
    let created = test_admin
        .send("PUT", "/consumers/bob/acls/admins", Some(json!({})))
        .await;
    assert_eq!((created.status, &created.body["group"]), (200, &json!("admins")));
    let read = test_admin.get("/consumers/bob/acls/admins").await;
    assert_eq!(read.body, created.body);
    let missing = test_admin.get("/consumers/bob/acls/none").await;
    assert_eq!(missing.message(), (404, "Not found"));
    assert_eq!(missing.body["request_id"].as_str().map(str::len), Some(32));
    assert_eq!(test_admin.get("/acls/admins").await.body["code"], 1);
    assert_eq!(
        test_admin
            .send("DELETE", "/consumers/bob/acls/admins", None)
            .await
            .status,
        204
    );
}

#[tokio::test]
async fn a_ttl_can_be_sent_in_a_form() {
    let test_admin = TestAdmin::new();
    test_admin.post("/consumers", json!({"username": "bob"})).await;
    let kind = [("content-type", "application/x-www-form-urlencoded")];
    for (form, status, lives) in [("ttl=50", 201, true), ("ttl=", 201, false), ("ttl=x", 400, false)] {
        let response = test_admin
            .raw("POST", "/consumers/bob/key-auth", &kind, form)
            .await;
        assert_eq!(response.status, status, "{form}");
        assert_eq!(response.body["ttl"].as_u64().is_some(), lives, "{form}");
    }
}

#[tokio::test]
async fn a_certificate_is_reached_by_sni_and_through_its_service() {
    let test_admin = TestAdmin::new();
    let certificate = json!({
        "cert": include_str!("../../../../config/schema/tests/pem/ec.crt"),
        "key": include_str!("../../../../config/schema/tests/pem/ec.key"),
        "snis": ["a.test"],
    });
    let created = test_admin.post("/certificates", certificate).await;
    assert_eq!((created.status, &created.body["snis"]), (201, &json!(["a.test"])));
    assert_eq!(test_admin.get("/certificates/a.test").await.body, created.body);
    assert_eq!(
        test_admin.get("/certificates/x.test").await.message(),
        (404, "SNI not found")
    );
    let below = test_admin
        .send("PUT", "/certificates/a.test/snis/b.test", Some(json!({})))
        .await;
    assert_eq!(
        (below.status, &below.body["certificate"]["id"]),
        (200, &created.body["id"])
    );
    assert_eq!(
        test_admin.get("/snis/a.test/certificate").await.message(),
        (404, "Not found")
    );

    let reference = json!({"id": created.body["id"]});
    let service = json!({"name": "s", "host": "h", "protocol": "https", "client_certificate": reference});
    assert_eq!(test_admin.post("/services", service).await.status, 201);
    // Kong: through a reference the names are not listed, unless they are written.
    let through = test_admin.get("/services/s/client_certificate").await;
    assert_eq!((through.status, &through.body["snis"]), (200, &Value::Null));
    let patched = test_admin
        .send(
            "PATCH",
            "/services/s/client_certificate",
            Some(json!({"tags": ["x"]})),
        )
        .await;
    assert_eq!(patched.body["snis"], json!(["a.test", "b.test"]));
    assert_eq!(
        test_admin.get("/certificates/a.test/services/s").await.status,
        200
    );
}

#[tokio::test]
async fn schemas_exist_for_entities_without_records() {
    let test_admin = TestAdmin::new();
    for name in [
        "certificates",
        "tags",
        "workspaces",
        "vaults/env",
        "filter_chains",
    ] {
        assert_eq!(
            test_admin.get(&format!("/schemas/{name}")).await.status,
            200,
            "{name}"
        );
    }
    let unknown = test_admin.get("/schemas/vaults/nope").await;
    assert_eq!(unknown.message(), (404, "No vault named 'nope'"));
    let no_wasm = test_admin.get("/services/s/filter-chains/f").await;
    let text = "this endpoint is only available when wasm is enabled";
    assert_eq!(no_wasm.message(), (400, text));
}

#[tokio::test]
async fn options_lists_the_methods_of_a_path() {
    let response = TestAdmin::new().send("OPTIONS", "/services/x", None).await;
    assert_eq!(response.status, 204);
    assert_eq!(response.header("allow"), "DELETE, GET, HEAD, OPTIONS, PATCH, PUT");
    assert_eq!(
        response.header("access-control-allow-methods"),
        response.header("allow")
    );
    assert_eq!(response.header("access-control-allow-headers"), "Content-Type");
}

#[tokio::test]
async fn a_child_is_found_only_below_its_own_parent() {
    let test_admin = TestAdmin::new();
    for name in ["s", "t"] {
        test_admin
            .post("/services", json!({"name": name, "host": "h"}))
            .await;
    }
    let route = json!({"name": "r", "paths": ["/r"], "service": {"name": "t"}});
    let created = test_admin.post("/services/s/routes", route).await;
    let service = test_admin.get("/services/s").await.body["id"].clone();
    assert_eq!((created.status, &created.body["service"]["id"]), (201, &service));
    assert_eq!(test_admin.get("/services/s/routes/r").await.status, 200);
    for method in ["GET", "PATCH", "DELETE"] {
        let response = test_admin.send(method, "/services/t/routes/r", None).await;
        assert_eq!(response.message(), (404, "Not found"), "{method}");
    }
    assert_eq!(test_admin.get("/routes/r/service").await.body["id"], service);
    assert_eq!(
        test_admin.send("DELETE", "/routes/r/service", None).await.status,
        405
    );
    assert_eq!(
        test_admin.send("DELETE", "/services/s", None).await.body["code"],
        4
    );
    assert_eq!(
        test_admin
            .send("DELETE", "/services/s/routes/r", None)
            .await
            .status,
        204
    );
    assert_eq!(
        test_admin
            .send("DELETE", "/services/s/routes/r", None)
            .await
            .status,
        404
    );
}

#[tokio::test]
async fn a_put_changes_a_target_and_never_creates_one() {
    let test_admin = TestAdmin::new();
    test_admin.post("/upstreams", json!({"name": "u"})).await;
    let path = "/upstreams/u/targets/a.test:80";
    assert_eq!(
        test_admin
            .send("PUT", path, Some(json!({"weight": 1})))
            .await
            .status,
        404
    );
    test_admin
        .post("/upstreams/u/targets", json!({"target": "a.test:80"}))
        .await;
    assert_eq!(
        test_admin
            .send("PUT", path, Some(json!({"weight": 1})))
            .await
            .body["weight"],
        1
    );
}

#[tokio::test]
async fn a_plugin_is_patched_without_repeating_its_name() {
    let test_admin = TestAdmin::new();
    let created = test_admin.post("/plugins", json!({"name": "key-auth"})).await;
    let path = format!("/plugins/{}", created.body["id"].as_str().unwrap());
    let response = test_admin
        .send(
            "PATCH",
            &path,
            Some(json!({"config": {"hide_credentials": true}})),
        )
        .await;
    assert_eq!(
        (response.status, &response.body["config"]["hide_credentials"]),
        (200, &json!(true))
    );
    let nobody = test_admin
        .send("PATCH", "/plugins/none", Some(json!({"enabled": false})))
        .await;
    assert_eq!(nobody.message(), (404, "Not found"));
}

#[tokio::test]
async fn unsupported_and_too_large_bodies_are_refused() {
    let test_admin = TestAdmin::new();
    let text = test_admin
        .raw("POST", "/services", &[("content-type", "text/plain")], "{}")
        .await;
    assert_eq!(
        (text.status, text.header("content-type")),
        (415, "text/html; charset=UTF-8")
    );
    let form = [("content-type", "application/x-www-form-urlencoded")];
    let many = vec!["a=1"; 1001].join("&");
    assert_eq!(
        test_admin.raw("POST", "/services", &form, &many).await.message(),
        (400, "Too many arguments")
    );
    assert_eq!(
        test_admin.get(&format!("/services?{many}")).await.message(),
        (400, "Too many arguments")
    );
    let huge = json!({"host": "h", "tags": ["x".repeat(1 << 20)]});
    assert_eq!(test_admin.post("/services", huge).await.status, 413);
}

#[tokio::test]
async fn leadership_is_transferred_to_a_given_node_or_to_the_best_voter() {
    let test_admin = TestAdmin::new();
    for (leader_request, status) in [
        (json!({}), 200),
        (json!({"id": null}), 200),
        (json!({"id": 1}), 200),
        (json!({"id": "1"}), 200),
        (json!({"id": 2}), 404),
        (json!({"id": "red"}), 400),
        (json!({"id": -1}), 400),
    ] {
        let reply = test_admin.post("/troop/leader", leader_request.clone()).await;
        assert_eq!(reply.status, status, "{leader_request}: {}", reply.body);
        assert!(
            status != 200 || reply.body == json!({"leader": 1}),
            "{}",
            reply.body
        );
    }
}

#[tokio::test]
async fn tokens_are_created_listed_and_revoked() {
    let test_admin = TestAdmin::new();
    let created = test_admin
        .post(
            "/troop/tokens",
            json!({"role": "learner", "ttl_seconds": 60, "uses": 2}),
        )
        .await;
    assert_eq!(
        (created.status, &created.body["token"], &created.body["uses"]),
        (201, &json!("secret-t1"), &json!(2))
    );
    let listed = test_admin.get("/troop/tokens").await.body;
    assert_eq!(fields(&listed["tokens"][0]), ["expires_at", "id", "role", "uses"]);
    assert_eq!(
        test_admin.send("DELETE", "/troop/tokens/t1", None).await.status,
        204
    );
    assert_eq!(
        test_admin.send("DELETE", "/troop/tokens/t1", None).await.status,
        404
    );
    for wrong in [
        json!({"role": "king"}),
        json!({"ttl_seconds": 0}),
        json!({"uses": "many"}),
    ] {
        assert_eq!(
            test_admin.post("/troop/tokens", wrong.clone()).await.status,
            400,
            "{wrong}"
        );
    }
}

#[tokio::test]
async fn the_traffic_of_each_node_is_shown() {
    let traffic = TestAdmin::new().get("/troop/traffic").await.body;
    let expected = json!({"nodes": [{"id": 1, "traffic": {
        "requests": 3, "errors": 1, "connections": 2, "response_times_us": [[512, 2], [2_048, 1]],
    }}]});
    assert_eq!(traffic, expected);
}

#[tokio::test]
async fn status_and_nodes_have_their_documented_fields() {
    let test_admin = TestAdmin::new();
    let status = test_admin.get("/troop/status").await.body;
    let expected = [
        "applied_index",
        "feature_level",
        "id",
        "last_log_index",
        "leader",
        "members",
        "name",
        "quorum",
        "role",
        "served_revision",
        "term",
        "verdict",
        "warnings",
    ];
    assert_eq!(fields(&status), expected);
    let nodes = test_admin.get("/troop/nodes").await.body;
    let expected = [
        "address",
        "connected",
        "feature_level",
        "id",
        "lag",
        "leader",
        "name",
        "role",
        "round_trip_ms",
        "router_flavor",
        "served_revision",
        "sync_ms",
    ];
    assert_eq!(fields(&nodes["nodes"][0]), expected);
    assert_eq!(test_admin.get("/troop/nodes/1").await.body, nodes["nodes"][0]);
    assert_eq!(test_admin.get("/troop/nodes/7").await.status, 404);
    assert_eq!(
        test_admin.send("DELETE", "/troop/nodes/1", None).await.message(),
        (409, "node 1 is the only one")
    );
    assert_eq!(
        test_admin.get("/troop/health").await.body,
        json!({"healthy": true})
    );
    assert_eq!(test_admin.send("POST", "/troop/stop", None).await.status, 202);
    assert!(test_admin.node.stopped.load(Ordering::SeqCst));
}

#[tokio::test]
async fn the_root_looks_like_a_kong_with_a_database() {
    let test_admin = TestAdmin::new();
    test_admin.post("/plugins", json!({"name": "key-auth"})).await;
    let root = test_admin.get("/").await.body;
    assert_eq!(root["version"], "3.9.1");
    assert_eq!(root["configuration"]["database"], "postgres");
    assert_eq!(root["configuration"]["router_flavor"], "traditional_compatible");
    assert_eq!(root["plugins"]["enabled_in_cluster"], json!(["key-auth"]));
    assert_eq!(
        root["plugins"]["available_on_server"]["key-auth"]["version"],
        "3.9.1"
    );
}

#[tokio::test]
async fn a_large_revision_is_streamed_in_pieces_and_only_its_last_event_has_an_id() {
    let guarded = Guarded::new(Options::default());
    let names = Vec::from_iter((0..1_000).map(|n| format!("{n:0>900}")));
    let consumers = Vec::from_iter(names.iter().map(|name| json!({"username": name})));
    let document = json!({"_format_version": "3.0", "consumers": consumers});
    guarded.prepare("POST", "/config", document).await;
    guarded
        .prepare("POST", "/consumers", json!({"username": "last"}))
        .await;

    let mut pieces = guarded.events(&guarded.local).await;
    let mut text = String::new();
    while !text.contains(r#""username":"last""#) {
        let piece = pieces.next().await.unwrap();
        assert!(piece.len() < 300_000, "{}", piece.len());
        text.push_str(str::from_utf8(&piece).unwrap());
    }
    let events = Vec::from_iter(text.split_terminator("\n\n").map(|event| {
        let data: Value = serde_json::from_str(event.split_once("data: ").unwrap().1).unwrap();
        (event.starts_with(&format!("id: {}\n", data["revision"])), data)
    }));
    for (at, (has_id, data)) in events.iter().enumerate() {
        let is_last = events
            .get(at + 1)
            .is_none_or(|(_, next)| next["revision"] != data["revision"]);
        assert_eq!(*has_id, is_last, "{data}");
        assert!(
            data["schema"] != "consumers" || data["actor"].is_string(),
            "{data}"
        );
    }
    let mut seen = Vec::from_iter(
        events
            .iter()
            .filter_map(|(_, data)| data["entity"]["username"].as_str()),
    );
    assert_eq!(seen.pop(), Some("last"));
    seen.sort_unstable();
    assert_eq!(seen, names);
}

#[tokio::test]
async fn only_the_first_of_many_equal_errors_are_reported() {
    let test_admin = TestAdmin::new();
    let unknown: Value = (0..5_000).map(|n| (format!("field{n}"), json!(1))).collect();
    for (path, body, cause) in [
        (
            "/routes",
            json!({"hosts": ["a.test"], "paths": vec![1; 5_000]}),
            "expected a string",
        ),
        (
            "/upstreams",
            json!({"name": "a", "healthchecks": vec![1; 5_000]}),
            "unknown field",
        ),
        ("/consumers", unknown, "unknown field"),
    ] {
        let refused = test_admin.post(path, body).await;
        let reported = refused.body["fields"].to_string().matches(cause).count();
        assert_eq!((refused.status, reported), (400, 100), "{path}");
    }
}

#[tokio::test]
async fn events_show_changes_and_mask_secrets() {
    let test_admin = TestAdmin::new();
    test_admin.post("/consumers", json!({"username": "bob"})).await;
    test_admin
        .post("/consumers/bob/key-auth", json!({"key": "hunter2"}))
        .await;
    let text = test_admin.first_piece("/events?since=0").await;
    assert!(text.starts_with("id: 1\nevent: crud\ndata: {"), "{text}");
    let data: Vec<Value> = text
        .lines()
        .filter_map(|line| line.strip_prefix("data: "))
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let schemas: Vec<&Value> = data.iter().map(|event| &event["schema"]).collect();
    assert_eq!(schemas, ["consumers", "keyauth_credentials"]);
    assert_eq!(data[0]["entity"]["username"], "bob");
    assert!(!text.contains("hunter2"), "{text}");
    assert_eq!(test_admin.get("/events?since=x").await.status, 400);
}

#[tokio::test]
async fn targets_are_paged_newest_first() {
    let test_admin = TestAdmin::new();
    test_admin.post("/upstreams", json!({"name": "u"})).await;
    for (target, at) in [("a:1", 1), ("b:1", 2), ("c:1", 3)] {
        test_admin
            .post(
                "/upstreams/u/targets",
                json!({"target": target, "created_at": at}),
            )
            .await;
    }
    let targets = |page: Value| -> Vec<String> {
        let rows = page["data"].as_array().unwrap().iter();
        rows.map(|row| row["target"].as_str().unwrap().to_owned())
            .collect()
    };
    let first = test_admin.get("/upstreams/u/targets?size=2").await.body;
    let next = test_admin.get(first["next"].as_str().unwrap()).await.body;
    assert_eq!(
        (targets(first), targets(next)),
        (vec!["c:1".into(), "b:1".into()], vec!["a:1".to_owned()])
    );
    for (offset, left) in [("0", 3), ("2", 1), ("3", 0), ("99", 0)] {
        let page = test_admin
            .get(&format!("/upstreams/u/targets?offset={offset}"))
            .await
            .body;
        assert_eq!(targets(page).len(), left, "{offset}");
    }
}

#[tokio::test]
async fn head_is_handled_as_get() {
    let test_admin = TestAdmin::new();
    let TestResponse { status, .. } = test_admin.send("HEAD", "/services/none", None).await;
    assert_eq!(status, 404);
    assert_eq!(
        test_admin
            .send("HEAD", "/services", None)
            .await
            .header("content-type"),
        "application/json; charset=utf-8"
    );
}

#[tokio::test]
async fn explain_names_the_matching_route_and_why_others_miss() {
    let test_admin = TestAdmin::new();
    let explain_request = json!({"method": "GET", "url": "http://a.test/x", "headers": {"x-a": "1"}});
    let reply = test_admin.post("/troop/explain", explain_request).await;
    assert_eq!(reply.body["route"], reply.body["routes"][0]["id"]);
    assert_eq!(reply.body["routes"][1]["misses"], json!(["paths"]));
    let lines = json!({"url": "http://a.test/x", "headers": ["x-a: 1", "x-a:2"]});
    assert_eq!(test_admin.post("/troop/explain", lines).await.status, 200);
    for wrong in [
        json!({}),
        json!({"url": 5}),
        json!({"url": "http://a.test/", "headers": ["x"]}),
        json!({"url": "http://a.test/", "headers": {"x-a": 1}}),
    ] {
        assert_eq!(
            test_admin.post("/troop/explain", wrong.clone()).await.status,
            400,
            "{wrong}"
        );
    }
}
