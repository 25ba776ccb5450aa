//! Tests of `openid-connect` for clients that send tokens or other credentials. They use a mock provider over real
//! sockets.

mod audiences;
mod browsers;
mod clients;
mod hidden_cookies;
mod possession;
mod providers;
mod reasons;
mod sessions;

use crate::test_caller::{ShowsCaller, caller};
use crate::{openid::test_provider::TestProvider, openid_connect::OpenIdConnect};
use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_plugin_api::Handler;
use troop_plugins_testing::{TestExchange, TestResult, TestTasks, configured_with, consumer};
use troop_stdx::clock::now_s;

pub(super) fn leak(text: String) -> &'static str {
    Box::leak(text.into_boxed_str())
}

pub(super) fn plugin(provider: &TestProvider, changes: Value) -> Arc<dyn Handler> {
    node(
        provider,
        changes,
        &OpenIdConnect::default(),
        &TestTasks::default(),
    )
}

/// Configures a plugin instance on the node that `plugin` represents. Nodes that share `tasks` form a cluster.
pub(super) fn node(
    provider: &TestProvider,
    changes: Value,
    plugin: &OpenIdConnect,
    tasks: &TestTasks,
) -> Arc<dyn Handler> {
    let mut config = json!({
        "issuer": provider.issuer, "client_id": ["shop"], "auth_methods": ["bearer"], "session_secret": "s",
    });
    let config_members = config.as_object_mut().expect("an object");
    config_members.extend(changes.as_object().cloned().expect("an object"));
    configured_with(plugin, config, tasks)
}

pub(super) fn with_token(token: String) -> TestExchange {
    TestExchange {
        target: "/x",
        headers: vec![("authorization", leak(format!("Bearer {token}")))],
        consumers: vec![consumer(1, "ann")],
        ..TestExchange::default()
    }
}

#[track_caller]
pub(super) fn check(result: &TestResult, status: Option<u16>) {
    let refused = result.refused();
    assert_eq!(refused.as_ref().map(|(status, _)| *status), status, "{refused:?}");
}

#[tokio::test]
async fn a_token_of_the_provider_lets_a_client_in() {
    let provider = TestProvider::start().await;
    let handler = plugin(
        &provider,
        json!({"upstream_headers_claims": ["sub"], "upstream_headers_names": ["x-user"]}),
    );
    let request = with_token(provider.token(json!({})));
    for _ in 0..3 {
        let result = request.run_waiting(&*handler).await;
        check(&result, None);
        assert_eq!(result.edit("x-user"), Some(Some("ann")));
        assert_eq!(result.edit("x-credential-identifier"), Some(Some("ann")));
        assert_eq!(result.edit("x-consumer-id"), Some(None));
    }
    // A cached token is checked synchronously.
    check(&request.run(&*handler), None);
    assert_eq!(provider.calls("/jwks").len(), 1);
    check(
        &with_token("x".to_owned()).run_waiting(&*handler).await,
        Some(401),
    );
    let none = TestExchange {
        headers: vec![],
        ..with_token(String::new())
    };
    let reply = none
        .run_waiting(&*handler)
        .await
        .action
        .expect("no failure")
        .expect("a reply");
    assert_eq!(reply.headers[0].1, "Bearer realm=\"127.0.0.1\"");
}

#[tokio::test]
async fn a_token_with_a_wrong_claim_is_refused() {
    let provider = TestProvider::start().await;
    let handler = plugin(&provider, json!({}));
    let now_s = now_s();
    for changes in [
        json!({"iss": "http://evil.test"}),
        json!({"iss": format!("{}/", provider.issuer)}),
        json!({"iss": null}),
        json!({"exp": now_s}),
        json!({"exp": null}),
        json!({"exp": "9999999999"}),
        json!({"nbf": now_s + 60}),
        json!({"iat": now_s + 60}),
        // An ID token identifies a user to one client. It does not grant access to a service.
        json!({"c_hash": "x"}),
        json!({"typ": "ID"}),
    ] {
        let result = with_token(provider.token(changes.clone()))
            .run_waiting(&*handler)
            .await;
        assert_eq!(result.refused().map(|(status, _)| status), Some(401), "{changes}");
    }
    let late = plugin(&provider, json!({"leeway": 90}));
    let token = provider.token(json!({"exp": now_s - 30, "iat": now_s + 60}));
    check(&with_token(token).run_waiting(&*late).await, None);
}

