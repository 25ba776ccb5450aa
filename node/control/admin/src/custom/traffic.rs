//! `GET /troop/traffic`: what the proxies of all nodes have done since their start. Clients that read it twice
//! get rates, as `troop top` does.

use crate::{
    context::ApiContext,
    endpoint::{ApiRequest, EndpointDef},
    error::ApiResult,
    node::traits::NodeTraffic,
    response,
};
use http::Method;
use serde_json::{Value, json};

pub(super) const ENDPOINTS: &[EndpointDef] = &[("/troop/traffic", Method::GET, |api, request| {
    Box::pin(traffic(api, request))
})];

async fn traffic(api: &ApiContext, _: &ApiRequest) -> ApiResult {
    let nodes = api.cluster.traffic().await;
    let nodes: Vec<Value> = nodes.iter().map(document).collect();
    Ok(response::ok(&json!({ "nodes": nodes })))
}

fn document(node: &NodeTraffic) -> Value {
    json!({ "id": node.node, "traffic": node.traffic })
}
