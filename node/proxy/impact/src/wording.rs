//! Writes an effect as the predicate of a sentence, such as "would get 404". Nothing reads these texts to make a decision.

use crate::effect::{Certainty, Consequence, Effect, Excess, LostCertificate, PluginChange, Unchecked, What};
use std::fmt;

const DEPENDING: &str = "depending on header values, queries or client addresses";

/// How certain a statement is.
#[derive(Clone, Copy)]
enum Verb {
    Would,
    May,
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let What::Access(widening) = &self.what {
            return widening.fmt(f);
        }
        match self.statement() {
            (Verb::Would, rest) if self.is_partial => write!(f, "would in part {rest}"),
            (Verb::Would, rest) => write!(f, "would {rest}"),
            (Verb::May, rest) => write!(f, "may {rest}"),
        }
    }
}

impl Effect {
    /// Returns what has not been checked, as the subject of a sentence, if this effect names that.
    pub(crate) fn unchecked_subject(&self) -> Option<String> {
        let plugin = self.plugin.as_deref().unwrap_or_default();
        Some(match &self.what {
            What::Unchecked(unchecked) => unchecked.subject(plugin),
            What::Exceeds(excess) => field_name(excess.owner, &excess.field, plugin),
            What::UntriedAddress { server, .. } => format!("the address {server}"),
            What::FailsHealthCheck { upstream, .. } => format!("the health checks of upstream {upstream}"),
            What::OtherService { name, .. } => format!("service {name}"),
            What::HiddenRequests { .. } => "the effect on other routes".to_owned(),
            What::OtherRedirect => "the new redirect".to_owned(),
            What::PerhapsOtherPath => "the new path".to_owned(),
            What::PerhapsAnswered
            | What::PerhapsRefused
            | What::EmptyUpstream { .. }
            | What::Passes { .. } => plugin.to_owned(),
            _ => return None,
        })
    }

    /// Returns the subject of the sentence, if the effect is about an entity and not about requests.
    pub(crate) fn entity(&self) -> Option<String> {
        match &self.what {
            What::LosesCertificate(LostCertificate::OfListener(name)) => Some(format!("listener {name}")),
            What::LosesCertificate(LostCertificate::OfServerName(name)) => {
                Some(format!("server name {name}"))
            }
            _ => None,
        }
    }

