//! Describes the scope of a plugin instance as far as the caller's role may see it.

use crate::{context::ApiContext, error::ApiError};
use troop_api_types::{effective_plugins::ScopeRecord, lists::label};
use troop_catalog::Selector;
use troop_model::Scope;
use troop_stdx::clock::now_ms;
use troop_store::{Key, ReadView};
use uuid::Uuid;

pub(super) fn is_visible(view: &dyn ReadView, entity: &str, id: Uuid) -> Result<bool, ApiError> {
    Ok(view.get(&Key::record(entity, id.as_bytes()))?.is_some())
}

pub(super) fn named_scope(
    api: &ApiContext,
    view: &dyn ReadView,
    scope: Scope,
) -> Result<Vec<ScopeRecord>, ApiError> {
    let parts = [
        ("routes", scope.route),
        ("services", scope.service),
        ("consumers", scope.consumer),
        ("consumer_groups", scope.group),
    ];
    let named = parts
        .into_iter()
        .filter_map(|(entity, id)| Some((entity, id?)))
        .map(|(entity, id)| {
            let found = api.catalog.find(view, entity, &Selector::Id(id), now_ms())?;
            let name = found.and_then(|found| label(&found.record));
            Ok(ScopeRecord {
                entity: entity.to_owned(),
                id,
                name: name.unwrap_or_else(|| id.to_string()),
            })
        });
    named.collect()
}
