//! Tests of which responses are cached, for which clients, for how long, and how they are purged.

use crate::proxy_cache::ProxyCache;
use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderMap, Method, StatusCode};
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use troop_plugin_api::{
    AccessResult, AdminRequest, Credential, Exchange, Handler, Head, Identity, Phases, Plugin as _,
    PluginError, ReplyBody, Response, Shared,
};
use troop_plugins_testing::{TOO_LARGE, TestExchange, TestResult, configured, consumer};
use troop_schema::Record;
use uuid::Uuid;

type Headers = Vec<(&'static str, &'static str)>;

fn cache(plugin: &ProxyCache, changes: Value) -> Arc<dyn Handler> {
    let mut config = json!({"strategy": "memory"});
    let changes = changes.as_object().cloned().expect("an object");
    config.as_object_mut().expect("an object").extend(changes);
    configured(plugin, config)
}

fn exchange(target: &'static str, headers: Headers, response: Headers) -> TestExchange {
    let mut response = response;
    response.push(("content-type", "text/plain"));
    TestExchange {
        target,
        headers,
        response,
        pieces: vec!["one ", "two"],
        ..TestExchange::default()
    }
}

fn status(result: &TestResult) -> String {
    let reply = result.action.as_ref().expect("no failure");
    let in_reply = reply.iter().flat_map(|reply| &reply.headers);
    let in_reply = in_reply.map(|(name, value)| (name.as_str(), value.to_str().expect("text")));
    let in_response = result
        .response_headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()));
    let mut all = in_reply.chain(in_response);
    let found = all.find(|(name, _)| *name == "x-cache-status");
    found.map(|(_, value)| value.to_owned()).unwrap_or_default()
}

#[track_caller]
fn check(cache: &Arc<dyn Handler>, exchange: &TestExchange, expected: &str) {
    let result = exchange.run(&**cache);
    assert_eq!(status(&result), expected, "{result:?}");
}

#[test]
fn a_stored_response_is_sent_again_with_its_headers() {
    let cache = cache(&ProxyCache::default(), json!({}));
    let first = exchange(
        "/x?b=2&a=1",
        vec![],
        vec![("x-a", "1"), ("x-ratelimit-remaining-day", "7")],
    );
    check(&cache, &first, "Miss");
    let result = exchange("/x?a=1&b=2", vec![], vec![]).run(&*cache);
    let reply = result.action.expect("no failure").expect("a reply");
    let ReplyBody::Exact { content_type, bytes } = reply.body else {
        panic!("{:?}", reply.body);
    };
    assert_eq!((reply.status, &bytes[..]), (200, &b"one two"[..]));
    assert_eq!(content_type.expect("a type"), "text/plain");
    let mut names: Vec<_> = reply.headers.iter().map(|(name, _)| name.as_str()).collect();
    names.sort_unstable();
    assert_eq!(names, ["age", "x-a", "x-cache-key", "x-cache-status"]);
    check(&cache, &exchange("/x?a=1&b=3", vec![], vec![]), "Miss");
    check(&cache, &exchange("/x?a=%E8", vec![], vec![]), "Miss");
    check(&cache, &exchange("/x?a=%E9", vec![], vec![]), "Miss");
    check(&cache, &exchange("/y", vec![], vec![]), "Miss");
}

#[test]
fn a_stored_response_to_head_has_the_length_of_the_body() {
    let cache = cache(&ProxyCache::default(), json!({}));
    let head = TestExchange {
        method: Some("HEAD"),
        ..exchange("/x", vec![], vec![("content-length", "7")])
    };
    check(&cache, &head, "Miss");
    let reply = head.run(&*cache).action.expect("no failure").expect("a reply");
    let length = reply.headers.iter().find(|(name, _)| name == "content-length");
    assert_eq!(length.expect("a length").1, "7");
}

