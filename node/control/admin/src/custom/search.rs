//! `GET /troop/search?q=WORDS&size=20`: finds entities whose names, hosts, paths, tags or ids contain all the given
//! words. A parameter such as `entity=routes` limits the search to one entity type.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{EndpointDef, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    response,
    search::{SearchQuery, find},
};
use serde_json::json;
use std::sync::Arc;
use troop_runtime::blocking;
use troop_stdx::clock::now_ms;
use troop_store::read;
use troop_writer::joined;

pub(super) const ENDPOINTS: &[EndpointDef] = &[EndpointDef::get(
    "/troop/search",
    Needs::AnyRole,
    handler!(search),
)
.summary(
    "Entities, or only those of `entity`, with all words of `q` in their names, hosts, paths, tags or ids",
)];

const SIZE_DEFAULT: usize = 20;
const SIZE_MAX: usize = 100;

async fn search(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let words = request.query.get("q").unwrap_or_default().to_owned();
    let size = request.query.size(SIZE_DEFAULT, SIZE_MAX)?;
    let entity = request.query.get("entity").map(str::to_owned);
    if let Some(name) = entity
        .as_deref()
        .filter(|name| api.registry().entity(name).is_none())
    {
        return Err(ApiError::bad(format!(
            "invalid option (entity: there is no '{name}')"
        )));
    }
    api.ready_to_read(request).await?;
    let api = api.clone();
    let permit = Arc::clone(&api.inventory.scans).acquire_owned().await;
    let found = blocking::spawn(move || {
        let _permit = permit;
        let query = SearchQuery {
            words: &words,
            entity: entity.as_deref(),
            size,
            now_ms: now_ms(),
        };
        read(&*api.whole_store, |whole| {
            api.as_role_sees(whole, |visible| find((whole, visible), &api.catalog, &query))
        })
    });
    Ok(response::ok(&json!(joined(found.await)?)))
}
