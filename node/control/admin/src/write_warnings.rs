//! Tells a client that its change is stored, but has left something unusable on this node, such as a plugin without its
//! secret. It is no error: the secret may come later, and other nodes may have it. Also warns of values that are
//! probably not what the client meant.

use crate::{context::ApiContext, response::Response, response_headers::ResponseInfo};
use http::{HeaderName, HeaderValue};
use troop_catalog::PreparedWrite;
use troop_schema::origin_warnings;
use troop_store::Revision;

const WARNING: HeaderName = HeaderName::from_static("x-troop-warning");

/// Proxies in front of the Admin API refuse heads of more than some kilobytes.
const WARNINGS_MAX: usize = 3;
const WARNING_MAX_CHARS: usize = 600;

/// None for a role with a part of the entities: changes of others may have been compiled together with its own.
pub(crate) fn warnings_of(api: &ApiContext, revision: Revision) -> Vec<String> {
    if api.role.limits().is_some_and(|rights| !rights.all) {
        return Vec::new();
    }
    api.node_info.warnings_of(revision)
}

pub(crate) fn add_warnings(response: &mut Response, api: &ApiContext) {
    let Some(info) = response.extensions().get::<ResponseInfo>() else {
        return;
    };
    let warnings = warnings_of(api, info.revision);
    append(response, &warnings);
}

pub(crate) fn of_values(api: &ApiContext, prepared: &PreparedWrite) -> Vec<String> {
    let found = origin_warnings(&prepared.record, api.registry().descriptors());
    let line = |(field, at, text)| format!("config.{field}[{at}]: {text}");
    found.into_iter().map(line).collect()
}

pub(crate) fn append(response: &mut Response, warnings: &[String]) {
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
