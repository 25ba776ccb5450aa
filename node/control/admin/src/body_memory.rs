//! The memory for request bodies, which all listeners share. A body is charged while it grows, so a client that only
//! announces a large body holds nothing. A body that finds no room is refused, because growing bodies that waited could
//! block each other. Complete bodies can wait, and take turns for the memory that parsing them needs.

use crate::error::ApiError;
use http::StatusCode;
use std::{fmt, sync::Arc};
use tokio::sync::{Semaphore, SemaphorePermit};
use troop_stdx::{
    budget::{Budget, Charge, Need, UNCHARGED_MAX_BYTES},
    memory::{self, Part, Sizes},
};
use troop_telemetry::incident::{self, IncidentKind};

/// One body may have at most this percentage of the memory limit, whatever size the settings allow.
const BODY_MAX_PERCENT: u64 = 40;
/// The assumed size of a parsed body and its copies, as a multiple of its text.
const PARSED_FACTOR: usize = 32;
/// A body up to this size never waits for its turn, so that ordinary writes do not queue behind a large document.
const PARSED_AT_ONCE_BYTES: usize = 64 << 10;

pub struct BodyMemory {
    body_max_bytes: u64,
    received: Arc<Budget>,
    /// Each permit stands for one KiB of parsed bodies.
    parsed: Semaphore,
    parsed_max_kib: u32,
}

impl BodyMemory {
    /// Sizes the memory for a process with this memory limit, so that one body of `body_max_bytes` fits if possible.
    pub fn new(limit_bytes: u64, body_max_bytes: u64) -> Arc<Self> {
        let share = Sizes::within(limit_bytes).max_bytes(Part::AdminBodies);
        let body_max_bytes = body_max_bytes.min(limit_bytes / 100 * BODY_MAX_PERCENT);
        // The budget keeps a sixth of what large bodies hold free for small ones.
        let one_body = usize::try_from(body_max_bytes + body_max_bytes / 5).unwrap_or(usize::MAX);
        let received = Budget::new(share.max(one_body), Box::new(report_shortage));
        memory::track(Part::AdminBodies, &received, Budget::used_bytes);
        let parsed_max_kib = u32::try_from(share >> 10).unwrap_or(u32::MAX).max(1);
        Arc::new(BodyMemory {
            body_max_bytes,
            received,
            parsed: Semaphore::new(parsed_max_kib as usize),
            parsed_max_kib,
        })
    }

    /// Refuses a body of this size if it can never fit.
    pub(crate) fn check_size(&self, bytes: usize) -> Result<(), ApiError> {
        if bytes as u64 <= self.body_max_bytes {
            return Ok(());
        }
        let text = format!(
            "the body has more than {} bytes, which is {BODY_MAX_PERCENT} % of memory_limit",
            self.body_max_bytes
        );
        Err(ApiError::other(StatusCode::PAYLOAD_TOO_LARGE, text))
    }

    /// Enlarges `charge` for a buffer of `capacity`, of which no more than the largest body is ever filled.
    pub(crate) fn grow(&self, charge: &mut Option<Charge>, capacity: usize) -> Result<(), ApiError> {
        let bytes = capacity.min(usize::try_from(self.body_max_bytes).unwrap_or(usize::MAX));
        if bytes <= UNCHARGED_MAX_BYTES {
            return Ok(());
        }
        let charge = charge.get_or_insert_with(|| self.received.charge(0));
        if charge.grow_or_report(bytes, Need::Required) {
            Ok(())
        } else {
            Err(ApiError::NoMemoryForBody)
        }
    }

    /// Waits until a body of `bytes` may be parsed. A body that needs more than all of the memory is parsed alone.
    pub(crate) async fn wait_for_turn(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        if bytes <= PARSED_AT_ONCE_BYTES {
            return None;
        }
        let kib = u32::try_from((bytes >> 10) * PARSED_FACTOR).unwrap_or(u32::MAX);
        // Acquiring fails only on a closed semaphore, and this one is never closed.
        self.parsed.acquire_many(kib.min(self.parsed_max_kib)).await.ok()
    }
}

impl fmt::Debug for BodyMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BodyMemory({} bytes)", self.received.max_bytes())
    }
}

fn report_shortage(budget: &Budget, _: u128) {
    incident::report(IncidentKind::MemoryShort, "Admin API", || {
        format!(
            "request bodies of the Admin API fill their {} MiB, and further large ones get 503",
            budget.max_bytes() >> 20
        )
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    const MIB: usize = 1 << 20;

    #[test]
    fn large_bodies_leave_room_for_small_ones_and_free_theirs_when_they_end() {
        let memory = BodyMemory::new(256 << 20, 10 << 20);
        let take = |bytes| {
            let mut charge = None;
            memory.grow(&mut charge, bytes).ok().map(|()| charge)
        };
        let large = Vec::from_iter(std::iter::from_fn(|| take(9 * MIB)));
        assert_eq!(large.len(), 3);
        assert!(take(200 << 10).is_some());
        drop(large);
        assert!(take(10 * MIB).is_some());
    }

    #[test]
    fn the_largest_body_fits_alone_with_any_setting() {
        for (setting, largest) in [(10 << 20, 10 * MIB), (u64::MAX, 40 * MIB)] {
            let memory = BodyMemory::new(100 << 20, setting);
            assert!(memory.check_size(largest).is_ok() && memory.check_size(largest + 1).is_err());
            assert!(memory.grow(&mut None, 2 * largest).is_ok());
        }
    }

    #[tokio::test]
    async fn large_bodies_are_parsed_in_turn_and_small_ones_at_once() {
        let memory = BodyMemory::new(256 << 20, 10 << 20);
        let first = memory.wait_for_turn(9 * MIB).await;
        assert!(memory.wait_for_turn(MIB).now_or_never().is_none());
        assert!(memory.wait_for_turn(10_000).now_or_never().is_some());
        drop(first);
        assert!(memory.wait_for_turn(MIB).now_or_never().is_some());
    }
}
