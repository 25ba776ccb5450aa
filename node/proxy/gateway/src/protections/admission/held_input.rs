//! Counts the memory that a worker's connections hold for input which no request has taken yet, such as unfinished heads.
//!
//! The input may use its share of the memory limit, and beyond that the memory that is free. When it needs more, the
//! connections that have held their input longest are closed, because an ordinary client holds input only briefly.

use crate::protections::admission::{connections::ConnectionSlot, memory::MemoryWatch};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::{Rc, Weak},
};
use troop_telemetry::incident::{self, IncidentKind};

/// Input may exceed its share until the process uses this percentage of its memory limit. The rest is left to buffered
/// bodies, which may fill their own share at any moment.
const PLENTY_PERCENT: u64 = 60;
/// An unfinished head up to this size is never refused at once. Most heads are smaller.
pub(crate) const SMALL_HEAD_BYTES: usize = 4 << 10;

pub(crate) struct HeldInput {
    share_bytes: usize,
    max_bytes: Cell<usize>,
    is_enforced: Cell<bool>,
    /// The connections that hold input and have not been closed, in the order in which they began to hold it.
    holders: RefCell<BTreeMap<u64, InputHolder>>,
    next_number: Cell<u64>,
    /// The bytes of all `holders`.
    open_bytes: Cell<usize>,
    /// The bytes of all charges. They include those of closed connections whose tasks have not been dropped yet.
    charged_bytes: Cell<usize>,
    /// The last reading of the process's memory, and the value of `charged_bytes` when it was seen.
    last_reading: Cell<(u64, usize)>,
}

struct InputHolder {
    slot: Weak<ConnectionSlot>,
    bytes: usize,
}

/// The memory that one connection holds for one purpose. It is released on drop.
pub(crate) struct InputCharge {
    all: Rc<HeldInput>,
    number: u64,
    bytes: usize,
}

impl HeldInput {
    pub fn new(share_bytes: usize, is_enforced: bool) -> Rc<Self> {
        Rc::new(HeldInput {
            share_bytes,
            max_bytes: Cell::new(share_bytes),
            is_enforced: Cell::new(is_enforced),
            holders: RefCell::default(),
            next_number: Cell::new(0),
            open_bytes: Cell::new(0),
            charged_bytes: Cell::new(0),
            last_reading: Cell::new((0, 0)),
        })
    }

    pub fn set_enforced(&self, is_enforced: bool) {
        self.is_enforced.set(is_enforced);
    }

    pub fn bytes(&self) -> usize {
        self.charged_bytes.get()
    }

    /// Returns an empty charge for the connection in `slot`.
    pub fn charge(self: &Rc<Self>, slot: &Rc<ConnectionSlot>) -> InputCharge {
        let number = self.next_number.replace(self.next_number.get() + 1);
        let holder = InputHolder {
            slot: Rc::downgrade(slot),
            bytes: 0,
        };
        self.holders.borrow_mut().insert(number, holder);
        InputCharge {
            all: Rc::clone(self),
            number,
            bytes: 0,
        }
    }

    /// Adjusts the limit to the free memory, of which each of the `workers` gets an equal part. Charges are estimates,
    /// so this also corrects their error.
    pub fn follow_free_memory(&self, memory: &MemoryWatch, limit_bytes: u64, workers: usize) {
        let used = memory.used_bytes();
        let (used_before, charged_before) = self.last_reading.get();
        if used == used_before {
            return;
        }
        self.last_reading.set((used, self.bytes()));
        let free = i128::from(limit_bytes / 100 * PLENTY_PERCENT) - i128::from(used);
        // The reading may be older than the latest charges, whose memory must then not count as free.
        let latest = self.bytes().saturating_sub(charged_before) as i128;
        let growth = match free / workers as i128 {
            room @ 0.. => (room - latest).max(0),
            lack => lack,
        };
        let allowed = (self.bytes() as i128 + growth).max(self.share_bytes as i128);
        self.max_bytes.set(usize::try_from(allowed).unwrap_or(usize::MAX));
        self.enforce_limit();
    }