#[tokio::test]
async fn the_token_does_not_choose_its_algorithm() {
    let provider = TestProvider::start().await;
    let clients = json!({"client_id": ["shop"], "client_secret": ["secret"]});
    let handler = plugin(&provider, clients.clone());
    let valid = provider.token(json!({}));
    let parts: Vec<&str> = valid.split('.').collect();
    let with_header = |header: Value| URL_SAFE_NO_PAD.encode(header.to_string());
    let unsigned = format!("{}.{}.", with_header(json!({"alg": "none"})), parts[1]);
    let by_secret = |secret: &[u8]| {
        let signed = format!("{}.{}", with_header(json!({"alg": "HS256"})), parts[1]);
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), signed.as_bytes());
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    };
    // These tokens have an algorithm that does not match the key, a critical header extension, or the wrong `typ`.
    let other = provider.signed(json!({"alg": "RS256"}), json!({}));
    let extended = provider.signed(json!({"crit": ["x"], "x": 1}), json!({}));
    let logout = provider.signed(json!({"typ": "logout+jwt"}), json!({}));
    let changed = format!(
        "{}.{}.{}",
        parts[0],
        provider
            .token(json!({"sub": "eve"}))
            .split('.')
            .nth(1)
            .expect("claims"),
        parts[2]
    );
    for token in [
        unsigned,
        by_secret(b"secret"),
        by_secret(b""),
        other,
        extended,
        logout,
        changed,
    ] {
        check(&with_token(token).run_waiting(&*handler).await, Some(401));
    }
    let mut allowed = clients;
    allowed["enable_hs_signatures"] = true.into();
    let handler = plugin(&provider, allowed);
    check(
        &with_token(by_secret(b"secret")).run_waiting(&*handler).await,
        None,
    );
    check(
        &with_token(by_secret(b"other")).run_waiting(&*handler).await,
        Some(401),
    );
}

#[tokio::test]
async fn a_cached_token_is_refused_once_its_key_is_known_to_be_withdrawn() {
    let provider = TestProvider::start().await;
    let handler = plugin(&provider, json!({"rediscovery_lifetime": 0}));
    let old = provider.token(json!({}));
    check(&with_token(old.clone()).run_waiting(&*handler).await, None);
    provider.rotate("second", true);
    provider.withdraw_old_keys();
    let new = provider.token(json!({}));
    check(&with_token(new).run_waiting(&*handler).await, None);
    check(&with_token(old).run_waiting(&*handler).await, Some(401));
}

#[tokio::test]
async fn a_provider_that_withdraws_its_last_key_is_named_until_it_has_a_new_one() {
    let provider = TestProvider::start().await;
    let handler = plugin(&provider, json!({"rediscovery_lifetime": 0}));
    let is_named = || {
        let line = format!("the key set {}/jwks has no usable key", provider.issuer);
        troop_telemetry::background::current()
            .iter()
            .any(|found| found.starts_with(&line))
    };
    let old = provider.token(json!({}));
    check(&with_token(old.clone()).run_waiting(&*handler).await, None);
    provider.rotate("unpublished", false);
    provider.withdraw_old_keys();
    check(
        &with_token(provider.token(json!({}))).run_waiting(&*handler).await,
        Some(401),
    );
    check(&with_token(old).run_waiting(&*handler).await, Some(401));
    assert!(is_named());
    provider.rotate("third", true);
    check(
        &with_token(provider.token(json!({}))).run_waiting(&*handler).await,
        None,
    );
    assert!(!is_named());
}

#[tokio::test]
async fn a_new_key_is_found_and_unknown_ones_are_looked_for_once() {
    let provider = TestProvider::start().await;
    let handler = plugin(&provider, json!({"rediscovery_lifetime": 0}));
    check(
        &with_token(provider.token(json!({}))).run_waiting(&*handler).await,
        None,
    );
    let old = provider.token(json!({"sub": "old"}));
    provider.rotate("second", true);
    check(
        &with_token(provider.token(json!({}))).run_waiting(&*handler).await,
        None,
    );
    check(&with_token(old).run_waiting(&*handler).await, None);

    let handler = plugin(&provider, json!({"rediscovery_lifetime": 30}));
    check(
        &with_token(provider.token(json!({"sub": "b"})))
            .run_waiting(&*handler)
            .await,
        None,
    );
    let before = provider.calls("/jwks").len();
    for at in 0..5 {
        provider.rotate(&format!("unknown-{at}"), false);
        check(
            &with_token(provider.token(json!({}))).run_waiting(&*handler).await,
            Some(401),
        );
    }
    assert_eq!(provider.calls("/jwks").len(), before);
}

