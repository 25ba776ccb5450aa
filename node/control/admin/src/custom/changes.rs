//! `/troop/records` and `/troop/changes`, for tools that compare the configuration themselves (`troop config
//! apply`). They read all records at one revision, send complete records in batches, and commit. Everything
//! becomes visible at one revision, and only if the configuration is as it was read. A change set is open at one
//! node and is lost with it; the leader removes its chunks later. Any node knows the outcome for an hour.

use crate::{
    context::ApiContext,
    endpoint::{ApiRequest, EndpointDef},
    error::{ApiError, ApiResult},
    options::Database,
    parsing::comment,
    response,
};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::task::spawn_blocking;
use troop_catalog::{Catalog, PluginCode};
use troop_store::{ReadView, Revision, read};
use troop_writer::{ChangeError, OpenChangeSet, Work, applied_at, applied_rows, joined, no_change, now_ms};

// `GET /troop/records`: lines of JSON: `{"revision": R, "router_flavor": …, "plugins": …}`, then
// `["services", {…}]` per record.
// `POST /troop/changes` `{"revision": R, "comment": …}`: opens a change set: `{"id": …}`.
// `POST /troop/changes/{id}` `{"changes": [{"entity", "id", "after"}]}`: `after` is the whole record, or null to
// delete it.
// `POST /troop/changes/{id}/commit`: `{"revision": N}`, or 409 when others changed the configuration.
// `GET /troop/changes/{id}`: `{"state": "open" | "committing" | "made" | "none", "revision": N}`.
// `DELETE /troop/changes/{id}`: deletes it.
pub(super) const ENDPOINTS: &[EndpointDef] = &[
    ("/troop/records", Method::GET, |api, request| {
        Box::pin(records(api, request))
    }),
    ("/troop/changes", Method::POST, |api, request| {
        Box::pin(open(api, request))
    }),
    ("/troop/changes/{id}", Method::POST, |api, request| {
        Box::pin(add(api, request))
    }),
    ("/troop/changes/{id}", Method::GET, |api, request| {
        Box::pin(state(api, request))
    }),
    ("/troop/changes/{id}", Method::DELETE, |api, request| {
        Box::pin(discard(api, request))
    }),
    ("/troop/changes/{id}/commit", Method::POST, |api, request| {
        Box::pin(commit(api, request))
    }),
];

const WITHOUT_DATABASE: &str = "this node runs with database = off: change its declarative_config and reload the node, send the document to \
                                POST /config, or unset database";

/// Bytes of one piece of the response.
const PIECE_BYTES: usize = 256 << 10;

async fn open(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    refuse_without_database(api)?;
    let since = request.payload.fields().get("revision").and_then(Value::as_u64);
    let since = since.ok_or_else(|| ApiError::bad("invalid option (revision: expected a revision)"))?;
    refuse_future(api, Revision::new(since)).await?;
    let mut author = request.author();
    if let Some(Value::String(text)) = request.payload.fields().get("comment") {
        author.comment = comment::parse(text)?;
    }
    let staging = api.writer().staging(author);
    let id = staging.id().to_string();
    let open = OpenChangeSet::new(Revision::new(since), staging);
    api.change_sets.open(&id, open)?;
    Ok(response::json(StatusCode::CREATED, &json!({ "id": id })))
}

/// Nothing can have changed after a revision that does not exist yet, so the guard of the change set would hold
/// whatever others write.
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

async fn add(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let open = api.change_sets.find(request.param(0))?;
    let mut unfinished = open.work.lock().await;
    let work = unfinished.as_mut().ok_or(ApiError::NotFound)?;
    let Some(Value::Array(changes)) = request.payload.fields().get("changes") else {
        return Err(ApiError::bad("invalid option (changes: expected an array)"));
    };
    let added = read(&*api.whole_store, |view| {
        api.catalog.check_code(view)?;
        let changes = work.read(&api.catalog, changes)?;
        Ok(work.add(&api.catalog, view, changes))
    });
    // If they cannot be read, nothing was added, and the client may go on without them.
    let added = check_unchanged(api, open.since, added)?;
    let ops = work.bulk_write.take_ops();
    let approved = added.and_then(|()| {
        read(&*api.whole_store, |view| {
            work.approval.check(&api.role, &api.catalog, view, &ops)
        })
    });
    let staged = match check_unchanged(api, open.since, approved) {
        Ok(_) => work.staging.add(ops).await,
        Err(refused) => Err(refused),
    };
    if let Err(api_error) = staged {
        // Without these changes, the others may not fit together. Closing the set makes room for another one.
        drop(api.change_sets.close(request.param(0)));
        if let Some(work) = unfinished.take() {
            work.staging.discard().await;
        }
        return Err(api_error.into());
    }
    work.count += changes.len();
    Ok(response::ok(&json!({ "changes": work.count })))
}

