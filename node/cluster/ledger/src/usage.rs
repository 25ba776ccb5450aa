//! Usage on its way from the workers to the book. Each worker counts in a [`Counted`] of its own, and empties it into the
//! node's [`Intake`], from which the ledger writes it every second.

use crate::{
    book::{Book, Edit},
    calendar::{DAY_S, Day},
    key::{self, Key, Kind},
    row::{Columns, Row},
    storage::locked,
};
use foldhash::{HashMap, HashSet};
use std::{
    collections::{BTreeMap, BTreeSet},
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
    ModelCalls,
}

const MODEL_COLUMNS: [Column; 3] = [Column::PromptTokens, Column::CompletionTokens, Column::Cost];

/// A cheap token costs some hundred-millionths of a dollar, so costs are counted in billionths.
pub const COST_SCALE: f64 = 1e9;

/// The most models that get rows of their own for one consumer, route and day. Clients may choose the names of models, and
/// some servers accept any name.
pub const MODELS_MAX: usize = 64;

/// The name under which the models beyond [`MODELS_MAX`] are counted together.
pub const OTHER_MODELS: &str = "(other models)";

/// How long traffic is kept, and in which steps, in seconds.
pub const TRAFFIC_RESOLUTIONS_S: [(u64, u64); 2] = [(DAY_S, 600), (30 * DAY_S, 3_600)];

/// The kinds of rows for the resolutions in [`TRAFFIC_RESOLUTIONS_S`].
pub const TRAFFIC_KINDS: [Kind; 2] = [Kind::FineTraffic, Kind::CoarseTraffic];

/// Whose usage a request is. An id is nil if the request has no such entity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    pub consumer: Uuid,
    pub service: Uuid,
    pub route: Uuid,
}

/// Each request hashes its subject, and one number is quicker to hash than arrays of bytes. The route implies the service.
impl std::hash::Hash for Subject {
    #[inline]
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        state.write_u128(self.consumer.to_u128_le() ^ self.route.to_u128_le().rotate_left(64));
    }
}

impl Subject {
    /// Returns the key of the subject's row, which the id of a model may extend. Release 0.5.0 writes and reads only the
    /// first two ids, and adds up the rows that agree in them.
    pub fn key(self, kind: Kind, day: Day) -> Key {
        let ids = [self.consumer, self.service, self.route].map(Uuid::into_bytes);
        kind.key(day.start_s(), ids.as_flattened())
    }

    /// Returns the keys of the two rows in which the subject counts: its own, and that of all consumers together.
    fn keys(self, day: Day) -> [Key; 2] {
        let everybody = Subject {
            consumer: Uuid::nil(),
            ..self
        };
        [self.key(Kind::Usage, day), everybody.key(Kind::ServiceUsage, day)]
    }
}

/// Which text of an entity a row of [`Kind::Name`] holds. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Label {
    Name,
    CustomId,
}

