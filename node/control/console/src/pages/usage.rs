//! The Usage page, and what a consumer's page shows of its usage, quotas and budgets.

mod table;

use crate::{
    admin_api::{AdminApi, Refused, escape, typed},
    badges::time_at,
    headings::{heading, manual_link},
    json::{rows, text},
    page_request::{Page, PageError, PageRequest, PageResult, Reply},
    sorting::Sorting,
    titles::capitalized,
};
use http::{HeaderValue, Method, header};
use maud::{Html, html};
use serde_json::{Value, json};
use troop_admin::{Body, Response};
use troop_api_types::{
    traffic::MissingNode,
    usage::{QuotaCount, QuotaList, UsageReport},
    usage_csv::{Csv, FIGURES},
};
use troop_ledger::calendar::Day;
use troop_stdx::clock::now_s;

/// The Admin API's largest page, and the number of pages that are read. The rows are sorted in memory, where 50,000 of them take
/// about 15 MiB.
const PAGE_ROWS: usize = 5_000;
const PAGES_MAX: usize = 10;
/// How many months the Usage page offers, and a consumer's page shows.
const MONTHS: usize = 4;

/// Returns the latest months, the current one first.
fn months() -> Vec<String> {
    let days = std::iter::successors(Some(Day::of(now_s())), |day| Some(day.month().start.minus(1)));
    days.take(MONTHS).map(Day::month_text).collect()
}

/// The month and the kind of rows that the address of the page selects.
fn selection(request: &PageRequest) -> (String, &str) {
    let month = request
        .query
        .get("month")
        .map_or_else(|| months().swap_remove(0), |month| escape(month).to_string());
    let by = request.query.get("by").filter(|by| *by == "service");
    (month, by.unwrap_or("consumer"))
}

/// Reads up to [`PAGES_MAX`] pages of the report. Its `offset` is still set if it has more.
async fn whole_report(api: &AdminApi, month: &str, by: &str) -> Result<Option<UsageReport>, Refused> {
    let path = format!("/troop/usage?by={by}&from={month}&to={month}&size={PAGE_ROWS}");
    let Some(mut report) = api.find_as::<UsageReport>(&path).await? else {
        return Ok(None);
    };
    for _ in 1..PAGES_MAX {
        let Some(offset) = &report.offset else { break };
        let next: UsageReport = api.get_as(&format!("{path}&offset={}", escape(offset))).await?;
        report.data.extend(next.data);
        report.offset = next.offset;
        let is_new = |node: &MissingNode| !report.missing.contains(node);
        let missing = Vec::from_iter(next.missing.into_iter().filter(is_new));
        report.missing.extend(missing);
    }
    Ok(Some(report))
}

pub(super) async fn page(request: &PageRequest) -> PageResult {
    let (api, (month, by)) = (&request.api, selection(request));
    let filter = format!("by={by}&month={month}");
    let (mut report, sorting) = (
        whole_report(api, &month, by).await?,
        Sorting::of(request, &filter, "requests"),
    );
    let is_whole = report.as_ref().is_some_and(|report| report.offset.is_none());
    let switch = html! { div.row {
        nav.switch aria-label="Month" { @for offered in months().iter().rev() {
            a href=(format!("/usage?by={by}&month={offered}")) aria-current=[(escape(offered) == month).then_some("true")] { (offered) }
        } }
        @if is_whole { a.button.quiet href=(format!("/usage/csv?{filter}")) download { "Download CSV" } }
    } };
    let about =
        html! { "What consumers and services have used in a month, in UTC." (manual_link("guides/usage")) };
    let is_large = report
        .as_ref()
        .is_some_and(|report| report.data.len() > PAGE_ROWS);
    let content = html! {
        (heading("Usage", &about, &switch))
        nav.tabs aria-label="Rows" { @for tab in ["consumer", "service"] {
            a href=(format!("/usage?by={tab}&month={month}")) aria-current=[(tab == by).then_some("page")] { (capitalized(tab)) "s" }
        } }
        section #usage data-live[!is_large] data-every="10" { @match &mut report {
            None => p.empty { "This node keeps no usage, because " code { "usage_retention" } " is 0." },
            Some(report) => (table::sorted(report, by, &sorting)),
        } }
        (budgets(api, "").await)
    };
    Ok(Page::new("Usage", content).into())
}

