//! `ai-proxy-advanced`: which target gets a request, and when another one does.

use super::{
    budgets::{RESERVED, budget, wait_for},
    chat, consumer,
    provider::{Behaviour, Provider},
    route,
};
use serde_json::{Value, json};
use troop_tests::{
    admin::merged,
    deadline::{DEADLINE, eventually},
    node::Node,
    response::Response,
    wire::Request,
};

const PLUGIN: &str = "ai-proxy-advanced";

/// `openai/first`, and `second` only if that fails.
fn in_order(first: &Provider, second: Value, balancer: Value) -> (&'static str, Value) {
    let targets = json!([first.target("openai", "first", json!({"weight": 200})), second]);
    let balancer = merged(json!({"algorithm": "priority", "retries": 1}), balancer);
    (PLUGIN, json!({"targets": targets, "balancer": balancer}))
}

fn model(response: &Response) -> &str {
    response.header("X-Kong-LLM-Model").unwrap_or_default()
}

#[test]
fn each_failure_leads_to_the_next_target_only_if_the_criteria_say_so() {
    use Behaviour::*;
    let (node, second) = (Node::single(&[]), Provider::start(Answers));
    let cases = [
        (Status(429), json!(["http_429"]), 200),
        (
            Status(429),
            json!(["error", "timeout", "http_500", "non_idempotent"]),
            429,
        ),
        (Status(529), json!(["http_503"]), 200),
        (Status(401), json!(["error"]), 200),
        (ReportsOverload, json!(["error"]), 200),
        (Closes, json!(["error"]), 502),
        (Closes, json!(["error", "non_idempotent"]), 200),
        (ClosesAfterHead, json!(["error", "non_idempotent"]), 200),
        (SendsNonsense, json!(["error", "non_idempotent"]), 502),
        (SendsNonsense, json!(["invalid_header", "non_idempotent"]), 200),
        (Waits, json!(["timeout"]), 504),
        (Waits, json!(["timeout", "non_idempotent"]), 200),
    ];
    for (number, (behaviour, criteria, status)) in cases.into_iter().enumerate() {
        let (first, name) = (Provider::start(behaviour), format!("r{number}"));
        let timeout = match (behaviour, status) {
            // The second target has to respond within it.
            (Waits, 200) => 5_000,
            (Waits, _) => 200,
            _ => 100_000,
        };
        let balancer = json!({"failover_criteria": criteria, "read_timeout": timeout});
        route(
            &node,
            &name,
            &[in_order(
                &first,
                second.target("openai", "second", json!({})),
                balancer,
            )],
        );
        let clients = [false, true].map(|streams| {
            let mut client = node.connect();
            client.send(&chat(&name, json!({ "stream": streams }))).unwrap();
            client
        });
        for mut client in clients {
            let response = client.receive("POST").unwrap();
            let expected = if status == 200 { "openai/second" } else { "" };
            assert_eq!(
                (response.status, model(&response)),
                (status, expected),
                "{behaviour:?} {criteria}"
            );
            assert_eq!(response.text().contains("Hello"), status == 200);
        }
        // A busy provider may read a request after it was given up.
        first.wait_for_requests(2);
        assert_eq!(first.requests().len(), 2);
    }
}

#[test]
fn the_next_provider_gets_its_own_format_and_key_and_what_later_plugins_added() {
    let mut node = Node::single(&[]);
    node.stop();
    node.start_with_env(&[("SECOND_KEY", "from-the-vault")]);
    node.wait_healthy();
    let (first, second) = (
        Provider::start(Behaviour::Status(503)),
        Provider::start(Behaviour::Answers),
    );
    let auth = json!({"auth": {"header_name": "x-api-key", "header_value": "{vault://env/second-key}"}});
    let proxy = in_order(
        &first,
        second.target("anthropic", "second", auth),
        json!({"failover_criteria": ["http_503"]}),
    );
    let id = ("correlation-id", json!({"header_name": "X-Id"}));
    route(&node, "a", &[proxy, id, ("key-auth", json!({}))]);
    consumer(&node, "alice", &[]);
    let request = chat("a", json!({"model": "any"})).header("apikey", "alice");
    let response = node
        .proxy(&request.header("Authorization", "Bearer own"))
        .expecting(200);
    assert_eq!(model(&response), "anthropic/second");
    assert_eq!(response.json()["choices"][0]["message"]["content"], "Hello");
    let (failed, served) = (&first.requests()[0], &second.requests()[0]);
    assert_eq!(failed.header("authorization"), Some("key-of-first"));
    assert_eq!(served.header("x-api-key"), Some("from-the-vault"));
    assert_eq!(
        (served.header("authorization"), served.header("apikey")),
        (None, None)
    );
    assert!(served.header("x-id").is_some() && served.header("x-id") == failed.header("x-id"));
    assert_eq!(
        (&served.json()["model"], &served.json()["max_tokens"]),
        (&json!("second"), &json!(4_096))
    );
}

