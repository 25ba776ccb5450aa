//! Tells a change that turns successes into client errors from a scanner that only adds such errors. A lost cookie or a wrong
//! link shows at a client's next request, which may go to any route and to either side of a roll-out. So these errors are
//! compared with the past, and count only if about as many successes are missing somewhere.

use crate::{
    counts::Counts,
    groups::{SHIFT_MIN, routes_of, usual_count},
    outcomes::Outcomes,
};
use troop_api_types::signals::Signal;

/// The missing successes must be at least this fraction of the additional errors. It is less than one, because a client that
/// gets an error sends its next request sooner.
const MISSING_MIN: f64 = 1.0 / 3.0;

/// Returns the largest number of successes that one route clearly lacks with the change.
pub(crate) fn missing_successes(counts: &Counts) -> f64 {
    let routes = routes_of(&counts.all_routes).into_values();
    let served = |outcomes: &Outcomes| {
        outcomes
            .successes
            .saturating_sub(outcomes.signals.get(Signal::Redirect))
    };
    let routes = Vec::from_iter(routes.map(|sides| sides.map(served)));
    let of_change = routes.iter().map(|sides| Successes {
        before: if counts.is_stage() {
            sides.node_baseline
        } else {
            sides.past
        },
        now: sides.changed,
        usual: usual_count(counts, sides),
    });
    // The requests that a wrong link takes away are missing on both sides of a stage.
    let of_both_sides = routes
        .iter()
        .filter(|_| counts.is_stage())
        .map(|sides| Successes {
            before: sides.past,
            now: sides.changed + sides.latest,
            usual: 0.0,
        });
    most_missing(&Vec::from_iter(of_change)).max(most_missing(&Vec::from_iter(of_both_sides)))
}

/// The successes of one route. `usual` is the number that its earlier rate predicts for `now`.
struct Successes {
    before: u64,
    now: u64,
    usual: f64,
}

fn most_missing(routes: &[Successes]) -> f64 {
    // A route whose traffic has ended says nothing of how the traffic of the others has grown.
    let active_before = |route: &Successes| route.before * u64::from(route.now > 0);
    let all_before: u64 = routes.iter().map(active_before).sum();
    let all_now: u64 = routes.iter().map(|route| route.now).sum();
    let missing = routes.iter().filter_map(|route| {
        // The rate of traffic that began only lately is underestimated, so the other routes serve as a second yardstick.
        let growth_of_others = match all_before - active_before(route) {
            0 => 0.0,
            others => (all_now - route.now) as f64 / others as f64,
        };
        let expected = route.usual.max(route.before as f64 * growth_of_others);
        let missing = expected - route.now as f64;
        (missing > SHIFT_MIN * expected.sqrt()).then_some(missing)
    });
    missing.fold(0.0, f64::max)
}

/// Returns whether the successes are so near their usual number that the errors cannot have replaced them. Many more than usual
/// prove nothing, because the traffic may have begun only lately.
pub(crate) fn are_all_there(successes: f64, usual: f64, errors: f64) -> bool {
    (successes - usual).abs() < MISSING_MIN * errors
        && (1.0 - MISSING_MIN) * errors > SHIFT_MIN * usual.sqrt()
}

/// Returns whether so many missing successes can have become so many additional errors.
pub(crate) fn accounts_for(missing: f64, errors: f64) -> bool {
    missing > 0.0 && missing >= MISSING_MIN * errors
}
