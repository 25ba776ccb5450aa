//! The leader's cached analysis of a guarded change, kept between checking rounds. The changed entities are read from
//! the history, or from the stored operations of an uncommitted rollout.

use super::revocations::Revocations;
use crate::{context::ApiContext, error::ApiError, history::changed_at};
use std::sync::Arc;
use troop_catalog::PLUGIN_CODE;
use troop_judge::{Change, ChangedRecord};
use troop_model::ENTITIES;
use troop_schema::Entity;
use troop_stdx::clock::now_ms;
use troop_store::{Key, ReadView};
use troop_writer::{
    guards::{PendingChange, StoredGuard},
    roles::Role,
};
use uuid::Uuid;

pub(super) struct WatchedChange {
    pub(super) change: Change,
    /// The role of the change's author. The author reads the guard's reason texts, so they may name only entities that
    /// this role can see.
    pub(super) role: Arc<Role>,
    /// Whether nodes compile a new proxy configuration for this change. They do not if only consumers and credentials change.
    pub(super) is_compiled: bool,
    /// If the change revokes a credential or a permission, this is the rest of the change, which an automatic undo
    /// triggered by errors would revert.
    pub(super) without_revocations: Option<Change>,
    /// Whether entities other than consumers and their credentials are changed: first for the whole change, then for
    /// the change without its revocations.
    pub(super) goes_beyond_callers: [bool; 2],
}

impl WatchedChange {
    pub(super) fn of_revision(
        api: &ApiContext,
        view: &dyn ReadView,
        guard: &StoredGuard,
    ) -> Result<Self, ApiError> {
        let (history, changed) = (view.history(), changed_at(&api.catalog, view, guard.revision)?);
        let mut records = Vec::new();
        for changed_record in &changed.records {
            records.push((
                changed_record.entity,
                changed_record.id,
                [changed_record.before(history)?, changed_record.after(history)?],
            ));
        }
        // The history does not say which plugin's code changed, so a placeholder stands for it.
        let has_code = changed.left_out.contains_key(PLUGIN_CODE);
        records.extend(has_code.then_some((PLUGIN_CODE, Uuid::nil(), [None, None])));
        Self::of(api, view, guard, &records)
    }

    /// Analyzes the pending change of an uncommitted rollout. `view` is the committed state, without the change.
    pub(super) fn of_rollout(
        api: &ApiContext,
        view: &dyn ReadView,
        guard: &StoredGuard,
        change: &PendingChange,
    ) -> Result<Self, ApiError> {
        let (changed, mut records) = (change.over(view), Vec::new());
        for (entity, id, _) in change.records() {
            let stored = |view: &dyn ReadView| match entity {
                PLUGIN_CODE => Ok(None),
                _ => api.catalog.stored(view, entity, id, now_ms()),
            };
            records.push((entity, id, [stored(view)?, stored(&changed)?]));
        }
        Self::of(api, view, guard, &records)
    }

    pub(super) fn of(
        api: &ApiContext,
        view: &dyn ReadView,
        guard: &StoredGuard,
        records: &[ChangedRecord<'_>],
    ) -> Result<Self, ApiError> {
        let model = api.model(view.revision())?;
        let role = Role::find(view, &guard.row.role)?.unwrap_or_else(Role::none);
        let visible = api.of_role(&role).visible(view).map(|visible| {
            let is_seen =
                |id: &Uuid| matches!(visible.get(&Key::record("routes", id.as_bytes())), Ok(Some(_)));
            model.ids("routes").filter(is_seen).collect()
        });
        let change_of =
            |part: &[&ChangedRecord<'_>]| Change::of(api.registry(), &model, part, Option::clone(&visible));
        let mut revocations = Revocations::default();
        for (entity, id, versions) in records {
            revocations.add(api.registry(), entity, *id, versions);
        }
        let (kept, all) = (revocations.into_excluded_from_undo(), Vec::from_iter(records));
        let rest = Vec::from_iter(
            records
                .iter()
                .filter(|changed_record| !kept.contains(&(changed_record.0, changed_record.1))),
        );
        let is_about_callers = |entity: &str| {
            api.registry()
                .entity(entity)
                .and_then(Entity::admission)
                .is_some()
        };
        Ok(WatchedChange {
            change: change_of(&all),
            is_compiled: all.iter().any(|changed_record| {
                changed_record.0 == PLUGIN_CODE || ENTITIES.contains(&changed_record.0)
            }),
            without_revocations: (!kept.is_empty()).then(|| change_of(&rest)),
            goes_beyond_callers: [&all, &rest].map(|part| {
                part.iter()
                    .any(|changed_record| !is_about_callers(changed_record.0))
            }),
            role,
        })
    }

    pub(super) fn revokes(&self) -> bool {
        self.without_revocations.is_some()
    }
}