/// Responds with the same file as `troop usage --output csv`.
pub(super) async fn csv(request: &PageRequest) -> PageResult {
    let (month, by) = selection(request);
    let report = whole_report(&request.api, &month, by).await?;
    let report = report
        .filter(|report| report.offset.is_none())
        .ok_or(PageError::NotFound)?;
    let (mut csv, mut file) = (Csv::new(&[by], &FIGURES), Vec::new());
    report.data.iter().for_each(|row| csv.add(&json!(row)));
    csv.write(true, &mut file)
        .expect("invariant: writing to memory cannot fail");
    let mut response = Response::new(Body::Whole(file.into()));
    let name = format!("attachment; filename=\"usage-{month}-by-{by}.csv\"");
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/csv; charset=utf-8"),
    );
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(
        header::CONTENT_DISPOSITION,
        name.try_into().expect("invariant: the month is percent-encoded"),
    );
    Ok(Reply::Raw(Box::new(response)))
}

/// Renders the sections of a consumer's page. One that cannot be read is left out, so that the consumer is still shown.
pub(super) async fn of_consumer(api: &AdminApi, id: &str) -> Html {
    let report = api
        .local(&format!(
            "/troop/usage?by=service&consumer={id}&from={}&size=1000",
            months()[MONTHS - 1]
        ))
        .await;
    let report = report.and_then(|report| typed::<UsageReport>(report).ok());
    let quotas = api.local(&format!("/troop/quotas?consumer={id}")).await;
    let quotas = quotas
        .and_then(|list| typed::<QuotaList>(list).ok())
        .unwrap_or_default()
        .data;
    html! {
        section #usage data-live { @if let Some(report) = &report {
            h2 { "Usage" }
            (table::by_month(report))
        } }
        section #quotas data-live { @if !quotas.is_empty() { h2 { "Quotas" } (quota_table(api, id, &quotas)) } }
        (budgets(api, &format!("?consumer={id}")).await)
    }
}

pub(super) async fn reset_quotas(request: &PageRequest, id: &str) -> PageResult {
    let id = escape(id);
    request
        .api
        .send(
            Method::DELETE,
            &format!("/troop/quotas?consumer={id}"),
            &json!({}),
        )
        .await?;
    Ok(Reply::SeeOther(format!("/entities/consumers/{id}")))
}

fn quota_table(api: &AdminApi, consumer: &str, quotas: &[QuotaCount]) -> Html {
    html! {
        div.scroll { table.cards {
            thead { tr { @for name in ["Plugin", "Counts", "Window", "Used", "Resets"] { th scope="col" { (name) } } } }
            tbody { @for quota in quotas { tr {
                th scope="row" { a.name href=(format!("/entities/plugins/{}", quota.plugin_id)) { (quota.plugin) } }
                td data-label="Counts" { (quota.counts) }
                td data-label="Window" { (quota.window) }
                td data-label="Used" { (used(quota.used as f64, quota.limit)) }
                td data-label="Resets" { (time_at(quota.resets_at)) }
            } } }
        } }
        @if api.is_admin() { form.row method="post" action=(format!("/entities/consumers/{consumer}/reset-quotas")) {
            button.quiet.small data-confirm="Set these counts to zero?" { "Reset" }
        } }
    }
}

/// Renders the accounts of budgets in their current periods, which only an admin may read.
async fn budgets(api: &AdminApi, query: &str) -> Html {
    let page = api
        .find(&format!("/ai-budget/spending{query}"))
        .await
        .ok()
        .flatten()
        .unwrap_or_default();
    let number = |value: &Value| value.as_f64().unwrap_or_default();
    let owner = |account: &Value| {
        let names = [
            "/consumer/username",
            "/consumer/id",
            "/consumer_group/name",
            "/consumer_group/id",
        ];
        names
            .into_iter()
            .find_map(|name| account.pointer(name)?.as_str())
            .unwrap_or("shared")
            .to_owned()
    };
    html! { section #budgets data-live { @if !rows(&page, "data").is_empty() {
        h2 { "Budgets" }
        div.scroll { table.cards {
            thead { tr { @for name in ["Budget", "Owner", "Counts", "Spent", "Resets"] { th scope="col" { (name) } } } }
            tbody { @for account in rows(&page, "data") { tr {
                th scope="row" { (text(&account["budget"])) }
                td data-label="Owner" { (owner(account)) }
                td data-label="Counts" { (text(&account["tokens_count_strategy"]).replace('_', " ")) }
                td data-label="Spent" { (used(number(&account["spent"]), number(&account["limit"]))) }
                td data-label="Resets" { (time_at(account["ends_at"].as_u64().unwrap_or_default())) }
            } } }
        } }
        @if page["next"].is_string() { p.hint { "There are more. " code { "GET /ai-budget/spending" } " lists all of them." } }
    } } }
}

fn used(used: f64, limit: f64) -> Html {
    html! { span.bad[used >= limit] { (used.to_string()) " of " (limit.to_string()) } " " meter.bar max=(limit) value=(used) aria-hidden="true" {} }
}
