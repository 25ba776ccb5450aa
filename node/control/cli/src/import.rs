//! Copies a Kong's configuration from its Admin API or its database into the cluster, through the node's Admin API.
//! Entities keep their ids and are written after the entities that they refer to. Unchanged entities are skipped, so an
//! interrupted import can be rerun. Only what an earlier import brought from the same source is deleted. Kong returns passwords as hashes, so entities are written
//! with `transform=0` to prevent a second hashing.

mod batches;
mod copier;
mod kong_2;
mod kong_api;
mod origins;
mod paging;
mod plugin_config;
mod postgres;
mod report;
mod retries;
mod same_record;
mod source;
mod update;

pub use kong_api::LocalAdminApi;
pub use report::Report;

use crate::{args::ImportArgs, connect::Source, error::CommandError, start::StartArgs, start::environment};
use copier::{Copier, Mode};
use kong_api::KongApi;
use origins::Origins;
use postgres::{KongDatabase, PostgresAddress};
use report::Outcome;
use source::{ImportSource, Page};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    time::{Duration, Instant},
};
use troop_api_types::import::LackingPlugin;
use troop_schema::{
    Entity, MEMBERSHIPS, Record, Registry,
    ownership::{self, Parent},
};
use troop_settings::{Secret, Settings};
use update::{Review, Unlisted, Update, id_of};

/// The connect and query timeout for the database import at a node's first start. Kong's own timeout is 5 s, but its
/// queries are small.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout of one request to the source Kong in an import that the web console starts. All retries together must
/// fit into the one minute that the console allows for an import.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// A progress callback. After each page, it receives the entity type and the number of its entities read so far.
type OnProgress<'a> = &'a mut dyn FnMut(&str, usize);

/// What an import from the console does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportRun {
    Dry,
    /// The import fails if it needs consent.
    WithoutConsent,
    WithConsent,
}

/// Checks the options and the destination node, so that an import does not fail only after reading everything.
pub(crate) fn check(args: &ImportArgs) -> Result<(), CommandError> {
    if args.conf.is_some() && args.from != Source::Settings {
        let text = "--conf is only for `--from postgres`, which imports the database that it names";
        return Err(CommandError::Usage(text.to_owned()));
    }
    KongApi::target(&args.target).version()?;
    args.target.check_is_troop()
}

/// Imports what `args` describe. `review` is called before an import changes a cluster that has a configuration.
pub(crate) fn copy(
    args: &ImportArgs,
    review: Review<'_>,
    on_progress: OnProgress<'_>,
) -> Result<Report, CommandError> {
    let (timeout, new) = (args.target.timeout, KongApi::target(&args.target));
    let selection = Selection {
        tags: &args.select_tag,
        dry_run: args.dry_run,
    };
    let address = match &args.from {
        Source::AdminApi { url, address } => {
            let old = KongApi::source(url, address, args.from_token.as_ref(), timeout);
            return copy_from(&old, &new, &selection, Some(review), on_progress);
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
        Some(review),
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
    };
    copy_from(
        &KongDatabase::open(&address, QUERY_TIMEOUT, &new)?,
        &new,
        &selection,
        // The node serves nothing yet, so there is nothing to open.
        None,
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
    run: ImportRun,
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
            dry_run: run == ImportRun::Dry,
        },
    );
    let token = token.map(Secret::new);
    // The deadline applies to both sides. The source may return endless lists, and a cluster without a leader rejects
    // each entity only after many retries.
    let old = KongApi::source(&url, &address, token.as_ref(), RESPONSE_TIMEOUT).until(end);
    let new = KongApi::local(local).until(end);
    let has_consent = run == ImportRun::WithConsent;
    let review: Review<'_> = &mut |_, concerns| {
        if has_consent || concerns.is_empty() {
            return Ok(has_consent);
        }
        Err(CommandError::Inapplicable(concerns.reasons().join("; ")))
    };
    copy_from(&old, &new, &selection, Some(review), &mut |_, _| {}).map_err(|error| match error {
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
}

fn copy_from(
    old: &dyn ImportSource,
    new: &KongApi,
    selection: &Selection<'_>,
    review: Option<Review<'_>>,
    on_progress: OnProgress<'_>,
) -> Result<Report, CommandError> {
    let registry =
        Registry::new(Vec::new()).expect("invariant: a registry without plugins has no duplicate names");
    let report = Report::new(old.name(), old.version()?, selection.dry_run);
    let origins = Origins::read(new, &old.name())?;
    let is_first = origins.is_empty() && !new.has_any("/routes")? && !new.has_any("/consumers")?;
    let mut reader = SourceReader {
        tags: selection.tags,
        mode: if is_first && !selection.dry_run {
            Mode::Write
        } else {
            Mode::Validate
        },
        update: (!is_first).then(Update::default),
        origins,
        report,
        selected: BTreeSet::new(),
        configured: BTreeMap::new(),
    };
    for entity in in_order(&registry) {
        reader.read(
            old,
            &registry,
            Copier::new(new, &registry, entity, reader.mode),
            on_progress,
        )?;
    }
    let SourceReader {
        update,
        mut origins,
        mut report,
        configured,
        ..
    } = reader;
    report.skip(old.unsupported(&registry)?);
    report.set_plugins(lacking_plugins(new, configured)?);
    let Some(update) = update else {
        return Ok(report);
    };
    let mut steps = update.into_steps(old, &mut origins, &mut report)?;
    if selection.dry_run {
        if let Some((impact, concerns)) = steps.preview(new, &origins)? {
            report.impact = Some(impact);
            report.needs_consent = concerns.reasons();
        }
        steps.conclude(&mut origins, &mut report);
        return Ok(report);
    }
    let mut has_consent = true;
    if let Some(review) = review
        && let Some((impact, concerns)) = steps.preview(new, &origins)?
    {
        has_consent = review(&impact, &concerns)?;
    }
    steps.commit(new, &mut origins, has_consent)?;
    steps.conclude(&mut origins, &mut report);
    origins.save()?;
    Ok(report)
}

/// Reads a source once, type by type, and compares it with the cluster.
struct SourceReader<'a> {
    tags: &'a [String],
    mode: Mode,
    /// The changes so far. It is `None` for the first import into an empty cluster, which writes each page as it arrives and so
    /// needs little memory.
    update: Option<Update<'a>>,
    origins: Origins<'a>,
    report: Report,
    /// The ids of the selected entities so far, to which untagged entities can belong.
    selected: BTreeSet<String>,
    /// The number of instances of each plugin.
    configured: BTreeMap<String, usize>,
}

