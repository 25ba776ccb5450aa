//! `POST /troop/history/rollback`: rolls the configuration back in one atomic change. `{"to": MOMENT}` restores
//! entities to their state at that point, and `{"only": REVISION}` undoes one change while keeping later changes. An
//! entity that was written after the request arrived, or after `if_revision`, causes a conflict instead of being rolled
//! back. Tokens and sessions are left alone, unless the entity that they belong to is deleted.

use super::{changes::refuse_without_database, history::reading};
use crate::{
    access::Needs,
    commit::Committed,
    context::ApiContext,
    custom::row::{EndpointDef, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    history::{Goal, Moment, Rollback, RollbackPlan, RollbackRequest},
    parsing::{comment, payload::check_names},
    write_warnings::Warnings,
};
use serde_json::{Value, json};
use std::{collections::HashSet, sync::Arc};
use troop_stdx::clock::now_ms;
use troop_store::Revision;
use troop_writer::{ChangeError, Growth, Reads, no_change};

pub(super) const ENDPOINTS: &[EndpointDef] =
    &[
        EndpointDef::post("/troop/history/rollback", Needs::Admin, handler!(rollback))
            .summary("Restores the state of a revision, or undoes one")
            .takes_dry_run()
            .takes_guard()
            .takes_idempotency_key(),
    ];

/// The maximum number of attempts to prepare a rollback when concurrent writes conflict with it.
const ATTEMPTS_MAX: u32 = 16;

const EXPECTED: &str = "invalid option (expected either to: a revision, time or age whose state is restored, or only: the revision to undo)";

async fn rollback(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    refuse_without_database(api)?;
    let wanted = Arc::new(wanted(request)?);
    let mut author = request.author();
    if let Some(Value::String(text)) = request.payload.fields().get("comment") {
        author.comment = comment::parse(text)?;
    }
    let mut upto = wanted.if_revision;
    let mut failure = ApiError::Change(ChangeError::Contended {
        attempts: ATTEMPTS_MAX,
    });
    for _ in 0..ATTEMPTS_MAX {
        api.store
            .linearize(api.options.read_timeout)
            .await
            .map_err(no_change)?;
        if let Some(response) = api.earlier_response(request)? {
            return Ok(response);
        }
        let wanted = Arc::clone(&wanted);
        let plan = reading(api, move |catalog, view| {
            RollbackPlan::new(catalog, view, wanted, upto)
        })
        .await?;
        upto = Some(plan.upto);
        let since = plan.since;
        let mut author = author.clone();
        author.comment.get_or_insert_with(|| plan.comment());
        let (empty, mut changes) = (api.writer().plan(author, since, Reads::Guarded), Vec::new());
        let listed = request.wants_impact().then_some(&mut changes);
        let (work, plan) = match Rollback::new(plan).add_to(api, empty, listed).await {
            Ok(planned) => planned,
            // The error may have been caused by a concurrent write, so try again.
            Err(error) if !api.store.unchanged_since(since)? => {
                failure = error;
                continue;
            }
            Err(error) => return Err(error),
        };
        let report = work.report(since).as_object().cloned().unwrap_or_default();
        // With an `Idempotency-Key`, even an empty rollback is committed to store its response. Otherwise a retry could
        // undo later changes.
        let committed = match plan.is_empty() && request.idempotency_key.is_none() {
            true => Some(Committed::nothing(since)),
            false => Growth::as_rollback(api.commit(request, plan, (&report, Warnings::default()))).await?,
        };
        let Some(committed) = committed else { continue };
        if !request.options.dry_run {
            return Ok(committed.respond_with(report));
        }
        let mut list = work.preview(request.query.is_on("secrets"));
        if request.wants_impact() {
            list.head["impact"] = json!(Growth::as_rollback(api.impact(changes)).await?);
        }
        return Ok(committed.on(list.respond(api).await?));
    }
    Err(failure)
}

fn wanted(request: &ApiRequest) -> Result<RollbackRequest, ApiError> {
    let (fields, now_ms) = (request.payload.fields(), now_ms());
    // Reject unknown fields. If a misspelled `entities` were ignored, the whole configuration would be rolled back.
    check_names(fields, &["to", "only", "entities", "if_revision", "comment"]).map_err(ApiError::bad)?;
    let text = |name| match fields.get(name) {
        None | Some(Value::Null) => None,
        Some(Value::String(text)) => Some(text.clone()),
        Some(other) => Some(other.to_string()),
    };
    let revision = |name: &str, text: String| {
        let revision = text.parse().map(Revision::new);
        revision.map_err(|_| {
            ApiError::bad(format!(
                "invalid option ({name}: expected a revision, got '{text}')"
            ))
        })
    };
    let goal = match (text("to"), text("only")) {
        (Some(to), None) => Goal::StateOf(Moment::parse("to", &to, now_ms)?),
        (None, Some(only)) => Goal::Without(revision("only", only)?),
        _ => return Err(ApiError::bad(EXPECTED)),
    };
    let entities = match fields.get("entities") {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::String(one)) => vec![one.clone()],
        Some(Value::Array(names)) if names.iter().all(Value::is_string) => names
            .iter()
            .filter_map(|name| name.as_str().map(str::to_owned))
            .collect(),
        Some(_) => {
            return Err(ApiError::bad(
                "invalid option (entities: expected texts such as routes/NAME)",
            ));
        }
    };
    Ok(RollbackRequest {
        goal,
        entities,
        kept: HashSet::new(),
        if_revision: text("if_revision")
            .map(|text| revision("if_revision", text))
            .transpose()?,
        now_ms,
    })
}
