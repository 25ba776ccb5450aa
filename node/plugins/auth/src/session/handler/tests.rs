//! Tests of login, logout and expiry, with sessions stored in the cookie and in the cluster.

use crate::test_caller::{ShowsCaller, caller};
use crate::{
    openid::{cluster_storage::as_record, cookie_keys::CookieKeys},
    session::SessionPlugin,
};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_plugin_api::{Handler, Identity, Records as _};
use troop_plugins_testing::{TestExchange, TestResult, TestTasks, configured_with, consumer, credential};
use troop_stdx::clock::now_s;
use uuid::Uuid;

fn handler(changes: Value, tasks: &TestTasks) -> Arc<dyn Handler> {
    let mut config = json!({"secret": "s", "cookie_secure": false});
    let changes = changes.as_object().cloned().expect("an object");
    config.as_object_mut().expect("an object").extend(changes);
    configured_with(&SessionPlugin, config, tasks)
}

/// Runs a request with this cookie. `identity` is the identity that a later authentication plugin establishes.
async fn run(
    handler: &dyn Handler,
    (method, target): (&'static str, &'static str),
    cookie: &str,
    identity: Option<Identity>,
    tasks: &TestTasks,
) -> TestResult {
    let exchange = TestExchange {
        method: Some(method),
        target,
        headers: vec![("cookie", cookie.to_owned().leak())],
        consumers: vec![consumer(5, "anna")],
        identity,
        written: tasks.written.clone(),
        ..TestExchange::default()
    };
    let result = exchange.run_waiting(handler).await;
    tasks.finish().await;
    result
}

fn anna() -> Option<Identity> {
    Some(Identity {
        consumer: consumer(5, "anna"),
        credential: Some(credential(Uuid::from_u128(5), &json!({}))),
    })
}

/// Returns the values of the response's `Set-Cookie` headers.
fn set(result: &TestResult) -> Vec<&str> {
    let cookies = result
        .response_headers
        .iter()
        .filter(|(name, _)| name == "set-cookie");
    cookies.map(|(_, value)| value.as_str()).collect()
}

fn content(cookie: &str) -> &str {
    cookie.split(';').next().expect("a cookie")
}

async fn log_in(handler: &dyn Handler, tasks: &TestTasks) -> String {
    let result = run(handler, ("GET", "/x"), "", anna(), tasks).await;
    let [cookie] = set(&result)[..] else {
        panic!("{result:?}")
    };
    assert!(
        cookie.ends_with("; Path=/; SameSite=Strict; HttpOnly"),
        "{cookie}"
    );
    content(cookie).to_owned()
}

async fn check(handler: &dyn Handler, cookie: &str, is_valid: bool, tasks: &TestTasks) {
    let result = run(handler, ("GET", "/x"), cookie, None, tasks).await;
    let username = result.edit("x-consumer-username").flatten();
    assert_eq!(username, is_valid.then_some("anna"), "{result:?}");
    assert!(
        set(&result).is_empty(),
        "a session in use keeps its cookie for a while"
    );
}

/// Returns the cookie and its ticket as they would be if the last renewal had been `by_s` seconds earlier.
fn renewed_earlier(cookie: &str, by_s: u64) -> (String, Value) {
    let keys = CookieKeys::of_secret("s");
    let ticket = keys.open("session:default", &cookie["session=".len()..]);
    let mut ticket: Value = serde_json::from_slice(&ticket.expect("a ticket")).expect("JSON");
    ticket["renewed_s"] = (ticket["renewed_s"].as_u64().expect("a time") - by_s).into();
    let sealed = keys.seal("session:default", ticket.to_string().as_bytes());
    (format!("session={}", sealed.expect("a key")), ticket)
}

#[tokio::test]
async fn a_client_stays_logged_in_with_its_cookie() {
    for storage in ["cookie", "kong"] {
        let tasks = TestTasks::default();
        let handler = handler(json!({"storage": storage}), &tasks);
        let cookie = log_in(&*handler, &tasks).await;
        check(&*handler, &cookie, true, &tasks).await;
        check(&*handler, "session=x; other=1", false, &tasks).await;
        let mut changed = cookie.clone();
        let last = changed.pop().expect("a letter");
        changed.push(if last == 'A' { 'Q' } else { 'A' });
        check(&*handler, &changed, false, &tasks).await;
        assert_eq!(tasks.written.count("sessions"), usize::from(storage == "kong"));
    }
}

