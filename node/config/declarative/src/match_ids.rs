//! Matches the entities of a document with existing entities, so that those keep their ids.
//!
//! An entity without an explicit id takes the id of the existing entity with the same name or compound key or, if it
//! has neither, the same content. Generated fields that were not given keep their values. Names take precedence over
//! ids: if an id derived from a name belongs to an entity with another name, a new id is used.

use crate::{
    load::{Document, RecordOrigin},
    order::parents_first,
    packed::{PackedRecord, key_fields},
    records::{Records, referred_id},
    ttl,
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use troop_schema::{
    Auto, Entity, Record, Registry, Sent, WriteContext, customer_of,
    ttl::{EXPIRES_AT, TTL},
};
use uuid::Uuid;

/// Maps an entity type and an id from the document to the id that replaces it.
type Renamed = HashMap<(&'static str, Uuid), Uuid>;

impl Document {
    /// Tells the document of the cluster's deleted consumers, so that a returning customer gets its id back, and a newcomer
    /// with the name of one gets another id.
    #[must_use]
    pub fn after_consumers(mut self, former_consumers: BTreeMap<Uuid, Uuid>) -> Document {
        self.former_consumers = former_consumers;
        self
    }

    /// Returns the id and the [`customer_of`] each consumer. Only deleted consumers with one of these affect the document.
    pub fn consumer_identities(&self) -> HashSet<Uuid> {
        let consumers = self.records.packed_of("consumers");
        consumers
            .flat_map(|(id, record)| [Some(*id), customer_of(&record.only(&["custom_id", "username"]))])
            .flatten()
            .collect()
    }

    /// Returns the document with the ids and generated fields of the matching entities in `current`.
    ///
    /// Without this step, [`crate::diff`] would replace entities that were created through the Admin API, where ids are
    /// random. Secrets are hashed here and nowhere else, because a password's hash depends on the id of its consumer.
    /// An expired entity that does not exist in `current` is left out, and so is everything that refers to it.
    pub fn matching_ids(
        mut self,
        registry: &Registry,
        current: &Records,
        context: &mut WriteContext<'_>,
    ) -> Document {
        let now_ms = context.now_ms();
        let mut expired = HashSet::new();
        let mut renamed = Renamed::new();
        let mut records = Records::new();
        for entity in parents_first(registry) {
            let wanted = self.take_records(entity, &renamed, current);
            for (old, new) in matched(entity, &wanted, current, &self.former_consumers) {
                renamed.insert((entity.name(), old), new);
            }
            if !entity.natural_key().is_empty() {
                for one in &wanted {
                    let computed = entity.id_of_key(&one.record.unpack());
                    renamed.extend(computed.map(|id| ((entity.name(), one.id), id)));
                }
            }
            for one in wanted {
                let id = renamed.get(&(entity.name(), one.id)).copied().unwrap_or(one.id);
                if let Some(record) = one.as_it_is(entity, id, current).filter(|_| expired.is_empty()) {
                    records.put_packed(entity.name(), id, record.clone());
                    self.origins.insert((entity.name(), id), one.origin);
                    continue;
                }
                let mut record = one.record.unpack();
                record.insert("id".to_owned(), id.to_string().into());
                if one.origin.is_stored {
                    entity.set_update_time(&mut record, context);
                }
                let stored = current.get(entity.name(), &id);
                let stored = stored.as_ref();
                let has_ended = stored.is_none() && ttl::has_expired(entity, &record, now_ms);
                if has_ended || refers_to_any(entity, &record, &expired) {
                    expired.insert((entity.name(), id));
                    continue;
                }
                // An export has asterisks in place of the secrets that its reader may not see. These must not be
                // hashed.
                let is_masked = entity.hashes() && registry.redacted(entity, record.clone()) == record;
                // A secret that was added by hand to an export with hashes is not hashed yet.
                if !is_masked && (self.transform || !entity.holds_hash(&record)) {
                    registry.hash_secret(entity, &mut record, stored, context);
                }
                if let Some(stored) = stored.filter(|_| !is_masked) {
                    entity.keep_fingerprint(&mut record, stored);
                }
                if self.transform && entity.converts(&record) {
                    convert(registry, entity, &mut record, stored);
                } else if !self.transform && entity.only_validators_convert(&record) {
                    // A plain password may have been added by hand. All values are passed as already stored, so that
                    // none is encrypted twice.
                    let given = record.clone();
                    convert(registry, entity, &mut record, Some(&given));
                }
                ttl::keep_remaining(entity, &mut record, stored, now_ms);
                if let Some(stored) = stored {
                    keep_auto_filled(entity, &mut record, &one.origin, stored);
                }
                records.put(entity.name(), id, &record);
                self.origins.insert((entity.name(), id), one.origin);
            }
        }
        self.records = records;
        self.transform = false;
        self
    }

    /// Takes all entities of one type out of the document, and updates their references to entities whose ids have
    /// changed.
    fn take_records(&mut self, entity: &Entity, renamed: &Renamed, current: &Records) -> Vec<DesiredRecord> {
        let records = self.records.take(entity.name()).into_iter();
        let mut wanted: Vec<_> = records
            .map(|(id, record)| DesiredRecord {
                id,
                record,
                origin: RecordOrigin::default(),
                is_unchanged: false,
            })
            .collect();
        let has_references = entity.foreigns().next().is_some();
        for one in &mut wanted {
            one.origin = self.origins.remove(&(entity.name(), one.id)).unwrap_or_default();
            if has_references && !renamed.is_empty() {
                let mut record = one.record.unpack();
                for foreign in entity.foreigns() {
                    update_reference(&mut record, foreign.field, foreign.reference, renamed);
                }
                one.record = PackedRecord::new(&record);
            }
            one.is_unchanged = current
                .packed(entity.name(), &one.id)
                .is_some_and(|stored| one.equals(stored));
        }
        wanted
    }
}

struct DesiredRecord {
    id: Uuid,
    record: PackedRecord,
    origin: RecordOrigin,
    /// Whether the cluster has an equal entity with the same id.
    is_unchanged: bool,
}

impl DesiredRecord {
    /// Returns the final text of an entity that need not be parsed, because it is either new or unchanged.
    fn as_it_is<'a>(&'a self, entity: &Entity, id: Uuid, current: &'a Records) -> Option<&'a PackedRecord> {
        let expires = entity.has_ttl() && !self.record.only(&[TTL, EXPIRES_AT]).is_empty();
        if entity.hashes() || self.origin.is_converted || expires {
            return None;
        }
        match current.packed(entity.name(), &id) {
            None => (id == self.id).then_some(&self.record),
            Some(stored) => ((self.is_unchanged && id == self.id) || self.equals(stored)).then_some(stored),
        }
    }

    fn equals(&self, stored: &PackedRecord) -> bool {
        self.record.is_same_except(stored, &self.origin.auto_filled)
    }

    fn gives_its_id(&self) -> bool {
        !self.origin.auto_filled.contains(&"id")
    }
}

fn refers_to_any(entity: &Entity, record: &Record, parents: &HashSet<(&'static str, Uuid)>) -> bool {
    !parents.is_empty()
        && entity.foreigns().any(|foreign| {
            let parent = record.get(foreign.field).and_then(referred_id);
            parent.is_some_and(|id| parents.contains(&(foreign.reference, id)))
        })
}

fn update_reference(record: &mut Record, field: &str, reference: &'static str, renamed: &Renamed) {
    let Some(value) = record.get_mut(field) else {
        return;
    };
    if let Some(new) = referred_id(value).and_then(|old| renamed.get(&(reference, old))) {
        *value = json!({ "id": new.to_string() });
    }
}

/// Runs a plugin's conversions on the record. They already succeeded during validation. If they fail here, the error is
/// inserted as a field name that no schema accepts, so that the record cannot be stored unconverted.
fn convert(registry: &Registry, entity: &Entity, record: &mut Record, stored: Option<&Record>) {
    let sent = record.clone();
    if let Err(errors) = registry.convert(entity, record, &Sent::replacing(&sent, stored)) {
        record.insert(errors.to_json().to_string(), Value::Null);
    }
}

/// Returns the old and the new id of every entity whose id changes by matching it with `current`.
fn matched(
    entity: &Entity,
    wanted: &[DesiredRecord],
    current: &Records,
    former_consumers: &BTreeMap<Uuid, Uuid>,
) -> Vec<(Uuid, Uuid)> {
    let (given, without_id): (Vec<_>, Vec<_>) = wanted
        .iter()
        .partition(|one| one.gives_its_id() || one.is_unchanged);
    // The ids within a document are distinct, so an id can only change because of an existing or a former entity.
    let had_any = entity.name() == "consumers" && !former_consumers.is_empty();
    if without_id.is_empty() || !(current.has_any(entity.name()) || had_any) {
        return Vec::new();
    }
    let fields = key_fields(entity);
    let names_of = |one: &DesiredRecord| names(entity, &one.record.only(&fields), &one.origin.auto_filled);
    let without_id: Vec<_> = without_id.into_iter().map(|one| (one, names_of(one))).collect();
    let by_content = without_id.iter().any(|(_, names)| names.is_empty());
    let mut free = Unmatched::of(
        entity,
        current,
        given.iter().map(|one| one.id).collect(),
        by_content,
    );
    let mut renamed = Vec::new();
    let mut without_match = Vec::new();
    for (one, mut keys) in without_id {
        if keys.is_empty() {
            keys.push(content(entity, &one.record.unpack()));
        }
        match free.find(&keys) {
            Some(id) => {
                free.take(id);
                renamed.push((one.id, id));
            }
            None => without_match.push(one),
        }
    }
    let returning = former_consumers
        .iter()
        .filter(|_| had_any && !without_match.is_empty());
    let returning: HashMap<Uuid, Uuid> = returning.map(|(id, customer)| (*customer, *id)).collect();
    for one in without_match {
        let of_customer = had_any.then(|| id_of_customer(one, former_consumers, &returning));
        let id = free.first_unused(of_customer.flatten().unwrap_or(one.id));
        free.take(id);
        renamed.push((one.id, id));
    }
    renamed.retain(|(old, new)| old != new);
    renamed
}

/// Returns the id for a new consumer, unless it is the one that its name gives it. `former` has the customer of each deleted id,
/// and `returning` an id of each of these customers.
fn id_of_customer(
    one: &DesiredRecord,
    former: &BTreeMap<Uuid, Uuid>,
    returning: &HashMap<Uuid, Uuid>,
) -> Option<Uuid> {
    let record = one.record.only(&["custom_id", "username"]);
    let (customer, namesake) = (customer_of(&record)?, former.get(&one.id));
    let is_newcomer = namesake.is_some() && record.get("custom_id").is_some_and(Value::is_string);
    let other_id = returning.get(&customer).copied();
    let other_id = other_id.or_else(|| is_newcomer.then(|| Uuid::new_v5(&one.id, customer.as_bytes())));
    other_id.filter(|_| namesake != Some(&customer))
}

/// The existing entities of one type that have not been matched yet.
struct Unmatched {
    by_key: HashMap<String, VecDeque<Uuid>>,
    taken: HashSet<Uuid>,
}

impl Unmatched {
    /// Indexes the existing entities by their names. With `by_content` they are also indexed by content, for matching
    /// entities without a name. That is optional because it costs as much time and memory as the entities themselves.
    fn of(entity: &Entity, current: &Records, taken: HashSet<Uuid>, by_content: bool) -> Self {
        let mut by_key: HashMap<_, VecDeque<_>> = HashMap::new();
        let fields = key_fields(entity);
        for (id, record) in current
            .packed_of(entity.name())
            .filter(|(id, _)| !taken.contains(id))
        {
            let record = if by_content {
                record.unpack()
            } else {
                record.only(&fields)
            };
            let content = by_content.then(|| content(entity, &record));
            for key in names(entity, &record, &[]).into_iter().chain(content) {
                by_key.entry(key).or_default().push_back(*id);
            }
        }
        Unmatched { by_key, taken }
    }

    fn take(&mut self, id: Uuid) {
        self.taken.insert(id);
    }

    fn find(&mut self, keys: &[String]) -> Option<Uuid> {
        // Taken ids are removed, so that many equal entities do not take quadratic time.
        keys.iter().find_map(|key| {
            let ids = self.by_key.get_mut(key)?;
            std::iter::from_fn(|| ids.pop_front()).find(|id| !self.taken.contains(id))
        })
    }

    /// Returns `id` if it is not taken, and otherwise a free id derived from it.
    fn first_unused(&self, mut id: Uuid) -> Uuid {
        while self.taken.contains(&id) {
            id = Uuid::new_v5(&id, b"next");
        }
        id
    }
}

/// Returns the keys that identify an entity: one for each unique field, and one for the unique combination of fields.
pub(crate) fn names(entity: &Entity, record: &Record, auto_filled: &[&str]) -> Vec<String> {
    let unique = entity
        .unique_fields()
        .filter(|field| !auto_filled.contains(field));
    let mut names: Vec<_> = unique
        .filter_map(|field| Some(format!("{field}={}", record.get(field)?.as_str()?)))
        .collect();
    if let Some(fields) = entity.unique_together_in(record) {
        let parts: Vec<_> = fields.iter().map(|field| record.get(*field)).collect();
        names.push(format!("{fields:?}={parts:?}"));
    }
    names
}

pub(crate) fn content(entity: &Entity, record: &Record) -> String {
    let mut record = record.clone();
    record.remove(TTL);
    record.remove(EXPIRES_AT);
    for (field, _) in entity.self_filled_fields() {
        record.remove(field);
    }
    Value::Object(record).to_string()
}

/// Copies the stored values into the generated fields that the document did not give. The update time changes only if
/// another field has changed.
fn keep_auto_filled(entity: &Entity, record: &mut Record, origin: &RecordOrigin, stored: &Record) {
    let written_at = entity
        .self_filled_fields()
        .filter(|(_, auto)| *auto == Auto::UpdatedAt);
    let now = written_at.filter_map(|(field, _)| Some((field.to_owned(), record.get(field)?.clone())));
    let now: Vec<_> = now.collect();
    for field in &origin.auto_filled {
        if let Some(value) = stored.get(*field) {
            record.insert((*field).to_owned(), value.clone());
        }
    }
    entity.keep_generated(record, &origin.generated, stored);
    if record != stored {
        record.extend(now);
    }
}
