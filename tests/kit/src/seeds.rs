//! The seeds of a property. They are fixed, unless `TROOP_PROPERTY_SEED` names the first one or `TROOP_PROPERTY_SECONDS`
//! asks for as many rounds as fit into that time.

use std::{
    env,
    time::{Duration, Instant},
};

pub fn seeds(count: u64) -> impl Iterator<Item = u64> {
    let number = |name: &str| Some(env::var(name).ok()?.parse::<u64>().expect(name));
    let first = number("TROOP_PROPERTY_SEED").unwrap_or(1);
    let end = number("TROOP_PROPERTY_SECONDS").map(|seconds| Instant::now() + Duration::from_secs(seconds));
    (first..).take_while(move |seed| *seed < first + count || end.is_some_and(|end| Instant::now() < end))
}