#[tokio::test]
async fn the_service_gets_every_cookie_but_that_of_the_session() {
    let tasks = TestTasks::default();
    let hiding = handler(json!({}), &tasks);
    let showing = handler(json!({"hide_credentials": false}), &tasks);
    let cookies = format!("a=1; {}; b=2", log_in(&*hiding, &tasks).await);
    for (handler, sent, edit) in [
        (&hiding, cookies.as_str(), Some(Some("a=1; b=2"))),
        (&hiding, "session=of-the-application", None),
        (&showing, cookies.as_str(), None),
    ] {
        let result = run(&**handler, ("GET", "/x"), sent, None, &tasks).await;
        assert_eq!(result.edit("cookie"), edit);
    }
}

#[tokio::test]
async fn the_cookie_of_a_session_is_not_logged() {
    let tasks = TestTasks::default();
    let handler = handler(json!({}), &tasks);
    let began = run(&*handler, ("GET", "/x"), "", anna(), &tasks).await;
    assert_eq!(began.hidden, ["set-cookie"]);
    let cookie = content(set(&began)[0]);
    let used = run(&*handler, ("GET", "/x"), cookie, None, &tasks).await;
    assert_eq!(used.hidden, ["cookie"]);
}

#[tokio::test]
async fn sessions_of_other_secrets_and_audiences_are_not_valid() {
    let tasks = TestTasks::default();
    let cookie = log_in(&*handler(json!({}), &tasks), &tasks).await;
    for changes in [json!({"secret": "t"}), json!({"audience": "other"})] {
        check(&*handler(changes, &tasks), &cookie, false, &tasks).await;
    }
    check(&*handler(json!({}), &tasks), &cookie, true, &tasks).await;
}

#[tokio::test]
async fn anonymous_clients_get_no_session() {
    let tasks = TestTasks::default();
    let anonymous = Identity {
        consumer: consumer(5, "anna"),
        credential: None,
    };
    let handler = handler(json!({}), &tasks);
    let result = run(&*handler, ("GET", "/x"), "", Some(anonymous), &tasks).await;
    assert!(set(&result).is_empty());
}

#[tokio::test]
async fn a_logout_removes_the_cookie_and_deletes_a_stored_session() {
    for (storage, is_valid_later) in [("cookie", true), ("kong", false)] {
        let tasks = TestTasks::default();
        let handler = handler(json!({"storage": storage}), &tasks);
        let cookie = log_in(&*handler, &tasks).await;
        let stays = run(&*handler, ("GET", "/x?session_logout=1"), &cookie, None, &tasks).await;
        assert_eq!(stays.refused(), None, "the method does not fit");
        let result = run(&*handler, ("POST", "/x?session_logout=1"), &cookie, None, &tasks).await;
        let reply = result.action.expect("no failure").expect("a reply");
        assert_eq!(reply.status, 200);
        assert_eq!(
            reply.headers[0].1,
            "session=; Path=/; SameSite=Strict; HttpOnly; Expires=Thu, 01 Jan 1970 00:00:01 GMT; Max-Age=0"
        );
        check(&*handler, &cookie, is_valid_later, &tasks).await;
    }
}

#[tokio::test]
async fn a_stored_session_lives_as_long_as_its_cookies() {
    for (changes, life_s) in [
        (json!({"remember": true}), 604_800),
        (json!({"rolling_timeout": 0}), 86_400),
    ] {
        let tasks = TestTasks::default();
        let mut config = json!({"storage": "kong", "response_headers": ["id"]});
        let changes = changes.as_object().cloned().expect("an object");
        config.as_object_mut().expect("an object").extend(changes);
        let handler = handler(config, &tasks);
        let first = run(&*handler, ("GET", "/x"), "", anna(), &tasks).await;
        let headers = &first.response_headers;
        let id = headers.iter().find(|(name, _)| name == "session-id");
        let id = &id.expect("an id").1;
        let life = || tasks.written.get("sessions", "session_id", id).expect("a record")["ttl"].clone();
        assert_eq!(life(), life_s);
        let [_, remember] = set(&first)[..] else { continue };
        // Shorten the stored session's TTL, as if the client had been away for a while.
        let less = json!({"ttl": 9}).as_object().cloned().expect("an object");
        let updated = tasks.written.update("sessions", id.parse().expect("an id"), less);
        updated.await.expect("written").expect("a record");
        run(&*handler, ("GET", "/x"), content(remember), None, &tasks).await;
        assert_eq!(life(), life_s);
    }
}

