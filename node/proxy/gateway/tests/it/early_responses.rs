//! Responses that are sent before the request body was read.

use crate::{
    harness::{TestGateway, options},
    origin::Origin,
    raw_client::RawClient,
};
use serde_json::json;
use troop_gateway::GatewayOptions;
use troop_test_kit::response::Response as RawResponse;

const LARGE: usize = 8 << 20;

async fn harness() -> (TestGateway, Origin) {
    let limited = GatewayOptions {
        client_max_body_size_bytes: LARGE as u64,
        ..options()
    };
    let harness = TestGateway::build(limited, Vec::new()).await;
    let origin = Origin::start("a");
    harness.route_to("/a", &origin, json!({})).await;
    (harness, origin)
}

/// The response to a client that sends its whole body before it reads.
async fn sent_first(harness: &TestGateway, path: &str, bytes: usize) -> RawResponse {
    let mut client = RawClient::connect(harness.address()).await;
    client
        .send(format!("POST {path} HTTP/1.1\r\nHost: a\r\nContent-Length: {bytes}\r\n\r\n").as_bytes())
        .await;
    client.send(&vec![b'x'; bytes]).await;
    client.read_response().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_sends_its_whole_body_first_gets_the_error_response() {
    let (harness, _origin) = harness().await;
    for (path, bytes, status) in [
        ("/none", LARGE, 404),
        ("/a", LARGE + 1, 413),
        ("/a/../../b", LARGE, 400),
    ] {
        let response = sent_first(&harness, path, bytes).await;
        assert_eq!(
            (response.status, response.header("connection")),
            (status, Some("close")),
            "{path}"
        );
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_sends_its_whole_body_first_gets_an_early_upstream_response() {
    let (harness, _origin) = harness().await;
    assert_eq!(sent_first(&harness, "/a/early", LARGE).await.status, 413);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_unread_body_does_not_close_the_connection() {
    let (harness, _origin) = harness().await;
    let mut client = RawClient::connect(harness.address()).await;
    for _ in 0..2 {
        client
            .send(b"POST /none HTTP/1.1\r\nHost: a\r\nContent-Length: 11\r\n\r\n")
            .await;
        let refused = client.read_response().await;
        assert_eq!(
            (refused.status, refused.header("connection")),
            (404, Some("keep-alive"))
        );
        client.send(b"hello").await;
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        client.send(b" worldGET /a HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert_eq!(client.read_response().await.status, 200);
    }
    drop(client);
    harness.close().await;
}

/// A client that expects `100 Continue` may send another request instead of the body.
#[tokio::test(flavor = "multi_thread")]
async fn an_error_instead_of_100_continue_closes_the_connection() {
    let (harness, _origin) = harness().await;
    let mut client = RawClient::connect(harness.address()).await;
    client
        .send(b"POST /none HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n")
        .await;
    let refused = client.read_response().await;
    assert_eq!(
        (refused.status, refused.header("connection")),
        (404, Some("close"))
    );
    drop(client);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_has_one_connection_header() {
    let (harness, _origin) = harness().await;
    for (request, connection) in [
        ("GET /a HTTP/1.1\r\nHost: a\r\n\r\n", "keep-alive"),
        (
            "GET /a HTTP/1.1\r\nHost: a\r\nConnection: keep-alive, close\r\n\r\n",
            "close",
        ),
        (
            "GET /a HTTP/1.0\r\nConnection: keep-alive\r\nConnection: close\r\n\r\n",
            "close",
        ),
        (
            "POST /a HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
            "close",
        ),
    ] {
        let mut client = RawClient::connect(harness.address()).await;
        client.send(request.as_bytes()).await;
        let response = client.read_response().await;
        let values: Vec<&str> = response
            .headers
            .iter()
            .filter(|(name, _)| name == "connection")
            .map(|(_, value)| value.as_str())
            .collect();
        assert_eq!(values, [connection], "{request:?}");
    }
    harness.close().await;
}
