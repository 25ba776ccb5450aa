//! The handler of an instance with `max_concurrent_requests`. A request takes a place before the periods count it, so a
//! request that finds no place uses up no quota. The gateway gives the place back just before the end of the response. A request
//! that ends in another way does so in the `log` phase, or when its state is dropped.

use super::{handler::Limiter, in_flight::InFlight};
use std::sync::Arc;
use troop_plugin_api::{AccessResult, Exchange, Handler, LogRecord, Phases, Scope};

pub(super) struct ConcurrencyLimiter {
    limiter: Limiter,
    limit: u64,
    /// The instance's consumer and group are no part of a count's key, so a caller keeps its count when its plan changes.
    scope: Scope,
    table: Arc<InFlight>,
}

impl ConcurrencyLimiter {
    pub fn new(limiter: Limiter, limit: u64, scope: Scope, table: Arc<InFlight>) -> Self {
        ConcurrencyLimiter {
            limiter,
            limit,
            scope,
            table,
        }
    }
}

impl Handler for ConcurrencyLimiter {
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::LOG
    }

    fn logs_details(&self) -> bool {
        false
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let caller = self.limiter.by.identifier(exchange, self.limiter.clients);
        let Some(place) = self
            .table
            .take((self.scope.route, self.scope.service, &*caller), self.limit)
        else {
            return AccessResult::Done(Ok(self.limiter.refuse_concurrent(exchange)));
        };
        exchange.shared.hold_place(place);
        if self.limiter.has_periods() {
            self.limiter.access(exchange)
        } else {
            AccessResult::CONTINUE
        }
    }

    /// A background task may keep a copy of the request's state, so the place is not left to be dropped.
    fn log(&self, record: &LogRecord<'_>) {
        if let Some(place) = record.shared.place() {
            place.give_back();
        }
    }
}