#[tokio::test]
async fn a_remembered_client_gets_a_new_session() {
    let tasks = TestTasks::default();
    let handler = handler(
        json!({"remember": true, "response_headers": ["id", "timeout"]}),
        &tasks,
    );
    let first = run(&*handler, ("GET", "/x"), "", anna(), &tasks).await;
    let [_, remember] = set(&first)[..] else {
        panic!("{first:?}")
    };
    assert!(remember.ends_with("; Max-Age=604800"), "{remember}");
    let before_s = now_s();
    let again = run(&*handler, ("GET", "/x"), content(remember), None, &tasks).await;
    let took_s = now_s() - before_s;
    assert_eq!(again.edit("x-consumer-username"), Some(Some("anna")));
    assert_eq!(set(&again).len(), 2);
    let about = |name| {
        again
            .response_headers
            .iter()
            .find(|(own, _)| own == name)
            .map(|(_, value)| value.as_str())
    };
    // The session starts with the request, but the header reports the time that is left at the response.
    let left_s: u64 = about("session-timeout")
        .expect("a header")
        .parse()
        .expect("seconds");
    assert!((900 - took_s..=900).contains(&left_s), "{left_s}");
    assert!(about("session-id").is_some_and(|id| id.parse::<Uuid>().is_ok()));
}

#[tokio::test]
async fn a_cookie_that_was_renewed_ends_after_the_stale_time() {
    for (stale_ttl, is_valid_later) in [(1_000, true), (0, false)] {
        let tasks = TestTasks::default();
        let handler = handler(json!({"storage": "kong", "stale_ttl": stale_ttl}), &tasks);
        let cookie = log_in(&*handler, &tasks).await;
        // Backdate the ticket, so that the session is in the last quarter of its rolling timeout.
        let (old, _) = renewed_earlier(&cookie, 3_000);
        let renewed = run(&*handler, ("GET", "/x"), &old, None, &tasks).await;
        // Wait for a full second, because session times are whole seconds.
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        check(&*handler, content(set(&renewed)[0]), true, &tasks).await;
        let later = run(&*handler, ("GET", "/x"), &old, None, &tasks).await;
        assert_eq!(later.consumer.is_some(), is_valid_later);
    }
}

#[tokio::test]
async fn a_renewal_that_did_not_reach_the_store_is_repeated() {
    // The cookie was renewed `age_s` ago, and the stored session ends `lag_s` before the cookie does.
    for (age_s, lag_s, is_repeated) in [
        (60, 2_700, true),
        (60, 1, true),
        (60, 0, false),
        (0, 2_700, false),
    ] {
        let tasks = TestTasks::default();
        let handler = handler(json!({"storage": "kong"}), &tasks);
        let cookie = log_in(&*handler, &tasks).await;
        let (cookie, ticket) = renewed_earlier(&cookie, age_s);
        let id = ticket["id"].as_str().expect("an id");
        let cookie_ends_s = ticket["renewed_s"].as_u64().expect("a time") + 3_600;
        let old = as_record(json!({"expires": cookie_ends_s - lag_s}));
        let updated = tasks.written.update("sessions", id.parse().expect("an id"), old);
        updated.await.expect("written").expect("a record");

        let result = run(&*handler, ("GET", "/x"), &cookie, None, &tasks).await;

        let stored = tasks.written.get("sessions", "session_id", id).expect("a record");
        let is_extended = stored["expires"].as_u64().expect("a time") > cookie_ends_s;
        assert_eq!(is_extended, is_repeated, "{age_s} s, {lag_s} s");
        assert_eq!(set(&result).len(), usize::from(is_repeated));
        let newest = set(&result).first().map_or(&*cookie, |new| content(new));
        check(&*handler, newest, true, &tasks).await;
    }
}

#[tokio::test]
async fn sessions_of_one_credential_are_different_callers() {
    let tasks = TestTasks::default();
    let handler = ShowsCaller(handler(json!({}), &tasks));
    let first = log_in(&*handler.0, &tasks).await;
    let second = log_in(&*handler.0, &tasks).await;
    let of = async |cookie: &str| caller(&run(&handler, ("GET", "/x"), cookie, None, &tasks).await);
    assert_eq!(of(&first).await, of(&first).await);
    assert_ne!(of(&first).await, of(&second).await);
}
