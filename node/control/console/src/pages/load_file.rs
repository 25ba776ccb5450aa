//! Loads a declarative file. The page shows what it changes before it is applied.

use crate::{
    badges,
    json::text,
    page_request::{Page, PageRequest, PageResult, Reply, Section},
    pages::history::{differences, summary},
};
use http::Method;
use maud::{Markup, html};
use serde_json::{Value, json};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use troop_api_types::history::{ChangeList, PreviewHead};

pub(crate) async fn page(request: &PageRequest) -> PageResult {
    let config = request.form.text("config").unwrap_or_default();
    if request.method == Method::GET {
        return Ok(form(&config, None, &html! {}).into());
    }
    let body = json!({ "config": config });
    // A text that was changed after the look at its effect is shown again.
    let is_seen = request
        .form
        .get("seen")
        .is_none_or(|seen| seen == fingerprint(&config));
    let result = if request.form.get("apply").is_some() && is_seen {
        match request.api.apply(Method::POST, "/config", &body).await {
            Ok(()) => return Ok(Reply::Changed("/".to_owned())),
            Err(refused) => Err(refused),
        }
    } else {
        request
            .api
            .send_as(Method::POST, "/config?dry_run=1", &body)
            .await
    };
    Ok(match result {
        Ok(planned) => form(&config, None, &preview(&planned, &config)),
        Err(refused) => form(&config, Some(&refused.document), &html! {}),
    }
    .into())
}

/// Browsers drop a line break at the beginning.
fn fingerprint(config: &str) -> String {
    let mut hasher = DefaultHasher::new();
    config.trim().hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

fn preview(planned: &ChangeList<PreviewHead>, config: &str) -> Markup {
    html! {
        @if planned.changes.is_empty() { p.good { "Nothing would change: the cluster has all of it." } }
        @else {
            div.card {
                input type="hidden" name="seen" value=(fingerprint(config));
                p { (summary(planned.counts)) }
                @if planned.counts.delete != 0 { p.error { "The file replaces the whole configuration: entities that it does not have are deleted." } }
                button.danger[planned.counts.delete != 0] name="apply" value="1" { "Apply" }
            }
            (differences(&planned.changes, badges::planned))
        }
    }
}

fn form(config: &str, refused: Option<&Value>, preview: &Markup) -> Page {
    let content = html! {
        p { a href="/start" { "First steps" } }
        h1 { "Load a file" }
        form method="post" action="/start/file" {
            div.card {
                p #file-choice hidden { label for="file" { "File" } input #file type="file" data-into="config" accept=".yml,.yaml,.json"; }
                label for="config" { "Its text, YAML or JSON" }
                textarea #config.tall name="config" required spellcheck="false" aria-invalid=[refused.map(|_| "true")] { (config) }
                @if let Some(refused) = refused { p.field-error role="alert" { (reason(refused)) } }
                button { "Show what it changes" }
            }
            (preview)
        }
    };
    Page::new(Section::None, "Load a file", content)
}

/// Kong: `fields` has the errors of all records.
fn reason(refused: &Value) -> Markup {
    html! {
        (text(&refused["message"]))
        @if refused["fields"].is_object() { pre { (troop_declarative::to_yaml(&refused["fields"])) } }
    }
}