#[test]
fn each_client_has_its_own_responses() {
    let cache = cache(&ProxyCache::default(), json!({}));
    let known = |id| TestExchange {
        identity: Some(Identity {
            consumer: consumer(id, "c"),
            credential: None,
        }),
        ..exchange("/x", vec![], vec![])
    };
    check(&cache, &known(1), "Miss");
    check(&cache, &known(1), "Hit");
    check(&cache, &known(2), "Miss");
    let without_consumer = |id| TestExchange {
        identity: Some(Identity {
            consumer: consumer(0, "none"),
            credential: Some(Arc::new(Credential::new(
                Uuid::from_u128(id),
                Uuid::nil(),
                Record::new(),
            ))),
        }),
        ..exchange("/x", vec![], vec![])
    };
    check(&cache, &without_consumer(8), "Miss");
    check(&cache, &without_consumer(9), "Miss");
    check(&cache, &exchange("/x", vec![], vec![]), "Miss");
}

#[test]
fn a_response_to_authorization_is_stored_if_it_allows_that_and_shared_if_it_is_public() {
    for (control, statuses) in [
        ("max-age=60", ["Bypass"; 4]),
        ("public, max-age=0", ["Bypass"; 4]),
        ("public, max-age=60, no-cache", ["Bypass"; 4]),
        ("max-age=60, must-revalidate", ["Miss", "Miss", "Hit", "Hit"]),
        ("s-maxage=60", ["Miss", "Miss", "Hit", "Hit"]),
        ("public, max-age=60", ["Miss", "Hit", "Hit", "Hit"]),
    ] {
        let cache = cache(&ProxyCache::default(), json!({}));
        let get = |value| {
            exchange(
                "/x",
                vec![("authorization", value)],
                vec![("cache-control", control)],
            )
        };
        for (value, expected) in ["a", "b", "a", "b"].into_iter().zip(statuses) {
            check(&cache, &get(value), expected);
        }
    }
}

#[test]
fn vary_headers_can_ask_for_a_response_per_authorization() {
    let cache = cache(&ProxyCache::default(), json!({"vary_headers": ["Authorization"]}));
    for (value, expected) in [("a", "Miss"), ("b", "Miss"), ("a", "Hit")] {
        check(
            &cache,
            &exchange("/x", vec![("authorization", value)], vec![]),
            expected,
        );
    }
}

/// Requests of different users, as their target and headers. The first has no credential.
const USERS: [(&str, &[(&str, &str)]); 12] = [
    ("/x", &[]),
    ("/x", &[("cookie", "id=a")]),
    ("/x", &[("cookie", "id=b")]),
    ("/x", &[("cookie", "id=a"), ("cookie", "more=1")]),
    ("/x", &[("cookie", "id=a"), ("connection", "Cookie")]),
    ("/x", &[("x-api-key", "a")]),
    ("/x", &[("x-api-key", "b")]),
    ("/x", &[("x-appkey", "a")]),
    ("/x", &[("x-session", "a")]),
    ("/x?access_token=a", &[]),
    ("/x?access_token=b", &[]),
    ("/x?z=1;api%4Bey=a", &[]),
];

