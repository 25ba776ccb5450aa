//! How an exchange ends. A status says only how its response began, so this is the one place that counts and logs what
//! goes wrong later. The access log and `troop tail` get the same value.

use crate::{
    observe::traffic::usage::RowNumber,
    proxy::{client::pauses::Pauses, worker::Worker},
};
use std::{cell::Cell, net::SocketAddr};
use troop_api_types::signals::Signal;
use troop_http::{ConnectionState, ConnectionTimer, RequestId};
use troop_ledger::usage::{Column, Subject};
use troop_traffic::{Cause, ErrorKind, Routing};

pub(crate) enum Outcome {
    Complete,
    /// The client closed a stream, or left a download, which is its right.
    ClientLeft,
    Failed(Box<LateError>),
}

pub(crate) struct LateError {
    /// Its status is the one that the client would have got if the response had not begun.
    pub kind: ErrorKind,
    /// What the judge of guarded changes counts it as, unless the judge knows of it otherwise.
    pub signal: Option<Signal>,
}

/// What the end of an exchange needs to know of its beginning.
#[derive(Clone, Copy)]
pub(crate) struct Begun {
    pub id: RequestId,
    pub backend: Option<SocketAddr>,
}

/// The current exchange of a client, from its response head on.
#[derive(Default)]
pub(crate) struct OpenExchange {
    /// This is `None` if a failure is not to be counted, because the request had no route or has been counted as a 5xx.
    pub begun: Cell<Option<Begun>>,
    /// Whether this is a gRPC call with a deadline.
    pub has_deadline: Cell<bool>,
    /// Whose usage the exchange is, if it is counted.
    pub subject: Cell<Option<Subject>>,
    /// The subject's row in the worker's usage.
    pub row: Cell<RowNumber>,
    /// The time under which the usage has counted the exchange as a success so far, or 0 if it has not.
    pub succeeded_at_ms: Cell<u64>,
    /// The bytes that were uploaded after the service had begun to respond, but before `subject` was known.
    pub uncounted_upload: Cell<u64>,
    /// The number of the last request whose body could outlast the response head, and the bytes received of that body.
    pub upload: Cell<(u64, u64)>,
    /// Whether this is a gRPC call whose status blames the client.
    pub is_client_error: Cell<bool>,
    /// Whether this is a tunnel or an event stream for `GET`, which has no end of its own.
    pub is_endless: Cell<bool>,
    pub pauses: Pauses,
    error: Cell<Option<Box<LateError>>>,
}

impl Outcome {
    #[cold]
    pub fn failed(kind: ErrorKind, signal: Option<Signal>) -> Outcome {
        Outcome::Failed(Box::new(LateError { kind, signal }))
    }

    /// Returns why an exchange ends early although its backend has not failed.
    #[cold]
    pub fn of_timer(timer: &ConnectionTimer) -> Outcome {
        let (status, cause) = if timer.is_going_away() {
            (503, Cause::Cut)
        } else if timer.is_aborted() {
            (403, Cause::Revoked)
        } else if timer.is_stalled() || (timer.state() == ConnectionState::Response && timer.is_overdue()) {
            (408, Cause::SlowClient)
        } else {
            return Outcome::ClientLeft;
        };
        Outcome::failed(ErrorKind::new(status, cause), None)
    }

    pub fn gave_up() -> Outcome {
        Outcome::failed(ErrorKind::new(504, Cause::ClientGaveUp), None)
    }

    pub fn as_str(&self) -> &'static str {
        match self {
            Outcome::Complete => "complete",
            Outcome::ClientLeft => "client_left",
            Outcome::Failed(error) => error.kind.cause.as_str(),
        }
    }
}

impl OpenExchange {
    /// Remembers the first error of the exchange until its end.
    #[cold]
    pub fn fail(&self, kind: ErrorKind, signal: Option<Signal>) {
        let first = self.error.take();
        self.error
            .set(first.or_else(|| Some(Box::new(LateError { kind, signal }))));
    }

