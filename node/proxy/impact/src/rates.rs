//! Compares a new rate limit with the requests that each caller was counted with. It sorts those requests into the counters that
//! the limit would have. Where a counter depends on a value that is not counted, all requests may share one.

use crate::{
    comparison::Comparison,
    counters::Counter,
    effect::{Certainty, Consequence, Effect, Excess, Unchecked, What},
    findings::{Asked, Moves},
    load::{Callers, Hit, Load, is_consumer, recent},
};
use std::collections::HashMap;
use troop_model::{Plugin, Scope};
use troop_schema::{CounterKey, Effect as PluginKind, Property, Rate};
use troop_traffic::{Burst, Caller, LOAD_WINDOW_S, NodeLoad, RouteLoad};
use uuid::Uuid;

/// The longest time for which the nodes keep the counts of callers.
pub(crate) const COUNTED_S: u64 = 3_600;
/// A projection shows harm only if it exceeds the limit by this factor, because a rate varies.
const PROJECTION_MARGIN: f64 = 1.25;

/// The requests that share a counter.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Key {
    Caller(Caller),
    Entity(Uuid),
    /// The requests that have one counter, or whose counters are not known.
    Rest,
}

/// One counter, with the callers and the routes of its requests.
#[derive(Default)]
struct Tally {
    counter: Counter,
    callers: HashMap<Caller, u64>,
    routes: HashMap<Uuid, u64>,
    /// The number of nodes that may divide the requests among counters of their own, if there are several.
    nodes: u64,
}

pub(crate) struct RateCheck<'a, 'r> {
    pub(crate) comparison: &'a Comparison<'r>,
    /// The consumers after the change.
    pub(crate) consumers: &'a troop_access::Callers<'a>,
    pub(crate) moves: &'a Moves,
    pub(crate) asked: &'a Asked,
    pub(crate) instance: &'r Plugin,
    pub(crate) key: CounterKey,
    pub(crate) rate: Rate,
    /// Whether the limit keeps what was counted before the change.
    pub(crate) continues: bool,
}

/// The requests of one route before the change that go to one backend of one route after it.
struct Flow {
    from: Uuid,
    scope: Scope,
    is_whole: bool,
}

impl RateCheck<'_, '_> {
    /// Returns the result, or `None` if the recent requests are within the limit.
    pub(crate) fn evaluate(&self, load: &Load<'_>) -> Option<Hit> {
        let tallies = self.tallies(load);
        let (limit, window_s) = (self.rate.requests.value, self.rate.window_s);
        // This many requests are admitted at best, which is when they are spread evenly over the nodes.
        let of_all_nodes = |tally: &Tally| limit.saturating_mul(tally.nodes.max(1));
        let projected = |tally: &Tally, counts_all: bool| {
            let projection = tally.counter.projected(window_s, counts_all)?;
            let limit = if counts_all { limit } else { of_all_nodes(tally) };
            (projection.requests > limit as f64)
                .then_some((1.0 - limit as f64 / projection.requests, projection))
        };
        let is_steady = |tally: &Tally| {
            let found = projected(tally, false).filter(|(_, one)| {
                one.is_steady && one.requests > of_all_nodes(tally) as f64 * PROJECTION_MARGIN
            });
            found.filter(|_| window_s <= COUNTED_S).map(|(part, _)| part)
        };
        let counted = |tally: &Tally| {
            let refused = tally.counter.refused(of_all_nodes(tally), window_s);
            (refused > 0).then(|| refused as f64 / tally.counter.requests() as f64)
        };
        let ever = tallies
            .iter()
            .filter_map(|tally| Some(is_steady(tally)?).zip(counted(tally)));
        let projected_percent = ever
            .filter(|(later, now)| *later > now + 0.05)
            .map(|(later, _)| (later * 100.0) as u8)
            .max();
        self.hit(&tallies, Certainty::Counted { projected_percent }, counted)
            .or_else(|| self.hit(&tallies, Certainty::Projected { is_steady: true }, is_steady))
            .or_else(|| {
                self.hit(&tallies, Certainty::Projected { is_steady: false }, |tally| {
                    Some(projected(tally, false)?.0)
                })
            })
            .or_else(|| {
                let is_near =
                    |tally: &Tally| tally.counter.most(window_s) > limit || projected(tally, true).is_some();
                self.hit(&tallies, Certainty::Possible, |tally| {
                    is_near(tally).then_some(1.0)
                })
            })
            .or_else(|| self.unchecked(load, &tallies))
    }