async fn state(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let id = request.param(0);
    // In this order: what is no longer being committed here has either been applied, or never will be.
    let state = api.change_sets.state(id);
    if state == Some("committing") {
        // A linearizable read would wait for the very change that is asked about.
        return Ok(response::ok(&json!({ "state": state })));
    }
    let (_, applied) = api.reading(request, |view, _| Ok(applied_at(view, id)?)).await?;
    Ok(response::ok(&match (applied, state) {
        (Some(revision), _) => json!({ "state": "made", "revision": revision.get() }),
        (None, Some(state)) => json!({ "state": state }),
        (None, None) => json!({ "state": "none" }),
    }))
}

async fn commit(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let _committing = api.change_sets.committing(request.param(0));
    let open = api.change_sets.close(request.param(0))?;
    let work = open.work.lock().await.take().ok_or(ApiError::NotFound)?;
    let Work {
        bulk_write,
        mut staging,
        mut approval,
        count,
    } = work;
    let rest = read(&*api.whole_store, |view| {
        let rest = bulk_write.finish(&api.catalog, view)?;
        approval.check(&api.role, &api.catalog, view, &rest)?;
        approval.finish(&api.role)?;
        Ok(rest)
    });
    let rest = check_unchanged(api, open.since, rest);
    let staged = match rest {
        Ok(mut rest) => {
            rest.extend(applied_rows(request.param(0), now_ms()));
            staging.add(rest).await
        }
        Err(error) => Err(error),
    };
    if let Err(error) = staged {
        staging.discard().await;
        return Err(error.into());
    }
    let revision = staging.commit(open.since).await?;
    let revision = revision.ok_or_else(|| changed_meanwhile(open.since))?;
    let info = api.wait_served(request, revision).await?;
    let document = json!({ "revision": revision.get(), "changes": count });
    Ok(info.on(response::ok(&document)))
}

async fn discard(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let open = api.change_sets.close(request.param(0))?;
    if let Some(work) = open.work.lock().await.take() {
        work.staging.discard().await;
    }
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// An error may result from reading a state that is newer than the one the change set was made for. Then that
/// is reported instead.
fn check_unchanged<T>(
    api: &ApiContext,
    since: Revision,
    result: Result<T, ChangeError>,
) -> Result<T, ChangeError> {
    match result {
        Err(_) if !api.store.unchanged_since(since)? => Err(changed_meanwhile(since)),
        result => result,
    }
}

fn changed_meanwhile(since: Revision) -> ChangeError {
    let text =
        format!("others changed the configuration after revision {since}; the change set was not applied");
    ChangeError::Conflict(text)
}

async fn records(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    api.ready_to_read(request).await?;
    let (store, catalog) = (Arc::clone(&api.store), Arc::clone(&api.catalog));
    let node_info = Arc::clone(&api.node_info);
    let reading = spawn_blocking(move || {
        // The schemas of plugins, for tools that compare a file with the records.
        let plugins = json!(node_info.installed_plugins());
        read(&*store, |view| record_lines(&catalog, view, plugins))
    });
    let record_lines = joined(reading.await)?;
    Ok(response::lines(stream::iter(record_lines).boxed()))
}

/// All records of one view as lines of JSON, in pieces.
fn record_lines(catalog: &Catalog, view: &dyn ReadView, plugins: Value) -> Result<Vec<Bytes>, ApiError> {
    let mut record_lines = Vec::new();
    let mut head = json!({
        "revision": view.revision().get(),
        // The same tools need to know the syntax of routes.
        "router_flavor": catalog.registry().flavor().as_str(),
        "plugins": plugins,
    });
    for stored in PluginCode::all(view)? {
        let code = PluginCode::read(&stored.bytes)?;
        head["plugins"][&code.name] = json!(code.files);
    }
    let mut piece = format!("{head}\n").into_bytes();
    for entity in catalog.registry().entities() {
        catalog.each(view, entity.name(), now_ms(), &mut |_, record| {
            let line = json!([entity.name(), record]).to_string();
            piece.extend_from_slice(line.as_bytes());
            piece.push(b'\n');
            if piece.len() >= PIECE_BYTES {
                record_lines.push(Bytes::from(std::mem::take(&mut piece)));
            }
            Ok(())
        })?;
    }
    record_lines.push(piece.into());
    Ok(record_lines)
}
