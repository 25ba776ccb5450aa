//! Feeds the deletions and creations from the history into [`LostFields`], and reports the losses that it finds as
//! incidents. Every member follows the history, but only the leader reports, so that the health verdict lists each loss
//! once.

use crate::leadership::leads;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;
use troop_catalog::{CurrentCatalog, decode};
use troop_cluster::cluster::Cluster;
use troop_health::lost_fields::{Loss, LostFields, Stored};
use troop_runtime::blocking;
use troop_schema::{Record, Registry};
use troop_stdx::clock::now_ms;
use troop_store::{Event, EventBody, EventsError, Key, ReadView, Revision, Store, ViewError, read};
use troop_telemetry::{
    background,
    incident::{self, IncidentKind::FieldsLost},
};
use uuid::Uuid;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How many revisions of the history a node replays when it starts, so that a restart does not clear a warning.
const REPLAYED_REVISIONS: u64 = 10_000;
/// How often losses are re-evaluated while no entity changes. Only the passing of time can end a loss then.
const RECHECK_AFTER_MS: u64 = 60_000;
const EVENTS_PER_READ: usize = 256;
const FAILURE: &str = "lost fields cannot be found";

pub async fn watch(cluster: Arc<Cluster>, store: Arc<dyn Store>, catalog: CurrentCatalog) {
    let (mut follower, mut reported) = (None::<Follower>, Vec::<Loss>::new());
    while let Some(is_leader) = leads(&cluster) {
        let (store, catalog, known) = (Arc::clone(&store), catalog.load(), follower.take());
        let advancing = blocking::spawn(move || advance(known, &*store, catalog.registry()));
        match advancing.await {
            Ok(Ok(next)) => follower = Some(next),
            // The next iteration replays what is left of the history.
            Ok(Err(EventsError::Compacted { .. })) => {}
            Ok(Err(error)) => background::retrying(FAILURE, &error),
            Err(error) => background::retrying(FAILURE, &error),
        }
        let reporting = follower.as_ref().filter(|_| is_leader);
        let losses = reporting
            .map(|current| current.losses.clone())
            .unwrap_or_default();
        for ended in reported
            .iter()
            .filter(|old| losses.iter().all(|new| new.id != old.id))
        {
            incident::resolve(FieldsLost, ended.id);
        }
        for loss in &losses {
            incident::report(FieldsLost, loss.id, || loss.detail.clone());
        }
        reported = losses;
        sleep(POLL_INTERVAL).await;
    }
}

fn advance(
    follower: Option<Follower>,
    store: &dyn Store,
    registry: &Registry,
) -> Result<Follower, EventsError> {
    let mut follower = match follower {
        Some(follower) => follower,
        None => Follower::replaying(store, registry)?,
    };
    let applied = *store.applied().borrow();
    while follower.position < applied {
        let page = store.events(follower.position, EVENTS_PER_READ)?;
        page.events
            .iter()
            .for_each(|event| follower.note(event, registry));
        if std::mem::replace(&mut follower.position, page.upto) >= page.upto {
            break;
        }
    }
    let now_ms = now_ms();
    if follower
        .checked_at_ms
        .is_none_or(|at_ms| now_ms.abs_diff(at_ms) >= RECHECK_AFTER_MS)
    {
        follower.losses = read(store, |view| follower.lost.losses(registry, &View(view), now_ms));
        follower.checked_at_ms = Some(now_ms);
    }
    Ok(follower)
}

#[derive(Default)]
struct Follower {
    lost: LostFields,
    /// All events up to this revision have been processed.
    position: Revision,
    losses: Vec<Loss>,
    /// When `losses` was computed, or `None` if an entity that can have troop-only fields has changed since.
    checked_at_ms: Option<u64>,
}

impl Follower {
    /// Builds a follower by replaying the recent history. It reads a few events at a time, because [`Store::events`]
    /// would load a large import all at once.
    fn replaying(store: &dyn Store, registry: &Registry) -> Result<Self, ViewError> {
        let mut follower = Follower {
            position: read(store, |view| view.revision()),
            ..Follower::default()
        };
        let first = follower.position.get().saturating_sub(REPLAYED_REVISIONS);
        let floor = read(store, |view| view.history().floor())?;
        let (mut revision, mut ordinal) = (Revision::new(first).max(floor), 0);
        loop {
            let mut events = read(store, |view| {
                view.history().from(revision, ordinal, EVENTS_PER_READ)
            })?;
            events.retain(|event| event.revision <= follower.position);
            let Some(last) = events.last() else {
                return Ok(follower);
            };
            (revision, ordinal) = (last.revision, last.ordinal + 1);
            events.iter().for_each(|event| follower.note(event, registry));
        }
    }

    fn note(&mut self, event: &Event, registry: &Registry) {
        let EventBody::Crud {
            schema,
            id,
            entity: after,
            old_entity: before,
            ..
        } = &event.body
        else {
            return;
        };
        let entity = registry
            .entity(schema)
            .filter(|entity| entity.has_troop_specific_fields());
        let (Some(entity), Ok(id), revision) = (entity, Uuid::from_slice(id), event.revision.get()) else {
            return;
        };
        self.checked_at_ms = None;
        if before.is_none() {
            self.lost.note_creation(entity, id, revision);
        } else if let (Some(before), None) = (before, after)
            && let Ok(record) = decode(entity.name(), before)
        {
            self.lost.note_deletion(entity, id, record, revision);
        }
    }
}

/// Gives `LostFields` access to the store. Anything that cannot be read counts as missing, since the store reports a
/// failing disk itself.
struct View<'v>(&'v dyn ReadView);

impl Stored for View<'_> {
    fn record(&self, entity: &str, id: Uuid) -> Option<Record> {
        let row = self.0.get(&Key::record(entity, id.as_bytes())).ok()??;
        decode(entity, &row.value).ok()
    }

    fn written_at_ms(&self, revision: u64) -> Option<u64> {
        Some(self.0.history().note(Revision::new(revision)).ok()??.at_ms)
    }
}
