//! The first step of a rollout: a preview of how the change would affect the recent requests of all nodes. A finding that the
//! preview rates as harmful requires a confirmation, unless it affects no recent request and opens no access.

use super::{ending::one_line, watched_change::WatchedChange};
use crate::{context::ApiContext, error::ApiError};
use std::time::Duration;
use tokio::time::timeout;
use troop_api_types::{
    guards::Rollout,
    impact::{AccessChange, Finding, FindingKind::*},
};
use troop_catalog::{PLUGIN_CODE, decode};
use troop_impact::Change;
use troop_schema::Effect;
use troop_stdx::clock::now_ms;
use troop_store::read;
use troop_writer::guards::PendingChange;

/// The time limit for a preview. It is short because the leader decides no other guard while the preview runs.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of findings, and of changed entities, listed in a rollout's progress. The progress is written to
/// the store every 2 seconds.
const NAMED_MAX: usize = 3;

/// Previews the impact of a rollout and records the result in `progress`. Returns true if no node may serve the change
/// until it is confirmed. Other harmful changes first run in a stage, which shows which callers they reject and whether
/// their backends work.
pub(super) async fn preview(
    api: &ApiContext,
    (change, watched): (&PendingChange, &WatchedChange),
    progress: &mut Rollout,
) -> Result<bool, ApiError> {
    progress.changes = named_changes(api, change)?;
    let of_author = api.of_role(&watched.role);
    let evaluating = of_author.impact(Change::of_ops(change.ops()).collect());
    let (impact, has_traffic) = match timeout(TIMEOUT, evaluating).await {
        Ok(Ok(impact)) => (impact, true),
        _ => (
            of_author
                .impact_without_traffic(Change::of_ops(change.ops()).collect())
                .await?,
            false,
        ),
    };
    let is_complete = has_traffic && impact.sample.nodes_missing.is_empty();
    let moves = impact.findings.iter().filter(|finding| match finding.kind {
        NewlyRouted | NoRoute | OtherRoute | OtherService => true,
        kind => kind == Undecided && finding.plugin.is_none(),
    });
    progress.moved_requests =
        Some(moves.map(|finding| finding.requests).sum()).filter(|sum| is_complete || *sum > 0);
    let harmful = || impact.findings.iter().filter(|finding| finding.harmful);
    let message = |finding: &Finding| one_line(&finding.message);
    let unknown = impact
        .findings
        .iter()
        .filter(|finding| finding.kind == UnknownAccess);
    progress.findings = harmful().chain(unknown).take(NAMED_MAX).map(message).collect();
    let is_limit = |name: &str| api.registry().descriptors().get(name).effect == Effect::Limits;
    let certain = harmful().find(|finding| match finding.kind {
        OpensAccess | RevivesCredential => true,
        LosesCertificate => finding.route.is_none(),
        LosesProtection => !finding.plugin.as_deref().is_some_and(is_limit),
        NoRoute | NoBackend | WrongProtocol | Terminated => finding.requests > 0,
        _ => false,
    });
    let matters = |finding: &&Finding| {
        finding.requests > 0
            || !is_complete
            || matches!(
                finding.kind,
                LosesProtection | OpensAccess | RevivesCredential | LosesCertificate
            )
    };
    // The finding that opens access may be among those that are too many to be listed.
    let may_hide_opening = impact.access == Some(AccessChange::Open)
        && impact.findings_omitted > 0
        && impact.findings.iter().all(|finding| finding.harmful);
    progress.objection = certain.or(harmful().find(matters)).map(message);
    Ok(certain.is_some() || may_hide_opening)
}

fn named_changes(api: &ApiContext, change: &PendingChange) -> Result<Vec<String>, ApiError> {
    let mut names = Vec::new();
    for (entity, id, after) in change.records().take(NAMED_MAX) {
        let record = match after {
            _ if entity == PLUGIN_CODE => None,
            Some(json) => Some(decode(entity, json)?),
            None => read(&*api.whole_store, |view| {
                api.catalog.stored(view, entity, id, now_ms())
            })?,
        };
        let known = api.registry().entity(entity).zip(record);
        let name =
            known.and_then(|(table, record)| troop_declarative::record_name(api.registry(), table, &record));
        names.push(one_line(&format!(
            "{entity}/{}",
            name.unwrap_or_else(|| id.to_string())
        )));
    }
    let more = change.records().count() - names.len();
    names.extend((more > 0).then(|| format!("{more} more")));
    Ok(names)
}
