//! Banners for guarded changes (changes that the cluster may roll back automatically) and for staged roll-outs. Every
//! page shows the pending ones, with buttons to confirm or undo them. The result of a finished one is shown for some
//! minutes, and can be dismissed.

use crate::{
    admin_api::{AdminApi, escape},
    badges::time_at,
    closed_banners::banner_id,
    frame::Frame,
    icons::Icon,
};
use maud::{Html, html};
use troop_api_types::guards::{GuardMeasure, GuardState, GuardedChange, Rollout};
use troop_stdx::clock::now_ms;

/// For how many seconds after the end of its monitoring period the result of a guarded change is shown on every page.
const END_SHOWN_S: u64 = 120;
/// For how many seconds after the change the result is shown if the guard ended long before its monitoring period was
/// over.
const EARLY_END_SHOWN_S: u64 = 600;
/// For how many seconds after its stages and its final monitoring period the result of a roll-out is shown. The exact
/// end time is unknown, because the roll-out may have waited up to ten minutes for traffic.
const ROLLOUT_SHOWN_S: u64 = 600 + END_SHOWN_S;
const BANNERS_MAX: usize = 3;

pub(crate) fn banners(frame: &Frame<'_>, api: &AdminApi) -> Html {
    let now = now_ms() / 1_000;
    let is_open = |guard: &GuardedChange| guard.state == GuardState::Pending || !frame.closed.contains(guard);
    let mut shown: Vec<&GuardedChange> = frame
        .guards
        .iter()
        .filter(|guard| is_news(guard, now) && is_open(guard))
        .collect();
    shown.sort_by_key(|guard| match guard.state {
        GuardState::Pending => 0,
        GuardState::UndoFailed => 1,
        GuardState::Undone => 2,
        GuardState::Inconclusive => 3,
        GuardState::Passed | GuardState::Confirmed => 4,
    });
    // Refresh less often while only a confirmation is awaited. That may take hours, and each refresh renders the whole
    // page.
    let pending = shown
        .iter()
        .filter(|guard| guard.state == GuardState::Pending || guard.is_comparing);
    let every = pending.map(|guard| if guard.is_comparing { 2 } else { 5 }).min();
    html! {
        div #guards data-live data-every=[every] {
            @for guard in shown.iter().take(BANNERS_MAX) { (banner(guard, api, Some(frame.path))) }
            @if !shown.is_empty() { p.hint.ended.on-phones[shown.len() <= BANNERS_MAX] { a href="/guards" { "All guarded changes" } } }
        }
    }
}

fn is_news(guard: &GuardedChange, now: u64) -> bool {
    let age = now.saturating_sub(guard.at as u64);
    let period = guard
        .guard_seconds
        .max(guard.confirm_within_seconds)
        .unwrap_or_default();
    match (guard.state, &guard.rollout) {
        (GuardState::Pending, _) => true,
        (GuardState::Confirmed, _) => guard.is_comparing,
        (_, Some(rollout))
            if age < rollout.stage_seconds * (rollout.stages.len() as u64 + 1) + ROLLOUT_SHOWN_S =>
        {
            true
        }
        _ => age < period + END_SHOWN_S && (age < EARLY_END_SHOWN_S || age >= period),
    }
}