    /// Returns a hit for the counters of which `part` says which part of their requests is affected.
    fn hit(
        &self,
        tallies: &[Tally],
        certainty: Certainty,
        part: impl Fn(&Tally) -> Option<f64>,
    ) -> Option<Hit> {
        let (mut by_route, mut callers) = (HashMap::<Uuid, u64>::new(), Callers::default());
        for (tally, part) in tallies.iter().filter_map(|tally| Some((tally, part(tally)?))) {
            let of_part = |requests: &u64| ((*requests as f64 * part).round() as u64).max(1);
            tally
                .routes
                .iter()
                .for_each(|(route, requests)| *by_route.entry(*route).or_default() += of_part(requests));
            tally.callers.iter().for_each(|(caller, requests)| {
                *callers.requests.entry(*caller).or_default() += of_part(requests)
            });
        }
        let excess = Excess {
            owner: None,
            field: self.rate.requests.field.clone(),
            consequence: Consequence::Refused,
            certainty,
        };
        (!by_route.is_empty()).then(|| Hit {
            effect: Effect::from(What::Exceeds(excess)).by(&self.instance.name),
            by_route,
            callers,
        })
    }

    /// Returns what keeps the counts from showing that the limit is kept.
    fn unchecked(&self, load: &Load<'_>, tallies: &[Tally]) -> Option<Hit> {
        let (field, routes) = (self.rate.requests.field.clone(), &self.asked.requests.by_route);
        let is_counted = routes.keys().all(|route| load.responses(*route).requests() > 0);
        let shares = |other: &Plugin| {
            other.id != self.instance.id
                && other.enabled
                && other.name == self.instance.name
                && self.comparison.of_plugins().bounds(other).key.shared_as == self.key.shared_as
        };
        let unchecked = if !load.has_all_callers() || !is_counted {
            Unchecked::MissingCounts(None, field)
        } else if self.key.shared_as.is_some()
            && self
                .comparison
                .after
                .model
                .plugins()
                .any(|(_, other)| shares(other))
        {
            Unchecked::SharedCounters
        } else if self.continues && self.rate.window_s > COUNTED_S && !tallies.is_empty() {
            Unchecked::EarlierUse(field)
        } else {
            return None;
        };
        (!routes.is_empty()).then(|| Hit {
            effect: Effect::from(unchecked).by(&self.instance.name),
            by_route: routes.clone(),
            callers: Callers::default(),
        })
    }

    fn tallies(&self, load: &Load<'_>) -> Vec<Tally> {
        let is_local = self.key.store.as_deref() == Some("local");
        let mut tallies = HashMap::<(usize, Key), Tally>::new();
        let mut unlisted = HashMap::<usize, Vec<Burst>>::new();
        for (at, node) in load.0.nodes.iter().enumerate() {
            let place = if is_local { at } else { 0 };
            for (route, row) in &node.routes {
                for flow in self.flows(*route) {
                    let mut add = |key, caller, bursts: &[Burst], is_certain: bool| {
                        let tally = tallies.entry((place, key)).or_default();
                        self.add(tally, (*route, caller), bursts, is_certain);
                    };
                    let missed = self.sort(&flow, row, &mut add);
                    unlisted.entry(place).or_default().extend(missed);
                }
            }
        }
        // A caller that is not listed is like a listed one without requests.
        for place in unlisted
            .iter()
            .filter(|(_, bursts)| !bursts.is_empty())
            .map(|(place, _)| *place)
        {
            let routes = &self.asked.requests.by_route;
            tallies
                .entry((place, Key::Rest))
                .or_default()
                .routes
                .extend(routes);
        }
        // The requests that got 404 were not counted with their callers, and may use up the limit of any caller.
        let new = self.asked.requests.total - self.asked.requests.by_route.values().sum::<u64>();
        let new = (new > 0).then_some(Burst {
            age_s: LOAD_WINDOW_S,
            width_s: LOAD_WINDOW_S,
            requests: new,
            peak: new,
        });
        for ((place, _), tally) in &mut tallies {
            if is_local {
                tally.nodes = serving_nodes(&load.0.nodes[*place], tally);
            }
            tally
                .counter
                .possible
                .extend(unlisted.get(place).into_iter().flatten().chain(&new));
        }
        tallies
            .into_values()
            .filter(|tally| !tally.routes.is_empty())
            .collect()
    }

