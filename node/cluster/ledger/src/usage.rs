//! Usage on its way from the workers to the book. Each worker counts in a [`Counted`] of its own, and empties it into the
//! node's [`Intake`], from which the ledger writes it every second.

use crate::{
    book::Book,
    calendar::{DAY_S, Day},
    key::{Key, Kind},
    row::{Columns, Row},
    storage::locked,
};
use foldhash::{HashMap, HashSet};
use std::{
    collections::BTreeMap,
    fmt, io,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
};
use troop_telemetry::{Exposition, metric};
use uuid::Uuid;

/// The columns of usage. Their numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Column {
    Requests,
    Refused,
    ClientErrors,
    Failed,
    BytesReceived,
    BytesSent,
    PromptTokens,
    CompletionTokens,
    /// The cost of calls to models, multiplied by [`COST_SCALE`].
    Cost,
}

const MODEL_COLUMNS: [Column; 3] = [Column::PromptTokens, Column::CompletionTokens, Column::Cost];

/// A cheap token costs some hundred-millionths of a dollar, so costs are counted in billionths.
pub const COST_SCALE: f64 = 1e9;

/// How long traffic is kept, and in which steps, in seconds.
pub const TRAFFIC_RESOLUTIONS_S: [(u64, u64); 2] = [(DAY_S, 600), (30 * DAY_S, 3_600)];

/// The kinds of rows for the resolutions in [`TRAFFIC_RESOLUTIONS_S`].
pub const TRAFFIC_KINDS: [Kind; 2] = [Kind::FineTraffic, Kind::CoarseTraffic];

/// Whose usage a request is. An id is nil if the request has no such entity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    pub consumer: Uuid,
    pub service: Uuid,
}

/// Each request hashes its subject, and one number is quicker to hash than two arrays of bytes.
impl std::hash::Hash for Subject {
    #[inline]
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        state.write_u128(self.consumer.to_u128_le() ^ self.service.to_u128_le().rotate_left(64));
    }
}

impl Subject {
    pub fn key(self, kind: Kind, day: Day) -> Key {
        kind.key(
            day.start_s(),
            [self.consumer.into_bytes(), self.service.into_bytes()].as_flattened(),
        )
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Usage([u64; Column::Cost as usize + 1]);

impl Usage {
    #[inline]
    pub fn get(&self, column: Column) -> u64 {
        self.0[column as usize]
    }

    #[inline]
    pub fn add(&mut self, column: Column, count: u64) {
        self.0[column as usize] = self.0[column as usize].saturating_add(count);
    }
}

/// What one worker has counted since it last handed its counts over.
#[derive(Default)]
pub struct Counted {
    pub usage: HashMap<Subject, Usage>,
    /// The names of the consumers and services in `usage`.
    pub names: Vec<(Uuid, Vec<u8>)>,
    /// The ids of the credentials that were used.
    pub credentials: HashSet<u128>,
    /// The `troop_traffic::columns` of each service.
    pub traffic: HashMap<Uuid, Columns>,
}

impl Counted {
    pub fn is_empty(&self) -> bool {
        self.usage.is_empty() && self.traffic.is_empty()
    }
}

/// The counts of all workers that are not yet in the book.
pub struct Intake {
    pending: Mutex<Pending>,
    rows_max: usize,
    has_dropped: AtomicBool,
    /// The sums of [`MODEL_COLUMNS`] since this node started.
    model_totals: [AtomicU64; 3],
}

#[derive(Default)]
struct Pending {
    /// Each count has the time, in seconds, at which its interval begins.
    usage: HashMap<(u64, Subject), Usage>,
    traffic: HashMap<(u64, Uuid), Columns>,
    /// Each name and each use of a credential has its time in milliseconds.
    names: HashMap<Uuid, (u64, Vec<u8>)>,
    credentials: HashMap<u128, u64>,
}

/// Counts that have left the intake. They stay in here until a write has succeeded.
#[derive(Default)]
pub struct Unwritten {
    counts: BTreeMap<Key, Columns>,
    notes: BTreeMap<Key, Row>,
}

impl fmt::Debug for Intake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Intake").finish_non_exhaustive()
    }
}

impl Intake {
    /// Beyond `rows_max` subjects, which pile up only while the disk hangs, the usage of further ones is dropped.
    pub fn new(rows_max: usize) -> Self {
        Intake {
            pending: Mutex::default(),
            rows_max,
            has_dropped: AtomicBool::new(false),
            model_totals: Default::default(),
        }
    }

    /// Empties `counted` into the intake, unless that would mean waiting for another thread.
    pub fn offer(&self, counted: &mut Counted, now_ms: u64) {
        if let Ok(mut pending) = self.pending.try_lock() {
            self.take_over(&mut pending, counted, now_ms);
        }
    }

    /// Empties `counted` into the intake. It may wait for another thread, but never for the disk.
    pub fn add(&self, counted: &mut Counted, now_ms: u64) {
        self.take_over(&mut locked(&self.pending), counted, now_ms);
    }

