//! Writes the imported entities of one type into the cluster. Several writes run concurrently, because each waits for a
//! Raft commit. An entity from a newer Kong or another edition may have fields that the node rejects as unknown. If
//! those fields are empty, they are dropped and the entity is sent again. Otherwise the entity is refused, because the
//! effect of the fields would be lost.

use super::{
    kong_api::KongApi,
    report::Outcome,
    retries::with_retries,
    same_record::{self, TTL},
};
use crate::{
    client::message_of,
    error::CommandError,
    http::{Request, Response},
};
use serde_json::{Value, json};
use std::{
    collections::HashMap,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Instant,
};
use troop_schema::{Entity, Record, Registry};

/// The number of concurrent writes. It is high enough for writes to share Raft commits, and low enough not to disturb
/// the cluster's traffic.
const COPIES_AT_ONCE: usize = 8;

/// What an import does with an entity that differs from the one in the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Write,
    /// The node validates the entity, as in a dry run.
    Validate,
}

#[derive(Clone, Copy)]
pub(super) struct Copier<'a> {
    new: &'a KongApi,
    registry: &'a Registry,
    pub(super) entity: &'a Entity,
    mode: Mode,
    started: Instant,
}

impl<'a> Copier<'a> {
    pub(super) fn new(new: &'a KongApi, registry: &'a Registry, entity: &'a Entity, mode: Mode) -> Self {
        Copier {
            new,
            registry,
            entity,
            mode,
            started: Instant::now(),
        }
    }

    /// Returns the entities of this type that the cluster already has, keyed by id.
    pub(super) fn inventory(&self) -> Result<HashMap<String, Record>, CommandError> {
        let mut found = HashMap::new();
        self.new
            .each_collection(self.registry, self.entity, &mut |records| {
                found.extend(records.into_iter().map(|mut record| {
                    self.count_from_start(&mut record);
                    (id(&record), record)
                }));
                Ok(())
            })?;
        Ok(found)
    }

    /// Converts the TTL of a freshly read entity into the seconds between the start of this copier and the entity's
    /// expiry. Unlike the remaining TTL, that value does not change while the copy runs.
    fn count_from_start(&self, record: &mut Record) {
        if let Some(ttl) = record.get_mut(TTL)
            && let Some(remaining) = ttl.as_f64()
        {
            *ttl = Value::from(remaining + self.started.elapsed().as_secs_f64());
        }
    }

    /// Writes or validates one page of entities. Returns each entity in the form that the node takes, with its outcome.
    /// `records` must be freshly read, so that their TTLs are current.
    pub(super) fn copy(
        &self,
        mut records: Vec<Record>,
        existing: &HashMap<String, Record>,
    ) -> Result<Vec<(Record, Outcome)>, CommandError> {
        for record in &mut records {
            self.count_from_start(record);
        }
        let next = AtomicUsize::new(0);
        let results = Mutex::new(Vec::new());
        let work = || {
            while let Some(record) = records.get(next.fetch_add(1, Ordering::Relaxed)) {
                let stored = existing.get(&id(record));
                let mut record = record.clone();
                let outcome = self.copy_record(&mut record, stored);
                if outcome.is_err() {
                    // The other threads stop before their next record.
                    next.store(records.len(), Ordering::Relaxed);
                }
                results
                    .lock()
                    .expect("invariant: no thread panics while holding the lock")
                    .push(outcome.map(|outcome| (record, outcome)));
            }
        };
        thread::scope(|scope| {
            for _ in 0..COPIES_AT_ONCE.min(records.len()) {
                scope.spawn(work);
            }
        });
        let results = results
            .into_inner()
            .expect("invariant: no thread panics while holding the lock");
        results.into_iter().collect()
    }

