//! Limits how many node processes run at once over all tests of this binary.
//!
//! Even an idle node uses the processor, so more of them would only delay elections. Tests get permits in the order in
//! which they ask. One that already holds some gets more without waiting: otherwise two could wait for each other.

use std::{
    cell::Cell,
    sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError},
    thread,
};

/// Two clusters of three, which keep a core busy.
const PERMITS_PER_CORE: usize = 6;
/// All nodes sync to one disk.
const PERMITS_MAX: usize = 48;

static PERMITS: LazyLock<usize> = LazyLock::new(|| {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    PERMITS_MAX.min(cores * PERMITS_PER_CORE)
});
static QUEUE: Mutex<Queue> = Mutex::new(Queue {
    taken: 0,
    asked: 0,
    served: 0,
});
static CHANGED: Condvar = Condvar::new();

thread_local! {
    /// Permits that the test on this thread holds.
    static HELD: Cell<usize> = const { Cell::new(0) };
}

struct Queue {
    taken: usize,
    /// Tests that have entered the queue, and those that have left it.
    asked: usize,
    served: usize,
}

/// Permits held. They are released on drop.
#[derive(Debug)]
pub struct ProcessPermits(usize);

impl ProcessPermits {
    /// Waits until `count` permits are free. Does not wait if this thread holds some already. Takes at most
    /// half of all: for more, the other tests would have to end first.
    pub fn take(count: usize) -> ProcessPermits {
        let count = count.min(*PERMITS / 2);
        let mut queue = queue();
        if HELD.get() == 0 {
            let turn = queue.asked;
            queue.asked += 1;
            queue = CHANGED
                .wait_while(queue, |queue| {
                    queue.served != turn || queue.taken + count > *PERMITS
                })
                .unwrap_or_else(PoisonError::into_inner);
            queue.served += 1;
            CHANGED.notify_all();
        }
        queue.taken += count;
        HELD.set(HELD.get() + count);
        ProcessPermits(count)
    }
}

impl Drop for ProcessPermits {
    fn drop(&mut self) {
        queue().taken -= self.0;
        HELD.set(HELD.get().saturating_sub(self.0));
        CHANGED.notify_all();
    }
}

/// Nothing panics while it is locked.
fn queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deadline::{DEADLINE, eventually};

    #[test]
    fn only_a_thread_that_holds_permits_overtakes_one_that_waits() {
        let held = [ProcessPermits::take(100), ProcessPermits::take(1)];
        // The second would fit.
        let waiting = [(2, 100), (3, 1)].map(|(asked, count)| {
            let other = thread::spawn(move || drop(ProcessPermits::take(count)));
            eventually(DEADLINE, "it asks", || {
                (queue().asked == asked).then_some(()).ok_or("not yet")
            });
            other
        });
        drop(ProcessPermits::take(100));
        assert_eq!(queue().served, 1);
        drop(held);
        for other in waiting {
            other.join().unwrap();
        }
        assert_eq!(queue().taken, 0);
    }
}
