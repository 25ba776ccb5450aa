//! Copies a Kong's configuration from its Admin API or its database into the cluster, through the node's Admin API.
//! Entities keep their ids and are written after the entities that they refer to. Unchanged entities are skipped, so an
//! interrupted import can be rerun, and nothing is deleted. Kong returns passwords as hashes, so entities are written
//! with `transform=0` to prevent a second hashing.

mod copier;
mod kong_2;
mod kong_api;
mod paging;
mod plugin_config;
mod postgres;
mod report;
mod retries;
mod same_record;
mod source;

pub use kong_api::LocalAdminApi;
pub use report::Report;

use crate::{args::ImportArgs, connect::Source, error::CommandError, start::StartArgs, start::environment};
use copier::{Copier, Mode};
use kong_api::KongApi;
use postgres::{KongDatabase, PostgresAddress};
use source::{ImportSource, Page};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};
use troop_api_types::import::LackingPlugin;
use troop_schema::{
    Entity, MEMBERSHIPS, Record, Registry,
    ownership::{self, Parent},
};
use troop_settings::{Secret, Settings};

/// The connect and query timeout for the database import at a node's first start. Kong's own timeout is 5 s, but its
/// queries are small.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout of one request to the source Kong in an import that the web console starts. All retries together must
/// fit into the one minute that the console allows for an import.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// A progress callback. After each page, it receives the entity type and the number of its entities read so far.
type OnProgress<'a> = &'a mut dyn FnMut(&str, usize);

/// Checks the options and the destination node, so that an import does not fail only after reading everything.
pub(crate) fn check(args: &ImportArgs) -> Result<(), CommandError> {
    if args.conf.is_some() && args.from != Source::Settings {
        let text = "--conf is only for `--from postgres`, which imports the database that it names";
        return Err(CommandError::Usage(text.to_owned()));
    }
    KongApi::target(&args.target).version()?;
    args.target.check_is_troop()
}

/// Imports what `args` describe. With `keeps_changes`, nothing is written, and the report has the changes for a preview.
pub(crate) fn copy(
    args: &ImportArgs,
    keeps_changes: bool,
    on_progress: OnProgress<'_>,
) -> Result<Report, CommandError> {
    let (timeout, new) = (args.target.timeout, KongApi::target(&args.target));
    let selection = Selection {
        tags: &args.select_tag,
        dry_run: args.dry_run,
        keeps_changes,
    };
    let address = match &args.from {
        Source::AdminApi { url, address } => {
            let old = KongApi::source(url, address, args.from_token.as_ref(), timeout);
            return copy_from(&old, &new, &selection, on_progress);
        }
        Source::Postgres(url) => PostgresAddress::from_url(url.expose())?,
        Source::Settings => {
            let start = StartArgs {
                conf: args.conf.clone(),
                ..StartArgs::default()
            };
            PostgresAddress::from_settings(&start.load(&environment())?.settings)?
        }
    };
    copy_from(
        &KongDatabase::open(&address, timeout, &new)?,
        &new,
        &selection,
        on_progress,
    )
}

/// Imports the Kong database that the `pg_*` settings describe, writing through this process's Admin API. The call
/// blocks.
///
/// # Errors
/// Returns [`CommandError::NoDatabase`] if a retry may succeed, and [`CommandError::NoTables`] if there is nothing to
/// import.
pub fn import_database(settings: &Settings, local: LocalAdminApi) -> Result<Report, CommandError> {
    let new = KongApi::local(local);
    let address = PostgresAddress::from_settings(settings)?;
    let selection = Selection {
        tags: &[],
        dry_run: false,
        keeps_changes: false,
    };
    copy_from(
        &KongDatabase::open(&address, QUERY_TIMEOUT, &new)?,
        &new,
        &selection,
        &mut |_, _| {},
    )
}

/// Imports from the Kong Admin API at `url`, writing through this process's Admin API. The call blocks, and gives up
/// after `time_max`.
///
/// # Errors
/// Fails if the import cannot be completed. Entities that were already copied are kept, and a later import continues
/// from there.
pub fn import_from_api(
    url: &str,
    token: Option<&str>,
    local: LocalAdminApi,
    dry_run: bool,
    time_max: Duration,
) -> Result<Report, CommandError> {
    let refused = |reason: &str| CommandError::Usage(format!("the address {reason}"));
    let (url, address) = match Source::parse(url) {
        Ok(Source::AdminApi { url, address }) => (url, address),
        Ok(_) => return Err(refused("is not that of an Admin API, such as http://kong:8001")),
        Err(reason) => return Err(refused(&reason)),
    };
    let (end, selection) = (
        Instant::now() + time_max,
        Selection {
            tags: &[],
            dry_run,
            keeps_changes: false,
        },
    );
    let token = token.map(Secret::new);
    // The deadline applies to both sides. The source may return endless lists, and a cluster without a leader rejects
    // each entity only after many retries.
    let old = KongApi::source(&url, &address, token.as_ref(), RESPONSE_TIMEOUT).until(end);
    let new = KongApi::local(local).until(end);
    copy_from(&old, &new, &selection, &mut |_, _| {}).map_err(|error| match error {
        CommandError::OutOfTime => CommandError::Unfinished(format!(
            "this takes longer than {} seconds and was stopped; run `troop import --from {url}`, which has no limit",
            time_max.as_secs()
        )),
        error => error,
    })
}

