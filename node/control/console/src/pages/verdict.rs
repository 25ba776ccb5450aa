//! Renders the cluster's health verdict and the status of its nodes.

use crate::{icons::Icon, titles::capitalized};
use maud::{Html, html};
use troop_api_types::cluster::{ClusterStatus, MemberStatus, Reason, Severity};

pub(super) const STATUS: &str = "/troop/status";

/// Renders the summary of the health verdict, which says how many node failures the cluster tolerates.
pub(super) fn summary(status: &ClusterStatus) -> Html {
    html! { p.hint { "Verdict: " (status.verdict.summary) "." } }
}

/// Renders a notice for each problem of the cluster, with a link if it concerns a service. Renders nothing for a
/// healthy cluster.
pub(super) fn reasons(status: &ClusterStatus) -> Html {
    let reasons = &status.verdict.reasons;
    // A target that is down shares the banner of the service that fails because of it.
    let service_of = |reason: &Reason| reason.target.as_ref()?.failing_service;
    let is_shared = |sentence: &&String| {
        reasons
            .iter()
            .any(|reason| service_of(reason).is_some() && sentence.starts_with(&reason.message))
    };
    html! { @for sentence in status.warnings.iter().filter(|sentence| !is_shared(sentence)) {
        // If many reasons share one code, the last sentence only gives their number, and so matches no reason.
        @let reason = reasons.iter().find(|reason| sentence.starts_with(&reason.message));
        @let is_error = reason.is_some_and(|reason| reason.severity == Severity::Error);
        div.notice.bad[is_error].warn[!is_error] {
            (Icon::Alert)
            // The hint about a CLI command is left out, because the service's page offers the same information.
            @if let Some((service, message)) = reason.and_then(|reason| Some((reason.service?, &reason.message))) {
                div {
                    (capitalized(message)) "."
                    @for target in reasons.iter().filter(|reason| service_of(reason) == Some(service)) { " " (capitalized(&target.message)) "." }
                }
                a.button.quiet.small href=(format!("/entities/services/{service}")) { "Open the service" }
            } @else { div { (warning(sentence)) } }
        }
    } }
}

/// Renders a warning, with the commands in backticks formatted as code.
fn warning(sentence: &str) -> Html {
    html! { @for (at, part) in sentence.split('`').enumerate() { @if at % 2 == 1 { code { (part) } } @else { (part) } } }
}

pub(super) fn role(status: &ClusterStatus, member: &MemberStatus) -> Html {
    html! {
        @if status.leader == Some(member.id) && member.responds() { span.badge.info { "leader" } } @else { (member.role.as_str()) }
        @if !member.responds() { " " span.badge.bad { "no answer" } }
    }
}

/// Formats an optional number for a table cell, using a dash if it is unknown.
pub(super) fn figure(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "–".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_in_a_warning_are_code_and_names_are_escaped() {
        let shown = warning("<b> is lost: run `troop node remove 7`.").into_string();
        assert_eq!(shown, "&lt;b&gt; is lost: run <code>troop node remove 7</code>.");
    }
}