#[test]
fn attempts_are_limited_and_a_target_that_keeps_failing_is_avoided() {
    let node = Node::single(&[]);
    let (first, second) = (
        Provider::start(Behaviour::Status(500)),
        Provider::start(Behaviour::Status(429)),
    );
    let other = second.target("openai", "second", json!({}));
    let criteria = json!(["error", "http_429", "http_500"]);
    route(
        &node,
        "a",
        &[in_order(
            &first,
            other.clone(),
            json!({"failover_criteria": criteria, "retries": 3}),
        )],
    );
    let last = node.proxy(&chat("a", json!({}))).expecting(429);
    assert_eq!(last.json()["error"]["message"], "status 429");
    assert_eq!((first.requests().len(), second.requests().len()), (2, 2));

    second.set(Behaviour::Answers);
    let breaker = json!({"failover_criteria": criteria, "max_fails": 2, "fail_timeout": 1_000_000});
    route(&node, "b", &[in_order(&first, other.clone(), breaker)]);
    (0..5).for_each(|_| drop(node.proxy(&chat("b", json!({}))).expecting(200)));
    assert_eq!(first.requests().len(), 2 + 2);

    let mut unreachable = in_order(&first, other, json!({}));
    unreachable.1["targets"][0]["model"]["options"]["upstream_url"] = "http://127.0.0.1:1/".into();
    route(&node, "c", &[unreachable]);
    assert_eq!(model(&node.proxy(&chat("c", json!({})))), "openai/second");
}

#[test]
fn a_target_that_asks_for_a_pause_is_called_once() {
    let node = Node::single(&[]);
    let [first, second] = [Behaviour::AsksForPause, Behaviour::Answers].map(Provider::start);
    let balancer = json!({"failover_criteria": ["http_429"]});
    let alone = json!({"targets": [first.proxy().1], "balancer": balancer});
    route(&node, "a", &[(PLUGIN, alone)]);
    let refused = node.proxy(&chat("a", json!({}))).expecting(429);
    assert_eq!(
        (refused.header("Retry-After"), first.requests().len()),
        (Some("300"), 1)
    );
    route(&node, "b", &[in_order(&first, second.proxy().1, balancer)]);
    (0..3).for_each(|_| drop(node.proxy(&chat("b", json!({}))).expecting(200)));
    assert_eq!(first.requests().len(), 2);
}

#[test]
fn a_stream_that_has_begun_stays_with_its_target() {
    let node = Node::single(&[]);
    let (first, second) = (
        Provider::start(Behaviour::WaitsInStream),
        Provider::start(Behaviour::Answers),
    );
    let balancer = json!({"failover_criteria": ["error", "timeout", "non_idempotent"]});
    route(
        &node,
        "a",
        &[in_order(
            &first,
            second.target("openai", "second", json!({})),
            balancer,
        )],
    );
    let mut client = node.connect();
    client.send(&chat("a", json!({"stream": true}))).unwrap();
    assert_eq!(model(&client.receive_head().unwrap()), "openai/first");
    let mut body = Vec::new();
    while !String::from_utf8_lossy(&body).contains("Hello") {
        body.extend(client.next_chunk().unwrap().expect("the text"));
    }
    first.listener.close_connections();
    while let Ok(Some(chunk)) = client.next_chunk() {
        body.extend(chunk);
    }
    let body = String::from_utf8(body).unwrap();
    assert!(!body.contains("[DONE]"), "{body}");
    assert!(second.requests().is_empty());
}

