//! `/troop/admin-tokens`: the tokens that clients use for the Admin API. A new token is shown only once, and the
//! cluster stores its hash. An expired token is kept for a while, so that its users are told why it is rejected.

use crate::{
    access::{AdminToken, Needs, StoredToken, last_use_key, token_key, tokens},
    context::ApiContext,
    custom::row::{Content, EndpointDef, handler},
    endpoint::ApiRequest,
    entities::{deleted, read_response},
    error::{ApiError, ApiResult},
    parsing::payload::check_names,
    response,
    response_headers::ResponseInfo,
    write::WriteResult,
};
use http::StatusCode;
use serde_json::{Value, json};
use troop_api_types::access::{self, AdminTokenList, ListedAdminToken, NewAdminToken};
use troop_catalog::PreparedWrite;
use troop_schema::{Record, WriteContext};
use troop_stdx::clock::{WallTime, now_ms};
use troop_store::{Guard, Op, ReadView};
use troop_writer::roles::{Role, StoredRole, is_role_name};

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::get("/troop/admin-tokens", Needs::Admin, handler!(list)).summary("The Admin tokens"),
    EndpointDef::post("/troop/admin-tokens", Needs::Admin, handler!(create))
        .summary("Create an Admin token with `name`, `role` and `ttl_seconds`; it is shown once")
        .responds(201, Content::Object),
    EndpointDef::delete("/troop/admin-tokens/{id}", Needs::Admin, handler!(revoke))
        .summary("Revoke an Admin token")
        .responds(204, Content::Nothing)
        .takes_dry_run()
        .takes_idempotency_key(),
];

/// The maximum number of Admin tokens. It allows one token per person and CI pipeline in a large company.
const TOKENS_MAX: usize = 1_000;
const TTL_DEFAULT_SECONDS: u64 = 90 * 24 * 60 * 60;
/// The longest lifetime of a token is ten years, which outlasts any machine that stores the token.
const TTL_MAX_SECONDS: u64 = 3_650 * 24 * 60 * 60;
/// How long an expired token is kept.
const EXPIRED_KEPT_MS: u64 = 30 * 24 * 60 * 60 * 1_000;

async fn list(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let (revision, rows) = api
        .reading(request, |view, _| {
            let rows = tokens(view)?.into_iter().map(|(id, stored)| {
                let last_used_at = api.options.token_uses.last(view, &id)?;
                Ok(ListedAdminToken {
                    info: info(&id, &stored),
                    last_used_at: last_used_at.map(|at| at / 1_000),
                })
            });
            rows.collect::<Result<Vec<_>, ApiError>>()
        })
        .await?;
    Ok(read_response(&json!(AdminTokenList { tokens: rows }), revision))
}

fn info(id: &str, stored: &StoredToken) -> access::AdminToken {
    access::AdminToken {
        id: id.to_owned(),
        name: stored.name.clone(),
        role: stored.role.clone(),
        created_at: stored.created_at / 1_000,
        expires_at: stored.expires_at / 1_000,
    }
}

async fn create(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    check_names(request.payload.fields(), &["name", "role", "ttl_seconds"]).map_err(ApiError::bad)?;
    let text = |name: &str| match request.payload.fields().get(name).and_then(Value::as_str) {
        Some(text) if is_role_name(text) => Ok(text.to_owned()),
        _ => Err(ApiError::bad(format!(
            "{name}: expected letters, digits, '-', '_' and '.'"
        ))),
    };
    let (name, role) = (text("name")?, text("role")?);
    let (created_at, ttl_ms) = (now_ms(), ttl_seconds(request)? * 1_000);
    let token = AdminToken::generate();
    let stored = StoredToken::new(&token, &name, &role, created_at, created_at + ttl_ms);
    let document = json!(NewAdminToken {
        info: info(token.id(), &stored),
        token: token.to_text(),
    });
    let prepare = |view: &dyn ReadView, context: &mut WriteContext<'_>| {
        let existing = tokens(view)?;
        if Role::find(view, &role)?.is_none() {
            let text = format!("role: there is no '{role}'; GET /troop/admin-roles lists the roles");
            return Err(ApiError::bad(text));
        }
        let passed = api
            .cluster
            .trusted_time()
            .at_most(WallTime::from_ms(context.now_ms()));
        let is_old =
            |stored: &StoredToken| stored.expires_at.saturating_add(EXPIRED_KEPT_MS) <= passed.as_ms();
        let (old, remaining): (Vec<_>, Vec<_>) = existing.into_iter().partition(|(_, stored)| is_old(stored));
        if remaining.len() >= TOKENS_MAX {
            let text = format!("there are {TOKENS_MAX} Admin tokens, which is the limit; revoke some first");
            return Err(ApiError::other(StatusCode::CONFLICT, text));
        }
        let mut guards = Vec::new();
        let mut ops = vec![Op::Put {
            key: token_key(token.id()),
            value: stored.to_bytes().into(),
        }];
        let key = StoredRole::key(&role);
        if let Some(row) = view.get(&key)? {
            guards.push(Guard::RevisionIs {
                key: key.clone(),
                revision: row.modified,
            });
            // Rewrite the role's row unchanged, so that a concurrent deletion of the role sees a new revision and fails
            // its guard.
            ops.push(Op::Put {
                key,
                value: row.value,
            });
        }
        ops.extend(old.iter().flat_map(|(id, _)| removal(id)));
        Ok(Some(PreparedWrite {
            guards,
            ops,
            ..PreparedWrite::of_record(Record::new())
        }))
    };
    let respond = |done: WriteResult| {
        let info = ResponseInfo::at(done.revision);
        Ok(info.on(response::json(StatusCode::CREATED, &document)))
    };
    api.write(request, prepare, respond).await
}

fn ttl_seconds(request: &ApiRequest) -> Result<u64, ApiError> {
    let seconds = match request.payload.fields().get("ttl_seconds") {
        None | Some(Value::Null) => Some(TTL_DEFAULT_SECONDS),
        Some(Value::String(text)) => text.parse().ok(),
        Some(value) => value.as_u64(),
    };
    let seconds = seconds.filter(|seconds| (1..=TTL_MAX_SECONDS).contains(seconds));
    seconds.ok_or_else(|| {
        ApiError::bad(format!(
            "ttl_seconds: expected an integer between 1 and {TTL_MAX_SECONDS}"
        ))
    })
}

fn removal(id: &str) -> [Op; 2] {
    [token_key(id), last_use_key(id)].map(|key| Op::Delete { key })
}

async fn revoke(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let id = request.param(0);
    let prepare = |view: &dyn ReadView, _: &mut WriteContext<'_>| {
        if view.get(&token_key(id))?.is_none() {
            let text =
                format!("there is no Admin token with the id '{id}'; `troop admin-token list` shows the ids");
            return Err(ApiError::other(StatusCode::NOT_FOUND, text));
        }
        Ok(Some(PreparedWrite {
            ops: removal(id).into(),
            ..PreparedWrite::of_record(Record::new())
        }))
    };
    api.write(request, prepare, deleted).await
}