#[tokio::test]
async fn instances_share_what_is_read_of_a_provider() {
    let provider = TestProvider::start().await;
    let (plugin, tasks) = (OpenIdConnect::default(), TestTasks::default());
    let instance = |changes| node(&provider, changes, &plugin, &tasks);
    let instances = [
        instance(json!({"rediscovery_lifetime": 30})),
        instance(json!({"rediscovery_lifetime": 30, "audience_required": ["api"]})),
        instance(json!({"rediscovery_lifetime": 20, "cache_ttl": 10})),
    ];
    for handler in &instances {
        check(
            &with_token(provider.token(json!({})))
                .run_waiting(&**handler)
                .await,
            None,
        );
    }
    provider.rotate("unknown", false);
    for handler in &instances {
        let token = provider.token(json!({}));
        check(&with_token(token).run_waiting(&**handler).await, Some(401));
    }
    assert_eq!(provider.calls("/jwks").len(), 1);
    // An instance that does not verify the provider's certificate must not share its keys with instances that do.
    let _first = instance(json!({"ssl_verify": false}));
    let token = provider.token(json!({"sub": "b"}));
    let other = instance(json!({"ssl_verify": false}));
    check(&with_token(token).run_waiting(&*other).await, Some(401));
    assert_eq!(provider.calls("/jwks").len(), 2);
}

#[tokio::test]
async fn keys_stay_usable_while_the_provider_is_down() {
    let provider = TestProvider::start().await;
    let handler = plugin(&provider, json!({"cache_ttl": 0, "rediscovery_lifetime": 0}));
    check(
        &with_token(provider.token(json!({}))).run_waiting(&*handler).await,
        None,
    );
    provider.go_down();
    for name in ["a", "b", "c"] {
        check(
            &with_token(provider.token(json!({"sub": name})))
                .run_waiting(&*handler)
                .await,
            None,
        );
    }
}

#[tokio::test]
async fn without_the_provider_nobody_is_let_in_and_later_it_is_found() {
    let provider = TestProvider::start().await;
    provider.change_document(json!({"issuer": "http://evil.test"}));
    let handler = plugin(&provider, json!({"anonymous": "ann", "rediscovery_lifetime": 0}));
    let request = with_token(provider.token(json!({})));
    check(&request.run_waiting(&*handler).await, Some(500));
    provider.change_document(json!({}));
    check(&request.run_waiting(&*handler).await, None);
}

#[tokio::test]
async fn scopes_audiences_and_consumers_are_required_as_configured() {
    let provider = TestProvider::start().await;
    let run = async |config: Value, changes: Value| {
        let handler = plugin(&provider, config);
        with_token(provider.token(changes)).run_waiting(&*handler).await
    };
    check(
        &run(json!({"scopes_required": ["write", "read"]}), json!({})).await,
        None,
    );
    let result = run(json!({"scopes_required": ["write"]}), json!({})).await;
    check(&result, Some(403));
    let reply = result.action.expect("no failure").expect("a reply");
    assert_eq!(
        reply.headers[0].1,
        "Bearer realm=\"127.0.0.1\", error=\"insufficient_scope\""
    );
    check(
        &run(json!({"audience_required": ["other"]}), json!({})).await,
        Some(403),
    );
    check(
        &run(json!({"claims_forbidden": ["scope"]}), json!({})).await,
        Some(403),
    );
    let result = run(json!({"consumer_claim": ["sub"]}), json!({})).await;
    check(&result, None);
    assert_eq!(result.edit("x-consumer-username"), Some(Some("ann")));
    check(
        &run(json!({"consumer_claim": ["sub"]}), json!({"sub": "eve"})).await,
        Some(403),
    );
    let optional = json!({"consumer_claim": ["sub"], "consumer_optional": true});
    check(&run(optional, json!({"sub": "eve"})).await, None);
}

#[tokio::test]
async fn identity_headers_of_the_client_never_reach_the_service() {
    let provider = TestProvider::start().await;
    let config = json!({
        "upstream_headers_claims": ["email"], "upstream_headers_names": ["x-email"], "upstream_id_token_header": "x-id",
    });
    let handler = plugin(&provider, config);
    let mut request = with_token(provider.token(json!({})));
    request.headers.extend([
        ("x-email", "root@a.test"),
        ("x-id", "forged"),
        ("x-consumer-username", "root"),
    ]);
    for _ in 0..2 {
        let result = request.run_waiting(&*handler).await;
        for name in ["x-email", "x-id", "x-consumer-username"] {
            assert_eq!(result.edit(name), Some(None), "{name}");
        }
    }
}

