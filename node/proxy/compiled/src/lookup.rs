//! Looks up consumers, credentials and groups for plugins: first in the cache, then in the store.
//!
//! A hit returns at once. A miss reads the local store on the control runtime's blocking threads, so that a
//! slow disk delays one request and not the worker. The number of concurrent reads is limited.

pub mod background_tasks;
pub mod cache;
mod expired;
pub mod pending;
pub mod record_writer;
mod withheld;

use crate::{
    lookup::{
        cache::{
            CACHED_RECORDS, CERTIFICATE_NAMES, CachedEntity, Expiry, GROUPS, LookupCache, LookupKey, Withheld,
        },
        pending::PendingRecords,
        withheld::Without,
    },
    records::CONFIG_ENTITIES,
};
use http::HeaderValue;
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use troop_catalog::{Catalog, CatalogError, PLUGIN_CODE, PageQuery, Parent, Selector};
use troop_plugin_api::{
    Consumer, ConsumerGroup, ConsumerGroups, Credential, Groups, Lookup, LookupError, LookupFuture,
};
use troop_runtime::DiskReads;
use troop_schema::Record;
use troop_stdx::clock::now_ms;
use troop_store::{Event, ReadView, Revision, Store, read};
use uuid::Uuid;

/// The timeout for a read from the local store. Reads take microseconds to milliseconds, so a longer one means that the
/// disk hangs.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The page size for reading a consumer's ACL groups. Nearly every consumer fits in one page.
const GROUPS_PER_PAGE: usize = 1_000;

/// The page size for reading the history, which keeps one read short.
const EVENTS_PER_PAGE: usize = 256;
/// The search for expired keys reads about this many events of one revision, and skips the rest. The leader deletes only a few
/// hundred expired records of each kind in one revision, so a larger revision has another cause, such as a declarative file.
const EXPIRY_EVENTS_MAX: u32 = 16_384;

/// A function that tells whether an upstream with the given name exists.
pub type HasUpstream = dyn Fn(&str) -> bool + Send + Sync;

/// Looks up consumers, credentials and groups through a cache. Each node has one, which all workers share.
#[derive(Clone)]
pub struct ConsumerLookup {
    cache: Arc<LookupCache>,
    /// The cache for the entities in [`CACHED_RECORDS`]. It is the same as `cache`, except during a roll-out.
    record_cache: Arc<LookupCache>,
    store_reader: Arc<StoreReader>,
    upstreams: Option<Arc<HasUpstream>>,
}

#[derive(Clone)]
struct StoreReader {
    pending: Option<Arc<dyn PendingRecords>>,
    withheld: Withheld,
    store: Arc<dyn Store>,
    catalog: Catalog,
    reads: DiskReads,
}

impl ConsumerLookup {
    pub fn new(cache: Arc<LookupCache>, store: Arc<dyn Store>, catalog: Catalog, reads: DiskReads) -> Self {
        let withheld = Arc::clone(&cache.withheld);
        ConsumerLookup {
            record_cache: Arc::clone(&cache),
            cache,
            store_reader: Arc::new(StoreReader {
                pending: None,
                withheld,
                store,
                catalog,
                reads,
            }),
            upstreams: None,
        }
    }

    /// Returns a lookup that sees the store with a pending change applied. If the change touches no consumer data, as
    /// is usual, the already filled consumer cache is shared.
    pub fn over(&self, change: &Arc<dyn PendingRecords>) -> Self {
        let mut entities = change.records().into_iter().map(|(entity, ..)| entity);
        let is_config = entities.all(|entity| CONFIG_ENTITIES.contains(&entity) || entity == PLUGIN_CODE);
        let pending_cache = LookupCache::in_budget();
        ConsumerLookup {
            cache: Arc::clone(if is_config { &self.cache } else { &pending_cache }),
            record_cache: pending_cache,
            store_reader: Arc::new(StoreReader {
                pending: Some(Arc::clone(change)),
                ..StoreReader::clone(&self.store_reader)
            }),
            upstreams: None,
        }
    }

