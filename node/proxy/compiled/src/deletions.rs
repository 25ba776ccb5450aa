//! Remembers which consumers, credentials and services were deleted or changed recently, so that workers can
//! end their streams.
//!
//! A file without ids replaces entities by equal ones with new ids. An entity that the same change creates with the same
//! unique name or key is therefore recorded as the successor of the deleted one.

use arc_swap::ArcSwap;
use imbl::{HashMap, Vector};
use std::sync::Arc;
use troop_catalog::UniqueKey;
use troop_plugin_api::token_family;
use troop_schema::{Entity, Record, Registry, ttl::expires_at_ms};
use troop_store::{Event, EventBody, Key};
use uuid::Uuid;

/// How long a deletion is remembered. A request that was admitted before it may become a stream only after its upload and
/// its wait for the service.
const KEPT_MS: u64 = 10 * 60 * 1_000;
/// Beyond this many deletions, which take about 10 MB, the oldest are forgotten as soon as every worker has seen them.
const KEPT_MAX: usize = 100_000;
/// Workers look at the deletions every second.
const SEEN_MS: u64 = 10_000;

const TOKENS: &str = "oauth2_tokens";

#[derive(Default)]
pub struct Deletions {
    served: ArcSwap<RecentDeletions>,
    /// The entities that are deleted by changes which wait behind a large change set.
    pub(crate) ahead: ArcSwap<Vec<Uuid>>,
}

#[derive(Clone, Default)]
pub struct RecentDeletions {
    successors: HashMap<Uuid, Deletion>,
    /// When credentials were last changed, or took the place of a deleted one.
    changed: HashMap<Uuid, u64>,
    /// The deleted and changed ids with their times, oldest first.
    order: Vector<(u64, Uuid)>,
    /// How often the state was loaded without its events, so that deletions may be missing here.
    pub gaps: u64,
}

#[derive(Clone, Copy)]
struct Deletion {
    at_ms: u64,
    successor: Option<Uuid>,
}

/// What makes two entities the same for a client, whatever their ids.
#[derive(PartialEq, Eq, Hash)]
pub(crate) enum Name {
    Unique(Key),
    /// The address of a service that has no name.
    Address(String),
}

impl Deletions {
    pub fn recent(&self) -> Arc<RecentDeletions> {
        let (ahead, mut recent) = (self.ahead.load(), self.served.load_full());
        for id in ahead.iter() {
            let recent = Arc::make_mut(&mut recent);
            recent.successors.insert(
                *id,
                Deletion {
                    at_ms: 0,
                    successor: None,
                },
            );
            recent.order.push_back((0, *id));
        }
        recent
    }

    /// Records the events of whole revisions. Only the watcher calls this.
    pub(crate) fn record(&self, registry: &Registry, events: &[Event], now_ms: u64) {
        let replaces = |event: &Event| {
            matches!(
                event.body,
                EventBody::Crud {
                    old_entity: Some(_),
                    ..
                }
            )
        };
        if self.served.load().is_empty() && !events.iter().any(replaces) {
            return;
        }
        let mut recent = RecentDeletions::clone(&self.served.load());
        recent.forget_old(now_ms);
        for revision in events.chunk_by(|one, other| one.revision == other.revision) {
            recent.record(registry, revision, now_ms);
        }
        self.served.store(Arc::new(recent));
    }

    pub(crate) fn record_gap(&self) {
        // The new state may have the deleted entities again, so they are forgotten.
        let gaps = self.served.load().gaps + 1;
        self.served.store(Arc::new(RecentDeletions {
            gaps,
            ..RecentDeletions::default()
        }));
    }
}

impl RecentDeletions {
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// Returns the id that an entity has now, or `None` if the entity was deleted without a successor.
    pub fn current_id(&self, mut id: Uuid) -> Option<Uuid> {
        // This ends, because an id leaves the map when it becomes a successor.
        while let Some(deletion) = self.successors.get(&id) {
            id = deletion.successor?;
        }
        Some(id)
    }

    /// Whether the credential may have another secret or expiry than when a stream began.
    pub fn has_changed(&self, credential: Uuid) -> bool {
        self.changed.contains_key(&credential)
    }

    /// Whether the last token of this token's family was deleted before it expired. A refresh does that too, for a moment.
    pub fn lacks_token(&self, token: Uuid) -> bool {
        self.successors.contains_key(&token_family(token))
    }

