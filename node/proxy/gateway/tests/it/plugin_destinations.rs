//! Requests that a plugin sends in another way than their service says.

use crate::{
    harness::options,
    origin::Origin,
    phased_plugin::PhasedPlugin,
    raw_client::{get, until},
    upstream_tls::tls_backend,
};
use http::{HeaderName, HeaderValue};
use serde_json::json;
use std::time::Duration;
use troop_plugin_api::{Action, Destination, Exchange, UpstreamEdits, UpstreamTimeouts};

/// Changes the requests to `/x` like this.
fn plugin(change: impl Fn(&mut UpstreamEdits) + Send + Sync + 'static) -> PhasedPlugin {
    PhasedPlugin::default().access(move |exchange| {
        change(exchange.request.edits_mut().upstream_mut());
        Action::Continue
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_can_choose_the_host_and_port() {
    let (a, b) = (Origin::start("a"), Origin::start("b"));
    let port = b.address.port();
    for (host, expected) in [
        ("127.0.0.1", format!("127.0.0.1:{port}")),
        ("localhost", format!("localhost:{port}")),
    ] {
        let plugin = plugin(move |edits| edits.destination = Some(Destination::Host(host.to_owned(), port)));
        let (harness, _) = plugin.serve(options()).await;
        harness.route_to("/x", &a, json!({"path": "/base"})).await;
        let response = get(harness.address(), "/x/c", "").await;
        assert_eq!(response.echoed("origin ").as_deref(), Some("b"), "{host}");
        assert_eq!(response.echoed("target ").as_deref(), Some("/base/c"));
        assert_eq!(response.echoed("Host: "), Some(expected));
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_can_choose_an_upstream_that_exists() {
    let choose = |exchange: &mut Exchange<'_>| {
        let known = ["u", "none"].map(|name| exchange.lookup().has_upstream(name));
        let early = &mut exchange.response_headers;
        let text = troop_stdx::header_value(format!("{known:?}")).expect("a value");
        early.add(HeaderName::from_static("x-known"), text);
        let edits = exchange.request.edits_mut().upstream_mut();
        edits.destination = Some(Destination::Upstream("u".to_owned()));
        Action::Continue
    };
    let (harness, _) = PhasedPlugin::default().access(choose).serve(options()).await;
    let (a, b) = (Origin::start("a"), Origin::start("b"));
    harness.upstream(&[b.address.to_string()], json!({})).await;
    harness.route_to("/y", &a, json!({})).await;
    let response = get(harness.address(), "/y", "").await;
    assert_eq!(response.header("x-known"), Some("[Some(true), Some(false)]"));
    assert_eq!(response.echoed("origin ").as_deref(), Some("b"));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_can_replace_forwarded_headers() {
    let plugin = plugin(|edits| {
        let name = HeaderName::from_static("x-forwarded-proto");
        edits.forwarded.push((name, HeaderValue::from_static("https")));
    });
    let (harness, _) = plugin.serve(options()).await;
    let origin = Origin::start("a");
    harness.route_to("/x", &origin, json!({})).await;
    let response = get(harness.address(), "/x", "").await;
    assert_eq!(response.echoed("X-Forwarded-Proto: ").as_deref(), Some("https"));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_can_set_timeouts_and_retries() {
    let plugin = plugin(|edits| {
        let long = Duration::from_secs(60);
        edits.timeouts = Some(UpstreamTimeouts {
            connect: long,
            write: long,
            read: Duration::from_millis(100),
        });
        edits.retries = Some(1);
    });
    let (harness, _) = plugin.serve(options()).await;
    let origin = Origin::start("a");
    harness.route_to("/x", &origin, json!({})).await;
    assert_eq!(get(harness.address(), "/x/hang", "").await.status, 504);
    until("one retry", async || origin.hits() == 2).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_can_send_requests_over_tls_and_verify_the_certificate() {
    let address = tls_backend().await;
    for (verify, status) in [(None, 502), (Some(false), 200), (Some(true), 502)] {
        let plugin = plugin(move |edits| {
            edits.tls = Some(true);
            edits.tls_verify = verify;
        });
        let (harness, _) = plugin.serve(options()).await;
        let service = json!({"host": "localhost", "port": address.port()});
        let service = harness.insert("services", service).await;
        harness.route("/x", Some(service), json!({})).await;
        for _ in 0..2 {
            let response = get(harness.address(), "/x", "").await;
            assert_eq!(response.status, status, "{verify:?}: {}", response.text());
        }
        harness.close().await;
    }
}
