//! One worker's counts for the ledger. A request is counted when its response begins, and its bytes as they pass. Unlike
//! the tallies of traffic, these counts are kept until the ledger has taken them.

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

pub(crate) struct UsageTable {
    counted: RefCell<Counted>,
    /// The time under which `counted` is reported, which is that of its first count.
    counted_at_ms: Cell<u64>,
    /// The outcomes that became known after their requests were counted, with one entry for each day of these requests.
    late_outcomes: RefCell<Vec<(u64, Counted)>>,
    intake: Arc<Intake>,
}

impl UsageTable {
    pub fn new(intake: Arc<Intake>) -> Self {
        UsageTable {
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
        subject: Subject,
        identity: Option<&Identity>,
        received_bytes: u64,
        names: impl FnOnce() -> [Option<Vec<u8>>; 2],
    ) -> u64 {
        let counted = &mut *self.counted.borrow_mut();
        // Nearly every request finds its subject, and `get_mut` needs half of the instructions of `entry`.
        let usage = match counted.usage.get_mut(&subject) {
            Some(usage) => usage,
            None => self.insert(counted, subject),
        };
        usage.add(Column::Requests, 1);
        usage.add(Column::BytesReceived, received_bytes);
        if usage.get(Column::Requests) == 1 {
            add_names(counted, subject, identity, names());
        }
        // A credential without a consumer stands for an external user, and is no entity.
        let credential = identity.and_then(|identity| identity.credential.as_ref());
        if let Some(credential) = credential.filter(|credential| !credential.consumer.is_nil()) {
            counted.credentials.insert(credential.id.as_u128());
        }
        self.counted_at_ms.get()
    }

    #[inline]
    pub fn add(&self, subject: Subject, column: Column, count: u64) {
        if count > 0 {
            let counted = &mut *self.counted.borrow_mut();
            match counted.usage.get_mut(&subject) {
                Some(usage) => usage.add(column, count),
                None => self.insert(counted, subject).add(column, count),
            }
        }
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
        self.begin(counted);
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
        self.begin(counted);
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
        if !counted.is_empty() {
            self.intake.offer(counted, self.counted_at_ms.get());
        }
        self.late_outcomes.borrow_mut().retain_mut(|(at_ms, counted)| {
            self.intake.offer(counted, *at_ms);
            !counted.is_empty()
        });
    }

    pub(super) fn finish(&self) {
        self.intake
            .add(&mut self.counted.borrow_mut(), self.counted_at_ms.get());
        for (at_ms, mut counted) in self.late_outcomes.take() {
            self.intake.add(&mut counted, at_ms);
        }
    }

    #[cold]
    fn insert<'a>(&self, counted: &'a mut Counted, subject: Subject) -> &'a mut Usage {
        self.begin(counted);
        counted.usage.entry(subject).or_default()
    }

    fn begin(&self, counted: &Counted) {
        if counted.is_empty() {
            self.counted_at_ms.set(now_ms());
        }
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
