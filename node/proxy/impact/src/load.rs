//! The counted load of the whole cluster, by route and by backend, and the requests that a finding is about.

use crate::effect::Effect;
use std::{
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
};
use troop_traffic::{Burst, Caller, ClusterLoad, LOAD_WINDOW_S, Responses, RouteLoad};
use uuid::Uuid;

/// What the load shows of one check.
pub(crate) struct Hit {
    pub(crate) effect: Effect,
    /// The estimated number of affected requests on each route.
    pub(crate) by_route: HashMap<Uuid, u64>,
    pub(crate) callers: Callers,
}

/// The callers of affected requests, each with its number of requests.
#[derive(Default)]
pub(crate) struct Callers {
    pub(crate) requests: HashMap<Caller, u64>,
    /// Whether only some of these callers may be affected.
    pub(crate) is_superset: bool,
}

pub(crate) struct Load<'o>(pub(crate) &'o ClusterLoad);

impl<'o> Load<'o> {
    /// Returns whether every node has reported all its routes and backends.
    pub(crate) fn is_complete(&self) -> bool {
        !self.0.nodes.is_empty()
            && self.0.missing.is_empty()
            && self.0.nodes.iter().all(|node| !node.is_trimmed)
    }

    pub(crate) fn has_all_callers(&self) -> bool {
        self.is_complete() && self.0.nodes.iter().all(|node| !node.lacks_callers)
    }

    /// Returns the load of a route on each node that has any.
    pub(crate) fn of_route(&self, route: Uuid) -> impl Iterator<Item = &'o RouteLoad> + use<'o> {
        self.0
            .nodes
            .iter()
            .filter_map(move |node| node.routes.get(&route))
    }

    pub(crate) fn responses(&self, route: Uuid) -> Responses {
        let mut sum = Responses::default();
        self.of_route(route).for_each(|row| sum.add(&row.responses));
        sum
    }

    /// Returns the number of requests on the routes that pass the test.
    pub(crate) fn requests_of(&self, test: impl Fn(Uuid) -> bool) -> u64 {
        let rows = self.0.nodes.iter().flat_map(|node| &node.routes);
        rows.filter(|(route, _)| test(**route))
            .map(|(_, row)| row.responses.requests())
            .sum()
    }

    pub(crate) fn backends(&self, service: Uuid) -> BTreeMap<SocketAddr, Responses> {
        let mut sums = BTreeMap::<_, Responses>::new();
        let rows = self.0.nodes.iter().flat_map(|node| &node.backends);
        for (_, address, responses) in rows.filter(|(id, ..)| *id == service) {
            sums.entry(*address).or_default().add(responses);
        }
        sums
    }

    /// Returns the admitted requests of each caller of a route in the last ten minutes.
    pub(crate) fn requests_by_caller(&self, route: Uuid) -> HashMap<Caller, u64> {
        let mut sums = HashMap::new();
        for (caller, bursts) in self.of_route(route).flat_map(|row| &row.callers) {
            *sums.entry(*caller).or_default() += recent(bursts);
        }
        sums.retain(|_, requests| *requests > 0);
        sums
    }

    /// Returns the consumers of the routes. For a route without consumers, it returns the client addresses.
    pub(crate) fn callers(&self, routes: impl Iterator<Item = Uuid>, is_superset: bool) -> Callers {
        let mut requests = HashMap::new();
        for route in routes {
            let all = self.requests_by_caller(route);
            let has_consumers = all.keys().any(is_consumer);
            for (caller, count) in all
                .into_iter()
                .filter(|(caller, _)| is_consumer(caller) == has_consumers)
            {
                *requests.entry(caller).or_default() += count;
            }
        }
        Callers {
            requests,
            is_superset,
        }
    }
}

pub(crate) fn is_consumer(caller: &Caller) -> bool {
    matches!(caller, Caller::Consumer(_))
}

/// Returns the number of requests in the last ten minutes.
pub(crate) fn recent(bursts: &[Burst]) -> u64 {
    let within = bursts
        .iter()
        .filter(|burst| burst.age_s < LOAD_WINDOW_S + burst.width_s);
    within.map(|burst| burst.requests).sum()
}
