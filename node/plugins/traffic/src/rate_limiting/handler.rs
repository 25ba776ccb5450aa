//! Counts a request, or refuses it if it exceeds a limit.
//! Kong reads the counters, admits the request and counts it afterwards, so a burst can exceed the limit. In troop,
//! counting and checking are one step: the request is counted in all periods, and if any period is over its limit, all
//! are decremented again. As in Kong, refused requests are not counted.

use http::{HeaderName, HeaderValue};
use serde::Deserialize;
use troop_plugin_api::{
    AccessResult, Action, Edits, Exchange, Handler, Misconfigured, Phases, Plugin, PluginError, Reason,
    Reply, Setup,
};
use troop_plugins_shared::{
    limits::{
        Allowance, Clients, LimitBy, Owner, Quota,
        admission::{Admission, CounterSets},
        period::Period,
        redis_counts::RedisCounts,
        set_number,
    },
    stop::refuse,
};
use troop_stdx::clock::{now_ms, now_s};
use uuid::Uuid;

pub(super) const PLUGIN: &str = "rate-limiting";

/// The `limit_by` value with which all members of the plugin instance's consumer group share one limit.
pub(super) const BY_GROUP: &str = "consumer-group";

const LIMIT: HeaderName = HeaderName::from_static("ratelimit-limit");
const REMAINING: HeaderName = HeaderName::from_static("ratelimit-remaining");
const RESET: HeaderName = HeaderName::from_static("ratelimit-reset");

pub(super) struct Limiter {
    admission: Admission,
    quota: Quota,
    pub by: LimitBy,
    pub clients: Clients,
    hides: bool,
    status: u16,
    message: String,
}

#[derive(Deserialize)]
struct Options {
    limit_by: String,
    header_name: Option<String>,
    path: Option<String>,
    hide_client_headers: bool,
    error_code: f64,
    error_message: String,
}

impl Limiter {
    pub fn configure(
        setup: &Setup<'_>,
        plugin: &dyn Plugin,
        group: Option<Uuid>,
        counter_sets: &CounterSets,
    ) -> Result<Self, Misconfigured> {
        let options: Options = setup.read(plugin)?;
        let (by, status) = (options.limit_by.as_str(), options.error_code);
        let admission = Admission::configure(setup, counter_sets, "ratelimit")?;
        let by = match group.filter(|_| by == BY_GROUP) {
            Some(group) => LimitBy::Group(group.to_string()),
            None => LimitBy::new(Some(by), options.header_name.as_deref(), options.path.as_deref())?,
        };
        let owner = Owner {
            plugin: PLUGIN,
            instance: setup.id,
            scope: setup.scope,
            group,
            is_by_customer: by.is_by_customer(),
            limit: "",
        };
        Ok(Limiter {
            quota: Quota::new(&setup.read(plugin)?, &admission.counters, &owner),
            admission,
            by,
            clients: Clients::of(setup)?,
            hides: options.hide_client_headers,
            // Kong accepts any number as `error_code`. A value that is not an error status falls back to 429.
            status: if (400.0..600.0).contains(&status) {
                status as u16
            } else {
                429
            },
            message: options.error_message,
        })
    }

    pub fn has_periods(&self) -> bool {
        !self.quota.allowances().is_empty()
    }

    /// Refuses a request because its caller has too many in flight. Nobody knows when one of them will end, so the client is
    /// told to try again after the shortest time that the header can express.
    #[cold]
    pub fn refuse_concurrent(&self, exchange: &mut Exchange<'_>) -> Action {
        let mut reply = Reply::error(self.status, self.message.clone());
        if !self.hides {
            let mut headers = Edits::new();
            headers.set_number(http::header::RETRY_AFTER, 1);
            reply.headers = headers.into_headers();
        }
        refuse(exchange, reply, Reason::TooManyInFlight)
    }

    #[inline(always)]
    fn count(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        self.admission.check()?;
        let now_s = now_s();
        let mut left = [0.0; Period::ALL.len()];
        let identifier = self.by.identifier(exchange, self.clients);
        let is_admitted = self.add(&identifier, now_s, &mut left);
        if let Some(redis) = &self.admission.redis
            && is_admitted
        {
            redis.send_request(&identifier, self.quota.counts(&identifier, now_s));
        }
        Ok(self.decide(exchange, is_admitted, &left, now_s))
    }

    /// Whether the request has to wait for a round trip to Redis. It is not inlined, so that it adds no cost to the
    /// other policies.
    #[inline(never)]
    fn must_wait(&self, redis: &RedisCounts, exchange: &Exchange<'_>) -> bool {
        if !redis.is_synced() {
            return true;
        }
        let (identifier, now_ms) = (self.by.identifier(exchange, self.clients), now_ms());
        !redis.is_current(self.quota.counts(&identifier, now_ms / 1_000), now_ms)
    }

    /// Whether the counts that the ledger keeps are in memory.
    #[inline(never)]
    fn is_ready(&self, exchange: &Exchange<'_>) -> bool {
        let identifier = self.by.identifier(exchange, self.clients);
        self.quota
            .lasting_keys(&identifier, now_s())
            .all(|(key, _)| self.admission.counters.is_ready(key))
    }

    async fn count_when_ready(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let identifier = self.by.identifier(exchange, self.clients).to_vec();
        let keys = self.quota.lasting_keys(&identifier, now_s());
        self.admission
            .counters
            .prepare(keys.collect(), &identifier, self.by.callers(exchange))
            .await;
        self.count(exchange)
    }

