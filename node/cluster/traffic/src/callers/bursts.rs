//! Adds to a node's [load](crate::load) when each caller of each route sent how many requests.

use super::history::CallerHistory;
use crate::{
    caller::Caller,
    load::{Burst, LoadQuestion, NodeLoad, is_within},
};
use std::{cmp::Reverse, collections::BTreeMap};
use troop_api_types::traffic::TrafficGroup;
use uuid::Uuid;

/// The most callers in the load of one node, counted once for each route. Each takes about 80 bytes of JSON.
const CALLERS_MAX: usize = 10_000;
/// The most bursts that the busiest callers keep apart. Each other caller gets one burst for all of its requests.
const BURSTS_MAX: usize = 30_000;

pub(crate) fn add_callers(load: &mut NodeLoad, question: &LoadQuestion, history: &CallerHistory, now_s: u64) {
    let mut all = BTreeMap::<(Uuid, Caller), Vec<Burst>>::new();
    let slices = history.slices();
    for (start, slice) in slices.filter(|(start, _)| is_within(*start, question.callers_window_s(), now_s)) {
        load.lacks_callers |= slice.has_dropped_routes();
        for (group, route, summary) in slice.by_route().filter(|(_, route, _)| question.has_route(route)) {
            let burst = |requests| (requests > 0).then(|| Burst::at(start, requests, now_s));
            let mut listed = 0;
            for (caller, requests, peak) in summary.admitted() {
                listed += requests;
                let burst = burst(requests).map(|burst| Burst { peak, ..burst });
                all.entry((route, caller)).or_default().extend(burst);
            }
            if summary.undercount_max == 0 {
                continue;
            }
            let (row, undercount) = (
                load.routes.entry(route).or_default(),
                burst(summary.undercount_max),
            );
            if group == TrafficGroup::Clients {
                row.client_undercount.extend(undercount);
                row.of_other_clients
                    .extend(burst(summary.total.admitted().saturating_sub(listed)));
            } else {
                row.consumer_undercount.extend(undercount);
            }
        }
    }
    let mut all = Vec::from_iter(all.into_iter().filter(|(_, bursts)| !bursts.is_empty()));
    all.sort_by_cached_key(|(_, bursts)| Reverse(bursts.iter().map(|one| one.requests).sum::<u64>()));
    load.lacks_callers |= all.len() > CALLERS_MAX;
    let mut kept = 0;
    for ((route, caller), mut bursts) in all.into_iter().take(CALLERS_MAX) {
        kept += bursts.len();
        if kept > BURSTS_MAX {
            bursts = Vec::from_iter(bursts.into_iter().reduce(joined));
        }
        load.routes
            .entry(route)
            .or_default()
            .callers
            .push((caller, bursts));
    }
}

/// Joins a burst with a later one. The two sides of a roll-out have separate bursts in the same slice, whose peaks add up.
fn joined(first: Burst, later: Burst) -> Burst {
    let width_s = first.age_s - later.age_s + later.width_s;
    Burst {
        age_s: first.age_s,
        width_s,
        requests: first.requests + later.requests,
        peak: match width_s > first.width_s {
            true => first.peak.max(later.peak),
            false => first.peak + later.peak,
        },
    }
}
