//! A ledger of format 1: quotas, budgets, usage, traffic, the names of deleted entities, the last use of credentials, and
//! the note of a process that was killed. `NAME.json` has what the release reported of these.
//!
//! All of them expire, so nodes write and read this ledger with a clock that is set to fixed dates. The checks therefore
//! do not depend on the day on which they run.

use super::{data, read, trusted_time};
use crate::{
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    shifted_clock::ShiftedClock,
    wire::Request,
};
use serde_json::{Map, Value, json};
use std::{fs, path::Path};

/// The name of the recorded files that have it.
pub const NAME: &str = "ledger-1";

/// The name of the recorded files that have it under [`data::ENCRYPTION_KEY`].
pub const ENCRYPTED_NAME: &str = "encrypted-ledger-1";

const DAY_S: u64 = 86_400;

/// The last recorded day at noon: 2026-12-10 12:00 UTC.
const LAST_DAY_S: u64 = 1_796_904_000;

/// The time at which a later version opens the ledger. No recorded quota or budget ends within hours of it.
pub const REOPENED_AT_S: u64 = LAST_DAY_S + 3_600;

/// The usage of all recorded days.
const USAGE: &str = "/troop/usage?from=2026-11&to=2026-12";

/// The statuses with which the service responds to anna on each day.
const STATUSES: [u16; 4] = [200, 200, 404, 503];

/// Anna has made her requests on two days of December, so she has one request left.
const MONTHLY_QUOTA: usize = 2 * STATUSES.len() + 1;

/// The tokens of one call to the model.
const CALL_TOKENS: u64 = 30;

/// Whether a recorded file belongs to a ledger.
pub fn is_in(file: &Path) -> bool {
    let name = file.file_name().expect("a name").to_string_lossy();
    name.split('.')
        .next()
        .is_some_and(|stem| [NAME, ENCRYPTED_NAME].contains(&stem))
}

/// Lets a binary count on three days of two months, and writes `NAME.tar.gz`, `NAME.json` and `NAME.snapshot`.
pub fn record(binary: &Path, settings: &[(&str, &str)], folder: &Path, name: &str) {
    let (clock, origin) = (ShiftedClock::compile(), Origin::start("origin"));
    let mut node = Node::new("released", settings);
    node.set_program(Some(binary.to_owned()));
    let start = |node: &mut Node, days_before: u64| {
        clock.set(node, LAST_DAY_S - days_before * DAY_S);
        trusted_time::forget(node);
        node.start();
        node.wait_healthy();
    };

    // The usage of this day is there only to expire, which shows that the upkeep runs.
    start(&mut node, 45);
    configure(&node, &origin);
    node.fetch("/model").expecting(200);
    assert_eq!(node.stop(), Some(0));

    start(&mut node, 15);
    count(&node, 1);
    node.proxy(&shop("gone")).expecting(200);
    assert_eq!(node.stop(), Some(0));

    start(&mut node, 9);
    node.admin().delete("/consumers/gone").expecting(204);
    count(&node, 2);
    node.kill();

    // The upkeep folds the counts of the earlier days, so the ledger has both folded sums and shares of processes.
    node.set("usage_retention", "30d");
    start(&mut node, 0);
    wait_until_kept_since(&node, "2026-11-25");
    let admin = node.admin();
    admin.delete("/troop/quotas?consumer=ben").expecting(200);
    let correction = "/ai-budget/spending?budget=monthly&consumer=ben";
    admin.patch(correction, &json!({"spent": 7})).expecting(200);
    count(&node, 3);

    let reports: Map<_, _> = report_paths(&node)
        .into_iter()
        .map(|path| (path.clone(), report(&node, &path)))
        .collect();
    let text = serde_json::to_string_pretty(&reports).expect("JSON") + "\n";
    fs::write(folder.join(format!("{name}.json")), text).expect("a file");
    let snapshot = admin.get("/troop/snapshot").expecting(200);
    fs::write(folder.join(format!("{name}.snapshot")), snapshot.body).expect("a file");
    assert_eq!(node.stop(), Some(0));
    assert!(!node.data_dir().join("budgets").exists());
    data::pack(&node, &folder.join(format!("{name}.tar.gz")));
}

