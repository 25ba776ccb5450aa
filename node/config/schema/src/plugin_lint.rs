//! The facts that a plugin reports to the lint about one of its instances. The lint uses them to compare the instances
//! that apply to the same route, so it does not need to know any plugin by name.

use crate::warning_code::Code;
use serde_json::Value;

/// A plugin's lint function. It receives the whole record of an enabled instance.
pub type LintRule = fn(&Value) -> InstanceLint;

#[derive(Clone, Debug, Default)]
pub struct InstanceLint {
    /// A warning about this instance alone, as its code, field and message.
    pub warning: Option<(Code, &'static str, &'static str)>,
    /// The AI providers whose cost this instance limits unconditionally. An empty string stands for all providers.
    pub limited_providers: Vec<String>,
    /// The AI providers for which this instance has models without prices.
    pub unpriced_providers: Vec<String>,
    /// The URLs in `config.redirect_uri`, if browsers are redirected back to them after a login.
    pub redirect_uris: Vec<String>,
    /// The value of `config.path`, if requests for that path share one rate limit counter. Other requests are counted
    /// by client address.
    pub counted_path: Option<String>,
    pub serves_tools: bool,
    /// Whether the instance accepts tokens for any audience, including those issued for other applications.
    pub takes_any_audience: bool,
    /// Whether the instance can identify callers only if the other authentication plugins on the route allow anonymous
    /// requests.
    pub needs_anonymous: bool,
}

impl InstanceLint {
    pub fn warning_if(is_mistake: bool, code: Code, field: &'static str, message: &'static str) -> Self {
        InstanceLint {
            warning: is_mistake.then_some((code, field, message)),
            ..InstanceLint::default()
        }
    }

    /// Returns the lint facts for a rate limiting plugin. `has_local_quota` says whether it counts a day or longer in memory.
    pub fn of_limit(instance: &Value, counts_by_path: bool, has_local_quota: bool) -> Self {
        let path = instance["config"]["path"].as_str();
        let useless_path = (path.is_some() && !counts_by_path).then_some((
            Code::NoEffect,
            "config.path",
            "does not narrow the limit to this path, because requests are not counted by `path`",
        ));
        let local_quota = has_local_quota.then_some((
            Code::LocalQuota,
            "config",
            "has a limit for a day or longer that each node counts by itself, and forgets when it restarts",
        ));
        InstanceLint {
            counted_path: path.filter(|_| counts_by_path).map(str::to_owned),
            warning: useless_path.or(local_quota),
            ..InstanceLint::default()
        }
    }

    /// Returns the lint facts for a login plugin that has `config.redirect_uri`.
    pub fn of_login(instance: &Value, logs_in: bool) -> Self {
        let uris = crate::record::values_at(instance, "config.redirect_uri").into_iter();
        InstanceLint {
            redirect_uris: uris
                .filter(|_| logs_in)
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect(),
            ..InstanceLint::default()
        }
    }
}
