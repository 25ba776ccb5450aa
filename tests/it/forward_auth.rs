//! `forward-auth` with an authorizer that responds as oauth2-proxy does.

use crate::one_route::{add_route_with, assert_refused, wait_logged};
use serde_json::{Value, json};
use std::{
    io::{Read as _, Write as _},
    net::SocketAddr,
    thread,
};
use troop_tests::{
    admin::merged,
    deadline::{DEADLINE, eventually},
    http_server::HttpServer,
    listener::Listener,
    node::Node,
    origin::{Origin, echoed},
    ports,
    wire::{self, Request},
};

const PLUGIN: &str = "forward-auth";

/// The header `Authorization` says who the client is, or which status it is to get.
fn authorizer() -> HttpServer {
    HttpServer::start(|request| {
        let (status, headers): (_, &[_]) = match request.header("Authorization") {
            Some("ann") => (
                202,
                &[
                    ("X-Auth-Request-User", "ann"),
                    ("X-Auth-Request-Groups", "a"),
                    ("X-Auth-Request-Groups", "b"),
                    ("Authorization", "Bearer inner"),
                    ("Set-Cookie", "session=new"),
                    ("Set-Cookie", "other=1"),
                    ("X-Private", "1"),
                ],
            ),
            Some("guest") => (200, &[]),
            Some(status) => (
                status.parse().expect("a status"),
                &[("Location", "/login"), ("Content-Type", "text/x")],
            ),
            None => (401, &[("WWW-Authenticate", "Bearer"), ("Set-Cookie", "session=")]),
        };
        let headers = headers.iter().map(|(name, value)| (*name, (*value).to_owned()));
        (
            status,
            headers.collect::<Vec<_>>(),
            "from the authorizer".to_owned(),
        )
    })
}

fn protect(node: &Node, name: &str, origin: &Origin, authorizer: SocketAddr, config: Value) {
    let config = merged(json!({"url": format!("http://{authorizer}/auth")}), config);
    add_route_with(node, name, origin.address(), PLUGIN, config);
}

fn get(target: &str, authorization: &str) -> Request {
    Request::get(target).header("Authorization", authorization)
}

#[test]
fn the_authorizer_gets_the_request_as_it_is_served_and_no_claims_of_the_client() {
    let (origin, authorizer, node) = (Origin::start("origin"), authorizer(), Node::single(&[]));
    let url = format!("http://{}/auth?u=$request_uri&g=1", authorizer.address());
    let config = json!({"url": url, "extra_headers": {"X-Key": "k"}, "trust_forward_header": true});
    protect(&node, "r", &origin, authorizer.address(), config);
    let mut request = Request::new("POST", "/public/../r/%61%20b?x=1&g=2").body("data");
    for (name, value) in [
        ("Host", "Shop.test:8080"),
        ("Authorization", "ann"),
        ("Cookie", "a=b"),
        ("X-Forwarded-Uri", "forged"),
        ("X-Forwarded-For", "forged"),
        ("X_Original_URL", "forged"),
        ("X-Forwarded-Prefix", "forged"),
        ("X-Key", "forged"),
        ("X-Tenant", "forged"),
        ("Connection", "x-tenant"),
    ] {
        request = request.header(name, value);
    }
    assert_eq!(node.proxy(&request).expecting(200).json()["body"], "data");
    let call = &authorizer.requests()[0];
    assert_eq!((&*call.method, &*call.text()), ("GET", ""));
    assert_eq!(call.target, "/auth?u=%2Fr%2Fa%2520b%3Fx%3D1%26g%3D2&g=1");
    for (name, value) in [
        ("x-forwarded-method", "POST"),
        ("x-forwarded-proto", "http"),
        ("x-forwarded-host", "shop.test:8080"),
        ("x-forwarded-uri", "/r/a%20b?x=1&g=2"),
        ("x-forwarded-for", "127.0.0.1"),
        ("x-original-url", "http://shop.test:8080/r/a%20b?x=1&g=2"),
        ("cookie", "a=b"),
        ("x-key", "k"),
    ] {
        assert_eq!(call.header(name), Some(value), "{name}");
    }
    assert!(!call.header_lines().concat().contains("forged"), "{call:?}");

    let config = json!({
        "preserve_method": true, "forward_body": true, "max_body_size": 4, "request_headers": ["Authorization"],
    });
    protect(&node, "body", &origin, authorizer.address(), config);
    let put = Request::new("PUT", "/body")
        .header("Authorization", "ann")
        .header("Cookie", "a=b");
    assert_eq!(node.proxy(&put.clone().body("data")).json()["body"], "data");
    let call = &authorizer.requests()[1];
    assert_eq!(
        (&*call.method, &*call.text(), call.header("cookie")),
        ("PUT", "data", None)
    );
    node.proxy(&put.clone().body("larger")).expecting(413);
    node.proxy(&put.header("Transfer-Encoding", "chunked").body("larger"))
        .expecting(413);
}