    fn enforce_limit(&self) {
        if self.open_bytes.get() <= self.max_bytes.get() {
            return;
        }
        incident::report(IncidentKind::MemoryShort, "client input", || {
            let effect = if self.is_enforced.get() {
                ", and the oldest of these connections are closed"
            } else {
                ""
            };
            format!(
                "unfinished handshakes, headers and uploads of {} connections fill the {} KiB that a worker has for \
                 them{effect}",
                self.holders.borrow().len(),
                self.max_bytes.get() >> 10
            )
        });
        while self.is_enforced.get()
            && self.open_bytes.get() > self.max_bytes.get()
            && let Some(oldest) = self.take_oldest()
        {
            self.open_bytes.update(|sum| sum - oldest.bytes);
            if let Some(slot) = oldest.slot.upgrade() {
                slot.evict();
            }
        }
    }

    fn take_oldest(&self) -> Option<InputHolder> {
        self.holders.borrow_mut().pop_first().map(|(_, holder)| holder)
    }
}

impl InputCharge {
    /// Records that the connection now holds `bytes`. This may close any connection that holds input, including this
    /// one, as soon as the caller yields.
    pub fn resize(&mut self, bytes: usize) {
        let all = &self.all;
        let before = std::mem::replace(&mut self.bytes, bytes);
        all.charged_bytes.update(|sum| sum - before + bytes);
        if let Some(holder) = all.holders.borrow_mut().get_mut(&self.number) {
            holder.bytes = bytes;
            all.open_bytes.update(|sum| sum - before + bytes);
        }
        if bytes > before {
            all.enforce_limit();
        }
    }

    /// Whether input arrives faster than closed connections free theirs. Their tasks are dropped only after all tasks
    /// that were ready before them have run, so a caller that holds much must then end its own connection at once.
    pub fn is_overrun(&self) -> bool {
        self.all.bytes() - self.all.open_bytes.get() > self.all.share_bytes
    }
}

impl Drop for InputCharge {
    fn drop(&mut self) {
        self.resize(0);
        self.all.holders.borrow_mut().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protections::admission::connections::Connections;
    use std::sync::Arc;
    use tokio::task::{LocalSet, yield_now};

    /// Opens a connection that holds `bytes` forever. The result has no strong references once it is closed.
    fn open(connections: &Rc<Connections>, input: &Rc<HeldInput>, bytes: usize) -> Weak<ConnectionSlot> {
        let mut opened = Weak::new();
        connections.spawn(|slot| {
            opened = Rc::downgrade(&slot);
            let charge = input.charge(&slot);
            async move {
                let (_slot, mut charge) = (slot, charge);
                charge.resize(bytes);
                std::future::pending::<()>().await;
            }
        });
        opened
    }

    async fn still_open(slots: &[Weak<ConnectionSlot>]) -> Vec<bool> {
        for _ in 0..10 {
            yield_now().await;
        }
        slots.iter().map(|slot| slot.strong_count() > 0).collect()
    }

    #[tokio::test]
    async fn the_oldest_input_makes_room_unless_the_protection_is_off() {
        for (is_enforced, expected, held) in [(true, [false, false, true, true], 90), (false, [true; 4], 150)]
        {
            let test = async {
                let connections = Connections::new(Arc::default());
                let input = HeldInput::new(100, is_enforced);
                let slots = [30, 30, 30, 60].map(|bytes| open(&connections, &input, bytes));
                assert_eq!(still_open(&slots).await, expected);
                assert_eq!(input.bytes(), held);
            };
            LocalSet::new().run_until(test).await;
        }
    }

    #[tokio::test]
    async fn input_uses_free_memory_and_returns_to_its_share_when_there_is_none() {
        let test = async {
            let connections = Connections::new(Arc::default());
            let (input, memory) = (HeldInput::new(100, true), MemoryWatch::default());
            memory.record(200, 1_000, true);
            input.follow_free_memory(&memory, 1_000, 1);
            let slots = [100; 4].map(|bytes| open(&connections, &input, bytes));
            assert_eq!(still_open(&slots).await, [true; 4]);
            memory.record(950, 1_000, true);
            input.follow_free_memory(&memory, 1_000, 1);
            assert_eq!(still_open(&slots).await, [false, false, false, true]);
        };
        LocalSet::new().run_until(test).await;
    }
}
