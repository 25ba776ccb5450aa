//! Adds `X-Troop-Warning` headers to the responses of writes. A warning says that the change was stored but left
//! something unusable on this node, such as a plugin whose secret is missing. That is not an error, because the secret
//! may be added later and other nodes may have it. Lint warnings are included too, for the entities that the caller's
//! role can see.

use crate::{context::ApiContext, endpoint::ApiRequest, response::Response, response_headers::ResponseInfo};
use http::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;
use tokio::time::timeout;
use troop_catalog::{CatalogError, PreparedWrite, Unnamed, label};
use troop_lint::{Subject, Warning, Written};
use troop_model::Model;
use troop_runtime::blocking;
use troop_schema::Entity;
use troop_stdx::clock::now_ms;
use troop_store::{Key, Op, ReadView, Revision, Store, read};
use troop_writer::{PendingWrites, StoredResponse, joined};

const WARNING: HeaderName = HeaderName::from_static("x-troop-warning");
const UNCHECKED: &str = "the change was not checked for mistakes; once it is stored, ask GET /troop/lint";
const PARTIAL: &str =
    "the change is too large to be checked completely for mistakes; once it is stored, ask GET /troop/lint";

/// The maximum number of warning headers in a response. Proxies in front of the Admin API reject responses with more
/// than a few kilobytes of headers.
const WARNINGS_MAX: usize = 3;
const WARNING_MAX_CHARS: usize = 600;

/// The warnings about a change that are known before its commit. They are carried in the response's extensions, and are
/// stored as JSON with the response for idempotent retries.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Warnings {
    /// Warnings that a `PUT` dropped fields which its body omitted. The linter cannot detect this after the write.
    dropped: Vec<String>,
    /// Lint warnings that follow from the written entity's own values.
    of_values: Vec<String>,
    /// For a dry run, the secrets that the change needs and that this node cannot read.
    #[serde(skip)]
    pub(crate) missing_secrets: Vec<String>,
    /// The lint result for the planned change, or `None` if the change will be linted after its commit.
    pub(crate) planned: Option<Findings>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Findings {
    /// The last text is [`PARTIAL`] if only a part of the change was linted. This is not a separate variant, because
    /// nodes of earlier releases read the stored result too.
    Found(Vec<String>),
    Unchecked,
}

impl Findings {
    fn new(written: &Written, found: &[Warning]) -> Self {
        let mut found = texts(found);
        found.extend(written.is_partial().then(|| PARTIAL.to_owned()));
        Findings::Found(found)
    }
}

impl Warnings {
    pub(crate) fn of_write(api: &ApiContext, request: &ApiRequest, prepared: &mut PreparedWrite) -> Self {
        let Some(entity) = written_entity(api, prepared) else {
            return Warnings::default();
        };
        let mut dropped = Vec::new();
        if let Unnamed::Dropped(paths) = &prepared.unnamed {
            dropped.push(format!(
                "PUT drops fields of {} that its body did not name: {}; use PATCH to keep them, or send them as null",
                label(entity.name(), &prepared.record),
                paths.join(", ")
            ));
        }
        // The lint of the whole change covers the values of an entity in the model. A role that does not see all
        // warnings of that lint still gets those about what it has sent.
        if troop_lint::CHECKED.contains(&entity.name())
            && api.role.limits().is_none()
            && request.batch.is_none()
        {
            return Warnings {
                dropped,
                ..Warnings::default()
            };
        }
        // Move the record out and back instead of cloning it, because a clone would cost more than the check.
        let record = Value::Object(std::mem::take(&mut prepared.record));
        let found = troop_lint::of_record(api.registry(), (entity.name(), prepared.id), &record);
        if let Value::Object(record) = record {
            prepared.record = record;
        }
        Warnings {
            dropped,
            of_values: texts(&found),
            ..Warnings::default()
        }
    }

    pub(crate) fn of_stored(stored: &StoredResponse) -> Self {
        Warnings::deserialize(&stored.warnings).unwrap_or_default()
    }