#[test]
fn a_trusted_proxy_decides_scheme_and_port_and_the_rest_only_if_configured() {
    let (origin, authorizer) = (Origin::start("origin"), authorizer());
    let node = Node::single(&[("trusted_ips", "127.0.0.1")]);
    let names = ["proto", "port", "host", "uri", "prefix", "for"].map(|name| format!("x-forwarded-{name}"));
    let sent = ["https", "444", "shop.test", "/p/x", "/p", "192.0.2.1"];
    for (route, expected, url) in [
        (
            "own",
            "https|444|inner.test|/own||192.0.2.1",
            "https://inner.test/own",
        ),
        (
            "all",
            "https|444|shop.test|/p/x|/p|192.0.2.1, 127.0.0.1",
            "https://shop.test/all",
        ),
    ] {
        let config = json!({"trust_forward_header": route == "all"});
        protect(&node, route, &origin, authorizer.address(), config);
        let mut request = get(&format!("/{route}"), "ann")
            .header("Host", "inner.test")
            .header("Forwarded", "for=192.0.2.1");
        for (name, value) in names.iter().zip(sent) {
            request = request.header(name, value);
        }
        node.proxy(&request).expecting(200);
        let call = authorizer.requests().pop().expect("a call");
        let told = names.each_ref().map(|name| call.header(name).unwrap_or_default());
        assert_eq!(told.join("|"), expected);
        assert_eq!(call.header("x-original-url"), Some(url));
        assert_eq!(call.header("forwarded").is_some(), route == "all");
    }
}

#[test]
fn a_login_leads_back_to_the_public_host_of_a_trusted_proxy() {
    let (origin, authorizer) = (Origin::start("origin"), authorizer());
    let config = json!({"signin_url": "https://$host/start"});
    for (trusted, host, port, expected) in [
        (
            "127.0.0.1",
            "shop.test, edge.test",
            "443",
            "shop.test/start?rd=https%3A%2F%2Fshop.test%2Fr",
        ),
        (
            "127.0.0.1",
            "shop.test",
            "444",
            "shop.test/start?rd=https%3A%2F%2Fshop.test%3A444%2Fr",
        ),
        (
            "127.0.0.1",
            "shop.test:445",
            "444",
            "shop.test/start?rd=https%3A%2F%2Fshop.test%3A445%2Fr",
        ),
        (
            "127.0.0.1",
            "shop.test/?",
            "444",
            "inner.test/start?rd=https%3A%2F%2Finner.test%3A8000%2Fr",
        ),
        (
            "192.0.2.1",
            "shop.test",
            "444",
            "inner.test/start?rd=http%3A%2F%2Finner.test%3A8000%2Fr",
        ),
    ] {
        let node = Node::single(&[("trusted_ips", trusted)]);
        protect(&node, "r", &origin, authorizer.address(), config.clone());
        let request = Request::get("/r")
            .header("Host", "inner.test:8000")
            .header("X-Forwarded-Proto", "https")
            .header("X-Forwarded-Host", host)
            .header("X-Forwarded-Port", port);
        let redirect = node.proxy(&request).expecting(302);
        assert_eq!(
            redirect.required_header("location"),
            format!("https://{expected}")
        );
        let call = authorizer.requests().pop().expect("a call");
        assert_eq!(call.header("x-forwarded-host"), Some("inner.test:8000"));
    }
}

