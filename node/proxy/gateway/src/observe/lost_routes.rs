//! Reports requests that get a 404 because of a configuration change: a route used to serve sampled requests that now
//! match nothing, and such requests keep arriving. Requests that never had a route, such as those from scanners, are
//! ignored.
//!
//! The sample holds no header values, so a change that affects only header matching is not detected.

use arc_swap::ArcSwap;
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{task::spawn_blocking, time::sleep};
use troop_compiled::{CompiledConfig, RouteEntry, Touched};
use troop_impact::{RecentRequests, SampledRequest, Weighted};
use troop_router::{Attribute, Router};
use troop_runtime::TaskSet;
use troop_stdx::clock::now_s;
use troop_telemetry::incident::{self, IncidentKind::RouteLost};
use uuid::Uuid;

/// The interval between checks for lost routes. A check may read the whole request sample.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The period in which a request counts as recent. It covers two time slots of the sample, so that at least one of them
/// is complete.
const RECENT_PERIOD: Duration = Duration::from_secs(60);
/// How long a lost route is remembered without matching requests. This equals how long sampled requests are kept.
const RETENTION: Duration = Duration::from_secs(600);
/// The minimum number of unrouted requests for a report. Fewer are probably just an operator checking that the route is
/// gone.
const REQUESTS_MIN: u64 = 5;
/// A route is not reported if it still serves this many times more requests than it lost. It was then narrowed on
/// purpose and lost only stray requests.
const ROUTED_PER_LOST_MAX: u64 = 10;
/// The maximum number of lost routes that are tracked. The health verdict lists only 8 of them.
const LOSSES_MAX: usize = 32;
/// Longer path segments are hidden in reports, because they may be tokens.
const SEGMENT_MAX_BYTES: usize = 15;

pub(crate) fn watch(
    config: &Arc<ArcSwap<CompiledConfig>>,
    recent: Option<Arc<RecentRequests>>,
    tasks: &TaskSet,
) {
    let Some(recent) = recent else { return };
    let config = Arc::clone(config);
    tasks.spawn("watch for lost routes", async move {
        let mut losses = Vec::new();
        loop {
            sleep(CHECK_INTERVAL).await;
            let (config, recent) = (config.load_full(), Arc::clone(&recent));
            let looking = spawn_blocking(move || check_losses(losses, &config, &recent));
            losses = looking.await.unwrap_or_else(|_| {
                troop_telemetry::background::retrying("lost routes cannot be found", &"the search panicked");
                Vec::new()
            });
        }
    });
}

struct Loss {
    route: Arc<RouteEntry>,
    /// A router that contains only the route as it was before the change.
    former: Router<()>,
    revision: u64,
    generation: u64,
    seen_at: Instant,
    /// The cached report text and the revision for which it was made. It is cached because finding the nearest route
    /// reads all routes.
    text: Option<(u64, String)>,
}

fn check_losses(mut losses: Vec<Loss>, config: &CompiledConfig, recent: &RecentRequests) -> Vec<Loss> {
    let now = Instant::now();
    for loss in losses.extract_if(.., |loss| loss.generation != config.generation) {
        incident::resolve(RouteLost, (loss.route.settings.id, loss.revision));
    }
    let lately = recent.within(RECENT_PERIOD, now);
    let mut unrouted = lately.clone();
    unrouted.retain(|(request, _)| request.route.is_none() && !may_match(&config.router, request));
    if weight(unrouted.iter()) >= REQUESTS_MIN {
        add_losses(&mut losses, config, recent, now);
    }
    for loss in &mut losses {
        let (id, revision) = (loss.route.settings.id, loss.revision);
        let is_lost =
            |sampled: &mut Weighted| sampled.0.revision >= revision && may_match(&loss.former, &sampled.0);
        let lost: Vec<Weighted> = unrouted.extract_if(.., is_lost).collect();
        let still_routed = lately
            .iter()
            .filter(|(sampled, _)| sampled.route == Some(id) && sampled.revision >= revision);
        let is_frequent = weight(lost.iter()) >= REQUESTS_MIN.max(weight(still_routed) / ROUTED_PER_LOST_MAX);
        let Some((sample, _)) = lost
            .iter()
            .max_by_key(|sampled| sampled.1)
            .filter(|_| is_frequent)
        else {
            incident::resolve(RouteLost, (id, revision));
            continue;
        };
        let known = loss.text.take().filter(|(at, _)| *at == config.revision.get());
        let text = known.map_or_else(|| describe(loss, sample, config), |(_, text)| text);
        incident::report(RouteLost, (id, revision), || text.clone());
        (loss.seen_at, loss.text) = (now, Some((config.revision.get(), text)));
    }
    losses.retain(|loss| now < loss.seen_at + RETENTION);
    losses
}

