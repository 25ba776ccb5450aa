//! Gives the gateway and the Lua runtime access to the pending rollout in the store.

use std::{path::Path, sync::Arc, time::Duration};
use troop_gateway::{PendingRecords, RolloutOptions, RolloutSource, RolloutStage};
use troop_lua::{ReadOver, Runtime};
use troop_store::{Key, ReadView, Revision, ViewError};
use troop_telemetry::incident::{self, IncidentKind};
use troop_writer::guards::{PendingChange, StoredGuard};
use uuid::Uuid;

/// How long a node keeps serving a rollout that the leader has not renewed. The leader renews it every two seconds, and
/// this timeout outlasts several elections.
const SILENCE_MAX: Duration = Duration::from_secs(30);

pub fn options(node: u64, data_dir: &Path, lua: Arc<Runtime>) -> RolloutOptions {
    RolloutOptions {
        source: Arc::new(StoredRollout { node, lua }),
        note: data_dir.join("tried-rollout"),
        silence_max: SILENCE_MAX,
    }
}

struct StoredRollout {
    node: u64,
    lua: Arc<Runtime>,
}

impl RolloutSource for StoredRollout {
    fn stage(&self, view: &dyn ReadView) -> Result<Option<RolloutStage>, ViewError> {
        let stage = StoredGuard::rollout(view)?.map(|guard| RolloutStage {
            id: guard.row.id,
            revision: guard.revision,
            renewed: guard.modified,
            percent: guard.percent_on(self.node),
        });
        Ok(stage.filter(|stage| stage.percent > 0))
    }

    fn has_any(&self, view: &dyn ReadView) -> Result<bool, ViewError> {
        Ok(!StoredGuard::rollouts(view)?.is_empty())
    }

    fn change(
        &self,
        view: &dyn ReadView,
        revision: Revision,
    ) -> Result<Option<Arc<dyn PendingRecords>>, ViewError> {
        let Some(guard) = StoredGuard::rollout(view)?.filter(|guard| guard.revision == revision) else {
            return Ok(None);
        };
        Ok(Some(Arc::new(StoredChange(PendingChange::read(view, &guard)?))))
    }

    fn problems(&self) -> Vec<String> {
        let incidents = incident::current().into_iter();
        let stuck = incidents.filter(|found| found.kind == IncidentKind::WorkerStuck);
        stuck
            .map(|found| format!("a worker is stuck: {}", found.detail))
            .collect()
    }

    fn set_served(&self, change: Option<Arc<dyn PendingRecords>>) {
        self.lua.set_pending(change.map(|change| {
            let records = change.records().into_iter();
            let keys: Vec<Key> = records
                .map(|(entity, id, _)| Key::record(entity, id.as_bytes()))
                .collect();
            let read_over: ReadOver = Arc::new(
                move |view: &dyn ReadView, reader: &mut dyn FnMut(&dyn ReadView)| {
                    change.read_over(view, reader)
                },
            );
            (keys, read_over)
        }));
    }
}

struct StoredChange(PendingChange);

impl PendingRecords for StoredChange {
    fn records(&self) -> Vec<(&str, Uuid, Option<&[u8]>)> {
        self.0.records().collect()
    }

    fn read_over(&self, view: &dyn ReadView, reader: &mut dyn FnMut(&dyn ReadView)) {
        reader(&self.0.over(view));
    }

    fn conflict(&self, view: &dyn ReadView) -> Result<Option<String>, ViewError> {
        self.0.conflict(view)
    }
}
