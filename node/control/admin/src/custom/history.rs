//! `/troop/history`: shows who changed what, and at which revision. Secrets are masked unless the request has
//! `?secrets=1`. A point in the history can be given as a revision, a time or an age ([`Moment`]).

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{EndpointDef, Parameter, handler},
    endpoint::ApiRequest,
    entities::read_response,
    error::{ApiError, ApiResult},
    history::{
        ChangeList, ChangedRecords, EntryQuery, Moment, RecordFilter, RecordVersions, entry, first_kept,
        remove_before,
    },
    parsing::query::escape,
};
use http::StatusCode;
use serde_json::{Value, json};
use std::sync::Arc;
use troop_api_types::history::{DiffHead, HistoryPage, Purged};
use troop_catalog::Catalog;
use troop_runtime::blocking;
use troop_stdx::clock::now_ms;
use troop_store::{ReadView, Revision, read};
use troop_writer::{joined, no_change};

// The endpoints:
// * `GET /troop/history?entity=routes/NAME&since=2d&size=20` lists revisions, newest first.
// * `GET /troop/history/{revision}` shows everything that one revision changed.
// * `GET /troop/history/{revision}/diff?to=` shows the differences between two revisions.
// * `DELETE /troop/history?before=` removes older revisions.
pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::get("/troop/history", Needs::AllEntities, handler!(list))
        .summary("Who changed what, newest first")
        .errors(&[410])
        .parameters(LIST_PARAMETERS),
    EndpointDef::delete("/troop/history", Needs::Admin, handler!(purge))
        .summary("Removes older revisions permanently")
        .errors(&[410])
        .parameters(LIST_PARAMETERS)
        .takes_dry_run(),
    EndpointDef::get("/troop/history/{revision}", Needs::AllEntities, handler!(show))
        .summary("All that one revision changed"),
    EndpointDef::get(
        "/troop/history/{revision}/diff",
        Needs::AllEntities,
        handler!(diff),
    )
    .summary("What differs between two revisions")
    .errors(&[410])
    .parameters(&[
        Parameter::text("to", "A revision, a time or an age; default: now"),
        ENTITY,
    ]),
];

const ENTITY: Parameter = Parameter::text("entity", "`routes` or `routes/NAME`");
const LIST_PARAMETERS: &[Parameter] = &[
    Parameter::text("before", "A revision, a time or an age"),
    Parameter::text("since", "A revision, a time or an age"),
    ENTITY,
    Parameter::integer("size", "Revisions per page"),
];

const SIZE_DEFAULT: usize = 20;
const SIZE_MAX: usize = 1_000;

/// Runs `f` with a read view on a blocking thread, because reading the history can take seconds.
pub(super) async fn reading<R: Send + 'static>(
    api: &ApiContext,
    f: impl FnOnce(&Catalog, &dyn ReadView) -> Result<R, ApiError> + Send + 'static,
) -> Result<R, ApiError> {
    let (store, catalog) = (Arc::clone(&api.store), Arc::clone(&api.catalog));
    joined(blocking::spawn(move || read(&*store, |view| f(&catalog, view))).await)
}

async fn list(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let now_ms = now_ms();
    let moment = |name| {
        let text = request.query.get(name);
        text.map(|text| Moment::parse(name, text, now_ms)).transpose()
    };
    let (since, before) = (moment("since")?, moment("before")?);
    let size = request.query.size(SIZE_DEFAULT, SIZE_MAX)?;
    let run_time = request.query.is_on("run_time");
    let entity = request.query.get("entity").map(str::to_owned);
    api.ready_to_read(request).await?;
    let (revision, floor, page) = reading(api, move |catalog, view| {
        let (history, now) = (view.history(), view.revision());
        let end = Revision::new(now.get() + 1);
        let query = EntryQuery {
            filter: RecordFilter {
                run_time,
                ..RecordFilter::of(catalog, view, entity.as_slice(), now_ms)?
            },
            after: since.map_or(Ok(Revision::ZERO), |since| since.revision_or_start(history, now))?,
            before: match before {
                None => end,
                Some(Moment::Revision(revision)) => revision.min(end),
                Some(time) => Revision::new(time.revision_or_start(history, now)?.get() + 1),
            },
            size,
        };
        Ok((now, history.floor()?, query.read(catalog.registry(), view)?))
    })
    .await?;
    let next = page.before.map(|before| next_path(request, before));
    let document = json!(HistoryPage {
        data: page.entries,
        next,
        first_revision: floor.get()
    });
    Ok(read_response(&document, revision))
}

