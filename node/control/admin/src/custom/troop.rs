//! `/troop/…`: endpoints for cluster status, membership, join tokens and node health. The CLI calls these endpoints and
//! prints their JSON responses unchanged.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{Content, EndpointDef, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    node::traits::{ClusterStatus, MemberRole, MemberStatus, NodeId, TokenInfo, TokenRequest},
    parsing::payload::check_names,
    response,
    write_warnings::add_warning,
};
use http::StatusCode;
use serde_json::{Value, json};
use std::time::Duration;
use troop_api_types::cluster::{ListedNode, NodeHealth, NodeList};
use troop_api_types::members::{JoinToken, JoinTokenList, NewJoinToken, NewLeader};
use troop_store::read;
use troop_writer::guards::StoredGuard;

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::get("/troop/status", Needs::AllEntities, handler!(status))
        .summary("Leader, term, indexes, members"),
    EndpointDef::get("/troop/digest", Needs::AllEntities, handler!(digest))
        .summary("Revision and digests of this node's state"),
    EndpointDef::get("/troop/nodes", Needs::AllEntities, handler!(nodes)).summary("The members"),
    EndpointDef::get("/troop/nodes/{id}", Needs::AllEntities, handler!(node)).summary("One member"),
    EndpointDef::delete("/troop/nodes/{id}", Needs::Admin, handler!(remove_node))
        .summary("Remove a member")
        .responds(204, Content::Nothing),
    EndpointDef::post("/troop/leader", Needs::Admin, handler!(transfer_leader))
        .summary("Transfer leadership to another node"),
    EndpointDef::get("/troop/tokens", Needs::Admin, handler!(tokens)).summary("The valid join tokens"),
    EndpointDef::post("/troop/tokens", Needs::Admin, handler!(create_token))
        .summary("Create a join token")
        .responds(201, Content::Object),
    EndpointDef::delete("/troop/tokens/{id}", Needs::Admin, handler!(revoke_token))
        .summary("Revoke a join token")
        .responds(204, Content::Nothing),
    EndpointDef::get("/troop/health", Needs::AnyRole, handler!(health)).summary("Health of this node"),
    EndpointDef::post("/troop/stop", Needs::Admin, handler!(stop))
        .summary("Drain and stop this node")
        .responds(202, Content::Message),
];

/// The default lifetime of a join token. It is short because a token is meant to be used right away.
const TTL_DEFAULT_SECONDS: u64 = 60 * 60;
/// The longest lifetime of a join token is thirty days. A longer-lived token would in effect be a password.
const TTL_MAX_SECONDS: u64 = 30 * 24 * 60 * 60;
/// The maximum number of uses of one join token. It is enough for all edge nodes of the largest cluster.
const USES_MAX: u64 = 1_000;

async fn status(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let status = api.cluster.status(request.options.local).await?;
    Ok(response::ok(&json!(status)))
}

/// Returns this node's revision with two hashes. Two nodes at the same revision have equal `digest` values exactly if
/// their states are equal. Equal `chain` values mean that they also applied the same changes in the same order.
async fn digest(api: &ApiContext, _: &ApiRequest) -> ApiResult {
    let summary = api.store.summary().map_err(ApiError::from)?;
    Ok(response::ok(&json!({
        "revision": summary.revision.get(),
        "digest": format!("{:032x}", summary.digest),
        "chain": format!("{:032x}", summary.chain),
    })))
}

fn listed(status: &ClusterStatus, member: &MemberStatus) -> ListedNode {
    ListedNode {
        member: member.clone(),
        leader: status.leader == Some(member.id),
    }
}

async fn nodes(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let status = api.cluster.status(request.options.local).await?;
    let nodes = status.members.iter().map(|member| listed(&status, member));
    Ok(response::ok(&json!(NodeList {
        nodes: nodes.collect(),
        quorum: Some(status.quorum),
    })))
}

async fn node(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let id = node_id(request)?;
    let status = api.cluster.status(request.options.local).await?;
    let member = status
        .members
        .iter()
        .find(|member| member.id == id)
        .ok_or_else(|| unknown_node(request))?;
    Ok(response::ok(&json!(listed(&status, member))))
}

