//! Finds the first rule that a request matches. If its upstream does not exist, the request fails: the service may be
//! just what it must not reach.

use serde::Deserialize;
use std::collections::BTreeMap;
use troop_plugin_api::{AccessResult, Destination, Exchange, Handler, Phases, PluginError, Request};

#[derive(Deserialize)]
pub(super) struct Config {
    rules: Option<Vec<RuleConfig>>,
}

#[derive(Deserialize)]
struct RuleConfig {
    upstream_name: String,
    condition: BTreeMap<String, String>,
}

pub(super) struct Rules(Vec<Rule>);

struct Rule {
    upstream: String,
    /// Names in lower case, and values.
    headers: Vec<(String, String)>,
}

impl Rules {
    pub fn new(config: Config) -> Self {
        let rules = config.rules.into_iter().flatten().map(|rule| {
            let headers = rule.condition.into_iter();
            Rule {
                upstream: rule.upstream_name,
                headers: headers
                    .map(|(name, value)| (name.to_ascii_lowercase(), value))
                    .collect(),
            }
        });
        Rules(rules.collect())
    }
}

impl Rule {
    fn matches(&self, request: &Request<'_>) -> bool {
        self.headers.iter().all(|(name, value)| {
            // Kong: scripts and plugins write `_` for `-` in the names of headers.
            let with_hyphens = || {
                name.contains('_')
                    .then(|| request.first_header(&name.replace('_', "-")))
            };
            request.first_header(name).or_else(|| with_hyphens().flatten()) == Some(value.as_bytes())
        })
    }
}

impl Handler for Rules {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let Some(Rule { upstream, .. }) = self.0.iter().find(|rule| rule.matches(&exchange.request)) else {
            return AccessResult::CONTINUE;
        };
        if exchange.lookup().has_upstream(upstream) == Some(false) {
            let reason = format!("a rule names the upstream '{upstream}', which does not exist");
            return AccessResult::Done(Err(PluginError::new(reason)));
        }
        exchange.request.edits_mut().upstream_mut().destination =
            Some(Destination::Upstream(upstream.clone()));
        AccessResult::CONTINUE
    }
}
