//! A configuration, and the changes that people make to it. Whether a change does harm is not said here: that depends on the
//! traffic too, and is found by sending the requests through both documents.

use super::traffic::KEYS;
use crate::teams::certificate;
use rand::{RngExt as _, rngs::SmallRng, seq::IndexedRandom as _};
use serde_json::{Value, json};
use uuid::Uuid;

pub const APPLICATIONS: [&str; 4] = ["shop", "feed", "chat", "links"];

/// The kinds in the first lines seldom do harm, and those in the last lines mostly do.
#[rustfmt::skip]
pub const KINDS: &[&str] = &[
    "twin", "twin", "twin", "response header", "request header", "global log", "high limit", "longer timeout", "new route",
    "idle route", "deleted idle route", "unused path", "unused key", "new consumer", "tags", "other service", "quiet script",
    "twin target", "probe interval", "denied stranger", "further cors header", "further server name", "drained target",
    "timeout", "timeout", "dead", "failing", "hanging", "redirecting", "cutting", "plain", "small", "older", "typo",
    "half of the paths", "new key-auth", "lost consumers", "lost key", "lost group", "low limit", "limit per minute",
    "consumer limit", "route typo", "lost path", "stealing route", "removed header", "header filter", "terminated",
    "script", "global script", "denied client", "lost cors header", "dead target", "failing target", "hanging target",
    "older target", "probe path", "lost server name", "slow", "slow target",
];

pub fn document(needs_keys: bool, has_catch_all: bool) -> Value {
    let service = |(number, name): (u128, &str)| {
        let routes = vec![route(
            10 * number + 10,
            name,
            &[&format!("/{name}"), &format!("/old-{name}")],
        )];
        let mut own = service(number + 1, name, name, routes);
        own["plugins"] = json!([
            {"name": "cors", "config": {"headers": ["X-Api", "X-Other"]}},
            {"name": "ip-restriction", "config": {"deny": ["192.0.2.1"]}},
        ]);
        own
    };
    let mut services: Vec<Value> = (0..).zip(APPLICATIONS).map(service).collect();
    services[0]["routes"][0]["paths"] = json!(["/shop/list", "/old-shop", "/shop/item", "/shop/x"]);
    push(&mut services[0]["routes"], route(11, "cart", &["/shop/cart"]));
    push(&mut services[0]["routes"], route(12, "admin", &["/shop/admin"]));
    if needs_keys {
        push(&mut services[0]["plugins"], json!({"name": "key-auth"}));
        push(
            &mut services[0]["plugins"],
            json!({"name": "acl", "config": {"allow": ["staff"]}}),
        );
    }
    push(&mut services[0]["routes"], route(13, "idle", &["/idle"]));
    let of_site = Vec::from_iter(has_catch_all.then(|| route(90, "rest", &["/"])));
    services.push(self::service(5, "site", "site", of_site));
    let consumer = |(number, key): (u128, &str)| {
        let (id, credentials) = (Uuid::from_u128(number), json!([{"key": key}]));
        json!({"id": id, "username": key, "keyauth_credentials": credentials, "acls": [{"group": "staff"}]})
    };
    let consumers: Vec<Value> = (200..)
        .zip(KEYS.into_iter().chain(["unused"]))
        .map(consumer)
        .collect();
    let mut certificate = certificate("a", &[]);
    certificate["id"] = json!(Uuid::from_u128(400));
    certificate["snis"] = json!([{"name": "www.test"}, {"name": "shop.test"}]);
    json!({"_format_version": "3.0", "services": services, "consumers": consumers, "certificates": [certificate], "plugins": []})
}

/// Gives the application an upstream with two targets if the kind of change needs one.
pub fn prepared(mut document: Value, kind: &str, at: usize) -> Value {
    if kind.ends_with("target") || kind.starts_with("probe") {
        let name = APPLICATIONS[at];
        document["services"][at]["host"] = json!(format!("{name}.pool"));
        document["upstreams"] = json!([{
            "id": Uuid::from_u128(300),
            "name": format!("{name}.pool"),
            "healthchecks": {"active": {"http_path": "/health", "healthy": {"interval": 10}, "unhealthy": {"http_failures": 4}}},
            "targets": [{"target": format!("{name}.good:1")}, {"target": format!("{name}.good:2")}],
        }]);
    }
    document
}