async fn remove_node(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    api.cluster.remove_node(node_id(request)?).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Transfers leadership to the node named in the body, such as `{"id": 3}`, or to the most up-to-date voter if no id is
/// given.
async fn transfer_leader(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let to = match request.payload.fields().get("id") {
        None | Some(Value::Null) => None,
        Some(value) => {
            let text = value
                .as_str()
                .map(str::to_owned)
                .unwrap_or_else(|| value.to_string());
            let id = text.parse::<NodeId>();
            Some(id.map_err(|_| ApiError::bad("id: expected the number of a node"))?)
        }
    };
    let leader = api.cluster.transfer_leader(to).await?;
    Ok(response::ok(&json!(NewLeader { leader })))
}

fn node_id(request: &ApiRequest) -> Result<NodeId, ApiError> {
    request.param(0).parse().map_err(|_| unknown_node(request))
}

fn unknown_node(request: &ApiRequest) -> ApiError {
    let text = format!(
        "no node '{}' in this cluster; GET /troop/nodes lists them",
        request.param(0)
    );
    ApiError::other(StatusCode::NOT_FOUND, text)
}

async fn tokens(api: &ApiContext, _: &ApiRequest) -> ApiResult {
    let tokens = api.cluster.tokens().await?;
    let tokens = tokens.iter().map(join_token).collect();
    Ok(response::ok(&json!(JoinTokenList { tokens })))
}

fn join_token(token: &TokenInfo) -> JoinToken {
    JoinToken {
        id: token.id.clone(),
        role: token.role.as_str().to_owned(),
        expires_at: token.expires_at_ms / 1_000,
        uses: token.uses,
    }
}

async fn create_token(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let token = api.cluster.create_token(token_request(request)?).await?;
    let created = NewJoinToken {
        info: join_token(&token.info),
        token: token.token,
        join: token.join,
    };
    Ok(response::json(StatusCode::CREATED, &json!(created)))
}

fn token_request(request: &ApiRequest) -> Result<TokenRequest, ApiError> {
    check_names(request.payload.fields(), &["role", "ttl_seconds", "uses"]).map_err(ApiError::bad)?;
    let role = match request.payload.fields().get("role") {
        None | Some(Value::Null) => MemberRole::Voter,
        Some(value) => value
            .as_str()
            .and_then(MemberRole::from_word)
            .ok_or_else(|| ApiError::bad("role: expected voter, learner or edge"))?,
    };
    let seconds = number(request, "ttl_seconds", TTL_DEFAULT_SECONDS, TTL_MAX_SECONDS)?;
    let uses = number(request, "uses", 1, USES_MAX)?;
    let uses = u32::try_from(uses).expect("invariant: at most USES_MAX");
    Ok(TokenRequest {
        role,
        ttl: Duration::from_secs(seconds),
        uses,
    })
}

/// Reads the body field `name` as an integer from 1 to `max`. The value may be a JSON number or a form string.
fn number(request: &ApiRequest, name: &str, default: u64, max: u64) -> Result<u64, ApiError> {
    let value = match request.payload.fields().get(name) {
        None | Some(Value::Null) => return Ok(default),
        Some(Value::String(text)) => text.parse().ok(),
        Some(value) => value.as_u64(),
    };
    let fits = value.filter(|value| (1..=max).contains(value));
    fits.ok_or_else(|| ApiError::bad(format!("{name}: expected an integer between 1 and {max}")))
}

async fn revoke_token(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    api.cluster.revoke_token(request.param(0).to_owned()).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

async fn health(api: &ApiContext, _: &ApiRequest) -> ApiResult {
    let health = api.cluster.confirmed_health().await;
    let reason = health.reason().map(str::to_owned);
    let passes = |check: &Result<(), String>| reason.is_some().then_some(check.is_ok());
    let others = health
        .warnings
        .iter()
        .filter(|warning| Some(*warning) != reason.as_ref());
    let document = NodeHealth {
        healthy: Some(reason.is_none()),
        ready: passes(&health.ready),
        writable: passes(&health.writable),
        live: passes(&health.live),
        warnings: others.cloned().collect(),
        reason: reason.clone(),
    };
    let status = reason.map_or(StatusCode::OK, |_| StatusCode::SERVICE_UNAVAILABLE);
    Ok(response::json(status, &json!(document)))
}

async fn stop(api: &ApiContext, _: &ApiRequest) -> ApiResult {
    // An error only costs the warning, because a node with a damaged store must still stop.
    let rollout = read(&*api.whole_store, StoredGuard::rollout).ok().flatten();
    api.cluster.stop();
    let mut response = response::message(StatusCode::ACCEPTED, "draining, then stopping");
    if let Some(rollout) = rollout
        && let Ok(status) = api.cluster.status(true).await
        && rollout.percent_on(status.id) > 0
    {
        let revision = rollout.revision;
        let warning = format!("this node serves roll-out {revision}, which a restart of the node aborts");
        add_warning(&mut response, &warning);
    }
    Ok(response)
}
