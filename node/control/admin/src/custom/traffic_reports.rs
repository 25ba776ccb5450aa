//! `GET /troop/traffic/services`, `/routes`, `/targets`, `/consumers` and `/clients`: cluster-wide request statistics
//! for up to the last hour, and by service for up to 30 days. A role that is limited to some entities sees only the traffic
//! of its services. These endpoints need no quorum unless the query names an entity, because traffic data matters most
//! when something is broken.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{EndpointDef, Parameter, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    response,
};
use http::StatusCode;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    ops::RangeInclusive,
    sync::Arc,
};
use troop_api_types::traffic::{
    LONG_WINDOW_MAX_S, TrafficEntity, TrafficGroup, TrafficQuery, TrafficReport, TrafficStats, WINDOW_MAX_S,
    message_without_details, resolution_s,
};
use troop_catalog::{Found, Selector};
use troop_ledger::Ledger;
use troop_ledger_reports::Reports;
use troop_model::Model;
use troop_stdx::Network;
use troop_stdx::clock::now_ms;
use troop_store::{ReadView, read};
use uuid::Uuid;

macro_rules! parameters {
    ($($own:expr),*) => {
        &[
            Parameter::non_empty_text("service", "Only requests for the service with this name or id"),
            $($own,)*
            Parameter::integer("window", "Seconds back from now, at most 3600, or 30 days for services; the default is 300"),
            Parameter::integer("step", "Adds a series with a point for each interval of so many seconds"),
            Parameter::integer("size", "Rows at most, up to 1000; the default is 100"),
        ]
    };
}

const ROUTE: Parameter = Parameter::non_empty_text("route", "Only the route with this name or id");
const BEFORE: Parameter = Parameter::integer(
    "before_revision",
    "Only requests that were routed with an earlier revision",
);
const SINCE: Parameter = Parameter::integer(
    "since_revision",
    "Only requests that were routed with this revision or a later one",
);

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::get(
        "/troop/traffic/services",
        Needs::AnyRole,
        handler!(traffic, TrafficGroup::Services),
    )
    .summary("Requests, errors and response times of each service, on all nodes")
    .errors(&[404])
    .parameters(parameters!(BEFORE, SINCE)),
    EndpointDef::get(
        "/troop/traffic/routes",
        Needs::AnyRole,
        handler!(traffic, TrafficGroup::Routes),
    )
    .summary("Requests, errors and response times of each route, on all nodes")
    .errors(&[404])
    .parameters(parameters!(ROUTE, BEFORE, SINCE)),
    EndpointDef::get(
        "/troop/traffic/targets",
        Needs::AnyRole,
        handler!(traffic, TrafficGroup::Targets),
    )
    .summary("Attempts, errors and response times of each address of a backend, on all nodes")
    .errors(&[404])
    .parameters(parameters!(
        Parameter::non_empty_text(
            "upstream",
            "Only the addresses that the upstream with this name or id has now"
        ),
        BEFORE,
        SINCE
    )),
    EndpointDef::get(
        "/troop/traffic/consumers",
        Needs::AnyRole,
        handler!(traffic, TrafficGroup::Consumers),
    )
    .summary("Requests, errors and refusals of the busiest consumers, on all nodes")
    .errors(&[404])
    .parameters(parameters!(
        ROUTE,
        Parameter::non_empty_text("consumer", "Only the consumer with this name or id")
    )),
    EndpointDef::get(
        "/troop/traffic/clients",
        Needs::AnyRole,
        handler!(traffic, TrafficGroup::Clients),
    )
    .summary("Requests, errors and refusals of the busiest client addresses, on all nodes")
    .errors(&[404])
    .parameters(parameters!(
        ROUTE,
        Parameter::non_empty_text("client", "Only this address or network")
    )),
];

const WINDOW_DEFAULT_S: u64 = 300;
const SIZE_DEFAULT: usize = 100;
const SIZE_MAX: usize = 1_000;

