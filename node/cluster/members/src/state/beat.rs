//! Pauses of periodic checks that end together. On an idle node, waking a thread costs more than the checks do.

use std::{sync::LazyLock, time::Duration};
use tokio::time::{Instant, sleep_until};

/// Of this process, so that the nodes of one machine do not all wake at once.
static FIRST_BEAT: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Waits for the next multiple of `interval`. That may be at once, so it is no pause between calls to other nodes.
pub(crate) async fn wait(interval: Duration) {
    sleep_until(last_within(interval, interval)).await;
}

/// The last multiple of `step` within `interval` from now, which is itself such a multiple.
pub(crate) fn last_within(interval: Duration, step: Duration) -> Instant {
    next(*FIRST_BEAT, Instant::now(), step) + interval.saturating_sub(step)
}

fn next(first: Instant, now: Instant, interval: Duration) -> Instant {
    let past_beat = (now - first).as_nanos() % interval.as_nanos();
    now + interval.saturating_sub(Duration::from_nanos(past_beat as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_end_together_and_within_their_interval() {
        let (first, ms) = (Instant::now(), Duration::from_millis);
        let end = |(now, interval)| (next(first, first + ms(now), ms(interval)) - first).as_millis();
        let pauses = [(0, 1_000), (37, 1_000), (800, 200), (999, 200)];
        assert_eq!(pauses.map(end), [1_000; 4]);
    }
}