impl Label {
    pub fn key(self, id: Uuid) -> Key {
        Kind::Name.key(self as u64, id.as_bytes())
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Usage([u64; Column::ModelCalls as usize + 1]);

impl Usage {
    #[inline]
    pub fn get(&self, column: Column) -> u64 {
        self.0[column as usize]
    }

    #[inline]
    pub fn add(&mut self, column: Column, count: u64) {
        self.0[column as usize] = self.0[column as usize].saturating_add(count);
    }

    fn add_all(&mut self, other: Usage) {
        for (sum, count) in self.0.iter_mut().zip(other.0) {
            *sum = sum.saturating_add(count);
        }
    }
}

/// What one worker has counted since it last handed its counts over.
#[derive(Default)]
pub struct Counted {
    pub usage: HashMap<Subject, Usage>,
    /// The calls to models, by the name of the model.
    pub models: HashMap<(Subject, String), Usage>,
    /// The names of the entities in `usage`.
    pub names: Vec<(Label, Uuid, Vec<u8>)>,
    /// The ids of the credentials that were used.
    pub credentials: HashSet<u128>,
    /// The `troop_traffic::columns` of each service.
    pub traffic: HashMap<Uuid, Columns>,
}

impl Counted {
    pub fn is_empty(&self) -> bool {
        self.usage.is_empty() && self.models.is_empty() && self.traffic.is_empty()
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
    models: HashMap<(u64, Subject, String), Usage>,
    traffic: HashMap<(u64, Uuid), Columns>,
    /// Each name and each use of a credential has its time in milliseconds.
    names: HashMap<(Label, Uuid), (u64, Vec<u8>)>,
    credentials: HashMap<u128, u64>,
    latest_s: u64,
}

/// Counts that have left the intake. They stay in here until a write has succeeded.
#[derive(Default)]
pub struct Unwritten {
    counts: BTreeMap<Key, Columns>,
    /// The calls to models, by the key of their subject and the name of the model.
    models: BTreeMap<Key, BTreeMap<String, Columns>>,
    notes: BTreeMap<Key, Row>,
    /// The latest time that the clock showed when a worker handed over usage, or 0 if none did.
    pub(crate) latest_s: u64,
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
        if !counted.usage.is_empty() {
            pending.latest_s = pending.latest_s.max(now_ms / 1_000);
        }
        for (subject, usage) in counted.usage.drain() {
            if let Some(sum) = self.room(&mut pending.usage, (start_s(DAY_S), subject)) {
                sum.add_all(usage);
            }
        }
        for ((subject, model), usage) in counted.models.drain() {
            for (total, column) in self.model_totals.iter().zip(MODEL_COLUMNS) {
                total.fetch_add(usage.get(column), SeqCst);
            }
            if let Some(sum) = self.room(&mut pending.models, (start_s(DAY_S), subject, model)) {
                sum.add_all(usage);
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
        for (label, id, name) in counted.names.drain(..) {
            if let Some(known) = self.room(&mut pending.names, (label, id)) {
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
        pending.usage.is_empty() && pending.models.is_empty() && pending.traffic.is_empty()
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
        let mut unwritten = Unwritten {
            latest_s: pending.latest_s,
            ..Unwritten::default()
        };
        let day = |day_s: u64| match day_s + 2 * DAY_S <= trusted_s {
            true => Day::of(trusted_s),
            false => Day::of(day_s),
        };
        for ((day_s, subject), Usage(usage)) in pending.usage {
            for key in subject.keys(day(day_s)) {
                unwritten.counts.entry(key).or_default().extend((0..).zip(usage));
            }
        }
        for ((day_s, subject, model), Usage(usage)) in pending.models {
            for key in subject.keys(day(day_s)) {
                let calls = unwritten.models.entry(key).or_default();
                calls.entry(model.clone()).or_default().extend((0..).zip(usage));
            }
        }
        for ((at_s, service), columns) in pending.traffic {
            for (kind, (_, step_s)) in TRAFFIC_KINDS.into_iter().zip(TRAFFIC_RESOLUTIONS_S) {
                let key = kind.key(at_s / step_s * step_s, service.as_bytes());
                unwritten.counts.entry(key).or_default().add_all(&columns);
            }
        }
        for ((label, id), (at_ms, name)) in pending.names {
            unwritten.add_note((label.key(id), Row::of_note(at_ms, name)));
        }
        for (id, at_ms) in pending.credentials {
            let key = Kind::LastUse.key(0, &id.to_be_bytes());
            unwritten.add_note((key, Row::of_note(at_ms, Vec::new())));
        }
        unwritten
    }
}

/// An unchanged name is written again after this long, so that it does not expire while its usage is kept.
pub(crate) const NAME_RENEWAL_S: u64 = 30 * DAY_S;

impl Unwritten {
    pub(crate) fn is_empty(&self) -> bool {
        self.counts.is_empty() && self.models.is_empty() && self.notes.is_empty()
    }

    pub(crate) fn add_note(&mut self, (key, row): (Key, Row)) {
        self.notes.insert(key, row);
    }

    /// Adds everything to this process's shares in one edit, and then forgets it.
    pub fn write(&mut self, book: &Book, today: Day) -> io::Result<()> {
        book.edit(|edit| {
            let add = |edit: &mut Edit<'_>, key: &[u8], columns: &Columns| {
                edit.update(key, |row| {
                    row.add(today, book.process, columns);
                    true
                })
            };
            for (key, columns) in &self.counts {
                add(edit, key, columns)?;
            }
            for (key, calls) in &self.models {
                let key_of = |id: Uuid| [key, &id.into_bytes()[..]].concat();
                let stored = book
                    .storage
                    .scan(key::after(key)..key::after(&key_of(Uuid::max())));
                let stored = stored.map(|pair| pair.map(|(key, _)| key));
                let mut known = stored.collect::<io::Result<BTreeSet<Key>>>()?;
                for (model, columns) in calls {
                    if model.is_empty() {
                        add(edit, key, columns)?;
                        continue;
                    }
                    let has_room = known.len() < MODELS_MAX || known.contains(&key_of(model_id(model)));
                    let model = if has_room { model } else { OTHER_MODELS };
                    let id = model_id(model);
                    add(edit, &key_of(id), columns)?;
                    known.insert(key_of(id));
                    let name = Row::of_note(today.start_s() * 1_000, model.into());
                    write_note(edit, &Label::Name.key(id), name)?;
                }
            }
            self.notes
                .iter()
                .try_for_each(|(key, noted)| write_note(edit, key, noted.clone()))
        })?;
        *self = Unwritten::default();
        Ok(())
    }
}

/// Keys are never encrypted, so they hold a hash of a model's name.
fn model_id(name: &str) -> Uuid {
    Uuid::new_v5(&Uuid::nil(), name.as_bytes())
}

fn write_note(edit: &mut Edit<'_>, key: &[u8], mut noted: Row) -> io::Result<()> {
    edit.update(key, |row| {
        if Kind::Name.has(key) {
            let is_recent = noted.note.at_ms < row.note.at_ms + NAME_RENEWAL_S * 1_000;
            if is_recent && row.note.bytes == noted.note.bytes {
                return false;
            }
            // A new name must also replace one that was noted while the clock was ahead.
            noted.note.at_ms = noted.note.at_ms.max(row.note.at_ms + 1);
        }
        row.merge(noted)
    })
}
