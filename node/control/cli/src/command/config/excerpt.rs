//! Cuts one route or service out of a configuration, with all that it refers to, for another cluster.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use troop_declarative::{Excerpt, PROMOTED_TAG, Records};
use troop_model::{Model, Scope, Subject};
use troop_schema::{Record, Registry};
use uuid::Uuid;

use super::file::with_context;
use crate::args::ExcerptArgs;
use crate::error::CommandError;

/// Returns the entities of the excerpt, what its file says about them, and warnings about what is not among them.
pub(super) fn of(
    args: &ExcerptArgs,
    registry: &Registry,
    mut all: Records,
) -> Result<(Records, Excerpt, Vec<String>), CommandError> {
    let mut model = Model::new(registry.descriptors().clone());
    for (entity, id, record) in all.iter() {
        apply(&mut model, (entity, *id), &record);
    }
    let (entity, name) = args
        .route
        .as_ref()
        .map_or(("services", &args.service), |_| ("routes", &args.route));
    let name = name.as_deref().unwrap_or_default();
    let missing =
        || CommandError::Inapplicable(format!("there is no {} '{name}'", entity.trim_end_matches('s')));
    let id = model.find(entity, name).ok_or_else(missing)?;
    let (routes, service) = match entity {
        "routes" => (vec![id], model.route(id).and_then(|route| route.service)),
        _ => (model.routes_of(id).collect(), Some(id)),
    };
    let mut due = Vec::from_iter(routes.into_iter().map(|id| ("routes", id)));
    for route in due.iter().filter(|_| !args.hosts.is_empty()) {
        edit(registry, (&mut all, &mut model), *route, |route| {
            set_hosts(route, &args.hosts)
        })?;
    }
    if let Some(url) = &args.url {
        let service = service
            .ok_or_else(|| CommandError::Inapplicable("--url needs a route with a service".to_owned()))?;
        edit(
            registry,
            (&mut all, &mut model),
            ("services", service),
            |service| set_url(registry, service, url),
        )?;
    }
    due.push((entity, id));

    let Collected {
        excerpt,
        seen,
        mut warnings,
    } = collect(
        registry,
        (&all, &model),
        due,
        service.filter(|_| entity == "services"),
    );
    for other in seen
        .iter()
        .filter(|(name, id)| args.url.is_some() && *name == "services" && Some(*id) != service)
    {
        let name = model
            .name(*other)
            .map_or_else(|| other.1.to_string(), str::to_owned);
        warnings.insert(format!(
            "the service {name} gets requests of these routes too, and --url has not changed it"
        ));
    }
    let global = model
        .plugins_in(Scope::default())
        .filter(|plugin| plugin.likely_effect().protects());
    warnings.extend(global.map(|plugin| {
        format!(
            "the global plugin {} protects these routes in this cluster, and is not in the file",
            plugin.name
        )
    }));
    let name = service
        .and_then(|id| model.name(("services", id)))
        .map(str::to_owned);
    let info = Excerpt {
        whole_services: name.iter().filter(|_| entity == "services").cloned().collect(),
        with_url: name.iter().filter(|_| args.url.is_some()).cloned().collect(),
    };
    Ok((excerpt, info, Vec::from_iter(warnings)))
}

struct Collected {
    excerpt: Records,
    /// The entities that are in `excerpt`.
    seen: BTreeSet<Subject>,
    warnings: BTreeSet<String>,
}

/// Collects the entities in `due`, everything that they refer to, and the plugins that are bound to them. `whole` is the
/// service of which the excerpt has all routes.
fn collect(
    registry: &Registry,
    (all, model): (&Records, &Model),
    mut due: Vec<Subject>,
    whole: Option<Uuid>,
) -> Collected {
    let (mut excerpt, mut seen, mut warnings) = (Records::new(), BTreeSet::new(), BTreeSet::new());
    while let Some(subject @ (name, id)) = due.pop() {
        if let Some((entity, record)) = registry
            .entity(name)
            .zip(all.get(name, &id))
            .filter(|_| seen.insert(subject))
        {
            _ = excerpt.insert(entity, for_another_cluster(name, record, whole));
            for reference in model.references(subject) {
                match find(model, all, reference.entity, &reference.name) {
                    // A vault says where one environment keeps its secrets.
                    Some(_) if reference.entity == "vaults" => {
                        warnings.insert(format!(
                            "the other cluster needs a vault of its own with the prefix '{}'",
                            reference.name
                        ));
                    }
                    found => due.extend(found.map(|id| (reference.entity, id))),
                }
            }
            due.extend(model.targets_of(id).map(|(id, _)| ("targets", id)));
        }
        if due.is_empty() {
            // A plugin may be bound to both a route and a service, and then needs both.
            let has = |entity, id: Option<_>| id.is_none_or(|id| seen.contains(&(entity, id)));
            let fits = |scope: Scope| {
                scope.route.or(scope.service).is_some()
                    && has("routes", scope.route)
                    && has("services", scope.service)
            };
            let plugins = model
                .plugins()
                .filter(|(_, plugin)| fits(plugin.scope))
                .map(|(id, _)| ("plugins", id));
            due.extend(plugins.filter(|plugin| !seen.contains(plugin)));
        }
    }
    Collected {
        excerpt,
        seen,
        warnings,
    }
}

