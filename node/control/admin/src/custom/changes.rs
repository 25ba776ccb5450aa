//! `/troop/changes`, for tools that diff the configuration themselves (`troop config apply`). A tool reads the
//! entities from `/troop/records`, uploads changed entities to a change set, and commits it. The commit is
//! atomic, and fails if the entities that the tool compared have changed. An open change set lives on one node and is
//! lost with that node; the leader removes its staged chunks later. Every node knows the outcome for an hour.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::{
        guards::mark,
        row::{Content, EndpointDef, handler},
    },
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    options::Database,
    parsing::comment,
    response,
    write_warnings::{Warnings, warnings_of},
};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use troop_api_types::changes::{
    AddedChanges, ChangeSetState, CommittedChangeSet, OpenedChangeSet, Selection, WITHOUT_CONSENT,
};
use troop_impact::Change;
use troop_schema::Record;
use troop_store::Revision;
use troop_writer::{CompleteChangeSet, KeptWrites, OpenChangeSet, applied_at, no_change};

// The protocol:
// * `POST /troop/changes` with `{"revision": R, "comment": …, "selection": …}` opens a change set and returns `{"id":
//   …}`. With `?dry_run=1`, the change set is validated as usual, but its commit writes nothing. With
//   `&impact=1`, that commit also returns the `impact`. With `"without_consent": true`, the commit returns 409 if the
//   changes need consent at that moment.
// * `POST /troop/changes/{id}` with `{"changes": [{"entity", "id", "after"}]}` adds changes. `after` is the whole
//   entity, or null to delete the entity.
// * `POST /troop/changes/{id}/impact` returns the `impact` of the changes so far, and leaves the change set open. It works once,
//   for a change set that was opened with `"preview": true`. A large change is thus sent only once.
// * `POST /troop/changes/{id}/commit` returns `{"revision": N}`, or 409 if another client changed the configuration.
// * `GET /troop/changes/{id}` returns `{"state": "open" | "committing" | "made" | "none", "revision": N}`.
// * `DELETE /troop/changes/{id}` discards the change set.
pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::post("/troop/changes", Needs::Write, handler!(open))
        .summary("Open a change set")
        .takes_dry_run()
        .takes_guard()
        .responds(201, Content::Object),
    EndpointDef::post("/troop/changes/{id}", Needs::Write, handler!(add))
        .summary("Add entities to a change set")
        .takes_dry_run(),
    EndpointDef::get("/troop/changes/{id}", Needs::AnyRole, handler!(state)).summary("State of a change set"),
    EndpointDef::delete("/troop/changes/{id}", Needs::Write, handler!(discard))
        .summary("Delete a change set")
        .takes_dry_run()
        .responds(204, Content::Nothing),
    EndpointDef::post("/troop/changes/{id}/impact", Needs::Write, handler!(impact))
        .summary("What an open change set would do to recent requests")
        .takes_dry_run(),
    EndpointDef::post("/troop/changes/{id}/commit", Needs::Write, handler!(commit))
        .summary("Apply a change set at one revision, or nothing of it")
        .takes_dry_run(),
];

const WITHOUT_DATABASE: &str = "this node runs with database = off: change its declarative_config and reload the node, send the document to \
                                POST /config, or unset database";

async fn open(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    refuse_without_database(api)?;
    let since = request.payload.fields().get("revision").and_then(Value::as_u64);
    let since = since.ok_or_else(|| ApiError::bad("invalid option (revision: expected a revision)"))?;
    refuse_future(api, Revision::new(since)).await?;
    let mut author = request.author();
    if let Some(Value::String(text)) = request.payload.fields().get("comment") {
        author.comment = comment::parse(text)?;
    }
    let selection = match request.payload.fields().get("selection") {
        None | Some(Value::Null) => Selection::default(),
        Some(selection) => Selection::deserialize(selection).map_err(|_| {
            ApiError::bad("invalid option (selection: expected an object with select_tags, ignore_tags, skip_consumers or keep_others)")
        })?,
    };
    let has_preview = request.payload.fields().get("preview") == Some(&Value::Bool(true));
    let kept_writes = if request.payload.fields().get(WITHOUT_CONSENT) == Some(&Value::Bool(true)) {
        KeptWrites::UntilCommit
    } else if request.wants_impact() || has_preview {
        KeptWrites::UntilPreview
    } else {
        KeptWrites::Never
    };
    let id = api.change_sets.open(
        &api.writer(),
        author,
        Revision::new(since),
        selection,
        kept_writes,
    )?;
    Ok(response::json(
        StatusCode::CREATED,
        &json!(OpenedChangeSet { id, has_preview }),
    ))
}

