//! The statuses that units want, with what only the controller knows: whether the store took their entities, and
//! whether all nodes serve them.

use super::{
    requests::Request,
    status_patch::{changes_only_counts, conditions, each_with_conditions, join, patch},
};
use crate::{
    api::Api,
    engine::UnitId,
    model::{ObjectRef, Resources, StatusShape},
};
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

/// Kubernetes allows 32,768.
const MESSAGE_MAX_BYTES: usize = 4_096;

/// Whether all nodes serve the entities of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Programmed {
    /// They were not asked yet. The status waits, so that it does not say `Pending` for a moment.
    Unknown,
    Pending,
    /// With the listeners that some node does not serve: the name of the entity, and why.
    Served(Vec<(String, String)>),
}

#[derive(Default)]
pub struct Statuses {
    /// As JSON, by the object that it is for. The unit is always there; `None` only starts a range.
    parts: BTreeMap<(Arc<ObjectRef>, Option<UnitId>), Box<str>>,
    by_unit: HashMap<UnitId, Vec<Arc<ObjectRef>>>,
    refusals: HashMap<Arc<ObjectRef>, BTreeMap<usize, String>>,
    /// Objects whose status waits for the nodes, or says that they do not serve it.
    waiting: BTreeSet<ObjectRef>,
}

impl Statuses {
    /// Replaces what a unit wants. Returns the objects for which that is something else than before.
    pub fn set(
        &mut self,
        unit: &UnitId,
        statuses: Vec<(ObjectRef, Value)>,
        resources: &Resources,
    ) -> Vec<ObjectRef> {
        let mut joined: BTreeMap<ObjectRef, Map<String, Value>> = BTreeMap::new();
        for (object, mut status) in statuses {
            // That of now: the unit may have to wait for a Secret when the object changes.
            let generation = resources.find(&object).map(|stored| stored.generation);
            each_with_conditions(&mut status, &mut |holder| {
                conditions(holder).for_each(|condition| condition["observedGeneration"] = json!(generation));
            });
            if let Value::Object(status) = status {
                join(joined.entry(object).or_default(), status);
            }
        }
        let mut changed = Vec::new();
        for object in self.by_unit.remove(unit).unwrap_or_default() {
            if !joined.contains_key(&*object) {
                changed.push(ObjectRef::clone(&object));
                self.parts.remove(&(object, Some(unit.clone())));
            }
        }
        for (object, status) in joined {
            let shared = if object == *unit.object {
                Arc::clone(&unit.object)
            } else {
                Arc::new(object.clone())
            };
            self.by_unit
                .entry(unit.clone())
                .or_default()
                .push(Arc::clone(&shared));
            let text: Box<str> = Value::Object(status).to_string().into();
            if self.parts.insert((shared, Some(unit.clone())), text.clone()) != Some(text) {
                changed.push(object);
            }
        }
        changed
    }

    /// Returns whether it has changed.
    pub fn set_refusal(&mut self, unit: &UnitId, refusal: Option<String>) -> bool {
        let mut of_object = self.refusals.remove(&unit.object).unwrap_or_default();
        let before = match refusal.clone() {
            Some(message) => of_object.insert(unit.translator, message),
            None => of_object.remove(&unit.translator),
        };
        if !of_object.is_empty() {
            self.refusals.insert(Arc::clone(&unit.object), of_object);
        }
        before != refusal
    }

    pub fn refused_count(&self) -> usize {
        self.refusals.len()
    }

    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The objects to look at again when the nodes have answered.
    pub fn take_waiting(&mut self) -> BTreeSet<ObjectRef> {
        std::mem::take(&mut self.waiting)
    }

    /// `programmed` is given the object and those whose units speak for it. `None` if there is nothing to write.
    pub fn request(
        &mut self,
        object: &ObjectRef,
        resources: &Resources,
        programmed: impl FnOnce(&[&ObjectRef]) -> Programmed,
        (api, controller, now): (&Api, &str, &str),
    ) -> Option<Request> {
        let stored = resources.find(object)?;
        let current = stored.status.as_deref().unwrap_or("null");
        let wanted = match (self.wanted(object, programmed), object.kind.status) {
            (Some(wanted), _) => wanted?,
            // Entries may be left from the time when the object was ours.
            (None, StatusShape::Entries(_)) if current.contains(controller) => Value::Null,
            (None, _) => return None,
        };
        let aim = wanted.to_string();
        let current = serde_json::from_str(current).unwrap_or_default();
        let status = patch(object.kind.status, wanted, &current, controller, now)?;
        // Every route that comes or goes changes its Gateway, which is sent to all who watch Gateways.
        let is_paced = changes_only_counts(&status, &current);
        // If others have written meanwhile, this is refused, and the watch brings what they wrote.
        let body = json!({ "metadata": { "resourceVersion": stored.resource_version }, "status": status });
        let (api, object) = (api.clone(), object.clone());
        let sending = async move { api.patch_status(&object, &body).await };
        Some(Request::new((aim, &stored.uid), sending).paced(is_paced))
    }