#[test]
fn a_user_gets_the_response_of_another_only_if_that_allows_it() {
    const FUTURE: &str = "Fri, 01 Jan 2100 00:00:00 GMT";
    // The last two values are the statuses for the same user and for another user.
    let marks = [
        (("cache-control", "max-age=60"), "Hit", "Miss"),
        (("expires", FUTURE), "Hit", "Miss"),
        (("cache-control", "public, max-age=60"), "Hit", "Hit"),
        (("cache-control", "s-maxage=60"), "Hit", "Hit"),
        (("cache-control", "private, max-age=60"), "Bypass", "Bypass"),
        (("cache-control", "public, no-store"), "Bypass", "Bypass"),
        (("cache-control", "s-maxage=60, no-cache"), "Bypass", "Bypass"),
        (("cache-control", "max-age=60, s-maxage=0"), "Bypass", "Bypass"),
        (("cache-control", "max-age=60; private"), "Bypass", "Bypass"),
        (("expires", "0"), "Bypass", "Bypass"),
    ];
    let plugin = ProxyCache::default();
    for (cache_control, has_consumer) in [(false, false), (false, true), (true, false), (true, true)] {
        let cache = cache(
            &plugin,
            json!({"cache_control": cache_control, "vary_query_params": ["q"]}),
        );
        for (mark, own, foreign) in marks {
            let get = |(target, headers): (_, &[_])| TestExchange {
                identity: has_consumer.then(|| Identity {
                    consumer: consumer(1, "c"),
                    credential: None,
                }),
                ..exchange(target, headers.to_vec(), vec![mark])
            };
            // Between the credentials of a consumer, only `public` allows sharing.
            let foreign = if has_consumer && mark.1 == "s-maxage=60" {
                "Miss"
            } else {
                foreign
            };
            for (first, second) in USERS
                .iter()
                .flat_map(|first| USERS.map(|second| (*first, second)))
            {
                plugin.receive(None);
                get(first).run(&*cache);
                let expected = if first == second { own } else { foreign };
                let seen = status(&get(second).run(&*cache));
                assert_eq!(
                    seen, expected,
                    "{cache_control} {has_consumer} {mark:?} {first:?} {second:?}"
                );
            }
        }
    }
}

#[test]
fn a_shorter_lifetime_of_the_response_takes_precedence_over_cache_ttl() {
    let cache = cache(&ProxyCache::default(), json!({"cache_ttl": 600}));
    let short = exchange(
        "/short",
        vec![],
        vec![("cache-control", "max-age=61"), ("age", "60")],
    );
    let unmarked = exchange("/unmarked", vec![], vec![]);
    check(&cache, &short, "Miss");
    check(&cache, &unmarked, "Miss");
    std::thread::sleep(Duration::from_millis(1_100));
    check(&cache, &short, "Miss");
    check(&cache, &unmarked, "Hit");
}

#[test]
fn the_response_to_a_request_with_no_store_is_not_stored() {
    let cache = cache(&ProxyCache::default(), json!({}));
    check(
        &cache,
        &exchange("/x", vec![("cache-control", "no-store")], vec![]),
        "Bypass",
    );
    check(&cache, &exchange("/x", vec![], vec![]), "Miss");
}

#[test]
fn a_purge_removes_the_responses_of_all_credentials() {
    let plugin = ProxyCache::default();
    let cache = cache(&plugin, json!({}));
    let get = |target, value| exchange(target, vec![("cookie", value)], vec![]);
    check(&cache, &get("/x", "b"), "Miss");
    check(&cache, &get("/y", "a"), "Miss");
    let headers = get("/x", "a").run(&*cache).response_headers;
    let (_, key) = headers
        .into_iter()
        .find(|(name, _)| name == "x-cache-key")
        .expect("a key");
    assert_eq!(
        ask(&plugin, Method::GET, &format!("/proxy-cache/{key}")).0,
        StatusCode::OK
    );
    plugin.receive(Some(&Bytes::from(key)));
    for (target, value, expected) in [("/x", "a", "Miss"), ("/x", "b", "Miss"), ("/y", "a", "Hit")] {
        check(&cache, &get(target, value), expected);
    }
}

#[test]
fn every_argument_counts_that_a_service_may_read_as_a_listed_one() {
    for (names, target, expected) in [
        (json!([]), "/x?z=1", "Miss"),
        (json!(["q"]), "/x?z=1", "Hit"),
        (json!(["q"]), "/x?Q=1", "Miss"),
        (json!(["q"]), "/x?%71%5B%5D=1", "Miss"),
        (json!(["q"]), "/x?z=1;q=1", "Miss"),
    ] {
        let cache = cache(&ProxyCache::default(), json!({"vary_query_params": names}));
        check(&cache, &exchange("/x", vec![], vec![]), "Miss");
        check(&cache, &exchange(target, vec![], vec![]), expected);
    }
}