/// Reduces a consumer to its name, because its other fields describe a customer of this cluster, and gives plugins
/// the [`PROMOTED_TAG`] where they need it.
fn for_another_cluster(entity: &str, mut record: Record, whole: Option<Uuid>) -> Record {
    let is_set = |field: &str| record.get(field).is_some_and(|value| !value.is_null());
    let is_of_whole = whole.is_some_and(|id| {
        record
            .get("service")
            .is_some_and(|service| service["id"] == id.to_string())
    });
    match entity {
        "consumers" if is_set("username") => {
            record.extend(["custom_id", "tags"].map(|field| (field.to_owned(), Value::Null)))
        }
        "plugins" if is_set("consumer") || is_set("consumer_group") || !(is_set("route") || is_of_whole) => {
            let mut tags = record
                .get("tags")
                .and_then(Value::as_array)
                .cloned()
                .unwrap_or_default();
            tags.retain(|tag| tag != PROMOTED_TAG);
            tags.push(PROMOTED_TAG.into());
            record.insert("tags".to_owned(), tags.into());
        }
        _ => {}
    }
    record
}

/// The model has no consumers, so they are looked up among the records.
fn find(model: &Model, all: &Records, entity: &'static str, name: &str) -> Option<Uuid> {
    let by_username = || {
        all.of(entity)
            .find(|(_, record)| record.get("username").is_some_and(|own| own == name))
    };
    match entity {
        "consumers" => name.parse().ok().or_else(|| by_username().map(|(id, _)| *id)),
        _ => model.find(entity, name).or_else(|| name.parse().ok()),
    }
}

fn apply(model: &mut Model, (entity, id): Subject, record: &Record) {
    model.apply(entity, id, serde_json::to_vec(record).ok().as_deref(), 0);
}

fn edit(
    registry: &Registry,
    (all, model): (&mut Records, &mut Model),
    (name, id): Subject,
    change: impl FnOnce(&mut Record) -> Result<(), String>,
) -> Result<(), CommandError> {
    let Some((entity, mut record)) = registry.entity(name).zip(all.get(name, &id)) else {
        return Ok(());
    };
    let changed = change(&mut record).and_then(|()| {
        registry
            .validated(entity, record, false)
            .map_err(|error| error.to_string())
    });
    let label = model
        .name((name, id))
        .map_or_else(|| id.to_string(), str::to_owned);
    let record = changed.map_err(|reason| {
        CommandError::Inapplicable(format!("{name} {label} cannot be changed: {reason}"))
    })?;
    apply(model, (name, id), &record);
    _ = all.insert(entity, record);
    Ok(())
}

fn set_hosts(route: &mut Record, hosts: &[String]) -> Result<(), String> {
    let is_set = |field: &&str| {
        route
            .get(*field)
            .is_some_and(|value| value.is_string() || value.get(0).is_some())
    };
    if let Some(field) = ["expression", "snis"].into_iter().find(is_set) {
        return Err(format!(
            "it has `{field}`; export it without --host, and edit the file"
        ));
    }
    route.insert("hosts".to_owned(), json!(hosts));
    Ok(())
}

fn set_url(registry: &Registry, service: &mut Record, url: &str) -> Result<(), String> {
    let entity = registry.entity("services").ok_or("the node has no services")?;
    let body = Record::from_iter([("url".to_owned(), url.into())]);
    let mut parts = with_context(|context| registry.new_record(entity, body, context))
        .map_err(|error| error.to_string())?;
    for field in ["protocol", "host", "port", "path"] {
        service.insert(field.to_owned(), parts.remove(field).unwrap_or_default());
    }
    Ok(())
}
