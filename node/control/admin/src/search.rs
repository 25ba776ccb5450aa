//! Searches the names, hosts, paths, tags and ids of entities for words. A search reads the store and holds only the
//! best matches so far. It first looks its text up as an id and as the beginning of a name, for which the store has
//! indexes, and then scans the entities.

mod line;

use line::{Line, Rank, searched_part};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use troop_api_types::search::{Hit, SearchResults};
use troop_catalog::{Catalog, CatalogError, Selector, id_of};
use troop_schema::Entity;
use troop_store::{Key, ReadView, scan_all};
use uuid::Uuid;

const ROWS_PER_READ: usize = 512;
/// The unique fields that are looked up by their beginning.
const NAMES: [&str; 3] = ["name", "username", "custom_id"];
/// The number of entities of each type that are scanned once an index has given a match. Somebody who knows a name
/// should not wait for a scan of a million consumers.
const SCANNED_AFTER_MATCH: usize = 20_000;

pub(crate) struct SearchQuery<'a> {
    /// The whitespace-separated search words. An entity must contain all of them to match.
    pub(crate) words: &'a str,
    /// If set, only entities of this type are searched.
    pub(crate) entity: Option<&'a str>,
    pub(crate) size: usize,
    pub(crate) now_ms: u64,
}

struct Search<'a> {
    catalog: &'a Catalog,
    visible: &'a dyn ReadView,
    query: &'a SearchQuery<'a>,
    /// The search text in lower case.
    wanted: String,
    /// It holds one match more than the page, which tells whether there are more.
    best: BTreeMap<Rank, Hit>,
}

/// Returns the best matches among the entities in `visible`, and whether there may be more.
pub(crate) fn find(
    (whole, visible): (&dyn ReadView, &dyn ReadView),
    catalog: &Catalog,
    query: &SearchQuery<'_>,
) -> Result<SearchResults, CatalogError> {
    let wanted = query.words.trim().to_lowercase();
    let entities = catalog.registry().entities().filter(|entity| {
        !wanted.is_empty()
            && !entity.is_made_at_run_time()
            && query.entity.is_none_or(|only| only == entity.name())
    });
    let entities = Vec::from_iter(entities);
    let mut search = Search {
        catalog,
        visible,
        query,
        wanted,
        best: BTreeMap::new(),
    };
    for entity in &entities {
        search.look_up(whole, entity)?;
    }
    let limit = if search.best.is_empty() {
        usize::MAX
    } else {
        SCANNED_AFTER_MATCH
    };
    let mut is_complete = true;
    for entity in &entities {
        is_complete &= search.scan(whole, entity, limit)?;
    }
    Ok(SearchResults {
        more: !is_complete || search.best.len() > query.size,
        data: search.best.into_values().take(query.size).collect(),
    })
}

impl Search<'_> {
    fn look_up(&mut self, whole: &dyn ReadView, entity: &Entity) -> Result<(), CatalogError> {
        let mut ids = BTreeSet::from_iter(self.wanted.parse::<Uuid>());
        // The indexes tell cases apart, so the usual spellings are tried.
        let (first, rest) = self.wanted.split_at(self.wanted.ceil_char_boundary(1));
        let (capitalized, upper) = (first.to_uppercase() + rest, self.wanted.to_uppercase());
        for spelling in BTreeSet::from([self.query.words.trim(), &self.wanted, &capitalized, &upper]) {
            for field in NAMES.into_iter().filter(|field| entity.field(field).is_some()) {
                ids.extend(Catalog::ids_by_prefix(
                    whole,
                    (entity.name(), field),
                    spelling,
                    self.query.size + 1,
                )?);
            }
        }
        ids.into_iter().try_for_each(|id| self.consider(entity, id))
    }

    /// Returns whether all entities of the type were within the `limit`.
    fn scan(&mut self, whole: &dyn ReadView, entity: &Entity, limit: usize) -> Result<bool, CatalogError> {
        let prefix = Key::record(entity.name(), &[]);
        let mut rows = scan_all(whole, &prefix, ROWS_PER_READ);
        for row in rows.by_ref().take(limit) {
            let part = searched_part(&row?.1.value)?;
            let Some(id) = id_of(&part) else { continue };
            // An expression may hold a secret, on which not even the duration of a search should depend.
            let is_candidate = part.get("expression").is_some_and(Value::is_string)
                || Line::new(entity, id, &part)
                    .rank(&self.wanted)
                    .is_some_and(|rank| self.has_room_for(&rank));
            if is_candidate {
                self.consider(entity, id)?;
            }
        }
        Ok(rows.next().is_none())
    }

    fn has_room_for(&self, rank: &Rank) -> bool {
        self.best.len() <= self.query.size
            || self.best.last_key_value().is_some_and(|(worst, _)| rank < worst)
    }

    /// Keeps an entity if the caller may see it, and if it is among the best matches with its secrets masked.
    fn consider(&mut self, entity: &Entity, id: Uuid) -> Result<(), CatalogError> {
        let Some(found) =
            self.catalog
                .find(self.visible, entity.name(), &Selector::Id(id), self.query.now_ms)?
        else {
            return Ok(());
        };
        let line = Line::new(
            entity,
            id,
            &self.catalog.registry().redacted(entity, found.record),
        );
        if let Some(rank) = line.rank(&self.wanted) {
            self.best.insert(rank, line.hit);
        }
        if self.best.len() > self.query.size + 1 {
            self.best.pop_last();
        }
        Ok(())
    }
}
