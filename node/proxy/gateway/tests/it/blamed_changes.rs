//! Which change the verdict names for 404s and 5xx.

use crate::{
    harness::TestGateway,
    origin::Origin,
    raw_client::{fetch, get, until},
};
use serde_json::json;
use troop_telemetry::incident::{self, IncidentKind};

fn loss_of(route: &str) -> Option<String> {
    let mut all = incident::current().into_iter();
    let found = all.find(|own| own.kind == IncidentKind::RouteLost && own.detail.contains(route));
    found.map(|own| own.detail)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misspelt_host_is_named_until_it_is_corrected_and_a_scanner_is_not() {
    let (harness, origin) = (TestGateway::plain().await, Origin::start("a"));
    let service = Some(harness.service(&origin, json!({})).await);
    let route = harness
        .route(
            "/cart",
            service,
            json!({"name": "misspelt", "hosts": ["shop.test"]}),
        )
        .await;
    let unused = harness.route("/admin", service, json!({"name": "scanned"})).await;
    let status = async |path: &str| {
        let request = format!("GET {path} HTTP/1.1\r\nHost: shop.test\r\n\r\n");
        fetch(harness.address(), &request).await.status
    };
    assert_eq!(status("/cart/a").await, 200);
    harness
        .update("routes", route, json!({"hosts": ["shpo.test"]}))
        .await;
    let revision = harness.gateway.served().borrow().get();
    harness.update("routes", route, json!({"tags": ["later"]})).await;
    harness.delete("routes", unused).await;
    until("the loss is named", async || {
        for path in ["/admin", "/.env", "/cart/0123456789abcdef"] {
            assert_eq!(status(path).await, 404);
        }
        loss_of("misspelt").is_some()
    })
    .await;
    let text = loss_of("misspelt").expect("a loss");
    let expected =
        format!("revision {revision}, such as GET shop.test/cart/…; the nearest route is misspelt");
    assert!(text.contains(&expected), "{text}");
    assert_eq!(loss_of("scanned"), None);
    harness
        .update("routes", route, json!({"hosts": ["shop.test"]}))
        .await;
    until("the loss has ended", async || loss_of("misspelt").is_none()).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_another_service_is_not_blamed() {
    let (harness, origin) = (TestGateway::plain().await, Origin::start("a"));
    harness.route_to("/", &origin, json!({"retries": 0})).await;
    let own = harness.gateway.served().borrow().get();
    harness.route_to("/geo", &origin, json!({})).await;
    until("the service fails", async || {
        assert_eq!(get(harness.address(), "/drop", "").await.status, 502);
        let failing = harness.gateway.status().traffic.failing_services();
        // On a slow machine, its own change is too long ago.
        assert!(
            failing
                .iter()
                .all(|one| one.follows_change == (one.revision == own)),
            "{failing:?}"
        );
        !failing.is_empty()
    })
    .await;
    harness.close().await;
}
