//! Finds the revoked keys, passwords and secrets in the history. The history is read when a preview first needs them, and
//! later previews read only what was added since.

use crate::history_events::each_event;
use std::sync::{Mutex, MutexGuard, PoisonError};
use troop_access::Revoked;
use troop_catalog::{Catalog, decode};
use troop_store::{Event, EventBody, Revision, Store, ViewError, read};

#[derive(Default)]
pub(crate) struct RevokedSecrets(Mutex<Known>);

#[derive(Default)]
pub(crate) struct Known {
    pub(crate) revoked: Revoked,
    generation: u64,
    /// The first and the last revision that were read.
    read: (Revision, Revision),
}

impl RevokedSecrets {
    /// Returns the secrets that were revoked up to now. It blocks while it reads the history.
    pub(crate) fn current(
        &self,
        catalog: &Catalog,
        store: &dyn Store,
    ) -> Result<MutexGuard<'_, Known>, ViewError> {
        let (mut known, registry) = (
            self.0.lock().unwrap_or_else(PoisonError::into_inner),
            catalog.registry(),
        );
        read(store, |view| {
            let (history, generation) = (view.history(), store.generation());
            let floor = history.floor()?;
            let can_shrink = known.revoked.is_full() && floor > known.read.0;
            if known.generation != generation || known.read.1 == Revision::ZERO || can_shrink {
                *known = Known {
                    revoked: Revoked::default(),
                    generation,
                    read: (floor, Revision::ZERO),
                };
            }
            let after = known.read.1.max(Revision::new(floor.get().saturating_sub(1)));
            each_event(history, (after, view.revision()), &mut |event: &Event| {
                if let EventBody::Crud {
                    schema,
                    entity: after,
                    old_entity: Some(before),
                    ..
                } = &event.body
                    && let Some(entity) = registry.entity(schema).filter(|entity| Revoked::concerns(entity))
                    && let Ok(before) = decode(schema, before)
                {
                    let after = after.as_ref().and_then(|json| decode(schema, json).ok());
                    known.revoked.note(registry, entity, &before, after.as_ref());
                }
            })?;
            known.read.1 = view.revision();
            Ok::<_, ViewError>(())
        })?;
        Ok(known)
    }
}
