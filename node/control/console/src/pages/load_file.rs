//! The page that applies a declarative configuration file. It shows the diff before anything is applied.

use crate::{
    admin_api::{Refused, typed},
    badges, change_options,
    differences::differences,
    headings::{above, heading, manual_link},
    impact,
    json::text,
    page_request::{Page, PageRequest, PageResult, Reply},
    pages::history::summary,
    saving::{self, fingerprint},
};
use http::{HeaderMap, Method};
use maud::{Html, html};
use serde_json::{Value, json};
use troop_api_types::history::{ChangeList, PreviewHead};

pub(crate) async fn page(request: &PageRequest) -> PageResult {
    request.needs_write()?;
    let config = request.form.text("config").unwrap_or_default();
    if request.method == Method::GET {
        return Ok(form(&config, None, &html! {}).into());
    }
    let body = json!({ "config": config });
    // The text is trimmed, because browsers drop a leading line break in a textarea.
    let fingerprint = fingerprint(config.trim());
    // If the text was edited after the preview, it is previewed again instead of being applied.
    let is_seen = request.form.get("seen").is_none_or(|seen| seen == fingerprint);
    let result = if request.form.get("apply").is_some() && is_seen {
        let path = change_options::path("/config", &request.form);
        let headers = change_options::headers(&request.form);
        match request.api.apply(Method::POST, &path, &body, headers).await {
            Ok(()) => return Ok(Reply::Changed("/".to_owned())),
            Err(refused) => Err(refused),
        }
    } else {
        preview(request, &body, &fingerprint).await
    };
    Ok(match result {
        Ok(preview) => form(&config, None, &preview),
        Err(refused) => form(&config, Some(&refused.document), &html! {}),
    }
    .into())
}

async fn preview(request: &PageRequest, body: &Value, fingerprint: &str) -> Result<Html, Refused> {
    let planned = request
        .api
        .preview(Method::POST, "/config", body, HeaderMap::new())
        .await?;
    let (impact, warnings) = (impact::read(&planned), saving::warnings(&planned));
    let planned: ChangeList<PreviewHead> = typed(planned)?;
    let is_dangerous = planned.counts.delete != 0 || impact::needs_attention(impact.as_ref());
    Ok(html! {
        (warnings)
        @if planned.changes.is_empty() { p.good { "Nothing would change: the cluster has all of it." } }
        @else {
            div.card {
                input type="hidden" name="seen" value=(fingerprint);
                p { (summary(planned.counts)) }
                @if planned.counts.delete != 0 { p.error { "The file replaces the whole configuration: entities that it does not have are deleted." } }
                (impact::shown(impact.as_ref()))
                (change_options::inputs(&request.form))
                div.save { button.danger[is_dangerous] name="apply" value="1" { "Apply" } }
            }
            (differences(&request.api, &planned.changes, badges::planned).await)
        }
    })
}

fn form(config: &str, refused: Option<&Value>, preview: &Html) -> Page {
    let content = html! {
        (above("/start", "First steps"))
        (heading("Load a file", &html! { "In the format of decK or Kong." (manual_link("guides/declarative")) }, &html! {}))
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
    Page::new("Load a file", content)
}

/// Renders the error for a rejected file. Kong: `fields` holds the validation errors of all entities.
fn reason(refused: &Value) -> Html {
    html! {
        (text(&refused["message"]))
        @if refused["fields"].is_object() { pre { (troop_declarative::to_yaml(&refused["fields"])) } }
    }
}
