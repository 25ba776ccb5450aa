//! `GET /troop/quotas` shows what a caller has used of the limits that the ledger keeps, or which consumers are nearest to
//! their limits. `DELETE` resets the counts of a caller.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::{
        row::{EndpointDef, Parameter, handler},
        traffic_reports::{find, ledger, name_of, named, unavailable, unusable},
        usage::{option, visible},
    },
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    response,
};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::{Duration, Instant},
};
use troop_api_types::{
    traffic::TrafficEntity,
    usage::{QuotaCount, QuotaList},
};
use troop_catalog::{Found, PageQuery, id_of};
use troop_ledger::{
    Ledger,
    quotas::{self, Identifier, Rule},
};
use troop_model::{Model, Scope, Traffic};
use troop_runtime::blocking;
use troop_stdx::{CLIENT_PREFIX, Network, clock::now_ms};
use troop_store::{ReadView, read};
use uuid::Uuid;

const CONSUMER: Parameter = Parameter::non_empty_text("consumer", "The name or id of the consumer");
const IDENTIFIER: Parameter = Parameter::non_empty_text(
    "identifier",
    "What else a limit counts by, such as an address or the id of a credential",
);
const PLUGIN: Parameter = Parameter::non_empty_text("plugin", "Only the plugin instance with this id");

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::get("/troop/quotas", Needs::AnyRole, handler!(quotas, false))
        .summary("What one caller has used of the cluster's limits for an hour or longer, or the consumers nearest to a limit")
        .errors(&[404])
        .parameters(&[
            CONSUMER,
            IDENTIFIER,
            PLUGIN,
            Parameter::integer("size", "Without a caller, rows at most, up to 1000; the default is 20"),
        ]),
    EndpointDef::delete("/troop/quotas", Needs::Admin, handler!(quotas, true))
        .summary("Reset the counts of one caller, and return what they were")
        .errors(&[404])
        .parameters(&[CONSUMER, IDENTIFIER, PLUGIN]),
];

const SIZE_DEFAULT: usize = 20;
const SIZE_MAX: usize = 1_000;

/// A list stops reading consumers after this time, so that it ends before clients give up.
const LISTING_MAX: Duration = Duration::from_secs(10);

const CONSUMERS_PER_READ: usize = 1_000;

/// The limits that a request asks about.
struct Limits {
    model: Model,
    rules: BTreeMap<Uuid, Vec<Arc<Rule>>>,
    /// The routes and services to which the limits are scoped.
    places: BTreeSet<Scope>,
}

async fn quotas(api: &ApiContext, request: &ApiRequest, resets: bool) -> ApiResult {
    let plugin = option(request, "plugin", "the id of a plugin instance", |text| {
        text.parse::<Uuid>().ok()
    })?;
    let (consumer, ledger) = (named(api, request, "consumer", "consumers").await?, ledger(api)?);
    let limits = blocking::in_place(|| Limits::of(api, &ledger, plugin))?;
    let all_rules = || Vec::from_iter(limits.rules.values().flatten().cloned());
    let (identifier, rules, name) = match (consumer, request.query.get("identifier")) {
        (None, None) if !resets => return nearest(api, request, &ledger, &limits).await,
        (None, Some(text)) => (Identifier::Text(text.to_owned()), all_rules(), None),
        (Some(id), None) => read(&*api.store, |view| {
            let found = find(api, view, "consumers", id)?.ok_or(ApiError::NotFound)?;
            // An instance that is asked for by its id need not be the consumer's present plan.
            let rules = match plugin {
                Some(_) => all_rules(),
                None => limits.of_consumer(api, id)?,
            };
            Ok::<_, ApiError>((identifier_of(&found), rules, name_of(&found)))
        })?,
        _ => {
            return Err(ApiError::bad(
                "invalid option (expected either consumer or identifier)",
            ));
        }
    };
    let counts = ledger.read(move |ledger| {
        let counts = counts_of(ledger, &rules, &identifier, resets)?;
        match client_network(&identifier) {
            Some(network) if counts.is_empty() => counts_of(ledger, &rules, &network, resets),
            _ => Ok(counts),
        }
    });
    let counts = counts
        .await
        .map_err(|reason| unavailable(reason.to_owned()))?
        .map_err(unusable)?;
    if resets {
        let plugins = BTreeSet::from_iter(counts.iter().map(|count| count.plugin_id));
        // An identifier may be the value of a secret header.
        tracing::info!(consumer = name, ?plugins, "the quotas of a caller were reset");
    }
    Ok(response::ok(&json!(QuotaList {
        data: counts.into_iter().map(|count| shown(count, None)).collect(),
        is_partial: false,
    })))
}

fn counts_of(
    ledger: &Ledger,
    rules: &[Arc<Rule>],
    identifier: &Identifier,
    resets: bool,
) -> io::Result<Vec<quotas::QuotaCount>> {
    ledger.save_accounts()?;
    let mut counts = Vec::new();
    for rule in rules {
        counts.extend(ledger.quota(rule, identifier)?.map(|count| (rule, count)));
    }
    if resets {
        counts
            .iter()
            .try_for_each(|(rule, _)| ledger.reset_quota(rule, identifier))?;
        ledger.save()?;
    }
    counts.sort_by_key(|(_, count)| (count.plugin_id, count.resets_at));
    Ok(counts.into_iter().map(|(_, count)| count).collect())
}