    fn copy_record(&self, record: &mut Record, existing: Option<&Record>) -> Result<Outcome, CommandError> {
        // A certificate's SNIs are dropped here, because they are copied as separate entities.
        if let Some(names) = self.entity.names() {
            record.remove(names.field);
        }
        if self.entity.name() == "consumers" {
            drop_enterprise_fields(record);
        }
        if existing.is_some_and(|existing| same_record::is_same_record(record, existing)) {
            return Ok(Outcome::Unchanged);
        }
        let outcome = if existing.is_some() {
            Outcome::Changed
        } else {
            Outcome::Created
        };
        let mut response = self.send(record, existing.is_some())?;
        if let Some(reason) = &response
            && drop_unknown(record, &reason.fields)
        {
            response = self.send(record, existing.is_some())?;
        }
        Ok(response.map_or(outcome, |rejection| Outcome::Refused(rejection.message)))
    }

    /// Writes one entity to the node, with retries. Returns the node's rejection, or `None` if the entity was accepted.
    fn send(&self, record: &Record, exists: bool) -> Result<Option<Rejection>, CommandError> {
        let response = with_retries(|attempt| {
            // An earlier `POST` may have succeeded although its response was lost. Unlike `PUT` it is not idempotent,
            // so a retry tries an update first.
            let is_perhaps_made = !exists && attempt > 1 && !self.entity.is_top_level();
            let response = self.write(record, exists || is_perhaps_made)?;
            if is_perhaps_made && response.status == 404 {
                return self.write(record, false);
            }
            Ok(response)
        })?;
        let is_accepted = (200..300).contains(&response.status);
        Ok((!is_accepted).then(|| Rejection::read(response.status, &response.body)))
    }

    fn write(&self, record: &Record, exists: bool) -> Result<Response, CommandError> {
        let mut body = self.body(record);
        let (method, path) = match self.mode {
            Mode::Write => {
                let (method, path) = self.endpoint(record, exists);
                (method, format!("{path}?transform=0"))
            }
            Mode::Validate => {
                // The TTL is a write option and not a schema field, so it is left out of the validation request.
                body.remove(TTL);
                ("POST", format!("/schemas/{}/validate", self.entity.name()))
            }
        };
        self.new.ask(Request {
            method,
            path: &path,
            body: Some(&Value::Object(body).to_string()),
            comment: None,
        })
    }

    /// Returns the operation of a batch that has `outcome` for an entity.
    pub(super) fn operation(&self, record: &Record, outcome: &Outcome) -> Value {
        let (method, path) = self.endpoint(record, *outcome != Outcome::Created);
        match outcome {
            Outcome::Deleted => json!({"method": "DELETE", "path": path}),
            _ => json!({"method": method, "path": path, "body": self.body(record)}),
        }
    }

    /// Returns the method and the path for writing an entity. Existing entities are updated with `PATCH`, because
    /// replacing a certificate would drop its SNIs.
    ///
    /// Kong: targets can be created only with `POST`.
    fn endpoint(&self, record: &Record, exists: bool) -> (&'static str, String) {
        let (entity, id) = (self.entity, id(record));
        let collection = match self.parent(record) {
            Some((path, parent)) if !entity.is_top_level() => {
                format!("/{path}/{parent}/{}", entity.nested_path())
            }
            _ => format!("/{}", entity.admin_path()),
        };
        match (exists, entity.is_top_level()) {
            (true, _) => ("PATCH", format!("{collection}/{id}")),
            (false, true) => ("PUT", format!("{collection}/{id}")),
            (false, false) => ("POST", collection),
        }
    }

    fn parent(&self, record: &Record) -> Option<(&'static str, String)> {
        let mut foreigns = self.entity.foreigns();
        foreigns.find_map(|foreign| {
            let parent = self.registry.entity(foreign.reference)?;
            let id = record.get(foreign.field)?.get("id")?.as_str()?;
            Some((parent.admin_path(), id.to_owned()))
        })
    }

    fn body(&self, record: &Record) -> Record {
        let mut record = record.clone();
        if let Some(ttl) = record.get_mut(TTL)
            && let Some(end) = ttl.as_f64()
        {
            // An entity that has expired in the meantime gets the minimum TTL of one second.
            let remaining = (end - self.started.elapsed().as_secs_f64()).round().max(1.0);
            *ttl = Value::from(remaining as u64);
        }
        record
    }
}

