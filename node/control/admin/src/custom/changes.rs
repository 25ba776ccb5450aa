//! `/troop/records` and `/troop/changes`, for tools that diff the configuration themselves (`troop config apply`). A
//! tool reads all entities at one revision, uploads changed entities to a change set, and commits it. The commit is
//! atomic, and fails if the entities that the tool compared have changed. An open change set lives on one node and is
//! lost with that node; the leader removes its staged chunks later. Every node knows the outcome for an hour.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::{
        guards::mark,
        row::{Content, EndpointDef, Parameter, handler},
    },
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    options::Database,
    parsing::comment,
    response,
    write_warnings::{Warnings, warnings_of},
};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};
use troop_api_types::changes::{
    AddedChanges, ChangeSetState, CommittedChangeSet, OpenedChangeSet, RecordsHead, Selection,
};
use troop_catalog::{Catalog, PluginCode};
use troop_impact::Change;
use troop_runtime::blocking;
use troop_schema::Record;
use troop_stdx::clock::now_ms;
use troop_store::{ReadView, Revision, read};
use troop_writer::{
    CompleteChangeSet, OpenChangeSet, applied_at,
    guards::{PendingChange, StoredGuard},
    joined, no_change,
    roles::VisibleView,
};

// The protocol:
// * `GET /troop/records` returns JSON lines: first `{"revision": R, "router_flavor": …, "plugins": …}`, then a line
//   such as `["services", {…}]` for each entity.
// * `POST /troop/changes` with `{"revision": R, "comment": …, "selection": …}` opens a change set and returns `{"id":
//   …}`. With `?dry_run=1`, the change set is validated as usual, but its commit writes nothing. With
//   `&impact=1`, that commit also returns the `impact`.
// * `POST /troop/changes/{id}` with `{"changes": [{"entity", "id", "after"}]}` adds changes. `after` is the whole
//   entity, or null to delete the entity.
// * `POST /troop/changes/{id}/commit` returns `{"revision": N}`, or 409 if another client changed the configuration.
// * `GET /troop/changes/{id}` returns `{"state": "open" | "committing" | "made" | "none", "revision": N}`.
// * `DELETE /troop/changes/{id}` discards the change set.
pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::get("/troop/records", Needs::AnyRole, handler!(records))
        .summary("All entities as they are stored, at one revision")
        .parameters(&[
            Parameter::text(
                "expiry",
                "With `1`, an entity with a `ttl` also has its time of expiry, `expires_at_ms`.",
            ),
            Parameter::text("blocks", "With `1`, the blocks of callers are included."),
            Parameter::text(
                "with_rollout",
                "A pending roll-out of the first line's `rollouts`: the entities as its commit would leave them.",
            ),
        ])
        .responds(200, Content::Text("application/x-ndjson"))
        .errors(&[409]),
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
    EndpointDef::post("/troop/changes/{id}/commit", Needs::Write, handler!(commit))
        .summary("Apply a change set at one revision, or nothing of it")
        .takes_dry_run(),
];

const WITHOUT_DATABASE: &str = "this node runs with database = off: change its declarative_config and reload the node, send the document to \
                                POST /config, or unset database";

/// The approximate size of one chunk of the response body.
const CHUNK_BYTES: usize = 256 << 10;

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
    let id = api.change_sets.open(
        &api.writer(),
        author,
        Revision::new(since),
        selection,
        request.wants_impact(),
    )?;
    Ok(response::json(
        StatusCode::CREATED,
        &json!(OpenedChangeSet { id }),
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
        plan,
        count,
        kept,
        conflict,
        committing,
    } = api.change_sets.complete(&api.writer(), &open).await?;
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
    if let Some(ops) = kept {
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

async fn records(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let is_limited = api.role.limits().is_some_and(|rights| !rights.all);
    // The expiry time is opt-in, because the CLI of earlier releases would mistake it for a field of the entity.
    let with_expiry = request.query.is_on("expiry");
    // Caller blocks are opt-in. The 0.3.0 CLI rejects unknown entity types, so a single block would break every
    // pipeline that uses that CLI.
    let with_blocks = request.query.is_on("blocks");
    api.ready_to_read(request).await?;
    let (api, rollout) = (api.clone(), request.query.get("with_rollout").map(str::to_owned));
    let reading = blocking::spawn(move || {
        // Include the plugin schemas, which tools need to compare a configuration file with the stored entities.
        let plugins = api.node_info.installed_plugins();
        let lines = |view: &dyn ReadView| {
            let visible = api
                .role
                .limits()
                .map(|rights| VisibleView::of(view, api.registry(), rights));
            let view = visible.as_ref().map_or(view, |visible| visible as &dyn ReadView);
            record_lines(&api.catalog, view, plugins, is_limited, with_expiry, with_blocks)
        };
        read(&*api.whole_store, |view| {
            let Some(wanted) = rollout else { return lines(view) };
            let mut rollouts = StoredGuard::rollouts(view)?.into_iter();
            let guard = rollouts.find(|guard| guard.revision.to_string() == wanted);
            let ended = || ApiError::other(StatusCode::CONFLICT, "this roll-out is not pending");
            lines(&PendingChange::read(view, &guard.ok_or_else(ended)?)?.over(view))
        })
    });
    let record_lines = joined(reading.await)?;
    Ok(response::lines(stream::iter(record_lines).boxed()))
}

/// Serializes all entities in `view` as JSON lines, split into chunks.
fn record_lines(
    catalog: &Catalog,
    view: &dyn ReadView,
    plugins: BTreeMap<String, BTreeMap<String, String>>,
    limited_by_role: bool,
    with_expiry: bool,
    with_blocks: bool,
) -> Result<Vec<Bytes>, ApiError> {
    let mut record_lines = Vec::new();
    let mut head = RecordsHead {
        revision: view.revision().get(),
        router_flavor: Some(catalog.registry().flavor().as_str().to_owned()),
        plugins,
        omits_kubernetes: troop_writer::managed::has_controller(view)?,
        limited_by_role,
        rollouts: StoredGuard::rollouts(view)?
            .iter()
            .map(|guard| guard.revision.get())
            .collect(),
    };
    for stored in PluginCode::all(view)? {
        let code = PluginCode::read(&stored.bytes)?;
        head.plugins.insert(code.name, code.files);
    }
    let mut piece = format!("{}\n", json!(head)).into_bytes();
    let each = if with_expiry {
        Catalog::each_with_expiry
    } else {
        Catalog::each
    };
    let entities = catalog.registry().entities();
    for entity in entities.filter(|entity| with_blocks || entity.name() != troop_schema::CALLER_BLOCKS) {
        each(catalog, view, entity.name(), now_ms(), &mut |_, record| {
            if head.omits_kubernetes && troop_schema::managed::is_managed(entity.name(), &record) {
                return Ok(());
            }
            let line = json!([entity.name(), record]).to_string();
            piece.extend_from_slice(line.as_bytes());
            piece.push(b'\n');
            if piece.len() >= CHUNK_BYTES {
                record_lines.push(Bytes::from(std::mem::take(&mut piece)));
            }
            Ok(())
        })?;
    }
    record_lines.push(piece.into());
    Ok(record_lines)
}