async fn traffic(api: &ApiContext, request: &ApiRequest, group: TrafficGroup) -> ApiResult {
    let size = request.query.size(SIZE_DEFAULT, SIZE_MAX)?;
    let mut query = query(api, request, group).await?;
    let is_limited = api.role.limits().is_some_and(|rights| !rights.all);
    let mut is_trimmed = false;
    if is_limited && query.services.is_none() {
        let all = TrafficQuery {
            // TCP and UDP sessions also count towards consumers and clients, and only the per-route rows reveal their
            // services.
            group: if group.is_of_callers() {
                TrafficGroup::Routes
            } else {
                TrafficGroup::Services
            },
            with_signals: group.is_of_callers(),
            step_s: None,
            ..query.clone()
        };
        let all = count(api, all).await?;
        let mut visible = read(&*api.store, |view| visible_services(api, view, &all))?;
        // The requested route may have no service, which the nil id represents.
        visible.extend(query.routes.is_some().then(Uuid::nil));
        (query.services, is_trimmed) = (Some(visible), all.is_trimmed);
    }
    if let Some(upstream) = named(api, request, "upstream", "upstreams").await?
        && let Some(mut users) = services_using(&api.current_model()?, upstream)
    {
        users.retain(|id| {
            query
                .services
                .as_ref()
                .is_none_or(|selected| selected.contains(id))
        });
        query.services = Some(users);
    }
    let mut report = count(api, query).await?;
    report.is_trimmed |= is_trimmed;
    report.more = report.rows.len().saturating_sub(size) as u64;
    report.rows.truncate(size);
    read(&*api.store, |view| add_names(api, view, &mut report))?;
    if is_limited {
        hide_global_data(&mut report);
    }
    Ok(response::ok(&json!(report)))
}

async fn count(api: &ApiContext, query: TrafficQuery) -> Result<TrafficReport, ApiError> {
    if query.window_s <= WINDOW_MAX_S {
        let mut report = api.cluster.count_traffic(query).await;
        if let Some(ledger) = api.cluster.ledger() {
            Reports(ledger).add_lost_traffic(&mut report);
        }
        return Ok(report);
    }
    usage_ledger(api)?.traffic(query).await.map_err(unavailable)
}

pub(super) fn ledger(api: &ApiContext) -> Result<Arc<Ledger>, ApiError> {
    api.cluster
        .ledger()
        .ok_or_else(|| ApiError::other(StatusCode::NOT_FOUND, "this node has no ledger yet"))
}

/// Returns the ledger, unless this node's settings have turned usage off. An empty report would look like no traffic.
pub(super) fn usage_ledger(api: &ApiContext) -> Result<Reports, ApiError> {
    let ledger = Some(ledger(api)?).filter(|ledger| ledger.intake().is_some());
    ledger.map(Reports).ok_or_else(|| {
        ApiError::other(
            StatusCode::NOT_FOUND,
            "this node keeps no usage, because usage_retention is 0",
        )
    })
}

pub(super) fn unavailable(reason: String) -> ApiError {
    ApiError::other(StatusCode::SERVICE_UNAVAILABLE, reason)
}

pub(super) fn unusable(error: std::io::Error) -> ApiError {
    unavailable(format!("the ledger cannot be used: {error}"))
}