    /// Applies committed events to the separate cache that [`ConsumerLookup::over`] created.
    pub fn invalidate_after(&self, events: &[Event]) {
        for event in events {
            self.record_cache.invalidate_after(&event.body);
        }
    }

    pub fn with_upstreams(self, upstreams: Arc<HasUpstream>) -> Self {
        ConsumerLookup {
            upstreams: Some(upstreams),
            ..self
        }
    }

    /// Reads a record from the store, bypassing the cache. Background tasks use this.
    pub fn read_record(
        &self,
        entity: &'static str,
        id: Uuid,
    ) -> impl Future<Output = Result<Option<Record>, LookupError>> + Send + use<> {
        let found = Arc::clone(&self.store_reader).record(entity, id);
        let what = "a record";
        async move { found.await.map_err(|reason| LookupError { what, reason }) }
    }

    /// Finds the keys that expired before this process started in the history. A failure only costs a precise reason for a refusal.
    pub async fn recall_expired_keys(self) {
        let mut next = Some((Revision::ZERO, 0));
        while let Some(position) = next {
            let cache = Arc::clone(&self.cache);
            let reading = StoreReader::run(Arc::clone(&self.store_reader), move |reader| {
                // `Store::events` reads whole revisions, and one revision may have a million events.
                let events = troop_store::read(&*reader.store, |view| {
                    let (revision, ordinal) = position.max((view.history().floor()?, 0));
                    view.history().from(revision, ordinal, EVENTS_PER_PAGE)
                });
                let events = events.unwrap_or_default();
                events.iter().for_each(|event| cache.remember_expiry(&event.body));
                Ok(events.last().map(|last| match last.ordinal < EXPIRY_EVENTS_MAX {
                    true => (last.revision, last.ordinal + 1),
                    false => (Revision::new(last.revision.get() + 1), 0),
                }))
            });
            next = reading.await.ok().flatten();
        }
    }

    fn consumer_by(&self, key: LookupKey<'_>, selector: impl FnOnce() -> Selector) -> LookupFuture<Consumer> {
        self.get(key, pick_consumer, "a consumer", || {
            let selector = selector();
            move |reader: &StoreReader| reader.consumer(&selector)
        })
    }

    /// Returns a value from the cache, or else reads it from the store and caches it. `fetch` is only called on a miss.
    fn get<T: 'static, F>(
        &self,
        key: LookupKey<'_>,
        pick: fn(CachedEntity) -> Option<Arc<T>>,
        what: &'static str,
        fetch: impl FnOnce() -> F,
    ) -> LookupFuture<T>
    where
        F: FnOnce(&StoreReader) -> Result<CachedEntity, String> + Send + 'static,
    {
        let cache = match key {
            LookupKey::Record(..) => &self.record_cache,
            _ => &self.cache,
        };
        let cache_key = cache.cache_key(key);
        let epoch = match cache.get(cache_key) {
            Ok(cached) => return LookupFuture::now(Ok(pick(cached))),
            Err(epoch) => epoch,
        };
        let fetch = fetch();
        let (cache, store_reader) = (Arc::clone(cache), Arc::clone(&self.store_reader));
        LookupFuture::Later(Box::pin(async move {
            let cached = StoreReader::run(store_reader, fetch)
                .await
                .map_err(|reason| LookupError { what, reason })?;
            cache.insert(cache_key, cached.clone(), epoch);
            Ok(pick(cached))
        }))
    }
}