/// Renders the banner of one guarded change or roll-out. If `page` is given, a finished change gets a Close button that
/// returns to that path.
pub(crate) fn banner(guard: &GuardedChange, api: &AdminApi, page: Option<&str>) -> Html {
    let revision = guard.revision;
    let is_same_role = api
        .caller()
        .is_some_and(|caller| caller.role.includes(&guard.role));
    let may_end = api.is_admin() || is_same_role && api.may_write();
    let is_rollout = guard.rollout.is_some();
    let is_waiting = guard
        .rollout
        .as_ref()
        .is_some_and(|rollout| rollout.needs_confirmation);
    // A roll-out appears in the history only once it is committed, under the revision of the commit.
    let committed = guard
        .rollout
        .as_ref()
        .and_then(|rollout| rollout.committed_revision);
    let (kind, in_history, confirm, undo) = match is_rollout {
        true if committed.is_some() => ("Roll-out", committed, "Confirm", "Undo now"),
        true => ("Roll-out", None, "Commit now", "Abort"),
        false => ("Revision", Some(revision), "Confirm", "Undo now"),
    };
    let in_history = in_history.filter(|_| api.sees_all());
    let (class, news) = match guard.state {
        GuardState::Pending if is_waiting => ("warn", "needs a confirmation"),
        GuardState::Pending if committed.is_some() => ("info", "is committed, and is still watched"),
        GuardState::Pending if is_rollout => ("info", "is not committed yet"),
        GuardState::Confirmed if guard.is_comparing => ("info", "was confirmed, and is still watched"),
        GuardState::Passed | GuardState::Confirmed if is_rollout => ("good", "was committed"),
        GuardState::Undone if is_rollout && committed.is_none() => ("bad", "was aborted"),
        GuardState::Pending => ("info", "is guarded"),
        GuardState::Passed => ("good", "passed its guard"),
        GuardState::Confirmed => ("good", "was confirmed"),
        GuardState::Inconclusive => ("warn", "stays, but could not be judged"),
        GuardState::Undone => ("bad", "was undone"),
        GuardState::UndoFailed => ("bad", "could not be undone, and is still in effect"),
    };
    let button = |action: &str, name: &str| {
        html! {
            form method="post" action=(format!("/guards/{revision}/{action}")) {
                button.small.quiet[action == "undo"] aria-label=(format!("{name}: revision {revision}")) { (name) }
            }
        }
    };
    let has_ended = guard.state != GuardState::Pending;
    html! {
        div class={ "notice " (class) @if has_ended { " ended" } } {
            (Icon::Guard)
            div {
                strong {
                    @if let Some(made) = in_history { a href=(format!("/history/{made}")) { (kind) " " (revision) } } @else { (kind) " " (revision) }
                    " " (news)
                    @if let Some(seconds) = guard.remaining_seconds { " (" (seconds / 60) ":" (format!("{:02}", seconds % 60)) " left)" }
                }
                ": " (guard.reason)
                @if let Some(rollout) = &guard.rollout { (stages(rollout, guard.state)) }
                @if !guard.measures.is_empty() { (measures(&guard.measures)) }
                div.hint { (time_at(guard.at as u64)) " by " (guard.actor) @if let Some(comment) = &guard.comment { ": " (comment) } }
            }
            @if !has_ended && may_end {
                div.row { (button("confirm", confirm)) (button("undo", undo)) }
            }
            @if let Some(page) = page.filter(|_| has_ended) {
                form data-close method="post" action=(format!("/close-banner?next={}", escape(page))) {
                    button.small.quiet name="banner" value=(banner_id(guard)) aria-label=(format!("Close: revision {revision}")) { "Close" }
                }
            }
        }
    }
}

fn measures(rows: &[GuardMeasure]) -> Html {
    html! {
        details {
            summary { "Compared measures" }
            div.scroll {
                table {
                    thead { tr { @for heading in GuardMeasure::HEADINGS { th { (heading) } } } }
                    tbody { @for row in rows { tr { @for cell in row.cells() { td { (cell) } } } } }
                }
            }
        }
    }
}

fn stages(rollout: &Rollout, state: GuardState) -> Html {
    let warning = rollout.warning.as_ref().filter(|_| state == GuardState::Pending);
    html! {
        @if !rollout.changes.is_empty() { div { "Changes: " (rollout.changes.join(", ")) } }
        @for finding in &rollout.findings { div { "Preview: " (finding) } }
        @for (at, stage) in rollout.stages.iter().enumerate() {
            @let has_passed = at + 1 < rollout.stages.len() || (rollout.committed_revision.is_some() && state != GuardState::Confirmed);
            div { "Stage " (at + 1) ": " (stage.scope()) @if has_passed { " (passed)" } }
        }
        @if let Some(advice) = rollout.advice { div { "Advice: " (advice.text()) } }
        @if let Some(warning) = warning { div { "Warning: " (warning) } }
    }
}
