//! Compares declarative files with a cluster. It downloads as few entities as it can, and more whenever the outcome
//! might depend on those that were left out.

use std::cell::Cell;

use troop_api_types::changes::{RecordsQuery, Selection};
use troop_api_types::lint::Findings;
use troop_declarative::{
    ChangeSet, Diagnostic, Document, LoadedFiles, Outside, ValidDocument, WORKSPACE_TAG_PREFIX,
};
use troop_schema::{Code, Registry};

use super::apply::Difference;
use super::file::{self, Texts};
use super::inventory::{Extent, Inventory};
use crate::args::{Tables, Target};
use crate::error::CommandError;
use crate::progress::Ticker;

/// Linting fewer entities takes about as long as a request to a distant node.
const ASKED_MIN_ENTITIES: usize = 1_000;

/// The changes, which entities were compared, and the warnings about the files.
type Compared = (ChangeSet, Selection, Vec<String>);

/// Compares the files with the cluster's configuration, and returns the changes and the warnings about the files. The
/// files are validated against the node's `router_flavor`, which may differ from the setting on this machine.
pub(super) fn compare(
    texts: &Texts<'_>,
    tables: Tables<'_>,
    target: &Target,
    keeps_others: bool,
    skips_consumers: bool,
) -> Result<(Difference, Vec<String>), CommandError> {
    let wanted = Cell::new(0);
    let changes_of = |inventory: &Inventory| {
        let Inventory {
            registry, records, ..
        } = inventory;
        let outside = Outside::Cluster {
            records,
            keeps_others,
        };
        let LoadedFiles {
            document,
            mut warnings,
            dropped,
        } = texts.load(registry, outside, inventory.is_partial, &|document| {
            lint(document, inventory, target)
        })?;
        let document = document.after_consumers(inventory.former_consumers.clone());
        wanted.set(document.records().len());
        let is_excerpt = document.is_excerpt();
        let selection = Selection {
            select_tags: document.select_tags().to_vec(),
            ignore_tags: document.ignore_tags().to_vec(),
            skip_consumers: skips_consumers,
            keep_others: keeps_others || is_excerpt,
        };
        let _progress = Ticker::start("comparing");
        let changes = file::with_context(|context| match skips_consumers {
            true => document.changes_without_consumers(registry, records, context),
            false => document.changes(registry, records, context),
        });
        let changes = changes.map_err(|error| CommandError::Inapplicable(error.to_string()))?;
        warnings.extend_from_slice(changes.notes());
        let changes = if keeps_others && !is_excerpt {
            changes.without_deletions()
        } else {
            changes
        };
        let (_, _, deletions) = changes.counts();
        match dropped.filter(|_| deletions > 0) {
            Some(dropped) => Err(CommandError::Inapplicable(format!(
                "{dropped}. Entities would be deleted: join the two values, or remove the first"
            ))),
            None => Ok((changes, selection, warnings)),
        }
    };
    let (mut inventory, mut query) = first_download(texts, tables, target, skips_consumers)?;
    let mut compared = changes_of(&inventory);
    while inventory.is_selection && widen(&mut query, &compared, &inventory) {
        inventory = inventory.selecting(target, tables, query.clone())?;
        compared = changes_of(&inventory);
    }
    if inventory.omits_consumers
        && !inventory.is_selection
        && !compared
            .as_ref()
            .is_ok_and(|compared| holds_without_consumers(compared, &inventory))
    {
        inventory = Inventory::take(target, tables, false)?;
        compared = changes_of(&inventory);
    }
    let (changes, selection, warnings) = compared?;
    let difference = Difference {
        conflicting_rollouts: inventory
            .conflicting_rollouts(target, tables, |with_it| Ok(changes_of(with_it)?.0))?,
        has_rollouts: !inventory.rollouts.is_empty(),
        revision: inventory.revision,
        registry: inventory.registry,
        changes,
        selection,
        records: inventory.cluster_size,
        wanted: wanted.get(),
        is_partial: inventory.is_partial,
    };
    Ok((difference, warnings))
}

