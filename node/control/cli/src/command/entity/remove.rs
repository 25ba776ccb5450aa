//! The `remove` subcommand, which undoes `route add`. Removing a route also removes the service with the same name and
//! that service's upstream, unless something else uses them. A service with plugins is not removed, so that a new route
//! to it is still protected.

use serde_json::{Value, json};
use troop_schema::{Entity, MEMBERSHIPS, OnDelete, Registry};

use crate::args::Target;
use crate::batch::Batch;
use crate::columns::cell;
use crate::command::acme_domains::release;
use crate::command::change::Changer;
use crate::command::references::{exclusive_upstream, user_of_service, user_of_upstream};
use crate::error::CommandError;
use crate::records::{id_of, name_of};

pub(super) fn run(
    noun: &'static str,
    name: &str,
    registry: &Registry,
    changer: &mut Changer<'_>,
) -> Result<(), CommandError> {
    let target = changer.target;
    let record = target.existing(noun, name)?;
    let user = match noun {
        "service" => user_of_service(target, &record, None)?,
        "upstream" => user_of_upstream(target, name_of(&record), None)?,
        _ => None,
    };
    if let Some(user) = user {
        return Err(CommandError::Inapplicable(format!(
            "{user} uses the {noun} {name}"
        )));
    }
    let (mut batch, mut removed) = (Batch::default(), Vec::new());
    let domains = release(target, &record, &mut batch)?;
    let mut next = Some((noun, record));
    while let Some((noun, record)) = next {
        let entity = registry
            .entity(&format!("{noun}s"))
            .expect("invariant: each noun has a schema");
        batch.delete(entity.name(), target.read_again(&format!("/{noun}s"), &record)?);
        batch
            .cascaded
            .extend(children(target, registry, entity, &record)?);
        removed.push(json!({"entity": noun, "id": record["id"], "name": name_of(&record)}));
        next = match noun {
            "route" => removable_service(target, &record)?.map(|service| ("service", service)),
            "service" => exclusive_upstream(target, &record)?.map(|upstream| ("upstream", upstream)),
            _ => None,
        };
    }
    removed.extend(
        domains
            .iter()
            .map(|name| json!({"entity": "acme domain", "name": name})),
    );
    let Some(committed) = changer.commit(batch)? else {
        return Ok(());
    };
    let line = |one: &Value| {
        format!(
            "removed the {} {}\n",
            cell(one.get("entity")),
            cell(one.get("name"))
        )
    };
    let document = json!({"removed": removed, "revision": committed.response.revision});
    changer.finish(&committed, document, removed.iter().map(line).collect())
}

/// The plugins, credentials and targets that the node removes together with an entity.
fn children(
    target: &Target,
    registry: &Registry,
    parent: &Entity,
    record: &Value,
) -> Result<Vec<(&'static str, Value)>, CommandError> {
    let cascading = registry.children(parent.name()).iter();
    let cascading =
        cascading.filter(|child| child.on_delete == OnDelete::Cascade && child.entity != MEMBERSHIPS);
    let mut found = Vec::new();
    for child in cascading.filter_map(|child| registry.entity(child.entity)) {
        if !child.has_endpoints() || child.is_made_at_run_time() {
            continue;
        }
        let path = format!(
            "/{}/{}/{}",
            parent.admin_path(),
            id_of(record),
            child.nested_path()
        );
        found.extend(
            target
                .all(&path)?
                .into_iter()
                .map(|record| (child.name(), record)),
        );
    }
    Ok(found)
}

fn removable_service(target: &Target, route: &Value) -> Result<Option<Value>, CommandError> {
    let service = target.find("/services", name_of(route))?;
    let Some(service) = service.filter(|service| service["id"] == route["service"]["id"]) else {
        return Ok(None);
    };
    let plugins = target.all(&format!("/services/{}/plugins", id_of(&service)))?;
    let is_removable = plugins.is_empty() && user_of_service(target, &service, Some(route))?.is_none();
    Ok(is_removable.then_some(service))
}