fn next_path(request: &ApiRequest, before: Revision) -> String {
    let parameters = ["entity", "since", "size", "run_time"].into_iter();
    let parameters =
        parameters.filter_map(|name| Some(format!("&{name}={}", escape(request.query.get(name)?))));
    format!("/troop/history?before={before}{}", parameters.collect::<String>())
}

async fn show(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let revision = request.param(0).parse().map(Revision::new);
    let revision = revision.map_err(|_| ApiError::bad("expected a revision in the path"))?;
    api.ready_to_read(request).await?;
    let (entry, records) = reading(api, move |catalog, view| {
        let history = view.history();
        let (registry, before) = (
            catalog.registry(),
            Revision::new(revision.get().saturating_sub(1)),
        );
        if history.complete_floor()? > revision && history.events_of(revision)? == 0 {
            return Err(ApiError::Compacted {
                after: before,
                floor: match history.floor()? {
                    floor if floor > revision => floor,
                    _ => history.complete_floor()?,
                },
            });
        }
        let found = entry(registry, history, revision, true)?.ok_or_else(|| {
            let text = format!("revision {revision} changed no records");
            ApiError::other(StatusCode::NOT_FOUND, text)
        })?;
        let filter = RecordFilter {
            run_time: true,
            ..RecordFilter::default()
        };
        Ok((
            found,
            ChangedRecords::between(history, registry, (before, revision), &filter)?,
        ))
    })
    .await?;
    differences(api, request, json!(entry.head), records).await
}

async fn diff(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let now_ms = now_ms();
    let from = Moment::parse("from", request.param(0), now_ms)?;
    let to = request
        .query
        .get("to")
        .map(|text| Moment::parse("to", text, now_ms));
    let (to, run_time) = (to.transpose()?, request.query.is_on("run_time"));
    let entity = request.query.get("entity").map(str::to_owned);
    api.ready_to_read(request).await?;
    let (head, records) = reading(api, move |catalog, view| {
        let (history, now) = (view.history(), view.revision());
        let from = from.revision(history, now)?;
        let to = to.map_or(Ok(now), |to| to.revision(history, now))?;
        if to < from {
            return Err(ApiError::bad(format!(
                "invalid option (to: revision {to} is before {from})"
            )));
        }
        let filter = RecordFilter {
            run_time,
            ..RecordFilter::of(catalog, view, entity.as_slice(), now_ms)?
        };
        let records = ChangedRecords::between(history, catalog.registry(), (from, to), &filter)?;
        Ok((
            json!(DiffHead {
                from: from.get(),
                to: to.get()
            }),
            records,
        ))
    })
    .await?;
    differences(api, request, head, records).await
}

/// Responds with each changed entity as it was before its first change and after its last change.
async fn differences(
    api: &ApiContext,
    request: &ApiRequest,
    head: Value,
    changed: ChangedRecords,
) -> ApiResult {
    let records = changed.records;
    let list = ChangeList {
        head,
        count: records.len(),
        with_secrets: request.query.is_on("secrets"),
        change_at: Box::new(move |catalog, view, at| {
            let record = records[at];
            let versions = RecordVersions {
                entity: record.entity,
                id: record.id,
                before: record.before(view.history())?,
                after: record.after(view.history())?,
            };
            Ok(versions.is_change(catalog)?.then_some(versions))
        }),
    };
    list.respond(api).await
}

/// Permanently removes old revisions from the history. This may take several Raft log entries, because each entry
/// removes a limited number of events.
async fn purge(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let text = request.query.get("before");
    let text = text.ok_or_else(|| {
        ApiError::bad("invalid option (before: name the first revision to keep, or a time)")
    })?;
    let now_ms = now_ms();
    let before = Moment::parse("before", text, now_ms)?;
    api.store
        .linearize(api.options.read_timeout)
        .await
        .map_err(no_change)?;
    let (below, floor) = reading(api, move |_, view| {
        let (history, now) = (view.history(), view.revision());
        let below = match before {
            Moment::Revision(_) => before.revision(history, now)?,
            Moment::Time(time_ms) => first_kept(history, time_ms, now_ms, now)?,
        };
        Ok((below, history.floor()?))
    })
    .await?;
    let mut removed_events = 0;
    if !request.options.dry_run {
        removed_events = remove_before(api, below, &request.actor).await?;
        tracing::info!(
            actor = request.actor,
            before = below.get(),
            "older revisions removed from the history"
        );
    }
    let document = json!(Purged {
        first_revision: below.max(floor).get(),
        removed_events,
    });
    Ok(read_response(&document, api.store.summary()?.revision))
}
