//! `GET /troop/usage` reports the usage of consumers and services, and `/troop/usage/credentials` the last use of
//! credentials. A role that is limited to some entities sees only the usage of its services.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::{
        row::{EndpointDef, Parameter, handler},
        traffic_reports::{find, ledger, name_of, named, unavailable, unusable, usage_ledger},
    },
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    response,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::{collections::BTreeSet, io, ops::Range};
use troop_api_types::usage::{UsageImport, UsageReport};
use troop_ledger::calendar::Day;
use troop_ledger_reports::pages::{By, Offset, UsageQuery};
use troop_schema::Admission;
use troop_stdx::clock::now_s;
use troop_store::{ReadView, read};
use troop_web::query::encoded;
use uuid::Uuid;

const PATH: &str = "/troop/usage";

const FROM: Parameter = Parameter::non_empty_text(
    "from",
    "The first day or month in UTC, such as 2027-01-31 or 2027-01; the default is the month of `to`",
);
const TO: Parameter = Parameter::non_empty_text("to", "The last day or month; the default is today");

const PARAMETERS: &[Parameter] = &[
    FROM,
    TO,
    Parameter::one_of(
        "period",
        "What one row covers; the default is a month",
        &["day", "month"],
    ),
    Parameter::non_empty_text(
        "by",
        "What gets a row of its own: any of consumer, service, route and model, separated by commas; `both` stands for the first two, and the default is consumer",
    ),
    Parameter::non_empty_text("consumer", "Only the consumer with this name or id"),
    Parameter::non_empty_text("service", "Only the service with this name or id"),
    Parameter::integer("size", "Rows at most, up to 5000; the default is 100"),
    Parameter::non_empty_text("offset", "The `offset` of the previous page"),
];

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::get(PATH, Needs::AnyRole, handler!(usage))
        .summary("Requests, bytes, tokens and cost by consumer, service, route or model, for days or months")
        .errors(&[404])
        .parameters(PARAMETERS),
    EndpointDef::post("/troop/usage/acknowledge", Needs::Admin, handler!(acknowledge))
        .summary("Acknowledge the gaps in the usage of a period, so that reports no longer warn of them")
        .errors(&[404])
        .parameters(&[FROM, TO]),
    EndpointDef::post("/troop/usage/import", Needs::Admin, handler!(import))
        .summary("Merge the quotas, budgets and usage of a snapshot, as `troop snapshot apply` sends them")
        .errors(&[404]),
    EndpointDef::get("/troop/usage/credentials", Needs::AnyRole, handler!(last_uses))
        .summary("When credentials were last used")
        .errors(&[404])
        .parameters(&[Parameter::non_empty_text(
            "ids",
            "The ids of the credentials, separated by commas",
        )]),
];

const SIZE_DEFAULT: usize = 100;
/// An edge gets a page from a member in one message.
const SIZE_MAX: usize = 5_000;

async fn usage(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let (mut query, ledger) = (query(api, request).await?, usage_ledger(api)?);
    if is_limited(api) && query.services.is_none() {
        let used = ledger
            .used_services(query.days.clone())
            .await
            .map_err(unavailable)?;
        query.services = Some(read(&*api.store, |view| visible(api, view, &["services"], used))?);
    }
    // The next page has to cover the same days, also after midnight.
    let mut next = format!("{PATH}?from={}&to={}", query.days.start, query.days.end.minus(1));
    for name in ["period", "by", "consumer", "service", "size"] {
        next.extend(
            request
                .query
                .get(name)
                .map(|value| format!("&{name}={}", encoded(value))),
        );
    }
    let mut report = ledger.usage(query).await.map_err(unavailable)?;
    troop_runtime::blocking::in_place(|| {
        read(&*api.store, |view| update_names(api, view, &mut report))?;
        let mut document = json!(report);
        document["next"] = json!(report.offset.map(|offset| format!("{next}&offset={offset}")));
        Ok(response::ok(&document))
    })
}

async fn acknowledge(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let days = days(request)?;
    let (from, to) = (days.start, days.end.minus(1));
    let gaps = usage_ledger(api)?.acknowledge(days).await.map_err(unavailable)?;
    tracing::info!(%from, %to, "the gaps in the usage were acknowledged");
    Ok(response::ok(
        &json!({"missing": gaps.missing, "acknowledged": gaps.acknowledged}),
    ))
}

async fn import(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let invalid = || ApiError::bad("expected the rows of a snapshot's ledger");
    let UsageImport { rows, origin } =
        UsageImport::deserialize(request.payload.fields()).map_err(|_| invalid())?;
    let decoded =
        |(key, value): (String, String)| Some((STANDARD.decode(key).ok()?, STANDARD.decode(value).ok()?));
    let pairs: Vec<_> = rows
        .into_iter()
        .map(decoded)
        .collect::<Option<_>>()
        .ok_or_else(invalid)?;
    let (ledger, rows) = (ledger(api)?, pairs.len());
    let importing = ledger.read(move |ledger| {
        ledger.import(pairs)?;
        origin.map_or(Ok(()), |origin| {
            ledger.end_import(origin.cluster, &origin.ancestors, origin.taken_at)
        })
    });
    match importing.await.map_err(|reason| unavailable(reason.to_owned()))? {
        Ok(()) => Ok(response::ok(&json!({ "rows": rows }))),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(invalid()),
        Err(error) => Err(unusable(error)),
    }
}

