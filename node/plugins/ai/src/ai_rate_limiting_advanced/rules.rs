//! Converts `llm_providers` and `policies` to a common form: rules that consist of match conditions and rate limit
//! windows.

use crate::{
    call_limits::Measure,
    conditions::{ConditionOptions, Conditions},
};
use serde::Deserialize;
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::limits::{
    window::{self, Rate, Window},
    window_counters::WindowCounters,
    window_fields,
};

#[derive(Deserialize)]
pub(super) struct Options {
    llm_providers: Option<Vec<ProviderOptions>>,
    policies: Option<Vec<PolicyOptions>>,
    tokens_count_strategy: Measure,
    window_type: Option<String>,
    pub error_message: Option<String>,
    pub error_hide_providers: Option<bool>,
}

#[derive(Deserialize)]
struct ProviderOptions {
    name: String,
    limit: Vec<f64>,
    window_size: Vec<f64>,
}

#[derive(Deserialize)]
struct PolicyOptions {
    #[serde(rename = "match")]
    conditions: Option<Vec<ConditionOptions>>,
    limits: Vec<LimitOptions>,
    window_type: Option<String>,
}

#[derive(Deserialize)]
struct LimitOptions {
    limit: f64,
    window_size: f64,
    tokens_count_strategy: Measure,
}

pub(super) struct Rule {
    /// The name of the rule in response headers and error messages.
    pub name: String,
    pub conditions: Conditions,
    /// Whether there is a separate counter for each value of `identifier`. Otherwise the rule's conditions determine
    /// which requests share a counter.
    pub is_by_identifier: bool,
    pub windows: Vec<(Measure, Window)>,
}

pub(super) fn rules(
    options: &Options,
    counters: &WindowCounters,
    is_by_customer: bool,
) -> Result<Vec<Rule>, Misconfigured> {
    let slides = |window_type: &Option<String>| window_type.as_deref() != Some("fixed");
    let windows =
        |name: &str, measure: Measure, rates: Vec<Rate>, is_by_identifier: bool| -> Vec<(Measure, Window)> {
            let window = |rate: Rate| {
                let limit = (rate.limit * measure.scale()).round();
                let subject = format!("{name}:{}", measure.name());
                let rate = Rate { limit, ..rate };
                (
                    measure,
                    counters.window(&subject, rate, is_by_identifier && is_by_customer),
                )
            };
            window::distinct(rates).into_iter().map(window).collect()
        };
    let (mut rules, providers) = (
        Vec::<Rule>::new(),
        options.llm_providers.as_deref().unwrap_or_default(),
    );
    for ProviderOptions { name, .. } in providers {
        // A provider may be listed several times, once per window. All its entries form one rule.
        if rules.iter().all(|rule| rule.name != *name) {
            let same = providers.iter().filter(|other| other.name == *name);
            let slides = slides(&options.window_type);
            let rates = same.flat_map(|entry| window_fields::rates(&entry.limit, &entry.window_size, slides));
            rules.push(Rule {
                name: name.clone(),
                conditions: Conditions::of_provider(name),
                is_by_identifier: true,
                windows: windows(name, options.tokens_count_strategy, rates.collect(), true),
            });
        }
    }
    for (policy, number) in options.policies.iter().flatten().zip(1..) {
        let (name, slides) = (format!("policy-{number}"), slides(&policy.window_type));
        let conditions = Conditions::new(policy.conditions.as_deref())?;
        let of_measure = |measure: Measure| {
            let limits = policy
                .limits
                .iter()
                .filter(|entry| entry.tokens_count_strategy == measure);
            let rates =
                limits.flat_map(|entry| window_fields::rates(&[entry.limit], &[entry.window_size], slides));
            windows(&name, measure, rates.collect(), conditions.is_empty())
        };
        rules.push(Rule {
            windows: Measure::ALL.into_iter().flat_map(of_measure).collect(),
            is_by_identifier: conditions.is_empty(),
            conditions,
            name,
        });
    }
    Ok(rules)
}
