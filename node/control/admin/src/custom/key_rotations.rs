//! `POST /consumers/{consumers}/key-rotations`: creates an API key and ends the consumer's other keys, at one revision.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{Content, EndpointDef, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    options::Database,
    parsing::payload::check_names,
    response,
    write::WriteResult,
};
use http::StatusCode;
use serde_json::{Value, json};
use troop_catalog::{API_KEYS, ROTATED_KEYS_MAX};
use troop_schema::{Record, WriteContext};
use troop_store::ReadView;

pub(super) const ENDPOINTS: &[EndpointDef] = &[EndpointDef::post(
    "/consumers/{consumers}/key-rotations",
    Needs::Write,
    handler!(rotate),
)
.summary("Create an API key with an optional `ttl`, and end the other keys after `overlap` seconds")
.responds(201, Content::Object)
.errors(&[400, 404, 409])
.of_entities()];

async fn rotate(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    if api.options.database == Database::Off {
        return Err(ApiError::NoDatabase {
            by: None,
            operation: "create",
            entity: API_KEYS,
        });
    }
    let body = request.payload.fields();
    check_names(body, &["overlap", "ttl"]).map_err(ApiError::bad)?;
    let overlap_s =
        seconds(body, "overlap")?.ok_or_else(|| ApiError::bad("overlap: required field missing"))?;
    let ttl_s = seconds(body, "ttl")?;
    // A node that lags would leave the newest keys valid. A batch has caught up already.
    if request.batch.is_none() {
        api.ready_to_read(request).await?;
    }
    let prepare = |view: &dyn ReadView, context: &mut WriteContext<'_>| {
        let (catalog, visible) = (&api.catalog, api.visible(view));
        let selector = catalog.selector("consumers", request.param(0))?;
        let consumer = catalog.find(
            visible.as_ref().map_or(view, |visible| visible),
            "consumers",
            &selector,
            context.now_ms(),
        )?;
        let consumer = consumer.ok_or(ApiError::NotFound)?.id;
        let old = catalog.keys_of(view, consumer, context.now_ms())?;
        if !(1..=ROTATED_KEYS_MAX).contains(&old.len()) {
            return Err(ApiError::other(
                StatusCode::CONFLICT,
                format!("the consumer has no key, or more than {ROTATED_KEYS_MAX}"),
            ));
        }
        let new = Record::from_iter([
            ("consumer".to_owned(), json!({"id": consumer})),
            ("ttl".to_owned(), json!(ttl_s)),
        ]);
        Ok(Some(catalog.rotate_keys(
            view,
            (&old, new),
            overlap_s,
            context,
        )?))
    };
    let created = |done: WriteResult| {
        let info = done.info();
        Ok(info.on(response::json(
            StatusCode::CREATED,
            &done.prepared.ok_or(ApiError::NotFound)?.record.into(),
        )))
    };
    api.write(request, prepare, created).await
}

/// Reads a number of seconds, which a form has as text.
fn seconds(body: &Record, name: &str) -> Result<Option<u64>, ApiError> {
    let read = |value: &Value| {
        let number = value.as_u64().or_else(|| value.as_str()?.parse().ok());
        number.ok_or_else(|| ApiError::bad(format!("{name}: expected a number of seconds")))
    };
    body.get(name)
        .filter(|value| !value.is_null())
        .map(read)
        .transpose()
}
