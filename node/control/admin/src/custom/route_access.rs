//! `GET /troop/access`: who can reach each route that the role may see, and what decides that.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{EndpointDef, Parameter, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    response,
};
use http::StatusCode;
use serde_json::json;
use troop_access::{AccessTable, Entities as _, Filter, StoredEntities};
use troop_runtime::blocking;
use troop_stdx::clock::now_ms;
use troop_store::read;
use troop_writer::joined;
use uuid::Uuid;

pub(super) const ENDPOINTS: &[EndpointDef] =
    &[EndpointDef::get("/troop/access", Needs::AnyRole, handler!(list))
        .summary("Who can reach each route, and what decides that")
        .parameters(&[
            Parameter::text("open", "With `1`, only the routes that may need no credential."),
            Parameter::text(
                "consumer",
                "The name or id of a consumer: only the routes that it may reach.",
            ),
            Parameter::text("size", "The number of routes on a page, at most 1000."),
            Parameter::text("offset", "The `offset` of the previous page."),
        ])
        .errors(&[404])];

const SIZE_DEFAULT: usize = 100;
const SIZE_MAX: usize = 1_000;

async fn list(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let (size, is_open) = (
        request.query.size(SIZE_DEFAULT, SIZE_MAX)?,
        request.query.is_on("open"),
    );
    let consumer = request
        .query
        .get("consumer")
        .filter(|name| !name.is_empty())
        .map(str::to_owned);
    let offset = request.query.get("offset").map(str::parse::<Uuid>).transpose();
    let offset =
        offset.map_err(|_| ApiError::bad("invalid option (offset: expected the offset of a page)"))?;
    api.ready_to_read(request).await?;
    let api = api.clone();
    let listing = blocking::spawn(move || {
        let (model, filter) = (
            api.current_model()?,
            Filter {
                is_open,
                consumer: consumer.as_deref(),
            },
        );
        read(&*api.whole_store, |view| {
            let entities = StoredEntities::new(&api.catalog, view, now_ms());
            let page = api.as_reader(view, |reader| {
                AccessTable::new(&model, &entities, reader, filter)
                    .map(|table| table.page(offset.unwrap_or_default(), size))
            });
            match page {
                _ if entities.has_failed() => Err(ApiError::other(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    "a consumer cannot be read",
                )),
                page => page.map_err(|_| ApiError::other(StatusCode::NOT_FOUND, "there is no such consumer")),
            }
        })
    });
    Ok(response::ok(&json!(joined(listing.await)?)))
}