/// `at` is the index of the application, which gets `rate` requests per second.
pub fn changed(mut document: Value, kind: &str, (at, rate): (usize, f64), random: &mut SmallRng) -> Value {
    // Two in three faults hit only a part of the requests.
    let percent = if random.random_ratio(2, 3) {
        random.random_range(5..=50)
    } else {
        100
    };
    let part_of_rate = rate * random.random_range(0.3..0.9);
    if !change_plugins(&mut document, kind, at, (percent, part_of_rate), random) {
        change_others(&mut document, kind, at, (percent, part_of_rate), random);
    }
    document
}

fn change_plugins(
    document: &mut Value,
    kind: &str,
    at: usize,
    (percent, rate): (u64, f64),
    random: &mut SmallRng,
) -> bool {
    let (name, config) = match kind {
        "response header" => ("response-transformer", json!({"add": {"headers": ["a:b"]}})),
        "request header" => ("request-transformer", json!({"add": {"headers": ["a:b"]}})),
        "removed header" => (
            "request-transformer",
            json!({"remove": {"headers": ["X-Tenant"]}}),
        ),
        "global log" => ("prometheus", json!({})),
        "high limit" => ("rate-limiting", json!({"second": 10_000, "minute": 100_000})),
        "low limit" => ("rate-limiting", json!({"second": rate.ceil() as u64})),
        "limit per minute" => ("rate-limiting", json!({"minute": (rate * 60.0).ceil() as u64})),
        "consumer limit" => ("rate-limiting", json!({"minute": 3})),
        "quiet script" => ("pre-function", json!({"access": ["-- 0"]})),
        "script" | "global script" => ("pre-function", json!({"access": [format!("-- {percent}")]})),
        "denied stranger" => ("ip-restriction", json!({"deny": ["192.0.2.2"]})),
        "denied client" => (
            "ip-restriction",
            json!({"deny": [format!("10.0.0.{}", random.random_range(1..4))]}),
        ),
        "further cors header" => ("cors", json!({"headers": ["X-Api", "X-New"]})),
        "lost cors header" => ("cors", json!({"headers": ["X-Other"]})),
        "new key-auth" => ("key-auth", json!({})),
        _ => return false,
    };
    if kind == "new key-auth" && at > 0 {
        document["consumers"].as_array_mut().unwrap().drain(..2);
    }
    let owner = match kind {
        "global log" | "global script" => document,
        "consumer limit" => &mut document["consumers"][random.random_range(0..3)],
        _ => &mut document["services"][at],
    };
    let mut plugins = owner["plugins"].as_array().cloned().unwrap_or_default();
    plugins.retain(|own| own["name"] != name);
    plugins.push(json!({"name": name, "config": config}));
    owner["plugins"] = plugins.into();
    true
}