#[tokio::test]
async fn tokens_in_headers_are_not_logged() {
    let provider = TestProvider::start().await;
    let config = json!({
        "upstream_access_token_header": "x-token", "downstream_access_token_header": "x-back",
        "upstream_headers_claims": ["sub"], "upstream_headers_names": ["x-user"],
    });
    let request = with_token(provider.token(json!({})));
    let result = request.run_waiting(&*plugin(&provider, config)).await;
    check(&result, None);
    assert!(result.edit("x-token").flatten().is_some());
    assert_eq!(result.hidden, ["x-token", "x-back"]);
}

#[tokio::test]
async fn tokens_are_taken_from_queries_and_bodies_only_if_configured() {
    let provider = TestProvider::start().await;
    let token = provider.token(json!({}));
    let query = TestExchange {
        target: leak(format!("/x?access_token={token}&a=1")),
        ..TestExchange::default()
    };
    let body = leak(format!("access_token={token}"));
    let length = leak(body.len().to_string());
    let form = TestExchange {
        target: "/x",
        method: Some("POST"),
        headers: vec![
            ("content-type", "application/x-www-form-urlencoded"),
            ("content-length", length),
        ],
        body,
        ..TestExchange::default()
    };
    let usual = plugin(&provider, json!({}));
    check(&query.run_waiting(&*usual).await, Some(401));
    check(&form.run_waiting(&*usual).await, Some(401));
    let places = json!({"bearer_token_param_type": ["query", "body"], "hide_credentials": true});
    let open = plugin(&provider, places);
    let result = query.run_waiting(&*open).await;
    check(&result, None);
    assert_eq!(result.query.as_deref(), Some("a=1"));
    let result = form.run_waiting(&*open).await;
    check(&result, None);
    assert_eq!(result.body.as_deref(), Some(""));
}

#[tokio::test]
async fn the_service_does_not_get_the_token_in_a_cookie() {
    let provider = TestProvider::start().await;
    let handler = plugin(
        &provider,
        json!({"bearer_token_param_type": ["cookie"], "bearer_token_cookie_name": "t", "hide_credentials": true}),
    );
    let request = TestExchange {
        target: "/x",
        headers: vec![("cookie", leak(format!("t={}; a=1", provider.token(json!({})))))],
        ..TestExchange::default()
    };
    let result = request.run_waiting(&*handler).await;
    check(&result, None);
    assert_eq!(result.edit("cookie"), Some(Some("a=1")));
}

#[tokio::test]
async fn the_provider_is_asked_once_for_an_opaque_token() {
    let provider = TestProvider::start().await;
    let config =
        json!({"auth_methods": ["introspection"], "client_id": ["shop"], "client_secret": ["secret"]});
    let handler = plugin(&provider, config);
    let good = with_token("opaque".to_owned());
    let all = futures_util::future::join3(
        good.run_waiting(&*handler),
        good.run_waiting(&*handler),
        good.run_waiting(&*handler),
    );
    let (a, b, c) = all.await;
    [a, b, c].iter().for_each(|result| check(result, None));
    check(&good.run_waiting(&*handler).await, None);
    assert_eq!(provider.calls("/introspect").len(), 1);
    for _ in 0..2 {
        check(
            &with_token("other".to_owned()).run_waiting(&*handler).await,
            Some(401),
        );
    }
    assert_eq!(provider.calls("/introspect").len(), 2);
    provider.go_down();
    check(
        &with_token("third".to_owned()).run_waiting(&*handler).await,
        Some(500),
    );
}

fn with_pair(pair: &str) -> TestExchange {
    let header = format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(pair));
    TestExchange {
        target: "/x",
        headers: vec![("authorization", leak(header))],
        ..TestExchange::default()
    }
}

#[tokio::test]
async fn passwords_and_client_secrets_are_checked_by_the_provider() {
    let provider = TestProvider::start().await;
    let config =
        |method: &str| json!({"auth_methods": [method], "client_id": ["shop"], "client_secret": ["secret"]});
    let users = plugin(&provider, config("password"));
    for _ in 0..2 {
        let result = with_pair("ann:right").run_waiting(&*users).await;
        check(&result, None);
        let token = result.edit("authorization").flatten().expect("a token");
        assert!(token.starts_with("Bearer ey"), "{token}");
    }
    check(&with_pair("ann:wrong").run_waiting(&*users).await, Some(401));
    assert_eq!(provider.calls("/token").len(), 2);
    let machines = plugin(&provider, config("client_credentials"));
    check(&with_pair("machine:secret").run_waiting(&*machines).await, None);
    check(
        &with_pair("machine:wrong").run_waiting(&*machines).await,
        Some(401),
    );
}

