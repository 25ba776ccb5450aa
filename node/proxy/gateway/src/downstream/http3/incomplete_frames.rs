//! Counts the bytes of partly received frames on all streams of a connection, and charges them to the memory budget.
//!
//! Each connection may buffer the size of one request head without a charge, as an HTTP/1.1 connection does. Otherwise
//! a request whose frame spans two packets would fail whenever other clients have used up the budget.

use crate::proxy::client::body_budget::Http3Memory;

pub(super) struct IncompleteFrames {
    memory: Http3Memory,
    /// The number of bytes that all streams hold together.
    held_bytes: usize,
    /// Only the bytes beyond this number are charged to the memory budget.
    uncharged_max_bytes: usize,
}

impl IncompleteFrames {
    pub fn new(memory: Http3Memory, head_max_bytes: usize) -> Self {
        IncompleteFrames {
            memory,
            held_bytes: 0,
            uncharged_max_bytes: head_max_bytes,
        }
    }

    /// Records that a stream which held `old_bytes` now holds `new_bytes`. Returns false, and records nothing, if the
    /// budget has no room. Holding fewer bytes always succeeds.
    pub fn resize(&mut self, old_bytes: usize, new_bytes: usize) -> bool {
        let held_bytes = self.held_bytes - old_bytes + new_bytes;
        // A growing buffer can have a capacity of up to twice its content.
        let charged_bytes = 2 * held_bytes.saturating_sub(self.uncharged_max_bytes);
        let fits = self.memory.resize_required(charged_bytes);
        if fits {
            self.held_bytes = held_bytes;
        }
        fits
    }
}
