//! Saves the changes that forms submit. Each change is first evaluated against recent requests in a dry run. If it
//! would break them, or if the evaluation fails, it is applied only after the user has seen that warning for exactly
//! this change.

use crate::{
    admin_api::Refused,
    badges, change_options,
    differences::differences,
    form::Form,
    impact,
    json::{rows, text},
    page_request::{Page, PageRequest},
};
use http::{HeaderMap, Method, StatusCode, header};
use maud::{Html, html};
use serde::Deserialize as _;
use serde_json::Value;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use troop_api_types::{history::RecordChange, impact::Impact};

/// The input name of the Preview button, which shows the effect of a change without saving it.
const PREVIEW: &str = "change:preview";
/// The name of the hidden input with the fingerprint of the change whose impact warning the user has been shown.
const SEEN: &str = "change:seen";

pub(crate) struct Change<'a> {
    pub(crate) method: Method,
    pub(crate) path: &'a str,
    pub(crate) body: &'a Value,
}

pub(crate) enum Unsaved {
    Refused(Refused),
    /// The change was not saved, because the user must first see its preview or its impact warning.
    NeedsReview(Box<Review>),
}

pub(crate) struct Review {
    /// The impact of the change on recent requests, or the reason why it could not be evaluated.
    impact: Result<Option<Impact>, String>,
    /// The rendered diff and warnings from the dry run.
    plan: Html,
    fingerprint: String,
}

impl Change<'_> {
    /// Applies the change with the form's comment and roll-out options, unless the user must review it first. The write
    /// is conditional on the entity being unchanged since the form's `revision`.
    pub(crate) async fn save(&self, request: &PageRequest) -> Result<Value, Unsaved> {
        let (api, form) = (&request.api, &request.form);
        let is_preview = form.get(PREVIEW).is_some();
        if is_preview || form.get(SEEN) != Some(self.fingerprint().as_str()) {
            let review = self.review(request).await.map_err(Unsaved::Refused)?;
            if is_preview || review.is_warning() {
                return Err(Unsaved::NeedsReview(Box::new(review)));
            }
        }
        let path = change_options::path(self.path, form);
        let saved = api
            .change(self.method.clone(), &path, self.body, headers(form))
            .await;
        saved.map_err(Unsaved::Refused)
    }

    /// Evaluates the change in a dry run. Fails with the error that the real write would get.
    pub(crate) async fn review(&self, request: &PageRequest) -> Result<Review, Refused> {
        self.review_with(request, headers(&request.form)).await
    }

    /// Like `review`, but without the revision check, for a form whose entity has changed since it was opened.
    pub(crate) async fn review_again(&self, request: &PageRequest) -> Result<Review, Refused> {
        self.review_with(request, change_options::headers(&request.form))
            .await
    }

    async fn review_with(&self, request: &PageRequest, headers: HeaderMap) -> Result<Review, Refused> {
        let (api, mut plan) = (&request.api, Html::default());
        let impact = match api
            .preview(self.method.clone(), self.path, self.body, headers)
            .await
        {
            Ok(preview) => {
                let changes = Vec::<RecordChange>::deserialize(&preview["changes"]).unwrap_or_default();
                plan = html! {
                    (warnings(&preview))
                    @if !changes.is_empty() { section #difference { (differences(api, &changes, badges::planned).await) } }
                };
                Ok(impact::read(&preview))
            }
            Err(refused)
                if refused.status.is_server_error() || refused.status == StatusCode::TOO_MANY_REQUESTS =>
            {
                Err(refused.reason().to_owned())
            }
            Err(refused) => return Err(refused),
        };
        let fingerprint = self.fingerprint();
        Ok(Review {
            impact,
            plan,
            fingerprint,
        })
    }

    fn fingerprint(&self) -> String {
        fingerprint(&format!("{} {} {}", self.method, self.path, self.body))
    }
}

/// Renders the warnings in the response to a dry run.
pub(crate) fn warnings(preview: &Value) -> Html {
    html! { @for warning in rows(preview, "warnings") { p.warn role="alert" { (text(warning)) } } }
}

pub(crate) fn fingerprint(text: &str) -> String {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

fn headers(form: &Form) -> HeaderMap {
    let mut headers = change_options::headers(form);
    let revision = form.get("revision").map(|revision| format!("\"{revision}\""));
    if let Some(revision) = revision.and_then(|revision| troop_stdx::header_value(revision.as_bytes()).ok()) {
        headers.insert(header::IF_MATCH, revision);
    }
    headers
}

impl Review {
    pub(crate) fn is_warning(&self) -> bool {
        self.impact
            .as_ref()
            .map_or(true, |impact| impact::needs_attention(impact.as_ref()))
    }

    /// Renders the impact and the diff. The result must be placed inside the form, because with a warning it includes
    /// the hidden input that confirms it. A change without a warning is evaluated again when it is saved.
    pub(crate) fn shown(&self) -> Html {
        html! {
            @if self.is_warning() { input type="hidden" name=(SEEN) value=(self.fingerprint); }
            @match &self.impact {
                Ok(impact) => (impact::shown(impact.as_ref())),
                Err(reason) => p.warn role="alert" { "What this would do to requests could not be found out: " (reason) },
            }
            (self.plan)
        }
    }

    /// Renders a confirmation page that resubmits the form, for changes that are triggered by a single button.
    pub(crate) fn page(&self, request: &PageRequest, action: &str, origin: &str) -> Page {
        let preserved = request
            .form
            .pairs()
            .filter(|(name, _)| !name.starts_with(change_options::PREFIX));
        let title = format!("{action}?");
        let content = html! {
            h1 { (title) }
            form.card method="post" action=(request.address) {
                @for (name, value) in preserved { input type="hidden" name=(name) value=(value); }
                (self.shown())
                (change_options::inputs(&request.form))
                div.save { button.danger { "Do it anyway" } a href=(origin) { "Cancel" } }
            }
        };
        Page::new(title, content)
    }
}

/// Renders the Save, Preview and Cancel buttons. If `review` has an impact warning, Save becomes "Save anyway".
pub(crate) fn buttons(review: Option<&Review>, origin: &str) -> Html {
    html! {
        div.save {
            @if review.is_some_and(Review::is_warning) { button.danger { "Save anyway" } } @else { button { "Save" } }
            button.quiet name=(PREVIEW) value="1" { "Preview" }
            a href=(origin) { "Cancel" }
        }
    }
}
