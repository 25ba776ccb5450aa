//! Reserves the expected usage of a model call in every budget that applies, and later replaces the reservation with
//! the actual usage. A call is admitted while spending plus reservations is below the limit, so the last call may
//! exceed the limit.

use crate::{
    budgets::{
        account::{BudgetKey, Per, TEXT_MAX_BYTES},
        spending::{Denial, Reservation, Spending},
    },
    call_limits::{self, CallLimit, Measure, Permit, PlannedCall, Prices, Spent, Tokens},
    conditions::{self, ConditionOptions, Conditions},
    request::error,
};
use futures_util::future::LocalBoxFuture;
use http::{HeaderName, HeaderValue, header};
use serde::Deserialize;
use serde_json::json;
use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};
use troop_ledger::accounts::Amounts;
use troop_plugin_api::{
    AccessResult, Action, ConsumerGroups, Edits, Exchange, Handler, Misconfigured, Phases, PluginError,
    Reason, Refused, Reply,
};
use troop_plugins_shared::{
    limits::{period::Period, set_number},
    stop::Stop,
};
use troop_stdx::clock::now_s;
use uuid::Uuid;

/// How long a node that has just started waits for the other nodes to report their spending.
const FIRST_CONTACT_MAX: Duration = Duration::from_secs(2);
const FIRST_CONTACT_POLL: Duration = Duration::from_millis(10);

/// The `Retry-After` value when a budget is exhausted only because of calls in progress. Most calls end within this
/// time.
const RESERVED_RETRY_AFTER_S: u64 = 5;

#[derive(Deserialize)]
pub(super) struct Options {
    budgets: Vec<BudgetOptions>,
    reserved_completion_tokens: u64,
    aborted_calls: String,
    fault_tolerant: bool,
    hide_client_headers: bool,
}

#[derive(Deserialize)]
struct BudgetOptions {
    name: String,
    limit: f64,
    period: String,
    per: Per,
    tokens_count_strategy: Measure,
    #[serde(rename = "match")]
    conditions: Option<Vec<ConditionOptions>>,
}

/// The time at which this node received its first call that is subject to a budget.
#[derive(Default)]
pub(super) struct FirstContact(OnceLock<Instant>);

pub(super) struct BudgetGuard {
    budgets: Arc<Budgets>,
    /// The consumer group that this plugin instance is scoped to, if any.
    group: Option<Uuid>,
    needs_groups: bool,
}

struct Budgets {
    all: Vec<Budget>,
    spending: Arc<Spending>,
    first_contact: Arc<FirstContact>,
    reserved_completion_tokens: u64,
    charges_reservation: bool,
    fault_tolerant: bool,
    hides_headers: bool,
}

struct Budget {
    name: String,
    /// The maximum spending per period, in the units of `measure`.
    limit: u64,
    period: Period,
    per: Per,
    measure: Measure,
    conditions: Conditions,
}

/// The budgets that apply to a request, before the model is known. `owners` pairs the index of each budget with the
/// account owners to charge.
struct RequestBudgets {
    budgets: Arc<Budgets>,
    owners: Vec<(usize, Vec<String>)>,
}

struct Reservations {
    all: Vec<(Measure, Reservation)>,
    prices: Prices,
    /// The minimum number of completion tokens to charge if the call ends before the provider reports its usage.
    aborted_completion_tokens: u64,
}

