//! `GET /troop/quotas` shows what one caller has used of the limits that the ledger keeps, and `DELETE` resets that.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::{
        row::{EndpointDef, Parameter, handler},
        traffic_reports::{find, ledger, named, unavailable},
        usage::{option, visible},
    },
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    response,
};
use serde_json::json;
use troop_api_types::usage::{QuotaCount, QuotaList};
use troop_ledger::quotas::Identifier;
use troop_store::read;
use uuid::Uuid;

const PARAMETERS: &[Parameter] = &[
    Parameter::non_empty_text("consumer", "The name or id of the consumer"),
    Parameter::non_empty_text(
        "identifier",
        "What else a limit counts by, such as an address or the id of a credential",
    ),
    Parameter::non_empty_text("plugin", "Only the plugin instance with this id"),
];

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::get("/troop/quotas", Needs::AnyRole, handler!(quotas, false))
        .summary("What one caller has used of the cluster's limits for an hour or longer")
        .errors(&[404])
        .parameters(PARAMETERS),
    EndpointDef::delete("/troop/quotas", Needs::Admin, handler!(quotas, true))
        .summary("Reset the counts of one caller, and return what they were")
        .errors(&[404])
        .parameters(PARAMETERS),
];

async fn quotas(api: &ApiContext, request: &ApiRequest, resets: bool) -> ApiResult {
    let plugin = option(request, "plugin", "the id of a plugin instance", |text| {
        text.parse::<Uuid>().ok()
    })?;
    let (identifier, ledger) = (identifier(api, request).await?, ledger(api)?);
    let mut data = ledger
        .caller_quotas(identifier.clone(), Vec::new())
        .await
        .map_err(unavailable)?;
    let plugins = data
        .iter()
        .map(|count| count.plugin_id)
        .filter(|id| plugin.is_none_or(|wanted| *id == wanted));
    let plugins = read(&*api.store, |view| {
        visible(api, view, &["plugins"], plugins.collect())
    })?;
    if resets {
        data = ledger
            .caller_quotas(identifier, plugins.iter().copied().collect())
            .await
            .map_err(unavailable)?;
        // An identifier may be the value of a secret header.
        tracing::info!(
            consumer = request.query.get("consumer"),
            ?plugins,
            "the quotas of a caller were reset"
        );
    }
    data.retain(|count| plugins.contains(&count.plugin_id));
    let data = Vec::from_iter(data.into_iter().map(|count| QuotaCount {
        plugin: count.plugin,
        plugin_id: count.plugin_id,
        counts: count.counts,
        window: count.window,
        limit: count.limit,
        used: count.used,
        resets_at: count.resets_at,
    }));
    Ok(response::ok(&json!(QuotaList { data })))
}

async fn identifier(api: &ApiContext, request: &ApiRequest) -> Result<Identifier, ApiError> {
    match (
        named(api, request, "consumer", "consumers").await?,
        request.query.get("identifier"),
    ) {
        (None, Some(text)) => Ok(Identifier::Text(text.to_owned())),
        (Some(id), None) => {
            let found = read(&*api.store, |view| find(api, view, "consumers", id))?;
            let text = |field: &str| Some(found.as_ref()?.record.get(field)?.as_str()?.to_owned());
            Ok(Identifier::Consumer {
                id: id.to_string(),
                username: text("username"),
                custom_id: text("custom_id"),
            })
        }
        _ => Err(ApiError::bad(
            "invalid option (expected either consumer or identifier)",
        )),
    }
}
