//! Request ids of this process, and the time that its writes are stamped with.

use std::sync::atomic::{AtomicU64, Ordering};
use troop_store::RequestId;

/// A random half that no other process has, and a counter.
#[derive(Debug)]
pub struct RequestIds {
    client: u128,
    next: AtomicU64,
}

impl RequestIds {
    pub fn random() -> Self {
        RequestIds {
            client: rand::random(),
            next: AtomicU64::new(1),
        }
    }

    pub fn next(&self) -> RequestId {
        RequestId {
            client: self.client,
            sequence: self.next.fetch_add(1, Ordering::Relaxed),
        }
    }
}
