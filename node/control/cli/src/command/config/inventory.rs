//! Downloads the entities of a cluster at one revision. The node sends one JSON line per entity, and the lines are
//! parsed as they arrive.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read};
use std::sync::Arc;

use troop_api_types::changes::{RecordsHead, RecordsQuery};
use troop_declarative::{Change, ChangeSet, PackedRecord, Records};
use troop_schema::{Flavor, Registry, former_tags};
use uuid::Uuid;

use crate::args::{KnownPlugins, Tables, Target};
use crate::error::CommandError;
use crate::http::RESPONSE_MAX_BYTES;
use crate::progress::Progress;

/// Which entities the node is asked for.
#[derive(Clone, Default)]
pub(crate) struct Extent {
    /// Whether the node returns its local copy without consulting the leader.
    pub(crate) local: bool,
    pub(crate) skips_consumers: bool,
    pub(crate) query: Option<RecordsQuery>,
}

pub(crate) struct Inventory {
    extent: Extent,
    /// Whether the node has sent only the entities that matter for a query.
    pub(crate) is_selection: bool,
    /// The number of entities in the cluster, or for a selection a lower bound.
    pub(crate) cluster_size: usize,
    pub(crate) revision: u64,
    pub(crate) registry: Arc<Registry>,
    pub(crate) records: Records,
    /// Whether the entities that the cluster's Kubernetes controller manages are left out.
    pub(crate) omits_kubernetes: bool,
    /// Whether the consumers and credentials that nothing else refers to are left out.
    pub(crate) omits_consumers: bool,
    /// Whether some of the cluster's entities are left out, because Kubernetes manages them or the caller's role may
    /// not read them.
    pub(crate) is_partial: bool,
    /// The ids of the staged roll-outs that are not committed yet.
    pub(crate) rollouts: Vec<u64>,
    pub(crate) former_consumers: BTreeMap<Uuid, Uuid>,
    /// Where the node has broken off the list of deleted consumers.
    former_consumers_next: Option<Uuid>,
}

impl Inventory {
    /// Downloads all entities from a node. With `local`, the node returns its local copy without consulting the leader.
    pub(crate) fn take(target: &Target, tables: Tables<'_>, local: bool) -> Result<Self, CommandError> {
        Self::of(
            target,
            tables,
            Extent {
                local,
                ..Extent::default()
            },
        )
    }

    /// Downloads the entities in `extent`.
    pub(crate) fn of(target: &Target, tables: Tables<'_>, extent: Extent) -> Result<Self, CommandError> {
        Self::download(target, tables, extent, "")
    }

    /// Asks for the schemas alone.
    pub(crate) fn probe(target: &Target, tables: Tables<'_>, extent: Extent) -> Result<Self, CommandError> {
        Self::download(target, tables, extent, "&head_only=1")
    }

    /// Downloads the entities that matter for `query`, or all if the query is too large for one request.
    pub(crate) fn selecting(
        &self,
        target: &Target,
        tables: Tables<'_>,
        query: RecordsQuery,
    ) -> Result<Self, CommandError> {
        let of = |query| Self::of(target, tables, Extent { query, ..self.extent });
        match of(Some(query)) {
            // A node may close the connection before it has read a body that is too large.
            Err(CommandError::Refused { status: 413, .. } | CommandError::Unreachable { .. }) => of(None),
            result => result,
        }
    }

