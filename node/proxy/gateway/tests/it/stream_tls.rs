//! TCP proxying for clients that use TLS.

use crate::{
    harness::any_port,
    raw_client::until,
    stream_proxying::{route, service, stream_gateway},
};
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};

/// A port scan, for example, or the health check of a load balancer.
#[tokio::test(flavor = "multi_thread")]
async fn a_connection_without_a_tls_handshake_reaches_no_backend() {
    let harness = stream_gateway(Vec::new()).await;
    let backend = TcpListener::bind(any_port()).await.expect("a port");
    let backend_address = backend.local_addr().expect("an address");
    let service = service(&harness, "tcp", backend_address, json!({})).await;
    let listener = harness.gateway.addresses()[1].address.ip().expect("a port");
    let fields = json!({"destinations": [{"port": listener.port()}]});
    route(&harness, &["tls"], service, fields).await;
    drop(TcpStream::connect(listener).await.expect("a connection"));
    let counters = || harness.gateway.status().counters();
    until("the session ends", async || {
        counters().connections_accepted == 1 && counters().connections_active == 0
    })
    .await;
    assert_eq!(counters().upstream_connects_total, 0);
    harness.close().await;
}
