//! The page that imports the configuration of a running Kong. The node connects to a user-supplied address, so only the
//! role `admin` may use it. Nothing is written before the user has seen a dry run. Large configurations need `troop
//! import`.

use crate::{
    admin_api::Refused,
    headings::above,
    page_request::{Page, PageRequest, PageResult},
    service_url, titles,
};
use http::{Method, StatusCode};
use maud::{Html, html};
use std::time::Duration;
use tokio::{sync::Semaphore, task::spawn_blocking};
use troop_api_types::import::ImportReport;
use troop_cli::{ImportRun, import_from_api};

/// An Admin API path that only the role `admin` may read. Requesting it tests whether the user may import.
const ADMIN_ONLY_PATH: &str = "/troop/admin-tokens";
/// The time limit of an import from the console. Users do not wait longer for a page.
const TIME_MAX: Duration = Duration::from_secs(60);
const REFUSED_SHOWN: usize = 50;
/// The value of the button that copies, if the page has shown why the import needs consent.
const CONSENT: &str = "anyway";

/// Allows only one import at a time, because each holds a thread and a page of the source's entities.
static IMPORT_SLOT: Semaphore = Semaphore::const_new(1);

pub(crate) async fn page(request: &PageRequest) -> PageResult {
    let result = match request.method {
        Method::GET => html! {},
        _ => match import(request).await? {
            Ok(report) => html! {
                input type="hidden" name="seen" value=[request.form.get("url")];
                (shown(&report))
            },
            Err(reason) => html! { p.error role="alert" { (reason) } },
        },
    };
    let typed = |name| request.form.get(name);
    let content = html! {
        (above("/start", "First steps"))
        h1 { "Copy the configuration of a Kong" }
        form method="post" action="/start/import" data-busy="This can take a minute…" {
            div.card {
                label for="url" { "Address of its Admin API" }
                input #url name="url" value=[typed("url")] placeholder="http://kong:8001" required autocomplete="off";
                p.hint { "This node must reach it. Nothing is changed there." }
                label for="token" { "Token" }
                input #token name="token" value=[typed("token")] type="password" autocomplete="new-password";
                p.hint { "Only if it asks for one." }
                button { "Show what would be copied" }
            }
            (result)
        }
        p.hint { "For a Kong whose Admin API cannot be reached, its database or very many entities: " code { "troop import" } "." }
    };
    Ok(Page::new("Copy from Kong", content).into())
}

/// Returns whether the import must be a dry run. It must be unless the user clicked Copy and has not changed the
/// address since the preview.
fn is_dry(request: &PageRequest) -> bool {
    let seen = request.form.get("seen");
    request.form.get("copy").is_none() || seen.is_some_and(|seen| Some(seen) != request.form.get("url"))
}

/// Runs the import or its dry run. The inner result is the report, or the error message to show.
async fn import(request: &PageRequest) -> Result<Result<ImportReport, String>, Refused> {
    match request.api.get(ADMIN_ONLY_PATH).await {
        Err(refused) if refused.status == StatusCode::FORBIDDEN => {
            return Ok(Err("Only the role admin may do this.".to_owned()));
        }
        allowed => drop(allowed?),
    }
    let Ok(turn) = IMPORT_SLOT.try_acquire() else {
        return Ok(Err(
            "Somebody else copies a configuration now. Repeat it in a minute.".to_owned(),
        ));
    };
    let url = service_url::completed(request.form.get("url").unwrap_or_default());
    let token = request.form.get("token").map(str::to_owned);
    let local_api = request.api.blocking();
    let run = match request.form.get("copy") {
        _ if is_dry(request) => ImportRun::Dry,
        Some(CONSENT) => ImportRun::WithConsent,
        _ => ImportRun::WithoutConsent,
    };
    let importing = spawn_blocking(move || {
        // The thread holds the permit, because the import continues even if the browser disconnects.
        let _turn = turn;
        import_from_api(&url, token.as_deref(), local_api, run, TIME_MAX)
    });
    Ok(match importing.await {
        Ok(Ok(report)) => Ok(report.document()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(panic) => Err(panic.to_string()),
    })
}

fn shown(report: &ImportReport) -> Html {
    let (is_dry, entities, refused) = (report.dry_run, &report.entities, &report.refused);
    html! {
        div #report .card {
            h2 { @if is_dry { "This would be copied" } @else { "Copied" } " from Kong " (report.version) }
            @if entities.is_empty() { p { "It has no entities." } }
            @else {
                div.scroll { table {
                    thead { tr {
                        th scope="col" { "Kind" } th.number scope="col" { "Found" } th.number scope="col" { "New" } th.number scope="col" { "Changed" }
                        th.number scope="col" { "Already here" } th.number scope="col" { "Deleted" } th.number scope="col" { "Refused" }
                    } }
                    tbody { @for row in entities { tr {
                        th scope="row" { (titles::many(&row.entity, &row.entity)) }
                        @for count in [row.found, row.created, row.changed, row.unchanged, row.deleted, row.refused] { td.number { (count) } }
                    } } }
                } }
                @for reason in &report.needs_consent { p.error role="alert" { "Take care: " (reason) "." } }
                @if !report.needs_consent.is_empty() { button.danger name="copy" value=(CONSENT) { "Copy it anyway" } }
                @else if is_dry { button name="copy" value="1" { "Copy it" } }
                @else { p { a href="/routing" { "Look at the routes" } } }
            }
        }
        @if !refused.is_empty() { div.error role="alert" {
            "These cannot be copied:"
            ul { @for record in refused.iter().take(REFUSED_SHOWN) { li {
                (record.entity) " " (record.name.as_deref().or(record.id.as_deref()).unwrap_or("–")) ": " (record.reason)
            } } }
            @if refused.len() > REFUSED_SHOWN { "… and " (refused.len() - REFUSED_SHOWN) " more." }
        } }
        @for skipped in &report.not_taken {
            p.hint { (skipped.records) " of " code { (skipped.path) } " are left out: troop does not support them." }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::example_api::{json_response, response_to, text};
    use serde_json::Value;

    #[test]
    fn a_browser_does_not_send_the_token_of_the_login_to_the_other_kong() {
        let page = text(&response_to(
            |_| json_response(404, &Value::Null),
            "/start/import",
            None,
        ));
        assert!(
            page.contains("type=\"password\" autocomplete=\"new-password\""),
            "{page}"
        );
    }
}
