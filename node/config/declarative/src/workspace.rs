//! Handles decK's `_workspace`. troop has no workspaces, so any workspace other than the default becomes a select tag.
//! A file then manages only its own entities, as in Kong.
//!
//! Consumers and global plugins would still apply to the routes of other workspaces, so a document that would cause
//! this is rejected.

use crate::{packed::PackedRecord, records::Records};
use serde_json::Value;
use troop_schema::Record;

pub(crate) const WORKSPACE: &str = "_workspace";

/// The name of the default workspace, whose entities get no tag.
const DEFAULT: &str = "default";

pub const TAG_PREFIX: &str = "workspace:";

/// Returns the select tag for a value of `_workspace`, or `None` for the default workspace.
pub(crate) fn tag(name: Option<Value>) -> Result<Option<String>, &'static str> {
    match name {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(name)) if name == DEFAULT || name.is_empty() => Ok(None),
        Some(Value::String(name)) => Ok(Some(format!("{TAG_PREFIX}{name}"))),
        Some(_) => Err("expected a string"),
    }
}

pub(crate) fn warning(tag: &str) -> String {
    format!(
        "stands for the select tag '{tag}'; there are no workspaces, so consumers and global plugins count for all routes"
    )
}

/// Returns the reason why a document for the workspace `tag` cannot be applied to `cluster`, if there is one.
/// `document` yields the document's entities, each with its type name.
pub(crate) fn conflict<'a>(
    tag: &str,
    document: impl Iterator<Item = (&'static str, &'a PackedRecord)> + Clone,
    cluster: &Records,
) -> Option<String> {
    let has_routes = document.clone().any(|(entity, _)| entity == "routes");
    let shares = document
        .clone()
        .any(|(entity, record)| is_for_all_routes(entity, &record.unpack()));
    let other = cluster.iter().find_map(|(entity, _, record)| {
        let mixes = (shares && entity == "routes") || (has_routes && is_for_all_routes(entity, &record));
        let tags = record.get("tags")?.as_array().filter(|_| mixes)?;
        let mut others = tags
            .iter()
            .filter_map(Value::as_str)
            .filter(|other| *other != tag);
        others.find_map(|other| other.strip_prefix(TAG_PREFIX).map(str::to_owned))
    })?;
    Some(format!(
        "the cluster has the workspace '{other}', and consumers or global plugins of one would count for the routes of the \
         other; use a cluster for each, or `select_tags` instead if they may share them"
    ))
}

fn is_for_all_routes(entity: &str, record: &Record) -> bool {
    let lacks = |field| record.get(field).is_none_or(Value::is_null);
    entity == "consumers" || (entity == "plugins" && lacks("route") && lacks("service"))
}
