//! `/troop/guards`: lists guarded changes (changes that are undone automatically if traffic gets worse or no
//! confirmation arrives), confirms them, and undoes them early. A guard is identified by the revision of its change. A
//! role that is limited to some entities sees only the guards created with that role, and only `admin` can end the
//! guards of other roles.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{EndpointDef, Parameter, handler},
    endpoint::{ApiRequest, Handler},
    entities::read_response,
    error::{ApiError, ApiResult},
    guards::{Undo, commit, deadline_ms, keep, undo},
    response::{self, Response},
    response_headers::ResponseInfo,
};
use http::{HeaderName, StatusCode};
use serde_json::json;
use std::collections::HashSet;
use tokio::time::Instant;
use troop_api_types::guards::{GuardList, GuardState, GuardedChange, Rollout};
use troop_store::{Revision, Store, read, store::wait_applied};
use troop_writer::{
    guards::{GuardRequest, StoredGuard},
    no_change,
};

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::get("/troop/guards", Needs::AnyRole, handler!(list))
        .summary("Guarded changes: the pending ones, then the last that have ended")
        .parameters(&[Parameter::one_of("state", "Only pending ones", &["pending"])]),
    EndpointDef::get("/troop/guards/{revision}", Needs::AnyRole, handler!(show))
        .summary("The guard of the change at a revision"),
    EndpointDef::post(
        "/troop/guards/{revision}/confirm",
        Needs::Write,
        handler!(confirm),
    )
    .summary("Keep a guarded change, and end its guard"),
    EndpointDef::post("/troop/guards/{revision}/undo", Needs::Write, handler!(undo_now))
        .summary("Undo a guarded change now"),
];

/// The response header of a write that started a guarded change. Its value is the revision that identifies the guard.
const GUARD_HEADER: HeaderName = HeaderName::from_static("x-troop-guard");
/// The maximum number of ended guards in the list. Older guards can still be fetched by revision.
const ENDED_LISTED: usize = 100;

/// Runs the handler of a write that requests a guarded change, and adds the `x-troop-guard` header to the response if a
/// guard was created.
pub(crate) async fn guarded(
    api: &ApiContext,
    request: &ApiRequest,
    guard: &GuardRequest,
    handler: &Handler,
) -> ApiResult {
    let mut response = handler(api, request).await?;
    let info = response.extensions().get::<ResponseInfo>();
    let Some(revision) = info
        .map(|info| info.revision)
        .filter(|_| !request.options.dry_run)
    else {
        return Ok(response);
    };
    // Check that the stored guard belongs to this request. A write that changes nothing reports the revision of another
    // client's change.
    let belongs_to_request = |stored: &StoredGuard| {
        let may_be_repeated = request.idempotency_key.is_some() && stored.row.role == guard.role;
        stored.row.id == guard.id || may_be_repeated
    };
    if read(&*api.whole_store, |view| view.revision()) < revision {
        // A revision that this node has not applied yet can only come from this request's write, so the guard belongs
        // to this request.
        mark(&mut response, revision, guard.rollout.is_some());
    }
    let stored = read(&*api.whole_store, |view| StoredGuard::find(view, revision));
    if let Some(stored) = stored.ok().flatten().filter(belongs_to_request) {
        mark(&mut response, revision, stored.row.rollout.is_some());
    }
    Ok(response)
}

/// Adds the `x-troop-guard` header with `revision` to the response. A rollout also gets status 202, because it has not
/// changed any stored entity yet.
pub(super) fn mark(response: &mut Response, revision: Revision, is_rollout: bool) {
    response.headers_mut().insert(GUARD_HEADER, revision.get().into());
    if is_rollout {
        *response.status_mut() = StatusCode::ACCEPTED;
        if let Some(info) = response.extensions_mut().get_mut::<ResponseInfo>() {
            info.entity = None;
        }
    }
}

