//! `/troop/voters`, `/troop/certificates` and `/troop/downgrade`: changing the Raft voters, managing node certificates,
//! and preparing the cluster for a downgrade to an older version.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::{
        feature_level::{in_use::refuse_if_in_use, stored_defaults::drop_stored_defaults},
        row::{Content, EndpointDef, handler},
    },
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    node::{members::VoterChange, traits::NodeId},
    response,
};
use http::StatusCode;
use serde_json::{Value, json};
use troop_api_types::members::{ChangedVoters, Downgrade};
use troop_store::{
    Store,
    feature_level::{CLAIMS_LEVEL, KNOWN_LEVEL, read_level},
    read,
};
use troop_writer::{
    ChangeError,
    guards::{leave_level, release_level},
    no_change,
};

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
    EndpointDef::post("/troop/downgrade", Needs::Admin, handler!(allow_downgrade))
        .summary("Prepare the cluster for nodes of the version before this one"),
    EndpointDef::delete("/troop/downgrade", Needs::Admin, handler!(end_downgrade))
        .summary("End the preparation for an older version")
        .responds(204, Content::Nothing),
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

/// Prepares the cluster for a downgrade. The body, such as `{"level": 4}`, gives the feature level that the older
/// version supports.
async fn allow_downgrade(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let within = api.options.write_timeout;
    let wanted: Option<u32> = match request.payload.fields().get("level") {
        None | Some(Value::Null) => Some(1),
        Some(Value::String(text)) => text.parse().ok(),
        Some(value) => value.as_u64().and_then(|level| level.try_into().ok()),
    };
    let level = match wanted {
        Some(1) => {
            refuse_if_in_use(api, CLAIMS_LEVEL).await?;
            drop_stored_defaults(api, request, CLAIMS_LEVEL).await?;
            release_level(&api.whole_store, &request.actor, within).await?;
            api.cluster.allow_downgrade(true).await?
        }
        Some(level @ 4..KNOWN_LEVEL) => {
            refuse_if_in_use(api, level + 1).await?;
            drop_stored_defaults(api, request, level + 1).await?;
            leave_level(&api.whole_store, level + 1, &request.actor, within).await?;
            api.whole_store.linearize(within).await.map_err(no_change)?;
            read(&*api.whole_store, read_level)?.level
        }
        _ => {
            return Err(ApiError::bad(format!(
                "level: expected 1, or 4 to {}",
                KNOWN_LEVEL - 1
            )));
        }
    };
    if Some(level) > wanted.max(Some(CLAIMS_LEVEL)) {
        let text = format!("the cluster still has feature level {level}: try again");
        return Err(ChangeError::Unavailable(text).into());
    }
    Ok(response::ok(&json!(Downgrade { feature_level: level })))
}

async fn end_downgrade(api: &ApiContext, _: &ApiRequest) -> ApiResult {
    api.cluster.allow_downgrade(false).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}