impl BudgetGuard {
    pub fn new(
        options: Options,
        spending: &Arc<Spending>,
        first_contact: &Arc<FirstContact>,
        group: Option<Uuid>,
    ) -> Result<Self, Misconfigured> {
        let budget = |options: BudgetOptions| {
            Ok(Budget {
                limit: (options.limit * options.tokens_count_strategy.scale()).round() as u64,
                period: if options.period == "day" {
                    Period::Day
                } else {
                    Period::Month
                },
                per: options.per,
                measure: options.tokens_count_strategy,
                conditions: Conditions::new(options.conditions.as_deref())?,
                name: options.name,
            })
        };
        let all: Vec<Budget> = options
            .budgets
            .into_iter()
            .map(budget)
            .collect::<Result<_, Misconfigured>>()?;
        Ok(BudgetGuard {
            needs_groups: all
                .iter()
                .any(|candidate| candidate.per == Per::ConsumerGroup || candidate.conditions.need_groups()),
            group,
            budgets: Arc::new(Budgets {
                all,
                spending: Arc::clone(spending),
                first_contact: Arc::clone(first_contact),
                reserved_completion_tokens: options.reserved_completion_tokens,
                charges_reservation: options.aborted_calls != "estimated",
                fault_tolerant: options.fault_tolerant,
                hides_headers: options.hide_client_headers,
            }),
        })
    }

    async fn select(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let groups = conditions::groups(exchange, self.needs_groups).await?;
        let owners = self.budgets.all.iter().enumerate().filter_map(|(at, budget)| {
            budget.conditions.hold_for_request(exchange, &groups)?;
            Some((at, self.owners(budget, exchange, &groups)))
        });
        let budgets = RequestBudgets {
            budgets: Arc::clone(&self.budgets),
            owners: owners.collect(),
        };
        call_limits::add(&mut exchange.shared, Arc::new(budgets))?;
        Ok(Action::Continue)
    }

    /// Returns the owners of the accounts to charge. Clients without a consumer or group share one account. They are
    /// not keyed by IP address, because a client could get a fresh budget by changing its address.
    fn owners(&self, budget: &Budget, exchange: &Exchange<'_>, groups: &ConsumerGroups) -> Vec<String> {
        let owners: Vec<String> = match (budget.per, self.group) {
            (Per::All, _) => Vec::new(),
            (Per::Consumer, _) => Vec::from_iter(exchange.caller().consumer_key().map(owner_text)),
            (Per::ConsumerGroup, Some(group)) => vec![group.to_string()],
            (Per::ConsumerGroup, None) => {
                let included = groups.iter().filter(|group| budget.conditions.include(group));
                included.map(|group| group.id.to_string()).collect()
            }
        };
        if owners.is_empty() {
            vec![String::new()]
        } else {
            owners
        }
    }
}

fn unavailable(text: &'static str) -> Stop {
    Stop::refusal(error(503, text), Refused::because(Reason::Unavailable, text))
}

/// Converts a consumer key to text of limited length, because a script or an external authorizer can set any key.
fn owner_text(key: &[u8]) -> String {
    let id = String::from_utf8_lossy(key);
    id[..id.floor_char_boundary(TEXT_MAX_BYTES)].to_owned()
}

impl Handler for BudgetGuard {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(self.select(exchange))
    }
}

impl Budgets {
    /// Returns whether this node may admit calls based on the spending that it knows. Just after startup, it first
    /// waits briefly for the spending to synchronize.
    async fn may_decide(&self) -> bool {
        let first = self.first_contact.0.get_or_init(Instant::now);
        while !self.spending.is_synchronized() && first.elapsed() < FIRST_CONTACT_MAX {
            tokio::time::sleep(FIRST_CONTACT_POLL).await;
        }
        self.fault_tolerant || self.spending.is_synchronized()
    }
}