    fn add(
        &self,
        tally: &mut Tally,
        (route, caller): (Uuid, Option<Caller>),
        bursts: &[Burst],
        is_certain: bool,
    ) {
        let window_s = self.rate.window_s.clamp(LOAD_WINDOW_S, COUNTED_S);
        let within = bursts
            .iter()
            .filter(|burst| burst.age_s < window_s + burst.width_s);
        let counter = &mut tally.counter;
        (if is_certain {
            &mut counter.certain
        } else {
            &mut counter.possible
        })
        .extend(within.clone());
        if within.count() > 0 {
            *tally.routes.entry(route).or_default() += recent(bursts);
            caller
                .into_iter()
                .for_each(|caller| *tally.callers.entry(caller).or_default() += recent(bursts));
        }
    }

    /// Passes the requests of a flow to `add` with the key of their counter and whether that is certain. It returns how many
    /// requests each counter may lack.
    fn sort(
        &self,
        flow: &Flow,
        row: &RouteLoad,
        add: &mut impl FnMut(Key, Option<Caller>, &[Burst], bool),
    ) -> Vec<Burst> {
        let total = |of_consumers: bool| -> u64 {
            let callers = row
                .callers
                .iter()
                .filter(|(caller, _)| is_consumer(caller) == of_consumers);
            callers
                .flat_map(|(_, bursts)| bursts)
                .map(|burst| burst.requests)
                .sum()
        };
        let of_others: u64 = row.of_other_clients.iter().map(|burst| burst.requests).sum();
        let (of_consumers, of_clients) = (total(true), total(false) + of_others);
        let is_for_all = self.applies(flow, None);
        let (consumer_key, client_key) = (self.key_of(flow, true), self.key_of(flow, false));
        let consumers = Vec::from_iter(row.callers.iter().filter_map(|(caller, bursts)| match caller {
            Caller::Consumer(id) if self.applies(flow, Some(*id)) => Some((*caller, bursts)),
            _ => None,
        }));
        let by_address = matches!(consumer_key, Counted::ByAddress);
        let mut missed = Vec::new();
        if !by_address || !is_for_all {
            for (caller, bursts) in &consumers {
                let (key, is_exact) = consumer_key.key(*caller);
                add(key, Some(*caller), bursts, is_exact && flow.is_whole);
            }
            missed.extend(&row.consumer_undercount);
        }
        // The requests of the client addresses include those of the consumers.
        let applied: u64 = consumers
            .iter()
            .flat_map(|(_, bursts)| *bursts)
            .map(|burst| burst.requests)
            .sum();
        let has_strangers = of_clients > of_consumers;
        if is_for_all && (by_address || has_strangers) {
            let is_exact = if by_address {
                applied == of_consumers
            } else {
                of_consumers == 0
            };
            for (caller, bursts) in row.callers.iter().filter(|(caller, _)| !is_consumer(caller)) {
                let (key, has_key) = match caller {
                    Caller::Client(address)
                        if address.is_ipv6() && self.key.ipv6_prefix.is_some_and(|bits| bits < 64) =>
                    {
                        (Key::Rest, false)
                    }
                    _ => client_key.key(*caller),
                };
                add(key, Some(*caller), bursts, has_key && is_exact && flow.is_whole);
            }
            match client_key {
                Counted::ByAddress => missed.extend(&row.client_undercount),
                Counted::Together(key, is_certain) => add(
                    key,
                    None,
                    &row.of_other_clients,
                    is_certain && is_exact && flow.is_whole,
                ),
                Counted::ByConsumer => {}
            }
        }
        missed
    }

