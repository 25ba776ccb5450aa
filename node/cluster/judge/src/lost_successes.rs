//! Tells a change that turns successes into client errors from a scanner that only adds such errors. A lost cookie or a wrong
//! link shows at a client's next request, which may go to any route and to either side of a roll-out. So these errors are
//! compared with the past, and count only if about as many successes are missing somewhere.

use crate::{
    counts::{Counts, Sides},
    groups::{SHIFT_MIN, routes_of, usual_count},
};

/// The missing successes must be at least this fraction of the additional errors. It is less than one, because a client that
/// gets an error sends its next request sooner.
const MISSING_MIN: f64 = 1.0 / 3.0;

/// Returns the largest number of successes that one route clearly lacks with the change.
pub(crate) fn missing_successes(counts: &Counts) -> f64 {
    let routes = routes_of(&counts.all_routes).into_values();
    let routes = Vec::from_iter(routes.map(|sides| sides.map(|outcomes| outcomes.successes)));
    let before = |sides: &Sides<u64>| {
        if counts.is_stage() {
            sides.node_baseline
        } else {
            sides.past
        }
    };
    let all_before: u64 = routes.iter().map(before).sum();
    let all_now: u64 = routes.iter().map(|sides| sides.changed).sum();
    let missing = routes.iter().map(|sides| {
        // The rate of traffic that began only lately is underestimated, so the other routes serve as a second yardstick.
        let growth_of_others = match all_before - before(sides) {
            0 => 0.0,
            others => (all_now - sides.changed) as f64 / others as f64,
        };
        let expected = usual_count(counts, sides).max(before(sides) as f64 * growth_of_others);
        let missing = expected - sides.changed as f64;
        if missing > SHIFT_MIN * expected.sqrt() {
            missing
        } else {
            0.0
        }
    });
    missing.fold(0.0, f64::max)
}

/// Returns whether so many missing successes can have become so many additional errors.
pub(crate) fn accounts_for(missing: f64, errors: f64) -> bool {
    missing > 0.0 && missing >= MISSING_MIN * errors
}
