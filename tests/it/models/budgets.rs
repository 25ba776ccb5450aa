//! `ai-budget` on one node: who pays what, and that no way of calling is free.

use super::{
    chat, consumer,
    provider::{Behaviour, CALL_TOKENS, Provider},
    route, served,
};
use serde_json::{Value, json};
use std::time::Duration;
use troop_tests::{
    admin::merged,
    deadline::{DEADLINE, eventually, wait_for_time_left},
    http_server::HttpServer,
    node::Node,
    wire::Connection,
};

/// What a chat with `"max_tokens": 100` reserves: its prompt is estimated at 15 tokens, or 18 if it streams.
pub const RESERVED: u64 = 115;
const RESERVED_BY_STREAM: u64 = 118;

/// Neither a day nor a month ends during the test.
pub fn budget(name: &str, limit: u64, changes: Value) -> (&'static str, Value) {
    wait_for_time_left(Duration::from_secs(86_400));
    (
        "ai-budget",
        merged(json!({"budgets": [{"name": name, "limit": limit}]}), changes),
    )
}

pub fn spending(node: &Node, query: &str) -> Value {
    node.admin()
        .get(&format!("/ai-budget/spending?{query}"))
        .expecting(200)
        .json()
}

/// Waits until the node has this spent and this reserved in the first account of a budget, and has written it.
#[track_caller]
pub fn wait_for(node: &Node, budget: &str, spent: u64, reserved: u64) {
    eventually(
        DEADLINE,
        &format!("{spent} of {budget} spent, {reserved} reserved"),
        || {
            let found = spending(node, &format!("budget={budget}"));
            let account = &found["data"][0];
            let is_so =
                account["spent"] == spent && account["reserved"] == reserved && found["saved"] == true;
            if is_so { Ok(()) } else { Err(found) }
        },
    );
}

/// A call that the provider has got.
pub fn open_call(node: &Node, provider: &Provider, route: &str, streams: bool) -> Connection {
    let (mut client, before) = (node.connect(), provider.requests().len());
    let streams = if streams {
        json!({"stream": true})
    } else {
        json!({})
    };
    client
        .send(&chat(route, merged(json!({"max_tokens": 100}), streams)))
        .expect("a request");
    provider.wait_for_requests(before + 1);
    client
}

#[test]
fn each_user_of_an_authorizer_has_an_account() {
    let (node, provider) = (Node::single(&[]), Provider::start(Behaviour::Answers));
    let authorizer = HttpServer::start(|request| {
        let user = request.header("Name").unwrap_or_default().to_owned();
        (200, vec![("X-User", user)], String::new())
    });
    let auth = json!({"url": format!("http://{}/", authorizer.address()), "response_headers": ["X-User"]});
    let plugins = [
        provider.proxy(),
        budget("monthly", 90, json!({})),
        ("forward-auth", auth),
    ];
    route(&node, "a", &plugins);
    for user in ["bea", "carl"] {
        assert_eq!(served(&node, &chat("a", json!({})).header("Name", user), 5), 3);
    }
}

