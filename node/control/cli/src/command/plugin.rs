//! `troop plugin add | check | list | show | remove`: plugins in Lua whose code the cluster distributes.
//! `enable` and `disable` are for any plugin.

mod check;
mod contents;
mod enable;
mod files;
mod rockspec;

use std::io::Write;
use std::path::Path;
use std::slice;

use serde_json::{Value, json};
use troop_api_types::plugins::{Plugin, PluginList, PluginWithCode, UploadedPlugin};

pub use self::check::{Inspect, Need, PluginCheck, PluginNeeds};
pub use self::files::FoundPlugin;
use self::files::Repository;
use super::guard;
use crate::args::{GuardArgs, PluginCommand, Target, is_id};
use crate::columns::{Column, print, render, with_escaped_strings};
use crate::error::CommandError;
use crate::http::Request;

const SENT: &str = "only .lua files are uploaded, without hidden ones and links in archives";

const PLUGINS: [Column; 5] = [
    ("NAME", "name"),
    ("VERSION", "version"),
    ("PRIORITY", "priority"),
    ("REVISION", "revision"),
    ("ERROR", "error"),
];

pub(super) fn run(
    command: PluginCommand,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    match command {
        PluginCommand::Enable { instance, fields } => enable::run(&instance, true, fields, output, errors),
        PluginCommand::Disable(instance) => enable::run(&instance, false, Vec::new(), output, errors),
        PluginCommand::Add {
            path,
            name,
            all,
            rollout,
            target,
        } => {
            let plugins = find(&path, name.as_deref(), all, errors)?;
            let mut plugins = plugins.iter();
            plugins.try_for_each(|plugin| add(plugin, rollout.into(), &target, output, errors))
        }
        PluginCommand::Check(_) => unreachable!("invariant: the program runs the check"),
        PluginCommand::List(target) => {
            let plugins = target.get("/troop/plugins")?;
            target.print(
                &plugins,
                |all: &PluginList| list(&all.plugins) + &missing(all),
                output,
            )
        }
        PluginCommand::Show { name, target } => {
            let plugin = target.get(&format!("/troop/plugins/{name}"))?;
            target.print(&plugin, show, output)
        }
        PluginCommand::Remove { name, target } => {
            target.delete(&format!("/troop/plugins/{name}"))?;
            print(
                target.output,
                &json!({"removed": name}),
                |_| format!("removed {name}\n"),
                output,
            )
        }
    }
}

/// All are read before the first one is sent.
fn find(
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

fn add(
    plugin: &FoundPlugin,
    rollout: GuardArgs,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    for path in &plugin.skipped {
        writeln!(errors, "troop: warning: skipped {path}: {SENT}")?;
    }
    let body = json!({"files": plugin.files});
    let query = guard::query(rollout, target)?;
    let query = if query.is_empty() { "?wait=all" } else { &query };
    let response = target.successful(Request {
        method: "PUT",
        path: &format!("/troop/plugins/{}{query}", plugin.name),
        body: Some(&body.to_string()),
    })?;
    let stored = target.read(&response.body)?;
    let uploaded: UploadedPlugin = target.parse(&with_escaped_strings(&stored))?;
    for missing in &uploaded.missing {
        writeln!(errors, "troop: warning: {missing}")?;
    }
    // The same files again begin no roll-out.
    if response.status == 202 {
        let report = (stored, String::new());
        return guard::finish(rollout, target, uploaded.revision, report, output, errors);
    }
    target.print(&stored, added, output)
}

fn added(plugin: &UploadedPlugin) -> String {
    format!(
        "plugin {} {} runs on all nodes from revision {} on\n",
        plugin.name, plugin.version, plugin.revision
    )
}

/// Errors are rare, so their column is only there when it is needed.
fn list<Files>(plugins: &[Plugin<Files>]) -> String {
    let rows = plugins.iter().map(|plugin| {
        let Plugin {
            name,
            version,
            priority,
            revision,
            error,
            ..
        } = plugin;
        json!({"name": name, "version": version, "priority": priority, "revision": revision, "error": error})
    });
    let has_errors = plugins.iter().any(|plugin| plugin.error.is_some());
    let columns = if has_errors {
        PLUGINS.len()
    } else {
        PLUGINS.len() - 1
    };
    render(&PLUGINS[..columns], &rows.collect::<Vec<_>>())
}

fn missing(all: &PluginList) -> String {
    let lines = all
        .missing
        .iter()
        .map(|(name, missing)| format!("\n{name} lacks:\n    {}\n", missing.join("\n    ")));
    lines.collect()
}

fn show(plugin: &PluginWithCode) -> String {
    let files = plugin.files.iter();
    let files: Vec<Value> = files
        .map(|(path, text)| json!({"path": path, "bytes": text.len()}))
        .collect();
    let mut text = list(slice::from_ref(plugin));
    text.push('\n');
    text.push_str(&render(&[("FILE", "path"), ("BYTES", "bytes")], &files));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_has_a_column_for_errors_if_there_are_any() {
        let plugin = Plugin {
            name: "a".to_owned(),
            version: "1.0.0".to_owned(),
            priority: 5,
            files: (),
            revision: 9,
            created_at: 0,
            updated_at: 0,
            error: None,
        };
        let text = list(slice::from_ref(&plugin));
        assert!(text.contains("REVISION") && !text.contains("ERROR"), "{text}");
        let mut broken = plugin.clone();
        broken.error = Some("a/handler.lua:1: x".to_owned());
        let text = list(&[plugin, broken]);
        assert!(
            text.contains("ERROR") && text.contains("a/handler.lua:1: x"),
            "{text}"
        );
    }
}
