//! The progress of a change set that takes seconds to apply. Later entries wait behind it, so their deadlines stand still
//! while it makes progress. If the disk hangs, there is no progress, and the deadlines pass as usual.

use crate::revision::Revision;
use std::{pin::pin, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

/// The most that large change sets add to one deadline, so that a series of them cannot hold a request forever.
const EXTENSION_MAX: Duration = Duration::from_secs(600);

/// The latest change set that this node has begun to apply in chunks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LargeCommit {
    /// The revision of the change set, or zero if there was none.
    pub revision: Revision,
    pub is_running: bool,
    /// The time that this process has spent on all such change sets. It grows with each chunk.
    pub spent: Duration,
}

/// A deadline that does not count the time in which this node applies large change sets.
pub struct Deadline {
    until: Instant,
    commits: watch::Receiver<LargeCommit>,
    spent_before: Duration,
}

impl Deadline {
    pub fn after(within: Duration, commits: watch::Receiver<LargeCommit>) -> Self {
        let spent_before = commits.borrow().spent;
        Deadline {
            until: Instant::now() + within,
            commits,
            spent_before,
        }
    }

    /// Returns by how much the deadline has been postponed so far.
    pub fn extension(&self) -> Duration {
        (self.commits.borrow().spent - self.spent_before).min(EXTENSION_MAX)
    }

    pub fn remaining(&self) -> Duration {
        (self.until + self.extension()).saturating_duration_since(Instant::now())
    }

    /// Returns the result of `work`, or `None` if the deadline passes first.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        loop {
            let result = timeout(self.remaining(), &mut work).await.ok();
            if result.is_some() || self.remaining().is_zero() {
                return result;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_deadline_stands_still_only_while_a_large_commit_makes_progress() {
        const SECOND: Duration = Duration::from_secs(1);
        for (chunks, expected_s) in [(0, 5), (30, 35), (10_000, 605)] {
            let (commits, started) = (watch::Sender::new(LargeCommit::default()), Instant::now());
            let applying_then_hanging = async {
                for _ in 0..chunks {
                    tokio::time::sleep(SECOND).await;
                    commits.send_modify(|commit| commit.spent += SECOND);
                }
                std::future::pending::<()>().await;
            };
            assert_eq!(
                Deadline::after(5 * SECOND, commits.subscribe())
                    .run(applying_then_hanging)
                    .await,
                None
            );
            assert_eq!(started.elapsed().as_secs(), expected_s);
        }
    }
}
