//! What bundled plugins need of other entities: prices for a limit of costs, and a route for the end of a login.

use serde_json::Value;
use troop_schema::values_at;

#[derive(Clone, Default)]
pub(crate) struct Needs {
    /// The providers whose costs it limits without a condition; the empty text for all.
    limited: Vec<String>,
    /// The providers of its models without prices.
    unpriced: Vec<String>,
    /// The paths of `redirect_uri` that need no normalization.
    pub(crate) callbacks: Vec<String>,
    pub(crate) serves_mcp: bool,
    pub(crate) takes_any_audience: bool,
}

impl Needs {
    pub(crate) fn of(name: &str, config: &Value) -> Self {
        let at = |path: &str| values_at(config, path);
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let is_cost = |limit: &Value| limit["tokens_count_strategy"] == "cost";
        let mut needs = Needs {
            serves_mcp: name == "ai-mcp-proxy" && config["mode"] != "conversion-only",
            takes_any_audience: name == "openid-connect"
                && at("audience_required").is_empty()
                && at("auth_methods")
                    .into_iter()
                    .any(|one| one == "bearer" || one == "introspection"),
            ..Needs::default()
        };
        match name {
            "ai-budget" => {
                let limits_all = at("budgets")
                    .into_iter()
                    .any(|one| is_cost(one) && one["match"].is_null());
                needs.limited.extend(limits_all.then(String::new));
            }
            "ai-rate-limiting-advanced" if at("policies").is_empty() && is_cost(config) => {
                needs
                    .limited
                    .extend(at("llm_providers.name").into_iter().filter_map(text));
            }
            "ai-rate-limiting-advanced" if at("policies.match").is_empty() => {
                needs
                    .limited
                    .extend(at("policies.limits").into_iter().any(is_cost).then(String::new));
            }
            "ai-proxy" | "ai-proxy-advanced" => {
                for model in at("model").into_iter().chain(at("targets.model")) {
                    if model["options"]["input_cost"].is_null() || model["options"]["output_cost"].is_null() {
                        needs.unpriced.extend(text(&model["provider"]));
                    }
                }
            }
            _ if logs_in(name, config) => needs
                .callbacks
                .extend(at("redirect_uri").into_iter().filter_map(path_of)),
            _ => {}
        }
        needs
    }

    pub(crate) fn concerns_prices(&self) -> bool {
        !self.limited.is_empty() || !self.unpriced.is_empty()
    }

    pub(crate) fn lacks_prices_of(&self, proxy: &Needs) -> bool {
        let is_limited = |provider: &String| self.limited.iter().any(|one| one.is_empty() || one == provider);
        proxy.unpriced.iter().any(is_limited)
    }
}

fn logs_in(name: &str, config: &Value) -> bool {
    match name {
        "openid-connect" => values_at(config, "auth_methods")
            .into_iter()
            .any(|one| one == "authorization_code"),
        "oidc" => config["unauth_action"] == "auth" && config["bearer_only"] == "no",
        "oidcify" => config["redirect_unauthenticated"] == true,
        _ => false,
    }
}

fn path_of(uri: &Value) -> Option<String> {
    let (scheme, rest) = uri.as_str()?.split(['?', '#']).next()?.split_once("://")?;
    let path = rest.find('/').map_or("/", |at| &rest[at..]);
    let is_normal = ["%", "//", "/."].into_iter().all(|sign| !path.contains(sign));
    (matches!(scheme, "http" | "https") && is_normal).then(|| path.to_owned())
}
