//! Rejects a model call while a limit is exhausted, and counts the call's usage after it has ended.
//! Kong: as a result, the call that exceeds a limit is still served, and so are all concurrent calls.

use super::rules::{self, Options, Rule};
use crate::{
    call_limits::{self, CallLimit, Measure, Permit, PlannedCall, Prices, Spent, Tokens},
    conditions,
};
use futures_util::future::{LocalBoxFuture, join_all};
use http::{HeaderName, header};
use std::sync::Arc;
use troop_plugin_api::{
    AccessResult, Action, Edits, Exchange, Handler, Misconfigured, Phases, PluginError, Reason, Reply, Setup,
};
use troop_plugins_shared::{
    config::read_part,
    limits::{
        Callers, admission::CounterSets, identifiers::Identifiers, set_number, window::WindowCount,
        window_counters::WindowCounters, window_fields::RefusalOptions,
    },
    stop::Stop,
};
use troop_stdx::clock::now_ms;
use uuid::Uuid;

pub(super) const PLUGIN: &str = "ai-rate-limiting-advanced";
pub(super) const MESSAGE: &str = "AI token rate limit exceeded for provider(s): ";

pub(super) struct TokenLimiter {
    limits: Arc<Limits>,
    identifiers: Identifiers,
    needs_groups: bool,
}

struct Limits {
    counters: WindowCounters,
    rules: Vec<Rule>,
    refusal: RefusalOptions,
    message: String,
    names_rules: bool,
}

/// The indexes of the matching rules, each with the identifier under which usage is counted.
type Selection = Vec<(usize, Vec<u8>)>;

/// The rules that match a request, before the model is known.
struct RequestLimits {
    limits: Arc<Limits>,
    selection: Selection,
    callers: Callers,
}

/// An admitted model call, with the rules against which its usage will be counted.
struct CallPermit {
    limits: Arc<Limits>,
    selection: Selection,
    prices: Prices,
}

impl TokenLimiter {
    pub fn configure(
        setup: &Setup<'_>,
        options: &Options,
        counter_sets: &CounterSets,
        group: Option<Uuid>,
    ) -> Result<Self, Misconfigured> {
        let counters = WindowCounters::configure(setup, counter_sets, PLUGIN, group)?;
        let identifiers = Identifiers::configure(setup.config, group)?;
        let rules = rules::rules(options, &counters, identifiers.is_by_customer())?;
        Ok(TokenLimiter {
            identifiers,
            needs_groups: rules.iter().any(|rule| rule.conditions.need_groups()),
            limits: Arc::new(Limits {
                counters,
                rules,
                refusal: read_part(setup.config)?,
                message: options.error_message.as_deref().unwrap_or(MESSAGE).to_owned(),
                names_rules: options.error_hide_providers != Some(true),
            }),
        })
    }

    async fn select(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let identifier = self.identifiers.find(exchange).await?;
        let groups = conditions::groups(exchange, self.needs_groups).await?;
        let selection = self.limits.rules.iter().enumerate().filter_map(|(at, rule)| {
            let partition = rule.conditions.hold_for_request(exchange, &groups)?;
            Some((
                at,
                if rule.is_by_identifier {
                    identifier.clone()
                } else {
                    partition
                },
            ))
        });
        let limits = RequestLimits {
            limits: Arc::clone(&self.limits),
            selection: selection.collect(),
            callers: self.identifiers.callers(exchange),
        };
        call_limits::add(&mut exchange.shared, Arc::new(limits))?;
        Ok(Action::Continue)
    }
}

impl Handler for TokenLimiter {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(self.select(exchange))
    }
}

impl RequestLimits {
    async fn check(&self, call: &PlannedCall<'_>, headers: &mut Edits) -> Result<Box<dyn Permit>, Stop> {
        let limits = &*self.limits;
        let selection = self.selection.iter().filter_map(|(at, start)| {
            let rest = limits.rules[*at]
                .conditions
                .hold_for_model(call.provider, call.model)?;
            Some((*at, [start.as_slice(), &rest].concat()))
        });
        let mut selection: Selection = selection.collect();
        let is_specific = |(at, _): &(usize, Vec<u8>)| !limits.rules[*at].conditions.is_empty();
        if selection.iter().any(is_specific) {
            selection.retain(is_specific);
        }
        for (measure, _) in selection.iter().flat_map(|(at, _)| &limits.rules[*at].windows) {
            call.prices_for(*measure)?;
        }
        let reading = selection
            .iter()
            .map(|(at, identifier)| limits.read(&limits.rules[*at], identifier, self.callers));
        let decided = limits.decide(&join_all(reading).await);
        headers.append(decided.map_err(|reply| Stop::refusal(reply, Reason::RateLimited))?);
        Ok(Box::new(CallPermit {
            limits: Arc::clone(&self.limits),
            selection,
            prices: call.prices.unwrap_or_default(),
        }))
    }
}

