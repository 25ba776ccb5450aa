//! The configuration history pages: the list of revisions, their diffs, and rollbacks. A rollback either undoes one
//! revision or restores the state at a revision, and is previewed first.

use crate::{
    admin_api::{AdminApi, Refused, escape, typed},
    badges::{operation, planned, time_at},
    change_options,
    differences::differences,
    headings::{above, heading, manual_link},
    icons::Icon,
    impact,
    json::counted,
    page_request::{Page, PageError, PageRequest, PageResult, Reply},
    references::{Names, Reference},
    schema::Kinds,
    titles,
};
use http::{HeaderMap, Method, StatusCode};
use maud::{Html, html};
use serde_json::json;
use troop_api_types::history::{
    ChangeList, Counts, Entry, EntryRecord, HistoryPage, RevisionHead, RollbackHead, RolledBack,
};

const REVISIONS_PER_PAGE: usize = 50;
/// The maximum number of entities that the history list names for each revision.
const RECORDS_NAMED: usize = 3;

pub(crate) async fn reply(request: &PageRequest, segments: &[&str]) -> PageResult {
    let is_post = request.method == Method::POST;
    match segments {
        [] if !is_post => list(request).await,
        [revision] if !is_post => show(request, revision).await,
        [revision, mode @ ("undo" | "restore")] => rollback(request, revision, mode).await,
        _ => Err(PageError::NotFound),
    }
}

async fn list(request: &PageRequest) -> PageResult {
    let mut path = format!("/troop/history?size={REVISIONS_PER_PAGE}");
    for name in ["entity", "before", "since"] {
        if let Some(value) = request.query.get(name) {
            path += &format!("&{name}={}", escape(value));
        }
    }
    let kinds = Kinds::read(&request.api).await?;
    let history = match request.api.get_as::<HistoryPage>(&path).await {
        // The filter is user input, so an invalid one is reported on the page instead of failing the whole page.
        Err(refused) if matches!(refused.status, StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND) => {
            Err(refused)
        }
        history => Ok(history?),
    };
    let is_filtered = ["entity", "since"]
        .iter()
        .any(|name| request.query.get(name).is_some());
    let content = html! {
        (heading("History", &html! { "Every change of the configuration is a revision." (manual_link("guides/history")) },
            &html! { a.button.quiet href="/guards" { (Icon::Guard) "Guarded changes" } }))
        form.row action="/history" {
            label.inline for="entity" { "Changes of" }
            input #entity name="entity" value=[request.query.get("entity")] placeholder="everything" list="entities" autocomplete="off" size="24";
            datalist #entities { @for kind in &kinds.all { option value=(kind.schema) { (kind.title()) } } }
            label.inline for="since" { "since" }
            input #since name="since" value=[request.query.get("since")] placeholder="the beginning" list="ages" autocomplete="off" size="14";
            datalist #ages { option value="1h" { "an hour" } option value="1d" { "a day" } option value="7d" { "a week" } option value="30d" { "a month" } }
            button.quiet { "Show" }
            @if is_filtered { a href="/history" { "Show all" } }
            span.hint { "One entity: " code { "routes/NAME" } }
        }
        @match &history {
            Err(refused) => p.error role="alert" { (refused.message()) },
            Ok(history) => {
                section #revisions data-live[request.query.get("before").is_none()] { (entries(&request.api, &kinds, &history.data).await) }
                // The Admin API's next page, `/troop/history?before=…`, corresponds to `/history?before=…` in the
                // console.
                @if let Some(next) = history.next.as_ref().and_then(|next| next.strip_prefix("/troop")) { p { a.button.quiet href=(next) { "Older" } } }
                @else if history.first_revision != 1 { p.hint { "Older changes were removed." } }
            },
        }
    };
    Ok(Page::new("History", content).into())
}

pub(crate) async fn entries(api: &AdminApi, kinds: &Kinds, entries: &[Entry]) -> Html {
    let named = entries
        .iter()
        .flat_map(|entry| entry.records.iter().take(RECORDS_NAMED));
    let wanted = named.flat_map(|record| places(record).into_iter().chain([reference(record)]));
    let mut names = Names::read(api, kinds, wanted.collect()).await;
    for record in entries.iter().flat_map(|entry| &entry.records) {
        if let Some(name) = &record.name {
            names.add(reference(record), name);
        }
    }
    html! {
        @if entries.is_empty() { p.empty { "No changes." } }
        @else { ol.changes.card { @for entry in entries { li { (one_entry(api, &names, entry)) } } } }
    }
}

fn reference(record: &EntryRecord) -> Reference {
    (record.entity.clone(), record.id.clone().unwrap_or_default())
}

fn places(record: &EntryRecord) -> Vec<Reference> {
    let parents = record.parents.iter();
    parents
        .map(|parent| (parent.entity.clone(), parent.id.clone()))
        .collect()
}