/// Removes the two extra consumer fields of Kong Enterprise: `username_lower`, and `type` if it is 0, which means a
/// proxy client. Other types are users who log in to Kong. They keep the field, so the node refuses them.
fn drop_enterprise_fields(consumer: &mut Record) {
    consumer.remove("username_lower");
    if consumer.get("type").and_then(Value::as_f64) == Some(0.0) {
        consumer.remove("type");
    }
}

pub(super) fn id(record: &Record) -> String {
    record
        .get("id")
        .and_then(Value::as_str)
        .unwrap_or_default()
        .to_owned()
}

struct Rejection {
    message: String,
    fields: Value,
}

impl Rejection {
    fn read(status: u16, body: &[u8]) -> Self {
        let document: Value = serde_json::from_slice(body).unwrap_or_default();
        Rejection {
            message: format!("{status}: {}", message_of(body)),
            fields: document.get("fields").cloned().unwrap_or_default(),
        }
    }
}

/// Kong: the validation message for a field that is not in the schema.
const UNKNOWN: &str = "unknown field";

/// Removes the fields that the node reported as unknown, provided that all of them are empty. Returns whether it
/// removed them.
fn drop_unknown(record: &mut Record, fields: &Value) -> bool {
    let mut paths = Vec::new();
    unknown(fields, &mut Vec::new(), &mut paths);
    if paths.is_empty() || !paths.iter().all(|path| is_empty(record, path)) {
        return false;
    }
    for path in &paths {
        let (last, parents) = path.split_last().expect("invariant: a path has a member");
        let inner = parents
            .iter()
            .try_fold(&mut *record, |inner, name| inner.get_mut(name)?.as_object_mut());
        if let Some(inner) = inner {
            inner.remove(last);
        }
    }
    true
}

fn unknown(fields: &Value, path: &mut Vec<String>, paths: &mut Vec<Vec<String>>) {
    match fields {
        Value::String(text) if text == UNKNOWN => paths.push(path.clone()),
        Value::Object(members) => {
            for (name, inner) in members {
                path.push(name.clone());
                unknown(inner, path, paths);
                path.pop();
            }
        }
        _ => {}
    }
}