#[test]
fn what_a_trusted_proxy_reports_of_the_address_distinguishes_requests() {
    for name in ["x-forwarded-host", "x-forwarded-port", "x-forwarded-prefix"] {
        for (is_trusted, second) in [(true, "Miss"), (false, "Hit")] {
            let cache = cache(&ProxyCache::default(), json!({}));
            let reported = |value| TestExchange {
                is_trusted,
                ..exchange("/x", vec![(name, value)], vec![])
            };
            check(&cache, &reported("1"), "Miss");
            check(&cache, &reported("2"), second);
        }
    }
}

#[test]
fn the_case_of_a_reported_path_can_be_ignored() {
    let cache = cache(&ProxyCache::default(), json!({"ignore_uri_case": true}));
    let reported = |path| TestExchange {
        is_trusted: true,
        ..exchange("/x", vec![("x-forwarded-path", path)], vec![])
    };
    check(&cache, &reported("/Shop"), "Miss");
    check(&cache, &reported("/shop"), "Hit");
}

#[test]
fn configured_headers_and_those_of_vary_distinguish_requests() {
    let cache = cache(
        &ProxyCache::default(),
        json!({"vary_headers": ["X-V"], "vary_query_params": ["q"], "ignore_uri_case": true}),
    );
    let vary = || vec![("vary", "Accept-Language")];
    check(
        &cache,
        &exchange("/x?q=1&z=1", vec![("x-v", "1")], vary()),
        "Miss",
    );
    check(&cache, &exchange("/X?q=1&z=2", vec![("x-v", "1")], vary()), "Hit");
    check(&cache, &exchange("/x?q=1", vec![("x-v", "2")], vary()), "Miss");
    check(&cache, &exchange("/x?q=2", vec![("x-v", "1")], vary()), "Miss");
    let german = || vec![("x-v", "1"), ("accept-language", "de")];
    check(&cache, &exchange("/x?q=1", german(), vary()), "Miss");
    check(&cache, &exchange("/x?q=1", german(), vary()), "Hit");
    check(&cache, &exchange("/x?q=1", vec![("x-v", "1")], vary()), "Hit");
}

#[test]
fn responses_that_others_must_not_get_are_not_stored() {
    let cache = cache(&ProxyCache::default(), json!({"content_type": ["*/*"]}));
    for response in [
        vec![("set-cookie", "a=1")],
        vec![("vary", "*")],
        vec![("vary", "cookie; origin")],
    ] {
        for _ in 0..2 {
            check(&cache, &exchange("/x", vec![], response.clone()), "Bypass");
        }
    }
    let post = TestExchange {
        method: Some("POST"),
        ..exchange("/x", vec![], vec![])
    };
    check(&cache, &post, "Bypass");
    let mut json = exchange("/x", vec![], vec![]);
    json.response = vec![("content-type", "application/json; charset=utf-8")];
    check(&cache, &json, "Bypass");
}

#[test]
fn cache_control_decides_if_that_is_configured() {
    let cache = cache(
        &ProxyCache::default(),
        json!({"cache_control": true, "storage_ttl": 100}),
    );
    for response in ["no-store", "private, max-age=9", "max-age=0", "public"] {
        check(
            &cache,
            &exchange("/x", vec![], vec![("cache-control", response)]),
            "Bypass",
        );
    }
    let fresh = || vec![("cache-control", "max-age=50")];
    let ask = |directives| vec![("cache-control", directives)];
    let credentials = || vec![("authorization", "Basic YTpi")];
    check(&cache, &exchange("/x", credentials(), fresh()), "Bypass");
    check(&cache, &exchange("/x", vec![], fresh()), "Miss");
    check(&cache, &exchange("/x", vec![], fresh()), "Hit");
    check(&cache, &exchange("/x", ask("no-cache"), fresh()), "Bypass");
    check(&cache, &exchange("/x", ask("min-fresh=60"), fresh()), "Refresh");
    check(&cache, &exchange("/x", ask("min-fresh=40"), fresh()), "Hit");
    let refused = exchange("/none", ask("only-if-cached"), fresh())
        .run(&*cache)
        .refused();
    assert_eq!(refused, Some((504, String::new())));
}