/// Rejects a base revision that does not exist yet. Nothing can have changed after such a revision, so the change set's
/// conflict check would pass no matter what other clients write.
async fn refuse_future(api: &ApiContext, since: Revision) -> Result<(), ApiError> {
    if *api.store.applied().borrow() >= since {
        return Ok(());
    }
    let now = api
        .store
        .linearize(api.options.read_timeout)
        .await
        .map_err(no_change)?;
    if now >= since {
        return Ok(());
    }
    let text = format!("invalid option (revision: {since} is in the future; the latest is {now})");
    Err(ApiError::bad(text))
}

pub(super) fn refuse_without_database(api: &ApiContext) -> Result<(), ApiError> {
    match api.options.database {
        Database::Off => Err(ApiError::other(StatusCode::METHOD_NOT_ALLOWED, WITHOUT_DATABASE)),
        Database::ByLastWrite | Database::Postgres => Ok(()),
    }
}

/// Looks up the open change set that the request names. The request's `dry_run` option must match the change set's,
/// because the audit log relies on that option to record every request that really writes.
fn find(api: &ApiContext, request: &ApiRequest) -> Result<Arc<OpenChangeSet>, ApiError> {
    let open = api.change_sets.find(&api.writer(), request.param(0))?;
    if open.is_dry_run != request.options.dry_run {
        return Err(ApiError::bad(
            "invalid option (dry_run: it must be as it was when the change set was opened; nothing was done)",
        ));
    }
    Ok(open)
}

async fn add(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let open = find(api, request)?;
    let Some(Value::Array(changes)) = request.payload.fields().get("changes") else {
        return Err(ApiError::bad("invalid option (changes: expected an array)"));
    };
    let count = api.change_sets.add(&api.writer(), &open, changes).await?;
    Ok(response::ok(&json!(AddedChanges { changes: count })))
}

async fn impact(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let open = find(api, request)?;
    let Some(ops) = open.take_kept().await? else {
        return Err(ApiError::bad(
            "only a change set that was opened with `preview` has an impact, and only once",
        ));
    };
    let changes = Change::of_ops(&ops).collect();
    drop(ops);
    let impact = api.impact(changes).await;
    open.touch();
    Ok(response::ok(&json!({ "impact": impact? })))
}

async fn state(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let id = request.param(0);
    // Read the local state before the store. Once this node has stopped committing a change set, the change set has
    // either been applied or never will be.
    let state = api.change_sets.state(id);
    if state == ChangeSetState::Committing {
        // Respond without reading the store, because a linearizable read would wait for the very commit that the client
        // is asking about.
        return Ok(response::ok(&json!(state)));
    }
    let (_, applied) = api.reading(request, |view, _| Ok(applied_at(view, id)?)).await?;
    let made = applied.map(|revision| ChangeSetState::Made {
        revision: revision.get(),
    });
    Ok(response::ok(&json!(made.unwrap_or(state))))
}

async fn commit(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let open = find(api, request)?;
    let CompleteChangeSet {
        mut plan,
        count,
        mut kept,
        conflict,
        committing,
    } = api.change_sets.complete(&api.writer(), &open).await?;
    if let Some(ops) = kept.take_if(|_| open.kept_writes == KeptWrites::UntilCommit && !open.is_dry_run) {
        plan.require_access_check(Arc::new(api.clone()), ops);
    }
    let guard = plan.guard().cloned().filter(|_| !open.is_dry_run);
    let committed = api
        .commit_unserved(request, plan, (&Record::new(), Warnings::default()))
        .await?;
    drop(committing);
    let committed = committed.ok_or(conflict)?.served(api, request).await?;
    let revision = committed.info.revision;
    let mut document = json!(CommittedChangeSet {
        revision: revision.get(),
        changes: count,
        warnings: match open.is_dry_run {
            true => committed.warnings.missing_secrets.clone(),
            false => warnings_of(api, revision),
        },
    });
    // The impact of a change that has been made can no longer be computed.
    if let Some(ops) = kept.filter(|_| open.is_dry_run) {
        let changes = Change::of_ops(&ops).collect();
        drop(ops);
        document["impact"] = json!(api.impact(changes).await?);
    }
    let mut response = committed.on(response::ok(&document));
    if let Some(guard) = guard {
        mark(&mut response, revision, guard.rollout.is_some());
    }
    Ok(response)
}

async fn discard(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let open = find(api, request)?;
    api.change_sets.discard(&open).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}