/// Panics unless the node gives the reports that the file `NAME.json` has.
#[track_caller]
pub fn check_reports(node: &Node, file: &Path, is_restored: bool) {
    let reports: Map<String, Value> = serde_json::from_str(&read(file)).expect("JSON");
    assert!(reports.contains_key(USAGE), "{}", file.display());
    for (path, recorded) in &reports {
        let mut found = report(node, path);
        // The cluster that made the snapshot kept counting, so a restored node rightly adds warnings for the time since.
        if is_restored && let Some(Value::Array(missing)) = found.get_mut("missing") {
            missing.retain(|gap| gap["from"].as_u64() < Some(LAST_DAY_S / DAY_S * DAY_S));
        }
        // Release 0.5.0 names a crash only in the usage, although the long view of traffic lacks the same requests.
        if let Some(Value::Array(missing)) = found
            .get_mut("missing")
            .filter(|_| path.starts_with("/troop/traffic") && recorded["missing"][0].is_null())
        {
            missing.retain(|gap| !data::contains(gap, &reports[USAGE]["missing"][0]));
        }
        assert!(
            data::contains(&found, recorded),
            "{}: {path} was {recorded}, and is {found}",
            file.display()
        );
    }
}

/// Starts a node that has the recorded trusted time a month later. Panics unless the node takes its clock for wrong.
#[track_caller]
pub fn check_trusted_time(node: &mut Node, clock: &ShiftedClock) {
    // The extra hours keep the rounded number of days the same, however long the recording took.
    clock.set(node, LAST_DAY_S + 30 * DAY_S + 7_200);
    node.start();
    node.wait_healthy();
    trusted_time::check_jump(node, 30);
}

/// Starts the node in the month after the last recorded day, with a retention that November has exceeded. Panics unless the
/// upkeep deletes November and keeps December, and the monthly quota begins anew.
#[track_caller]
pub fn check_next_month(node: &mut Node, clock: &ShiftedClock, file: &Path) {
    clock.set(node, LAST_DAY_S + 30 * DAY_S);
    trusted_time::forget(node);
    node.set("usage_retention", "42d");
    node.start();
    node.wait_healthy();
    wait_until_kept_since(node, "2026-12-01");

    let mut reports: Value = serde_json::from_str(&read(file)).expect("JSON");
    let mut usage = reports[USAGE]["data"].take();
    usage
        .as_array_mut()
        .expect("a list")
        .retain(|row| row["period"] == "2026-12");
    let mut spending = reports["/ai-budget/spending"]["data"].take();
    spending
        .as_array_mut()
        .expect("a list")
        .retain(|row| row["budget"] == "monthly");
    for (path, december) in [(USAGE, usage), ("/ai-budget/spending?period=previous", spending)] {
        let found = report(node, path)["data"].take();
        assert!(
            december[0].is_object() && data::contains(&found, &december),
            "{}: December was {december} in {path}, and is {found}",
            file.display()
        );
    }

    let origin = Origin::start("origin");
    set_upstreams(node, &origin);
    for _ in 0..MONTHLY_QUOTA {
        node.proxy(&shop("anna")).expecting(200);
    }
    node.proxy(&shop("anna")).expecting(429);
}

/// Panics unless the recorded counts decide on requests, and new requests are added to them.
#[track_caller]
pub fn check_counting(node: &Node) {
    let origin = Origin::start("origin");
    set_upstreams(node, &origin);
    node.proxy(&shop("anna")).expecting(200);
    node.proxy(&shop("anna")).expecting(429);
    let refused = node.proxy(&chat()).expecting(429).text();
    assert!(refused.contains("the budget 'daily' is used up"), "{refused}");
    wait_for_requests(node, "anna", 3 * STATUSES.len() + 2);
}

fn configure(node: &Node, origin: &Origin) {
    let admin = node.admin();
    for name in ["shop", "chat", "model"] {
        admin.publish(name, origin.address(), &format!("/{name}"));
    }
    for name in ["anna", "ben", "gone", "idle"] {
        admin.create("/consumers", &json!({"username": name}));
        admin.create(&format!("/consumers/{name}/key-auth"), &json!({"key": name}));
    }
    let quota = json!({"policy": "cluster", "month": MONTHLY_QUOTA, "year": 1_000, "ipv6_prefix": 64});
    let advanced = json!({"strategy": "cluster", "sync_rate": 1, "limit": [100], "window_size": [DAY_S]});
    let costs = json!({"policy": "cluster", "limits": {"sms": {"year": 100}}});
    let price = json!({"header_filter": ["kong.response.set_header('x-kong-limit', 'sms=2')"]});
    let providers = json!([{"name": "openai", "limit": [1_000], "window_size": [DAY_S]}]);
    let tokens = json!({"strategy": "cluster", "sync_rate": 1, "llm_providers": providers});
    let budgets = json!({"budgets": [
        {"name": "daily", "limit": CALL_TOKENS, "period": "day"},
        {"name": "monthly", "limit": 10_000, "period": "month"},
    ]});
    let completion = json!({
        "choices": [{"message": {"content": "Hello!"}}],
        "usage": {"prompt_tokens": 10, "completion_tokens": CALL_TOKENS - 10},
    });
    let model =
        json!({"status_code": 200, "content_type": "application/json", "body": completion.to_string()});
    for (route, name, config) in [
        ("shop", "key-auth", json!({})),
        ("shop", "rate-limiting", quota),
        ("shop", "rate-limiting-advanced", advanced),
        ("shop", "response-ratelimiting", costs),
        ("shop", "pre-function", price),
        ("chat", "key-auth", json!({})),
        ("chat", "ai-rate-limiting-advanced", tokens),
        ("chat", "ai-budget", budgets),
        ("model", "request-termination", model),
    ] {
        admin.create(
            &format!("/routes/{route}/plugins"),
            &json!({"name": name, "config": config}),
        );
    }
    set_upstreams(node, origin);
}