#[test]
fn weights_hashes_and_open_calls_choose_the_target() {
    let (node, provider) = (Node::single(&[]), Provider::start(Behaviour::Answers));
    let target = |name, weight: u32| provider.target("openai", name, json!({ "weight": weight }));
    for algorithm in [
        "round-robin",
        "consistent-hashing",
        "least-connections",
        "lowest-usage",
    ] {
        let config =
            json!({"targets": [target("a", 3), target("b", 1)], "balancer": {"algorithm": algorithm}});
        route(&node, algorithm, &[(PLUGIN, config)]);
    }
    let calls_of_a = |request: &Request| {
        (0..8)
            .filter(|_| model(&node.proxy(request)) == "openai/a")
            .count()
    };
    assert_eq!(calls_of_a(&chat("round-robin", json!({}))), 6);
    assert!((5..=7).contains(&calls_of_a(&chat("lowest-usage", json!({})))));
    for session in ["1", "2", "3"] {
        let request = chat("consistent-hashing", json!({})).header("X-Kong-LLM-Request-ID", session);
        assert!([0, 8].contains(&calls_of_a(&request)));
    }
    provider.set(Behaviour::WaitsInStream);
    let mut open = node.connect();
    open.send(&chat("least-connections", json!({"stream": true})))
        .unwrap();
    assert_eq!(model(&open.receive_head().unwrap()), "openai/a");
    assert_eq!(calls_of_a(&chat("least-connections", json!({}))), 0);
}

#[test]
fn clients_choose_by_alias_as_far_as_the_rules_allow() {
    let (node, provider) = (Node::single(&[]), Provider::start(Behaviour::Answers));
    let target = |name, alias: &str| {
        let mut target = provider.target("openai", name, json!({}));
        target["model"]["model_alias"] = alias.into();
        target
    };
    let deny = json!([{"match": [{"type": "consumer_group", "values": ["free"]}, {"type": "model", "values": ["large"]}]}]);
    let allow = json!([{"match": [{"type": "consumer", "values": ["alice", "bob"]}, {"type": "ip", "values": ["127.0.0.0/8"]}]}]);
    let targets = json!([target("small", "fast"), target("large", "smart")]);
    let config = json!({"targets": targets, "acls": {"allow": allow, "deny": deny}});
    // `ai-proxy` leaves alone what the other has prepared.
    route(
        &node,
        "a",
        &[(PLUGIN, config), provider.proxy(), ("key-auth", json!({}))],
    );
    for (name, groups) in [("alice", &[][..]), ("bob", &["free"]), ("eve", &[])] {
        consumer(&node, name, groups);
    }
    for (key, alias, status, expected) in [
        ("alice", "smart", 200, "openai/large"),
        ("bob", "fast", 200, "openai/small"),
        ("bob", "smart", 403, ""),
        ("eve", "fast", 403, ""),
        ("alice", "large", 400, ""),
    ] {
        let response = node.proxy(&chat("a", json!({ "model": alias })).header("apikey", key));
        assert_eq!(
            (response.status, model(&response)),
            (status, expected),
            "{key} {alias}"
        );
    }
    assert_eq!(provider.requests()[0].json()["model"], "large");
}

#[test]
fn embeddings_fail_over_untranslated_and_semantic_balancing_is_refused_by_name() {
    let node = Node::single(&[]);
    let (first, second) = (
        Provider::start(Behaviour::Status(429)),
        Provider::start(Behaviour::Answers),
    );
    let other = second.target("openai", "second", json!({"route_type": "llm/v1/embeddings"}));
    let (_, mut config) = in_order(&first, other, json!({"failover_criteria": ["http_429"]}));
    config["targets"][0]["route_type"] = "llm/v1/embeddings".into();
    route(&node, "a", &[(PLUGIN, config.clone())]);
    let body = json!({"model": "any", "input": "Hi"});
    node.proxy(&Request::new("POST", "/a").json(&body)).expecting(200);
    let served = &second.requests()[0];
    assert_eq!(
        (served.path(), served.json()),
        ("/v1/embeddings", json!({"model": "second", "input": "Hi"}))
    );

    config["balancer"]["algorithm"] = "semantic".into();
    let refused = node
        .admin()
        .post("/plugins", &json!({"name": PLUGIN, "config": config}));
    assert!(
        refused
            .expecting(400)
            .text()
            .contains("'semantic' is not supported")
    );
}

#[test]
fn a_route_for_files_reaches_only_the_paths_below_files() {
    let (node, provider) = (Node::single(&[]), Provider::start(Behaviour::Status(404)));
    let target = provider.target("openai", "m", json!({"route_type": "llm/v1/files"}));
    route(&node, "a", &[(PLUGIN, json!({ "targets": [target] }))]);
    for (path, status) in [
        ("/a", 404),
        ("/a/v1/files/file-1/content", 404),
        ("/a/v1/files/../models", 400),
    ] {
        node.fetch(path).expecting(status);
    }
    let paths: Vec<_> = provider
        .requests()
        .iter()
        .map(|request| request.path().to_owned())
        .collect();
    assert_eq!(paths, ["/v1/files", "/v1/files/file-1/content"]);
}

