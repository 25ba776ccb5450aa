//! Counts a request or refuses it. Counting and checking are one step, so a burst at one node cannot exceed the limit.

use super::throttling::{Throttling, ThrottlingOptions};
use http::{HeaderName, HeaderValue, header};
use serde::Deserialize;
use troop_plugin_api::{
    AccessResult, Action, Edits, Exchange, Handler, Misconfigured, Phases, PluginError, Reason, Reply, Setup,
};
use troop_plugins_shared::{
    config::read_part,
    limits::{
        admission::CounterSets,
        identifiers::Identifiers,
        to_header_value,
        window::{self, Window, WindowCount},
        window_counters::WindowCounters,
        window_fields::{self, RefusalOptions},
    },
    stop::refuse,
};
use troop_stdx::clock::now_ms;
use uuid::Uuid;

pub(super) const PLUGIN: &str = "rate-limiting-advanced";
pub(super) const MESSAGE: &str = "API rate limit exceeded";

const LIMIT: HeaderName = HeaderName::from_static("ratelimit-limit");
const REMAINING: HeaderName = HeaderName::from_static("ratelimit-remaining");
const RESET: HeaderName = HeaderName::from_static("ratelimit-reset");

#[derive(Deserialize)]
pub(super) struct Options {
    limit: Vec<f64>,
    window_size: Vec<f64>,
    window_type: Option<String>,
    disable_penalty: Option<bool>,
    throttling: Option<ThrottlingOptions>,
    error_message: Option<String>,
}

pub(super) struct Limiter {
    counters: WindowCounters,
    identifiers: Identifiers,
    /// The limits, ordered from the shortest window to the longest.
    limits: Vec<Limit>,
    counts_refused: bool,
    throttling: Option<Throttling>,
    /// Whether a request may have to wait for a consumer group lookup or for throttling, which rules out the
    /// synchronous fast path.
    may_wait: bool,
    refusal: RefusalOptions,
    message: String,
}

/// One rate limit window, with the precomputed names and value of its response headers.
struct Limit {
    window: Window,
    value: HeaderValue,
    limit_name: HeaderName,
    remaining_name: HeaderName,
}

impl Limiter {
    pub fn configure(
        setup: &Setup<'_>,
        options: &Options,
        counter_sets: &CounterSets,
        group: Option<Uuid>,
    ) -> Result<Self, Misconfigured> {
        let counters = WindowCounters::configure(setup, counter_sets, PLUGIN, group)?;
        let identifiers = Identifiers::configure(setup.config, group)?;
        let slides = options.window_type.as_deref() != Some("fixed");
        let rates = window::distinct(window_fields::rates(&options.limit, &options.window_size, slides));
        let limits = rates.into_iter().map(|rate| {
            let name = |kind: &str| {
                HeaderName::try_from(format!("x-ratelimit-{kind}-{}", rate.window_name()))
                    .expect("invariant: windows are named by words or numbers")
            };
            Limit {
                window: counters.window("requests", rate, identifiers.is_by_customer()),
                value: to_header_value(rate.limit),
                limit_name: name("limit"),
                remaining_name: name("remaining"),
            }
        });
        let limits = limits.collect();
        let throttling = options.throttling.as_ref().and_then(Throttling::new);
        Ok(Limiter {
            may_wait: identifiers.need_groups() || throttling.is_some(),
            counts_refused: slides && options.disable_penalty != Some(true),
            refusal: read_part(setup.config)?,
            message: options.error_message.as_deref().unwrap_or(MESSAGE).to_owned(),
            counters,
            identifiers,
            limits,
            throttling,
        })
    }

    #[inline]
    fn counts(&self, identifier: &[u8], now_ms: u64) -> Vec<WindowCount<'_>> {
        let limits = self.limits.iter();
        limits
            .map(|limit| limit.window.count(identifier, now_ms))
            .collect()
    }

    /// The fast path, which counts and decides without waiting. Returns `None` if the request has to wait for counts
    /// from Redis or the cluster.
    #[inline]
    fn count_at_once(&self, exchange: &mut Exchange<'_>, now_ms: u64) -> Option<Action> {
        let mut joined = Vec::new();
        let identifier = self.identifiers.of(exchange, None, &mut joined);
        let mut counts = self.counts(&identifier, now_ms);
        if self.counters.must_wait(&counts, now_ms) {
            return None;
        }
        let is_admitted = self.counters.admit(&mut counts, &identifier, self.counts_refused);
        Some(self.decide(exchange, is_admitted, &counts))
    }

    /// The slow path, which may wait for counts or be throttled. A throttled request is counted only once: when it is
    /// admitted or finally refused.
    async fn count_waiting(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let identifier = self.identifiers.find(exchange).await?;
        let callers = self.identifiers.callers(exchange);
        if let Some(throttling) = &self.throttling {
            let mut place = None;
            for _ in 0..throttling.retries {
                let mut counts = self.counts(&identifier, now_ms());
                if self
                    .counters
                    .admit_after_sync(&mut counts, &identifier, callers, false)
                    .await
                {
                    return Ok(self.decide(exchange, true, &counts));
                }
                place = place.or_else(|| throttling.place());
                if place.is_none() {
                    break;
                }
                tokio::time::sleep(throttling.interval).await;
            }
        }
        let mut counts = self.counts(&identifier, now_ms());
        let admitting =
            self.counters
                .admit_after_sync(&mut counts, &identifier, callers, self.counts_refused);
        let is_admitted = admitting.await;
        Ok(self.decide(exchange, is_admitted, &counts))
    }

    fn decide(&self, exchange: &mut Exchange<'_>, is_admitted: bool, counts: &[WindowCount<'_>]) -> Action {
        if is_admitted {
            if !self.refusal.hides_headers {
                self.write_headers(&mut exchange.response_headers, counts, None);
            }
            return Action::Continue;
        }
        let wait_s = counts.iter().map(|count| count.wait_s(1.0)).max();
        let wait_s = wait_s.unwrap_or_default().max(1);
        let mut headers = Edits::new();
        if !self.refusal.hides_headers {
            self.write_headers(&mut headers, counts, Some(wait_s));
        }
        headers.set_number(header::RETRY_AFTER, self.refusal.retry_after_s(wait_s));
        let mut reply = Reply::error(self.refusal.status, self.message.clone());
        reply.headers = headers.into_headers();
        refuse(exchange, reply, Reason::RateLimited)
    }

    /// Writes the rate limit headers. The `RateLimit-*` headers describe the window with the least remaining quota, or
    /// the longest such window if there is a tie.
    fn write_headers(&self, headers: &mut Edits, counts: &[WindowCount<'_>], wait_s: Option<u64>) {
        let mut tightest: Option<(&Limit, u64, u64)> = None;
        for (limit, count) in self.limits.iter().zip(counts) {
            // The cast rounds down, and turns a negative number into 0.
            let left = count.left() as u64;
            headers.set(&limit.limit_name, &limit.value);
            headers.set_number(&limit.remaining_name, left);
            if tightest.is_none_or(|(_, least, _)| left <= least) {
                tightest = Some((limit, left, count.reset_s()));
            }
        }
        if let Some((limit, left, reset_s)) = tightest {
            headers.set(LIMIT, &limit.value);
            headers.set_number(REMAINING, left);
            headers.set_number(RESET, wait_s.unwrap_or(reset_s));
        }
    }
}

impl Handler for Limiter {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if !self.may_wait
            && let Some(action) = self.count_at_once(exchange, now_ms())
        {
            return AccessResult::Done(Ok(action));
        }
        AccessResult::later(self.count_waiting(exchange))
    }
}
