//! Each plugin that names a caller, with each that keeps state by caller.

use super::{
    add_plugin, create,
    logins::{Logins, USERS},
    plugins_with,
};
use crate::models::provider::{Behaviour, Provider};
use serde_json::{Value, json};
use std::time::Duration;
use troop_tests::{deadline::wait_for_time_left, http_server::HttpServer, response::Response, wire::Request};

/// One request fills a cache or uses up a limit, but some plugins count it only after its response.
const REPEATS_MAX: usize = 20;

/// Configurations by plugin. `by` is what limits count by. Windows are ten years long.
fn keepers(route: &str, by: &str) -> Value {
    json!({
        "ai-budget": {"budgets": [{"name": route, "limit": 50}], "reserved_completion_tokens": 20},
        "ai-rate-limiting-advanced": {
            "llm_providers": [{"name": "openai", "limit": 30, "window_size": 315_360_000}], "identifier": by,
        },
        "proxy-cache": {"strategy": "memory"},
        "rate-limiting": {"year": 1, "limit_by": by},
        "rate-limiting-advanced": {"limit": [1], "window_size": [315_360_000], "identifier": by},
        "response-ratelimiting": {"limits": {"pages": {"year": 1}}, "limit_by": by},
    })
}

#[test]
fn two_callers_stay_apart_whatever_names_them_and_whatever_keeps_their_state() {
    let service = HttpServer::start(|_| {
        let headers = vec![
            ("Content-Type", "text/plain".to_owned()),
            ("X-Kong-Limit", "pages=1".to_owned()),
        ];
        (200, headers, "a page".to_owned())
    });
    let (logins, provider) = (
        Logins::start(service.address()),
        Provider::start(Behaviour::Answers),
    );
    let (node, configs) = (&logins.node, logins.configs());
    let keeping = plugins_with(node, "keeps_state_by_caller", &keepers("", ""));
    let mut failures = Vec::new();
    for login in plugins_with(node, "names_caller", &configs) {
        node.admin()
            .publish(&login, service.address(), &format!("/{login}"));
        let plugin = json!({"name": login, "config": configs[&login]});
        create(node, &format!("/services/{login}/plugins"), plugin);
        // All its users are one consumer, so they share what is counted by consumer, as budgets always are.
        let has_one_consumer = login == "oidcify";
        let by = if has_one_consumer {
            "credential"
        } else {
            "consumer"
        };
        for keeper in &keeping {
            let route = format!("{login}-{keeper}");
            let path = format!("/{route}");
            create(
                node,
                &format!("/services/{login}/routes"),
                json!({"name": route, "paths": [path]}),
            );
            add_plugin(node, &route, keeper, &keepers(&route, by)[keeper]);
            let request = if keeper.starts_with("ai-") {
                let (proxy, config) = provider.proxy();
                add_plugin(node, &route, proxy, &config);
                Request::new("POST", &path).json(&json!({"messages": [{"role": "user", "content": "Hi"}]}))
            } else {
                Request::get(&path)
            };
            let expected = has_one_consumer && keeper == "ai-budget";
            match is_shared(|user| logins.send(&login, user, request.clone())) {
                Ok(shared) if shared == expected => {}
                Ok(shared) => failures.push(format!("{login} with {keeper}: state is shared: {shared}")),
                Err(reason) => failures.push(format!("{login} with {keeper}: {reason}")),
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Whether the second user meets the state of the first. It is an error if the first does not meet it.
fn is_shared(send: impl Fn(&str) -> Response) -> Result<bool, String> {
    wait_for_time_left(Duration::from_secs(86_400));
    let meets_state = |user: &str| {
        let response = send(user);
        match response.status {
            200 => Ok(response.header("X-Cache-Status") == Some("Hit")),
            429 => Ok(true),
            status => Err(format!("{user} gets {status} {}", response.text())),
        }
    };
    let [first, second] = USERS;
    if meets_state(first)? {
        return Err("the first request meets the state of another route".to_owned());
    }
    for _ in 0..REPEATS_MAX {
        if meets_state(first)? {
            return meets_state(second);
        }
    }
    Err("no state is kept".to_owned())
}
