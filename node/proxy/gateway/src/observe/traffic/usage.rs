//! One worker's counts for the ledger. A request is counted when its response begins, and its bytes as they pass. Unlike
//! the tallies of traffic, these counts are kept until the ledger has taken them.

use foldhash::HashMap;
use std::{
    cell::{Cell, RefCell},
    sync::Arc,
};
use troop_ledger::{
    calendar::Day,
    usage::{COST_SCALE, Column, Counted, Intake, Label, Subject, Usage},
};
use troop_plugin_api::{Identity, ModelUsage, Shared, keys};
use troop_stdx::clock::now_ms;
use troop_traffic::{Tally, columns};

/// The columns that [`Rows`] can have. Those of models are kept by the name of the model.
const REQUEST_COLUMNS: [Column; 6] = [
    Column::Requests,
    Column::Refused,
    Column::ClientErrors,
    Column::Failed,
    Column::BytesReceived,
    Column::BytesSent,
];

pub(crate) struct UsageTable {
    rows: RefCell<Rows>,
    counted: RefCell<Counted>,
    /// The time under which `rows` and `counted` are reported, which is that of their first count.
    counted_at_ms: Cell<u64>,
    /// The outcomes that became known after their requests were counted, with one entry for each day of these requests.
    late_outcomes: RefCell<Vec<(u64, Counted)>>,
    intake: Arc<Intake>,
}

/// The number of a subject's row. An exchange remembers it, so that counting its bytes needs no further lookup. Numbers are
/// never used again, so one that is out of date finds no row.
#[derive(Clone, Copy)]
pub(crate) struct RowNumber(u64);

/// The usage of each subject since the last hand-over.
#[derive(Default)]
struct Rows {
    usage: Vec<Usage>,
    positions: HashMap<Subject, usize>,
    /// The number of the first row in `usage`.
    first: u64,
}

impl Default for RowNumber {
    fn default() -> Self {
        RowNumber(u64::MAX)
    }
}

impl UsageTable {
    pub fn new(intake: Arc<Intake>) -> Self {
        UsageTable {
            rows: RefCell::default(),
            counted: RefCell::default(),
            counted_at_ms: Cell::new(0),
            late_outcomes: RefCell::default(),
            intake,
        }
    }

    /// Counts a request with the size of its body. `names` is called for the first request of a subject, and returns
    /// the names of its service and its route. The result is the time under which the request is reported.
    #[inline]
    pub fn count_request(
        &self,
        (subject, row): (Subject, &Cell<RowNumber>),
        identity: Option<&Identity>,
        received_bytes: u64,
        names: impl FnOnce() -> [Option<Vec<u8>>; 2],
    ) -> u64 {
        let rows = &mut *self.rows.borrow_mut();
        let usage = self.find(rows, subject, row);
        usage.add(Column::Requests, 1);
        usage.add(Column::BytesReceived, received_bytes);
        if usage.get(Column::Requests) == 1 {
            add_names(&mut self.counted.borrow_mut(), subject, identity, names());
        }
        // A credential without a consumer stands for an external user, and is no entity.
        let credential = identity.and_then(|identity| identity.credential.as_ref());
        if let Some(credential) = credential.filter(|credential| !credential.consumer.is_nil()) {
            self.counted
                .borrow_mut()
                .credentials
                .insert(credential.id.as_u128());
        }
        self.counted_at_ms.get()
    }

    /// Adds `count` to the usage of the consumer and route in `subject`, or does nothing if that is `None`. `row` caches the
    /// position of that usage, and is set by [`UsageTable::count_request`].
    #[inline]
    pub fn add(
        &self,
        (subject, row): (&Cell<Option<Subject>>, &Cell<RowNumber>),
        column: Column,
        count: u64,
    ) {
        let rows = &mut *self.rows.borrow_mut();
        let position = row.get().0.wrapping_sub(rows.first);
        match usize::try_from(position)
            .ok()
            .and_then(|at| rows.usage.get_mut(at))
        {
            Some(usage) => usage.add(column, count),
            None => self.add_to_new_row(rows, (subject.get(), row), column, count),
        }
    }

    #[cold]
    fn add_to_new_row(
        &self,
        rows: &mut Rows,
        (subject, row): (Option<Subject>, &Cell<RowNumber>),
        column: Column,
        count: u64,
    ) {
        if let Some(subject) = subject.filter(|_| count > 0) {
            self.find(rows, subject, row).add(column, count);
        }
    }

