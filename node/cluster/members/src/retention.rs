//! How much of the history is kept: the leader removes the oldest revisions beyond a number of events, a size or
//! an age. It adds up sizes and times in groups of events, and reads each event once. A new leader begins with
//! the oldest, so for a minute or so it removes by number and age only.

use crate::cluster::Cluster;
use std::{collections::VecDeque, sync::Arc, time::Duration};
use troop_stdx::clock::now_ms;
use troop_store::{
    ChangeNote, EventBody, History, Op, Revision, Store, ViewError, read, state_machine::COMPACT_MAX_EVENTS,
};

/// Pause between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The same while there are events that are not counted yet.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// Events read at a time: each may have two values of up to a megabyte.
const EVENTS_PER_READ: usize = 16;
/// Events and bytes counted per check: some ten milliseconds.
const COUNTED_PER_CHECK: usize = 4_096;
const BYTES_PER_CHECK: u64 = 8 << 20;
/// Events of one group, or those of one revision if it has more. The oldest group is removed as a whole.
const GROUP_EVENTS: u64 = 256;
/// Log entries per check. Each removes up to 4,096 events, and holds up writes for as long as that takes.
const ENTRIES_PER_CHECK: usize = 8;

/// What is kept at most. Nodes that were offline for longer read the whole state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    pub events: u64,
    /// Of keys and values, before compression.
    pub bytes: Option<u64>,
    pub age: Option<Duration>,
}

/// Events that are removed together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Group {
    last: Revision,
    events: u64,
    bytes: u64,
    /// The time of the last change whose time is known.
    at_ms: Option<u64>,
}

/// All kept events up to a revision, by size and time.
#[derive(Debug, Default)]
struct Counted {
    groups: VecDeque<Group>,
    /// The next event to count.
    next: (Revision, u32),
}

/// Runs until Raft stops.
pub async fn run(cluster: Arc<Cluster>, retention: Retention) {
    let (mut counted, mut is_behind) = (Counted::default(), false);
    loop {
        let pause = if is_behind { BUSY_INTERVAL } else { CHECK_INTERVAL };
        tokio::time::sleep(pause).await;
        let status = cluster.store.status();
        if status.stopped.is_some() {
            return;
        }
        if status.leader != Some(cluster.node_id()) {
            counted = Counted::default();
            continue;
        }
        let counting = read(&*cluster.store, |view| counted.count_more(view.history()));
        is_behind = counting.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the history to limit its size");
            false
        });
        let mut floor = counted.floor(retention, now_ms());
        // At the time zero, nothing is too old.
        if floor != counted.floor(retention, 0) {
            floor = counted.floor(retention, cluster.agreed_time_ms().await);
        }
        remove(&cluster, retention.events, floor).await;
    }
}

/// Removes events beyond `events`, and those of revisions before `floor`.
async fn remove(cluster: &Cluster, events: u64, floor: Option<Revision>) {
    for _ in 0..ENTRIES_PER_CHECK {
        let Ok(summary) = cluster.store.summary() else {
            return;
        };
        let below = if summary.events_kept > events.saturating_add(COMPACT_MAX_EVENTS as u64) {
            // It removes no more than the excess.
            summary.revision
        } else {
            match floor {
                Some(floor) if summary.events_from < floor => floor,
                _ => return,
            }
        };
        if let Err(error) = cluster
            .writer
            .write(Vec::new(), vec![Op::CompactEvents { below }])
            .await
        {
            tracing::debug!(%error, "cannot compact the event history; retrying");
            return;
        }
    }
}

impl Counted {
    /// Whether there is more to count.
    fn count_more(&mut self, history: History<'_>) -> Result<bool, ViewError> {
        let floor = history.floor()?;
        while self.groups.front().is_some_and(|group| group.last < floor) {
            self.groups.pop_front();
        }
        self.next = self.next.max((floor, 0));
        let mut bytes = 0;
        for _ in 0..COUNTED_PER_CHECK / EVENTS_PER_READ {
            let events = history.from(self.next.0, self.next.1, EVENTS_PER_READ)?;
            for event in &events {
                bytes += size(&event.body);
                self.add(event.revision, size(&event.body), ChangeNote::read(&event.body));
                self.next = (event.revision, event.ordinal + 1);
            }
            if events.len() < EVENTS_PER_READ {
                return Ok(false);
            }
            if bytes > BYTES_PER_CHECK {
                break;
            }
        }
        Ok(true)
    }

    fn add(&mut self, revision: Revision, bytes: u64, note: Option<ChangeNote>) {
        let is_full = |group: &Group| group.events >= GROUP_EVENTS && group.last != revision;
        if self.groups.back().is_none_or(is_full) {
            self.groups.push_back(Group {
                last: revision,
                events: 0,
                bytes: 0,
                at_ms: None,
            });
        }
        if let Some(group) = self.groups.back_mut() {
            group.last = revision;
            group.events += 1;
            group.bytes += bytes;
            group.at_ms = note.map(|note| note.at_ms).or(group.at_ms);
        }
    }

