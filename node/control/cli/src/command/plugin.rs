//! `troop plugin add | list | show | remove`: plugins in Lua whose code the cluster distributes.

mod files;

use std::io::Write;

use serde_json::{Value, json};

use super::token::rows;
use crate::args::PluginCommand;
use crate::columns::{Column, cell, print, render};
use crate::error::CommandError;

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
        PluginCommand::Add { path, name, target } => {
            let found = files::find(&path, name.as_deref()).map_err(CommandError::Document)?;
            for path in &found.skipped {
                writeln!(errors, "troop: warning: skipped {path}: {SENT}")?;
            }
            let body = json!({"files": found.files});
            let stored = target.put(&format!("/troop/plugins/{}?wait=all", found.name), &body)?;
            print(target.output, &stored, added, output)
        }
        PluginCommand::List(target) => print(target.output, &target.get("/troop/plugins")?, list, output),
        PluginCommand::Show { name, target } => {
            let plugin = target.get(&format!("/troop/plugins/{name}"))?;
            print(target.output, &plugin, show, output)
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

fn added(plugin: &Value) -> String {
    format!(
        "plugin {} {} runs on all nodes from revision {} on\n",
        cell(plugin.get("name")),
        cell(plugin.get("version")),
        cell(plugin.get("revision"))
    )
}

/// Errors are rare, so their column is only there when it is needed.
fn list(document: &Value) -> String {
    let rows = rows(document, "plugins");
    let has_errors = rows.iter().any(|row| row.get("error").is_some());
    let columns = if has_errors {
        PLUGINS.len()
    } else {
        PLUGINS.len() - 1
    };
    render(&PLUGINS[..columns], rows)
}

fn show(plugin: &Value) -> String {
    let files = plugin["files"].as_object().into_iter().flatten();
    let files: Vec<Value> = files
        .map(|(path, text)| json!({"path": path, "bytes": text.as_str().map_or(0, str::len)}))
        .collect();
    let mut text = list(&json!({"plugins": [plugin]}));
    text.push('\n');
    text.push_str(&render(&[("FILE", "path"), ("BYTES", "bytes")], &files));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_has_a_column_for_errors_if_there_are_any() {
        let plugin = json!({"name": "a", "version": "1.0.0", "priority": 5, "revision": 9});
        let text = list(&json!({"plugins": [plugin]}));
        assert!(text.contains("REVISION") && !text.contains("ERROR"), "{text}");
        let mut broken = plugin.clone();
        broken["error"] = json!("a/handler.lua:1: x");
        let text = list(&json!({"plugins": [plugin, broken]}));
        assert!(
            text.contains("ERROR") && text.contains("a/handler.lua:1: x"),
            "{text}"
        );
    }
}
