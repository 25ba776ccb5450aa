//! Repeats probes before a change is refused: a member that is busy or reconnects may miss one.

use std::time::Duration;
use tokio::time::{Instant, sleep};

/// No probe begins later. That is three of a member that hangs, and a refusal within two seconds.
pub(crate) const REPEAT_FOR: Duration = Duration::from_millis(1_500);
/// A probe of a closed port fails at once.
const PAUSE: Duration = Duration::from_millis(100);

/// Probes at least once, and returns the first result that is final, or the last one that began within `limit`.
pub(crate) async fn repeat<T, F: Future<Output = T>>(
    limit: Duration,
    mut probe: impl FnMut() -> F,
    is_final: impl Fn(&T) -> bool,
) -> T {
    let until = Instant::now() + limit;
    loop {
        let found = probe().await;
        if is_final(&found) || Instant::now() + PAUSE >= until {
            return found;
        }
        sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::ready;

    #[tokio::test]
    async fn a_probe_is_repeated_until_it_is_answered_or_the_time_is_over() {
        let hour = Duration::from_secs(3_600);
        for (limit, missed, expected) in [(hour, 0, 1), (hour, 2, 3), (Duration::ZERO, 2, 1)] {
            let mut sent = 0_u32;
            let probe = || {
                sent += 1;
                ready(sent)
            };
            assert_eq!(repeat(limit, probe, |count| *count > missed).await, expected);
        }
    }
}