impl StoreReader {
    async fn run<T: Send + 'static>(
        store_reader: Arc<StoreReader>,
        fetch: impl FnOnce(&StoreReader) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let reader = Arc::clone(&store_reader);
        let fetched = store_reader.reads.run(move || fetch(&reader)).await;
        fetched.unwrap_or_else(|error| Err(error.to_string()))
    }

    async fn record(self: Arc<Self>, entity: &'static str, id: Uuid) -> Result<Option<Record>, String> {
        StoreReader::run(self, move |reader| reader.find(entity, &Selector::Id(id))).await
    }

    fn read<T>(&self, mut find: impl FnMut(&dyn ReadView) -> T) -> T {
        // This is loaded before the view. Otherwise a view from before a revocation could meet a set from after it.
        let withheld = &*self.withheld.load();
        let mut find = |view: &dyn ReadView| find(&Without { view, withheld });
        read(&*self.store, |view| {
            let Some(pending) = &self.pending else {
                return find(view);
            };
            let mut found = None;
            pending.read_over(view, &mut |view| found = Some(find(view)));
            found.expect("invariant: a pending change calls its reader")
        })
    }

    fn find(&self, entity: &str, selector: &Selector) -> Result<Option<Record>, String> {
        let found = self.read(|view| self.catalog.find(view, entity, selector, now_ms()));
        Ok(found.map_err(|e| e.to_string())?.map(|found| found.record))
    }

    fn consumer(&self, selector: &Selector) -> Result<CachedEntity, String> {
        let found = self.find("consumers", selector)?;
        Ok(CachedEntity::Consumer(
            found.as_ref().and_then(consumer).map(Arc::new),
        ))
    }

    /// Reads a credential from the store. This also covers tokens and sessions, whose records have no consumer.
    fn credential(&self, schema: &'static str, selector: &Selector) -> Result<CachedEntity, String> {
        // An expired credential is found too. It is cached with its expiry time, and hidden when it is picked.
        let found = self.read(|view| self.catalog.find_stored(view, schema, selector));
        let Some((id, record)) = found.map_err(|e| e.to_string())? else {
            return Ok(CachedEntity::Credential(None, None));
        };
        let ends: Expiry = record.get("expires_at_ms").and_then(Value::as_u64);
        Ok(CachedEntity::Credential(
            credential(schema, id, record).map(Arc::new),
            ends,
        ))
    }

    /// Caches the consumer of a credential. The request asks for it next, and is spared a second trip to this thread.
    fn cache_owner(&self, found: &CachedEntity, cache: &LookupCache) {
        if let CachedEntity::Credential(Some(credential), _) = found {
            let key = cache.cache_key(LookupKey::Consumer(credential.consumer));
            if let Err(epoch) = cache.get(key)
                && let Ok(consumer) = self.consumer(&Selector::Id(credential.consumer))
            {
                cache.insert(key, consumer, epoch);
            }
        }
    }

    fn groups(&self, consumer: Uuid) -> Result<CachedEntity, String> {
        let mut query = PageQuery {
            size: GROUPS_PER_PAGE,
            parent: Some(Parent {
                field: "consumer",
                id: consumer,
            }),
            ..PageQuery::default()
        };
        let names = self.read(|view| {
            let mut names = Vec::new();
            loop {
                let page = self.catalog.page(view, GROUPS, &query, now_ms())?;
                let group = |record: &Record| Some(record.get("group")?.as_str()?.to_owned());
                names.extend(page.data.iter().filter_map(group));
                query.offset = page.offset;
                if query.offset.is_none() {
                    return Ok::<_, CatalogError>(names);
                }
            }
        });
        let names = names.map_err(|e| e.to_string())?;
        Ok(CachedEntity::Groups(Arc::new(Groups::new(names))))
    }

    fn consumer_groups(&self, consumer: Uuid) -> Result<CachedEntity, String> {
        let found = self.read(|view| self.catalog.groups_of(view, consumer, now_ms()));
        let groups = found.map_err(|e| e.to_string())?.into_iter().map(|group| {
            let name = group.record.get("name").and_then(Value::as_str);
            ConsumerGroup::new(group.id, name.unwrap_or_default().to_owned())
        });
        Ok(CachedEntity::ConsumerGroups(Arc::new(ConsumerGroups::new(
            groups.collect(),
        ))))
    }
}

