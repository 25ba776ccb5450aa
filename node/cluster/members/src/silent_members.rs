//! Members that cannot be asked for their edges. Those edges find another source within seconds. Until then, a wait for
//! all nodes does not know what they serve, so it is not complete without them.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// An edge has left a member without a quorum after this time, if it reaches another one. Less than a wait takes by
/// default.
const MOVE_MAX: Duration = Duration::from_secs(4);
/// Members are asked only when somebody waits or looks. After this long without a question, one may have been back.
const REMEMBERED: Duration = Duration::from_secs(60);

/// By id: the first and the last time in a row that it did not reply.
#[derive(Default)]
pub(crate) struct SilentMembers(Mutex<BTreeMap<u64, (Instant, Instant)>>);

impl SilentMembers {
    /// Takes whether each member has replied. Returns whether edges of silent ones may be on their way.
    pub(crate) fn record(&self, replies: impl Iterator<Item = (u64, bool)>, now: Instant) -> bool {
        let mut silent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        silent.retain(|_, (_, last)| now.duration_since(*last) < REMEMBERED);
        let mut may_move = false;
        for (id, has_replied) in replies {
            if has_replied {
                silent.remove(&id);
            } else {
                let (first, last) = silent.entry(id).or_insert((now, now));
                *last = now;
                may_move |= now < *first + MOVE_MAX;
            }
        }
        may_move
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edges_are_waited_for_once_for_each_silence_of_a_member() {
        let (silent, start) = (SilentMembers::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (seconds, has_replied, may_move) in [
            (0, true, false),
            (1, false, true),
            (4, false, true),
            (5, false, false),
            (50, false, false),
            (51, true, false),
            (52, false, true),
            (200, false, true),
        ] {
            let found = silent.record([(1, true), (2, has_replied)].into_iter(), at(seconds));
            assert_eq!(found, may_move, "after {seconds} s");
        }
    }
}
