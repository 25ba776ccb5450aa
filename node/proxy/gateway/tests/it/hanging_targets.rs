//! A target that hangs is named while its clients are still waiting, and one that holds long polls is not.

use crate::{
    harness::{TestGateway, options},
    origin::Origin,
    raw_client::{RawClient, get, until},
};
use serde_json::json;
use std::{
    num::NonZeroUsize,
    time::{Duration, Instant},
};
use troop_gateway::GatewayOptions;
use troop_telemetry::incident::{self, IncidentKind};

fn report_about(service: &str) -> Option<String> {
    let stuck = incident::current()
        .into_iter()
        .filter(|found| found.kind == IncidentKind::ServiceStuck);
    stuck
        .map(|found| found.detail)
        .find(|detail| detail.starts_with(&format!("service {service} ")))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hanging_target_is_named_before_any_timeout_and_until_it_responds() {
    let options = GatewayOptions {
        workers: NonZeroUsize::new(4).unwrap(),
        ..options()
    };
    let harness = TestGateway::build(options, Vec::new()).await;
    let origin = Origin::start("a");
    for name in ["prompt", "polls", "uploads"] {
        let service = harness.service(&origin, json!({"name": name})).await;
        harness
            .route(
                &format!("/{name}"),
                Some(service),
                json!({"request_buffering": false}),
            )
            .await;
    }
    for path in ["/prompt", "/uploads"].repeat(5) {
        get(harness.address(), path, "").await.expecting(200);
    }
    let mut clients = Vec::new();
    for request in [
        "GET /polls/hang HTTP/1.1\r\nHost: a\r\n\r\n",
        "POST /uploads HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n",
        "GET /prompt/hang HTTP/1.1\r\nHost: a\r\n\r\n",
    ] {
        let mut client = RawClient::connect(harness.address()).await;
        client.send(request.as_bytes()).await;
        clients.push(client);
    }
    let began = Instant::now();
    let report = loop {
        if let Some(report) = report_about("prompt") {
            break report;
        }
        assert!(
            began.elapsed() < Duration::from_secs(55),
            "the hang is not named before the timeout"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    println!("after {:?}: {report}", began.elapsed());
    assert!(
        report.contains(&format!("its target {}", origin.address)),
        "{report}"
    );
    get(harness.address(), "/prompt", "").await.expecting(200);
    until("the report ends", async || report_about("prompt").is_none()).await;
    assert_eq!([report_about("polls"), report_about("uploads")], [None, None]);
    harness.close().await;
}
