//! `/troop/voters` and `/troop/certificates`: changing the Raft voters, and managing node certificates.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{Content, EndpointDef, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    node::{members::VoterChange, traits::NodeId},
    response,
};
use http::StatusCode;
use serde_json::{Value, json};
use troop_api_types::members::ChangedVoters;

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::post("/troop/voters", Needs::Admin, handler!(change_voters))
        .summary("Promote, demote or replace members in one change"),
    EndpointDef::get("/troop/certificates", Needs::AllEntities, handler!(certificates))
        .summary("Certificates of the nodes and their CA"),
    EndpointDef::post("/troop/certificates/renew", Needs::Admin, handler!(renew))
        .summary("Give one node, or all, a new certificate"),
    EndpointDef::post(
        "/troop/certificates/authority",
        Needs::Admin,
        handler!(replace_authority),
    )
    .summary("Begin to replace the certificate authority of the nodes")
    .responds(202, Content::Object),
];

/// Promotes and demotes nodes in a single membership change. An example body is `{"promote": [4, 5], "demote": [1],
/// "remove": false}`.
async fn change_voters(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let remove = match request.payload.fields().get("remove") {
        None | Some(Value::Null) => false,
        Some(value) => value
            .as_bool()
            .or_else(|| value.as_str()?.parse().ok())
            .ok_or_else(|| ApiError::bad("remove: expected true or false"))?,
    };
    let change = VoterChange {
        promote: ids(request, "promote")?,
        demote: ids(request, "demote")?,
        remove,
    };
    if change.promote.is_empty() && change.demote.is_empty() {
        return Err(ApiError::bad("promote or demote: expected ids of nodes"));
    }
    let document = json!(ChangedVoters {
        promoted: change.promote.clone(),
        demoted: change.demote.clone(),
        removed: change.remove,
    });
    api.cluster.change_voters(change).await?;
    Ok(response::ok(&document))
}

/// Parses the node ids in the body field `name`. Each id may be a number or a numeric string.
fn ids(request: &ApiRequest, name: &str) -> Result<Vec<NodeId>, ApiError> {
    let id = |value: &Value| value.as_u64().or_else(|| value.as_str()?.parse().ok());
    let ids = match request.payload.fields().get(name) {
        None | Some(Value::Null) => Some(Vec::new()),
        Some(Value::Array(values)) => values.iter().map(id).collect(),
        Some(value) => id(value).map(|id| vec![id]),
    };
    ids.ok_or_else(|| {
        ApiError::bad(format!(
            "{name}: expected ids of nodes; GET /troop/nodes lists them"
        ))
    })
}

async fn certificates(api: &ApiContext, _: &ApiRequest) -> ApiResult {
    Ok(response::ok(&json!(api.cluster.certificates().await?)))
}

/// Renews the certificate of the node named in the body, such as `{"id": 3}`, or of all nodes if no id is given.
async fn renew(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let id = match ids(request, "id")?.as_slice() {
        [one] => Some(*one),
        [] if request.payload.fields().get("id").is_none_or(Value::is_null) => None,
        _ => {
            return Err(ApiError::bad(
                "id: expected the id of one node, or nothing for all",
            ));
        }
    };
    api.cluster.renew_certificates(id).await?;
    Ok(response::ok(&json!(api.cluster.certificates().await?)))
}

async fn replace_authority(api: &ApiContext, _: &ApiRequest) -> ApiResult {
    api.cluster.replace_authority().await?;
    let certificates = api.cluster.certificates().await?;
    Ok(response::json(StatusCode::ACCEPTED, &json!(certificates)))
}
