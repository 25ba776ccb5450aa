//! Plugin chains: order, scope, authentication, filters and log.

use crate::{
    harness::{TestGateway, options},
    origin::Origin,
    raw_client::{RawClient, fetch, get},
};
use bytes::Bytes;
use http::HeaderName;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use troop_gateway::GatewayOptions;
use troop_plugin_api::{
    AccessResult, Action, Chunk, Exchange, Handler, Identity, LogRecord, Misconfigured, Phases, Plugin,
    PluginError, Reply, Response, Setup, Shared,
};
use troop_schema::{Field, PluginSchema, Record};
use uuid::Uuid;

/// What the `log` phase received: status, response bytes, consumer.
type Records = Arc<Mutex<Vec<(u16, u64, Option<Uuid>)>>>;

/// A plugin whose actions follow its configuration.
struct TestPlugin {
    name: &'static str,
    priority: i32,
    records: Records,
}

struct TestHandler {
    config: Record,
    records: Records,
}

impl Plugin for TestPlugin {
    fn name(&self) -> &'static str {
        self.name
    }

    fn priority(&self) -> i32 {
        self.priority
    }

    fn schema(&self) -> PluginSchema {
        let text = |name| (name, Field::string());
        PluginSchema::new(
            self.name,
            [
                "mark",
                "response",
                "fail",
                "authenticate",
                "echo",
                "body",
                "log",
                "read",
            ]
            .map(text)
            .to_vec(),
        )
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(TestHandler {
            config: setup.config.clone(),
            records: Arc::clone(&self.records),
        }))
    }
}

impl TestHandler {
    fn string(&self, name: &str) -> Option<&str> {
        self.config.get(name).and_then(Value::as_str)
    }
}

impl Handler for TestHandler {
    fn phases(&self) -> Phases {
        let on = |name, phase| {
            if self.string(name).is_some() {
                phase
            } else {
                Phases::NONE
            }
        };
        Phases::ACCESS
            | on("echo", Phases::HEADER_FILTER)
            | on("body", Phases::BODY_FILTER)
            | on("log", Phases::LOG)
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move {
            if let Some(mark) = self.string("mark") {
                let value = troop_stdx::header_value(mark).expect("a value");
                exchange
                    .request
                    .set_header(HeaderName::from_static("x-mark"), &value);
                exchange
                    .response_headers
                    .set(HeaderName::from_static("x-echo"), value);
            }
            if self.string("read").is_some() {
                let read = exchange.request.body().read().await;
                if self.string("read") == Some("if small") && read.is_err() {
                    return Ok(Action::Continue);
                }
                let body = read.map_err(|e| PluginError::caused_by("no body", e))?;
                if self.string("read") != Some("only") {
                    exchange
                        .request
                        .body()
                        .replace(Bytes::from([b"<", &body[..], b">"].concat()));
                }
            }
            if self.string("authenticate").is_some() {
                let key = exchange.request.header("key").unwrap_or_default();
                let key = String::from_utf8_lossy(&key).into_owned();
                let lookup = exchange.lookup();
                let failed = |e| PluginError::caused_by("no look-up", e);
                let found = lookup
                    .credential("keyauth_credentials", "key", &key)
                    .await
                    .map_err(failed)?;
                let Some(credential) = found else {
                    return Ok(Reply::error(401, "Unauthorized").into());
                };
                if let Some(consumer) = lookup.consumer(credential.consumer).await.map_err(failed)? {
                    let credential = Some(credential);
                    exchange.authenticate(Identity { consumer, credential });
                }
            }
            if self.string("fail").is_some() {
                return Err(PluginError::new("by intent"));
            }
            match self.string("response") {
                Some(text) => Ok(Reply::json(200, &json!({"message": text})).into()),
                None => Ok(Action::Continue),
            }
        })
    }

    fn header_filter(&self, _: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        let echo = self.string("echo").unwrap_or_default();
        response.set_header(
            HeaderName::from_static("x-echo"),
            troop_stdx::header_value(echo).expect("a value"),
        );
        Ok(())
    }

    fn body_filter(&self, shared: &mut Shared, chunk: &mut Chunk) -> Result<(), PluginError> {
        let mut data = chunk.data.to_vec();
        if chunk.last {
            data.extend_from_slice(self.string("body").unwrap_or_default().as_bytes());
            let sums = shared
                .trailers
                .iter()
                .flat_map(|trailers| trailers.get_all("x-sum"));
            sums.for_each(|sum| data.extend_from_slice(sum.as_bytes()));
        }
        chunk.data = data.into();
        Ok(())
    }

    fn log(&self, record: &LogRecord<'_>) {
        let consumer = record.identity.map(|i| i.consumer.id);
        self.records
            .lock()
            .expect("a lock")
            .push((record.status, record.response_body_bytes, consumer));
    }
}

