//! What a plugin tells the lint about one of its instances. The lint compares the instances that meet on a route by
//! these facts, and so needs no plugin's name.

use crate::warning_code::Code;
use serde_json::Value;

/// Takes the whole record of an enabled instance.
pub type LintRule = fn(&Value) -> InstanceLint;

#[derive(Clone, Debug, Default)]
pub struct InstanceLint {
    /// A mistake that the instance shows by itself: a code, a field and a message.
    pub warning: Option<(Code, &'static str, &'static str)>,
    /// The providers whose costs it limits without a condition; the empty text stands for all.
    pub limited_providers: Vec<String>,
    /// The providers of its models that have no prices.
    pub unpriced_providers: Vec<String>,
    /// The URLs in `config.redirect_uri`, if browsers come back to them after a login.
    pub redirect_uris: Vec<String>,
    /// The path in `config.path`, if its requests share one counter. Other requests are counted by client address.
    pub counted_path: Option<String>,
    pub serves_tools: bool,
    /// It accepts tokens that were issued for other applications.
    pub takes_any_audience: bool,
    /// It identifies callers only if the authentication beside it lets requests without credentials pass.
    pub needs_anonymous: bool,
}

impl InstanceLint {
    pub fn warning_if(is_mistake: bool, code: Code, field: &'static str, message: &'static str) -> Self {
        InstanceLint {
            warning: is_mistake.then_some((code, field, message)),
            ..InstanceLint::default()
        }
    }

    /// For a plugin that limits rates and has `config.path`.
    pub fn of_limit(instance: &Value, counts_by_path: bool) -> Self {
        let path = instance["config"]["path"].as_str();
        let message = "does not narrow the limit to this path, because requests are not counted by `path`";
        InstanceLint {
            counted_path: path.filter(|_| counts_by_path).map(str::to_owned),
            ..InstanceLint::warning_if(
                path.is_some() && !counts_by_path,
                Code::NoEffect,
                "config.path",
                message,
            )
        }
    }

    /// For a plugin that has `config.redirect_uri`.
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