    /// Returns the usage of a subject, and stores the number of its row in `row`.
    #[inline(always)]
    fn find<'r>(&self, rows: &'r mut Rows, subject: Subject, row: &Cell<RowNumber>) -> &'r mut Usage {
        // Nearly every request finds its subject, and `get` needs half of the instructions of `entry`.
        let position = match rows.positions.get(&subject) {
            Some(position) => *position,
            None => self.insert(rows, subject),
        };
        row.set(RowNumber(rows.first + position as u64));
        &mut rows.usage[position]
    }

    /// Counts the outcome of a request that was first taken for a success. The outcome belongs to the day of its request, so
    /// that the figures of each day add up.
    #[cold]
    pub fn correct_outcome(&self, subject: Subject, requested_at_ms: u64, outcome: Column) {
        let day = Day::of(requested_at_ms / 1_000);
        let mut late = self.late_outcomes.borrow_mut();
        if !late.iter().any(|(at_ms, _)| Day::of(at_ms / 1_000) == day) {
            late.push((requested_at_ms, Counted::default()));
        }
        for (_, counted) in late.iter_mut().filter(|(at_ms, _)| Day::of(at_ms / 1_000) == day) {
            counted.usage.entry(subject).or_default().add(outcome, 1);
        }
    }

    /// Counts the calls to models that the request's plugins have recorded since this was last called.
    #[inline]
    pub fn count_model_calls(&self, subject: Subject, shared: &Shared) {
        if let Some(usage) = shared.value(keys::MODEL_USAGE) {
            self.add_model_usage(subject, usage);
        }
    }

    #[cold]
    fn add_model_usage(&self, subject: Subject, usage: &ModelUsage) {
        let counted = &mut *self.counted.borrow_mut();
        self.begin(&self.rows.borrow(), counted);
        for charge in usage.charges().take() {
            let usage = counted.models.entry((subject, charge.model)).or_default();
            usage.add(Column::ModelCalls, 1);
            usage.add(Column::PromptTokens, charge.prompt_tokens);
            usage.add(Column::CompletionTokens, charge.completion_tokens);
            usage.add(Column::Cost, (charge.cost * COST_SCALE).round() as u64);
        }
    }

    pub(super) fn count_traffic(&self, tallies: &[Tally]) {
        let counted = &mut *self.counted.borrow_mut();
        self.begin(&self.rows.borrow(), counted);
        let traffic = &mut counted.traffic;
        for tally in tallies.iter().filter(|tally| !tally.routing.route.is_nil()) {
            let mut counts = columns::of(tally).peekable();
            if counts.peek().is_some() {
                traffic.entry(tally.routing.service).or_default().extend(counts);
            }
        }
    }

    /// Hands the counts to the ledger, unless another worker is doing that at this moment.
    pub(super) fn offer(&self) {
        let counted = &mut *self.counted.borrow_mut();
        self.rows.borrow_mut().move_to(counted);
        if !counted.is_empty() {
            self.intake.offer(counted, self.counted_at_ms.get());
        }
        self.late_outcomes.borrow_mut().retain_mut(|(at_ms, counted)| {
            self.intake.offer(counted, *at_ms);
            !counted.is_empty()
        });
    }

    pub(super) fn finish(&self) {
        let counted = &mut *self.counted.borrow_mut();
        self.rows.borrow_mut().move_to(counted);
        self.intake.add(counted, self.counted_at_ms.get());
        for (at_ms, mut counted) in self.late_outcomes.take() {
            self.intake.add(&mut counted, at_ms);
        }
    }

    #[cold]
    fn insert(&self, rows: &mut Rows, subject: Subject) -> usize {
        self.begin(rows, &self.counted.borrow());
        let position = rows.usage.len();
        rows.positions.insert(subject, position);
        rows.usage.push(Usage::default());
        position
    }

    fn begin(&self, rows: &Rows, counted: &Counted) {
        if rows.usage.is_empty() && counted.is_empty() {
            self.counted_at_ms.set(now_ms());
        }
    }
}

impl Rows {
    fn move_to(&mut self, counted: &mut Counted) {
        for (subject, position) in self.positions.drain() {
            let sum = counted.usage.entry(subject).or_default();
            for column in REQUEST_COLUMNS {
                sum.add(column, self.usage[position].get(column));
            }
        }
        self.first += self.usage.len() as u64;
        self.usage.clear();
    }
}

#[cold]
fn add_names(
    counted: &mut Counted,
    subject: Subject,
    identity: Option<&Identity>,
    [service, route]: [Option<Vec<u8>>; 2],
) {
    let consumer = identity.map(|identity| &identity.consumer);
    let consumer = consumer.filter(|consumer| consumer.id == subject.consumer && !consumer.id.is_nil());
    let custom_id = consumer.and_then(|consumer| consumer.custom_id.as_ref());
    let name = consumer
        .and_then(|consumer| consumer.username.as_ref())
        .or(custom_id);
    let [name, custom_id] = [name, custom_id].map(|text| text.map(|text| text.as_bytes().to_vec()));
    let names = [
        (Label::Name, subject.consumer, name),
        (Label::CustomId, subject.consumer, custom_id),
        (Label::Name, subject.service, service),
        (Label::Name, subject.route, route),
    ];
    let known = names
        .into_iter()
        .filter_map(|(label, id, text)| Some((label, id, text?)));
    counted.names.extend(known);
}