    /// Like [`Self::count`], but with a round trip to Redis.
    async fn count_in(
        &self,
        redis: &RedisCounts,
        exchange: &mut Exchange<'_>,
    ) -> Result<Action, PluginError> {
        let now_s = now_s();
        let identifier = self.by.identifier(exchange, self.clients).to_vec();
        let counts: Vec<_> = self.quota.counts(&identifier, now_s).collect();
        if redis.is_synced() {
            if let Err(error) = redis.read_totals(&identifier, &counts).await {
                self.admission.tolerate(error)?;
            }
            return self.count(exchange);
        }
        match redis.count(&identifier, &counts, now_s).await {
            Ok((left, full)) => Ok(self.decide(exchange, full.is_none(), &left, now_s)),
            Err(error) => self.admission.tolerate(error).map(|()| Action::Continue),
        }
    }

    /// Sets the rate limit headers, and admits or refuses the request. `left` is the remaining quota of each period.
    fn decide(&self, exchange: &mut Exchange<'_>, is_admitted: bool, left: &[f64], now_s: u64) -> Action {
        let mut headers = if self.hides {
            Edits::new()
        } else {
            self.headers(left, now_s)
        };
        if is_admitted {
            exchange.response_headers.append(headers);
            return Action::Continue;
        }
        let reset = headers
            .iter()
            .find(|line| line.name() == RESET.as_str().as_bytes());
        let reset = reset.and_then(|line| HeaderValue::from_bytes(line.value()).ok());
        if let Some(reset) = reset {
            headers.set(http::header::RETRY_AFTER, reset);
        }
        let mut reply = Reply::error(self.status, self.message.clone());
        reply.headers = headers.into_headers();
        refuse(exchange, reply, Reason::RateLimited)
    }

    /// Counts the request, and writes each period's remaining quota into `left`. Returns `false`, and leaves the
    /// counters unchanged, if any period is over its limit.
    #[inline(always)]
    fn add(&self, identifier: &[u8], now_s: u64, left: &mut [f64]) -> bool {
        let counters = &self.admission.counters;
        let counts = || self.quota.counts(identifier, now_s);
        for (at, count) in counts().enumerate() {
            left[at] = count.left(counters.add(count.key, 1));
            if left[at] < 0.0 {
                for counted in counts().take(at + 1) {
                    counters.take_back(counted.key, 1);
                }
                for (left, count) in left.iter_mut().zip(counts()) {
                    *left = count.left(counters.read(count.key));
                }
                left[at] = 0.0;
                return false;
            }
        }
        true
    }

    /// Builds the rate limit headers. Kong: the `RateLimit-*` headers describe the period with the least remaining
    /// quota, or the longest such period if there is a tie.
    fn headers(&self, left: &[f64], now_s: u64) -> Edits {
        let mut headers = Edits::new();
        let mut tightest: Option<(&Allowance, f64)> = None;
        for (allowance, left) in self.quota.allowances().iter().zip(left) {
            let period = allowance.period as usize;
            headers.set(&LIMITS[period], &allowance.limit_value);
            set_number(&mut headers, &REMAININGS[period], *left);
            // Periods are sorted from the shortest to the longest, so `<=` selects the longer one.
            if tightest.is_none_or(|(_, least)| *left <= least) {
                tightest = Some((allowance, *left));
            }
        }
        if let Some((allowance, left)) = tightest {
            let passed = now_s - allowance.period.start_s(now_s);
            let reset = allowance.period.length_s().saturating_sub(passed).max(1);
            headers.set(LIMIT, &allowance.limit_value);
            set_number(&mut headers, REMAINING, left);
            headers.set_number(RESET, reset);
        }
        headers
    }
}

/// The `X-RateLimit-Limit-*` header names, indexed by period.
static LIMITS: [HeaderName; Period::ALL.len()] = [
    HeaderName::from_static("x-ratelimit-limit-second"),
    HeaderName::from_static("x-ratelimit-limit-minute"),
    HeaderName::from_static("x-ratelimit-limit-hour"),
    HeaderName::from_static("x-ratelimit-limit-day"),
    HeaderName::from_static("x-ratelimit-limit-month"),
    HeaderName::from_static("x-ratelimit-limit-year"),
];

/// The `X-RateLimit-Remaining-*` header names, indexed by period.
static REMAININGS: [HeaderName; Period::ALL.len()] = [
    HeaderName::from_static("x-ratelimit-remaining-second"),
    HeaderName::from_static("x-ratelimit-remaining-minute"),
    HeaderName::from_static("x-ratelimit-remaining-hour"),
    HeaderName::from_static("x-ratelimit-remaining-day"),
    HeaderName::from_static("x-ratelimit-remaining-month"),
    HeaderName::from_static("x-ratelimit-remaining-year"),
];

impl Handler for Limiter {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        match &self.admission.redis {
            Some(redis) if self.must_wait(redis, exchange) => {
                AccessResult::later(self.count_in(redis, exchange))
            }
            _ if self.admission.counters.first_sync.is_pending()
                || (self.quota.lasts() && !self.is_ready(exchange)) =>
            {
                AccessResult::later(self.count_when_ready(exchange))
            }
            _ => AccessResult::Done(self.count(exchange)),
        }
    }
}

#[cfg(test)]
mod round_trips;
#[cfg(test)]
mod tests;
