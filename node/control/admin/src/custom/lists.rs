//! `GET /troop/counts` returns how many entities of each type the caller's role can see. `GET /troop/lists/{entity}`
//! returns a page of entities sorted by a field, with the total count. The store is ordered by id, so a page
//! request reads all entities of that type, unless it sorts by names that the model has.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{EndpointDef, Parameter, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    response,
};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_api_types::lists::{Counts, SortedPage, label};
use troop_catalog::{Catalog, CatalogError, PageQuery, Parent, Selector};
use troop_model::Model;
use troop_runtime::blocking;
use troop_schema::{Entity, Record};
use troop_stdx::clock::now_ms;
use troop_store::{ReadView, read};
use troop_writer::joined;
use uuid::Uuid;

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::get("/troop/counts", Needs::AnyRole, handler!(counts))
        .summary("How many entities of each kind there are"),
    EndpointDef::get("/troop/lists/{entity}", Needs::AnyRole, handler!(list))
        .summary("A sorted page of entities, and their number")
        .parameters(&[
            Parameter::one_of("sort", "The default is `name`.", &SORTS),
            Parameter::one_of("order", "The default is `asc`.", &ORDERS),
            Parameter::integer("skip", "How many entities come before the page."),
            Parameter::integer("size", "How many entities the page has at most, 1 to 100."),
            Parameter::text("parent", "Only those that refer to an entity, as `service:ID`."),
        ]),
];

const SORTS: [&str; 3] = ["name", "created_at", "updated_at"];
const ORDERS: [&str; 2] = ["asc", "desc"];
/// The entity types whose names are in the model, and whose label is their name if they have one.
const NAMED_IN_MODEL: [&str; 3] = ["routes", "services", "upstreams"];
/// The maximum page size. It is small because a single entity can be as large as a megabyte.
const SIZE_MAX: usize = 100;
/// How much of a name is used for sorting. The limit exists because the sort keys of all entities are held in memory.
/// Names that are equal up to this length are ordered by id.
const KEY_MAX_BYTES: usize = 100;
/// The width to which numbers in names are zero-padded for sorting, so that `node-9` comes before `node-10`.
const NUMBER_DIGITS: usize = 12;

struct ListQuery {
    entity: &'static str,
    sort: &'static str,
    is_descending: bool,
    skip: usize,
    size: usize,
    parent: Option<Parent>,
}

async fn counts(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    api.ready_to_read(request).await?;
    let api = api.clone();
    let is_limited = api.role.limits().is_some_and(|rights| !rights.all);
    let counts = if is_limited {
        let permit = Arc::clone(&api.inventory.scans).acquire_owned().await;
        blocking::spawn(move || {
            let _permit = permit;
            read(&*api.store, |view| {
                api.inventory.counts_of_role(&api.role, view, api.registry())
            })
        })
    } else {
        blocking::spawn(move || api.inventory.counts(&*api.whole_store, api.registry()))
    };
    let counts = joined(counts.await)?;
    Ok(response::ok(&json!(Counts { counts })))
}

async fn list(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let entity = api.registry().entity(request.param(0));
    let entity = entity.filter(|entity| entity.has_endpoints());
    let query = ListQuery::parse(entity.ok_or(ApiError::NotFound)?, request)?;
    api.ready_to_read(request).await?;
    let api = api.clone();
    let permit = Arc::clone(&api.inventory.scans).acquire_owned().await;
    let page = blocking::spawn(move || {
        let _permit = permit;
        read(&*api.store, |view| {
            // The model does not know what a role may see.
            let sees_all = api.role.limits().is_none_or(|rights| rights.all);
            let model = api.served_model(view.revision()).filter(|_| sees_all);
            query.page(&api.catalog, (view, model.as_ref()), now_ms())
        })
    });
    Ok(response::ok(&json!(joined(page.await)?)))
}

impl ListQuery {
    fn parse(entity: &Entity, request: &ApiRequest) -> Result<Self, ApiError> {
        let query = &request.query;
        let invalid = |name: &str, expected: &str| {
            let text = query.get(name).unwrap_or_default();
            ApiError::bad(format!(
                "invalid option ({name}: expected {expected}, got '{text}')"
            ))
        };
        let one_of = |name: &str, words: &[&'static str]| {
            let text = query.get(name).unwrap_or(words[0]);
            let found = words.iter().copied().find(|word| *word == text);
            found.ok_or_else(|| invalid(name, &words.join(", ")))
        };
        let parent = |text: &str| {
            let (field, id) = text.split_once(':')?;
            let field = entity.foreigns().find(|foreign| foreign.field == field)?.field;
            let id = id.parse().ok()?;
            Some(Parent { field, id })
        };
        let parent = query.get("parent").map(parent);
        let skip = query.get("skip").unwrap_or("0").parse();
        Ok(ListQuery {
            entity: entity.name(),
            sort: one_of("sort", &SORTS)?,
            is_descending: one_of("order", &ORDERS)? == "desc",
            skip: skip.map_err(|_| invalid("skip", "a number"))?,
            size: query.size(SIZE_MAX, SIZE_MAX)?,
            parent: parent
                .map(|parent| parent.ok_or_else(|| invalid("parent", "FIELD:ID")))
                .transpose()?,
        })
    }

