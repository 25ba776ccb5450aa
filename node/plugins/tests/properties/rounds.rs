//! The seeds of a property. They are fixed, unless `TROOP_PROPERTY_SEED` names the first one or
//! `TROOP_PROPERTY_SECONDS` asks for as many rounds as fit into that time.

use rand::{SeedableRng, rngs::StdRng};
use std::{
    env,
    time::{Duration, Instant},
};

pub struct Round {
    pub seed: u64,
    pub random: StdRng,
    /// Tells how to run this round again.
    pub replay: String,
}

pub fn rounds(count: u64) -> impl Iterator<Item = Round> {
    let number = |name: &str| Some(env::var(name).ok()?.parse::<u64>().expect(name));
    let first = number("TROOP_PROPERTY_SEED").unwrap_or(1);
    let end = number("TROOP_PROPERTY_SECONDS").map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let seeds = (first..)
        .take_while(move |seed| *seed < first + count || end.is_some_and(|end| Instant::now() < end));
    seeds.map(|seed| Round {
        seed,
        random: StdRng::seed_from_u64(seed),
        replay: format!("TROOP_PROPERTY_SEED={seed}"),
    })
}