pub fn test_plugin() -> Arc<dyn Plugin> {
    Arc::new(TestPlugin {
        name: "early",
        priority: 10,
        records: Records::default(),
    })
}

struct PluginTest {
    harness: TestGateway,
    route: Uuid,
    records: Records,
}

async fn start() -> PluginTest {
    start_with(options()).await
}

async fn start_with(options: GatewayOptions) -> PluginTest {
    let records = Records::default();
    let plugin = |name, priority| -> Arc<dyn Plugin> {
        Arc::new(TestPlugin {
            name,
            priority,
            records: Arc::clone(&records),
        })
    };
    let harness = TestGateway::build(options, vec![plugin("late", 1), plugin("early", 10)]).await;
    let origin = Origin::start("a");
    let service = harness.service(&origin, json!({})).await;
    let route = harness.route("/x", Some(service), json!({})).await;
    PluginTest {
        harness,
        route,
        records,
    }
}

impl PluginTest {
    async fn plugin(&self, name: &str, config: Value, scope: Value) -> Uuid {
        let mut body = json!({"name": name, "config": config});
        body.as_object_mut()
            .expect("an object")
            .extend(scope.as_object().cloned().expect("an object"));
        self.harness.insert("plugins", body).await
    }

    async fn consumer(&self, name: &str, key: &str) -> Uuid {
        let consumer = self.harness.insert("consumers", json!({"username": name})).await;
        let credential = json!({"consumer": {"id": consumer}, "key": key});
        self.harness.insert("keyauth_credentials", credential).await;
        consumer
    }