    /// Returns how the requests of a flow are divided among counters, for those with a consumer or for the others.
    fn key_of(&self, flow: &Flow, has_consumer: bool) -> Counted {
        let unknown = Counted::Together(Key::Rest, false);
        let plugins = self
            .comparison
            .after
            .model
            .plugins_of(flow.scope, &[], troop_model::Traffic::Http);
        // Such a plugin can name a caller that is no consumer.
        let names_others = plugins.values().any(|plugin| {
            plugin.effect == PluginKind::Unknown
                || (plugin.descriptor.has(Property::NamesCaller) && plugin.descriptor.credentials.is_none())
        });
        match Vec::from_iter(self.key.by.iter().map(String::as_str))[..] {
            ["consumer" | "credential"] if has_consumer => Counted::ByConsumer,
            ["consumer" | "credential"] if names_others => unknown,
            ["consumer" | "credential" | "ip"] => Counted::ByAddress,
            ["header"]
                if !self
                    .asked
                    .may_have_header(self.key.header.as_deref().unwrap_or_default()) =>
            {
                Counted::ByAddress
            }
            ["service"] => flow
                .scope
                .service
                .map_or(Counted::ByAddress, |id| Counted::Together(Key::Entity(id), true)),
            ["route"] => Counted::Together(Key::Entity(flow.scope.route.unwrap_or(flow.from)), true),
            ["consumer-group"] if self.instance.scope.group.is_some() => Counted::Together(Key::Rest, true),
            _ => unknown,
        }
    }

    /// Returns whether the instance runs for the requests of a flow that have this consumer.
    fn applies(&self, flow: &Flow, consumer: Option<Uuid>) -> bool {
        let model = self.comparison.after.model;
        let caller = consumer.and_then(|id| self.consumers.find(&id.to_string()));
        let groups = Vec::from_iter(caller.iter().flat_map(|caller| caller.groups.values().copied()));
        let traffic = flow
            .scope
            .route
            .and_then(|id| model.route(id))
            .map_or(troop_model::Traffic::Http, |route| route.traffic());
        let plugins = model.plugins_of(
            Scope {
                consumer,
                ..flow.scope
            },
            &groups,
            traffic,
        );
        plugins
            .get(self.instance.name.as_str())
            .is_some_and(|chosen| chosen.id == self.instance.id)
    }

    fn flows(&self, from: Uuid) -> Vec<Flow> {
        let (model, scope) = (self.comparison.after.model, self.instance.scope);
        let mut flows = Vec::new();
        for (to, part) in self.moves.of(from) {
            let shares = model.route(to).map(|_| model.shares(to)).unwrap_or_default();
            let mut services = Vec::from_iter(shares.iter().map(|share| share.service));
            services.sort_unstable();
            services.dedup();
            // An instance that does not depend on the service counts the requests of all backends once.
            let is_split = services.len() > 1
                && (scope.service.is_some() || self.key.by.iter().any(|by| by == "service"));
            services.truncate(if is_split { usize::MAX } else { 1 });
            let is_in_scope = |service: &Option<Uuid>| {
                scope.route.is_none_or(|id| id == to) && scope.service.is_none_or(|id| Some(id) == *service)
            };
            flows.extend(services.into_iter().filter(is_in_scope).map(|service| Flow {
                from,
                scope: Scope::of(Some(to), service),
                is_whole: part == 1.0 && !is_split,
            }));
        }
        flows
    }
}

/// Returns how many of a member and its edges may have served the requests of a tally.
fn serving_nodes(member: &NodeLoad, tally: &Tally) -> u64 {
    let rows = tally.routes.keys().filter_map(|route| member.routes.get(route));
    match rows.fold(0, |all, row| all | row.sources) {
        0 | u64::MAX => 1 + member.edges.len() as u64,
        sources => sources.count_ones().into(),
    }
}

#[derive(Clone, Copy)]
enum Counted {
    ByConsumer,
    ByAddress,
    /// All requests have this key, and the flag says whether they share its counter for certain.
    Together(Key, bool),
}

impl Counted {
    /// Returns the key of a caller's requests, and whether that is certain.
    fn key(self, caller: Caller) -> (Key, bool) {
        match self {
            Counted::ByConsumer => (Key::Caller(caller), true),
            Counted::ByAddress if !is_consumer(&caller) => (Key::Caller(caller), true),
            // The addresses of one consumer are not counted, and other consumers of the instance may share them.
            Counted::ByAddress => (Key::Rest, false),
            Counted::Together(key, is_certain) => (key, is_certain),
        }
    }
}
