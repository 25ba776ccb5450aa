//! `troop plugin add`, and `troop plugin remove` without a scope flag: uploads and removes the Lua code that the
//! cluster distributes. The impact preview does not run plugin code, so the impact of an upload is always unknown.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;

use serde_json::json;
use troop_api_types::impact::Impact;
use troop_api_types::plugins::{PluginWithCode, UploadedPlugin};
use troop_stdx::escaped;

use super::files::{FoundPlugin, Repository};
use crate::args::{ChangeArgs, InstanceArgs, Output, Target, is_id};
use crate::columns::{print, with_escaped_strings};
use crate::command::{guard, impact};
use crate::error::CommandError;
use crate::http::Request;

const SENT: &str = "only .lua files are uploaded, without hidden ones and links in archives";

pub(super) fn remove(args: &InstanceArgs, output: &mut dyn Write) -> Result<(), CommandError> {
    let InstanceArgs {
        name, change, target, ..
    } = args;
    let query = if change.dry_run { "?dry_run=1" } else { "" };
    let removed = target.successful(Request {
        method: "DELETE",
        path: &format!("/troop/plugins/{name}{query}"),
        body: None,
        comment: change.comment.as_deref(),
    });
    removed.map_err(|mut error| {
        if let CommandError::Refused {
            status: 400 | 404 | 409,
            message,
            ..
        } = &mut error
        {
            message.push_str(". To remove an instance of a plugin, name its scope, such as --route NAME");
        }
        error
    })?;
    let (document, done) = match change.dry_run {
        true => (json!({"would_remove": name}), "would remove"),
        false => (json!({"removed": name}), "removed"),
    };
    print(target.output, &document, |_| format!("{done} {name}\n"), output)
}

/// Reads the plugins to upload from a directory or an archive. All of them are read before the first upload starts.
pub(super) fn find(
    path: &Path,
    name: Option<&str>,
    all: bool,
    errors: &mut dyn Write,
) -> Result<Vec<FoundPlugin>, CommandError> {
    if let Some(word) = path.to_str().filter(|word| is_id(word) && !path.exists()) {
        return Err(CommandError::Document(format!(
            "there is no directory {word} with code to upload; to use a plugin that troop has, run `troop plugin enable {word} --route NAME`"
        )));
    }
    let repository = Repository::read(path).map_err(CommandError::Document)?;
    for warning in &repository.warnings {
        writeln!(errors, "troop: warning: {warning}")?;
    }
    let found = if all {
        let plugins = repository.all().into_iter();
        plugins
            .map(|plugin| repository.collect(plugin, &plugin.name))
            .collect()
    } else {
        repository.one(name).map(|plugin| vec![plugin])
    };
    found.map_err(|reason| CommandError::Document(format!("{}: {reason}", path.display())))
}

pub(super) fn add(
    plugin: &FoundPlugin,
    args: &ChangeArgs,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    if args.guard.guard.is_some() {
        let reason = "an upload that has reached all nodes is never undone: use --rollout instead of --guard";
        return Err(CommandError::Usage(reason.to_owned()));
    }
    for path in &plugin.skipped {
        writeln!(errors, "troop: warning: skipped {path}: {SENT}")?;
    }
    let (path, query) = (
        format!("/troop/plugins/{}", plugin.name),
        guard::query(args.guard, target)?,
    );
    let old: Option<PluginWithCode> = match target.get(&path) {
        Err(CommandError::Refused { status: 404, .. }) => None,
        document => Some(target.parse(&document?)?),
    };
    let changes = changed_files(old.as_ref(), plugin);
    // A plugin that is uploaded for the first time is not configured anywhere yet, so it cannot affect traffic.
    if old.is_some() && !changes.is_empty() {
        impact::check(&Impact::unknown("the preview does not run code"), args.impact)?;
    }
    let query = match query.as_str() {
        _ if args.dry_run => "?dry_run=1",
        "" => "?wait=all",
        query => query,
    };
    let response = target.successful(Request {
        method: "PUT",
        path: &format!("{path}{query}"),
        body: Some(&json!({"files": plugin.files}).to_string()),
        comment: args.comment.as_deref(),
    })?;
    let stored = target.read(&response.body)?;
    let uploaded: UploadedPlugin = target.parse(&with_escaped_strings(&stored))?;
    for missing in &uploaded.missing {
        writeln!(errors, "troop: warning: {missing}")?;
    }
    if target.output == Output::Text {
        output.write_all(changes.as_bytes())?;
    }
    // Status 202 means that a roll-out has started. Uploading unchanged files does not start one.
    if response.status == 202 {
        let report = (stored, String::new());
        return guard::finish(args.guard, target, uploaded.revision, report, output, errors);
    }
    let state = match args.dry_run {
        true => "can be uploaded".to_owned(),
        false => format!("runs on all nodes from revision {} on", uploaded.revision),
    };
    let text = format!("plugin {} {} {state}\n", uploaded.name, uploaded.version);
    print(target.output, &stored, |_| text, output)
}

/// Returns a diff with one line for each plugin file that the upload adds, changes or removes.
fn changed_files(old: Option<&PluginWithCode>, new: &FoundPlugin) -> String {
    let paths: BTreeSet<&String> = old
        .iter()
        .flat_map(|old| old.files.keys())
        .chain(new.files.keys())
        .collect();
    let lines = paths.into_iter().filter_map(|path| {
        let sign = match (old.and_then(|old| old.files.get(path)), new.files.get(path)) {
            (None, _) => '+',
            (_, None) => '-',
            (before, after) if before != after => '~',
            _ => return None,
        };
        Some(format!("{sign} {}\n", escaped(path)))
    });
    lines.collect()
}