/// Adds the route changes that have left sampled requests without a route. Changes are checked newest first, so a
/// request is attributed to the last version of the route that matched it.
fn add_losses(losses: &mut Vec<Loss>, config: &CompiledConfig, recent: &RecentRequests, now: Instant) {
    let mut stranded = None;
    for change in config.changes.since(now_s().saturating_sub(RETENTION.as_secs())) {
        let Touched::Route(route) = &change.touched else {
            continue;
        };
        let stranded =
            stranded.get_or_insert_with(|| without_route_now(config, recent.within(RETENTION, now)));
        let Some(requests) = stranded
            .get_mut(&route.settings.id)
            .filter(|entry| !entry.is_empty())
        else {
            continue;
        };
        let former: Router<()> = Router::from_iter([((*route.spec).clone(), Arc::new(()))]);
        let count = requests.len();
        requests.retain(|request| !may_match(&former, request));
        let is_same = |entry: &Loss| entry.revision == change.revision && Arc::ptr_eq(&entry.route, route);
        if requests.len() < count && !losses.iter().any(is_same) {
            losses.push(Loss {
                route: Arc::clone(route),
                former,
                revision: change.revision,
                generation: config.generation,
                seen_at: now,
                text: None,
            });
        }
    }
    losses.sort_by_key(|loss| std::cmp::Reverse(loss.revision));
    losses.truncate(LOSSES_MAX);
}

/// Returns the sampled requests that no longer match any route, grouped by the route that served them.
fn without_route_now(
    config: &CompiledConfig,
    sample: Vec<Weighted>,
) -> HashMap<Uuid, Vec<Arc<SampledRequest>>> {
    let mut by_route: HashMap<Uuid, Vec<_>> = HashMap::new();
    for (request, _) in sample {
        if let Some(route) = request.route.filter(|_| !may_match(&config.router, &request)) {
            by_route.entry(route).or_default().push(request);
        }
    }
    by_route
}

fn may_match<T>(router: &Router<T>, request: &SampledRequest) -> bool {
    request.with_partial(&[], |partial| !router.possible_routes(partial).is_empty())
}

fn weight<'w>(requests: impl Iterator<Item = &'w Weighted>) -> u64 {
    requests.map(|(_, weight)| weight).sum()
}

fn describe(loss: &Loss, sample: &SampledRequest, config: &CompiledConfig) -> String {
    let name = |name: Option<&str>, id: Uuid| name.map_or_else(|| id.to_string(), str::to_owned);
    let nearest = sample.with_partial(&[], |partial| config.router.explain(&partial.head, 1).pop());
    let nearest =
        match nearest.filter(|candidate| candidate.is_near || candidate.route == loss.route.settings.id) {
            None => "no route is near".to_owned(),
            Some(found) => {
                // Only host hints are included, because other hints may quote the path or a header value.
                let difference = if matches!(found.misses[..], [Attribute::Host]) {
                    found.hints.join("; ")
                } else {
                    let misses: Vec<_> = found.misses.into_iter().map(Attribute::as_str).collect();
                    format!("it differs in {}", misses.join(", "))
                };
                let route = name(found.payload.settings.name.as_deref(), found.route);
                format!("the nearest route is {route}: {difference}")
            }
        };
    let segments = sample.path.split('/');
    let path: Vec<_> = segments
        .map(|candidate| {
            if candidate.len() > SEGMENT_MAX_BYTES {
                "…"
            } else {
                candidate
            }
        })
        .collect();
    let request = format!("{} {}{}", sample.method, sample.host, path.join("/"));
    let route = name(loss.route.settings.name.as_deref(), loss.route.settings.id);
    let text = format!(
        "those of route {route} since revision {}, such as {request}; {nearest}",
        loss.revision
    );
    troop_stdx::escaped(&text).into_owned()
}