fn pick_consumer(cached: CachedEntity) -> Option<Arc<Consumer>> {
    match cached {
        CachedEntity::Consumer(consumer) => consumer,
        _ => None,
    }
}

#[inline]
fn pick_credential(cached: CachedEntity) -> Option<Arc<Credential>> {
    match cached {
        CachedEntity::Credential(credential, ends) => {
            credential.filter(|_| ends.is_none_or(|at| now_ms() < at))
        }
        _ => None,
    }
}

fn pick_groups(cached: CachedEntity) -> Option<Arc<Groups>> {
    match cached {
        CachedEntity::Groups(groups) => Some(groups),
        _ => None,
    }
}

fn pick_consumer_groups(cached: CachedEntity) -> Option<Arc<ConsumerGroups>> {
    match cached {
        CachedEntity::ConsumerGroups(groups) => Some(groups),
        _ => None,
    }
}

fn pick_consumer_group(cached: CachedEntity) -> Option<Arc<ConsumerGroup>> {
    match cached {
        CachedEntity::ConsumerGroup(group) => group,
        _ => None,
    }
}

fn pick_record(cached: CachedEntity) -> Option<Arc<Record>> {
    match cached {
        CachedEntity::Record(record) => record,
        _ => None,
    }
}

fn id_text(id: Uuid) -> HeaderValue {
    troop_stdx::header_value(id.to_string()).expect("invariant: an id is hexadecimal digits and hyphens")
}

fn consumer(record: &Record) -> Option<Consumer> {
    let text = |field: &str| {
        let text = record.get(field).and_then(Value::as_str)?;
        HeaderValue::from_bytes(text.as_bytes()).ok()
    };
    let id = record.get("id").and_then(Value::as_str)?.parse().ok()?;
    let tags = record.get("tags").and_then(Value::as_array);
    let tags = tags.into_iter().flatten().filter_map(Value::as_str);
    Some(Consumer {
        id,
        id_text: id_text(id),
        username: text("username"),
        custom_id: text("custom_id"),
        tags: tags.map(str::to_owned).collect(),
    })
}

fn credential(entity: &'static str, id: Uuid, record: Record) -> Option<Credential> {
    let consumer = match record.get("consumer") {
        Some(consumer) => consumer.get("id")?.as_str()?.parse().ok()?,
        None => Uuid::nil(),
    };
    Some(Credential::stored(entity, id, consumer, record))
}

impl Lookup for ConsumerLookup {
    fn credential(&self, entity: &'static str, field: &'static str, value: &str) -> LookupFuture<Credential> {
        let key = LookupKey::Credential {
            schema: entity,
            field,
            value,
        };
        self.get(key, pick_credential, "a credential", || {
            let selector = match value.parse() {
                Ok(id) if field == "id" => Selector::Id(id),
                _ => unique(field, value),
            };
            let cache = Arc::clone(&self.cache);
            move |reader: &StoreReader| {
                reader
                    .credential(entity, &selector)
                    .inspect(|found| reader.cache_owner(found, &cache))
            }
        })
    }

    fn stored_credential(&self, entity: &str, id: Uuid) -> LookupFuture<Credential> {
        match self.store_reader.catalog.registry().entity(entity) {
            Some(entity) => self.credential(
                entity.name(),
                "id",
                id.hyphenated().encode_lower(&mut Uuid::encode_buffer()),
            ),
            None => LookupFuture::now(Ok(None)),
        }
    }

    fn owner_of_expired(&self, schema: &'static str, field: &'static str, value: &str) -> Option<Uuid> {
        let key = self
            .cache
            .cache_key(LookupKey::Credential { schema, field, value });
        self.cache.owner_of_expired(key, now_ms())
    }

    fn consumer(&self, id: Uuid) -> LookupFuture<Consumer> {
        self.consumer_by(LookupKey::Consumer(id), || Selector::Id(id))
    }