    fn record_token(&mut self, id: Uuid, (old, new): (Option<&[u8]>, Option<&[u8]>), at_ms: u64) {
        let family = token_family(id);
        let has_expired = |json: &[u8]| {
            let record: Record = serde_json::from_slice(json).unwrap_or_default();
            expires_at_ms(&record).is_some_and(|end_ms| end_ms <= troop_stdx::clock::now_ms())
        };
        if new.is_some() {
            self.successors.remove(&family);
        } else if !old.is_some_and(has_expired) {
            self.successors.insert(
                family,
                Deletion {
                    at_ms,
                    successor: None,
                },
            );
            self.order.push_back((at_ms, family));
        }
    }

    fn record_change(&mut self, id: Uuid, at_ms: u64) {
        self.changed.insert(id, at_ms);
        self.order.push_back((at_ms, id));
    }

    fn record(&mut self, registry: &Registry, events: &[Event], at_ms: u64) {
        let (mut deleted, mut written) = (Vec::new(), Vec::new());
        for event in events {
            if let EventBody::Crud {
                schema,
                id,
                entity,
                old_entity,
                ..
            } = &event.body
                && let Some(table) = registry.entity(schema).filter(|table| permits_streams(table))
                && let Ok(id) = Uuid::from_slice(id)
            {
                if schema == TOKENS {
                    self.record_token(id, (old_entity.as_deref(), entity.as_deref()), at_ms);
                    continue;
                }
                if entity.is_some() && old_entity.is_some() && is_credential(table) {
                    self.record_change(id, at_ms);
                }
                match (entity, old_entity) {
                    (Some(new), _) => written.push((table, id, new)),
                    (None, old) => deleted.extend(old.iter().map(|old| (table, id, old))),
                }
            }
        }
        let mut holders = std::collections::HashMap::new();
        for (table, id, record) in written.iter().filter(|_| !deleted.is_empty()) {
            holders.extend(names(table, record).into_iter().map(|name| (name, *id)));
        }
        for (table, id, record) in deleted {
            let names = if holders.is_empty() {
                Vec::new()
            } else {
                names(table, record)
            };
            let successor = names.iter().find_map(|name| holders.get(name).copied());
            self.successors.insert(id, Deletion { at_ms, successor });
            self.order.push_back((at_ms, id));
            if let Some(successor) = successor.filter(|_| is_credential(table)) {
                self.record_change(successor, at_ms);
            }
        }
        for (table, id, _) in written {
            // A credential that was deleted and created again may have another secret.
            if self.successors.remove(&id).is_some() && is_credential(table) {
                self.record_change(id, at_ms);
            }
        }
    }

    fn forget_old(&mut self, now_ms: u64) {
        while let Some(&(at_ms, id)) = self.order.front() {
            let kept_ms = if self.order.len() > KEPT_MAX {
                SEEN_MS
            } else {
                KEPT_MS
            };
            if now_ms < at_ms + kept_ms {
                break;
            }
            self.order.pop_front();
            if self.changed.get(&id) == Some(&at_ms) {
                self.changed.remove(&id);
            }
            // The entity may have been created and deleted again since.
            if self
                .successors
                .get(&id)
                .is_some_and(|deletion| deletion.at_ms == at_ms)
            {
                self.successors.remove(&id);
            }
        }
    }
}

fn permits_streams(entity: &Entity) -> bool {
    matches!(entity.name(), "consumers" | "services" | TOKENS) || is_credential(entity)
}

/// Whether a plugin may authenticate clients with entities of this type. That includes the types of custom plugins.
pub(crate) fn is_credential(entity: &Entity) -> bool {
    entity.name() != "plugins"
        && entity.is_configuration()
        && entity.foreigns().any(|foreign| foreign.reference == "consumers")
}

pub(crate) fn names(entity: &Entity, json: &[u8]) -> Vec<Name> {
    let record: Record = serde_json::from_slice(json).unwrap_or_default();
    let keys = UniqueKey::all_of(entity, &record);
    if keys.is_empty() && entity.name() == "services" {
        let address = ["protocol", "host", "port", "path"].map(|field| record.get(field));
        return vec![Name::Address(serde_json::json!(address).to_string())];
    }
    keys.into_iter().map(|unique| Name::Unique(unique.key)).collect()
}