    #[inline]
    pub fn add_usage(&self, worker: &Worker, column: Column, count: u64) {
        if let Some(usage) = &worker.usage {
            usage.add((&self.subject, &self.row), column, count);
        }
    }

    /// Stops adding the bytes of this exchange to any consumer's or route's usage, until a request is counted again.
    #[inline]
    pub fn forget_subject(&self) {
        self.subject.set(None);
        self.row.take();
    }

    /// Ends the exchange, and counts it if it has failed. Its outcome is `otherwise` unless [`fail`](Self::fail) was called.
    #[inline(always)]
    pub fn end(&self, worker: &Worker, timer: &ConnectionTimer, otherwise: Outcome) -> Outcome {
        let outcome = self.error.take().map_or(otherwise, Outcome::Failed);
        if let Outcome::Failed(error) = &outcome {
            self.count_failure(worker, timer, error);
        }
        if self.is_client_error.take() {
            self.correct_usage(worker, Column::ClientErrors);
        }
        self.is_endless.set(false);
        outcome
    }

    #[cold]
    fn count_failure(&self, worker: &Worker, timer: &ConnectionTimer, error: &LateError) {
        let Some(Begun { id, backend }) = self.begun.take() else {
            return;
        };
        error.count(worker, &timer.request.routing(), backend, Some(id));
        // A WebSocket or an event stream lasts until somebody ends it, so it has worked if troop does that.
        let is_endless = self.is_endless.get();
        let is_ended_here = matches!(
            error.kind.cause,
            Cause::Cut | Cause::IdleTimeout | Cause::BodyTimeout
        );
        if error.kind.is_server_error() && !(is_endless && is_ended_here) {
            self.correct_usage(worker, Column::Failed);
        }
    }

    /// Gives the exchange another outcome, if the usage has it as a success.
    #[cold]
    fn correct_usage(&self, worker: &Worker, outcome: Column) {
        let at_ms = self.succeeded_at_ms.take();
        if let Some((usage, subject)) = worker.usage.as_ref().zip(self.subject.get())
            && at_ms > 0
        {
            usage.correct_outcome(subject, at_ms, outcome);
        }
    }
}

impl LateError {
    /// Counts the error, and logs it if a backend has caused it. A TCP session has no `id`.
    #[cold]
    pub fn count(
        &self,
        worker: &Worker,
        routing: &Routing,
        backend: Option<SocketAddr>,
        id: Option<RequestId>,
    ) {
        worker.traffic.count(routing, &backend, |tally| {
            tally.count_late_error(&self.kind);
            self.signal
                .into_iter()
                .for_each(|signal| tally.signals.count(signal));
        });
        if matches!(self.kind.cause, Cause::ResponseBroken | Cause::BodyTimeout) {
            let (config, request) = (worker.config(), id.as_ref().map(RequestId::as_str));
            let name = config
                .service(routing.service)
                .and_then(|service| service.name.as_deref());
            let (peer, error) = (
                backend.map(tracing::field::display),
                self.kind.message("the target"),
            );
            tracing::error!(
                request,
                service = name,
                peer,
                error,
                "upstream response broke off"
            );
        }
    }
}

/// Returns the error for a `grpc-status` that blames the server. The list is that of OpenTelemetry's conventions for gRPC.
pub(super) fn of_grpc_status(status: &[u8]) -> Option<ErrorKind> {
    let (status, detail) = match status {
        b"2" => (500, "UNKNOWN"),
        b"4" => (504, "DEADLINE_EXCEEDED"),
        b"12" => (501, "UNIMPLEMENTED"),
        b"13" => (500, "INTERNAL"),
        b"14" => (503, "UNAVAILABLE"),
        b"15" => (500, "DATA_LOSS"),
        _ => return None,
    };
    Some(ErrorKind::new(status, Cause::GrpcStatus).because(detail))
}
