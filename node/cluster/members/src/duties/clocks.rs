//! The time by which data is deleted for its age. The [trusted clock](crate::state::trusted_clock) of this node must have reached
//! it. For replicated data, so must the clocks of a majority of the voters.

use crate::{credentials::durable::write_private, membership::members::Members, state::cluster::Cluster};
use futures_util::future::join_all;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};
use troop_runtime::blocking;
use troop_stdx::clock::{TrustedTime, WallTime, now_ms};

/// How often the trusted clock is stored. After a crash, deletions are late by up to this much for a day.
const STORE_INTERVAL: Duration = Duration::from_secs(600);
/// How long a stop waits for a disk that hangs.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns a time that has certainly passed. It asks no other node.
pub fn trusted_time(cluster: &Cluster) -> TrustedTime {
    cluster.time.trusted()
}

/// Returns the time of the wall clock. After that clock has jumped, it returns the trusted time until the jump is accepted.
pub fn believed_time_ms(cluster: &Cluster) -> u64 {
    if cluster.time.jump().is_some_and(|jump| !jump.is_over) {
        trusted_time(cluster).as_ms()
    } else {
        now_ms()
    }
}

pub async fn keep_storing(cluster: Arc<Cluster>) {
    loop {
        store(&cluster).await;
        sleep(STORE_INTERVAL).await;
    }
}

/// Writes the trusted clock to the data directory. After a failure the stored time is older, which only delays deletions.
pub async fn store(cluster: &Cluster) {
    let (path, stored) = (cluster.dir.clock_path(), cluster.time.stored());
    let writing = blocking::spawn(move || write_private(&path, &serde_json::to_vec(&stored)?));
    if let Ok(Ok(Err(error))) = timeout(STORE_TIMEOUT, writing).await {
        tracing::debug!(%error, "cannot store the trusted time");
    }
}

/// Returns the latest time that both this node's trusted clock and the clocks of a majority of the voters have reached.
/// Returns the start of 1970 if no majority responds. This calls all voters, so use it only after something
/// has expired by the local clock.
pub async fn agreed_time(cluster: &Cluster) -> TrustedTime {
    let voters = cluster.store.members().into_iter().filter(|member| member.voter);
    let clocks = voters.map(|voter| async move {
        let report = Members(cluster).report_of(&voter).await;
        report.map_or(0, |report| report.clock_ms)
    });
    let passed = WallTime::from_ms(passed_for_majority(join_all(clocks).await));
    trusted_time(cluster).at_most(passed).at_most(WallTime::now())
}

fn passed_for_majority(mut clocks_ms: Vec<u64>) -> u64 {
    clocks_ms.sort_unstable_by(|one, other| other.cmp(one));
    clocks_ms.get(clocks_ms.len() / 2).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_passed_when_more_than_half_of_the_clocks_say_so() {
        for (clocks, passed) in [
            (vec![], 0),
            (vec![7], 7),
            (vec![900, 7], 7),
            (vec![900, 7, 8], 8),
            (vec![900, 7, 0], 7),
            (vec![900, 0, 0], 0),
            (vec![900, 900, 7, 8], 8),
        ] {
            assert_eq!(passed_for_majority(clocks.clone()), passed, "{clocks:?}");
        }
    }
}