impl CallLimit for RequestLimits {
    fn plugin(&self) -> &'static str {
        PLUGIN
    }

    fn admit<'a>(
        &'a self,
        call: &'a PlannedCall<'a>,
        headers: &'a mut Edits,
    ) -> LocalBoxFuture<'a, Result<Box<dyn Permit>, Stop>> {
        Box::pin(self.check(call, headers))
    }
}

impl Limits {
    async fn read<'a>(
        &self,
        rule: &'a Rule,
        identifier: &[u8],
        callers: Callers,
    ) -> (&'a Rule, Vec<WindowCount<'a>>) {
        let (now_ms, windows) = (now_ms(), rule.windows.iter());
        let mut counts: Vec<_> = windows
            .map(|(_, window)| window.count(identifier, now_ms))
            .collect();
        self.counters.read(&mut counts, identifier, callers).await;
        (rule, counts)
    }

    /// Returns the rate limit headers for the response, or the error response if a limit is exhausted.
    fn decide(&self, counted: &[(&Rule, Vec<WindowCount<'_>>)]) -> Result<Edits, Reply> {
        let (mut headers, mut used_up, mut wait_s) = (Edits::new(), Vec::new(), 0);
        for (rule, counts) in counted {
            for ((measure, _), count) in rule.windows.iter().zip(counts) {
                let window_wait_s = count.wait_s(1.0);
                if window_wait_s > 0 {
                    used_up.push(rule.name.as_str());
                    wait_s = wait_s.max(window_wait_s);
                }
                if !self.refusal.hides_headers {
                    write_headers(&mut headers, &rule.name, *measure, count);
                }
            }
        }
        if used_up.is_empty() {
            return Ok(headers);
        }
        let retry_after_s = self.refusal.retry_after_s(wait_s);
        if !self.refusal.hides_headers {
            headers.set_number(HeaderName::from_static("x-ai-ratelimit-reset"), wait_s);
            headers.set_number(
                HeaderName::from_static("x-ai-ratelimit-retry-after"),
                retry_after_s,
            );
        }
        headers.set_number(header::RETRY_AFTER, retry_after_s);
        used_up.dedup();
        let names = if self.names_rules {
            used_up.join(", ")
        } else {
            String::new()
        };
        let mut reply = Reply::error(self.refusal.status, format!("{}{names}", self.message));
        reply.headers = headers.into_headers();
        Err(reply)
    }
}

fn write_headers(headers: &mut Edits, rule: &str, measure: Measure, count: &WindowCount<'_>) {
    let rate = count.window.rate;
    let mut set = |kind: &str, number: f64| {
        let name = HeaderName::try_from(format!("x-ai-ratelimit-{kind}-{}-{rule}", rate.window_name()));
        if let Ok(name) = name {
            set_number(headers, name, number);
        }
    };
    set("limit", rate.limit / measure.scale());
    set("remaining", count.left().floor() / measure.scale());
    let wait_s = count.wait_s(1.0);
    if wait_s > 0 {
        set("reset", wait_s as f64);
        set("retry-after", wait_s as f64);
    }
}

impl Permit for CallPermit {
    /// Adds the call's usage to the window in which the call ends.
    fn settle(self: Box<Self>, spent: Spent) -> Tokens {
        let (limits, now_ms) = (&self.limits, now_ms());
        for (at, identifier) in &self.selection {
            for (measure, window) in &limits.rules[*at].windows {
                let amount = measure.amount(spent.tokens, self.prices);
                limits
                    .counters
                    .add(window.count(identifier, now_ms), identifier, amount);
            }
        }
        spent.tokens
    }
}
