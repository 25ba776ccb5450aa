//! The warnings about what is stored. The first call reads the indexed entities; each later one
//! applies only the changes since the last. All calls block.

use crate::{
    index::{Index, NAMED, names_of},
    relations::Check,
    warning::{Subject, Warning, drop_repeated},
};
use serde_json::Value;
use std::sync::{Arc, OnceLock};
use troop_catalog::{Catalog, CatalogError, decode};
use troop_store::{Event, EventBody, EventsError, Revision, Store, read};
use uuid::Uuid;

/// Consumers and credentials may be millions; they are looked up.
const INDEXED: [&str; 6] = [
    "services",
    "routes",
    "plugins",
    "upstreams",
    "targets",
    "listeners",
];
const EVENTS_PER_READ: usize = 1_000;
/// Of one change, whose response waits for them.
const CHECKED_MAX: usize = 100;
/// A revision is read into memory as a whole. Beyond this many events, reading the entities is cheaper.
const EVENTS_MAX: u32 = 2_000;

#[derive(Default)]
pub struct StoreLint(Option<State>);

struct State {
    generation: u64,
    revision: Revision,
    pass: FullPass,
}

/// A check of everything, which does not need the [`StoreLint`] while it runs. A change meanwhile copies the index.
#[derive(Clone, Default)]
pub struct FullPass {
    index: Arc<Index>,
    /// Shared until an entity changes that they may depend on.
    found: Arc<OnceLock<Vec<Warning>>>,
}

impl FullPass {
    /// The gravest first.
    pub fn run(&self, store: &dyn Store, catalog: &Catalog, now_ms: u64) -> Vec<Warning> {
        self.found
            .get_or_init(|| checked(&self.index, store, catalog, now_ms, |check| check.all()))
            .clone()
    }

    fn changed(&mut self) -> &mut Index {
        self.found = Arc::default();
        Arc::make_mut(&mut self.index)
    }
}

impl StoreLint {
    /// # Errors
    /// If the store cannot be read.
    pub fn full_pass(
        &mut self,
        store: &dyn Store,
        catalog: &Catalog,
        now_ms: u64,
    ) -> Result<FullPass, CatalogError> {
        Ok(self.current(store, catalog, now_ms)?.pass.clone())
    }

    /// Whether nothing was written since the last call.
    pub fn is_current(&self, store: &dyn Store) -> bool {
        self.0.as_ref().is_some_and(|state| {
            state.generation == store.generation() && state.revision == read(store, |view| view.revision())
        })
    }

    /// About what a revision has written, and what that does to other entities.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn of_revision(
        &mut self,
        store: &dyn Store,
        catalog: &Catalog,
        revision: Revision,
        now_ms: u64,
    ) -> Result<Vec<Warning>, CatalogError> {
        let before = Revision::new(revision.get().saturating_sub(1));
        if !has_few_events(store, before, revision) {
            return Ok(Vec::new());
        }
        let page = match store.events(before, 1) {
            Ok(page) => page,
            Err(EventsError::Compacted { .. }) => return Ok(Vec::new()),
            Err(EventsError::View(error)) => return Err(error.into()),
        };
        let own = page.events.iter().filter(|event| event.revision == revision);
        let (mut written, mut gone) = (Vec::<Subject>::new(), Vec::<(&str, String)>::new());
        for change in own.filter_map(Change::of).take(CHECKED_MAX) {
            let entity = change.subject.0;
            if INDEXED.contains(&entity) && change.after.is_some() {
                written.push(change.subject);
            }
            if NAMED.contains(&entity) && change.before.is_some() {
                let (before, after) = (value(change.before)?, value(change.after)?);
                let lost = names_of(&before).filter(|name| names_of(&after).all(|kept| kept != *name));
                gone.extend(lost.map(|name| (entity, name.to_owned())));
            }
        }
        if written.is_empty() && gone.is_empty() {
            return Ok(Vec::new());
        }
        let index = &*self.current(store, catalog, now_ms)?.pass.index;
        Ok(checked(index, store, catalog, now_ms, |check| {
            let mut found: Vec<Warning> = written
                .iter()
                .flat_map(|subject| check.around(*subject))
                .collect();
            for (entity, name) in &gone {
                let naming = index
                    .names
                    .iter()
                    .filter(|(_, names)| names.iter().any(|one| one.entity == *entity && one.name == *name));
                let of_naming = naming
                    .take(CHECKED_MAX)
                    .flat_map(|(subject, _)| check.one(*subject));
                found.extend(of_naming.filter(Warning::is_about_absence));
            }
            found
        }))
    }

    fn current(
        &mut self,
        store: &dyn Store,
        catalog: &Catalog,
        now_ms: u64,
    ) -> Result<&mut State, CatalogError> {
        let state = match self.0.take().and_then(|old| old.followed(store, catalog)) {
            Some(state) => state,
            None => State::read(store, catalog, now_ms)?,
        };
        Ok(self.0.insert(state))
    }
}

