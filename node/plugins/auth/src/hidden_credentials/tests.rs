//! With the default configuration no credential reaches the service, and plugins that are alternatives still work.

use crate::{basic_auth::BasicAuth, htpasswd_auth::HtpasswdAuth, key_auth::KeyAuth};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_plugin_api::{AccessResult, Action, Exchange, Handler, Phases};
use troop_plugins_testing::{TestExchange, configured, consumer};

/// The Basic credentials `ben:right`.
const BEN: &str = "Basic YmVuOnJpZ2h0";

/// Runs the `access` phases of several plugins.
struct Chain(Vec<Arc<dyn Handler>>);

impl Handler for Chain {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move {
            for handler in &self.0 {
                let action = match handler.access(exchange) {
                    AccessResult::Done(action) => action,
                    AccessResult::Later(action) => action.await,
                }?;
                if !matches!(action, Action::Continue) {
                    return Ok(action);
                }
            }
            Ok(Action::Continue)
        })
    }
}

fn request(target: &'static str, headers: Vec<(&'static str, &'static str)>) -> TestExchange {
    let bob = consumer(1, "bob");
    let key = json!({"key": "secret", "consumer": bob.id.to_string()});
    TestExchange {
        target,
        headers,
        credentials: vec![("keyauth_credentials", key)],
        consumers: vec![bob, consumer(3, "guest")],
        ..TestExchange::default()
    }
}

fn htpasswd(anonymous: Value) -> Arc<dyn Handler> {
    let config = json!({"htpasswd": "ben:{PLAIN}right", "anonymous": anonymous});
    configured(&HtpasswdAuth::default(), config)
}

#[test]
fn a_key_is_removed_from_every_place_in_which_it_was_sent() {
    let places = [
        ("apikey", "secret"),
        ("x-key", "secret"),
        ("authorization", "Bearer secret"),
    ];
    for key_in_body in [false, true] {
        let config =
            json!({"key_names": ["apikey", "x-key"], "key_in_bearer": true, "key_in_body": key_in_body});
        let handler = configured(&KeyAuth, config);
        for target in [
            "/x?a=1",
            "/x?apikey=secret&a=1",
            "/x?x-key=secret&a=1&apikey=secret",
        ] {
            for chosen in 1..8 {
                let sent = places
                    .iter()
                    .enumerate()
                    .filter(|(at, _)| chosen & (1 << at) != 0);
                let sent = Vec::from_iter(sent.map(|(_, header)| *header));
                let mut exchange = request(target, sent.clone());
                exchange.headers.push(("content-type", "application/json"));
                exchange.body = r#"{"apikey":"secret","a":1,"x-key":"secret"}"#;
                let result = exchange.run(&*handler);
                assert_eq!(result.edit("x-consumer-username"), Some(Some("bob")));
                for (name, _) in &sent {
                    assert_eq!(result.edit(name), Some(None), "{name} of {target} {sent:?}");
                }
                assert_eq!(result.query.as_deref().unwrap_or(&target[3..]), "a=1", "{sent:?}");
                assert_eq!(result.body.as_deref(), key_in_body.then_some(r#"{"a":1}"#));
            }
        }
    }
}

#[test]
fn a_key_is_removed_from_a_request_that_passes_without_it() {
    let mut preflight = request("/x?apikey=secret", Vec::new());
    preflight.method = Some("OPTIONS");
    let result = preflight.run(&*configured(&KeyAuth, json!({"run_on_preflight": false})));
    assert_eq!(result.query.as_deref(), Some(""));
    let twice = request("/x?apikey=secret&apikey=secret", Vec::new());
    let result = twice.run(&*configured(&KeyAuth, json!({"anonymous": "guest"})));
    assert_eq!(result.query.as_deref(), Some(""));
}

#[test]
fn a_password_is_removed_if_another_plugin_has_admitted_the_client() {
    let key_auth = configured(&KeyAuth, json!({"anonymous": "guest"}));
    for skipped in [
        configured(&BasicAuth, json!({"anonymous": "guest"})),
        htpasswd(json!("guest")),
    ] {
        let exchange = request("/x", vec![("apikey", "secret"), ("authorization", BEN)]);
        let result = exchange.run(&Chain(vec![Arc::clone(&key_auth), skipped]));
        assert_eq!(result.edit("x-consumer-username"), Some(Some("bob")));
        assert_eq!(result.edit("authorization"), Some(None));
    }
}

#[test]
fn a_password_that_one_plugin_has_hidden_still_admits_the_client_at_the_next() {
    let basic_auth = configured(&BasicAuth, json!({"anonymous": "guest"}));
    let chain = Chain(vec![basic_auth, htpasswd(Value::Null)]);
    let result = request("/x", vec![("authorization", BEN)]).run(&chain);
    assert_eq!(result.refused(), None);
    assert_eq!(result.edit("authorization"), Some(None));
}