    /// Collects the dropped-field warnings from the response to one batch operation. Linting the whole batch would not
    /// find them.
    pub(crate) fn collect_from(&mut self, response: &Response) {
        if let Some(Warnings { dropped, .. }) = response.extensions().get() {
            self.dropped.extend_from_slice(dropped);
            self.dropped.truncate(WARNINGS_MAX);
        }
    }

    pub(crate) fn attach_to(self, response: &mut Response) {
        if self != Warnings::default() {
            response.extensions_mut().insert(self);
        }
    }

    /// Adds the warning headers to `response`. `of_node` lists what the change has left unusable on this node.
    fn report<B>(self, response: &mut http::Response<B>, of_node: Vec<String>, findings: Findings) {
        let (found, limitation) = match findings {
            Findings::Found(mut found) => {
                let limitation = found.pop_if(|last| last == PARTIAL).map(|_| PARTIAL);
                (found, limitation)
            }
            Findings::Unchecked => (Vec::new(), Some(UNCHECKED)),
        };
        // The full lint findings already include the warnings in `of_values`, after the more severe warnings.
        let found = if found.is_empty() { &self.of_values } else { &found };
        for warning in self
            .dropped
            .iter()
            .chain(&of_node)
            .chain(found)
            .take(WARNINGS_MAX)
        {
            add_warning(response, warning);
        }
        if let Some(limitation) = limitation {
            response
                .headers_mut()
                .append(WARNING, HeaderValue::from_static(limitation));
        }
    }
}

/// Adds one warning header to `response`.
pub(crate) fn add_warning<B>(response: &mut http::Response<B>, warning: &str) {
    let ascii = |letter: char| match letter.is_ascii_graphic() || letter == ' ' {
        true => letter,
        false => '?',
    };
    let text: String = warning.chars().take(WARNING_MAX_CHARS).map(ascii).collect();
    if let Ok(value) = troop_stdx::header_value(text) {
        response.headers_mut().append(WARNING, value);
    }
}

/// Returns warnings about what `revision` left unusable on this node. A role that sees only some entities gets none,
/// because other clients' changes may have been compiled together with this one.
pub(crate) fn warnings_of(api: &ApiContext, revision: Revision) -> Vec<String> {
    if api.role.limits().is_some_and(|rights| !rights.all) {
        return Vec::new();
    }
    api.node_info.warnings_of(revision)
}

/// Adds warning headers to the response of a write. `before` is the revision that was applied when the request arrived,
/// so a response without a later revision means that nothing changed.
pub(crate) async fn add_warnings(
    response: &mut Response,
    api: &ApiContext,
    request: &ApiRequest,
    before: Revision,
) {
    let Some(info) = response.extensions().get::<ResponseInfo>() else {
        return;
    };
    let (revision, is_of_one_entity) = (info.revision, info.entity.is_some());
    let mut warnings: Warnings = response.extensions_mut().remove().unwrap_or_default();
    let is_made = !request.options.dry_run;
    let findings = match warnings.planned.take() {
        Some(findings) => findings,
        None if is_made && revision > before => {
            findings(api, of_revision(api, revision, is_of_one_entity)).await
        }
        None => Findings::Found(Vec::new()),
    };
    let of_node = if is_made {
        warnings_of(api, revision)
    } else {
        std::mem::take(&mut warnings.missing_secrets)
    };
    warnings.report(response, of_node, findings);
}

/// Lints a change that has not been applied yet. `writes` is `None` if the change is too large to be checked.
pub(crate) async fn of_writes(api: &ApiContext, writes: Option<PendingWrites>) -> Findings {
    let Some(writes) = writes else {
        return Findings::Found(vec![PARTIAL.to_owned()]);
    };
    let context = api.clone();
    let linting = blocking::spawn(move || {
        let written = read(&*context.whole_store, |view| Written::of_ops(view, writes.ops()))?;
        if written.is_empty() {
            return Ok(Findings::new(&written, &[]));
        }
        let model = context.current_model()?.with(writes.records());
        Ok(read(&*context.whole_store, |view| {
            of_written(&context, &written, &model, &writes.over(view))
        }))
    });
    findings(api, async { joined(linting.await) }).await
}