#[tokio::test]
async fn malformed_credentials_are_refused_without_a_500() {
    let provider = TestProvider::start().await;
    let config = json!({
        "auth_methods": ["bearer", "session", "authorization_code"], "client_id": ["shop"], "client_secret": ["secret"],
        "bearer_token_param_type": ["header", "query", "body", "cookie"], "bearer_token_cookie_name": "t",
    });
    let handler = plugin(&provider, config);
    let long = leak(format!("Bearer {}", "e30.".repeat(30_000)));
    for value in [
        "",
        "Bearer",
        "Bearer .",
        "Bearer ..",
        "Bearer e30.e30.e30",
        "Bearer \u{fc}",
        "session=9;t=",
        long,
    ] {
        for name in ["authorization", "cookie", "access-token", "content-type"] {
            let request = TestExchange {
                target: "/x?state=%&code=&access_token=%ff",
                method: Some("POST"),
                headers: vec![(name, value), ("content-length", "9")],
                body: "{\"a\":",
                ..TestExchange::default()
            };
            check(&request.run_waiting(&*handler).await, Some(401));
        }
    }
}

#[tokio::test]
async fn the_caller_has_the_user_and_the_groups_of_a_token_without_the_credential_claim() {
    let provider = TestProvider::start().await;
    let config = json!({"credential_claim": ["email"], "authenticated_groups_claim": ["groups"]});
    let handler = ShowsCaller(plugin(&provider, config));
    let request = with_token(provider.token(json!({"groups": ["staff"]})));
    let shown = caller(&request.run_waiting(&handler).await);
    assert!(
        shown.contains("openid-connect=ann;") && shown.ends_with("group=staff;"),
        "{shown}"
    );
}

#[tokio::test]
async fn a_token_puts_its_client_into_the_consumer_groups_that_it_names() {
    let provider = TestProvider::start().await;
    let gold = uuid::Uuid::from_bytes(*b"the id for gold.");
    let of = |tiers: Value| TestExchange {
        records: vec![("consumer_groups", gold, json!({"name": "gold"}))],
        ..with_token(provider.token(json!({"tier": tiers})))
    };
    let handler = ShowsCaller(plugin(&provider, json!({"consumer_groups_claim": ["tier"]})));
    let shown = caller(&of(json!(["lead", "gold"])).run_waiting(&handler).await);
    assert!(shown.ends_with("consumer group=the id for gold.;"), "{shown}");
    let optional = json!({"consumer_groups_claim": ["tier"], "consumer_groups_optional": true});
    let optional = plugin(&provider, optional);
    for request in [of(json!("lead")), of(Value::Null)] {
        check(&request.run_waiting(&handler).await, Some(403));
        check(&request.run_waiting(&*optional).await, None);
    }
}

#[tokio::test]
async fn a_token_that_names_too_many_consumer_groups_is_refused() {
    let provider = TestProvider::start().await;
    let config = json!({"consumer_groups_claim": ["tier"], "consumer_groups_optional": true});
    let handler = plugin(&provider, config);
    for (count, refused) in [(256, None), (257, Some(403))] {
        let names: Vec<String> = (0..count).map(|number| format!("g{number}")).collect();
        let request = with_token(provider.token(json!({"tier": names})));
        check(&request.run_waiting(&*handler).await, refused);
    }
}

#[tokio::test]
async fn by_default_the_service_gets_the_access_token_and_no_password() {
    let provider = TestProvider::start().await;
    let config = json!({
        "auth_methods": ["bearer", "password"], "client_secret": ["secret"], "upstream_access_token_header": "x-token",
    });
    let handler = plugin(&provider, config);
    let request = TestExchange {
        target: "/x?username=of-the-service",
        ..with_pair("ann:right")
    };
    let result = request.run_waiting(&*handler).await;
    check(&result, None);
    assert_eq!(
        (result.edit("authorization"), result.query.as_deref()),
        (Some(None), None)
    );
    let result = with_token(provider.token(json!({}))).run_waiting(&*handler).await;
    check(&result, None);
    assert_eq!(result.edit("authorization"), None);
}