#[test]
fn a_response_expires() {
    let cache = cache(&ProxyCache::default(), json!({"cache_ttl": 1}));
    check(&cache, &exchange("/x", vec![], vec![]), "Miss");
    // Retry a few times, because on a busy machine the entry can expire before the next request, which then stores it
    // again.
    let is_hit = |_| status(&exchange("/x", vec![], vec![]).run(&*cache)) == "Hit";
    assert!((0..10).any(is_hit));
    // Sleep a little longer than the TTL, because the cache uses the system clock, which may run slow while it is being
    // adjusted.
    std::thread::sleep(Duration::from_millis(1_100));
    check(&cache, &exchange("/x", vec![], vec![]), "Miss");
}

#[test]
fn headers_can_be_hidden_unless_the_client_debugs() {
    let hidden = json!({"response_headers": {"age": false, "X-Cache-Status": false, "X-Cache-Key": false}});
    let cache = cache(&ProxyCache::default(), hidden);
    check(&cache, &exchange("/x", vec![], vec![]), "");
    check(&cache, &exchange("/x", vec![], vec![]), "");
    check(&cache, &exchange("/x", vec![("kong-debug", "1")], vec![]), "Hit");
}

fn ask(plugin: &ProxyCache, method: Method, target: &str) -> (StatusCode, Value) {
    let endpoints = plugin.admin_endpoints().expect("endpoints");
    assert!(
        endpoints.methods(target).expect("a known path").contains(&method),
        "{target}"
    );
    let request = AdminRequest {
        method,
        target: target.to_owned(),
        headers: HeaderMap::new(),
        body: Bytes::new(),
        fields: serde_json::Map::new(),
        is_form: false,
        client: None,
    };
    let response = endpoints
        .respond(request)
        .now_or_never()
        .expect("nothing to wait for");
    (
        response.status(),
        serde_json::from_slice(response.body()).unwrap_or_default(),
    )
}

#[test]
fn a_stored_response_is_shown_by_its_key() {
    let plugin = ProxyCache::default();
    let cache = cache(&plugin, json!({}));
    let result = exchange("/x", vec![], vec![("x-a", "1"), ("x-a", "2")]).run(&*cache);
    let key = result
        .response_headers
        .iter()
        .find(|(name, _)| name == "x-cache-key");
    let key = &key.expect("a key").1;
    let (status, shown) = ask(&plugin, Method::GET, &format!("/proxy-cache/{key}"));
    assert_eq!((status, &shown["body"]), (StatusCode::OK, &json!("one two")));
    assert_eq!(
        shown["headers"],
        json!({"X-Cache-Key": key, "content-type": "text/plain", "x-a": ["1", "2"]})
    );
    // The test helpers configure the plugin instance with the id 77.
    let (own, other) = (Uuid::from_u128(77), Uuid::from_u128(78));
    for (path, expected) in [
        (format!("/proxy-cache/{own}/caches/{key}"), StatusCode::OK),
        (
            format!("/proxy-cache/{other}/caches/{key}"),
            StatusCode::NOT_FOUND,
        ),
        ("/proxy-cache/none".to_owned(), StatusCode::NOT_FOUND),
    ] {
        assert_eq!(ask(&plugin, Method::GET, &path).0, expected, "{path}");
    }
    let endpoints = plugin.admin_endpoints().expect("endpoints");
    for path in ["/proxy-cache/a/b", "/proxy-caches", "/plugins"] {
        assert_eq!(endpoints.methods(path), None, "{path}");
    }
}

