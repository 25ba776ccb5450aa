//! A worker's counters for one route, one backend and one revision, over at most half a second. Counting a response
//! takes one addition.

use crate::{
    caller::{Caller, CallerCounts},
    cause::{Cause, ErrorKind},
    counts::{Counts, Errors},
    latency::{CLASSES, Latencies},
    measures::{Collected, Measures},
};
use std::{collections::BTreeSet, net::SocketAddr};
use troop_api_types::signals::{MediaClass, Signal, Signals};
use uuid::Uuid;

/// Where a request was routed. An id is nil if there is no such entity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Routing {
    pub route: Uuid,
    pub service: Uuid,
    /// The revision of the configuration that the request used.
    pub revision: u64,
    /// The id of the roll-out whose pending change was part of that configuration, or 0 if there was none.
    pub rollout: u64,
}

/// What the headers of a successful response say of its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Content {
    pub media: MediaClass,
    pub sets_cookie: bool,
}

#[derive(Clone, Debug)]
pub struct Tally {
    pub routing: Routing,
    /// The backend that responded. `None` for requests that were not forwarded, or whose attempts all failed.
    pub backend: Option<SocketAddr>,
    pub signals: Signals,
    /// The counts of each caller. The worker fills them in when it sends the tally to the collector.
    pub callers: Vec<(Caller, CallerCounts)>,
    pub(crate) classes: [u32; CLASSES],
    /// The number of successful responses in each [`MediaClass`], and how many of them set a cookie.
    media: [u32; MediaClass::ALL.len()],
    cookies: u32,
    concurrency: Collected,
    pub(crate) errors: Errors,
    /// The attempts at this backend that failed. They count only for the backend, because their requests got a response
    /// from elsewhere.
    pub(crate) failed_attempts: Errors,
    /// The copies of requests to which this backend has responded as a mirror. They too count only for the backend.
    pub(crate) copies: u32,
    /// The failures of exchanges that no status shows.
    pub(crate) late: Errors,
    pub(crate) measures: Option<Box<Measures>>,
}

impl Tally {
    pub fn new(routing: Routing, backend: Option<SocketAddr>) -> Self {
        Tally {
            routing,
            backend,
            signals: Signals::default(),
            callers: Vec::new(),
            classes: [0; CLASSES],
            media: [0; MediaClass::ALL.len()],
            cookies: 0,
            concurrency: Collected::default(),
            errors: Errors::default(),
            failed_attempts: Errors::default(),
            copies: 0,
            late: Errors::default(),
            measures: None,
        }
    }

    /// Counts a response in the latency bucket `class`, which comes from [`crate::latency::class`].
    #[inline]
    pub fn count_response(&mut self, class: usize) {
        self.classes[class] += 1;
    }

    /// Counts the content of a successful response, in addition to [`count_response`](Self::count_response).
    #[inline]
    pub fn count_content(&mut self, content: Content) {
        self.media[content.media as usize] += 1;
        self.cookies += u32::from(content.sets_cookie);
    }

    /// Counts a request for [`Measures::concurrency`].
    #[inline]
    pub fn count_concurrency(&mut self, open_requests: u32) {
        if open_requests > 1 {
            self.concurrency.count(open_requests);
        }
    }

    /// Counts that an exchange went on after attempts had failed in these ways.
    pub fn count_earlier_attempts<'k>(&mut self, failures: impl Iterator<Item = &'k ErrorKind>) {
        let signal = |kind: &ErrorKind| match kind.cause {
            Cause::ConnectionRefused | Cause::Unreachable | Cause::ConnectTimeout | Cause::TlsFailed => {
                Signal::AttemptUnsent
            }
            Cause::ResponseTimeout => Signal::AttemptTimedOut,
            _ => Signal::AttemptFailed,
        };
        for signal in BTreeSet::from_iter(failures.map(signal)) {
            self.signals.count(signal);
        }
    }

    pub fn count_error(&mut self, class: usize, kind: &ErrorKind) {
        self.count_response(class);
        self.errors.add(kind, 1);
    }

    pub fn count_failed_attempt(&mut self, kind: &ErrorKind) {
        self.failed_attempts.add(kind, 1);
    }

    pub fn count_copy(&mut self) {
        self.copies += 1;
    }

    /// Counts that an exchange, which has been counted as a response or a session, has then ended badly.
    pub fn count_late_error(&mut self, kind: &ErrorKind) {
        self.late.add(kind, 1);
    }

    pub fn measures(&mut self) -> &mut Measures {
        self.measures.get_or_insert_default()
    }

    pub(crate) fn requests(&self) -> u32 {
        self.classes.iter().sum()
    }

    pub(crate) fn sessions(&self) -> u64 {
        self.signals.get(Signal::Session)
    }

    /// Returns the counts for the row of the route, which has more of them than the rows of services and targets.
    pub(crate) fn of_route(&self) -> Counts {
        let mut counts = self.responses();
        counts.measures.clone_from(&self.measures);
        if let Some(concurrency) = self.concurrency.distribution() {
            counts.measures.get_or_insert_default().concurrency = concurrency;
        }
        for (class, count) in (0..).zip(self.media) {
            counts.signals.add(Signal::Media(class), count.into());
        }
        let contents = u64::from(self.media.iter().sum::<u32>());
        counts
            .signals
            .add(Signal::WithoutCookie, contents - u64::from(self.cookies));
        counts
            .signals
            .add(Signal::FromBackend, self.backend.map_or(0, |_| contents));
        let whole = contents.saturating_sub(self.signals.get(Signal::Partial));
        counts.signals.add(Signal::Whole, whole);
        counts
    }

    pub(crate) fn responses(&self) -> Counts {
        let latencies = Latencies::of(&self.classes);
        Counts {
            requests: latencies.responses(),
            latencies,
            errors: self.errors.clone(),
            late: self.late.clone(),
            signals: self.signals.clone(),
            measures: None,
        }
    }
}
