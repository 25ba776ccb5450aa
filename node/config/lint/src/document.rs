//! Lints a declarative configuration, together with the stored entities that would remain after it is applied.

use crate::{
    relations::{CHECKED, Check},
    values::of_record,
    warning::{NAMED, Warning, drop_repeated, names_of},
};
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap};
use troop_api_types::lint::Finding;
use troop_declarative::{Diagnostic, PackedRecord, Path, ValidDocument};
use troop_model::{Model, Subject};
use troop_schema::mentions_vault;
use uuid::Uuid;

/// Maps an entity type and a reference string, which is either a name or an id, to the entity's id.
type Names = HashMap<(&'static str, String), Uuid>;

/// The number and the path of entities in a document.
type Places<'d> = HashMap<Subject, (usize, &'d Path)>;

/// Returns the lint warnings for a document, for use with [`troop_declarative::Loader::lint`]. They are sorted by
/// severity, and then in document order.
pub fn of_document(document: &ValidDocument<'_>) -> Vec<Diagnostic> {
    let mut model = Model::new(document.registry.descriptors().clone());
    let (mut names, places) = (Names::new(), places(document, |_| true));
    for (entity, id, path, record) in document.records() {
        let named = named(entity, record);
        add_names(&mut names, (entity, id), &named);
        if entity == "routes" && named["name"].is_null() {
            // An unnamed route has no id in the file either, so warnings identify it by its position in the document.
            let mut record = Value::Object(record.unpack());
            record["name"] = json!(format!("at {path}"));
            model.apply(entity, id, Some(record.to_string().as_bytes()), 0);
        } else if CHECKED.contains(&entity) {
            model.apply(entity, id, Some(record.json().as_bytes()), 0);
        }
    }
    add_others(document, &mut model, &mut names, &|subject| {
        places.contains_key(&subject)
    });
    let exists = |entity: &'static str, name: &str| {
        let id = name.parse::<Uuid>().map(|id| id.to_string());
        names.contains_key(&(entity, name.to_owned())) || id.is_ok_and(|id| names.contains_key(&(entity, id)))
    };
    let mut warnings = outside_the_model(document);
    warnings.extend(Check::new(&model, document.registry, &exists).all());
    diagnostics(document, &places, warnings)
}

/// Returns the same as [`of_document`] without checking the entities again, if they are exactly those of the cluster. `findings`
/// is then called for the result of the cluster's own lint. Returns `None` if the document has to be linted.
pub fn of_unchanged_document(
    document: &ValidDocument<'_>,
    findings: impl FnOnce() -> Option<Vec<Finding>>,
) -> Option<Vec<Diagnostic>> {
    if !document.is_whole
        || !CHECKED
            .into_iter()
            .chain(NAMED)
            .all(|entity| document.equals_cluster(entity))
    {
        return None;
    }
    let of_cluster = findings()?.into_iter().map(Warning::of_finding);
    let mut warnings = outside_the_model(document);
    warnings.extend(of_cluster.collect::<Option<Vec<_>>>()?);
    // The cluster names a route without a name by its id, whereas the warnings about a document give its position.
    let is_unnamed = |record: &PackedRecord| named("routes", record)["name"].is_null();
    let has_unnamed_route = || {
        document
            .records()
            .any(|(entity, .., record)| entity == "routes" && is_unnamed(record))
    };
    if !warnings.is_empty() && has_unnamed_route() {
        return None;
    }
    let subjects = BTreeSet::from_iter(warnings.iter().flat_map(Warning::entities));
    Some(diagnostics(
        document,
        &places(document, |subject| subjects.contains(&subject)),
        warnings,
    ))
}

fn places<'d>(document: &'d ValidDocument<'_>, is_wanted: impl Fn(Subject) -> bool) -> Places<'d> {
    let all = document
        .records()
        .enumerate()
        .map(|(at, (entity, id, path, _))| ((entity, id), (at, path)));
    all.filter(|(subject, _)| is_wanted(*subject)).collect()
}

/// Lints the entities of the types that a model does not check. Only a misplaced vault reference can be wrong with them.
fn outside_the_model(document: &ValidDocument<'_>) -> Vec<Warning> {
    let records = document
        .records()
        .filter(|(entity, .., record)| !CHECKED.contains(entity) && mentions_vault(record.json().as_bytes()));
    records
        .flat_map(|(entity, id, _, record)| {
            of_record(document.registry, (entity, id), &record.unpack().into())
        })
        .collect()
}

fn diagnostics(
    document: &ValidDocument<'_>,
    places: &Places<'_>,
    mut warnings: Vec<Warning>,
) -> Vec<Diagnostic> {
    let place = |warning: &Warning| warning.entities().find_map(|one| places.get(&one).copied());
    warnings.retain(|warning| place(warning).is_some() && (document.is_whole || !warning.is_about_absence()));
    warnings.sort_by_key(|warning| (warning.code, place(warning).map(|(at, _)| at)));
    drop_repeated(&mut warnings);
    let diagnostic = |warning: &Warning| {
        let (_, path) = place(warning)?;
        let (path, text) = match places.contains_key(&warning.subject) {
            true => (warning.below(path), warning.code.explain(&warning.message)),
            false => (path.clone(), format!("in the cluster, {warning}")),
        };
        Some(Diagnostic {
            path,
            position: None,
            text,
        })
    };
    warnings.iter().filter_map(diagnostic).collect()
}

/// Adds to `model` the stored entities that remain after the document is applied. An entity in the document replaces
/// the stored entity with the same name, even if their ids differ.
fn add_others(
    document: &ValidDocument<'_>,
    model: &mut Model,
    names: &mut Names,
    is_in_document: &dyn Fn(Subject) -> bool,
) {
    let mut replaced = HashMap::<Uuid, Uuid>::new();
    for entity in NAMED.into_iter().chain(["routes", "plugins"]) {
        for (id, record, stays) in document
            .stored(entity)
            .filter(|(id, ..)| !is_in_document((entity, *id)))
        {
            let named = named(entity, record);
            // CA certificates have no name, and a tool may leave them out of a document without deleting them.
            let stays = stays || entity == "ca_certificates";
            let document_id =
                names_of(&named).find_map(|name| names.get(&(entity, name.to_owned())).copied());
            if let Some(document_id) = document_id {
                replaced.insert(id, document_id);
                names.insert((entity, id.to_string()), document_id);
            } else if stays {
                let mut record = Value::Object(record.unpack());
                for field in ["service", "route"] {
                    if let Some(document_id) = record[field]["id"]
                        .as_str()
                        .and_then(|id| replaced.get(&id.parse().ok()?))
                    {
                        record[field] = json!({ "id": document_id });
                    }
                }
                add_names(names, (entity, id), &record);
                if CHECKED.contains(&entity) {
                    model.apply(entity, id, Some(record.to_string().as_bytes()), 0);
                }
            }
        }
    }
}

/// Returns the fields by which other entities can name this one.
fn named(entity: &str, record: &PackedRecord) -> Value {
    match entity {
        "plugins" => Value::Null,
        "consumers" => record.only(&["id", "username"]).into(),
        _ => record.only(&["id", "name"]).into(),
    }
}

fn add_names(names: &mut Names, (entity, id): Subject, record: &Value) {
    if entity == "routes" || NAMED.contains(&entity) {
        names.extend(names_of(record).map(|name| ((entity, name.to_owned()), id)));
    }
}