struct Selection<'a> {
    tags: &'a [String],
    dry_run: bool,
    keeps_changes: bool,
}

fn copy_from(
    old: &dyn ImportSource,
    new: &KongApi,
    selection: &Selection<'_>,
    on_progress: OnProgress<'_>,
) -> Result<Report, CommandError> {
    let registry =
        Registry::new(Vec::new()).expect("invariant: a registry without plugins has no duplicate names");
    let mut report = Report::new(old.name(), old.version()?, selection.dry_run);
    let mut configured = BTreeMap::<String, usize>::new();
    let mode = match (selection.dry_run, selection.keeps_changes) {
        (true, _) => Mode::Validate,
        (false, true) => Mode::Compare,
        (false, false) => Mode::Write,
    };
    // The ids of the selected entities so far, to which untagged entities can belong.
    let mut selected = BTreeSet::<String>::new();
    for entity in in_order(&registry) {
        let copier = Copier::new(new, &registry, entity, mode);
        let existing = copier.inventory()?;
        let entity_report = report.entity(entity.name());
        if selection.keeps_changes {
            entity_report.keep_changes();
        }
        let mut count = 0;
        old.each_page(&registry, entity, &mut |page| {
            let Page {
                mut records,
                mut unusable,
            } = page;
            records.retain(|record| is_selected(entity, record, selection.tags, &selected));
            unusable.retain(|(record, _)| is_selected(entity, record, selection.tags, &selected));
            if !selection.tags.is_empty() {
                selected.extend(
                    records
                        .iter()
                        .filter_map(|record| Some(record.get("id")?.as_str()?.to_owned())),
                );
            }
            if entity.name() == "plugins" {
                let all = records.iter().chain(unusable.iter().map(|(record, _)| record));
                for name in all.filter_map(|record| record.get("name")?.as_str()) {
                    *configured.entry(name.to_owned()).or_default() += 1;
                }
            }
            for (record, reason) in unusable {
                entity_report.add(&record, report::Outcome::Refused(reason));
            }
            count += records.len();
            copier.copy(records, &existing, entity_report)?;
            on_progress(entity.name(), count);
            Ok(())
        })?;
    }
    report.skip(old.unsupported(&registry)?);
    report.set_plugins(lacking_plugins(new, configured)?);
    Ok(report)
}

/// Returns whether an entity has all `tags`, or has no tags and belongs to entities whose ids are `selected`. A group
/// membership is selected with its consumer.
fn is_selected(entity: &Entity, record: &Record, tags: &[String], selected: &BTreeSet<String>) -> bool {
    let has_tags = record
        .get("tags")
        .and_then(|tags| tags.as_array())
        .is_some_and(|tags| !tags.is_empty());
    let is_owned = |parent: &Parent<'_>| match parent {
        Parent::Foreign("consumer_groups", _) if entity.name() == MEMBERSHIPS => true,
        Parent::Foreign(_, id) => selected.contains(&id.to_string()),
        Parent::Backend(service) => selected.contains(*service),
    };
    let parents = ownership::parents(entity, record);
    kong_api::has_tag(record, tags) || (!has_tags && !parents.is_empty() && parents.iter().all(is_owned))
}

/// Returns the configured plugins that the node does not have, or whose code needs modules or functions that the node
/// lacks.
fn lacking_plugins(
    new: &KongApi,
    configured: BTreeMap<String, usize>,
) -> Result<Vec<LackingPlugin>, CommandError> {
    if configured.is_empty() {
        return Ok(Vec::new());
    }
    let (mut missing, mut lacking) = (new.missing_for_plugins()?, Vec::new());
    for (name, instances) in configured {
        let is_installed = new.plugin_schema(&name)?.is_some();
        let missing = missing.remove(&name).unwrap_or_default();
        if !is_installed || !missing.is_empty() {
            lacking.push(LackingPlugin {
                name,
                instances,
                is_installed,
                missing,
            });
        }
    }
    Ok(lacking)
}

/// Returns the entity types that have Admin API endpoints, ordered so that each comes after the types that it refers
/// to.
fn in_order(registry: &Registry) -> Vec<&Entity> {
    let mut remaining: Vec<&Entity> = registry
        .entities()
        .filter(|entity| kong_api::has_collection(entity))
        .collect();
    let mut order: Vec<&Entity> = Vec::new();
    while !remaining.is_empty() {
        let waits = |entity: &Entity, remaining: &[&Entity]| {
            let mut needed = entity
                .foreigns()
                .filter(|foreign| foreign.reference != entity.name());
            needed.any(|foreign| remaining.iter().any(|other| other.name() == foreign.reference))
        };
        let ready = remaining.iter().position(|entity| !waits(entity, &remaining));
        // If the remaining types refer to each other in a cycle, just take the first one.
        order.push(remaining.remove(ready.unwrap_or(0)));
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entities_come_after_those_they_refer_to() {
        let registry = Registry::new(Vec::new()).unwrap();
        let order: Vec<&str> = in_order(&registry).iter().map(|entity| entity.name()).collect();
        for entity in in_order(&registry) {
            let position = |name: &str| order.iter().position(|other| *other == name);
            for foreign in entity.foreigns() {
                assert!(position(foreign.reference) < position(entity.name()), "{order:?}");
            }
        }
        assert!(
            order.contains(&"plugins") && order.contains(&"targets"),
            "{order:?}"
        );
    }
}
