//! Which requests the plugin `canary` takes from the service, and where it sends them.

use crate::one_route::{add_consumer, add_route_with, assert_refused};
use serde_json::{Value, json};
use troop_tests::{admin::merged, node::Node, origin::Origin, wire::Request};

const PLUGIN: &str = "canary";

struct Release {
    node: Node,
    old: Origin,
    new: Origin,
}

impl Release {
    fn start() -> Self {
        Release {
            node: Node::single(&[]),
            old: Origin::start("old"),
            new: Origin::start("new"),
        }
    }

    /// Adds a route whose canary has the host of the service and another port. Returns the path of the plugin.
    fn add(&self, route: &str, config: Value) -> String {
        let config = merged(json!({"upstream_port": self.new.address().port()}), config);
        add_route_with(&self.node, route, self.old.address(), PLUGIN, config)
    }

    fn is_new(&self, request: &Request) -> bool {
        self.node.proxy(request).expecting(200).json()["origin"] == "new"
    }
}

#[test]
fn the_canary_gets_its_share_and_keeps_its_clients_while_that_grows() {
    let release = Release::start();
    release.add(
        "even",
        json!({"percentage": 25, "hash": "none", "canary_by_header_name": "X-New"}),
    );
    let turns = [(); 8].map(|()| release.is_new(&Request::get("/even")));
    assert_eq!(turns, [true, false, false, false, true, false, false, false]);
    for (wish, expected) in [("always", true), ("never", false)] {
        let request = Request::get("/even").header("X-New", wish);
        assert_eq!([(); 4].map(|()| release.is_new(&request)), [expected; 4]);
    }

    let plugin = release.add(
        "users",
        json!({"percentage": 30, "hash": "header", "hash_header": "X-User"}),
    );
    let moved = || -> Vec<u32> {
        let request = |user: u32| Request::get("/users").header("X-User", &user.to_string());
        (0..60).filter(|user| release.is_new(&request(*user))).collect()
    };
    let first = moved();
    assert!((5..35).contains(&first.len()), "{first:?}");
    let more = json!({"config": {"percentage": 70}});
    release.node.admin().patch(&plugin, &more).expecting(200);
    let then = moved();
    assert!(
        then.len() > first.len() && first.iter().all(|user| then.contains(user)),
        "{first:?} {then:?}"
    );

    for (route, config, expected) in [
        ("past", json!({"start": 1}), true),
        ("future", json!({"start": 9_000_000_000_u64}), false),
        ("instant", json!({"duration": 0}), true),
        ("slow", json!({"duration": 1_000_000_000}), false),
    ] {
        release.add(route, config);
        assert_eq!(
            release.is_new(&Request::get(&format!("/{route}"))),
            expected,
            "{route}"
        );
    }

    release.add(
        "path",
        json!({"percentage": 100, "upstream_port": null, "upstream_uri": "/v2"}),
    );
    let seen = release.node.fetch("/path/a?b").expecting(200).json();
    assert_eq!([&seen["origin"], &seen["target"]], ["old", "/v2?b"]);

    assert_refused(&release.node, PLUGIN, json!({"percentage": 1}), "upstream_host");
    assert_refused(
        &release.node,
        PLUGIN,
        json!({"upstream_port": 1, "hash": "header"}),
        "hash_header",
    );
}

#[test]
fn groups_select_the_canary_and_unknown_clients_stay_with_the_service() {
    let release = Release::start();
    let admin = release.node.admin();
    add_consumer(&release.node, "key-auth", json!({"key": "k"}));
    admin
        .post("/consumers/ann/acls", &json!({"group": "beta"}))
        .expecting(201);
    let cases = [
        ("a", "allow", "beta", true),
        ("b", "allow", "staff", false),
        ("c", "deny", "beta", false),
        ("d", "deny", "staff", true),
    ];
    for (route, hash, group, expected) in cases {
        release.add(route, json!({"hash": hash, "groups": [group]}));
        let request = Request::get(&format!("/{route}")).header("apikey", "k");
        assert!(!release.is_new(&request), "{route}");
        admin
            .post(&format!("/routes/{route}/plugins"), &json!({"name": "key-auth"}))
            .expecting(201);
        assert_eq!(release.is_new(&request), expected, "{route}");
    }
}

#[test]
fn with_fallback_the_service_gets_the_requests_of_an_unhealthy_canary() {
    let release = Release::start();
    let (admin, target) = (release.node.admin(), release.new.address().to_string());
    let checks = json!({"passive": {"unhealthy": {"tcp_failures": 1}}});
    admin
        .post("/upstreams", &json!({"name": "next", "healthchecks": checks}))
        .expecting(201);
    admin
        .post("/upstreams/next/targets", &json!({"target": target}))
        .expecting(201);
    for (route, falls_back) in [("with", true), ("strict", false)] {
        release.add(
            route,
            json!({"percentage": 100, "upstream_host": "next", "upstream_fallback": falls_back}),
        );
    }
    assert!(release.is_new(&Request::get("/with")));
    let down = format!("/upstreams/next/targets/{target}/unhealthy?wait=all");
    admin.send(&Request::new("PUT", &down)).expecting(204);
    assert!(!release.is_new(&Request::get("/with")));
    release.node.fetch("/strict").expecting(503);
}