#[test]
fn an_id_that_the_node_has_not_seen_is_searched_among_the_targets() {
    let node = Node::single(&[]);
    let [first, second] = [Behaviour::Status(400), Behaviour::Answers].map(Provider::start);
    let other = second.target("openai", "second", json!({"route_type": "llm/v1/responses"}));
    let mut proxy = in_order(&first, other, json!({"retries": 0}));
    proxy.1["targets"][0]["route_type"] = "llm/v1/responses".into();
    route(&node, "a", &[proxy]);
    for (id, status) in [(None, 400), (Some("resp_1"), 200)] {
        let body = json!({"input": "Hi", "previous_response_id": id});
        node.proxy(&Request::new("POST", "/a/v1/responses").json(&body))
            .expecting(status);
    }
}

#[test]
fn a_target_without_its_secret_fails_only_the_requests_that_need_it() {
    let (node, provider) = (Node::single(&[]), Provider::start(Behaviour::Answers));
    let auth = json!({"header_name": "authorization", "header_value": "{vault://env/missing-key}"});
    let broken = provider.target("openai", "broken", json!({ "auth": auth }));
    let mut targets = json!([broken, broken, provider.proxy().1]);
    targets[0]["model"]["model_alias"] = "private".into();
    route(&node, "a", &[(PLUGIN, json!({ "targets": targets }))]);
    for _ in 0..2 {
        assert_eq!(model(&node.proxy(&chat("a", json!({})))), "openai/m");
    }
    node.proxy(&chat("a", json!({"model": "private"}))).expecting(500);
}

#[test]
fn a_target_whose_failures_a_spare_hides_is_reported_until_it_serves_again() {
    let (node, first, second) = (
        Node::single(&[]),
        Provider::start(Behaviour::Status(503)),
        Provider::start(Behaviour::Answers),
    );
    let spare = second.target("openai", "second", json!({}));
    route(
        &node,
        "a",
        &[in_order(
            &first,
            spare,
            json!({"failover_criteria": ["http_503"]}),
        )],
    );
    let call = || node.proxy(&chat("a", json!({}))).expecting(200);
    assert!((0..3).all(|_| model(&call()) == "openai/second"));
    let warns = |is_wanted: bool| {
        eventually(DEADLINE, "the verdict follows the target", || {
            let verdict = node.admin().status()?["verdict"].to_string();
            (verdict.contains("target 1 (first) of ai-proxy-advanced") == is_wanted)
                .then_some(())
                .ok_or(verdict)
        })
    };
    warns(true);
    first.set(Behaviour::Answers);
    assert_eq!(model(&call()), "openai/first");
    warns(false);
}

#[test]
fn a_call_that_times_out_is_charged_like_one_whose_client_left() {
    let (node, silent) = (Node::single(&[]), Provider::start(Behaviour::Waits));
    let balancer = json!({"read_timeout": 300, "retries": 0});
    let advanced = (
        PLUGIN,
        json!({"targets": [silent.target("openai", "m", json!({}))], "balancer": balancer}),
    );
    for (name, proxy) in [("plain", silent.proxy()), ("advanced", advanced)] {
        route(&node, name, &[proxy, budget(name, 1_000, json!({}))]);
        let timeout = json!({"read_timeout": 300, "retries": 0});
        node.admin()
            .patch(&format!("/services/{name}"), &timeout)
            .expecting(200);
        node.proxy(&chat(name, json!({"max_tokens": 100}))).expecting(504);
        wait_for(&node, name, RESERVED, 0);
    }
}

#[test]
fn the_usage_has_the_body_of_a_request_that_has_failed_over() {
    let (node, first) = (Node::single(&[]), Provider::start(Behaviour::Status(429)));
    let second = Provider::start(Behaviour::Answers);
    let criteria = json!({"failover_criteria": ["http_429"]});
    route(
        &node,
        "chat",
        &[in_order(
            &first,
            second.target("openai", "second", json!({})),
            criteria,
        )],
    );
    let body = r#"{"messages":[{"role":"user","content":"Hi"}]}"#;
    let request = Request::new("POST", "/chat").header("Content-Type", "application/json");
    node.proxy(&request.body(body)).expecting(200);
    eventually(DEADLINE, "the usage has the body", || {
        let report = node.admin().get("/troop/usage").json();
        (report["data"][0]["bytes_received"] == body.len())
            .then_some(())
            .ok_or(report)
    });
}