async fn list(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let with_ended = match request.query.get("state") {
        None => true,
        Some("pending") => false,
        Some(other) => {
            let text = format!("invalid option (state: expected pending, got '{other}')");
            return Err(ApiError::bad(text));
        }
    };
    let listing = api.reading(request, |view, _| {
        let mut guards = StoredGuard::pending(view)?;
        guards.retain(|guard| with_ended || shown_state(guard) == GuardState::Pending);
        let pending = guards.len();
        if with_ended {
            guards.extend(StoredGuard::ended(view)?);
        }
        // A committed rollout has two guard rows. List only the row that monitors the change after the commit.
        let committed = guards.iter().filter_map(|guard| guard.row.committed.as_ref());
        let committed: HashSet<u64> = committed.map(|rollout| rollout.revision).collect();
        guards.retain(|guard| is_visible(api, guard) && !committed.contains(&guard.revision.get()));
        guards.truncate(pending + ENDED_LISTED);
        Ok(guards)
    });
    let (revision, guards) = listing.await?;
    let data = guards.into_iter().map(|guard| document(api, guard)).collect();
    Ok(read_response(&json!(GuardList { data }), revision))
}

async fn show(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    api.ready_to_read(request).await?;
    let (revision, guard) = find(api, request)?;
    Ok(read_response(&json!(document(api, guard)), revision))
}

async fn confirm(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let (reason, mut ended) = (format!("confirmed by {}", request.actor), None);
    let mut guard = find_authorized(api, request).await?;
    if guard.is_pending() && guard.row.rollout.is_some() {
        ended = match commit(api, &guard, GuardState::Confirmed, &reason).await? {
            Ok(revision) => revision,
            Err(obstacle) => keep(api, &guard, (GuardState::Undone, &obstacle), &request.actor).await?,
        };
        if ended.is_none() {
            // Reload the guard, because the leader may have just committed the rollout.
            guard = find_authorized(api, request).await?;
        }
    }
    // Confirming a rollout commits it and starts monitoring the committed change. A repeated confirmation must not end
    // that monitoring.
    if shown_state(&guard) == GuardState::Pending && guard.row.rollout.is_none() {
        ended = keep(api, &guard, (GuardState::Confirmed, &reason), &request.actor).await?;
    }
    let accepted_states = [
        GuardState::Confirmed,
        GuardState::Passed,
        GuardState::Inconclusive,
    ];
    outcome(api, request, ended, &accepted_states).await
}

async fn undo_now(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let mut guard = find_authorized(api, request).await?;
    let mut reason = format!("requested by {}", request.actor);
    if let Some(comment) = &request.options.comment {
        reason = format!("{reason}: {comment}");
    }
    let mut undone = undo(api, &api.writer(), &guard, &reason, &request.actor).await?;
    if matches!(undone, Undo::Ended) && guard.row.rollout.is_some() {
        // Reload the guard and retry, because the leader may have just committed the rollout.
        guard = find_authorized(api, request).await?;
        undone = undo(api, &api.writer(), &guard, &reason, &request.actor).await?;
    }
    let obstacle = match undone {
        Undo::Done(revision) => return outcome(api, request, Some(revision), &[GuardState::Undone]).await,
        Undo::Ended => return outcome(api, request, None, &[GuardState::Undone]).await,
        Undo::Waits(later) => {
            format!("the guarded change of revision {later} has changed the same; undo that first")
        }
        Undo::Impossible(obstacle) => obstacle,
        Undo::Forbidden(refusal) => {
            let text = format!(
                "revision {} cannot be undone: {refusal}; nothing was changed, and the role 'admin' may undo it",
                guard.revision
            );
            return Err(ApiError::other(StatusCode::FORBIDDEN, text));
        }
    };
    Err(ApiError::NotRestored {
        reason: format!("revision {} cannot be undone: {obstacle}", guard.revision),
        hint: None,
    })
}

/// Builds the response for a guard that has ended. `ended` is the revision at which this request ended the guard, or
/// `None` if something else ended it. Returns 409 if the guard's final state is not in `wanted`.
async fn outcome(
    api: &ApiContext,
    request: &ApiRequest,
    ended: Option<Revision>,
    wanted: &[GuardState],
) -> ApiResult {
    let mut info = None;
    if let Some(revision) = ended {
        info = Some(api.wait_served(request, revision).await?);
        let applying = wait_applied(&*api.whole_store, revision);
        let applied = tokio::time::timeout(api.options.read_timeout, applying).await;
        if !matches!(applied, Ok(Ok(()))) {
            let served = Default::default();
            return Err(ApiError::NotServed { revision, served });
        }
    } else {
        let current = api.whole_store.linearize(api.options.read_timeout).await;
        current.map_err(no_change)?;
    }
    let (_, guard) = find(api, request)?;
    if !wanted.contains(&shown_state(&guard)) {
        let (state, reason) = (shown_state(&guard).as_str(), &guard.row.reason);
        let text = format!(
            "the guard of revision {} has ended as '{state}': {reason}",
            guard.revision
        );
        return Err(ApiError::other(StatusCode::CONFLICT, text));
    }
    let info = info.unwrap_or_else(|| ResponseInfo::at(guard.modified));
    Ok(info.on(response::ok(&json!(document(api, guard)))))
}

