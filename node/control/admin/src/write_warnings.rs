//! Tells a client that its change is stored, but has left something unusable on this node, such as a plugin without its
//! secret. It is no error: the secret may come later, and other nodes may have it. Also passes on the lint's warnings,
//! as far as the role sees their entities.

use crate::{context::ApiContext, response::Response, response_headers::ResponseInfo};
use http::{HeaderName, HeaderValue};
use serde_json::Value;
use std::sync::Arc;
use tokio::{task::spawn_blocking, time::timeout};
use troop_catalog::{CatalogError, PreparedWrite, Unnamed};
use troop_lint::{Subject, Warning, Written};
use troop_stdx::clock::now_ms;
use troop_store::{Key, Op, Revision, read};
use troop_writer::joined;

const WARNING: HeaderName = HeaderName::from_static("x-troop-warning");
const UNCHECKED: &str = "the change is stored, but was not checked for mistakes; ask GET /troop/lint";

/// Proxies in front of the Admin API refuse heads of more than some kilobytes.
const WARNINGS_MAX: usize = 3;
const WARNING_MAX_CHARS: usize = 600;

/// The warnings that replacements have dropped fields. No lint can find that afterwards, so they stay in the
/// extensions of the response, and come before all others.
#[derive(Clone, Debug, Default)]
pub(crate) struct DroppedFields(Vec<String>);

impl DroppedFields {
    pub(crate) fn of(prepared: &PreparedWrite) -> Self {
        let Unnamed::Dropped(paths) = &prepared.unnamed else {
            return Self::default();
        };
        DroppedFields(vec![format!(
            "PUT drops fields of {} that its body did not name: {}; use PATCH to keep them, or send them as null",
            prepared.id,
            paths.join(", ")
        )])
    }

    /// Adds those of an operation of a batch.
    pub(crate) fn collect_from(&mut self, response: &Response) {
        if let Some(DroppedFields(warnings)) = response.extensions().get() {
            self.0.extend_from_slice(warnings);
        }
    }

    pub(crate) fn add_to<B>(self, response: &mut http::Response<B>) {
        if !self.0.is_empty() {
            append(response, &self.0);
            response.extensions_mut().insert(self);
        }
    }
}

/// None for a role with a part of the entities: changes of others may have been compiled together with its own.
pub(crate) fn warnings_of(api: &ApiContext, revision: Revision) -> Vec<String> {
    if api.role.limits().is_some_and(|rights| !rights.all) {
        return Vec::new();
    }
    api.node_info.warnings_of(revision)
}

/// `before`: what was applied when the request came. A response with no later revision has changed nothing.
pub(crate) async fn add_warnings(response: &mut Response, api: &ApiContext, before: Revision) {
    let Some(info) = response.extensions().get::<ResponseInfo>() else {
        return;
    };
    let (revision, is_of_one_entity) = (info.revision, info.entity.is_some());
    let mut found = Ok(Vec::new());
    if revision > before {
        let linting = of_revision(api, revision, is_of_one_entity);
        found = match timeout(api.options.read_timeout, linting).await {
            Ok(found) => found.map_err(|error| error.to_string()),
            Err(elapsed) => Err(elapsed.to_string()),
        };
    }
    report(response, warnings_of(api, revision), found);
}

/// The change is made, so its response must not fail here.
fn report<B>(
    response: &mut http::Response<B>,
    mut warnings: Vec<String>,
    found: Result<Vec<Warning>, String>,
) {
    if let Ok(found) = &found
        && !found.is_empty()
    {
        // They include those about its values, after the graver ones.
        response.headers_mut().remove(WARNING);
        let dropped: Option<DroppedFields> = response.extensions_mut().remove();
        dropped.unwrap_or_default().add_to(response);
        warnings.extend(found.iter().take(WARNINGS_MAX).map(Warning::to_string));
    }
    append(response, &warnings);
    if let Err(error) = found {
        tracing::warn!(%error, "cannot check a change for warnings");
        response
            .headers_mut()
            .append(WARNING, HeaderValue::from_static(UNCHECKED));
    }
}