#[test]
fn consumers_and_groups_have_their_budgets_and_the_admin_api_shows_them() {
    let (node, provider) = (Node::single(&[]), Provider::start(Behaviour::Answers));
    let of_teams = json!([{"type": "consumer_group", "values": ["team"]}]);
    let budgets = json!({"budgets": [
        {"name": "daily", "limit": 90, "period": "day"},
        {"name": "money", "limit": 0.2, "per": "consumer-group", "tokens_count_strategy": "cost", "match": of_teams},
    ]});
    route(
        &node,
        "a",
        &[provider.proxy(), budget("", 0, budgets), ("key-auth", json!({}))],
    );
    for (name, groups) in [
        ("alice", &["other", "team"][..]),
        ("bob", &["team"]),
        ("carol", &[]),
    ] {
        consumer(&node, name, groups);
    }
    let call = |key: &str| chat("a", json!({})).header("apikey", key);
    assert_eq!(
        ["alice", "bob", "carol"].map(|key| served(&node, &call(key), 5)),
        [3, 1, 3]
    );
    let refused = node.proxy(&call("bob")).expecting(429);
    assert_eq!(
        refused.json()["error"]["message"],
        "the budget 'money' is used up for this month"
    );
    assert_eq!(refused.header("X-Should-Retry"), Some("false"));

    let of_bob = &spending(&node, "consumer=bob")["data"][0];
    let numbers = ["limit", "spent", "reserved", "remaining"].map(|name| of_bob[name].as_u64());
    assert_eq!(numbers, [90, 30, 0, 60].map(Some));
    assert_eq!(
        (&of_bob["consumer"]["username"], &of_bob["period"]),
        (&json!("bob"), &json!("day"))
    );
    let money = spending(&node, "budget=money")["data"].clone();
    assert_eq!(money, spending(&node, "consumer_group=team")["data"]);
    assert_eq!(
        (&money[0]["consumer_group"]["name"], &money[0]["spent"]),
        (&json!("team"), &json!(0.2))
    );
    let first = spending(&node, "size=3");
    let last = node.admin().get(first["next"].as_str().unwrap()).json();
    assert_eq!((&last["data"], &last["next"]), (&money, &Value::Null));
    assert_eq!(spending(&node, "period=previous")["data"], json!([]));
    node.admin()
        .get("/ai-budget/spending?consumers=bob")
        .expecting(400);

    // The same name is the same account, also under the higher limit of a group.
    let (name, config) = budget(
        "",
        0,
        json!({"budgets": [{"name": "daily", "limit": 120, "period": "day"}]}),
    );
    route(&node, "b", &[provider.proxy(), ("key-auth", json!({}))]);
    let plugin = json!({"name": name, "config": config});
    node.admin()
        .post("/consumer_groups/other/plugins", &plugin)
        .expecting(201);
    let other = chat("b", json!({})).header("apikey", "alice");
    assert_eq!(
        node.proxy(&other).header("X-AI-Budget-Remaining-daily"),
        Some("30")
    );
    node.proxy(&other).expecting(429);

    eventually(DEADLINE, "the node is synchronized", || {
        let found = spending(&node, "");
        (found["synchronized"] == true).then_some(()).ok_or(found)
    });
    for (query, spent, status) in [
        ("budget=daily", 0, 400),
        ("budget=none", 0, 404),
        ("consumer=alice", -1, 400),
        ("consumer=alice", 60, 200),
    ] {
        let path = format!("/ai-budget/spending?{query}");
        node.admin()
            .patch(&path, &json!({ "spent": spent }))
            .expecting(status);
    }
    assert_eq!(served(&node, &other, 3), 2);
}

#[test]
fn streams_count_what_the_provider_counts_and_failures_nothing() {
    let (node, provider) = (Node::single(&[]), Provider::start(Behaviour::Answers));
    route(&node, "a", &[provider.proxy(), budget("a", 1_000, json!({}))]);
    for options in [json!(null), json!({"include_usage": false})] {
        node.proxy(&chat("a", json!({"stream": true, "stream_options": options})))
            .expecting(200);
    }
    for behaviour in [Behaviour::Status(500), Behaviour::Closes] {
        provider.set(behaviour);
        assert!(node.proxy(&chat("a", json!({}))).status >= 500);
    }
    wait_for(&node, "a", 2 * CALL_TOKENS, 0);

    let other = Provider::start(Behaviour::Answers);
    let targets = [
        provider.target("openai", "a", json!({"weight": 200})),
        other.target("openai", "b", json!({})),
    ];
    let balancer = json!({"algorithm": "priority", "failover_criteria": ["error", "non_idempotent"]});
    let proxy = (
        "ai-proxy-advanced",
        json!({"targets": targets, "balancer": balancer}),
    );
    route(&node, "b", &[proxy, budget("b", 1, json!({}))]);
    node.proxy(&chat("b", json!({}))).expecting(200);
    wait_for(&node, "b", CALL_TOKENS, 0);

    // Here it is the client who does not ask for the count.
    let preserved = (
        "ai-proxy",
        other.target("openai", "m", json!({"route_type": "preserve"})),
    );
    route(&node, "c", &[preserved, budget("c", 1_000, json!({}))]);
    node.proxy(&chat("c", json!({"stream": true, "max_tokens": 500})))
        .expecting(200);
    wait_for(&node, "c", CALL_TOKENS, 0);
}

