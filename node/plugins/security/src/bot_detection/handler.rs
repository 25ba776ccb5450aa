//! Checks the `User-Agent`: first `allow`, then `deny`, then the list of known bots.

use super::known;
use regex::RegexSet;
use serde::Deserialize;
use troop_plugin_api::{AccessResult, Exchange, Handler, Misconfigured, Phases, Reason, Refused, Reply};
use troop_plugins_shared::{
    config::wrong,
    pattern::{HEADER_STEPS_MAX, Pattern, Undecided},
    stop::refuse,
};

#[derive(Deserialize)]
pub(super) struct Options {
    allow: Vec<String>,
    deny: Vec<String>,
}

pub(super) struct BotCheck {
    allow: Patterns,
    deny: Patterns,
}

impl BotCheck {
    pub fn configure(config: Options) -> Result<Self, Misconfigured> {
        let patterns = |field, list: Vec<String>| {
            Patterns::new(&list).ok_or_else(|| wrong(field, "not a list of regular expressions"))
        };
        Ok(BotCheck {
            allow: patterns("allow", config.allow)?,
            deny: patterns("deny", config.deny)?,
        })
    }

    /// Whether this user agent is allowed. A regex search that hits its backtracking limit counts against the client.
    fn admits(&self, agent: &str) -> bool {
        self.allow.search(agent).any(|found| found == Ok(true))
            || (self.deny.search(agent).all(|found| found == Ok(false)) && !known::is_known(agent))
    }
}

struct Patterns {
    /// The patterns that need no backtracking. They are matched in one pass, because bot lists have hundreds of
    /// entries. It is `None` if there are no such patterns, because even an empty set takes 7 KiB.
    linear: Option<RegexSet>,
    backtracking: Vec<Pattern>,
}

impl Patterns {
    fn new(texts: &[String]) -> Option<Self> {
        let (mut linear, mut backtracking) = (Vec::new(), Vec::new());
        for text in texts {
            match Pattern::new(text, HEADER_STEPS_MAX).ok()? {
                Pattern::Linear(regex) => linear.push(regex.as_str().to_owned()),
                pattern @ Pattern::Backtracking(_) => backtracking.push(pattern),
            }
        }
        let linear = (!linear.is_empty())
            .then(|| RegexSet::new(linear))
            .transpose()
            .ok()?;
        Some(Patterns { linear, backtracking })
    }

    fn search(&self, agent: &str) -> impl Iterator<Item = Result<bool, Undecided>> {
        let others = self
            .backtracking
            .iter()
            .map(move |pattern| pattern.is_match(agent));
        self.linear
            .iter()
            .map(move |set| Ok(set.is_match(agent)))
            .chain(others)
    }
}

impl Handler for BotCheck {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let mut agents = Vec::new();
        exchange.request.each_header("user-agent", &mut |value| {
            agents.push(String::from_utf8_lossy(value).trim().to_owned())
        });
        let (reply, refused) = match agents.as_slice() {
            [] => return AccessResult::CONTINUE,
            [agent] if self.admits(agent) => return AccessResult::CONTINUE,
            [_] => (Reply::error(403, "Forbidden"), Reason::UserAgentDenied.into()),
            _ => (
                Reply::error(400, "Only one User-Agent header allowed"),
                Refused::because(Reason::InvalidRequest, "it has several user agents"),
            ),
        };
        AccessResult::Done(Ok(refuse(exchange, reply, refused)))
    }
}

#[cfg(test)]
mod tests {
    use crate::bot_detection::BotDetection;
    use serde_json::json;
    use troop_plugins_testing::{TestExchange, configured};

    fn check(agents: &[&'static str], refused: Option<u16>) {
        let exchange = TestExchange {
            target: "/x",
            headers: agents.iter().map(|agent| ("user-agent", *agent)).collect(),
            ..TestExchange::default()
        };
        let config =
            json!({"allow": ["Googlebot"], "deny": ["evil", "shop(?!-app)", "(?=z)(z+)+$", "^x\\d+"]});
        let result = exchange.run(&*configured(&BotDetection, config));
        assert_eq!(result.refused().map(|(status, _)| status), refused, "{agents:?}");
    }

    #[test]
    fn allow_precedes_deny_and_deny_precedes_the_known_bots() {
        check(&["Googlebot/2.1"], None);
        check(&["Googlebot evil"], None);
        check(&["an evil one"], Some(403));
        check(&["x12"], Some(403));
        check(&["ax12"], None);
        check(&["EVIL"], None);
        check(&["  evil"], Some(403));
        check(&["bingbot/2.0"], Some(403));
    }

    #[test]
    fn a_request_may_have_no_user_agent_but_not_two() {
        check(&[], None);
        check(&["a", "b"], Some(400));
    }

    #[test]
    fn a_pattern_can_look_ahead_and_an_undecided_search_refuses() {
        check(&["shop-app"], None);
        check(&["shop-scan"], Some(403));
        check(&["zzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzz!"], Some(403));
    }
}
