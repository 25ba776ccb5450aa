//! `proxy-cache` with conditional requests, ranges, revalidation and a service that fails.

use super::{Gateway, in_access};
use serde_json::json;
use troop_tests::http_server::HttpServer;

const EXPIRED: (&str, &str) = ("X-Control", "max-age=0, stale-if-error=3600");
const GZIP: (&str, &str) = ("Accept-Encoding", "gzip");

fn page() -> String {
    "0123456789".repeat(200)
}

/// The request chooses `Cache-Control`, a cookie or a failure.
fn service() -> HttpServer {
    HttpServer::start(|request| {
        let control = request.header("X-Control").unwrap_or("max-age=3600");
        let mut headers = vec![
            ("ETag", "\"a\"".to_owned()),
            ("Cache-Control", control.to_owned()),
        ];
        headers.extend(
            request
                .header("X-Personal")
                .map(|own| ("Set-Cookie", own.to_owned())),
        );
        let is_known = request
            .header("If-None-Match")
            .is_some_and(|tag| tag.ends_with("\"a\""));
        let (status, body): (u16, _) = match request.header("X-Fail") {
            Some("status") => (503, String::new()),
            Some(_) => {
                headers.push(("Content-Length", "broken".to_owned()));
                (200, String::new())
            }
            None if is_known => (304, String::new()),
            None => {
                headers.push(("Content-Type", "text/plain".to_owned()));
                (200, page())
            }
        };
        (status, headers, body)
    })
}

#[test]
fn conditions_and_ranges_are_answered_from_the_cache() {
    let (gateway, service) = (Gateway::with(&[("compression", "on")]), service());
    gateway.route_to(
        service.address(),
        "cached",
        &json!({"proxy-cache": {"strategy": "memory"}}),
    );
    gateway.route_to(service.address(), "plain", &json!({}));
    for target in ["/cached", "/plain"] {
        let whole = gateway.get(target, &[GZIP]).expecting(200);
        let same = gateway
            .get(target, &[GZIP, ("If-None-Match", "W/\"a\"")])
            .expecting(304);
        for name in ["ETag", "Vary"] {
            assert_eq!(
                same.required_header(name),
                whole.required_header(name),
                "{target}"
            );
        }
    }
    let part = gateway
        .get("/cached", &[GZIP, ("Range", "bytes=1997-")])
        .expecting(206);
    assert_eq!(part.required_header("Content-Range"), "bytes 1997-1999/2000");
    assert_eq!(part.text(), "789");
    gateway.get("/cached", &[("Range", "bytes=2000-")]).expecting(416);
    gateway
        .get("/cached", &[("If-None-Match", "\"b\"")])
        .expecting(200);
    assert_eq!(service.requests().len(), 3);
}

#[test]
fn an_expired_response_is_revalidated_and_stands_in_for_failures() {
    let (gateway, service) = (Gateway::start(), service());
    let plugins = json!({
        "proxy-cache": {"strategy": "memory", "cache_control": true},
        "response-transformer": {"append": {"headers": ["X-Filter:1"]}},
        "post-function": in_access("kong.response.add_header('X-Early', '1')"),
    });
    gateway.route_to(service.address(), "page", &plugins);
    let check = |headers: &[(&str, &str)], status: &str| {
        let response = gateway.get("/page", headers).expecting(200);
        assert_eq!(response.required_header("X-Cache-Status"), status, "{headers:?}");
        assert_eq!(response.text(), page());
        for name in ["X-Filter", "X-Early"] {
            assert_eq!(
                super::cached_responses::values(&response, name),
                ["1"],
                "{name} {headers:?}"
            );
        }
        response
    };
    check(&[EXPIRED], "Miss");
    check(&[("X-Fail", "status")], "Hit");
    check(&[("X-Fail", "head")], "Hit");
    gateway
        .get("/page", &[EXPIRED, ("If-None-Match", "\"a\"")])
        .expecting(304);

    // A 304 with a cookie is for one client, and ends the stored response.
    let personal = check(&[("X-Personal", "a=1")], "Bypass");
    assert_eq!(personal.header("Set-Cookie"), Some("a=1"));
    gateway.get("/page", &[("X-Fail", "status")]).expecting(503);

    check(&[EXPIRED], "Miss");
    check(&[("If-None-Match", "\"b\"")], "Refresh");
    let last = service.requests().pop().expect("a request");
    assert_eq!(last.header("If-None-Match"), Some("\"a\""));
    assert_eq!(check(&[], "Hit").header("Cache-Control"), Some("max-age=3600"));
}