/// Lints the files, or takes the node's warnings if the files have exactly the entities that the node has linted.
fn lint(document: &ValidDocument<'_>, inventory: &Inventory, target: &Target) -> Vec<Diagnostic> {
    let findings = || {
        let response: Findings = target.parse(&target.get("/troop/lint?findings=1").ok()?).ok()?;
        let is_alike =
            response.revision == inventory.revision && response.version == env!("CARGO_PKG_VERSION");
        response.findings.filter(|_| is_alike)
    };
    // The node lints its whole committed configuration, which is not what a selection or a pending roll-out has.
    let may_ask = inventory.records.len() >= ASKED_MIN_ENTITIES
        && !inventory.is_selection
        && inventory.rollouts.is_empty();
    may_ask
        .then(|| troop_lint::of_unchanged_document(document, findings))
        .flatten()
        .unwrap_or_else(|| troop_lint::of_document(document))
}

fn first_download(
    texts: &Texts<'_>,
    tables: Tables<'_>,
    target: &Target,
    skips_consumers: bool,
) -> Result<(Inventory, RecordsQuery), CommandError> {
    let extent = Extent {
        skips_consumers,
        ..Extent::default()
    };
    if texts.may_select() {
        let probed = Inventory::probe(target, tables, extent.clone())?;
        if let Some(query) = query_of(&texts.load_alone(&probed.registry)?, &probed.registry) {
            return Ok((probed.selecting(target, tables, query.clone())?, query));
        }
    }
    Ok((Inventory::of(target, tables, extent)?, RecordsQuery::default()))
}

/// Returns whether a comparison would have the same outcome with the consumers that the node has left out. It may not if
/// the files name an entity that seems to be missing, if they are a workspace, which must not share a cluster with
/// another one's consumers, or if they seem to delete so much of the cluster that the user would be asked.
fn holds_without_consumers((changes, selection, warnings): &Compared, inventory: &Inventory) -> bool {
    let (missing, (_, _, deletions)) = (Code::MissingEntity.explain(""), changes.counts());
    !warnings.iter().any(|line| line.contains(&missing))
        && !selection
            .select_tags
            .iter()
            .any(|tag| tag.starts_with(WORKSPACE_TAG_PREFIX))
        && deletions <= inventory.records.len() / 2
}

/// Describes a document to the node. Returns `None` if it has no select tags, and so concerns all entities.
fn query_of(document: &Document, registry: &Registry) -> Option<RecordsQuery> {
    document.select_tags().first()?;
    let (records, model) = (
        document.records(),
        troop_access::model_of(registry, document.records()),
    );
    let routes = records
        .packed_of("routes")
        .map(|(_, route)| route.only(&["id", "protocols", "hosts", "paths", "match"]).into());
    // The lint checks a plugin against all routes on which it runs.
    let all_routes = model
        .plugins()
        .any(|(_, plugin)| match (plugin.scope.route, plugin.scope.service) {
            (Some(_), _) => false,
            (None, Some(service)) => model.service(service).is_none(),
            (None, None) => plugin.scope.is_for_all(),
        });
    let mut query = RecordsQuery {
        select_tags: document.select_tags().to_vec(),
        routes: routes.collect(),
        all_routes,
        ..RecordsQuery::default()
    };
    let subjects = ["routes", "plugins"]
        .into_iter()
        .flat_map(|entity| model.ids(entity).map(move |id| (entity, id)));
    let loose = subjects
        .flat_map(|subject| model.loose_references(subject))
        .map(|loose| (loose.entity, loose.name));
    for (entity, name) in loose.chain(document.names(registry)) {
        query.names.entry(entity.to_owned()).or_default().insert(name);
    }
    Some(query)
}

/// Widens `query` if the outcome of a comparison might differ with more entities, and returns whether it did.
fn widen(query: &mut RecordsQuery, compared: &Result<Compared, CommandError>, inventory: &Inventory) -> bool {
    let (warnings, deletions) = match compared {
        Ok((changes, _, warnings)) => (warnings, changes.counts().2),
        Err(CommandError::Warnings(warnings)) => (warnings, 0),
        Err(_) => return false,
    };
    let before = (query.all_routes, query.count_up_to.is_some());
    let is_about_absence = |line: &String| {
        troop_lint::ABSENCES
            .iter()
            .any(|code| line.contains(&code.explain("")))
    };
    query.all_routes |= warnings.iter().any(is_about_absence);
    // The user is asked before most of a cluster is deleted, and the first load of an empty cluster has no preview.
    if deletions > inventory.cluster_size / 2 || inventory.cluster_size == 0 {
        query.count_up_to = Some(2 * deletions + 1);
    }
    before != (query.all_routes, query.count_up_to.is_some())
}