    fn consumer_by_username(&self, username: &str) -> LookupFuture<Consumer> {
        self.consumer_by(LookupKey::Username(username), || unique("username", username))
    }

    fn consumer_by_custom_id(&self, custom_id: &str) -> LookupFuture<Consumer> {
        self.consumer_by(LookupKey::CustomId(custom_id), || unique("custom_id", custom_id))
    }

    fn groups(&self, consumer: Uuid) -> LookupFuture<Groups> {
        self.get(
            LookupKey::Groups(consumer),
            pick_groups,
            "a consumer's groups",
            || move |store_reader: &StoreReader| store_reader.groups(consumer),
        )
    }

    fn consumer_groups(&self, consumer: Uuid) -> LookupFuture<ConsumerGroups> {
        self.get(
            LookupKey::ConsumerGroups(consumer),
            pick_consumer_groups,
            "consumer groups",
            || move |store_reader: &StoreReader| store_reader.consumer_groups(consumer),
        )
    }

    fn consumer_group_by_name(&self, name: &str) -> LookupFuture<ConsumerGroup> {
        let key = LookupKey::ConsumerGroupName(name);
        self.get(key, pick_consumer_group, "a consumer group", || {
            let name = name.to_owned();
            move |reader: &StoreReader| {
                let found = reader.find("consumer_groups", &unique("name", &name))?;
                let id = found.and_then(|record| record.get("id")?.as_str()?.parse::<Uuid>().ok());
                let group = id.map(|id| Arc::new(ConsumerGroup::new(id, name)));
                Ok(CachedEntity::ConsumerGroup(group))
            }
        })
    }

    fn has_upstream(&self, name: &str) -> Option<bool> {
        self.upstreams.as_ref().map(|has_upstream| has_upstream(name))
    }

    fn record(&self, entity: &'static str, id: Uuid) -> LookupFuture<Record> {
        let found = self.read_record(entity, id);
        LookupFuture::Later(Box::pin(
            async move { found.await.map(|found| found.map(Arc::new)) },
        ))
    }

    fn cached_record(&self, entity: &'static str, id: Uuid) -> LookupFuture<Record> {
        if !CACHED_RECORDS.contains(&entity) {
            return self.record(entity, id);
        }
        self.get(LookupKey::Record(entity, id), pick_record, "a record", || {
            move |reader: &StoreReader| {
                let found = reader.find(entity, &Selector::Id(id))?;
                Ok(CachedEntity::Record(found.map(Arc::new)))
            }
        })
    }

    fn certificate_credential(
        &self,
        subject_name: &str,
        authority: Option<Uuid>,
    ) -> LookupFuture<Credential> {
        let key = LookupKey::CertificateName(subject_name, authority);
        self.get(key, pick_credential, "a credential", || {
            let (name, authority) = (json!(subject_name), json!(authority.map(|id| json!({"id": id}))));
            move |reader: &StoreReader| {
                let found = reader.read(|view| {
                    let values = [&name, &authority];
                    reader
                        .catalog
                        .find_together(view, CERTIFICATE_NAMES, &values, now_ms())
                });
                let found = found.map_err(|e| e.to_string())?;
                let credential =
                    found.and_then(|found| credential(CERTIFICATE_NAMES, found.id, found.record));
                Ok(CachedEntity::Credential(credential.map(Arc::new), None))
            }
        })
    }
}

fn unique(field: &'static str, value: &str) -> Selector {
    let value = value.to_owned();
    Selector::Unique { field, value }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugins_see_the_tags_of_a_consumer() {
        let id = Uuid::from_u128(7).to_string();
        let tags_of = |tags: Value| {
            let record = json!({ "id": id, "username": "ada", "tags": tags });
            consumer(record.as_object().unwrap()).unwrap().tags
        };
        assert_eq!(tags_of(json!(["gold", "eu"])), ["gold", "eu"]);
        assert!(tags_of(Value::Null).is_empty());
    }
}