/// Finds the guard named in the request path, and fails unless the caller's role may end it.
async fn find_authorized(api: &ApiContext, request: &ApiRequest) -> Result<StoredGuard, ApiError> {
    let current = api.whole_store.linearize(api.options.read_timeout).await;
    current.map_err(no_change)?;
    let (_, guard) = find(api, request)?;
    if api.role.limits().is_some() && guard.row.role != api.role.name {
        let text = format!(
            "this change was made with the role '{}'; only that role and 'admin' may end its guard",
            guard.row.role
        );
        return Err(ApiError::other(StatusCode::FORBIDDEN, text));
    }
    Ok(guard)
}

/// Returns this node's current revision and the guard named in the request path.
fn find(api: &ApiContext, request: &ApiRequest) -> Result<(Revision, StoredGuard), ApiError> {
    let revision = request.param(0).parse().map_err(|_| ApiError::NotFound)?;
    let (now, found) = read(&*api.whole_store, |view| {
        (
            view.revision(),
            StoredGuard::find_latest(view, Revision::new(revision)),
        )
    });
    let found = found?.filter(|guard| is_visible(api, guard));
    let missing = || ApiError::other(StatusCode::NOT_FOUND, format!("revision {revision} has no guard"));
    Ok((now, found.ok_or_else(missing)?))
}

fn is_visible(api: &ApiContext, guard: &StoredGuard) -> bool {
    api.role.limits().is_none_or(|rights| rights.all) || api.role.includes(&guard.row.role)
}

/// Returns the state of a guard as the API reports it. A confirmed rollout needs no further decision, so it is reported
/// as confirmed even while its traffic is still monitored.
fn shown_state(guard: &StoredGuard) -> GuardState {
    match guard.row.confirmation() {
        Some(_) if guard.is_pending() => GuardState::Confirmed,
        _ => guard.row.state,
    }
}

fn document(api: &ApiContext, guard: StoredGuard) -> GuardedChange {
    let (is_pending, state) = (guard.is_pending(), shown_state(&guard));
    let elapsed = is_pending.then(|| api.guard_timers.elapsed(&guard, Instant::now().into_std()));
    let seconds = |ms: u64| ms.div_ceil(1_000);
    let row = guard.row;
    let total_ms = deadline_ms(&row);
    let (mut revision, mut at_ms, mut ended) = (guard.revision.get(), row.at_ms, guard.modified.get());
    let mut rollout = row.rollout.map(|rollout| Rollout {
        committed_revision: (!is_pending && row.state != GuardState::Undone).then_some(ended),
        ..rollout.progress
    });
    if let Some(committed) = row.committed {
        rollout = Some(Rollout {
            committed_revision: Some(revision),
            ..committed.progress
        });
        ended = if row.state == GuardState::Undone {
            ended
        } else {
            revision
        };
        (revision, at_ms) = (committed.revision, committed.at_ms);
    }
    GuardedChange {
        revision,
        state,
        reason: row.reason,
        actor: row.actor,
        role: row.role,
        comment: row.comment,
        at: at_ms as f64 / 1_000.0,
        guard_seconds: row.watch_ms.map(seconds),
        confirm_within_seconds: row.confirm_ms.map(seconds),
        remaining_seconds: elapsed
            .map(|elapsed| seconds(total_ms.saturating_sub(elapsed.as_millis() as u64))),
        is_comparing: row.is_comparing,
        traffic: row.traffic,
        measures: row.measures,
        ended_revision: (state != GuardState::Pending).then_some(ended),
        rollout,
    }
}