#[test]
fn a_message_removes_one_response_or_all() {
    let plugin = ProxyCache::default();
    let cache = cache(&plugin, json!({}));
    let store = |target| {
        let result = exchange(target, vec![], vec![]).run(&*cache);
        let key = result
            .response_headers
            .iter()
            .find(|(name, _)| name == "x-cache-key");
        Bytes::from(key.expect("a key").1.clone())
    };
    let (first, _) = (store("/x"), store("/y"));
    plugin.receive(Some(&first));
    check(&cache, &exchange("/y", vec![], vec![]), "Hit");
    check(&cache, &exchange("/x", vec![], vec![]), "Miss");
    plugin.receive(Some(&Bytes::new()));
    check(&cache, &exchange("/x", vec![], vec![]), "Miss");
    plugin.receive(None);
    check(&cache, &exchange("/x", vec![], vec![]), "Miss");
}

#[test]
fn the_body_distinguishes_requests() {
    let cache = cache(&ProxyCache::default(), json!({"request_method": ["GET", "POST"]}));
    for method in ["POST", "GET"] {
        for (body, status) in [
            ("one", "Miss"),
            ("two", "Miss"),
            ("one", "Hit"),
            ("", "Miss"),
            ("", "Hit"),
            (TOO_LARGE, "Bypass"),
        ] {
            let request = TestExchange {
                method: Some(method),
                body,
                ..exchange("/x", vec![], vec![])
            };
            check(&cache, &request, status);
        }
    }
}

/// Returns a request to which the service takes one second to respond.
fn slow(headers: Headers, response: Headers) -> TestExchange {
    TestExchange {
        latency: Some(Duration::from_secs(1)),
        ..exchange("/x", headers, response)
    }
}

