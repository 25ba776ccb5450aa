//! `POST /troop/history/rollback`: the way back, as one change at one revision. `{"to": MOMENT}` restores the
//! records as they were then, `{"only": REVISION}` undoes one change and keeps the later ones. Nothing is
//! undone that was written after the request, or after `if_revision`: such records are a conflict. Tokens and
//! sessions stay as they are, except those of records that are deleted.

use super::{
    batch::{earlier_response, response_of},
    changes::refuse_without_database,
    history::reading,
};
use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{EndpointDef, handler},
    endpoint::ApiRequest,
    entities::read_response,
    error::{ApiError, ApiResult},
    history::{Goal, Moment, Rollback, RollbackPlan, RollbackRequest},
    parsing::{comment, payload::check_names},
    response,
    response_headers::ResponseInfo,
};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_catalog::PreparedWrite;
use troop_impact::Change;
use troop_stdx::clock::now_ms;
use troop_store::{Op, Revision};
use troop_writer::{ChangeError, Growth, no_change};

pub(super) const ENDPOINTS: &[EndpointDef] =
    &[
        EndpointDef::post("/troop/history/rollback", Needs::Admin, handler!(rollback))
            .summary("Restores the state of a revision, or undoes one")
            .takes_dry_run()
            .takes_guard()
            .takes_idempotency_key(),
    ];

/// How often it is prepared again when other records change at the same time.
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
        if !request.options.dry_run
            && let Some(earlier) = earlier_response(api, request)?
        {
            return Ok(response_of(earlier.record, ResponseInfo::at(earlier.revision)));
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
        let mut staging = api.writer().staging(author);
        let (mut work, mut changes) = (Rollback::new(plan), Vec::new());
        let prepared = loop {
            let (returned, step) = reading(api, move |catalog, view| {
                let step = work.step(catalog, view);
                Ok((work, step))
            })
            .await?;
            work = returned;
            match step {
                Ok(ops) if request.wants_impact() => changes.extend(Change::of_ops(&ops)),
                Ok(ops) if request.options.dry_run => drop(ops),
                Ok(mut ops) => {
                    ops.extend(key_rows(request, &mut work, since));
                    if let Err(error) = staging.add(ops).await {
                        break Err(error.into());
                    }
                }
                Err(error) => break Err(error),
            }
            if let Some(conditions) = work.conditions.take() {
                break Ok(conditions);
            }
        };
        let conditions = match prepared {
            Ok(conditions) => conditions,
            Err(error) => {
                staging.discard().await;
                // It may come from reading a state that others have changed meanwhile.
                if api.store.unchanged_since(since)? {
                    return Err(error);
                }
                failure = error;
                continue;
            }
        };
        if request.options.dry_run {
            let mut list = work.preview(request.query.is_on("secrets"));
            if request.wants_impact() {
                list.head["impact"] = json!(Growth::as_rollback(api.impact(changes)).await?);
            }
            return list.respond(api).await;
        }
        // With a key it is stored also that nothing was to be done: a repetition must not undo later changes.
        if work.changed.is_empty() && request.idempotency_key.is_none() {
            return Ok(read_response(&work.report(since), since));
        }
        if let Some(revision) = Growth::as_rollback(staging.commit_guarded(since, conditions)).await? {
            let info = api.wait_served(request, revision).await?;
            return Ok(info.on(response::ok(&work.report(revision))));
        }
    }
    Err(failure)
}

/// With the last changes: what the response to a repetition with the same `Idempotency-Key` is made of.
fn key_rows(request: &ApiRequest, work: &mut Rollback, since: Revision) -> Vec<Op> {
    let Some(key) = &request.idempotency_key else {
        return Vec::new();
    };
    let report = work.report(since).as_object().cloned().unwrap_or_default();
    let Some(conditions) = &mut work.conditions else {
        return Vec::new();
    };
    let mut prepared = PreparedWrite::of_record(report);
    key.store_with(&mut prepared, now_ms());
    conditions.guards.extend(prepared.guards);
    prepared.ops
}

fn wanted(request: &ApiRequest) -> Result<RollbackRequest, ApiError> {
    let (fields, now_ms) = (request.payload.fields(), now_ms());
    // Without a misspelt `entities`, everything would be rolled back.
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
        if_revision: text("if_revision")
            .map(|text| revision("if_revision", text))
            .transpose()?,
        now_ms,
    })
}