    fn statement(&self) -> (Verb, String) {
        let plugin = self.plugin.as_deref().unwrap_or_default();
        let would = |rest: &str| (Verb::Would, rest.to_owned());
        let may = |rest: &str| (Verb::May, rest.to_owned());
        match &self.what {
            What::Access(widening) => would(&widening.to_string()),
            What::NoRoute => would("get 404"),
            What::LosesRoute => would("lose their route"),
            What::HiddenService => would("go to a service that this role does not see"),
            What::HiddenRequests { is_certain } => (
                if *is_certain { Verb::Would } else { Verb::May },
                "harm requests of routes that this role does not see".to_owned(),
            ),
            What::NewlyRouted(name) => would(&format!("go to route {name} instead of getting 404")),
            What::OtherRoute(name) => would(&format!("go to route {name}")),
            What::UnsampledValues { is_serious: true } => {
                may(&format!("be harmed, {DEPENDING}, which are not sampled"))
            }
            What::UnsampledValues { is_serious: false } => {
                may(&format!("be handled differently, {DEPENDING}"))
            }
            What::WrongProtocol => would("be refused or redirected for their protocol"),
            What::OtherPath => would("reach their service with another path"),
            What::PerhapsOtherPath => may("reach their service with another path"),
            What::Redirected => would("be redirected"),
            What::OtherRedirect => would("be redirected differently"),
            What::Answered => would(&format!("be answered by {plugin}")),
            What::PerhapsAnswered => may(&format!("be answered by {plugin}, {DEPENDING}")),
            What::NoService(status) => would(&format!("get {status}, because the route has no service")),
            What::NoTargets(name) => would(&format!("get 503, because upstream {name} has no targets")),
            What::UnreachableThreshold(name) => would(&format!(
                "get 503, because the healthy share of upstream {name} can never exceed its healthchecks.threshold"
            )),
            What::LosesUpstream(name) => would(&format!(
                "lose upstream {name}, and its name would be sought in the DNS"
            )),
            What::EmptyUpstream { is_certain } => (
                if *is_certain { Verb::Would } else { Verb::May },
                format!("get 503 where {plugin} sends them to an upstream without targets"),
            ),
            What::OtherService { name, .. } => would(&format!("go to another service, {name}")),
            What::OtherSplit => would("be split differently between services"),
            What::OtherAddress { from, to } => would(&format!("go to {to} instead of {from}")),
            What::OtherTargets(name) => would(&format!(
                "be balanced over other targets or weights of upstream {name}"
            )),
            What::MustPass => would(&format!("have to pass {plugin}")),
            What::PerhapsRefused => would(&format!(
                "meet a changed {plugin}, and the sample cannot tell whether they pass"
            )),
            What::Passes {
                change,
                is_known: true,
            } => would(&format!("{} {plugin}", change.verb())),
            What::Passes { change, .. } => {
                would(&format!("{} {plugin}, whose effect is unknown", change.verb()))
            }
            What::LosesCors(None) => would("lose cors, which pages of other origins need"),
            What::LosesCors(Some(route)) => would(&format!(
                "lose cors by going to route {route}, which pages of other origins need"
            )),
            What::OtherSettings => would("meet other filters, timeouts or retries"),
            What::Edited if plugin.is_empty() => would("reach their service with edited headers"),
            What::Edited => would(&format!(
                "reach their service with headers or a query edited by {plugin}"
            )),
            What::MoreResponseHeaders if plugin.is_empty() => would("get more response headers"),
            What::MoreResponseHeaders => would(&format!("get more response headers from {plugin}")),
            What::Unchecked(unchecked) => unchecked.statement(plugin),
            What::Exceeds(excess) => excess.statement(plugin),
            What::UntriedAddress {
                server,
                was_tried: false,
            } => would(&format!(
                "go to {server}, which no recent request of their service has tried"
            )),
            What::UntriedAddress { server, .. } => may(&format!(
                "go to {server}, which has recently failed more often or been slower than the other targets"
            )),
            What::FailsHealthCheck {
                upstream,
                reason,
                is_for_all: true,
            } => would(&format!(
                "get 503, because all targets of upstream {upstream} fail its new health check ({reason})"
            )),
            What::FailsHealthCheck { upstream, reason, .. } => would(&format!(
                "lose the targets of upstream {upstream} that fail its new health check ({reason})"
            )),
            What::LocksOut => would("be refused, because their consumer would lose its access"),
            What::LosesCertificate(lost) => would(&lost.statement(plugin)),
        }
    }
}

impl PluginChange {
    fn verb(self) -> &'static str {
        match self {
            PluginChange::Added => "also go through",
            PluginChange::Changed => "meet a changed",
            PluginChange::Removed => "no longer go through",
        }
    }
}

impl Unchecked {
    fn subject(&self, plugin: &str) -> String {
        match self {
            Unchecked::Field(owner, field) | Unchecked::MissingCounts(owner, field) => {
                field_name(*owner, field, plugin)
            }
            Unchecked::EarlierUse(field) => field_name(None, field, plugin),
            Unchecked::Plugin(_) => plugin.to_owned(),
            Unchecked::UpstreamOfPlugin => format!("the upstream that {plugin} chooses"),
            Unchecked::PluginsOfConsumers => "the plugins of single consumers".to_owned(),
            Unchecked::Affinity(name) => format!("the sessions at the targets of upstream {name}"),
            Unchecked::HealthChecks(name) | Unchecked::PassiveFailures(name) => {
                format!("the health checks of upstream {name}")
            }
            Unchecked::OfConsumer(entity) => match entity.as_str() {
                "consumers" => "the changed consumer".to_owned(),
                "groups" => "the changed groups".to_owned(),
                _ => "the changed credential".to_owned(),
            },
            Unchecked::Unsampled => "the new routing".to_owned(),
            Unchecked::NewLogin => "the new credential".to_owned(),
            Unchecked::SharedCounters => format!("the counters that {plugin} shares"),
            Unchecked::NewServerName(name) => format!("the certificate for {name}"),
        }
    }