/// Sends 200 concurrent requests. Returns how many reached the service, how many finished immediately, and after how
/// many seconds the last request finished.
async fn burst(cache: &Arc<dyn Handler>, request: impl Fn(u128) -> TestExchange) -> (usize, usize, u64) {
    let started = tokio::time::Instant::now();
    let run = |request: TestExchange| async move {
        let result = request.run_waiting(&**cache).await;
        (status(&result), started.elapsed().as_secs())
    };
    let results = futures_util::future::join_all((0..200).map(request).map(run)).await;
    let forwarded = results.iter().filter(|(status, _)| status != "Hit").count();
    let at_once = results.iter().filter(|(_, seconds)| *seconds == 0).count();
    (forwarded, at_once, started.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn one_request_of_each_caller_and_variant_reaches_the_service() {
    let cold = || cache(&ProxyCache::default(), json!({}));
    assert_eq!(burst(&cold(), |_| slow(vec![], vec![])).await, (1, 0, 1));
    let caller = |number: u128| TestExchange {
        identity: Some(Identity {
            consumer: consumer(1 + number % 3, "c"),
            credential: None,
        }),
        ..slow(vec![], vec![])
    };
    assert_eq!(burst(&cold(), caller).await, (3, 0, 1));
    let user = |number: u128| slow(vec![("cookie", ["a", "b"][number as usize % 2])], vec![]);
    assert_eq!(burst(&cold(), user).await, (2, 0, 1));
    let variant = |number: u128| {
        let value = ["a", "b", "c", "d"][number as usize % 4];
        slow(vec![("x-v", value)], vec![("vary", "x-v")])
    };
    assert_eq!(burst(&cold(), variant).await, (4, 0, 2));
}

#[tokio::test(start_paused = true)]
async fn requests_for_what_is_not_stored_do_not_queue() {
    let plugin = ProxyCache::default();
    let cache = cache(&plugin, json!({}));
    let private = |_| slow(vec![], vec![("set-cookie", "a=1")]);
    assert_eq!(burst(&cache, private).await, (200, 0, 2));
    assert_eq!(burst(&cache, private).await, (200, 0, 1));
    check(&cache, &exchange("/x", vec![], vec![]), "Miss");
    plugin.receive(None);
    assert_eq!(burst(&cache, |_| slow(vec![], vec![])).await, (1, 0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_request_that_is_abandoned_or_stuck_does_not_hold_the_others() {
    for (leaves_after_s, last_s) in [(1, 2), (60, 6)] {
        let cache = cache(&ProxyCache::default(), json!({}));
        let mut stuck = slow(vec![], vec![]);
        stuck.latency = Some(Duration::from_secs(100));
        let first = tokio::time::timeout(Duration::from_secs(leaves_after_s), stuck.run_waiting(&*cache));
        let others = burst(&cache, |_| slow(vec![], vec![]));
        let (_, seen) = futures_util::future::join(first, others).await;
        assert_eq!(seen, (if leaves_after_s == 1 { 1 } else { 200 }, 0, last_s));
    }
}

#[tokio::test(start_paused = true)]
async fn an_expired_response_is_sent_while_one_request_renews_it() {
    let cache = cache(&ProxyCache::default(), json!({"cache_control": true}));
    let request = |_| {
        slow(
            vec![],
            vec![("cache-control", "max-age=0, stale-while-revalidate=600")],
        )
    };
    assert_eq!(burst(&cache, request).await, (1, 0, 1));
    assert_eq!(burst(&cache, request).await, (1, 199, 1));
}

#[tokio::test(start_paused = true)]
async fn a_write_invalidates_its_url_for_all_callers_and_for_responses_on_their_way() {
    let cache = cache(&ProxyCache::default(), json!({}));
    let get = |target| exchange(target, vec![], vec![]);
    let write = |method| TestExchange {
        method: Some(method),
        identity: Some(Identity {
            consumer: consumer(1, "c"),
            credential: None,
        }),
        ..get("/x")
    };
    check(&cache, &get("/y"), "Miss");
    let overtaken = slow(vec![], vec![]);
    let put = async { check(&cache, &write("PUT"), "Bypass") };
    futures_util::future::join(overtaken.run_waiting(&*cache), put).await;
    check(&cache, &get("/x"), "Miss");
    for (method, expected) in [("OPTIONS", "Hit"), ("PUT", "Miss"), ("DELETE", "Miss")] {
        check(&cache, &write(method), "Bypass");
        check(&cache, &get("/x"), expected);
    }
    check(&cache, &get("/y"), "Hit");
}

/// Wraps the cache handler so that the service appears to respond with a 304.
struct Unmodified(Arc<dyn Handler>);

impl Handler for Unmodified {
    fn phases(&self) -> Phases {
        self.0.phases()
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        self.0.access(exchange)
    }

    fn before_forward<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        self.0.before_forward(exchange)
    }

    fn read_unfiltered_head(&self, shared: &mut Shared, status: u16, head: &dyn Head) {
        assert!(self.0.replace_response(shared, Some((304, head))).is_some());
        self.0.read_unfiltered_head(shared, status, head);
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        self.0.header_filter(shared, response)
    }
}

#[test]
fn a_304_with_a_shorter_vary_does_not_give_the_body_to_others() {
    let cache = cache(&ProxyCache::default(), json!({"cache_control": true}));
    let unmodified: Arc<dyn Handler> = Arc::new(Unmodified(Arc::clone(&cache)));
    let get = |cookie, vary, control| {
        let response = vec![("etag", "\"a\""), ("vary", vary), ("cache-control", control)];
        exchange("/x", vec![("cookie", cookie)], response)
    };
    let (expired, fresh) = ("public, max-age=0, stale-if-error=3600", "public, max-age=3600");
    check(&cache, &get("user=a", "origin, cookie", expired), "Miss");
    check(&unmodified, &get("user=a", "origin", fresh), "Refresh");
    check(&cache, &get("user=a", "origin, cookie", fresh), "Hit");
    check(&cache, &get("user=b", "origin, cookie", fresh), "Miss");
}
