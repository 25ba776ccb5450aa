//! Applies an excerpt, which is a route or a service that was exported for another cluster.
//!
//! An excerpt owns its routes, its services' settings and their plugins. It only refers to everything else, such as consumers
//! and upstreams: those are created if the cluster lacks them, and never changed. Where a service sends its requests belongs to
//! each cluster, unless the excerpt was given a URL for it.

use crate::{
    change::{ChangeSet, ChangeStep, diff},
    records::{Records, referred_id},
    selection::tags_of,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use troop_schema::{Record, Registry};
use uuid::Uuid;

/// The member of `_info` that marks a document as an excerpt.
pub(crate) const EXCERPT: &str = "excerpt";

/// The tag of a plugin that came with an excerpt, in a place where the cluster may also have plugins of its own: on a consumer,
/// on a group, or on a service of which the excerpt lacks some routes. There, a later excerpt removes only tagged plugins.
pub const PROMOTED_TAG: &str = "troop-promoted";

const OWNED: [&str; 3] = ["services", "routes", "plugins"];
const ADDRESS: [&str; 3] = ["protocol", "host", "port"];

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Excerpt {
    /// The names of the services of which the excerpt has all routes.
    pub whole_services: Vec<String>,
    /// The names of the services that were given a URL for the other cluster.
    pub with_url: Vec<String>,
}

impl Excerpt {
    /// Returns the changes that make `current` contain `wanted`, whose ids have been matched.
    pub(crate) fn changes(&self, registry: &Registry, current: &Records, mut wanted: Records) -> ChangeSet {
        let mut notes = self.keep_addresses(current, &mut wanted);
        keep_referred(current, &mut wanted, &mut notes);
        keep_plans(current, &mut wanted, &mut notes);
        let is_whole = |service: &Record| {
            self.whole_services
                .iter()
                .any(|name| text(service, "name") == name)
        };
        let whole = BTreeSet::from_iter(
            wanted
                .of("services")
                .filter(|(_, service)| is_whole(service))
                .map(|(id, _)| *id),
        );
        let is_dropped = |(id, route): &(&Uuid, Record)| {
            !wanted.has("routes", id)
                && parent(route, "service").is_some_and(|service| whole.contains(&service))
        };
        let dropped = BTreeSet::from_iter(current.of("routes").filter(is_dropped).map(|(id, _)| *id));
        let owns = |plugin: &Record| {
            let (route, service) = (parent(plugin, "route"), parent(plugin, "service"));
            let is_exclusive =
                !is_plan(plugin) && (route.is_some() || service.is_some_and(|id| whole.contains(&id)));
            route.or(service).is_some()
                && route.is_none_or(|id| wanted.has("routes", &id))
                && service.is_none_or(|id| wanted.has("services", &id))
                && (is_exclusive || is_promoted(plugin))
        };
        let changes = diff(registry, current, &wanted).retain(|change| match (&change.step, change.entity) {
            (ChangeStep::Delete { .. }, "routes") => dropped.contains(&change.id),
            (ChangeStep::Delete { before }, "plugins") => {
                owns(before) || parent(before, "route").is_some_and(|route| dropped.contains(&route))
            }
            (step, _) => !matches!(step, ChangeStep::Delete { .. }),
        });
        for change in changes.changes() {
            if let ChangeStep::Delete { before } = &change.step
                && is_plan(before)
                && !is_promoted(before)
            {
                notes.push(format!(
                    "this cluster's own plugin {} ({}) for a consumer or a group is deleted with its route; if the route was renamed, rename it here first",
                    text(before, "name"),
                    change.id
                ));
            }
        }
        changes.with_notes(notes)
    }

    /// Gives each existing service the address that it has, and returns a note about each address that was not applied.
    fn keep_addresses(&self, current: &Records, wanted: &mut Records) -> Vec<String> {
        let pools = BTreeSet::from_iter(
            current
                .of("upstreams")
                .map(|(_, upstream)| text(&upstream, "name").to_owned()),
        );
        let (mut notes, mut unused) = (Vec::new(), Vec::new());
        for (id, mut service) in Vec::from_iter(wanted.of("services").map(|(id, service)| (*id, service))) {
            let Some(stored) = current.get("services", &id) else {
                continue;
            };
            let (name, host) = (text(&stored, "name"), text(&stored, "host"));
            let has_url = self.with_url.iter().any(|other| other == name);
            let loses_pool = pools.contains(host) && !pools.contains(text(&service, "host"));
            if (has_url && !loses_pool)
                || ADDRESS
                    .iter()
                    .all(|field| service.get(*field) == stored.get(*field))
            {
                continue;
            }
            let port = stored.get("port").cloned().unwrap_or_default();
            // A URL includes the path, so the cluster's address goes together with the cluster's path.
            let keeps_path = !has_url && service.get("path") != stored.get("path");
            notes.push(match pools.contains(host) {
                true => format!(
                    "the service {name} keeps its upstream {host}; `troop target` changes its servers"
                ),
                false => format!(
                    "the service {name} keeps its address {host}:{port}; export it with --url to change that"
                ),
            });
            if keeps_path {
                let path = stored.get("path").cloned().unwrap_or_default();
                notes.push(format!(
                    "the service {name} keeps its path {}; export it with --url to change that",
                    path.as_str().unwrap_or("/")
                ));
                service.insert("path".to_owned(), path);
            }
            unused.push(text(&service, "host").to_owned());
            service.extend(
                ADDRESS.map(|field| (field.to_owned(), stored.get(field).cloned().unwrap_or_default())),
            );
            // The time of the last change was set because of the address, which may have been the only difference.
            let mut unchanged = service.clone();
            unchanged.extend(
                stored
                    .get_key_value("updated_at")
                    .map(|(field, at)| (field.clone(), at.clone())),
            );
            wanted.put(
                "services",
                id,
                if unchanged == stored { &stored } else { &service },
            );
        }
        // Services and plugins name an upstream in plain text, so any mention counts as a use.
        let is_named = |name: &str| {
            let mut owned = OWNED.into_iter().flat_map(|entity| wanted.of(entity));
            owned.any(|(_, record)| {
                ["host", "config"]
                    .iter()
                    .any(|field| record.get(*field).is_some_and(|value| mentions(value, name)))
            })
        };
        let is_unused = |upstream: &Record| {
            unused
                .iter()
                .any(|name| name == text(upstream, "name") && !is_named(name))
        };
        for id in Vec::from_iter(
            wanted
                .of("upstreams")
                .filter(|(_, upstream)| is_unused(upstream))
                .map(|(id, _)| *id),
        ) {
            wanted.remove("upstreams", &id);
        }
        notes
    }
}

/// Leaves the entities alone to which the excerpt only refers, and notes the upstreams that it has to create.
fn keep_referred(current: &Records, wanted: &mut Records, notes: &mut Vec<String>) {
    let referred = wanted.iter().filter(|(entity, ..)| !OWNED.contains(entity));
    for (entity, id, record) in Vec::from_iter(referred.map(|(entity, id, record)| (entity, *id, record))) {
        let is_of_new_upstream =
            |upstream: Uuid| wanted.has("upstreams", &upstream) && !current.has("upstreams", &upstream);
        match current.get(entity, &id) {
            Some(stored) => wanted.put(entity, id, &stored),
            None if entity == "targets" && !parent(&record, "upstream").is_some_and(is_of_new_upstream) => wanted.remove(entity, &id),
            None if entity == "upstreams" => notes.push(format!(
                "this cluster has no upstream {} that your role can read, so it is created with the targets of the cluster that the file comes from",
                text(&record, "name")
            )),
            None => {}
        }
    }
}

/// Leaves the plugins alone that the cluster has set up for its own consumers and groups.
fn keep_plans(current: &Records, wanted: &mut Records, notes: &mut Vec<String>) {
    for (id, plugin) in Vec::from_iter(wanted.of("plugins").map(|(id, plugin)| (*id, plugin))) {
        let Some(stored) = current
            .get("plugins", &id)
            .filter(|stored| is_plan(stored) && !is_promoted(stored))
        else {
            continue;
        };
        if plugin.get("config") != stored.get("config") {
            notes.push(format!(
                "the plugin {} ({id}) of a consumer or a group stays as it is, because it lacks the tag {PROMOTED_TAG}",
                text(&stored, "name")
            ));
        }
        wanted.put("plugins", id, &stored);
    }
}

fn is_plan(plugin: &Record) -> bool {
    parent(plugin, "consumer")
        .or(parent(plugin, "consumer_group"))
        .is_some()
}

fn is_promoted(plugin: &Record) -> bool {
    tags_of(plugin).any(|tag| tag == PROMOTED_TAG)
}

fn mentions(value: &Value, name: &str) -> bool {
    match value {
        Value::Array(list) => list.iter().any(|inner| mentions(inner, name)),
        Value::Object(members) => members.values().any(|inner| mentions(inner, name)),
        other => other == name,
    }
}

fn parent(record: &Record, field: &str) -> Option<Uuid> {
    record.get(field).and_then(referred_id)
}

fn text<'r>(record: &'r Record, field: &str) -> &'r str {
    record.get(field).and_then(Value::as_str).unwrap_or_default()
}