#[test]
fn the_authorizer_gets_the_conditions_of_a_request_and_no_invented_agent() {
    let (origin, authorizer, node) = (Origin::start("origin"), authorizer(), Node::single(&[]));
    protect(&node, "r", &origin, authorizer.address(), json!({}));
    for (client, status) in [("ann", 200), ("403", 403), ("416", 416)] {
        let request = get("/r", client)
            .header("Range", "bytes=0-")
            .header("If-Match", "*");
        node.proxy(&request).expecting(status);
    }
    let calls = authorizer.requests();
    for name in ["range", "if-match"] {
        let sent: Vec<_> = calls.iter().map(|call| call.header(name).is_some()).collect();
        assert_eq!(sent, [true, true, true, false], "{name}");
    }
    assert_eq!(calls[0].header("user-agent"), None);
}

#[test]
fn the_service_gets_the_headers_of_the_authorizer_and_never_those_of_the_client() {
    let (origin, authorizer, node) = (Origin::start("origin"), authorizer(), Node::single(&[]));
    let names = ["X-Auth-Request-User", "X-Auth-Request-Groups", "Authorization"];
    for (route, mut config) in [
        ("listed", json!({"response_headers": names})),
        (
            "pattern",
            json!({"response_headers_regex": "^(X-Auth-|Authorization$)"}),
        ),
    ] {
        config["response_cookies"] = json!(["session"]);
        protect(&node, route, &origin, authorizer.address(), config);
        let forging = |who| {
            get(&format!("/{route}"), who)
                .header("X-Auth-Request-User", "forged")
                .header("x_auth_request_groups", "forged")
                .header("Connection", "x-auth-request-user")
        };
        let response = node.proxy(&forging("ann")).expecting(200);
        let cookies = response
            .headers
            .iter()
            .filter(|(name, _)| name.eq_ignore_ascii_case("set-cookie"));
        assert_eq!(
            cookies.map(|(_, value)| value).collect::<Vec<_>>(),
            ["session=new"]
        );
        let seen = response.json();
        assert_eq!(
            names.map(|name| echoed(&seen, name).join("|")),
            ["ann", "a|b", "Bearer inner"]
        );
        assert!(
            echoed(&seen, "X-Private").is_empty() && !response.text().contains("forged"),
            "{seen}"
        );

        let response = node.proxy(&forging("guest").header("X-Auth-Request-Groups", "forged"));
        assert!(echoed(&response.json(), "Authorization").is_empty());
        assert!(!response.expecting(200).text().contains("forged"));
    }
}

#[test]
fn a_refusal_reaches_the_client_as_with_traefik_or_as_with_nginx() {
    let (origin, authorizer, node) = (Origin::start("origin"), authorizer(), Node::single(&[]));
    let route = |name, config| protect(&node, name, &origin, authorizer.address(), config);
    route("whole", json!({}));
    for status in [302, 403, 503] {
        let refused = node.proxy(&get("/whole", &status.to_string())).expecting(status);
        assert_eq!(
            (refused.header("location"), &*refused.text()),
            (Some("/login"), "from the authorizer")
        );
    }

    route("status", json!({"refusal": "status"}));
    assert_eq!(
        node.fetch("/status").expecting(401).header("www-authenticate"),
        Some("Bearer")
    );
    assert_eq!(
        node.proxy(&get("/status", "403")).expecting(403).json()["message"],
        "Forbidden"
    );
    node.proxy(&get("/status", "302")).expecting(500);

    route("added", json!({"signin_url": "https://login.test/start?a=1"}));
    route(
        "own",
        json!({"signin_url": "https://$host/start?rd=$escaped_request_uri"}),
    );
    for (target, location) in [
        (
            "/added?x=1&y",
            "https://login.test/start?a=1&rd=http%3A%2F%2Fshop.test%2Fadded%3Fx%3D1%26y",
        ),
        ("/own?x", "https://shop.test/start?rd=%2Fown%3Fx"),
    ] {
        let redirect = node
            .proxy(&Request::get(target).header("Host", "shop.test"))
            .expecting(302);
        assert_eq!(
            (redirect.header("location"), redirect.header("set-cookie")),
            (Some(location), Some("session="))
        );
    }
    node.proxy(&get("/added", "403")).expecting(403);
    assert_eq!(origin.hits(), 0);

    for (config, error) in [
        (json!({"url": "https://$host/auth"}), "only in the query"),
        (json!({"url": "ftp://a.test"}), "not a URL of http"),
        (
            json!({"url": "http://a.test/?$cookie"}),
            "unknown variable 'cookie'",
        ),
        (
            json!({"url": "http://a.test", "response_headers": ["Content-Length"]}),
            "cannot be passed on",
        ),
    ] {
        assert_refused(&node, PLUGIN, config, error);
    }
}