    /// `None` if no unit gives a status, `Some(None)` if it has to wait.
    fn wanted(
        &mut self,
        object: &ObjectRef,
        programmed: impl FnOnce(&[&ObjectRef]) -> Programmed,
    ) -> Option<Option<Value>> {
        let from = self.parts.range((Arc::new(object.clone()), None)..);
        let parts = from.take_while(|((of, _), _)| **of == *object);
        let (mut status, mut texts, mut speakers) = (Map::new(), BTreeSet::new(), vec![object]);
        for ((_, unit), text) in parts {
            // Thousands of routes may give a policy the same entry.
            if texts.insert(&**text) {
                join(&mut status, serde_json::from_str(text).unwrap_or_default());
                speakers.extend(unit.as_ref().map(|unit| &*unit.object));
            }
        }
        if texts.is_empty() {
            return None;
        }
        let mut status = Value::Object(status);
        if let Some(message) = self.refusals.get(object).and_then(|units| units.values().next()) {
            refuse(&mut status, object, message);
        }
        if !says_programmed(&mut status) {
            return Some(Some(status));
        }
        let programmed = programmed(&speakers);
        if programmed != Programmed::Served(Vec::new()) {
            self.waiting.insert(object.clone());
        }
        Some((programmed != Programmed::Unknown).then(|| {
            hold_programmed(&mut status, &programmed);
            status
        }))
    }
}

fn refuse(status: &mut Value, object: &ObjectRef, message: &str) {
    let not_accepted = match object.kind.status {
        StatusShape::Entries("parents") => "UnsupportedValue",
        _ => "Invalid",
    };
    let is_partial = ["Gateway", "ListenerSet"].contains(&object.kind.name);
    each_with_conditions(status, &mut |holder| {
        // The valid listeners of a Gateway are served all the same.
        if !is_partial {
            deny(holder, "Accepted", not_accepted, message);
        }
        deny(holder, "Programmed", "Invalid", message);
    });
}

fn says_programmed(status: &mut Value) -> bool {
    let mut found = false;
    each_with_conditions(status, &mut |holder| {
        found |= conditions(holder).any(|condition| holds(condition, "Programmed"));
    });
    found
}

fn hold_programmed(status: &mut Value, programmed: &Programmed) {
    each_with_conditions(status, &mut |holder| {
        let Programmed::Served(closed) = programmed else {
            return deny(holder, "Programmed", "Pending", "not all nodes serve this yet");
        };
        // The entity of a listener has its name between underscores. Another name stands for all that did not fit a report.
        let listener = holder.get("name").and_then(Value::as_str);
        let concerns = |entity: &str| {
            let names = listener.zip(entity.split('_').nth(2));
            names.is_none_or(|(own, closed)| own == closed)
        };
        if let Some((_, reason)) = closed.iter().find(|(entity, _)| concerns(entity)) {
            deny(holder, "Programmed", "Pending", reason);
        }
    });
}

/// Makes a condition false if it is true.
fn deny(holder: &mut Map<String, Value>, name: &str, reason: &str, message: &str) {
    for condition in conditions(holder).filter(|condition| holds(condition, name)) {
        condition["status"] = json!("False");
        condition["reason"] = json!(reason);
        condition["message"] = json!(&message[..message.floor_char_boundary(MESSAGE_MAX_BYTES)]);
    }
}

fn holds(condition: &Value, name: &str) -> bool {
    condition["type"] == name && condition["status"] == "True"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Key, Kind, condition};

    const GATEWAY: &Kind =
        &Kind::new("test", &["v1"], "Gateway", "gateways").with_status(StatusShape::Members);

    #[test]
    fn programmed_is_true_only_for_what_is_stored_and_served_everywhere() {
        let object = ObjectRef {
            kind: GATEWAY,
            key: Key::new("a", "gw"),
        };
        let unit = UnitId {
            object: Arc::new(object.clone()),
            translator: 0,
        };
        let conditions = json!([condition("Programmed", true, "Programmed", "")]);
        let listeners = ["http", "https"].map(|name| json!({"name": name, "conditions": conditions}));
        let given = vec![(
            object.clone(),
            json!({"conditions": conditions, "listeners": listeners}),
        )];
        let mut statuses = Statuses::default();
        assert_eq!(statuses.set(&unit, given.clone(), &Resources::default()).len(), 1);
        assert!(statuses.set(&unit, given, &Resources::default()).is_empty());

        let closed = vec![("gateway.a.gw_443_https".to_owned(), "in use".to_owned())];
        for (refusal, programmed, expected) in [
            (None, Programmed::Served(Vec::new()), Some(["Programmed"; 3])),
            (None, Programmed::Unknown, None),
            (
                None,
                Programmed::Served(vec![Default::default()]),
                Some(["Pending"; 3]),
            ),
            (None, Programmed::Pending, Some(["Pending"; 3])),
            (
                None,
                Programmed::Served(closed),
                Some(["Pending", "Programmed", "Pending"]),
            ),
            (Some("no".to_owned()), Programmed::Unknown, Some(["Invalid"; 3])),
        ] {
            statuses.set_refusal(&unit, refusal);
            let reasons = statuses.wanted(&object, |_| programmed).unwrap().map(|status| {
                let holders = [&status, &status["listeners"][0], &status["listeners"][1]];
                holders.map(|holder| holder["conditions"][0]["reason"].clone())
            });
            assert_eq!(json!(reasons), json!(expected));
        }
    }
}
