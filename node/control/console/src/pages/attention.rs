//! The overview's list of problems, each with a hint on what to do. It covers the reasons in the cluster's health
//! verdict, and unhealthy targets.

use crate::{
    admin_api::{AdminApi, Refused},
    icons::Icon,
    json::{counted, name_of, rows, text},
    pages::{lint, verdict},
};
use futures_util::future::join_all;
use maud::{Html, html};
use troop_api_types::cluster::{ClusterStatus, ReasonCode};

/// The maximum number of upstreams whose health the overview checks, to keep that page fast. The Targets page covers
/// all of them.
const UPSTREAMS_MAX: usize = 20;
const TARGETS_MAX: usize = 100;

pub(super) async fn section(api: &AdminApi, status: &ClusterStatus) -> Result<Html, Refused> {
    let targets = unhealthy_targets(api, status).await?;
    let mistakes = lint::notices(api).await;
    let reasons = status.verdict.reasons.iter();
    let is_about_targets = reasons
        .clone()
        .any(|reason| reason.code == ReasonCode::TargetDown);
    let is_about_nodes = reasons
        .into_iter()
        .any(|reason| reason.service.is_none() && reason.code != ReasonCode::TargetDown);
    Ok(html! {
        section #attention data-live data-every="3" aria-label="What needs attention" {
            @if status.warnings.is_empty() && targets.is_empty() && mistakes.clone().into_string().is_empty() {
                div.notice.good { (Icon::Good) div { "Everything is in order." } }
            }
            (verdict::reasons(status))
            @for item in targets { div.notice.warn { (Icon::Alert) div { (item) } } }
            (mistakes)
            @if is_about_targets { p { a href="/entities/upstreams" { "Look at the upstreams and their targets" } } }
            @if is_about_nodes { p { a href="/cluster" { @if api.is_admin() { "Manage the nodes" } @else { "Look at the nodes" } } } }
        }
    })
}

/// Describes the unhealthy targets that the verdict does not name, such as those that were marked by hand.
async fn unhealthy_targets(api: &AdminApi, status: &ClusterStatus) -> Result<Vec<Html>, Refused> {
    let reasons = status.verdict.reasons.iter();
    let named = Vec::from_iter(reasons.filter_map(|reason| Some(reason.target.as_ref()?.id.to_string())));
    let upstreams = api.find(&format!("/upstreams?size={UPSTREAMS_MAX}")).await?;
    let upstreams = upstreams.unwrap_or_default();
    let upstreams = rows(&upstreams, "data");
    let health = join_all(upstreams.iter().map(async |upstream| {
        let id = text(&upstream["id"]);
        api.local(&format!("/upstreams/{id}/health?size={TARGETS_MAX}"))
            .await
    }));
    let mut found = Vec::new();
    for (upstream, health) in upstreams.iter().zip(health.await) {
        let health = health.unwrap_or_default();
        let used = rows(&health, "data")
            .iter()
            .filter(|target| target["weight"] != 0 && !named.contains(&text(&target["id"])));
        let broken =
            used.filter(|target| matches!(target["health"].as_str(), Some("UNHEALTHY" | "DNS_ERROR")));
        let broken = broken.count() as u64;
        if broken > 0 {
            found.push(html! {
                (counted(broken, "target")) " of " strong.name { (name_of(upstream)) } @if broken == 1 { " gets" } @else { " get" }
                " no requests. Repair the service there, or " a href=(format!("/entities/upstreams/{}", text(&upstream["id"]))) { "look at its targets" } "."
            });
        }
    }
    Ok(found)
}
