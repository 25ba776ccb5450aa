//! Checks the counters before a request goes to the upstream, and adds the costs from the response before the
//! client gets it.
//! The upstream reports the costs in a header such as `sms=1, video=2`. They are unknown until it responds,
//! so concurrent requests can exceed the limit.

use http::HeaderName;
use serde::Deserialize;
use std::collections::BTreeMap;
use troop_plugin_api::{
    AccessResult, Action, Exchange, Handler, Misconfigured, Phases, PluginError, Reason, Reply, Response,
    Setup, Shared, keys,
};
use troop_plugins_shared::{
    config::{named_header, wrong},
    limits::{
        Clients, Count, LimitBy, Owner, PeriodLimits, Quota,
        admission::{Admission, CounterSets},
        counters::Key,
        pending_counts::PendingCount,
        redis_counts::RedisCounts,
        to_header_value,
    },
    stop::refuse,
};
use troop_stdx::clock::now_s;

pub(super) const PLUGIN: &str = "response-ratelimiting";

/// The key of the shared value with the counters at the start of the request.
const USAGE: &str = PLUGIN;

pub(super) struct Limiter {
    admission: Admission,
    header: HeaderName,
    limits: Vec<Limit>,
    /// For each limit, the name of the request header that tells the service the remaining quota.
    remaining: Vec<HeaderName>,
    by: LimitBy,
    clients: Clients,
    blocks: bool,
    hides: bool,
}

/// A named limit.
struct Limit {
    name: String,
    quota: Quota,
}

/// The state of one limit's counters when the request arrived.
#[derive(Clone)]
struct Usage {
    at: usize,
    periods: Vec<Used>,
}

#[derive(Clone)]
struct Used {
    key: Key,
    /// The counter's Redis key, if the policy is `redis`.
    name: Option<Vec<u8>>,
    limit: f64,
    left: f64,
    limit_field: HeaderName,
    left_field: HeaderName,
}

#[derive(Deserialize)]
pub(super) struct Options {
    header_name: String,
    limit_by: Option<String>,
    ipv6_prefix: Option<u8>,
    limits: BTreeMap<String, PeriodLimits>,
    block_on_first_violation: bool,
    hide_client_headers: bool,
}

impl Limiter {
    pub fn configure(
        setup: &Setup<'_>,
        options: &Options,
        counter_sets: &CounterSets,
    ) -> Result<Self, Misconfigured> {
        let admission = Admission::configure(setup, counter_sets, "response-ratelimit")?;
        let by = LimitBy::new(options.limit_by.as_deref(), None, None)?;
        let limit = |(name, quota): (&String, &PeriodLimits)| {
            let owner = Owner {
                plugin: PLUGIN,
                instance: setup.id,
                scope: setup.scope,
                group: None,
                is_by_customer: by.is_by_customer(),
                limit: name,
            };
            Limit {
                name: name.clone(),
                quota: Quota::new(quota, &admission.counters, &owner),
            }
        };
        let remaining = options.limits.keys().map(|name| {
            HeaderName::try_from(format!("x-ratelimit-remaining-{name}"))
                .map_err(|_| wrong("limits", "a name is not valid in a header name"))
        });
        Ok(Limiter {
            remaining: remaining.collect::<Result<_, _>>()?,
            limits: options.limits.iter().map(limit).collect(),
            admission,
            header: named_header("header_name", &options.header_name)?,
            by,
            blocks: options.block_on_first_violation,
            clients: Clients {
                ipv6_prefix: options.ipv6_prefix,
            },
            hides: options.hide_client_headers,
        })
    }

    fn check_limits(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        self.admission.check()?;
        let read = |count: &Count<'_>| (self.admission.counters.read(count.key), None);
        let usage = self.usage(&self.by.identifier(exchange, self.clients), now_s(), read)?;
        Ok(self.decide(exchange, usage))
    }

    async fn check_limits_when_ready(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let identifier = self.by.identifier(exchange, self.clients).to_vec();
        let keys = self
            .limits
            .iter()
            .flat_map(|limit| limit.quota.lasting_keys(&identifier, now_s()));
        self.admission
            .counters
            .prepare(keys.collect(), &identifier, self.by.callers(exchange))
            .await;
        self.check_limits(exchange)
    }

    /// Like [`Self::check_limits`], but reads the counters from Redis.
    async fn check_limits_in(
        &self,
        redis: &RedisCounts,
        exchange: &mut Exchange<'_>,
    ) -> Result<Action, PluginError> {
        let (identifier, now_s) = (self.by.identifier(exchange, self.clients).to_vec(), now_s());
        let names = self.limits.iter().flat_map(|limit| {
            let counts = limit.quota.counts(&identifier, now_s);
            redis.names(&identifier, &limit.name, counts)
        });
        let names: Vec<_> = names.collect();
        let used = match redis.read(&names).await {
            Ok(used) => used,
            Err(error) => return self.admission.tolerate(error).map(|()| Action::Continue),
        };
        let mut read = used.into_iter().zip(names.into_iter().map(Some));
        let usage = self.usage(&identifier, now_s, |_| read.next().unwrap_or_default())?;
        Ok(self.decide(exchange, usage))
    }

