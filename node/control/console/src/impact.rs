//! Renders the impact that a change would have on recent requests, as a dry run reports it. Only a harmless change is
//! shown in green.

use crate::{headings::manual_link, icons::Icon, titles::capitalized};
use maud::{Html, html};
use serde::Deserialize as _;
use serde_json::Value;
use troop_api_types::impact::{Impact, Verdict};

/// Extracts the impact from the response to a dry run.
pub(crate) fn read(preview: &Value) -> Option<Impact> {
    Impact::deserialize(&preview["impact"]).ok()
}

pub(crate) fn needs_attention(impact: Option<&Impact>) -> bool {
    impact.is_some_and(Impact::needs_attention)
}

pub(crate) fn shown(impact: Option<&Impact>) -> Html {
    let Some(impact) = impact else { return html! {} };
    let (class, icon) = match impact.verdict {
        Verdict::Harmless => ("good", Icon::Good),
        Verdict::Harmful => ("bad", Icon::Alert),
        Verdict::Unknown => ("info", Icon::Alert),
    };
    html! {
        section #impact class={ "impact " (class) } role="status" tabindex="-1" {
            h2 { (icon) "What this would do to access and to recent requests" }
            p { (capitalized(&impact.summary)) "." }
            @if !impact.findings.is_empty() { ul { @for finding in &impact.findings { li {
                @if finding.harmful { span.badge.bad { "harmful" } " " }
                (finding.message)
                @if !finding.examples.is_empty() { div { @for example in &finding.examples { code { (example) } " " } } }
            } } @if impact.findings_omitted > 0 { li { "And " (impact.findings_omitted) " more." } } } }
            p.hint { @if !impact.caveats.is_empty() { "Note: " (impact.caveats.join("; ")) "." } (manual_link("reference/preview")) }
        }
    }
}