    fn statement(&self, plugin: &str) -> (Verb, String) {
        let subject = self.subject(plugin);
        let reason = match self {
            Unchecked::Field(..) => {
                return (
                    Verb::Would,
                    format!("meet a change of {subject}, which was not checked"),
                );
            }
            Unchecked::Plugin(change) => {
                return (
                    Verb::Would,
                    format!("{} {plugin}, which was not checked", change.verb()),
                );
            }
            Unchecked::NewServerName(_) => {
                return (
                    Verb::Would,
                    format!("get another certificate, and {subject} was not checked"),
                );
            }
            Unchecked::Affinity(name) => {
                return (
                    Verb::May,
                    format!("leave the target of upstream {name} that has their session"),
                );
            }
            Unchecked::UpstreamOfPlugin | Unchecked::PluginsOfConsumers | Unchecked::SharedCounters => {
                "which the preview does not follow"
            }
            Unchecked::Unsampled => "because they were counted but are missing from the sample",
            Unchecked::NewLogin => "because its consumer would fare worse if they already send it",
            Unchecked::HealthChecks(_) => "which could not be tried",
            Unchecked::PassiveFailures(_) => "which would count some recent responses as failures",
            Unchecked::OfConsumer(_) => "because the counts do not show what each request used",
            Unchecked::EarlierUse(_) => "because their callers' use before the last hour counts too",
            Unchecked::MissingCounts(..) => {
                "which was not checked, because the counts of their route are incomplete"
            }
        };
        (Verb::May, format!("be affected by {subject}, {reason}"))
    }
}

impl Excess {
    fn statement(&self, plugin: &str) -> (Verb, String) {
        let name = field_name(self.owner, &self.field, plugin);
        let consequence = match self.consequence {
            Consequence::Refused => format!("be refused by {name}"),
            Consequence::TimedOut => format!("time out at {name}"),
            Consequence::NotRetried => format!("fail, because {name} allows fewer attempts"),
        };
        match self.certainty {
            Certainty::Possible => (
                Verb::May,
                format!("{consequence}, which the counts cannot rule out"),
            ),
            Certainty::Projected { is_steady } => (
                if is_steady { Verb::Would } else { Verb::May },
                format!("{consequence} if they go on at their recent rate"),
            ),
            Certainty::Counted {
                projected_percent: None,
            } => (Verb::Would, consequence),
            Certainty::Counted {
                projected_percent: Some(percent),
            } => (
                Verb::Would,
                format!(
                    "{consequence}; at their recent rate, these callers would lose {percent} % of their requests"
                ),
            ),
        }
    }
}

impl LostCertificate {
    fn statement(&self, plugin: &str) -> String {
        match self {
            LostCertificate::OfPlugin(host) => format!("lose the certificate that {plugin} has for {host}"),
            LostCertificate::NotRenewed(host) => {
                format!("no longer get the certificate for {host} renewed by {plugin}")
            }
            LostCertificate::OfListener(_) => {
                "get a certificate that covers none of its present names".to_owned()
            }
            LostCertificate::OfServerName(_) => "get a certificate that does not cover it".to_owned(),
        }
    }
}

fn field_name(owner: Option<&str>, field: &str, plugin: &str) -> String {
    match owner {
        Some("plugin") => format!("{plugin}'s {field}"),
        Some(entity) => format!("the {entity}'s {field}"),
        None => format!("{plugin}'s config.{field}"),
    }
}
