//! `/troop/downgrade`: prepares the cluster for nodes of the previous release, and names the entities that prevent that.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{Content, EndpointDef, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    response,
};
use http::StatusCode;
use serde_json::{Value, json};
use troop_api_types::members::Downgrade;
use troop_catalog::{CatalogError, decode, former_tags, level_marks};
use troop_declarative::record_name;
use troop_schema::{Entity, Record, Registry, feature_level::needed_by};
use troop_store::{
    Key, ReadView, Store,
    feature_level::{BASE_LEVEL, KNOWN_LEVEL},
    read, scan_all,
};
use troop_writer::{downgrade, no_change};
use uuid::Uuid;

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::post("/troop/downgrade", Needs::Admin, handler!(prepare))
        .summary("Prepare the cluster for nodes of the version before this one"),
    EndpointDef::delete("/troop/downgrade", Needs::Admin, handler!(cancel))
        .summary("End the preparation for an older version")
        .responds(204, Content::Nothing),
];

/// The maximum number of entities named in the error message. A cluster may have thousands of entities that use the
/// same field.
const NAMED_MAX: usize = 10;

/// Lowers the feature level to the one in the body, such as `{"level": 9}`. Without a level, the cluster goes to the base
/// level and stays there until the downgrade is cancelled.
async fn prepare(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let wanted = wanted_level(request)?;
    let level = wanted.unwrap_or(BASE_LEVEL);
    let within = api.options.write_timeout;
    api.whole_store.linearize(within).await.map_err(no_change)?;
    let in_use = read(&*api.whole_store, |view| {
        entities_above(api.registry(), view, level)
    })?;
    if !in_use.is_empty() {
        let text = format!(
            "entities use features that the older version lacks, so change or delete them first: {}",
            in_use.join("; ")
        );
        return Err(ApiError::other(StatusCode::CONFLICT, text));
    }
    downgrade::prepare(&api.whole_store, level, wanted.is_none(), &request.actor, within).await?;
    Ok(response::ok(&json!(Downgrade { feature_level: level })))
}

async fn cancel(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    downgrade::cancel(&api.whole_store, &request.actor, api.options.write_timeout).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

fn wanted_level(request: &ApiRequest) -> Result<Option<u32>, ApiError> {
    let level: Option<u32> = match request.payload.fields().get("level") {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::String(text)) => text.parse().ok(),
        Some(value) => value.as_u64().and_then(|level| level.try_into().ok()),
    };
    match level {
        Some(level) if (BASE_LEVEL..KNOWN_LEVEL).contains(&level) => Ok(Some(level)),
        Some(..BASE_LEVEL) => Err(ApiError::bad(format!(
            "level: the lowest feature level is {BASE_LEVEL}; for a release with a lower one, restore a backup that it has made"
        ))),
        _ => Err(ApiError::bad(format!(
            "level: expected a feature level below {KNOWN_LEVEL}, such as {BASE_LEVEL}"
        ))),
    }
}

/// Describes the first entities that need a feature level above `level`, and that the downgrade cannot rewrite.
fn entities_above(registry: &Registry, view: &dyn ReadView, level: u32) -> Result<Vec<String>, CatalogError> {
    let mut named = Vec::new();
    for mark in scan_all(view, level_marks::prefix(level + 1), NAMED_MAX + 1) {
        let (key, _) = mark?;
        let Some((_, kind, id)) = level_marks::marked(&key) else {
            continue;
        };
        let key = Key::record(kind, id.as_bytes());
        let Some((entity, row)) = registry.entity(kind).zip(view.get(&key)?) else {
            continue;
        };
        if former_tags::rewrite(&key, &row.value, registry.descriptors()).is_some() {
            continue;
        }
        if named.len() == NAMED_MAX {
            named.push("and more".to_owned());
            break;
        }
        named.push(described(registry, entity, id, &decode(kind, &row.value)?));
    }
    Ok(named)
}

/// Describes an entity and the feature that prevents the downgrade, for example `route orders (ID) uses
/// allow_ambiguous_paths`.
fn described(registry: &Registry, entity: &Entity, id: Uuid, record: &Record) -> String {
    let kind = entity.name().trim_end_matches('s');
    let subject = match record_name(registry, entity, record) {
        Some(name) => format!("{kind} {name} ({id})"),
        None => format!("{kind} {id}"),
    };
    let suffix = format!(" of {}", entity.name());
    match needed_by(
        entity.name(),
        record,
        registry.descriptors(),
        entity.is_scripted(record),
    ) {
        Some(feature) => format!("{subject} uses {}", feature.trim_end_matches(suffix.as_str())),
        None => subject,
    }
}