/// Lists the counts of consumers that have used the largest share of a limit.
async fn nearest(api: &ApiContext, request: &ApiRequest, ledger: &Arc<Ledger>, limits: &Limits) -> ApiResult {
    let size = request.query.size(SIZE_DEFAULT, SIZE_MAX)?;
    let saved = ledger.read(Ledger::save_accounts).await;
    saved
        .map_err(|reason| unavailable(reason.to_owned()))?
        .map_err(unusable)?;
    let (mut list, mut offset, started) = (QuotaList::default(), None, Instant::now());
    while !limits.rules.is_empty() {
        offset = blocking::in_place(|| {
            let (consumers, next) = read(&*api.store, |view| consumers(api, view, offset))?;
            for consumer in consumers {
                let identifier = identifier_of(&consumer);
                for rule in limits.of_consumer(api, consumer.id)? {
                    let count = ledger.quota(&rule, &identifier).map_err(unusable)?;
                    let count = count.filter(|count| count.used > 0);
                    list.data.extend(count.map(|count| shown(count, Some(&consumer))));
                }
                if started.elapsed() > LISTING_MAX {
                    list.is_partial = true;
                    return Ok(None);
                }
            }
            Ok::<_, ApiError>(next)
        })?;
        let share = |count: &QuotaCount| count.used as f64 / count.limit;
        list.data.sort_by(|a, b| share(b).total_cmp(&share(a)));
        list.data.truncate(size);
        if offset.is_none() {
            break;
        }
    }
    Ok(response::ok(&json!(list)))
}

/// Returns a page of the consumers that the caller's role may read, and the offset of the next page.
fn consumers(
    api: &ApiContext,
    view: &dyn ReadView,
    offset: Option<String>,
) -> Result<(Vec<Found>, Option<String>), ApiError> {
    let query = PageQuery {
        size: CONSUMERS_PER_READ,
        offset,
        ..PageQuery::default()
    };
    let page = api.catalog.page(view, "consumers", &query, now_ms())?;
    let found = |record| {
        Some(Found {
            id: id_of(&record)?,
            revision: view.revision(),
            record,
        })
    };
    Ok((page.data.into_iter().filter_map(found).collect(), page.offset))
}

impl Limits {
    /// Returns the limits that the caller's role may read, or only those of one plugin instance.
    fn of(api: &ApiContext, ledger: &Ledger, plugin: Option<Uuid>) -> Result<Limits, ApiError> {
        let (model, mut rules) = (api.current_model()?, ledger.quotas().rules());
        let wanted = rules
            .keys()
            .copied()
            .filter(|id| plugin.is_none_or(|wanted| *id == wanted));
        let readable = read(&*api.store, |view| {
            visible(api, view, &["plugins"], wanted.collect())
        })?;
        rules.retain(|id, _| readable.contains(id));
        let place = |scope: Scope| {
            let of_route = || model.route(scope.route?)?.service;
            Scope::of(scope.route, scope.service.or_else(of_route))
        };
        let places = rules
            .keys()
            .filter_map(|id| Some(place(model.plugin(*id)?.scope)))
            .collect();
        Ok(Limits { model, rules, places })
    }

    /// Returns the limits that apply to a consumer's requests now.
    fn of_consumer(&self, api: &ApiContext, consumer: Uuid) -> Result<Vec<Arc<Rule>>, ApiError> {
        let mut groups = read(&*api.whole_store, |view| {
            api.catalog.groups_of(view, consumer, now_ms())
        })?;
        groups.sort_by_cached_key(name_of);
        let groups = Vec::from_iter(groups.iter().map(|group| group.id));
        let mut instances = BTreeSet::new();
        for place in &self.places {
            let request = Scope {
                consumer: Some(consumer),
                ..*place
            };
            let chosen = self.model.plugins_of(request, &groups, Traffic::Http);
            instances.extend(chosen.values().map(|plugin| plugin.id));
        }
        let rules = instances.iter().filter_map(|id| self.rules.get(id));
        Ok(rules.flatten().cloned().collect())
    }
}

/// Returns the identifier under which limits count an address by default.
fn client_network(identifier: &Identifier) -> Option<Identifier> {
    let Identifier::Text(text) = identifier else {
        return None;
    };
    let (first, _) = Network::of_client(text.parse().ok()?, CLIENT_PREFIX).bounds();
    Some(Identifier::Text(first.to_string()))
}

fn identifier_of(consumer: &Found) -> Identifier {
    let text = |field: &str| Some(consumer.record.get(field)?.as_str()?.to_owned());
    Identifier::Consumer {
        id: consumer.id.to_string(),
        username: text("username"),
        custom_id: text("custom_id"),
    }
}

fn shown(count: quotas::QuotaCount, consumer: Option<&Found>) -> QuotaCount {
    QuotaCount {
        consumer: consumer.map(|found| TrafficEntity {
            id: found.id,
            name: name_of(found),
        }),
        plugin: count.plugin,
        plugin_id: count.plugin_id,
        counts: count.counts,
        window: count.window,
        limit: count.limit,
        used: count.used,
        resets_at: count.resets_at,
    }
}