fn one_entry(api: &AdminApi, names: &Names, entry: &Entry) -> Html {
    let revision = entry.head.revision;
    let others = entry
        .changes
        .saturating_sub(entry.records.len().min(RECORDS_NAMED) as u64);
    html! {
        a.revision href=(format!("/history/{revision}")) aria-label=(format!("Revision {revision}")) { (revision) }
        div {
            @for record in entry.records.iter().take(RECORDS_NAMED) { div {
                (operation(record.operation)) " " (titles::one(&record.entity)) " "
                // Prefer the name that the entity had at that revision.
                strong { @match &record.name { Some(name) => span.name { (name) }, None => (names.link(&reference(record))) } }
                (names.place(&record.entity, &places(record)))
            } }
            @if entry.records.is_empty() { "A change of " (counted(others, "entity")) }
            div.hint {
                @if others > 0 && !entry.records.is_empty() { "and " (others) " more, " }
                (author(&entry.head))
            }
        }
        @if api.is_admin() {
            a.button.quiet.small href=(format!("/history/{revision}/undo")) aria-label=(format!("Undo revision {revision}")) { "Undo" }
        }
    }
}

/// Renders the time, the author and the comment of a revision.
fn author(head: &RevisionHead) -> Html {
    html! {
        @if let Some(at) = head.at { (time_at(at as u64)) } @else { "–" }
        " by " (head.actor.as_deref().unwrap_or("–"))
        @if let Some(comment) = &head.comment { ": " (comment) }
    }
}

/// Renders the last change of one entity, which was made at `revision`, for that entity's page. Earlier changes are
/// behind a link, because the history has no index by entity and is read whole to find them.
pub(crate) async fn of_record(
    request: &PageRequest,
    kinds: &Kinds,
    (schema, id): (&str, &str),
    revision: Option<u64>,
) -> Result<Html, Refused> {
    // The section is omitted if the user's role may not read the history.
    if !request.api.sees_all() {
        return Ok(html! {});
    }
    let mut last = Vec::new();
    if let Some(revision) = revision {
        let since = revision.saturating_sub(1);
        let path = format!(
            "/troop/history?size=1&run_time=1&since={since}&before={}",
            revision + 1
        );
        let history = request.api.find_as::<HistoryPage>(&path).await?;
        last.extend(history.into_iter().flat_map(|history| history.data));
    }
    // For a large revision, list only this entity. The first few entities of that revision would be unrelated to it.
    for entry in last
        .iter_mut()
        .filter(|entry| entry.changes > RECORDS_NAMED as u64)
    {
        entry.records.retain(|record| record.id.as_deref() == Some(id));
    }
    Ok(html! {
        div.title {
            h2 { "Last change" }
            a href=(format!("/history?entity={}", escape(&format!("{schema}/{id}")))) { "All changes" }
        }
        @if last.is_empty() { p.empty { "The history does not have it any more." } }
        @else { (entries(&request.api, kinds, &last).await) }
    })
}

async fn show(request: &PageRequest, revision: &str) -> PageResult {
    let change: ChangeList<RevisionHead> = request
        .api
        .get_as(&format!("/troop/history/{}", escape(revision)))
        .await?;
    let actions = html! { @if request.api.is_admin() {
        a.button.quiet href=(format!("/history/{revision}/restore")) { "Undo all later changes" }
        a.button href=(format!("/history/{revision}/undo")) { "Undo this change" }
    } };
    let title = format!("Revision {revision}");
    let content = html! {
        (above("/history", "History"))
        (heading(&title, &author(&change.head), &actions))
        (differences(&request.api, &change.changes, operation).await)
    };
    Ok(Page::new(title, content).into())
}

/// Summarizes the counts of a change, as in `This changes 3 entities at once: 1 created, 2 deleted.`
pub(crate) fn summary(counts: Counts) -> String {
    let total = counted(counts.total(), "entity");
    let counts = [
        (counts.create, "created"),
        (counts.update, "changed"),
        (counts.delete, "deleted"),
    ];
    let parts = counts.iter().filter(|(count, _)| *count > 0);
    let parts: Vec<String> = parts.map(|(count, word)| format!("{count} {word}")).collect();
    format!("This changes {total} at once: {}.", parts.join(", "))
}

