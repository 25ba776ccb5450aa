//! `/troop/encryption`: encryption at rest of the configuration.

use crate::{
    context::ApiContext,
    endpoint::{ApiRequest, EndpointDef},
    error::{ApiError, ApiResult},
    node::encryption::{EncryptionChange, EncryptionControl},
    response,
};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use std::sync::Arc;

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    ("/troop/encryption", Method::GET, |api, request| {
        Box::pin(status(api, request))
    }),
    ("/troop/encryption", Method::PUT, |api, request| {
        Box::pin(change(api, request))
    }),
    ("/troop/encryption/data-key", Method::POST, |api, request| {
        Box::pin(new_data_key(api, request))
    }),
];

fn control(api: &ApiContext) -> Result<Arc<dyn EncryptionControl>, ApiError> {
    let text = "this node does not know the state of encryption yet";
    let control = api.cluster.encryption();
    control.ok_or_else(|| ApiError::other(StatusCode::SERVICE_UNAVAILABLE, text))
}

async fn document(control: &dyn EncryptionControl) -> Result<Value, ApiError> {
    let status = control.status().await?;
    Ok(json!({
        "state": status.state,
        "key": status.key,
        "data_key": status.data_key,
        "plain_history": status.plain_history,
        "nodes_without_key": status.nodes_without_key,
    }))
}

async fn status(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    api.ready_to_read(request).await?;
    Ok(response::ok(&document(&*control(api)?).await?))
}

/// `{"state": "on"}` or `{"state": "off"}`.
async fn change(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let change = match request.payload.fields().get("state").and_then(Value::as_str) {
        Some("on") => EncryptionChange::On,
        Some("off") => EncryptionChange::Off,
        _ => return Err(ApiError::bad("invalid option (state: expected on or off)")),
    };
    begin(api, change).await
}

async fn new_data_key(api: &ApiContext, _: &ApiRequest) -> ApiResult {
    begin(api, EncryptionChange::NewDataKey).await
}

async fn begin(api: &ApiContext, change: EncryptionChange) -> ApiResult {
    let control = control(api)?;
    control.change(change).await?;
    Ok(response::json(StatusCode::ACCEPTED, &document(&*control).await?))
}