    /// Reads the usage of all limits. `read` is called for each counter in order, and returns its value and its Redis
    /// key, if it has one.
    fn usage(
        &self,
        identifier: &[u8],
        now_s: u64,
        mut read: impl FnMut(&Count<'_>) -> (u64, Option<Vec<u8>>),
    ) -> Result<Vec<Usage>, PluginError> {
        let usage = self.limits.iter().enumerate().map(|(at, limit)| {
            let periods = limit.quota.counts(identifier, now_s).map(|count| {
                let (used, name) = read(&count);
                limit.used(&count, used, name)
            });
            let periods = periods.collect::<Result<_, _>>()?;
            Ok(Usage { at, periods })
        });
        usage.collect()
    }

    fn decide(&self, exchange: &mut Exchange<'_>, usage: Vec<Usage>) -> Action {
        let is_used_up = |usage: &&Usage| usage.periods.iter().any(|used| used.left <= 0.0);
        if self.blocks
            && let Some(used_up) = usage.iter().find(is_used_up)
        {
            let name = &self.limits[used_up.at].name;
            let reply = Reply::error(429, format!("API rate limit exceeded for '{name}'"));
            return refuse(exchange, reply, Reason::RateLimited);
        }
        for Usage { at, periods } in &usage {
            exchange
                .request
                .set_header(&self.remaining[*at], to_header_value(least_left(periods)));
        }
        exchange.shared.put(USAGE, usage);
        Action::Continue
    }

    fn costs(&self, response: &Response<'_>) -> Vec<u64> {
        let mut costs = vec![0; self.limits.len()];
        response.each_header(self.header.as_str(), &mut |value| {
            for (name, cost) in read_costs(&String::from_utf8_lossy(value)) {
                if let Some(at) = self.limits.iter().position(|limit| limit.name == name) {
                    costs[at] = cost;
                }
            }
        });
        costs
    }
}

impl Limit {
    fn used(&self, count: &Count<'_>, used: u64, name: Option<Vec<u8>>) -> Result<Used, PluginError> {
        let field = |kind| {
            let name = format!(
                "x-ratelimit-{kind}-{}-{}",
                self.name,
                count.allowance.period.name()
            );
            HeaderName::try_from(name)
                .map_err(|e| PluginError::caused_by("limit name is not a valid header name", e))
        };
        Ok(Used {
            key: count.key,
            name,
            limit: count.allowance.limit,
            left: count.left(used).max(0.0),
            limit_field: field("limit")?,
            left_field: field("remaining")?,
        })
    }
}

/// Returns the smallest remaining quota among the periods.
fn least_left(periods: &[Used]) -> f64 {
    periods.iter().map(|used| used.left).fold(f64::INFINITY, f64::min)
}

/// Parses a cost header such as `a=1, b=2`. Kong: a value that is not a number is ignored.
fn read_costs(text: &str) -> impl Iterator<Item = (&str, u64)> {
    text.split(',').filter_map(|piece| {
        let (name, cost) = piece.split_once('=')?;
        Some((name.trim(), cost.trim().parse().ok()?))
    })
}

impl Handler for Limiter {
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::HEADER_FILTER
    }

    fn identity_headers(&self) -> &[HeaderName] {
        &self.remaining
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        match &self.admission.redis {
            Some(redis) => AccessResult::later(self.check_limits_in(redis, exchange)),
            None if self.admission.counters.first_sync.is_pending()
                || self.limits.iter().any(|limit| limit.quota.lasts()) =>
            {
                AccessResult::later(self.check_limits_when_ready(exchange))
            }
            None => AccessResult::Done(self.check_limits(exchange)),
        }
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        let Some(usage) = shared.take::<Vec<Usage>>(USAGE) else {
            return Ok(());
        };
        let mut costs = self.costs(response);
        if shared.has(keys::REPLAYED) {
            // Kong: a response from the cache costs nothing.
            costs.fill(0);
        }
        let mut exceeded = false;
        for Usage { at, periods } in &usage {
            let cost = costs[*at] as f64;
            // Kong 3.8 and 3.9.0 send this header to the client instead of the service, and clients may rely on that.
            if !self.hides {
                response.set_header(self.remaining[*at].clone(), to_header_value(least_left(periods)));
            }
            for used in periods {
                if !self.hides {
                    response.set_header(used.limit_field.clone(), to_header_value(used.limit));
                    response.set_header(used.left_field.clone(), to_header_value(used.left - cost));
                }
                exceeded |= cost > 0.0 && used.left <= 0.0;
            }
        }
        response.remove_header(self.header.clone());
        if exceeded {
            response.replace_with(429);
            return Ok(());
        }
        for Usage { at, periods } in usage.into_iter().filter(|usage| costs[usage.at] > 0) {
            let by = costs[at];
            for Used { key, name, .. } in periods {
                match (&self.admission.redis, name) {
                    (Some(redis), Some(name)) => redis.send(name, PendingCount { key, by }),
                    _ => _ = self.admission.counters.add(key, by),
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