fn change_others(
    document: &mut Value,
    kind: &str,
    at: usize,
    (percent, rate): (u64, f64),
    random: &mut SmallRng,
) {
    let (application, consumer) = (APPLICATIONS[at], random.random_range(0..3));
    let own = &mut document["services"][at];
    let some_route = random.random_range(0..own["routes"].as_array().unwrap().len().min(3));
    let used_path = ["/shop/cart/1", "/feed/poll", "/chat/socket", "/links/x"][at];
    match kind {
        "twin" | "dead" | "failing" | "hanging" | "redirecting" | "cutting" | "plain" | "small" | "older"
        | "slow" => {
            own["host"] = json!(format!("{application}.{kind}"));
            own["port"] = json!(if kind == "small" {
                rate.ceil() as u64
            } else {
                percent
            });
        }
        "longer timeout" => own["read_timeout"] = json!([30_000, 90_000].choose(random)),
        "timeout" => own["read_timeout"] = json!([2_000, 2_000, 15_000].choose(random)),
        "typo" => own["path"] = json!("/typo"),
        "half of the paths" => own["path"] = json!("/v2"),
        "tags" => own["routes"][some_route]["tags"] = json!(["a"]),
        "terminated" => own["routes"][some_route]["plugins"] = json!([{"name": "request-termination"}]),
        "header filter" => {
            own["routes"][some_route]["filters"] = json!({"request_headers": {"remove": ["X-Tenant"]}})
        }
        "route typo" => own["routes"][some_route]["paths"] = json!(["/typo"]),
        "unused path" => _ = own["routes"][0]["paths"].as_array_mut().unwrap().remove(1),
        "lost path" => _ = own["routes"][0]["paths"].as_array_mut().unwrap().remove(0),
        "new route" => push(&mut own["routes"], route(80, "new", &[used_path])),
        "idle route" => push(&mut own["routes"], route(80, "new", &["/new"])),
        "deleted idle route" => _ = document["services"][0]["routes"].as_array_mut().unwrap().pop(),
        "other service" => {
            let moved = own["routes"].as_array_mut().unwrap().remove(some_route);
            let mut twin = service(6, "twin", application, vec![moved]);
            twin["plugins"] = own["plugins"].clone();
            push(&mut document["services"], twin);
        }
        "stealing route" => push(
            &mut document["services"][4]["routes"],
            route(80, "new", &[used_path]),
        ),
        "new consumer" => push(&mut document["consumers"], json!({"username": "new"})),
        "unused key" => document["consumers"][3]["keyauth_credentials"] = json!([]),
        "lost key" => document["consumers"][consumer]["keyauth_credentials"] = json!([]),
        "lost group" => document["consumers"][consumer]["acls"] = json!([]),
        "lost consumers" => _ = document["consumers"].as_array_mut().unwrap().drain(..=consumer),
        "further server name" => push(
            &mut document["certificates"][0]["snis"],
            json!({"name": "new.test"}),
        ),
        "lost server name" => _ = document["certificates"][0]["snis"].as_array_mut().unwrap().pop(),
        "probe interval" => {
            document["upstreams"][0]["healthchecks"]["active"]["healthy"]["interval"] = json!(5)
        }
        "probe path" => document["upstreams"][0]["healthchecks"]["active"]["http_path"] = json!("/missing"),
        "drained target" => document["upstreams"][0]["targets"][1]["weight"] = json!(0),
        _ => {
            let behaviour = kind.strip_suffix(" target").expect("a kind of change");
            own["retries"] = json!(*[0, 5].choose(random).unwrap());
            let target = json!({"target": format!("{application}.{behaviour}:{}", percent.max(30)), "weight": ([20, 100].choose(random))});
            push(&mut document["upstreams"][0]["targets"], target);
        }
    }
}

/// The routes of the second document that differ from those of the first, also by their service or by what is global.
pub fn changed_routes(documents: &[Value; 2]) -> Vec<Uuid> {
    let [old, new] = documents.each_ref().map(|document| {
        let mut routes = Vec::new();
        for mut service in document["services"].as_array().unwrap().clone() {
            for route in service["routes"].take().as_array().unwrap() {
                routes.push(json!([
                    route,
                    service,
                    document["consumers"],
                    document["plugins"],
                    document["upstreams"],
                    document["certificates"]
                ]));
            }
        }
        routes
    });
    let changed = new.iter().filter(|route| !old.contains(route));
    changed
        .map(|route| route[0]["id"].as_str().unwrap().parse().unwrap())
        .collect()
}

fn service(number: u128, name: &str, application: &str, routes: Vec<Value>) -> Value {
    let (id, host) = (Uuid::from_u128(100 + number), format!("{application}.good"));
    json!({"id": id, "name": name, "host": host, "routes": Value::Array(routes), "plugins": []})
}

fn route(number: u128, name: &str, paths: &[&str]) -> Value {
    json!({"id": Uuid::from_u128(number), "name": name, "paths": paths})
}

fn push(list: &mut Value, item: Value) {
    list.as_array_mut().unwrap().push(item);
}
