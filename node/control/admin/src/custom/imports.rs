//! `/troop/imports`: the cluster's record of which entities an import has brought, so that a later import can delete those that
//! its source has deleted. The record is kept in system rows, apart from the configuration. A role that is limited to some
//! entities has a record of its own, because it could otherwise make another role's import delete entities for it.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{Content, EndpointDef, Parameter, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    page::PageLink,
    response,
};
use http::StatusCode;
use serde::Deserialize as _;
use serde_json::json;
use troop_api_types::import::{ImportedEntity, ORIGINS_PER_REQUEST_MAX};
use troop_catalog::Conditions;
use troop_store::{Key, Op, Row, read};

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::get(PATH, Needs::AnyRole, handler!(list))
        .summary("The entities that imports have brought")
        .parameters(&[Parameter::text(
            "offset",
            "Where the page begins, from the page before",
        )])
        .responds(200, Content::Page),
    EndpointDef::post(PATH, Needs::Write, handler!(note))
        .summary("Note which entities an import has brought")
        .responds(204, Content::Nothing),
];

const PATH: &str = "/troop/imports";
const TABLE: &str = "imports";
const PAGE_SIZE: usize = 2_000;

async fn list(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    api.ready_to_read(request).await?;
    let prefix = key(api, "");
    let after = request.query.get("offset").map(|offset| key(api, offset));
    let rows = read(&*api.whole_store, |view| {
        view.scan(&prefix, after.as_ref(), PAGE_SIZE)
    })?;
    let data = rows
        .iter()
        .map(|(key, row)| imported_entity(key.strip_prefix(&prefix)?, row));
    let data = data.collect::<Option<Vec<_>>>().ok_or_else(|| {
        ApiError::other(
            StatusCode::INTERNAL_SERVER_ERROR,
            "the record of imports is damaged",
        )
    })?;
    let offset = data.last().filter(|_| data.len() == PAGE_SIZE).map(name);
    let mut page = PageLink::to(PATH.to_owned()).wrap(Vec::new(), offset);
    page.insert("data".to_owned(), json!(data));
    Ok(response::ok(&page.into()))
}

async fn note(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let is_valid = |list: &Vec<ImportedEntity>| {
        list.len() <= ORIGINS_PER_REQUEST_MAX
            && list
                .iter()
                .all(|one| api.registry().entity(&one.entity).is_some())
    };
    let data = request.payload.fields().get("data");
    let list = data.and_then(|data| Vec::<ImportedEntity>::deserialize(data).ok());
    let list = list.filter(is_valid).ok_or_else(|| {
        ApiError::bad(format!(
            "invalid option (data: expected at most {ORIGINS_PER_REQUEST_MAX} objects with entity, id and origin)"
        ))
    })?;
    let ops = list.iter().map(|one| {
        let key = key(api, &name(one));
        match one.origin {
            Some(origin) => Op::Put {
                key,
                value: json!(origin).to_string().into(),
            },
            None => Op::Delete { key },
        }
    });
    if !list.is_empty() {
        let (store, within) = (api.writer().store, api.options.write_timeout);
        store
            .write_rows(&request.actor, Conditions::default(), ops.collect(), within)
            .await?;
    }
    Ok(response::empty(StatusCode::NO_CONTENT))
}

fn key(api: &ApiContext, name: &str) -> Key {
    let is_limited = api.role.limits().is_some_and(|rights| !rights.all);
    let owner = if is_limited { api.role.name.as_str() } else { "" };
    Key::system(TABLE, format!("{owner}\0{name}").as_bytes())
}

fn name(imported: &ImportedEntity) -> String {
    format!("{}/{}", imported.entity, imported.id)
}

fn imported_entity(name: &[u8], row: &Row) -> Option<ImportedEntity> {
    let (entity, id) = str::from_utf8(name).ok()?.split_once('/')?;
    Some(ImportedEntity {
        entity: entity.to_owned(),
        id: id.parse().ok()?,
        origin: Some(serde_json::from_slice(&row.value).ok()?),
    })
}