    /// Returns the pending roll-outs that would contradict a declarative file if they were committed. The `changes`
    /// callback computes the file's diff against a given set of entities.
    pub(crate) fn conflicting_rollouts(
        &self,
        target: &Target,
        tables: Tables<'_>,
        changes: impl Fn(&Inventory) -> Result<ChangeSet, CommandError>,
    ) -> Result<Vec<u64>, CommandError> {
        let mut conflicting_rollouts = Vec::new();
        for &rollout in &self.rollouts {
            let is_contradicted = match Self::download(
                target,
                tables,
                self.extent.clone(),
                &format!("&with_rollout={rollout}"),
            ) {
                Ok(with_it) => {
                    let is_pending = |change: &Change| {
                        with_it.records.get(change.entity, &change.id)
                            != self.records.get(change.entity, &change.id)
                    };
                    // If the file cannot be applied on top of the roll-out's result, that also counts as a
                    // contradiction.
                    changes(&with_it)
                        .ok()
                        .is_none_or(|changes| changes.changes().iter().any(is_pending))
                }
                // The roll-out has ended in the meantime, so the entities must be read again.
                Err(CommandError::Refused { status: 409, .. }) => true,
                Err(error) => return Err(error),
            };
            conflicting_rollouts.extend(is_contradicted.then_some(rollout));
        }
        Ok(conflicting_rollouts)
    }

    fn download(
        target: &Target,
        tables: Tables<'_>,
        extent: Extent,
        arguments: &str,
    ) -> Result<Self, CommandError> {
        let mut inventory = Self::download_once(target, tables, extent, arguments)?;
        while let Some(after) = inventory.former_consumers_next {
            let extent = Extent {
                local: inventory.extent.local,
                ..Extent::default()
            };
            let arguments = format!("&head_only=1&former_consumers_after={after}");
            let page = Self::download_once(target, tables, extent, &arguments)?;
            inventory.former_consumers.extend(page.former_consumers);
            inventory.former_consumers_next = page.former_consumers_next;
        }
        Ok(inventory)
    }

    fn download_once(
        target: &Target,
        tables: Tables<'_>,
        extent: Extent,
        arguments: &str,
    ) -> Result<Self, CommandError> {
        let skip = if extent.skips_consumers {
            "&skip_consumers=1"
        } else {
            ""
        };
        let consistency = if extent.local { "&consistency=local" } else { "" };
        let path = format!("/troop/records?expiry=1&blocks=1{skip}{consistency}{arguments}");
        let query = extent
            .query
            .as_ref()
            .map(|query| serde_json::json!(query).to_string());
        let body = target.download_with(&path, query.as_deref())?;
        let inventory = read(body, tables, RESPONSE_MAX_BYTES as u64);
        inventory
            .map(|inventory| Inventory { extent, ..inventory })
            .map_err(|error| match error {
                ReadError::CutOff(error) => target.cut_off(error),
                ReadError::Invalid(reason) => CommandError::Document(format!(
                    "cannot read the configuration of {}: {reason}",
                    target.admin()
                )),
            })
    }
}

#[derive(Debug)]
enum ReadError {
    CutOff(io::Error),
    Invalid(String),
}

impl From<String> for ReadError {
    fn from(reason: String) -> Self {
        ReadError::Invalid(reason)
    }
}

fn read(body: impl Read, tables: Tables<'_>, line_max_bytes: u64) -> Result<Inventory, ReadError> {
    let mut body = BufReader::with_capacity(256 << 10, body);
    let mut next_line = || {
        let (mut line, mut body) = (Vec::new(), body.by_ref().take(line_max_bytes + 1));
        body.read_until(b'\n', &mut line).map_err(ReadError::CutOff)?;
        if body.limit() == 0 {
            return Err(ReadError::Invalid("a line is too long".to_owned()));
        }
        Ok(Some(line).filter(|line| !line.is_empty()))
    };
    let head: RecordsHead = serde_json::from_slice(&next_line()?.unwrap_or_default())
        .map_err(|error| format!("the first line is invalid ({error})"))?;
    let registry = tables(
        flavor(&head.router_flavor)?,
        KnownPlugins::OfCluster(&head.plugins),
    )?;
    let (mut records, mut progress) = (Records::new(), Progress::start());
    while let Some(line) = next_line()? {
        let (name, record) = entity_in(&line).ok_or_else(|| "a record is invalid".to_owned())?;
        let entity = registry.entity(name).ok_or_else(|| unknown("entity", name))?;
        records
            .insert_packed(entity, record)
            .map_err(|error| error.to_string())?;
        if records.len() % 1_000 == 0 {
            progress.show(&format!(
                "reading the cluster's configuration: {} entities",
                records.len()
            ));
        }
    }
    Ok(Inventory {
        extent: Extent::default(),
        is_selection: head.is_selection,
        cluster_size: records.len().max(head.counted.unwrap_or(0)),
        revision: head.revision,
        registry: Arc::new(registry),
        records,
        omits_kubernetes: head.omits_kubernetes,
        omits_consumers: head.omits_consumers,
        is_partial: head.omits_kubernetes || head.limited_by_role,
        rollouts: head.rollouts,
        former_consumers: head.former_consumers,
        former_consumers_next: head.former_consumers_next,
    })
}

