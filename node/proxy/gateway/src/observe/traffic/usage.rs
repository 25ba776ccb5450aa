//! One worker's counts for the ledger. A request is counted when its response begins, and its bytes when it ends. Unlike
//! the tallies of traffic, these counts are kept until the ledger has taken them.

use std::{cell::RefCell, sync::Arc};
use troop_ledger::usage::{COST_SCALE, Column, Counted, Intake, Subject, Usage};
use troop_plugin_api::{Identity, Shared, keys};
use troop_stdx::clock::now_ms;
use troop_traffic::{Tally, columns};

pub(crate) struct UsageTable {
    counted: RefCell<Counted>,
    intake: Arc<Intake>,
}

impl UsageTable {
    pub fn new(intake: Arc<Intake>) -> Self {
        UsageTable {
            counted: RefCell::default(),
            intake,
        }
    }

    /// Counts a request with the size of its body. `service_name` is called for the first request of a subject.
    #[inline]
    pub fn count_request(
        &self,
        subject: Subject,
        identity: Option<&Identity>,
        received_bytes: u64,
        service_name: impl FnOnce() -> Option<Arc<str>>,
    ) {
        let counted = &mut *self.counted.borrow_mut();
        // Nearly every request finds its subject, and `get_mut` needs half of the instructions of `entry`.
        let usage = match counted.usage.get_mut(&subject) {
            Some(usage) => usage,
            None => insert(counted, subject),
        };
        usage.add(Column::Requests, 1);
        usage.add(Column::BytesReceived, received_bytes);
        if usage.get(Column::Requests) == 1 {
            add_names(counted, subject, identity, service_name());
        }
        // A credential without a consumer stands for an external user, and is no entity.
        let credential = identity.and_then(|identity| identity.credential.as_ref());
        if let Some(credential) = credential.filter(|credential| !credential.consumer.is_nil()) {
            counted.credentials.insert(credential.id.as_u128());
        }
    }

    #[inline]
    pub fn add(&self, subject: Subject, column: Column, count: u64) {
        if count > 0 {
            let counted = &mut *self.counted.borrow_mut();
            match counted.usage.get_mut(&subject) {
                Some(usage) => usage.add(column, count),
                None => insert(counted, subject).add(column, count),
            }
        }
    }

    /// Counts the calls to models that the request's plugins have recorded since this was last called.
    #[inline]
    pub fn count_model_calls(&self, subject: Subject, shared: &Shared) {
        if let Some(usage) = shared.value(keys::MODEL_USAGE) {
            self.add_model_usage(subject, usage.take());
        }
    }

    #[cold]
    fn add_model_usage(&self, subject: Subject, (prompt_tokens, completion_tokens, cost): (u64, u64, f64)) {
        self.add(subject, Column::PromptTokens, prompt_tokens);
        self.add(subject, Column::CompletionTokens, completion_tokens);
        self.add(subject, Column::Cost, (cost * COST_SCALE).round() as u64);
    }

    pub(super) fn count_traffic(&self, tallies: &[Tally]) {
        let traffic = &mut self.counted.borrow_mut().traffic;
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
            self.intake.offer(counted, now_ms());
        }
    }

    pub(super) fn finish(&self) {
        self.intake.add(&mut self.counted.borrow_mut(), now_ms());
    }
}

#[cold]
fn insert(counted: &mut Counted, subject: Subject) -> &mut Usage {
    counted.usage.entry(subject).or_default()
}

#[cold]
fn add_names(
    counted: &mut Counted,
    subject: Subject,
    identity: Option<&Identity>,
    service: Option<Arc<str>>,
) {
    let consumer = identity.map(|identity| &identity.consumer);
    let consumer = consumer.filter(|consumer| consumer.id == subject.consumer && !consumer.id.is_nil());
    let name = consumer.and_then(|consumer| consumer.username.as_ref().or(consumer.custom_id.as_ref()));
    counted
        .names
        .extend(name.map(|name| (subject.consumer, name.as_bytes().to_vec())));
    counted
        .names
        .extend(service.map(|name| (subject.service, name.as_bytes().to_vec())));
}
