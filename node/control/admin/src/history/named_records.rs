//! Resolves the entity selectors of history queries: `routes` selects all routes, and `routes/orders` selects one route
//! by name or id. A deleted entity is found by its last name.

use super::changed_records::RecordFilter;
use crate::error::ApiError;
use crate::history_events::each_event_of;
use http::StatusCode;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use troop_catalog::{Catalog, Selector, decode};
use troop_schema::{Entity, Record};
use troop_store::{EventBody, ReadView, Revision};
use uuid::Uuid;

/// The maximum number of ids listed in the error for an ambiguous name. Thousands of upstreams may have a target with
/// the same name.
const IDS_MAX: usize = 5;

impl RecordFilter {
    pub(crate) fn of(
        catalog: &Catalog,
        view: &dyn ReadView,
        texts: &[String],
        now_ms: u64,
    ) -> Result<Self, ApiError> {
        let named = texts.iter().map(|text| named(catalog, view, text, now_ms));
        Ok(RecordFilter {
            named: named.collect::<Result<_, _>>()?,
            run_time: false,
        })
    }
}

fn named(
    catalog: &Catalog,
    view: &dyn ReadView,
    text: &str,
    now_ms: u64,
) -> Result<(&'static str, Option<Uuid>), ApiError> {
    let (name, key) = match text.split_once('/') {
        Some((name, key)) => (name, Some(key)),
        None => (text, None),
    };
    let mut entities = catalog.registry().entities();
    let entity = entities.find(|entity| entity.name() == name || entity.admin_path() == name);
    let entity = entity.ok_or_else(|| {
        ApiError::bad(format!(
            "invalid option (entity: expected one such as routes or routes/NAME, and there is no '{name}')"
        ))
    })?;
    let Some(key) = key else {
        return Ok((entity.name(), None));
    };
    let ids = match catalog.selector(entity.name(), key)? {
        Selector::Id(id) => vec![id],
        selector => match catalog.find(view, entity.name(), &selector, now_ms) {
            Ok(Some(found)) => vec![found.id],
            _ => find_by_former_name(catalog, view, entity, &selector, now_ms)?,
        },
    };
    match ids.as_slice() {
        [id] => Ok((entity.name(), Some(*id))),
        [] => Err(ApiError::other(
            StatusCode::NOT_FOUND,
            format!("there is no '{key}' in {name}, and none in the history"),
        )),
        several => {
            let ids: Vec<String> = several.iter().take(IDS_MAX).map(Uuid::to_string).collect();
            Err(ApiError::bad(format!(
                "several of {name} are called '{key}': name one by its id, such as {}",
                ids.join(" or ")
            )))
        }
    }
}

/// Searches the history for entities that once had the name in `selector`. Entities that still have the name take
/// precedence. There can be several results, because different upstreams may have targets with the same address.
fn find_by_former_name(
    catalog: &Catalog,
    view: &dyn ReadView,
    entity: &Entity,
    selector: &Selector,
    now_ms: u64,
) -> Result<Vec<Uuid>, ApiError> {
    let Selector::Unique { field, value } = selector else {
        return Ok(Vec::new());
    };
    let known = last_named(view, entity, field, value)?;
    let mut current = Vec::new();
    for id in &known {
        let found = catalog.find(view, entity.name(), &Selector::Id(*id), now_ms)?;
        if found.is_some_and(|found| has_value(&found.record, field, value)) {
            current.push(*id);
        }
    }
    Ok(if current.is_empty() { known } else { current })
}

/// Returns the last entity in the history whose `field` had `value`. If the field is unique only per parent, returns
/// the last such entity of each parent.
fn last_named(view: &dyn ReadView, entity: &Entity, field: &str, value: &str) -> Result<Vec<Uuid>, ApiError> {
    let history = view.history();
    let before = Revision::new(history.floor()?.get() - 1);
    let is_unique = entity.unique_fields().any(|unique| unique == field);
    let parents = entity
        .unique_together()
        .filter(|_| !is_unique)
        .unwrap_or_default();
    let mut last: BTreeMap<Vec<String>, Uuid> = BTreeMap::new();
    let run_time = entity.is_made_at_run_time();
    each_event_of(history, run_time, (before, view.revision()), &mut |event| {
        let EventBody::Crud {
            schema,
            id,
            entity: new,
            old_entity: old,
            ..
        } = &event.body
        else {
            return;
        };
        if schema != entity.name() {
            return;
        }
        for stored in new.iter().chain(old) {
            let record = decode(schema, stored).unwrap_or_default();
            if has_value(&record, field, value)
                && let Ok(id) = Uuid::from_slice(id)
            {
                let place = parents.iter().filter(|name| **name != field);
                let place = place.map(|name| record.get(*name).map(Value::to_string).unwrap_or_default());
                last.insert(place.collect(), id);
            }
        }
    })?;
    let ids: BTreeSet<Uuid> = last.into_values().collect();
    Ok(ids.into_iter().collect())
}

fn has_value(record: &Record, field: &str, value: &str) -> bool {
    record.get(field).and_then(Value::as_str) == Some(value)
}
