//! A worker's memory for windows and buffers that only make transfers faster. A transfer that gets none of it goes on
//! with small ones, so a lack of this memory refuses nothing and is not reported.

use std::{cell::Cell, rc::Rc};

pub(crate) struct TransferMemory {
    max_bytes: usize,
    is_enforced: Cell<bool>,
    used_bytes: Cell<usize>,
}

/// A reservation in a [`TransferMemory`], which is released on drop.
pub(crate) struct TransferCharge {
    memory: Rc<TransferMemory>,
    bytes: usize,
}

impl TransferMemory {
    pub fn new(max_bytes: usize, is_enforced: bool) -> Rc<Self> {
        Rc::new(TransferMemory {
            max_bytes,
            is_enforced: Cell::new(is_enforced),
            used_bytes: Cell::new(0),
        })
    }

    pub fn set_enforced(&self, is_enforced: bool) {
        self.is_enforced.set(is_enforced);
    }

    pub fn bytes(&self) -> usize {
        self.used_bytes.get()
    }

    /// Returns an empty reservation.
    pub fn charge(self: &Rc<Self>) -> TransferCharge {
        TransferCharge {
            memory: Rc::clone(self),
            bytes: 0,
        }
    }
}

impl TransferCharge {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Resizes the reservation to `bytes`. Returns false, and leaves it unchanged, if there is no room.
    #[inline]
    pub fn resize(&mut self, bytes: usize) -> bool {
        let memory = &self.memory;
        let used = memory.bytes() - self.bytes + bytes;
        let fits = bytes <= self.bytes || used <= memory.max_bytes || !memory.is_enforced.get();
        if fits {
            memory.used_bytes.set(used);
            self.bytes = bytes;
        }
        fits
    }
}

impl Drop for TransferCharge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_grows_only_into_memory_that_others_have_left() {
        let memory = TransferMemory::new(100, true);
        let (mut first, mut second) = (memory.charge(), memory.charge());
        assert!(first.resize(70) && second.resize(30) && !second.resize(31));
        assert_eq!((second.bytes(), memory.bytes()), (30, 100));
        drop(first);
        assert!(second.resize(100));
        memory.set_enforced(false);
        assert!(second.resize(101));
    }
}
