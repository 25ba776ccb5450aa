//! `GET /troop/lint`: the warnings about the stored configuration that the role may see.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{EndpointDef, handler},
    endpoint::ApiRequest,
    error::ApiResult,
    response, write_warnings,
};
use serde_json::{Value, json};
use troop_declarative::limits::WARNINGS_MAX;
use troop_lint::Warning;

pub(super) const ENDPOINTS: &[EndpointDef] =
    &[EndpointDef::get("/troop/lint", Needs::AnyRole, handler!(list))
        .summary("Warnings about the configuration, the gravest first")];

async fn list(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    api.ready_to_read(request).await?;
    let all = write_warnings::of_everything(api).await?;
    let shown: Vec<Value> = all.iter().take(WARNINGS_MAX).map(document).collect();
    Ok(response::ok(&json!({ "warnings": shown, "total": all.len() })))
}

fn document(warning: &Warning) -> Value {
    let code = warning.code;
    json!({ "code": code.name(), "place": warning.place(), "message": warning.message, "hint": code.hint() })
}