    fn take_over(&self, pending: &mut Pending, counted: &mut Counted, now_ms: u64) {
        let start_s = |length_s: u64| now_ms / 1_000 / length_s * length_s;
        for (subject, usage) in counted.usage.drain() {
            for (total, column) in self
                .model_totals
                .iter()
                .zip(MODEL_COLUMNS)
                .filter(|(_, column)| usage.get(*column) > 0)
            {
                total.fetch_add(usage.get(column), SeqCst);
            }
            if let Some(Usage(sums)) = self.room(&mut pending.usage, (start_s(DAY_S), subject)) {
                sums.iter_mut()
                    .zip(usage.0)
                    .for_each(|(sum, count)| *sum = sum.saturating_add(count));
            }
        }
        for (service, columns) in counted.traffic.drain() {
            if let Some(sum) = self.room(
                &mut pending.traffic,
                (start_s(TRAFFIC_RESOLUTIONS_S[0].1), service),
            ) {
                sum.add_all(&columns);
            }
        }
        for (id, name) in counted.names.drain(..) {
            if let Some(known) = self.room(&mut pending.names, id) {
                *known = (now_ms, name);
            }
        }
        for id in counted.credentials.drain() {
            // With whole minutes, a busy credential changes its row only once a minute.
            if let Some(at_ms) = self.room(&mut pending.credentials, id) {
                *at_ms = start_s(60) * 1_000;
            }
        }
    }

    fn room<'a, K: std::hash::Hash + Eq, V: Default>(
        &self,
        map: &'a mut HashMap<K, V>,
        key: K,
    ) -> Option<&'a mut V> {
        if map.len() >= self.rows_max && !map.contains_key(&key) {
            self.has_dropped.store(true, SeqCst);
            return None;
        }
        Some(map.entry(key).or_default())
    }

    pub(crate) fn is_empty(&self) -> bool {
        let pending = locked(&self.pending);
        pending.usage.is_empty() && pending.traffic.is_empty()
    }

    pub(crate) fn report(&self, out: &mut Exposition) {
        let [prompt, completion, cost] = self.model_totals.each_ref().map(|total| total.load(SeqCst));
        out.metric(metric::MODEL_TOKENS_TOTAL);
        out.sample(&[("kind", "prompt")], prompt);
        out.sample(&[("kind", "completion")], completion);
        out.metric(metric::MODEL_COST_TOTAL);
        out.sample(&[], cost as f64 / COST_SCALE);
    }

    /// Returns whether usage has been dropped since the last call.
    pub(crate) fn take_dropped(&self) -> bool {
        self.has_dropped.swap(false, SeqCst)
    }

    /// Empties the intake. Usage that is dated more than a day before `trusted_s` comes from a clock that has just jumped back,
    /// and gets the day of that time, because it might be deleted as expired otherwise.
    pub fn take(&self, trusted_s: u64) -> Unwritten {
        let pending = std::mem::take(&mut *locked(&self.pending));
        let mut counts = BTreeMap::<Key, Columns>::new();
        for ((day_s, subject), Usage(usage)) in pending.usage {
            let (day, everybody) = (
                Day::of(if day_s + 2 * DAY_S <= trusted_s {
                    trusted_s
                } else {
                    day_s
                }),
                Subject {
                    consumer: Uuid::nil(),
                    ..subject
                },
            );
            for key in [
                subject.key(Kind::Usage, day),
                everybody.key(Kind::ServiceUsage, day),
            ] {
                counts.entry(key).or_default().extend((0..).zip(usage));
            }
        }
        for ((at_s, service), columns) in pending.traffic {
            for (kind, (_, step_s)) in TRAFFIC_KINDS.into_iter().zip(TRAFFIC_RESOLUTIONS_S) {
                let key = kind.key(at_s / step_s * step_s, service.as_bytes());
                counts.entry(key).or_default().add_all(&columns);
            }
        }
        let names = pending.names.into_iter();
        let names =
            names.map(|(id, (at_ms, name))| (Kind::Name.key(0, id.as_bytes()), Row::of_note(at_ms, name)));
        let uses = pending.credentials.into_iter();
        let uses = uses.map(|(id, at_ms)| {
            (
                Kind::LastUse.key(0, &id.to_be_bytes()),
                Row::of_note(at_ms, Vec::new()),
            )
        });
        Unwritten {
            counts,
            notes: names.chain(uses).collect(),
        }
    }
}

/// An unchanged name is written again after this long, so that it does not expire while its usage is kept.
pub(crate) const NAME_RENEWAL_S: u64 = 30 * DAY_S;

impl Unwritten {
    pub(crate) fn is_empty(&self) -> bool {
        self.counts.is_empty() && self.notes.is_empty()
    }

    pub(crate) fn add_note(&mut self, (key, row): (Key, Row)) {
        self.notes.insert(key, row);
    }

    /// Adds everything to this process's shares in one edit, and then forgets it.
    pub fn write(&mut self, book: &Book, today: Day) -> io::Result<()> {
        book.edit(|edit| {
            for (key, columns) in &self.counts {
                edit.update(key, |row| {
                    row.add(today, book.process, columns);
                    true
                })?;
            }
            for (key, noted) in &self.notes {
                edit.update(key, |row| {
                    let is_recent = noted.note.at_ms < row.note.at_ms + NAME_RENEWAL_S * 1_000;
                    let is_known_name =
                        Kind::Name.has(key) && is_recent && row.note.bytes == noted.note.bytes;
                    // A new name must also replace one that was noted while the clock was ahead.
                    let mut noted = noted.clone();
                    if Kind::Name.has(key) {
                        noted.note.at_ms = noted.note.at_ms.max(row.note.at_ms + 1);
                    }
                    !is_known_name && row.merge(noted)
                })?;
            }
            Ok(())
        })?;
        *self = Unwritten::default();
        Ok(())
    }
}