/// Awaits a lint run with a timeout. An error or timeout gives `Findings::Unchecked`, because a change must not fail
/// just because it cannot be linted.
async fn findings(
    api: &ApiContext,
    linting: impl Future<Output = Result<Findings, CatalogError>>,
) -> Findings {
    let error = match timeout(api.options.read_timeout, linting).await {
        Ok(Ok(findings)) => return findings,
        Ok(Err(error)) => error.to_string(),
        Err(elapsed) => elapsed.to_string(),
    };
    tracing::warn!(%error, "cannot check a change for warnings");
    Findings::Unchecked
}

/// Lints the change committed at `revision`. Most writes are checked on the request's thread, because handing the work
/// to another thread would cost more than the check.
async fn of_revision(
    api: &ApiContext,
    revision: Revision,
    is_of_one_entity: bool,
) -> Result<Findings, CatalogError> {
    let before = Revision::new(revision.get().saturating_sub(1));
    if is_of_one_entity && let Ok(page) = api.whole_store.events(before, 1) {
        let written = Written::of_events(&page.events, revision)?;
        if written.is_empty() {
            return Ok(Findings::new(&written, &[]));
        }
        if let Some(model) = api.served_model(revision).filter(|_| written.is_quick()) {
            return Ok(read(&*api.whole_store, |view| {
                of_written(api, &written, &model, view)
            }));
        }
    }
    let api = api.clone();
    let found = blocking::spawn(move || {
        let written = Written::of(&*api.whole_store, revision)?;
        if written.is_empty() {
            return Ok(Findings::new(&written, &[]));
        }
        let model = api.model(revision)?;
        Ok(read(&*api.whole_store, |view| {
            of_written(&api, &written, &model, view)
        }))
    });
    joined(found.await)
}

/// Returns the lint warnings about a change that the caller's role may see. `model` and `view` must already include the
/// change.
fn of_written(api: &ApiContext, written: &Written, model: &Model, view: &dyn ReadView) -> Findings {
    let found = written.warnings(model, view, &api.catalog, now_ms());
    Findings::new(written, &visible(api, view, found))
}

/// The warnings about the whole configuration.
pub(crate) async fn of_everything(api: &ApiContext) -> Result<Vec<Warning>, CatalogError> {
    let (api, mut pass) = (api.clone(), Arc::clone(&api.full_pass).lock_owned().await);
    let found = blocking::spawn(move || {
        let found = pass.run(&api.current_model()?, &*api.whole_store, &api.catalog, now_ms());
        Ok(read(&*api.whole_store, |view| visible(&api, view, found)))
    });
    joined(found.await)
}

/// Leaves out the warnings that would tell the role about entities that it cannot see.
fn visible(api: &ApiContext, view: &dyn ReadView, mut found: Vec<Warning>) -> Vec<Warning> {
    if let Some(visible) = api.visible(view) {
        let sees =
            |(entity, id): Subject| matches!(visible.get(&Key::record(entity, id.as_bytes())), Ok(Some(_)));
        found.retain(|warning| !warning.is_about_absence() && warning.entities().all(sees));
    }
    found
}

/// Returns the entity type of the record that the write stores and returns in its response.
fn written_entity<'a>(api: &'a ApiContext, prepared: &PreparedWrite) -> Option<&'a Entity> {
    prepared.ops.iter().find_map(|op| {
        let Op::Put { key, .. } = op else { return None };
        let (schema, id) = key.as_record()?;
        api.registry()
            .entity(schema)
            .filter(|_| id == prepared.id.as_bytes())
    })
}

fn texts(found: &[Warning]) -> Vec<String> {
    found.iter().take(WARNINGS_MAX).map(Warning::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_check_is_named_also_beside_other_warnings() {
        let mut response = http::Response::new(());
        let of_node = vec!["other".to_owned(); WARNINGS_MAX];
        Warnings::default().report(&mut response, of_node, Findings::Unchecked);
        assert!(
            response
                .headers()
                .get_all(WARNING)
                .iter()
                .any(|one| one == UNCHECKED)
        );
    }
}