async fn query(
    api: &ApiContext,
    request: &ApiRequest,
    group: TrafficGroup,
) -> Result<TrafficQuery, ApiError> {
    let longest_s = if group == TrafficGroup::Services {
        LONG_WINDOW_MAX_S
    } else {
        WINDOW_MAX_S
    };
    let window_s = number(request, "window", 1..=longest_s)?.unwrap_or(WINDOW_DEFAULT_S);
    let (step_s, resolution) = (
        number(request, "step", 1..=WINDOW_MAX_S.max(window_s))?,
        resolution_s(window_s),
    );
    if step_s.is_some_and(|step| step % resolution != 0) {
        return Err(ApiError::bad(format!(
            "invalid option (step: expected a multiple of {resolution} for a window of {window_s} seconds)"
        )));
    }
    for (name, is_taken) in [
        ("route", group == TrafficGroup::Routes || group.is_of_callers()),
        ("upstream", group == TrafficGroup::Targets),
        ("consumer", group == TrafficGroup::Consumers),
        ("client", group == TrafficGroup::Clients),
        ("before_revision", !group.is_of_callers()),
        ("since_revision", !group.is_of_callers()),
    ] {
        if !is_taken && request.query.get(name).is_some() {
            return Err(ApiError::bad(format!(
                "invalid option ({name}: this endpoint does not take it)"
            )));
        }
    }
    if window_s > WINDOW_MAX_S
        && ["before_revision", "since_revision"]
            .iter()
            .any(|name| request.query.get(name).is_some())
    {
        return Err(ApiError::bad(format!(
            "invalid option (window: expected at most {WINDOW_MAX_S} with a revision)"
        )));
    }
    let upstream = named(api, request, "upstream", "upstreams").await?;
    Ok(TrafficQuery {
        group,
        services: named(api, request, "service", "services")
            .await?
            .map(|id| vec![id]),
        routes: named(api, request, "route", "routes").await?.map(|id| vec![id]),
        addresses: upstream.map(|id| targets(api, id).into_keys().collect()),
        consumer: named(api, request, "consumer", "consumers").await?,
        client: client(request)?,
        window_s,
        step_s,
        before_revision: number(request, "before_revision", 0..=u64::MAX)?,
        since_revision: number(request, "since_revision", 0..=u64::MAX)?,
        ..TrafficQuery::default()
    })
}

/// Parses the query parameter `client` as an IP address or network.
pub(super) fn client(request: &ApiRequest) -> Result<Option<Network>, ApiError> {
    let network = request.query.get("client").map(str::parse).transpose();
    network.map_err(|reason| ApiError::bad(format!("invalid option (client: {reason})")))
}

pub(super) fn number(
    request: &ApiRequest,
    name: &str,
    range: RangeInclusive<u64>,
) -> Result<Option<u64>, ApiError> {
    let parse = |text: &str| {
        let number = text.parse().ok().filter(|number| range.contains(number));
        let (min, max) = (range.start(), range.end());
        number.ok_or_else(|| {
            ApiError::bad(format!(
                "invalid option ({name}: expected {min} to {max}, got '{text}')"
            ))
        })
    };
    request.query.get(name).map(parse).transpose()
}

/// Resolves the query parameter `name`, which holds the name or id of an entity, to that entity's id.
pub(super) async fn named(
    api: &ApiContext,
    request: &ApiRequest,
    name: &str,
    entity: &str,
) -> Result<Option<Uuid>, ApiError> {
    let Some(key) = request.query.get(name) else {
        return Ok(None);
    };
    let selector = api.catalog.selector(entity, key)?;
    let (_, found) = api
        .reading(request, |view, now_ms| {
            Ok(api.catalog.find(view, entity, &selector, now_ms)?)
        })
        .await?;
    let found = found.ok_or_else(|| ApiError::other(StatusCode::NOT_FOUND, format!("no {name} '{key}'")))?;
    Ok(Some(found.id))
}

/// Returns the services whose requests may go to an upstream, or `None` if those of any service may. Requests are counted by
/// address, and another upstream or service may have the same addresses.
fn services_using(model: &Model, upstream: Uuid) -> Option<Vec<Uuid>> {
    let mut affected = model.affected_by([("upstreams", upstream)]);
    let routes = affected.routes.iter().filter_map(|id| model.route(*id));
    affected.services.extend(
        routes
            .flat_map(|route| model.services_of(route))
            .map(Option::unwrap_or_default),
    );
    (!affected.is_all).then(|| Vec::from_iter(affected.services))
}