    /// The message of the plugin's response, or the `x-mark` header that the origin received.
    async fn send(&self, lines: &str) -> String {
        let response = get(self.harness.address(), "/x", lines).await;
        let message = serde_json::from_slice::<Value>(&response.body).ok();
        let message = message.and_then(|v| v["message"].as_str().map(str::to_owned));
        message
            .or_else(|| response.echoed("x-mark: "))
            .unwrap_or_default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_most_specific_plugin_instance_runs() {
    let test = start().await;
    test.plugin("late", json!({"mark": "global"}), json!({})).await;
    assert_eq!(test.send("").await, "global");
    let scope = json!({"route": {"id": test.route}});
    let route = test.plugin("late", json!({"mark": "route"}), scope).await;
    assert_eq!(test.send("").await, "route");
    test.harness
        .update("plugins", route, json!({"enabled": false}))
        .await;
    assert_eq!(test.send("").await, "global");
    test.harness
        .update("plugins", route, json!({"enabled": true}))
        .await;
    test.harness.delete("plugins", route).await;
    assert_eq!(test.send("").await, "global");
    test.harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plugins_run_by_priority_until_one_responds() {
    let test = start().await;
    test.plugin("late", json!({"response": "late"}), json!({})).await;
    assert_eq!(test.send("").await, "late");
    test.plugin("early", json!({"response": "early"}), json!({}))
        .await;
    assert_eq!(test.send("").await, "early");
    test.harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn authentication_selects_the_plugins_of_the_consumer() {
    let test = start().await;
    let bob = test.consumer("bob", "k-bob").await;
    test.consumer("eve", "k-eve").await;
    test.plugin("early", json!({"authenticate": "yes"}), json!({}))
        .await;
    test.plugin("late", json!({"mark": "anybody"}), json!({})).await;
    test.plugin(
        "late",
        json!({"response": "bob's"}),
        json!({"consumer": {"id": bob}}),
    )
    .await;
    assert_eq!(test.send("Key: k-bob\r\n").await, "bob's");
    assert_eq!(test.send("Key: k-eve\r\n").await, "anybody");
    assert_eq!(test.send("Key: none\r\n").await, "Unauthorized");
    test.harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_credential_is_valid_between_its_create_and_delete_revisions() {
    let test = start().await;
    test.plugin("early", json!({"authenticate": "yes"}), json!({}))
        .await;
    test.plugin("late", json!({"response": "in"}), json!({})).await;
    for round in 0..20 {
        let key = format!("k{round}");
        let line = format!("Key: {key}\r\n");
        assert_eq!(test.send(&line).await, "Unauthorized");
        let consumer = test.consumer(&format!("c{round}"), &key).await;
        assert_eq!(test.send(&line).await, "in");
        test.harness.delete("consumers", consumer).await;
        assert_eq!(test.send(&line).await, "Unauthorized");
    }
    test.harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_and_log_run_after_an_early_end_and_without_a_route() {
    let test = start().await;
    test.plugin("early", json!({"response": "stop"}), json!({})).await;
    test.plugin("late", json!({"echo": "echoed", "log": "yes"}), json!({}))
        .await;
    let stopped = get(test.harness.address(), "/x", "").await;
    assert_eq!((stopped.status, stopped.header("x-echo")), (200, Some("echoed")));
    let lost = get(test.harness.address(), "/none", "").await;
    assert_eq!((lost.status, lost.header("x-echo")), (404, Some("echoed")));
    crate::raw_client::until("two records", async || {
        test.records.lock().expect("a lock").len() == 2
    })
    .await;
    let records = test.records.lock().expect("a lock").clone();
    assert_eq!(records.iter().map(|t| t.0).collect::<Vec<_>>(), [200, 404]);
    test.harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_for_the_response_are_sent_whoever_responds_and_can_be_filtered() {
    let test = start().await;
    test.plugin("early", json!({"mark": "early"}), json!({})).await;
    let echoed = async || {
        let response = get(test.harness.address(), "/x", "").await;
        (response.status, response.header("x-echo").map(str::to_owned))
    };
    assert_eq!(echoed().await, (200, Some("early".to_owned())));
    for (config, expected) in [
        (json!({"response": "stop"}), (200, "early")),
        (json!({"fail": "yes"}), (500, "early")),
        (json!({"echo": "filtered"}), (200, "filtered")),
    ] {
        let late = test.plugin("late", config, json!({})).await;
        assert_eq!(echoed().await, (expected.0, Some(expected.1.to_owned())));
        test.harness.delete("plugins", late).await;
    }
    test.harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plugins_can_change_request_and_response_bodies() {
    let test = start().await;
    test.plugin(
        "late",
        json!({"read": "yes", "body": "THE END", "log": "yes"}),
        json!({}),
    )
    .await;
    let post = "POST /x HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello";
    let response = fetch(test.harness.address(), post).await;
    assert_eq!(response.echoed("body ").as_deref(), Some("<hello>"));
    assert!(response.text().contains("Content-Length: 7") && response.text().ends_with("THE END"));
    assert_eq!(response.header("transfer-encoding"), Some("chunked"));
    test.harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_too_large_for_plugins_that_can_do_without_it_is_forwarded_whole() {
    let test = start().await;
    for name in ["early", "late"] {
        test.plugin(name, json!({"read": "if small"}), json!({})).await;
    }
    let body = vec![b'y'; 9 << 20];
    let head = format!(
        "POST /x HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let mut client = RawClient::connect(test.harness.address()).await;
    client.send(head.as_bytes()).await;
    client.send(&body).await;
    let response = client.read_response().await;
    assert_eq!(response.echoed("body ").map(|b| b.len()), Some(body.len()));
    test.harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_body_above_the_limit_is_413_even_if_a_plugin_ignores_it() {
    let limited = GatewayOptions {
        client_max_body_size_bytes: 10,
        ..options()
    };
    let test = start_with(limited).await;
    test.plugin("late", json!({"read": "if small"}), json!({})).await;
    let post =
        "POST /x HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nb\r\nhello world\r\n0\r\n\r\n";
    assert_eq!(fetch(test.harness.address(), post).await.status, 413);
    test.harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_trailers_are_kept_unless_the_body_is_replaced() {
    for (read, body, trailer) in [("only", "hello", Some("1")), ("yes", "<hello>", None)] {
        let test = start().await;
        test.plugin("late", json!({"read": read}), json!({})).await;
        let post = "POST /x HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\nX-Sum: 1\r\n\r\n";
        let response = fetch(test.harness.address(), post).await;
        assert_eq!(response.echoed("body ").as_deref(), Some(body));
        assert_eq!(response.echoed("trailer x-sum: ").as_deref(), trailer);
        test.harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn body_filters_see_the_trailers_of_a_response_and_keep_them() {
    let test = start().await;
    test.plugin("late", json!({"body": "THE END"}), json!({})).await;
    let response = get(test.harness.address(), "/x/trailers", "TE: trailers\r\n").await;
    assert!(response.text().ends_with("THE END12"), "{}", response.text());
    assert_eq!(response.trailers, ["x-sum: 1", "x-sum: 2"]);
    test.harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_plugin_is_500_without_details() {
    let test = start().await;
    test.plugin("late", json!({"fail": "yes"}), json!({})).await;
    let response = get(test.harness.address(), "/x", "").await;
    assert_eq!(response.status, 500);
    assert!(response.text().contains("An unexpected error occurred") && !response.text().contains("intent"));
    test.harness.close().await;
}