impl<'a> SourceReader<'a> {
    /// Reads all entities of the copier's type.
    fn read(
        &mut self,
        old: &dyn ImportSource,
        registry: &Registry,
        copier: Copier<'a>,
        on_progress: OnProgress<'_>,
    ) -> Result<(), CommandError> {
        let entity = copier.entity;
        let mut existing = copier.inventory()?;
        // This gives the type its place in the report.
        self.report.entity(entity.name());
        let mut listed = HashSet::new();
        let listing = old.each_page(registry, entity, &mut |page| {
            let all = page
                .records
                .iter()
                .chain(page.unusable.iter().map(|(record, _)| record));
            for id in all.filter_map(id_of) {
                listed.insert(id);
                self.origins.count_listed(entity.name(), id);
            }
            self.copy(copier, page, &existing)?;
            on_progress(entity.name(), listed.len());
            Ok(())
        })?;
        let unlisted = Vec::from_iter(self.origins.ids(entity.name()).filter(|id| !listed.contains(id)));
        for id in unlisted {
            let record = existing.remove(&id.to_string());
            if record.as_ref().is_none_or(|record| self.select(entity, record))
                && let Some(update) = &mut self.update
            {
                update.add_unlisted(Unlisted {
                    copier,
                    id,
                    record,
                    listing,
                });
            }
        }
        Ok(())
    }

    fn copy(
        &mut self,
        copier: Copier<'a>,
        page: Page,
        existing: &HashMap<String, Record>,
    ) -> Result<(), CommandError> {
        let (entity, name) = (copier.entity, copier.entity.name());
        let Page {
            mut records,
            mut unusable,
        } = page;
        records.retain(|record| self.select(entity, record));
        unusable.retain(|(record, _)| is_selected(entity, record, self.tags, &self.selected));
        if name == "plugins" {
            let all = records.iter().chain(unusable.iter().map(|(record, _)| record));
            for plugin in all.filter_map(|record| record.get("name")?.as_str()) {
                *self.configured.entry(plugin.to_owned()).or_default() += 1;
            }
        }
        for (record, reason) in unusable {
            self.report.entity(name).add(&record, Outcome::Refused(reason));
        }
        if self.mode == Mode::Write {
            for id in records.iter().filter_map(id_of) {
                self.origins.note(name, id, false);
            }
            self.origins.save()?;
        }
        for (record, mut outcome) in copier.copy(records, existing)? {
            let id = id_of(&record);
            // A token that was refreshed or revoked in the cluster stays deleted. Clients do that all the time, so it cannot wait
            // for consent.
            let was_copied = id.is_some_and(|id| self.origins.was_copied(name, id));
            if outcome == Outcome::Created && was_copied && entity.is_made_at_run_time() {
                outcome = Outcome::Unchanged;
            }
            if let (Some(update), Outcome::Created | Outcome::Changed) = (&mut self.update, &outcome) {
                let stored = existing.get(&copier::id(&record));
                update.write(copier, record, stored);
                continue;
            }
            if let Some(id) = id.filter(|_| !matches!(outcome, Outcome::Refused(_))) {
                self.origins.note(name, id, true);
            }
            self.report.entity(name).add(&record, outcome);
        }
        if self.mode == Mode::Write {
            self.origins.save()?;
        }
        Ok(())
    }

    /// Returns whether the import concerns an entity, and remembers that for the entity's children.
    fn select(&mut self, entity: &Entity, record: &Record) -> bool {
        let is_selected = is_selected(entity, record, self.tags, &self.selected);
        if is_selected && !self.tags.is_empty() {
            self.selected.insert(copier::id(record));
        }
        is_selected
    }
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