/// Most writes are checked on the thread of their request, because the way to another thread costs more than the check.
async fn of_revision(
    api: &ApiContext,
    revision: Revision,
    is_of_one_entity: bool,
) -> Result<Vec<Warning>, CatalogError> {
    let before = Revision::new(revision.get().saturating_sub(1));
    if is_of_one_entity && let Ok(page) = api.whole_store.events(before, 1) {
        let Some(written) = Written::of_events(&page.events, revision)? else {
            return Ok(Vec::new());
        };
        if let Some(model) = api.served_model(revision).filter(|_| written.is_quick()) {
            let found = written.warnings(&model, &*api.whole_store, &api.catalog, now_ms());
            return Ok(visible(api, found));
        }
    }
    let api = api.clone();
    let found = spawn_blocking(move || {
        let Some(written) = Written::of(&*api.whole_store, revision)? else {
            return Ok(Vec::new());
        };
        let found = written.warnings(&api.model(revision)?, &*api.whole_store, &api.catalog, now_ms());
        Ok(visible(&api, found))
    });
    joined(found.await)
}

/// The warnings about the whole configuration.
pub(crate) async fn of_everything(api: &ApiContext) -> Result<Vec<Warning>, CatalogError> {
    let (api, mut pass) = (api.clone(), Arc::clone(&api.full_pass).lock_owned().await);
    let found = spawn_blocking(move || {
        let found = pass.run(&api.current_model()?, &*api.whole_store, &api.catalog, now_ms());
        Ok(visible(&api, found))
    });
    joined(found.await)
}

/// Leaves out the warnings that would tell the role about entities that it cannot see.
fn visible(api: &ApiContext, mut found: Vec<Warning>) -> Vec<Warning> {
    let sees_all = api.role.limits().is_none_or(|rights| rights.all);
    let sees = |(entity, id): Subject| {
        let row = read(&*api.store, |view| view.get(&Key::record(entity, id.as_bytes())));
        matches!(row, Ok(Some(_)))
    };
    found.retain(|warning| sees_all || (!warning.is_about_absence() && warning.entities().all(sees)));
    found
}

/// What the entity alone shows, also in a dry run.
pub(crate) fn of_values(api: &ApiContext, prepared: &mut PreparedWrite) -> Vec<String> {
    let written = prepared.ops.iter().find_map(|op| {
        let Op::Put { key, .. } = op else { return None };
        let (schema, id) = key.as_record()?;
        api.registry()
            .entity(schema)
            .filter(|_| id == prepared.id.as_bytes())
    });
    let Some(entity) = written else { return Vec::new() };
    // The record is only lent to the lint, because a copy costs more than the check.
    let record = Value::Object(std::mem::take(&mut prepared.record));
    let found = troop_lint::of_record(api.registry(), (entity.name(), prepared.id), &record);
    if let Value::Object(record) = record {
        prepared.record = record;
    }
    found.iter().map(Warning::to_string).collect()
}

pub(crate) fn append<B>(response: &mut http::Response<B>, warnings: &[String]) {
    let room = WARNINGS_MAX.saturating_sub(response.headers().get_all(WARNING).iter().count());
    for warning in warnings.iter().take(room) {
        let ascii = |letter: char| {
            if letter.is_ascii_graphic() || letter == ' ' {
                letter
            } else {
                '?'
            }
        };
        let text: String = warning.chars().take(WARNING_MAX_CHARS).map(ascii).collect();
        if let Ok(value) = HeaderValue::try_from(text) {
            response.headers_mut().append(WARNING, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_check_is_named_also_beside_other_warnings() {
        let mut response = http::Response::new(());
        report(
            &mut response,
            vec!["other".to_owned(); WARNINGS_MAX],
            Err("late".to_owned()),
        );
        assert!(
            response
                .headers()
                .get_all(WARNING)
                .iter()
                .any(|one| one == UNCHECKED)
        );
    }
}