async fn rollback(request: &PageRequest, revision: &str, mode: &str) -> PageResult {
    let is_undo = mode == "undo";
    let goal = if is_undo { "only" } else { "to" };
    let path = "/troop/history/rollback";
    let mut failure = None;
    if request.method == Method::POST {
        // `if_revision` prevents the rollback from overwriting changes that were made after the preview, which the user
        // has not seen.
        let form = &request.form;
        let body = json!({ goal: revision, "if_revision": form.get("if_revision"), "comment": change_options::comment(form) });
        match request
            .api
            .send_as::<RolledBack>(Method::POST, &change_options::path(path, form), &body)
            .await
        {
            Ok(done) => return Ok(Reply::SeeOther(format!("/history/{}", done.head.revision))),
            Err(refused) => failure = Some(refused),
        }
    }
    let mut preview = request
        .api
        .preview(Method::POST, path, &json!({ goal: revision }), HeaderMap::new())
        .await;
    // A node that could not load its configuration cannot compute the impact. A rollback is the fix for that, so the
    // preview continues without the impact.
    let is_unknown = matches!(&preview, Err(refused) if refused.status == StatusCode::SERVICE_UNAVAILABLE);
    if is_unknown {
        preview = request.api.dry_run(path, &json!({ goal: revision })).await;
    }
    let impact = preview.as_ref().ok().and_then(impact::read);
    let preview = preview.and_then(typed::<ChangeList<RollbackHead>>);
    let title = if is_undo {
        format!("Undo revision {revision}?")
    } else {
        format!("Undo all changes after revision {revision}?")
    };
    // Only an undo links back to the revision. The target of a restore may have changed no entities, and then has no
    // page.
    let origin = if is_undo {
        format!("/history/{revision}")
    } else {
        "/history".to_owned()
    };
    let content = html! {
        h1 { (title) }
        @if let Some(failure) = &failure { p.error role="alert" { (failure.explained("Nothing was changed")) } }
        @match &preview {
            Err(refused) => {
                p.error role="alert" { (refused.reason()) }
                (instead(revision, is_undo))
                p { a href=(origin) { "Back" } }
            },
            Ok(preview) if preview.changes.is_empty() => {
                p { "Nothing would change: the configuration is as it was then." }
                p { a href="/history" { "Back" } }
            },
            Ok(preview) => {
                form.card method="post" action=(request.address) {
                    input type="hidden" name="if_revision" value=(preview.head.revision);
                    p { (summary(preview.counts)) }
                    (impact::shown(impact.as_ref()))
                    @if is_unknown { p { "The node cannot tell what this would do to recent requests." } }
                    (change_options::inputs(&request.form))
                    div.save { button.danger[impact::needs_attention(impact.as_ref())] { "Undo" } a href=(origin) { "Cancel" } }
                }
                (differences(&request.api, &preview.changes, planned).await)
            },
        }
    };
    Ok(Page::new(title, content).into())
}

/// When undoing a single revision fails, suggests undoing it together with all later revisions, which may depend on it.
fn instead(revision: &str, is_undo: bool) -> Html {
    let before = revision
        .parse::<u64>()
        .ok()
        .and_then(|revision| revision.checked_sub(1));
    html! {
        @if let Some(before) = before.filter(|before| is_undo && *before > 0) {
            p { "If later changes need this one, " a href=(format!("/history/{before}/restore")) { "undo it with all that came after it" } "." }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example_api::{json_response, response_to, text};
    use bytes::Bytes;
    use http::Request;

    #[test]
    fn the_comment_of_a_refused_undo_is_kept() {
        let respond = |request: &Request<Bytes>| match request.uri().query() {
            Some("dry_run=1&impact=1") => {
                let changes = json!([{ "operation": "update", "entity": "routes", "id": "1", "name": "cart", "fields": [] }]);
                json_response(
                    200,
                    &json!({ "revision": 9, "point": 4, "update": 1, "changes": changes }),
                )
            }
            _ => json_response(412, &json!({ "message": "the configuration has changed" })),
        };
        let form = "if_revision=8&change:comment=a+mistake";
        let page = text(&response_to(respond, "/history/5/undo", Some(form)));
        assert!(
            page.contains("the configuration has changed") && page.contains("value=\"a mistake\""),
            "{page}"
        );
    }

    #[test]
    fn an_undo_is_offered_while_its_impact_is_unknown() {
        let respond = |request: &Request<Bytes>| match request.uri().query() {
            Some("dry_run=1") => {
                let changes = json!([{ "operation": "update", "entity": "routes", "id": "1", "name": "cart", "fields": [] }]);
                json_response(
                    200,
                    &json!({ "revision": 9, "point": 4, "update": 1, "changes": changes }),
                )
            }
            Some("dry_run=1&impact=1") => json_response(503, &json!({ "message": "not loaded" })),
            _ => json_response(412, &json!({ "message": "not expected" })),
        };
        let page = text(&response_to(respond, "/history/5/undo", None));
        assert!(
            page.contains("if_revision") && page.contains("cannot tell"),
            "{page}"
        );
    }

    #[test]
    fn a_summary_counts_only_what_happens() {
        assert_eq!(
            summary(Counts {
                create: 1,
                update: 0,
                delete: 2
            }),
            "This changes 3 entities at once: 1 created, 2 deleted."
        );
    }
}
