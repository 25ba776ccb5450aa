//! Properties of the one path that every change takes, over generated roles, changes and sequences of steps.
//! `TROOP_PROPERTY_SEED` gives the first seed, and `TROOP_PROPERTY_SECONDS` goes on with further seeds for that long.

mod changes;
mod cluster;
mod conflicts;
mod dry_runs;
mod examples;
mod former_tags;
mod rights;

use rand::{SeedableRng, rngs::StdRng};
use std::time::{Duration, Instant};

/// Runs `cases` seeds, or more if time is given. A failure prints its seed.
#[allow(clippy::print_stdout, reason = "the seeds belong to the output of a test")]
async fn for_seeds(cases: u64, mut case: impl AsyncFnMut(&mut StdRng)) {
    struct Seed(u64);
    impl Drop for Seed {
        fn drop(&mut self) {
            if std::thread::panicking() {
                println!("repeat this case with TROOP_PROPERTY_SEED={}", self.0);
            }
        }
    }
    let number = |name| std::env::var(name).map_or(0, |text| text.parse::<u64>().unwrap());
    let (first, until) = (
        number("TROOP_PROPERTY_SEED"),
        Instant::now() + Duration::from_secs(number("TROOP_PROPERTY_SECONDS")),
    );
    let mut count = 0;
    while count < cases || Instant::now() < until {
        let seed = Seed(first + count);
        case(&mut StdRng::seed_from_u64(seed.0)).await;
        count += 1;
    }
    println!("{count} cases from seed {first}");
}
