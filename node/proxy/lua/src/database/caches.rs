//! Invalidates `kong.cache` from the Raft log. When a record changes, every node removes the record's keys before it
//! reports that it serves the change. A node that missed changes because of compaction empties its whole cache.

use super::{Database, cache_keys};
use crate::modules::shared::{forget, forget_all};
use std::{sync::atomic::Ordering::SeqCst, time::Duration};
use tokio::time::sleep;
use troop_catalog::{Catalog, decode};
use troop_plugin_api::ClusterEvent;
use troop_store::{EventBody, EventsError, Store, Subscription};

/// The name of both the cache and its shared dictionary. It must match `pdk/cache.lua`.
const CACHE: &str = "kong_db_cache";

/// The key suffix with which `resty/mlcache.lua` marks that a callback is loading the value. If the mark has been
/// removed when the callback returns, the loaded value is not cached.
const LOADING: &str = "\0loading";

/// Kong: the cluster event channel that carries the cache keys to invalidate.
pub(crate) const INVALIDATIONS: &str = "invalidations";

/// How long to wait before retrying after this node's storage has failed to return changes.
const RETRY_DELAY: Duration = Duration::from_secs(1);

fn counter() -> String {
    format!("generation:{CACHE}")
}

/// Removes one key from this node's `kong.cache`, or all keys if `key` is `None`.
pub fn forget_cached(key: Option<&str>) {
    match key {
        Some(key) => forget(
            CACHE,
            &[format!("{CACHE}:{key}{LOADING}"), format!("{CACHE}:{key}")],
            &counter(),
        ),
        None => forget_all(CACHE, &format!("{CACHE}:"), &counter()),
    }
}

impl Database {
    /// Removes changed records from the caches as changes are applied. Runs until the store stops.
    pub async fn invalidate_caches(&self) {
        let store = &self.records.store;
        let mut subscription = Subscription::since_start(store.clone(), *self.known.borrow());
        let applied = store.applied();
        while subscription.wait().await {
            let now = *applied.borrow();
            if !self.has_caches.load(SeqCst) && subscription.generation() == store.generation() {
                // Nothing is cached, so the changes can be skipped. A script that starts caching later reads at least
                // this revision.
                subscription.skip_to(now);
                self.known.send_replace(now);
                continue;
            }
            match subscription.next().await {
                Ok(Some(page)) => {
                    let catalog = self.records.catalog.load();
                    let events = page.events.iter();
                    let keys = events.flat_map(|event| changed_keys(&catalog, &event.body));
                    let keys =
                        keys.flat_map(|key| [format!("{CACHE}:{key}{LOADING}"), format!("{CACHE}:{key}")]);
                    let keys: Vec<_> = keys.collect();
                    for event in &page.events {
                        if let EventBody::Crud { schema, id, .. } = &event.body {
                            self.entities.forget(schema, id);
                        }
                    }
                    if !keys.is_empty() {
                        forget(CACHE, &keys, &counter());
                    }
                    self.known.send_replace(page.upto);
                }
                Ok(None) => return,
                Err(EventsError::Compacted { .. }) => {
                    let now = *applied.borrow();
                    subscription.skip_to(now);
                    self.entities.forget_all();
                    forget_cached(None);
                    self.known.send_replace(now);
                }
                Err(EventsError::View(error)) => {
                    troop_telemetry::background::retrying("caches of Lua plugins get no changes", &error);
                    tracing::error!(%error, "changes cannot be read; caches of Lua plugins may be outdated");
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}

fn changed_keys(catalog: &Catalog, event: &EventBody) -> Vec<String> {
    match event {
        EventBody::Crud {
            schema,
            entity,
            old_entity,
            ..
        } => {
            let Some(table) = catalog.registry().entity(schema) else {
                return Vec::new();
            };
            let records = [entity, old_entity].into_iter().flatten();
            let records = records.filter_map(|bytes| decode(schema, bytes).ok());
            records
                .flat_map(|record| cache_keys::of(table, &record))
                .collect()
        }
        EventBody::Broadcast { channel, data, .. }
            if ClusterEvent::channel(channel) == Some(INVALIDATIONS) =>
        {
            let event = ClusterEvent::read(data);
            let key = event.map(|event| String::from_utf8_lossy(&event.data).into_owned());
            key.into_iter().collect()
        }
        EventBody::Broadcast { .. } => Vec::new(),
    }
}