/// The addresses in the recorded configuration are those of the run that recorded it, so each run sets its own.
fn set_upstreams(node: &Node, origin: &Origin) {
    let admin = node.admin();
    let service = json!({"url": format!("http://{}", origin.address())});
    admin.patch("/services/shop", &service).expecting(200);
    let url = format!("http://{}/model", node.addresses().proxy);
    let options = json!({"upstream_url": url, "input_cost": 2, "output_cost": 5});
    let config = json!({
        "route_type": "llm/v1/chat",
        "auth": {"header_name": "Authorization", "header_value": "Bearer sesame"},
        "model": {"provider": "openai", "name": "gpt-4o", "options": options},
    });
    let plugin = json!({"name": "ai-proxy", "config": config});
    admin
        .put("/routes/chat/plugins/model?wait=all", &plugin)
        .expecting(200);
}

/// Sends the requests of one day, and waits until they are in the ledger. `days` includes this day.
fn count(node: &Node, days: usize) {
    node.proxy(&shop("stranger")).expecting(401);
    for status in STATUSES {
        let request = shop("anna").header("X-Response-Status", &status.to_string());
        node.proxy(&request).expecting(status);
    }
    node.proxy(&shop("ben")).expecting(200);
    node.proxy(&chat()).expecting(200);
    wait_for_requests(node, "anna", days * STATUSES.len());
    wait_for_requests(node, "ben", days * 2);
    // Each call to the model is also a request without a consumer to the route `model`.
    eventually(DEADLINE, "the traffic of all requests is counted", || {
        let traffic = report(node, "/troop/traffic/services?window=86400");
        (traffic["total"]["requests"] == STATUSES.len() + 4)
            .then_some(())
            .ok_or(traffic)
    });
}

#[track_caller]
fn wait_for_requests(node: &Node, consumer: &str, wanted: usize) {
    eventually(DEADLINE, &format!("{consumer} has {wanted} requests"), || {
        let usage = report(node, &format!("{USAGE}&consumer={consumer}"));
        let months = usage["data"].as_array().expect("a list").iter();
        let requests: u64 = months.filter_map(|month| month["requests"].as_u64()).sum();
        (requests == wanted as u64).then_some(()).ok_or(usage)
    });
}

/// The upkeep first runs ten seconds after the start of a node.
#[track_caller]
fn wait_until_kept_since(node: &Node, day: &str) {
    eventually(
        2 * DEADLINE,
        &format!("the usage before {day} is deleted"),
        || {
            let first_day = report(node, USAGE)["kept_since"].take();
            (first_day == day).then_some(()).ok_or(first_day)
        },
    );
}

fn report_paths(node: &Node) -> Vec<String> {
    let keys = node.admin().get("/key-auths").expecting(200).json();
    let keys = keys["data"].as_array().expect("a list").iter();
    let ids = Vec::from_iter(keys.filter_map(|key| key["id"].as_str()));
    vec![
        USAGE.to_owned(),
        format!("{USAGE}&period=day&by=both"),
        format!("{USAGE}&period=day&by=service"),
        format!("/troop/usage/credentials?ids={}", ids.join(",")),
        "/troop/quotas?consumer=anna".to_owned(),
        "/troop/quotas?consumer=ben".to_owned(),
        "/ai-budget/spending".to_owned(),
        "/ai-budget/spending?period=previous".to_owned(),
        "/troop/traffic/services?window=86400".to_owned(),
        "/troop/traffic/services?window=2592000".to_owned(),
    ]
}

/// Returns a report without the members that describe the moment of the request: the bounds of a window of traffic, and
/// whether the node has changes to write.
#[track_caller]
fn report(node: &Node, path: &str) -> Value {
    let mut report = node.admin().get(path).expecting(200).json();
    let members = report.as_object_mut().expect("an object");
    members.retain(|name, _| !["from", "until", "saved"].contains(&name.as_str()));
    report
}

fn shop(key: &str) -> Request {
    Request::new("POST", "/shop").header("apikey", key).body("12345")
}

fn chat() -> Request {
    let body = json!({"messages": [{"role": "user", "content": "Hi"}]});
    Request::new("POST", "/chat").header("apikey", "ben").json(&body)
}