/// Returns the addresses that this node has resolved for an upstream, each mapped to the target that it belongs to.
fn targets(api: &ApiContext, upstream: Uuid) -> BTreeMap<SocketAddr, String> {
    let mut targets = BTreeMap::new();
    for host in api
        .node_info
        .upstream_health(upstream)
        .into_iter()
        .flat_map(|health| health.hosts)
    {
        let target = match host.host.parse() {
            Ok(ip) => SocketAddr::new(ip, host.port).to_string(),
            Err(_) => format!("{}:{}", host.host, host.port),
        };
        for address in &host.addresses {
            targets.insert((address.ip, address.port).into(), target.clone());
        }
    }
    targets
}

pub(super) fn find(
    api: &ApiContext,
    view: &dyn ReadView,
    entity: &str,
    id: Uuid,
) -> Result<Option<Found>, ApiError> {
    Ok(api.catalog.find(view, entity, &Selector::Id(id), now_ms())?)
}

/// Returns the name of a route or service, or the `username` or else the `custom_id` of a consumer.
pub(super) fn name_of(found: &Found) -> Option<String> {
    let mut names = ["name", "username", "custom_id"].into_iter();
    names
        .find_map(|field| found.record.get(field)?.as_str())
        .map(str::to_owned)
}

fn visible_services(
    api: &ApiContext,
    view: &dyn ReadView,
    all: &TrafficReport,
) -> Result<Vec<Uuid>, ApiError> {
    let mut visible = Vec::new();
    let services = all.rows.iter().filter_map(|row| Some(row.service.as_ref()?.id));
    for service in services.collect::<BTreeSet<_>>() {
        visible.extend(find(api, view, "services", service)?.map(|found| found.id));
    }
    Ok(visible)
}

fn add_names(api: &ApiContext, view: &dyn ReadView, report: &mut TrafficReport) -> Result<(), ApiError> {
    let text =
        |found: &Found, field: &str| found.record.get(field).and_then(Value::as_str).map(str::to_owned);
    let add_name = |entity: &str, named: &mut Option<TrafficEntity>| -> Result<Option<Found>, ApiError> {
        let Some(named) = named else { return Ok(None) };
        let found = find(api, view, entity, named.id)?;
        named.name = found.as_ref().map_or(named.name.take(), name_of);
        Ok(found)
    };
    let mut targets_of_host = BTreeMap::new();
    for row in &mut report.rows {
        add_name("routes", &mut row.route)?;
        add_name("consumers", &mut row.consumer)?;
        let host = add_name("services", &mut row.service)?.and_then(|service| text(&service, "host"));
        let Some((host, address)) = host.zip(row.address) else {
            continue;
        };
        let of_upstream = targets_of_host.entry(host).or_insert_with_key(|host: &String| {
            let (field, value) = ("name", host.clone());
            let upstream = api
                .catalog
                .find(view, "upstreams", &Selector::Unique { field, value }, now_ms());
            // If the upstream is not found, the row shows only the address and no target name.
            upstream.ok().flatten().map(|upstream| targets(api, upstream.id))
        });
        row.target = of_upstream
            .as_ref()
            .and_then(|targets| targets.get(&address).cloned());
    }
    Ok(())
}

/// Removes the parts of a traffic report that a restricted role must not see. These are unrouted requests, which belong
/// to no service, and plugin error details, which may quote the configuration of a global plugin.
fn hide_global_data(report: &mut TrafficReport) {
    report.unrouted = TrafficStats::default();
    let all = report
        .rows
        .iter_mut()
        .map(|row| &mut row.stats)
        .chain([&mut report.total]);
    for error in all.flat_map(|stats| stats.errors.iter_mut().chain(&mut stats.late_errors)) {
        let plugin = error.plugin.as_deref().unwrap_or_default();
        if let Some(message) = message_without_details(&error.cause, plugin, error.reason) {
            error.message = message;
        }
    }
}
