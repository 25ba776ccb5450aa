//! `/metrics`: metrics in Prometheus's text format. Kong: the Admin API and the Status API serve the same text. Proxy
//! and plugin metrics have Kong's names, and troop's own metrics are listed before them.

use super::status::resident_bytes;
use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{Content, EndpointDef},
    endpoint::ApiRequest,
    error::ApiResult,
    node::traits::{NodeInfo, Serving},
    response::{self, Body, Response},
};
use futures_util::{StreamExt as _, future::BoxFuture, stream};
use http::StatusCode;
use troop_store::Store;
use troop_telemetry::{Exposition, Kind, metric};

pub(super) const ENDPOINTS: &[EndpointDef] = &[EndpointDef::get("/metrics", Needs::AllEntities, show)
    .summary("Metrics of the proxy and the plugins, in Prometheus's text format")
    .responds(200, Content::Text("text/plain"))];

const CONTENT_TYPE: &str = "text/plain; charset=UTF-8";

/// A longer text is formatted while it is sent.
const WHOLE_MAX_BYTES: usize = 256 << 10;

fn show<'a>(api: &'a ApiContext, _call: &'a ApiRequest) -> BoxFuture<'a, ApiResult> {
    let response = metrics(&*api.store, &*api.serving, &*api.node_info);
    Box::pin(std::future::ready(Ok(response)))
}

pub(crate) fn metrics(store: &dyn Store, serving: &dyn Serving, node_info: &dyn NodeInfo) -> Response {
    let connections = node_info.connections();
    let mut text = Exposition::default();
    text.number(metric::APPLIED_REVISION, store.applied().borrow().get());
    text.number(metric::SERVED_REVISION, serving.served().borrow().get());
    text.number(metric::CLIENT_CONNECTIONS, connections.active);
    text.number(metric::REQUESTS_TOTAL, connections.total_requests);
    write_memory(node_info, &mut text);
    let (mut text, mut pieces) = (text.finish(), node_info.metrics().into_pieces());
    while text.len() < WHOLE_MAX_BYTES {
        let Some(piece) = pieces.next() else {
            return response::text(StatusCode::OK, CONTENT_TYPE, text);
        };
        text += &piece;
    }
    let pieces = stream::iter(std::iter::once(text).chain(pieces)).then(|piece| async {
        // A fast client would otherwise keep this thread for the whole scrape.
        tokio::task::yield_now().await;
        piece.into()
    });
    response::text(StatusCode::OK, CONTENT_TYPE, "").map(|_| Body::Stream(pieces.boxed()))
}

/// Writes Kong's Lua VM memory metric. Kong: it has one value per worker. troop has a single process, so it reports
/// that process's resident memory, as `/status` does.
fn write_memory(node_info: &dyn NodeInfo, text: &mut Exposition) {
    let identity = node_info.identity();
    let (node_id, pid) = (identity.node_id.to_string(), identity.pid.to_string());
    let labels = [("node_id", &*node_id), ("pid", &*pid), ("kong_subsystem", "http")];
    text.family(
        "kong_memory_workers_lua_vms_bytes",
        Kind::Gauge,
        "Memory of this process",
    );
    text.sample(&labels, resident_bytes());
}