#[test]
fn the_url_may_end_with_the_uri_of_the_request() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let authorizer = HttpServer::start(|request| {
        let status = if request.target == "/check/r/open?x=1" {
            200
        } else {
            403
        };
        (status, Vec::new(), String::new())
    });
    let url = format!("http://{}/check$request_uri", authorizer.address());
    protect(&node, "r", &origin, authorizer.address(), json!({ "url": url }));
    node.proxy(&Request::get("/r/a/../open?x=1")).expecting(200);
    node.proxy(&Request::get("/r/other?x=1")).expecting(403);
    assert_refused(
        &node,
        PLUGIN,
        json!({"url": "http://a.test$request_uri/x"}),
        "only in the query",
    );
}

#[test]
fn a_failing_authorizer_fails_the_request_and_holds_up_no_other() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[("workers", "1")]));
    let sending = |text: &'static str| {
        Listener::start(move |mut stream, _| {
            _ = stream.read(&mut [0; 4096])?;
            stream.write_all(text.as_bytes())
        })
    };
    let (garbage, broken) = (
        sending("no HTTP\r\n\r\n"),
        sending("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n"),
    );
    let silent = Listener::start(|mut stream, _| stream.read_to_end(&mut Vec::new()).map(drop));
    for (name, address, logged) in [
        ("down", ports::free(), "cannot connect"),
        ("garbage", garbage.address(), "no valid response"),
        ("broken", broken.address(), "the authorizer cannot be asked"),
        ("silent", silent.address(), "no response within"),
    ] {
        let timeout_ms = if name == "silent" { 2_000 } else { 600_000 };
        protect(&node, name, &origin, address, json!({"timeout": timeout_ms}));
        node.fetch(&format!("/{name}")).expecting(500);
        wait_logged(&node, logged);
    }
    assert_eq!(origin.hits(), 0);

    protect(
        &node,
        "waiting",
        &origin,
        silent.address(),
        json!({"timeout": 600_000}),
    );
    node.admin().publish("open", origin.address(), "/open");
    let (proxy, before) = (node.addresses().proxy, silent.connections());
    let waiting = thread::spawn(move || wire::send(proxy, &Request::get("/waiting")));
    eventually(DEADLINE, "the call", || {
        (silent.connections() > before).then_some(()).ok_or("none")
    });
    node.fetch("/open").expecting(200);
    silent.stop();
    waiting
        .join()
        .expect("no panic")
        .expect("a response")
        .expecting(500);
}

#[test]
fn the_request_timeout_of_a_route_covers_the_wait_for_the_authorizer() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let silent = Listener::start(|mut stream, _| stream.read_to_end(&mut Vec::new()).map(drop));
    protect(&node, "r", &origin, silent.address(), json!({"timeout": 60_000}));
    let limited = json!({"timeouts": {"request": 500}});
    node.admin().patch("/routes/r?wait=all", &limited).expecting(200);
    // The plugin's own timeout would give a 500.
    node.proxy(&get("/r", "ann")).expecting(504);
    assert_eq!(origin.hits(), 0);
}
