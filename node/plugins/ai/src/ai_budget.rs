//! `ai-budget`: limits the tokens or the money that consumers and groups spend on models in a day or a month. Unlike a
//! rate limit, a budget holds across restarts, and against calls that run at the same time.

mod endpoints;
mod handler;
mod metrics;

use crate::{
    budgets::{account::Per, spending::Spending},
    call_limits::Measure,
    conditions,
};
use serde_json::Value;
use std::sync::{Arc, OnceLock};
use troop_plugin_api::{AdminEndpoints, Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{flag, refuse_foreign};
use troop_schema::{
    Category, Descriptor, Effect, Field, FieldError, InstanceLint, Meaning, PluginSchema, Property, values_at,
};
use uuid::Uuid;

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Models, Effect::Limits)
    .summary("Limits tokens or money per day or month.")
    .replaceable()
    .properties(&[Property::KeepsStateByCaller, Property::FailsClosed])
    .fields(&[("budgets.name", Meaning::Budget)])
    .lint(lint);

/// The number of budgets is limited because each budget adds an account lookup and a response header to every call.
const BUDGETS_MAX: usize = 64;

/// Budget names are kept short because they become part of response header names.
const NAME_MAX_BYTES: usize = 64;

pub struct AiBudget {
    spending: Arc<Spending>,
    endpoints: Arc<endpoints::SpendingEndpoints>,
    first_contact: Arc<handler::FirstContact>,
}

impl AiBudget {
    pub fn with(spending: &Arc<Spending>) -> Self {
        AiBudget {
            spending: Arc::clone(spending),
            endpoints: Arc::new(endpoints::SpendingEndpoints {
                spending: Arc::clone(spending),
                store: OnceLock::new(),
            }),
            first_contact: Arc::default(),
        }
    }

    fn handler(&self, setup: &Setup<'_>, group: Option<Uuid>) -> Result<Arc<dyn Handler>, Misconfigured> {
        self.spending.mark_needed();
        self.endpoints
            .store
            .get_or_init(|| Arc::clone(setup.background_tasks));
        let handler =
            handler::BudgetGuard::new(setup.read(self)?, &self.spending, &self.first_contact, group)?;
        Ok(Arc::new(handler))
    }
}

impl Plugin for AiBudget {
    fn name(&self) -> &'static str {
        "ai-budget"
    }

    fn priority(&self) -> i32 {
        904
    }

    fn report(&self, _: &troop_plugin_api::Node, out: &mut troop_telemetry::Exposition) {
        metrics::report(&self.spending, out);
    }

    fn schema(&self) -> PluginSchema {
        let fields = vec![
            (
                "budgets",
                Field::array(budget())
                    .required()
                    .len_min(1)
                    .custom(are_distinct)
                    .describe(
                        "Spending limits. A request is refused if any budget that applies to it is used up. \
                         Spending can overshoot a limit, because a request is admitted as long as some \
                         budget is left.",
                    ),
            ),
            (
                "reserved_completion_tokens",
                Field::integer()
                    .required()
                    .default(4_096)
                    .between(0, 1_000_000)
                    .describe(
                        "Number of completion tokens that are reserved from the budget for a request that \
                         does not set `max_tokens`.",
                    ),
            ),
            (
                "aborted_calls",
                Field::string()
                    .required()
                    .default("reserved")
                    .one_of(["reserved", "estimated"])
                    .describe(
                        "How to charge a request that ends before the provider has reported its usage. With \
                         `estimated`, the plugin estimates the tokens of the prompt and of the completion so \
                         far. With `reserved`, the completion counts as at least the request's `max_tokens`, \
                         or as at least `reserved_completion_tokens` if the request sets no maximum.",
                    ),
            ),
            (
                "fault_tolerant",
                flag(true).describe(
                    "Whether a node allows requests while it is cut off from the majority of the cluster, \
                     and so does not know what the other nodes have spent. If false, such requests get a \
                     503.",
                ).protects_when(false),
            ),
            (
                "hide_client_headers",
                flag(false)
                    .describe("Whether the headers `X-AI-Budget-Remaining-NAME` are omitted from responses."),
            ),
        ];
        PluginSchema::new(self.name(), fields).described(DESCRIPTOR)
    }

    fn admin_endpoints(&self) -> Option<Arc<dyn AdminEndpoints>> {
        Some(Arc::clone(&self.endpoints) as Arc<dyn AdminEndpoints>)
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        self.handler(setup, None)
    }

    fn configure_for_group(&self, setup: &Setup<'_>, group: Uuid) -> Result<Arc<dyn Handler>, Misconfigured> {
        self.handler(setup, Some(group))
    }
}

fn budget() -> Field {
    Field::record(vec![
        (
            "name",
            Field::string().required().custom(is_name).describe(
                "Name of the budget. Budgets with the same `name`, `per`, `period` and \
                 `tokens_count_strategy` share one counter, even across plugin instances.",
            ),
        ),
        (
            "limit",
            Field::number()
                .required()
                .between(0, 1e13)
                .describe("Maximum number of tokens, or maximum cost, in a period."),
        ),
        (
            "period",
            Field::string()
                .required()
                .default("month")
                .one_of(["day", "month"])
                .describe("Calendar period after which the budget is reset, in UTC."),
        ),
        (
            "per",
            Field::string()
                .required()
                .default("consumer")
                .one_of(Per::ALL.map(Per::name))
                .describe(
                    "Whether the limit applies to each consumer, to each consumer group, or to all clients \
                     together.",
                ),
        ),
        ("tokens_count_strategy", Measure::field()),
        (
            "match",
            conditions::field(false).describe(
                "The budget applies only to requests that meet all of these conditions. If null, the budget \
                 applies to every request.",
            ),
        ),
    ])
}

fn is_name(name: &Value) -> Result<(), FieldError> {
    let name = name.as_str().unwrap_or_default();
    let fits = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    match name.len() <= NAME_MAX_BYTES && name.bytes().all(fits) {
        true => Ok(()),
        false => Err(format!("expected at most {NAME_MAX_BYTES} of a-z, 0-9 and '-'").into()),
    }
}

fn are_distinct(budgets: &Value) -> Result<(), FieldError> {
    let budgets = budgets.as_array().map(Vec::as_slice).unwrap_or_default();
    if budgets.len() > BUDGETS_MAX {
        return Err(format!("at most {BUDGETS_MAX} budgets are allowed").into());
    }
    for (at, budget) in budgets.iter().enumerate() {
        if budgets[..at].iter().any(|other| other["name"] == budget["name"]) {
            return Err(format!("two budgets have the name {}", budget["name"]).into());
        }
    }
    Ok(())
}

fn lint(instance: &Value) -> InstanceLint {
    let limits_all = |budget: &Value| budget["tokens_count_strategy"] == "cost" && budget["match"].is_null();
    let is_limited = values_at(instance, "config.budgets").into_iter().any(limits_all);
    InstanceLint {
        limited_providers: Vec::from_iter(is_limited.then(String::new)),
        ..InstanceLint::default()
    }
}
