//! Routes whose traffic is split between services by weight.

use crate::{
    harness::{TestGateway, options},
    origin::Origin,
    phased_plugin::PhasedPlugin,
    raw_client::{TIMEOUT, get},
    stream_proxying::{reply_to, service, stream_gateway, tcp_echo, udp_echo},
};
use http::HeaderName;
use serde_json::json;
use std::collections::BTreeSet;
use tokio::{net::UdpSocket, time::timeout};
use troop_expression::Flavor;
use troop_gateway::GatewayOptions;
use troop_plugin_api::Action;
use troop_router::ExplainRequest;

/// A share of a quarter is missed by all of them once in three trillion runs.
const REQUESTS: usize = 100;

/// The origins that respond to `/x`, and the statuses of other responses.
async fn outcomes(harness: &TestGateway) -> Vec<String> {
    let mut seen = BTreeSet::new();
    for _ in 0..REQUESTS {
        let response = get(harness.address(), "/x", "").await;
        seen.insert(response.echoed("origin ").unwrap_or(response.status.to_string()));
    }
    seen.into_iter().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_without_a_usable_service_keeps_its_share() {
    let harness = TestGateway::plain().await;
    let (a, b) = (Origin::start("a"), Origin::start("b"));
    let first = harness.service(&a, json!({})).await;
    let backends = json!([{"service": first}, {"service": "b"}, {"status": 403, "weight": 0}]);
    let route = harness.route("/x", None, json!({"backends": backends})).await;
    assert_eq!(outcomes(&harness).await, ["500", "a"]);
    let second = harness.service(&b, json!({"name": "b"})).await;
    assert_eq!(outcomes(&harness).await, ["a", "b"]);
    harness.update("services", second, json!({"name": "c"})).await;
    assert_eq!(outcomes(&harness).await, ["500", "a"]);
    harness.update("services", second, json!({"name": "b"})).await;
    harness.update("services", first, json!({"enabled": false})).await;
    assert_eq!(outcomes(&harness).await, ["500", "b"]);
    harness.insert("upstreams", json!({"name": "empty"})).await;
    harness.update("services", second, json!({"host": "empty"})).await;
    assert_eq!(outcomes(&harness).await, ["500", "503"]);
    harness.delete("services", second).await;
    assert_eq!(outcomes(&harness).await, ["500"]);
    for (backends, status) in [
        (json!([{"status": 403}]), 403),
        (json!([{"status": 403, "weight": 0}]), 500),
    ] {
        harness
            .update("routes", route, json!({"backends": backends}))
            .await;
        assert_eq!(get(harness.address(), "/x", "").await.status, status);
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plugins_and_filters_see_the_service_that_gets_the_request() {
    let plugin = PhasedPlugin::default().access(|exchange| {
        let name = exchange
            .info
            .service
            .and_then(|service| service.name)
            .unwrap_or_default();
        let name = troop_stdx::header_value(name).expect("a value");
        exchange
            .request
            .set_header(HeaderName::from_static("x-service"), name);
        Action::Continue
    });
    let (harness, _) = plugin.serve(options()).await;
    let (a, b) = (Origin::start("a"), Origin::start("b"));
    harness.service(&a, json!({"name": "a", "path": "/a"})).await;
    harness.service(&b, json!({"name": "b", "path": "/b"})).await;
    let set = |value: &str| json!({"request_headers": {"set": [{"name": "x-set", "value": value}]}});
    let backends = json!([{"service": "a", "weight": 3}, {"service": "b", "filters": set("b")}]);
    harness
        .route("/x", None, json!({"backends": backends, "filters": set("a")}))
        .await;
    for _ in 0..REQUESTS {
        let response = get(harness.address(), "/x/y", "").await;
        let origin = response.echoed("origin ").expect("an origin");
        let seen =
            ["x-service: ", "x-set: ", "target "].map(|line| response.echoed(line).unwrap_or_default());
        assert_eq!(seen, [origin.clone(), origin.clone(), format!("/{origin}/y")]);
    }
    assert!(a.hits() > b.hits() && b.hits() > 0, "{} {}", a.hits(), b.hits());
    let request = ExplainRequest {
        method: "GET".to_owned(),
        url: "http://a.test/x".to_owned(),
        headers: Vec::new(),
    };
    let explained = harness
        .gateway
        .status()
        .explain(&request)
        .expect("a valid request");
    assert_eq!(
        explained[0].hints,
        ["75% go to the service a", "25% go to the service b"]
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_lead_to_their_backends_in_every_flavor() {
    let (a, b) = (Origin::start("a"), Origin::start("b"));
    for router_flavor in [
        Flavor::Traditional,
        Flavor::TraditionalCompatible,
        Flavor::Expressions,
    ] {
        let options = GatewayOptions {
            router_flavor,
            ..options()
        };
        let harness = TestGateway::build(options, Vec::new()).await;
        for (origin, headers) in [
            (&a, json!(null)),
            (&b, json!([{"name": "x-canary", "value": "1"}])),
        ] {
            let backends = json!([{"service": harness.service(origin, json!({})).await}]);
            let rules = json!([{"path": {"prefix": "/x/"}, "headers": headers}]);
            harness
                .insert("routes", json!({"match": {"rules": rules}, "backends": backends}))
                .await;
        }
        for (lines, expected) in [("", "a"), ("X-Canary: 1\r\n", "b")] {
            let response = get(harness.address(), "/x/y", lines).await;
            assert_eq!(response.echoed("origin ").as_deref(), Some(expected));
            assert_eq!(response.echoed("target ").as_deref(), Some("/y"));
        }
        assert_eq!(get(harness.address(), "/xy", "").await.status, 404);
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_and_sessions_are_split_too() {
    let harness = stream_gateway(Vec::new()).await;
    for (protocol, backends) in [
        (
            "tcp",
            json!([{"service": "a"}, {"service": "b"}, {"service": "missing"}]),
        ),
        ("udp", json!([{"service": "c"}, {"service": "d"}])),
    ] {
        let route = json!({"protocols": [protocol], "match": {"order": "1"}, "backends": backends});
        harness.insert("routes", route).await;
    }
    for (tcp, udp) in [("a", "c"), ("b", "d")] {
        service(&harness, "tcp", tcp_echo(tcp).await, json!({"name": tcp})).await;
        service(&harness, "udp", udp_echo(udp).await, json!({"name": udp})).await;
    }
    let mut seen = BTreeSet::new();
    for _ in 0..REQUESTS {
        seen.insert(reply_to(harness.address(), b"x").await.unwrap_or_default());
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        socket
            .send_to(b"x", harness.gateway.datagram_addresses()[0])
            .await
            .expect("a datagram");
        let mut reply = [0; 3];
        timeout(TIMEOUT, socket.recv(&mut reply))
            .await
            .expect("a reply in time")
            .expect("a reply");
        seen.insert(String::from_utf8_lossy(&reply).into_owned());
    }
    assert_eq!(Vec::from_iter(seen), ["", "a:x", "b:x", "c:x", "d:x"]);
    harness.close().await;
}