#[test]
fn a_client_that_hangs_up_pays_its_reservation_or_the_estimate() {
    let node = Node::single(&[]);
    for (name, before_response, in_stream) in [("reserved", RESERVED, 18 + 200), ("estimated", 15, 18 + 100)]
    {
        let provider = Provider::start(Behaviour::Waits);
        route(
            &node,
            name,
            &[
                provider.proxy(),
                budget(name, 1_000, json!({ "aborted_calls": name })),
            ],
        );
        drop(open_call(&node, &provider, name, false));
        wait_for(&node, name, before_response, 0);
        provider.set(Behaviour::WaitsInStream);
        let mut client = node.connect();
        client
            .send(&chat(name, json!({"stream": true, "max_tokens": 200})))
            .unwrap();
        client.receive_head().unwrap();
        // It has the whole text and the finish reason. Only the count is missing.
        assert!(
            String::from_utf8(client.next_chunk().unwrap().unwrap())
                .unwrap()
                .contains("stop")
        );
        drop(client);
        wait_for(&node, name, before_response + in_stream, 0);
        eventually(DEADLINE, "the usage has what the budget was charged", || {
            let report = node
                .admin()
                .get(&format!("/troop/usage?service={name}&by=model"))
                .json();
            let rows = report["data"]
                .as_array()
                .unwrap()
                .iter()
                .filter(|row| row["model"].is_string());
            let figures = ["model_calls", "prompt_tokens", "completion_tokens"];
            let [calls, prompt, completion] =
                figures.map(|figure| rows.clone().filter_map(|row| row[figure].as_u64()).sum::<u64>());
            (calls == 2 && prompt + completion == before_response + in_stream)
                .then_some(())
                .ok_or(report.clone())
        });
    }
}

#[test]
fn calls_at_the_same_time_are_admitted_only_as_far_as_their_reservations_fit() {
    let (node, provider) = (Node::single(&[]), Provider::start(Behaviour::Waits));
    route(&node, "a", &[provider.proxy(), budget("a", 300, json!({}))]);
    let mut open = [(); 3].map(|()| open_call(&node, &provider, "a", true));
    wait_for(&node, "a", 0, 3 * RESERVED_BY_STREAM);
    let refused = node.proxy(&chat("a", json!({"max_tokens": 1}))).expecting(429);
    assert_eq!(
        (refused.header("Retry-After"), refused.header("X-Should-Retry")),
        (Some("5"), Some("true"))
    );
    provider.set(Behaviour::Answers);
    for client in &mut open {
        client.receive("POST").unwrap().expecting(200);
    }
    assert_eq!(served(&node, &chat("a", json!({})), 10), 7);
}

#[test]
fn the_calls_of_transformers_count_too() {
    let (node, provider) = (Node::single(&[]), Provider::start(Behaviour::Answers));
    let transformer = json!({"prompt": "p", "llm": provider.proxy().1});
    route(
        &node,
        "a",
        &[
            provider.proxy(),
            ("ai-response-transformer", transformer.clone()),
            budget("a", 10_000, json!({})),
        ],
    );
    for (streams, calls) in [(false, 2), (true, 4)] {
        node.proxy(&chat("a", json!({ "stream": streams })))
            .expecting(200);
        wait_for(&node, "a", calls * CALL_TOKENS, 0);
    }
    let ends = ("request-termination", json!({"status_code": 200}));
    route(
        &node,
        "b",
        &[
            ("ai-request-transformer", transformer),
            ends,
            budget("b", 60, json!({})),
        ],
    );
    assert_eq!(served(&node, &chat("b", json!({})), 4), 2);
}

#[test]
fn a_budget_that_is_ordered_behind_the_proxy_fails_its_requests() {
    let (node, provider) = (Node::single(&[]), Provider::start(Behaviour::Answers));
    route(&node, "a", &[provider.proxy()]);
    let (name, config) = budget("a", 1_000, json!({}));
    let plugin = json!({"name": name, "config": config, "ordering": {"after": {"access": ["ai-proxy"]}}});
    node.admin().post("/plugins", &plugin).expecting(201);
    node.proxy(&chat("a", json!({}))).expecting(500);
    assert!(provider.requests().is_empty());
}