impl RequestBudgets {
    async fn reserve(&self, call: &PlannedCall<'_>, headers: &mut Edits) -> Result<Box<dyn Permit>, Stop> {
        let budgets = &*self.budgets;
        let mut applying: Vec<_> = self
            .owners
            .iter()
            .map(|(at, owners)| (&budgets.all[*at], owners))
            .collect();
        applying.retain(|(budget, _)| {
            budget
                .conditions
                .hold_for_model(call.provider, call.model)
                .is_some()
        });
        if !applying.is_empty() && !budgets.may_decide().await {
            return Err(unavailable("the spending of the other nodes is unknown"));
        }
        let (tokens, now_s) = (call.demand.tokens(budgets.reserved_completion_tokens), now_s());
        let (mut all, mut remaining) = (Vec::new(), Edits::new());
        for (budget, owners) in applying {
            let amount = budget.measure.amount(tokens, call.prices_for(budget.measure)?);
            let mut left = budget.limit;
            for owner in owners {
                let reserved =
                    Reservation::make(&budgets.spending, budget.key(owner, now_s), amount, budget.limit);
                let reservation = reserved.map_err(|denial| budget.refusal(&denial, now_s))?;
                left = left.min(budget.limit.saturating_sub(reservation.used_before));
                all.push((budget.measure, reservation));
            }
            if let Ok(name) = HeaderName::try_from(format!("x-ai-budget-remaining-{}", budget.name)) {
                set_number(&mut remaining, name, left as f64 / budget.measure.scale());
            }
        }
        if !budgets.hides_headers {
            headers.append(remaining);
        }
        Ok(Box::new(Reservations {
            all,
            prices: call.prices.unwrap_or_default(),
            aborted_completion_tokens: if budgets.charges_reservation {
                tokens.completion
            } else {
                0
            },
        }))
    }
}

impl CallLimit for RequestBudgets {
    fn plugin(&self) -> &'static str {
        "ai-budget"
    }

    fn admit<'a>(
        &'a self,
        call: &'a PlannedCall<'a>,
        headers: &'a mut Edits,
    ) -> LocalBoxFuture<'a, Result<Box<dyn Permit>, Stop>> {
        Box::pin(self.reserve(call, headers))
    }
}

impl Budget {
    fn key(&self, owner: &str, now_s: u64) -> BudgetKey {
        BudgetKey {
            budget: self.name.clone(),
            per: self.per,
            owner: owner.to_owned(),
            measure: self.measure,
            starts_s: self.period.start_s(now_s),
            ends_s: self.period.end_s(now_s),
        }
    }

    fn refusal(&self, denial: &Denial, now_s: u64) -> Stop {
        match denial {
            Denial::UsedUp(amounts) => {
                let refused = Refused::because(Reason::BudgetSpent, self.name.clone());
                Stop::refusal(self.used_up(*amounts, now_s), refused)
            }
            Denial::TooManyAccounts => unavailable("budgets have too many accounts"),
        }
    }

    /// Builds the 429 response for an exhausted budget, with OpenAI's error codes. The OpenAI and Anthropic SDKs obey
    /// `X-Should-Retry`.
    fn used_up(&self, amounts: Amounts, now_s: u64) -> Reply {
        let (name, period) = (&self.name, self.period.name());
        let is_spent = amounts.spent() >= self.limit;
        let (message, code, retry_after_s) = match is_spent {
            true => (
                format!("the budget '{name}' is used up for this {period}"),
                "insufficient_quota",
                self.period.end_s(now_s) - now_s,
            ),
            false => (
                format!("the rest of the budget '{name}' is reserved for calls that have not ended"),
                "rate_limit_exceeded",
                RESERVED_RETRY_AFTER_S,
            ),
        };
        let should_retry = HeaderValue::from_static(if is_spent { "false" } else { "true" });
        Reply::json(
            429,
            &json!({"error": {"message": message, "type": code, "code": code}}),
        )
        .with_header(header::RETRY_AFTER, retry_after_s.into())
        .with_header(HeaderName::from_static("x-should-retry"), should_retry)
    }
}

impl Permit for Reservations {
    fn settle(self: Box<Self>, spent: Spent) -> Tokens {
        let mut tokens = spent.tokens;
        if spent.is_cut {
            // Raise only the completion tokens to the reserved amount. The prompt tokens stay, because the provider may
            // have reported that they came from its cache.
            tokens.completion = tokens.completion.max(self.aborted_completion_tokens);
        }
        for (measure, reservation) in self.all {
            reservation.settle(measure.amount(tokens, self.prices));
        }
        tokens
    }
}