fn is_empty(record: &Record, path: &[String]) -> bool {
    let (first, rest) = path.split_first().expect("invariant: a path has a member");
    let value = rest
        .iter()
        .try_fold(record.get(first), |value, name| Some(value?.get(name)));
    match value.flatten() {
        None | Some(Value::Null) => true,
        Some(Value::Array(list)) => list.is_empty(),
        Some(Value::Object(map)) => map.is_empty(),
        Some(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{sync::Arc, time::Duration};

    const ID: &str = "00000000-0000-4000-8000-000000000007";

    fn record(value: &Value) -> Record {
        value.as_object().cloned().unwrap()
    }

    /// Returns a fake Admin API that replies with `responses` in order, and a log with the method, path and body of
    /// each request.
    fn api(responses: Vec<(u16, Value)>) -> (KongApi, Arc<Mutex<Vec<String>>>) {
        let (lines, responses) = (Arc::<Mutex<Vec<String>>>::default(), Mutex::new(responses));
        let written = Arc::clone(&lines);
        let respond = move |method: &str, path: &str, body: Option<&str>| {
            let line = format!("{method} {path} {}", body.unwrap_or_default());
            written.lock().unwrap().push(line);
            let (status, document) = responses.lock().unwrap().remove(0);
            (status, document.to_string().into_bytes())
        };
        (KongApi::local(Box::new(respond)), lines)
    }

    #[test]
    fn a_ttl_that_counts_down_while_records_are_copied_is_no_difference() {
        let registry = Registry::new(Vec::new()).unwrap();
        let entity = registry.entity("keyauth_credentials").unwrap();
        let shown = |ttl: u64| json!({"id": ID, "key": "k", "ttl": ttl});
        let (api, lines) = api(vec![(200, json!({"data": [shown(4_000)]})), (200, json!({}))]);
        let mut copier = Copier::new(&api, &registry, entity, Mode::Write);
        let existing = copier.inventory().unwrap();

        // The source is read ten minutes later, and the entity is written after another ten minutes.
        copier.started -= Duration::from_secs(600);
        let mut found = record(&shown(3_400));
        copier.count_from_start(&mut found);
        copier.started -= Duration::from_secs(600);
        let copied = copier.copy_record(&mut found, existing.get(ID)).unwrap();
        assert_eq!(copied, Outcome::Unchanged);
        assert_eq!(copier.copy_record(&mut found, None).unwrap(), Outcome::Created);
        let last = lines.lock().unwrap().pop().unwrap();
        let (_, ttl) = last.split_once("\"ttl\":").unwrap();
        let ttl: String = ttl.chars().take_while(char::is_ascii_digit).collect();
        // The range allows for the time that the test itself takes.
        let is_counted = (2_740..=2_800).contains(&ttl.parse::<u32>().unwrap());
        assert!(last.starts_with("PUT ") && is_counted, "{last}");
    }

    #[test]
    fn a_target_is_created_after_an_attempt_that_failed() {
        let registry = Registry::new(Vec::new()).unwrap();
        let target = record(&json!({"id": ID, "target": "a.test:80", "upstream": {"id": "u"}}));
        let created = (201, json!({}));
        for (responses, methods) in [
            (
                vec![(503, json!({})), (404, json!({})), created.clone()],
                &["POST", "PATCH", "POST"][..],
            ),
            // The first attempt was successful, and its response was lost.
            (vec![(504, json!({})), (200, json!({}))], &["POST", "PATCH"]),
        ] {
            let (api, lines) = api(responses);
            let copier = Copier::new(&api, &registry, registry.entity("targets").unwrap(), Mode::Write);
            assert_eq!(
                copier.copy_record(&mut target.clone(), None).unwrap(),
                Outcome::Created
            );
            let lines = lines.lock().unwrap();
            let sent: Vec<&str> = lines.iter().filter_map(|line| line.split(' ').next()).collect();
            assert_eq!(sent, methods);
        }
    }

    #[test]
    fn consumers_of_kong_enterprise_are_copied_without_its_fields() {
        let registry = Registry::new(Vec::new()).unwrap();
        let consumers = registry.entity("consumers").unwrap();
        let found =
            |kind: u64| record(&json!({"id": ID, "username": "Ann", "username_lower": "ann", "type": kind}));
        let (api, lines) = api(vec![(200, json!({})), (200, json!({}))]);
        let copier = Copier::new(&api, &registry, consumers, Mode::Write);
        assert_eq!(copier.copy_record(&mut found(0), None).unwrap(), Outcome::Created);
        assert_eq!(copier.copy_record(&mut found(2), None).unwrap(), Outcome::Created);
        let existing = record(&json!({"id": ID, "username": "Ann"}));
        let again = copier.copy_record(&mut found(0), Some(&existing)).unwrap();
        assert_eq!(again, Outcome::Unchanged);
        let lines = lines.lock().unwrap();
        assert!(
            !lines[0].contains("type") && !lines[0].contains("username_lower"),
            "{lines:?}"
        );
        // The consumer's `type` is still sent, so that the node refuses the consumer.
        assert!(lines[1].contains("\"type\":2"), "{lines:?}");
    }

    fn check(record: Value, fields: Value, expected: Option<Value>) {
        let mut dropped = record.as_object().cloned().unwrap();
        let dropped = drop_unknown(&mut dropped, &fields).then_some(Value::Object(dropped));
        assert_eq!(dropped, expected, "{record} {fields}");
    }

    #[test]
    fn empty_members_that_are_unknown_are_dropped() {
        check(
            json!({"a": 1, "b": null}),
            json!({"b": "unknown field"}),
            Some(json!({"a": 1})),
        );
        check(
            json!({"config": {"x": {"y": null, "z": 1}}, "o": []}),
            json!({"config": {"x": {"y": "unknown field"}}, "o": "unknown field"}),
            Some(json!({"config": {"x": {"z": 1}}})),
        );
    }

    #[test]
    fn a_member_with_something_in_it_is_not_dropped() {
        check(
            json!({"a": 1, "b": null}),
            json!({"a": "unknown field", "b": "unknown field"}),
            None,
        );
        check(json!({"a": 1}), json!({"a": "expected a string"}), None);
        check(json!({"a": false}), json!({"a": "unknown field"}), None);
    }
}
