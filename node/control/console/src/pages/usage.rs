//! The Usage page, and what a consumer's page shows of its usage, quotas and budgets.

use crate::{
    admin_api::{AdminApi, escape, typed},
    badges::{gap_interval, time_at},
    headings::{heading, manual_link},
    json::{rows, text},
    page_request::{Page, PageRequest, PageResult, Reply},
    titles::capitalized,
};
use http::Method;
use maud::{Markup, html};
use serde_json::{Value, json};
use troop_api_types::{
    traffic::TrafficEntity,
    usage::{QuotaCount, QuotaList, UsageReport, UsageRow},
};
use troop_ledger::calendar::Day;
use troop_stdx::clock::now_s;

/// How many months the Usage page offers, and a consumer's page shows.
const MONTHS: usize = 4;

/// Returns the latest months, the current one first.
fn months() -> Vec<String> {
    let days = std::iter::successors(Some(Day::of(now_s())), |day| Some(day.month().start.minus(1)));
    days.take(MONTHS).map(Day::month_text).collect()
}

pub(super) async fn page(request: &PageRequest) -> PageResult {
    let (api, months) = (&request.api, months());
    let month = escape(request.query.get("month").unwrap_or(&months[0])).to_string();
    let by = request
        .query
        .get("by")
        .filter(|by| *by == "service")
        .unwrap_or("consumer");
    let offset = request
        .query
        .get("offset")
        .map(|offset| format!("&offset={}", escape(offset)));
    let path = format!(
        "/troop/usage?by={by}&from={month}&to={month}{}",
        offset.unwrap_or_default()
    );
    let report: Option<UsageReport> = api.find_as(&path).await?;
    let switch = html! { nav.switch aria-label="Month" { @for offered in months.iter().rev() {
        a href=(format!("/usage?by={by}&month={offered}")) aria-current=[(escape(offered) == month).then_some("true")] { (offered) }
    } } };
    let about =
        html! { "What consumers and services have used in a month, in UTC." (manual_link("guides/usage")) };
    let content = html! {
        (heading("Usage", &about, &switch))
        nav.tabs aria-label="Rows" { @for tab in ["consumer", "service"] {
            a href=(format!("/usage?by={tab}&month={month}")) aria-current=[(tab == by).then_some("page")] { (capitalized(tab)) "s" }
        } }
        section #usage data-live data-every="10" { @match &report {
            None => p.empty { "This node keeps no usage, because " code { "usage_retention" } " is 0." },
            Some(report) => {
                (table(report, &capitalized(by), |row| link(by, row.consumer.as_ref().or(row.service.as_ref()))))
                @if let Some(offset) = &report.offset { p { a href=(format!("/usage?by={by}&month={month}&offset={offset}")) { "Next page" } } }
                p.hint { code { "troop usage --output csv" } " exports the whole report." }
            },
        } }
        (budgets(api, "").await)
    };
    Ok(Page::new("Usage", content).into())
}

/// Renders the sections of a consumer's page. One that cannot be read is left out, so that the consumer is still shown.
pub(super) async fn of_consumer(api: &AdminApi, id: &str) -> Markup {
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
            (table(report, "Month and service", |row| html! { (row.period) " " (link("service", row.service.as_ref())) }))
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

fn link(kind: &str, entity: Option<&TrafficEntity>) -> Markup {
    html! { @match entity {
        Some(TrafficEntity { id, name }) => a.name href=(format!("/entities/{kind}s/{id}")) { (name.clone().unwrap_or_else(|| id.to_string())) },
        None => span.soft { "No " (kind) },
    } }
}

fn table(report: &UsageReport, title: &str, name: impl Fn(&UsageRow) -> Markup) -> Markup {
    let has_tokens = report
        .data
        .iter()
        .any(|row| row.prompt_tokens > 0 || row.completion_tokens > 0);
    let cells = |row: &UsageRow| {
        let of_models = [
            ("Tokens in", row.prompt_tokens.to_string()),
            ("Tokens out", row.completion_tokens.to_string()),
            ("Cost", format!("{:.4}", row.cost)),
        ];
        let counts = [
            ("Requests", row.requests),
            ("Refused", row.refused),
            ("4xx", row.client_errors),
            ("Failed", row.failed),
        ];
        let counts = counts
            .into_iter()
            .map(|(label, count)| (label, count.to_string()));
        let sizes = [
            ("Received", size(row.bytes_received)),
            ("Sent", size(row.bytes_sent)),
        ];
        Vec::from_iter(
            counts
                .chain(sizes)
                .chain(of_models.into_iter().filter(|_| has_tokens)),
        )
    };
    html! {
        @if report.data.is_empty() { p.empty { "No requests were counted in this period." } }
        @else { div.scroll { table.cards {
            thead { tr { th scope="col" { (title) } @for (label, _) in cells(&UsageRow::default()) { th.number scope="col" { (label) } } } }
            tbody { @for row in &report.data { tr {
                th scope="row" { (name(row)) } @for (label, value) in cells(row) { td.number data-label=(label) { (value) } }
            } } }
        } } }
        @for node in &report.missing { p.warn { "These figures may lack requests of " (node.name) ", which " (node.reason) (gap_interval(node)) "." } }
    }
}

fn size(bytes: u64) -> String {
    match (bytes.max(1).ilog2() / 10).min(4) {
        0 => format!("{bytes} B"),
        power => format!(
            "{:.1} {}",
            bytes as f64 / 1_024_f64.powi(power as i32),
            ["KiB", "MiB", "GiB", "TiB"][power as usize - 1]
        ),
    }
}

fn quota_table(api: &AdminApi, consumer: &str, quotas: &[QuotaCount]) -> Markup {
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
async fn budgets(api: &AdminApi, query: &str) -> Markup {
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

fn used(used: f64, limit: f64) -> Markup {
    html! { span.bad[used >= limit] { (used.to_string()) " of " (limit.to_string()) } " " meter.bar max=(limit) value=(used) aria-hidden="true" {} }
}