    fn page(
        &self,
        catalog: &Catalog,
        (view, model): (&dyn ReadView, Option<&Model>),
        now_ms: u64,
    ) -> Result<SortedPage, CatalogError> {
        let (mut keys, mut total) = (Vec::new(), 0);
        let needed = self.skip.saturating_add(self.size);
        let keep_needed = |keys: &mut Vec<((u64, String), Uuid)>| {
            keys.sort_by(|one, other| {
                if self.is_descending {
                    other.cmp(one)
                } else {
                    one.cmp(other)
                }
            });
            keys.truncate(needed);
        };
        let mut add = |id: Uuid, key: (u64, String)| {
            keys.push((key, id));
            total += 1;
            if keys.len() / 2 > needed {
                keep_needed(&mut keys);
            }
        };
        let model = model.filter(|_| self.sort == "name" && NAMED_IN_MODEL.contains(&self.entity));
        if let (None, Some(model)) = (self.parent, model) {
            for id in model.ids(self.entity) {
                if let Some(name) = model.name((self.entity, id)) {
                    add(id, (0, natural_sort_key(name)));
                } else if let Some(found) = catalog.find(view, self.entity, &Selector::Id(id), now_ms)? {
                    add(id, self.key(&found.record));
                }
            }
        } else {
            let mut take = |id: Uuid, record: Record| {
                add(id, self.key(&record));
                Ok(())
            };
            match self.parent {
                Some(parent) => each_child(catalog, view, (self.entity, parent), now_ms, &mut take)?,
                None => catalog.each(view, self.entity, now_ms, &mut take)?,
            }
        }
        keep_needed(&mut keys);
        let mut data = Vec::new();
        for (_, id) in keys.iter().skip(self.skip).take(self.size) {
            let found = catalog.find(view, self.entity, &Selector::Id(*id), now_ms)?;
            data.extend(found.map(|found| Value::Object(found.record)));
        }
        Ok(SortedPage { data, total })
    }

    /// Returns an entity's sort key: the timestamp being sorted by, in milliseconds (0 when sorting by name), followed
    /// by the name.
    fn key(&self, record: &Record) -> (u64, String) {
        let seconds = record.get(self.sort).and_then(Value::as_f64).unwrap_or_default();
        let name = label(record).unwrap_or_default();
        ((seconds * 1e3) as u64, natural_sort_key(&name))
    }
}

/// Calls `take` for each entity of type `entity` that refers to `parent`.
pub(super) fn each_child(
    catalog: &Catalog,
    view: &dyn ReadView,
    (entity, parent): (&str, Parent),
    now_ms: u64,
    take: &mut dyn FnMut(Uuid, Record) -> Result<(), CatalogError>,
) -> Result<(), CatalogError> {
    let mut query = PageQuery {
        parent: Some(parent),
        ..PageQuery::default()
    };
    loop {
        let page = catalog.page(view, entity, &query, now_ms)?;
        for record in page.data {
            if let Some(id) = record.get("id").and_then(|id| id.as_str()?.parse().ok()) {
                take(id, record)?;
            }
        }
        query.offset = page.offset;
        if query.offset.is_none() {
            return Ok(());
        }
    }
}

/// Returns a natural sort key for `name`: the name in lower case, with its numbers zero-padded.
fn natural_sort_key(name: &str) -> String {
    let name = name[..name.floor_char_boundary(KEY_MAX_BYTES)].to_lowercase();
    let (mut key, mut rest) = (String::with_capacity(name.len() + NUMBER_DIGITS), name.as_str());
    while let Some(start) = rest.find(|letter: char| letter.is_ascii_digit()) {
        let (before, after) = rest.split_at(start);
        let end = after.find(|letter: char| !letter.is_ascii_digit());
        let (number, after) = after.split_at(end.unwrap_or(after.len()));
        key += before;
        key.extend(std::iter::repeat_n(
            '0',
            NUMBER_DIGITS.saturating_sub(number.len()),
        ));
        key += number;
        rest = after;
    }
    key + rest
}