fn checked(
    index: &Index,
    store: &dyn Store,
    catalog: &Catalog,
    now_ms: u64,
    run: impl FnOnce(&mut Check<'_>) -> Vec<Warning>,
) -> Vec<Warning> {
    // After an error it is not known to be missing.
    let exists = |entity: &'static str, name: &str| {
        let selector = catalog.selector(entity, name);
        let found =
            selector.and_then(|selector| read(store, |view| catalog.find(view, entity, &selector, now_ms)));
        !matches!(found, Ok(None))
    };
    let mut warnings = run(&mut Check::new(index, catalog.registry().flavor(), &exists));
    warnings.sort();
    drop_repeated(&mut warnings);
    warnings
}

fn has_few_events(store: &dyn Store, after: Revision, upto: Revision) -> bool {
    read(store, |view| {
        let left = (after.get() + 1..=upto.get()).try_fold(EVENTS_MAX, |left, revision| {
            left.checked_sub(view.history().events_of(Revision::new(revision)).ok()?.max(1))
        });
        left.is_some()
    })
}

impl State {
    fn read(store: &dyn Store, catalog: &Catalog, now_ms: u64) -> Result<Self, CatalogError> {
        let generation = store.generation();
        read(store, |view| {
            let mut index = Index::default();
            for entity in INDEXED {
                catalog.each(view, entity, now_ms, &mut |id, record| {
                    index.put(catalog.registry(), (entity, id), &Value::Object(record));
                    Ok(())
                })?;
            }
            Ok(State {
                generation,
                revision: view.revision(),
                pass: FullPass {
                    index: Arc::new(index),
                    found: Arc::default(),
                },
            })
        })
    }

    /// `None` if everything has to be read again.
    fn followed(mut self, store: &dyn Store, catalog: &Catalog) -> Option<Self> {
        let latest = read(store, |view| view.revision());
        if latest < self.revision || !has_few_events(store, self.revision, latest) {
            return None;
        }
        while self.revision < latest {
            let page = store.events(self.revision, EVENTS_PER_READ).ok();
            let page = page.filter(|page| page.upto > self.revision)?;
            for change in page.events.iter().filter_map(Change::of) {
                let entity = change.subject.0;
                if !INDEXED.contains(&entity) {
                    if self
                        .pass
                        .index
                        .names
                        .values()
                        .flatten()
                        .any(|name| name.entity == entity)
                    {
                        self.pass.found = Arc::default();
                    }
                } else if change.after.is_none() {
                    self.pass.changed().remove(change.subject);
                } else {
                    self.pass
                        .changed()
                        .put(catalog.registry(), change.subject, &value(change.after).ok()?);
                }
            }
            self.revision = page.upto;
        }
        (store.generation() == self.generation).then_some(self)
    }
}

/// An event about an entity that matters here.
struct Change<'e> {
    subject: Subject,
    before: Option<&'e [u8]>,
    after: Option<&'e [u8]>,
}

impl<'e> Change<'e> {
    fn of(event: &'e Event) -> Option<Self> {
        let EventBody::Crud {
            schema,
            id,
            entity,
            old_entity,
            ..
        } = &event.body
        else {
            return None;
        };
        let name = INDEXED
            .into_iter()
            .chain(NAMED)
            .find(|name| *name == schema.as_str())?;
        Some(Change {
            subject: (name, Uuid::from_slice(id).ok()?),
            before: old_entity.as_deref(),
            after: entity.as_deref(),
        })
    }
}

fn value(bytes: Option<&[u8]>) -> Result<Value, CatalogError> {
    Ok(bytes.map(decode).transpose()?.map_or(Value::Null, Value::Object))
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_schema::Registry;
    use troop_store::MemoryStore;

    #[test]
    fn a_pass_is_kept_until_a_change_which_does_not_wait_for_it() {
        let catalog = Catalog::new(Arc::new(Registry::new(Vec::new()).unwrap()));
        let (store, mut lint) = (MemoryStore::new(), StoreLint::default());
        assert!(!lint.is_current(&store));
        let first = lint.full_pass(&store, &catalog, 0).unwrap();
        let mut second = lint.full_pass(&store, &catalog, 0).unwrap();
        assert!(first.run(&store, &catalog, 0).is_empty());
        assert!(lint.is_current(&store) && second.found.get().is_some());
        second.changed().own.insert(("routes", Uuid::nil()), Vec::new());
        assert!(second.found.get().is_none() && first.index.own.is_empty());
    }
}
