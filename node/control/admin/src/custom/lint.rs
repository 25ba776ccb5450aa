//! `GET /troop/lint`: the warnings about the stored configuration that the role may see.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{EndpointDef, Parameter, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    response, write_warnings,
};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_api_types::lint::Findings;
use troop_declarative::limits::WARNINGS_MAX;
use troop_lint::Warning;
use troop_runtime::blocking;
use troop_stdx::clock::now_ms;
use troop_store::read;
use troop_writer::joined;

pub(super) const ENDPOINTS: &[EndpointDef] =
    &[EndpointDef::get("/troop/lint", Needs::AnyRole, handler!(list))
        .summary("Warnings about the configuration, the gravest first")
        .parameters(&[Parameter::text(
            "findings",
            "With `1`, the warnings come in the form that `troop config` reads.",
        )])];

/// The most findings of one response, which then has a few MiB. With more, the command lints its file itself.
const FINDINGS_MAX: usize = 10_000;

async fn list(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    api.ready_to_read(request).await?;
    if request.query.is_on("findings") {
        return Ok(response::ok(&json!(findings(api).await?)));
    }
    let all = write_warnings::of_everything(api).await?;
    let shown: Vec<Value> = all.iter().take(WARNINGS_MAX).map(document).collect();
    Ok(response::ok(&json!({ "warnings": shown, "total": all.len() })))
}

async fn findings(api: &ApiContext) -> Result<Findings, ApiError> {
    let (api, mut pass) = (api.clone(), Arc::clone(&api.full_pass).lock_owned().await);
    let found = blocking::spawn(move || {
        let findings = match api.role.limits().is_none_or(|rights| rights.all) {
            true => pass.findings(
                &api.current_model()?,
                &*api.whole_store,
                &api.catalog,
                now_ms(),
                FINDINGS_MAX,
            ),
            false => None,
        };
        Ok(Findings {
            revision: read(&*api.whole_store, |view| view.revision()).get(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            findings,
        })
    });
    joined(found.await)
}

fn document(warning: &Warning) -> Value {
    let code = warning.code;
    json!({ "code": code.name(), "place": warning.place(), "message": warning.message, "hint": code.hint() })
}