async fn query(api: &ApiContext, request: &ApiRequest) -> Result<UsageQuery, ApiError> {
    let is_by_month = |text: &str| ["day", "month"].contains(&text).then_some(text == "month");
    Ok(UsageQuery {
        days: days(request)?,
        is_by_month: option(request, "period", "day or month", is_by_month)?.unwrap_or(true),
        by: option(request, "by", "consumer, service, route or model", By::parse)?.unwrap_or(By::Consumer),
        offset: option(request, "offset", "the offset of a page", Offset::parse)?,
        size: request.query.size(SIZE_DEFAULT, SIZE_MAX)?,
        consumer: selected(api, request, "consumer", "consumers").await?,
        services: selected(api, request, "service", "services")
            .await?
            .map(|id| [id].into()),
    })
}

fn days(request: &ApiRequest) -> Result<Range<Day>, ApiError> {
    let period = |name| {
        option(
            request,
            name,
            "a day such as 2027-01-31, or a month such as 2027-01",
            Day::parse_period,
        )
    };
    let end = period("to")?.map_or(Day::of(now_s()).next(), |days| days.end);
    let days = period("from")?.unwrap_or(end.minus(1).month()).start..end;
    match days.is_empty() {
        true => Err(ApiError::bad(format!(
            "invalid option (from: expected {} or earlier)",
            end.minus(1)
        ))),
        false => Ok(days),
    }
}

pub(super) fn option<T>(
    request: &ApiRequest,
    name: &str,
    expected: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>, ApiError> {
    let invalid = |text| {
        ApiError::bad(format!(
            "invalid option ({name}: expected {expected}, got '{text}')"
        ))
    };
    request
        .query
        .get(name)
        .map(|text| parse(text).ok_or_else(|| invalid(text)))
        .transpose()
}

/// Resolves a name or an id. A role that sees everything may also give the id of a deleted entity.
async fn selected(
    api: &ApiContext,
    request: &ApiRequest,
    name: &str,
    entity: &str,
) -> Result<Option<Uuid>, ApiError> {
    let hyphenated = request
        .query
        .get(name)
        .and_then(|text| text.parse::<uuid::fmt::Hyphenated>().ok());
    match hyphenated {
        Some(id) if !is_limited(api) => Ok(Some(id.into_uuid())),
        _ => named(api, request, name, entity).await,
    }
}

/// Gives existing entities their current names. A limited role gets no name of an entity that it cannot read.
fn update_names(api: &ApiContext, view: &dyn ReadView, report: &mut UsageReport) -> Result<(), ApiError> {
    for row in &mut report.data {
        row.custom_id.take_if(|_| is_limited(api));
        for (entity, named) in [
            ("consumers", &mut row.consumer),
            ("services", &mut row.service),
            ("routes", &mut row.route),
        ] {
            let Some(named) = named else { continue };
            let remembered = named.name.take().filter(|_| !is_limited(api));
            let found = find(api, view, entity, named.id)?;
            named.name = found.as_ref().map_or(remembered, name_of);
            if let Some(found) = found.filter(|_| entity == "consumers") {
                let custom_id = found.record.get("custom_id").and_then(Value::as_str);
                row.custom_id = custom_id.map(str::to_owned);
            }
        }
    }
    Ok(())
}

async fn last_uses(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let parse = |text: &str| text.split(',').map(|id| id.parse().ok()).collect();
    let mut ids: BTreeSet<Uuid> =
        option(request, "ids", "ids separated by commas", parse)?.unwrap_or_default();
    if is_limited(api) {
        let grants = api
            .registry()
            .entities()
            .filter(|entity| entity.admission() == Some(Admission::Grant));
        let entities: Vec<&str> = grants.map(|entity| entity.name()).collect();
        ids = read(&*api.store, |view| visible(api, view, &entities, ids))?;
    }
    let report = usage_ledger(api)?.last_uses(ids.into_iter().collect()).await;
    Ok(response::ok(&json!(report.map_err(unavailable)?)))
}

fn is_limited(api: &ApiContext) -> bool {
    api.role.limits().is_some_and(|rights| !rights.all)
}

/// Returns those of the ids under which the role can read an entity of one of these types.
pub(super) fn visible(
    api: &ApiContext,
    view: &dyn ReadView,
    entities: &[&str],
    ids: BTreeSet<Uuid>,
) -> Result<BTreeSet<Uuid>, ApiError> {
    let mut visible = BTreeSet::new();
    for id in ids {
        for entity in entities {
            visible.extend(find(api, view, entity, id)?.map(|found| found.id));
        }
    }
    Ok(visible)
}
