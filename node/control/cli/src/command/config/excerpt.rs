//! Cuts one route or service out of a configuration, with all that it refers to, for another cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use troop_api_types::changes::RecordsQuery;
use troop_declarative::{Excerpt, PROMOTED_TAG, Records};
use troop_model::{Model, Scope, Subject, Traffic};
use troop_schema::{Record, Registry};
use uuid::Uuid;

use super::file::with_context;
use super::inventory::{Extent, Inventory};
use crate::args::{ExcerptArgs, Tables, Target};
use crate::error::CommandError;
use crate::records::{Lookup, id_of};

/// The names and ids of entities, by entity type.
type Names = BTreeMap<String, BTreeSet<String>>;

/// The longest chain of references by name, from a service over a route and its mirror to an upstream, takes four
/// downloads. More are needed only while somebody changes these entities, and then all entities are downloaded at once.
const DOWNLOADS_MAX: usize = 8;

pub(super) struct Cut {
    pub(super) records: Records,
    /// What the file says about the entities.
    pub(super) info: Excerpt,
    /// Warnings about what is not among the entities.
    pub(super) warnings: Vec<String>,
    /// What the entities refer to, and the configuration did not have.
    absent: Vec<(&'static str, String)>,
}

/// Downloads the entities that the excerpt needs, all at one revision. The node adds what foreign keys lead to. What is
/// referred to by name is added to the query, until a download brings no new name.
pub(super) fn download(
    args: &ExcerptArgs,
    target: &Target,
    tables: Tables<'_>,
    extent: Extent,
) -> Result<Inventory, CommandError> {
    let probed = Inventory::probe(target, tables, extent.clone())?;
    let (entity, name) = subject(args);
    // A query that names targets, even none, gets the targets of its upstreams.
    let mut names = Names::from([
        (entity.to_owned(), [name.to_owned()].into()),
        ("targets".to_owned(), [].into()),
    ]);
    let mut inventory: Option<Inventory> = None;
    for _ in 0..DOWNLOADS_MAX {
        let mut wanted = match entity {
            "services" => routes_of(name, target, extent.local)?,
            _ => Vec::new(),
        };
        if let Some(inventory) = &inventory {
            wanted.extend(of(args, &inventory.registry, inventory.records.clone())?.absent);
        }
        let mut has_news = false;
        for (entity, name) in wanted {
            has_news |= names.entry(entity.to_owned()).or_default().insert(name);
        }
        if let Some(complete) = inventory.filter(|inventory| !has_news || !inventory.is_selection) {
            return Ok(complete);
        }
        let query = RecordsQuery {
            names: names.clone(),
            ..RecordsQuery::default()
        };
        inventory = Some(probed.selecting(target, tables, query)?);
    }
    Inventory::of(target, tables, extent)
}

fn routes_of(
    service: &str,
    target: &Target,
    local: bool,
) -> Result<Vec<(&'static str, String)>, CommandError> {
    let consistency = if local { "&consistency=local" } else { "" };
    let mut routes = Vec::new();
    target.each_page(&(Lookup::RoutesOf(service).path() + consistency), |page| {
        routes.extend(page.iter().map(|route| ("routes", id_of(route).to_owned())));
        Ok(())
    })?;
    Ok(routes)
}

/// Returns the type and the name or id of the entity that the user has asked for.
fn subject(args: &ExcerptArgs) -> (&'static str, &str) {
    match &args.route {
        Some(route) => ("routes", route),
        None => ("services", args.service.as_deref().unwrap_or_default()),
    }
}

pub(super) fn of(args: &ExcerptArgs, registry: &Registry, mut all: Records) -> Result<Cut, CommandError> {
    let mut model = Model::new(registry.descriptors().clone());
    for (entity, id, record) in all.iter() {
        apply(&mut model, (entity, *id), &record);
    }
    let (entity, name) = subject(args);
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
        absent,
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
    warnings.extend(global_protections(&model, &seen));
    let name = service
        .and_then(|id| model.name(("services", id)))
        .map(str::to_owned);
    let info = Excerpt {
        whole_services: name.iter().filter(|_| entity == "services").cloned().collect(),
        with_url: name.iter().filter(|_| args.url.is_some()).cloned().collect(),
    };
    Ok(Cut {
        records: excerpt,
        info,
        warnings: Vec::from_iter(warnings),
        absent,
    })
}

/// Returns a warning for each global plugin that protects a route of the excerpt.
fn global_protections(model: &Model, excerpt: &BTreeSet<Subject>) -> Vec<String> {
    let routes = excerpt.iter().filter(|(entity, _)| *entity == "routes");
    let requests =
        routes.map(|(_, id)| Scope::of(Some(*id), model.route(*id).and_then(|route| route.service)));
    let running = requests.flat_map(|request| {
        let kinds = [Traffic::Http, Traffic::WebSocket, Traffic::Stream].into_iter();
        kinds.flat_map(move |traffic| model.plugins_of(request, &[], traffic).into_values())
    });
    running
        .filter(|plugin| plugin.scope == Scope::default() && plugin.likely_effect().protects())
        .map(|plugin| {
            format!(
                "the global plugin {} protects these routes in this cluster, and is not in the file",
                plugin.name
            )
        })
        .collect()
}

struct Collected {
    excerpt: Records,
    /// The entities that are in `excerpt`.
    seen: BTreeSet<Subject>,
    warnings: BTreeSet<String>,
    absent: Vec<(&'static str, String)>,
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
    let mut absent = Vec::new();
    while let Some(subject @ (name, id)) = due.pop() {
        if let Some((entity, record)) = registry
            .entity(name)
            .zip(all.get(name, &id))
            .filter(|_| seen.insert(subject))
        {
            _ = excerpt.insert(entity, for_another_cluster(name, record, whole));
            for reference in model.references(subject) {
                let found = find(model, all, reference.entity, &reference.name);
                if found.is_none_or(|id| all.get(reference.entity, &id).is_none()) {
                    absent.push((reference.entity, reference.name.clone()));
                }
                match found {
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
        absent,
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
