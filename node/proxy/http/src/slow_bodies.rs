//! Limits how many request bodies of a worker may arrive more slowly than the minimum rate.
//!
//! A client that streams events may send nothing for a while, so it is not cut off. But each such body holds
//! two connections, so their number is limited. Bodies of declared length must always keep the rate: their
//! client has all the data already.

use std::{cell::Cell, rc::Rc};

pub struct SlowBodies {
    count: Cell<usize>,
    max: usize,
}

/// Permit for one slow body; released on drop.
pub struct SlowBody(Rc<SlowBodies>);

impl SlowBodies {
    pub fn new(max: usize) -> Rc<Self> {
        Rc::new(SlowBodies {
            count: Cell::new(0),
            max,
        })
    }

    /// `None` when the limit is reached.
    pub fn admit(self: &Rc<Self>) -> Option<SlowBody> {
        let count = self.count.get();
        (count < self.max).then(|| {
            self.count.set(count + 1);
            SlowBody(Rc::clone(self))
        })
    }
}

impl Drop for SlowBody {
    fn drop(&mut self) {
        self.0.count.set(self.0.count.get() - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_slow_bodies_is_limited() {
        let bodies = SlowBodies::new(2);
        let first = bodies.admit();
        let _second = bodies.admit();
        assert!(first.is_some() && bodies.admit().is_none());
        drop(first);
        assert!(bodies.admit().is_some());
    }
}