/// Splits a line such as `["services",{…}]`.
fn entity_in(line: &[u8]) -> Option<(&str, PackedRecord)> {
    let pair = str::from_utf8(line)
        .ok()?
        .trim()
        .strip_prefix("[\"")?
        .strip_suffix(']')?;
    let (name, record) = pair.split_once("\",")?;
    // A node of release 0.6.0 sends tags in place of some fields.
    let record = former_tags::migrated(name, record.trim().as_bytes());
    Some((name, PackedRecord::of_json(str::from_utf8(&record).ok()?)?))
}

fn flavor(word: &str) -> Result<Flavor, String> {
    let known = Flavor::ALL.into_iter().find(|flavor| flavor.as_str() == word);
    known.ok_or_else(|| unknown("router flavor", word))
}

fn unknown(what: &str, name: &str) -> String {
    format!("this version of troop does not know the {what} '{name}'; use the binary of that node")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_BYTES: u64 = 100;

    fn read_with(text: &str) -> Result<(u64, Flavor, usize), String> {
        read_from(text.as_bytes())
    }

    fn read_from(body: impl Read) -> Result<(u64, Flavor, usize), String> {
        let tables = |flavor, _: KnownPlugins<'_>| Ok(Registry::of_flavor(flavor, Vec::new()).unwrap());
        let inventory = read(body, &tables, MAX_BYTES).map_err(|error| format!("{error:?}"))?;
        let flavor = inventory.registry.flavor();
        Ok((inventory.revision, flavor, inventory.records.len()))
    }

    #[test]
    fn an_inventory_is_a_revision_and_one_record_per_line() {
        let id = "00000001-1111-4111-8111-111111111111";
        let text = format!(
            "{{\"revision\":7,\"router_flavor\":\"traditional_compatible\"}}\n[\"services\",{{\"id\":\"{id}\"}}]\n"
        );
        assert_eq!(read_with(&text), Ok((7, Flavor::TraditionalCompatible, 1)));
        let text = "{\"revision\":7,\"router_flavor\":\"expressions\"}\n";
        assert_eq!(read_with(text), Ok((7, Flavor::Expressions, 0)));
    }

    #[test]
    fn the_number_of_entities_has_no_limit() {
        let lines =
            (1..=50).map(|id| format!("[\"services\",{{\"id\":\"{}\"}}]\n", uuid::Uuid::from_u128(id)));
        let text = "{\"revision\":7,\"router_flavor\":\"traditional_compatible\"}\n".to_owned()
            + &String::from_iter(lines);
        assert_eq!(read_with(&text), Ok((7, Flavor::TraditionalCompatible, 50)));
    }

    #[test]
    fn an_endless_line_is_refused() {
        let error = read_from(
            b"{\"revision\":7,\"router_flavor\":\"traditional_compatible\"}\n".chain(io::repeat(b' ')),
        )
        .unwrap_err();
        assert!(error.contains("too long"), "{error}");
    }

    #[test]
    fn an_invalid_inventory_is_refused() {
        for text in [
            "",
            "{}",
            "{\"revision\":7,\"router_flavor\":\"traditional_compatible\"}\n5",
            "{\"revision\":7,\"router_flavor\":\"traditional_compatible\"}\n[\"gadgets\",{}]",
            "{\"revision\":7,\"router_flavor\":\"umami\"}\n",
        ] {
            assert!(read_with(text).is_err(), "{text}");
        }
    }
}