    /// The first revision to keep by size and age, if there are older ones.
    fn floor(&self, retention: Retention, now_ms: u64) -> Option<Revision> {
        let mut bytes: u64 = self.groups.iter().map(|group| group.bytes).sum();
        let age_ms = retention
            .age
            .map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        let oldest_ms = age_ms.map_or(0, |age_ms| now_ms.saturating_sub(age_ms));
        // A group without a time is as old as the next one that has one, or older. Only the groups before the first
        // young one count: a single change by a node whose clock is behind must not remove the whole history.
        let old = self
            .groups
            .iter()
            .take_while(|group| group.at_ms.is_none_or(|at_ms| at_ms < oldest_ms));
        let old = old.count();
        let too_old = self
            .groups
            .iter()
            .take(old)
            .rposition(|group| group.at_ms.is_some());
        let mut below = None;
        for (at, group) in self.groups.iter().enumerate() {
            let is_too_much = retention.bytes.is_some_and(|most| bytes > most);
            if !is_too_much && too_old.is_none_or(|last| at > last) {
                break;
            }
            bytes -= group.bytes;
            below = Some(Revision::new(group.last.get() + 1));
        }
        below
    }
}

/// Bytes of an event, without the few of its frame.
fn size(body: &EventBody) -> u64 {
    let bytes = match body {
        EventBody::Crud {
            schema,
            id,
            entity,
            old_entity,
            ..
        } => {
            let values = [entity, old_entity].into_iter().flatten();
            schema.len() + id.len() + values.map(|value| value.len()).sum::<usize>()
        }
        EventBody::Broadcast { channel, data, .. } => channel.len() + data.len(),
    };
    bytes as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use troop_store::{Key, MemoryStore, RequestId, Txn};

    const ALL: Retention = Retention {
        events: u64::MAX,
        bytes: None,
        age: None,
    };

    fn write(store: &MemoryStore, revision: u64, ops: Vec<Op>) {
        let txn = Txn {
            request: RequestId {
                client: 1,
                sequence: revision,
            },
            guards: Vec::new(),
            ops,
            ensures: Vec::new(),
            stamped_at_ms: revision * 1_000,
            actor: "test".into(),
        };
        store.apply(&txn.with_note(None)).unwrap();
    }

    /// Each revision has a change of 1,000 bytes and a note, one second after the last.
    fn store_with(revisions: u64) -> MemoryStore {
        let store = MemoryStore::new();
        for revision in 1..=revisions {
            let put = Op::Put {
                key: Key::record("services", &revision.to_be_bytes()),
                value: Bytes::from(vec![b'x'; 1_000]),
            };
            write(&store, revision, vec![put]);
        }
        store
    }

    fn count_all(counted: &mut Counted, store: &MemoryStore) {
        while read(store, |view| counted.count_more(view.history())).unwrap() {}
    }

    #[test]
    fn the_oldest_revisions_beyond_each_limit_are_removed() {
        let (store, mut counted) = (store_with(3_000), Counted::default());
        count_all(&mut counted, &store);
        let floor = |retention| counted.floor(retention, 3_000_000).map_or(1, Revision::get);
        assert_eq!(floor(ALL), 1);
        // A group has 128 revisions here.
        let by_bytes = floor(Retention {
            bytes: Some(1_000_000),
            ..ALL
        });
        assert!((2_001..2_400).contains(&by_bytes), "{by_bytes}");
        let by_age = floor(Retention {
            age: Some(Duration::from_secs(500)),
            ..ALL
        });
        assert!((2_500 - 128..=2_500).contains(&by_age), "{by_age}");
    }

    #[test]
    fn removed_revisions_are_not_counted_any_longer() {
        let (store, mut counted) = (store_with(1_000), Counted::default());
        count_all(&mut counted, &store);
        let retention = Retention {
            bytes: Some(500_000),
            ..ALL
        };
        let below = counted.floor(retention, 0).unwrap();
        write(&store, 1_001, vec![Op::CompactEvents { below }]);
        count_all(&mut counted, &store);
        assert_eq!(counted.floor(retention, 0), None);
        let events: u64 = counted.groups.iter().map(|group| group.events).sum();
        assert_eq!(events, store.summary().unwrap().events_kept);
    }

    #[test]
    fn changes_of_unknown_time_are_removed_with_the_next_of_known_time() {
        let mut counted = Counted::default();
        for revision in 1..=3 {
            let note = (revision == 2).then(|| ChangeNote {
                at_ms: 5,
                ..ChangeNote::default()
            });
            counted.add(Revision::new(revision), 1, note);
            counted.groups.back_mut().unwrap().events = GROUP_EVENTS;
        }
        let retention = Retention {
            age: Some(Duration::from_millis(1)),
            ..ALL
        };
        assert_eq!(counted.floor(retention, 10), Some(Revision::new(3)));
    }
}
