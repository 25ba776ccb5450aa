//! The marker: a number in the configuration that one client increments, and that every proxy shows.
//!
//! A write without a response may take effect late, so a smaller number need not be older. A node that shows one
//! number lacks another only if that was sent after the first was known to be committed.

use crate::history::Nanos;

/// The writes of the marker, by number. 0 stands for the time before the first.
#[derive(Clone, Debug)]
pub struct Marker(Vec<Increment>);

#[derive(Clone, Copy, Debug)]
struct Increment {
    sent: Nanos,
    /// When it was first acknowledged, or shown by a proxy.
    committed: Option<Nanos>,
}

impl Default for Marker {
    fn default() -> Self {
        Marker(vec![Increment {
            sent: 0,
            committed: Some(0),
        }])
    }
}

impl Marker {
    /// The number to write now.
    pub fn next(&mut self, now: Nanos) -> usize {
        self.0.push(Increment {
            sent: now,
            committed: None,
        });
        self.0.len() - 1
    }

    pub fn committed(&mut self, number: usize, now: Nanos) {
        if let Some(increment) = self.0.get_mut(number) {
            increment.committed = Some(increment.committed.map_or(now, |at| at.min(now)));
        }
    }

    /// Whether a node that shows `shown` certainly lacks `number`.
    pub fn lacks(&self, shown: usize, number: usize) -> bool {
        number >= self.first_after(shown)
    }

    /// Since when a node that shows this number certainly lacks a committed change.
    pub fn outdated_since(&self, shown: usize) -> Option<Nanos> {
        let mut earliest: Option<Nanos> = None;
        for later in &self.0[self.first_after(shown)..] {
            if earliest.is_some_and(|earliest| earliest <= later.sent) {
                break;
            }
            earliest = earliest.into_iter().chain(later.committed).min();
        }
        earliest
    }

    fn first_after(&self, shown: usize) -> usize {
        let committed = self.0.get(shown).and_then(|increment| increment.committed);
        committed.map_or(self.0.len(), |at| {
            self.0.partition_point(|other| other.sent <= at)
        })
    }

    /// Number N is sent in second N, and committed a tenth of a second later.
    #[cfg(test)]
    pub(super) fn example() -> Self {
        let mut marker = Marker::default();
        for second in 1..60 {
            let number = marker.next(second * 1_000_000_000);
            marker.committed(number, second * 1_000_000_000 + 100_000_000);
        }
        marker
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_took_effect_late_is_not_outdated_by_those_that_were_sent_meanwhile() {
        let mut marker = Marker::default();
        let [late, two, lost, four] = [10, 20, 40, 50].map(|sent| marker.next(sent));
        marker.committed(two, 21);
        marker.committed(late, 35);
        marker.committed(late, 60);
        marker.committed(four, 51);
        assert!(!marker.lacks(late, two) && marker.lacks(late, four) && marker.lacks(0, late));
        let outdated = [0, late, two, lost, four].map(|shown| marker.outdated_since(shown));
        assert_eq!(outdated, [Some(21), Some(51), Some(51), None, None]);
    }
}
