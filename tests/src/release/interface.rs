//! Lists what a version offers, one line each: `flag node list --admin`, `endpoint GET /status`.
//!
//! The binary is asked wherever it can answer. Lua functions and rare metrics come from the generated reference pages,
//! and the items of `plugin-api` from its source, by name only.

use super::{plugin_api, read};
use crate::{
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    permits::ProcessPermits,
    program,
    wire::{self, Request},
};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    path::Path,
};

pub type Interface = BTreeSet<String>;

/// Endpoints whose responses are no entities, so that no schema names their fields.
const DOCUMENTS: [&str; 6] = [
    "/",
    "/status",
    "/troop/status",
    "/troop/nodes",
    "/troop/health",
    "/troop/digest",
];

/// The interface of a binary that was built from the source tree at `root`.
pub fn of(binary: &Path, root: &Path) -> Interface {
    let mut lines = Interface::new();
    add_command(binary, &[], &mut lines);
    add_settings(binary, &mut lines);
    add_documented_metrics(root, &mut lines);
    add_lua(root, &mut lines);
    let names = plugin_api::items(root).names;
    lines.extend(names.iter().map(|name| format!("plugin-api {name}")));

    let _permits = ProcessPermits::take(1);
    let mut node = Node::new("interface", &[]);
    node.set_program(Some(binary.to_owned()));
    node.start();
    node.wait_healthy();
    add_endpoints(&node, &mut lines);
    add_schemas(&node, root, &mut lines);
    for path in DOCUMENTS {
        let document = node.admin().get(path).expecting(200).json();
        add_members(&format!("response {path} "), &document, &mut lines);
    }
    add_exported_metrics(&node, &mut lines);
    lines
}

fn output_of(binary: &Path, arguments: &[&str]) -> program::Finished {
    let mut command = program::command_of(binary);
    command.args(arguments);
    program::finish(command).expecting(0)
}

/// A command with its flags and subcommands, as its help lists them.
fn add_command(binary: &Path, words: &[&str], lines: &mut Interface) {
    let help = output_of(binary, &[words, &["--help"]].concat()).stdout;
    let name = [&["troop"], words].concat().join(" ");
    lines.insert(format!("command {name}"));
    let mut section = "";
    for line in help.lines() {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        match indent {
            0 if !text.is_empty() => section = text,
            2 if section.to_lowercase().ends_with("commands:") => {
                let word = text.split(' ').next().expect("a first word");
                if word != "help" {
                    add_command(binary, &[words, &[word]].concat(), lines);
                }
            }
            2 | 6 if text.starts_with('-') => {
                let flags = text.split([' ', ',']).filter(|word| !word.is_empty());
                let flags = flags.take_while(|word| word.starts_with('-'));
                lines.extend(flags.map(|flag| format!("flag {name} {}", flag.trim_end_matches('.'))));
            }
            _ => {}
        }
        if let Some((variable, _)) = text
            .split_once("[env: ")
            .and_then(|(_, rest)| rest.split_once('='))
        {
            lines.insert(format!("variable {name} {variable}"));
        }
    }
}

/// Adds the commands and flags of `recorded` that have left the help, but that the binary still accepts.
pub fn add_unlisted(binary: &Path, recorded: &Interface, lines: &mut Interface) {
    let is_accepted = |words: &[&str]| {
        let mut command = program::command_of(binary);
        command.args(words).arg("--help");
        program::finish(command).code == Some(0)
    };
    for line in recorded.difference(&lines.clone()) {
        let words = Vec::from_iter(line.split(' '));
        if words[0] == "command" && !lines.contains(line) && is_accepted(&words[2..]) {
            add_command(binary, &words[2..], lines);
        }
    }
    let mut flags = BTreeMap::<&str, Vec<&str>>::new();
    for line in recorded.iter().filter(|line| !lines.contains(*line)) {
        if let Some((command, flag)) = line
            .strip_prefix("flag troop ")
            .and_then(|rest| rest.rsplit_once(' '))
        {
            flags.entry(command).or_default().push(flag);
        }
    }
    for (command, mut flags) in flags {
        let words = Vec::from_iter(command.split(' '));
        // Most flags accept any value, so one run tries them all. If that run fails, each flag is tried alone.
        let with_values = Vec::from_iter(flags.iter().flat_map(|flag| [*flag, "on"]));
        if flags.len() == 1 || !is_accepted(&[&words[..], &with_values].concat()) {
            flags.retain(|flag| is_accepted(&[&words[..], &[*flag]].concat()));
        }
        lines.extend(flags.iter().map(|flag| format!("flag troop {command} {flag}")));
    }
}

fn add_settings(binary: &Path, lines: &mut Interface) {
    let document = output_of(binary, &["settings", "--output", "json"]).json();
    for setting in document["settings"].as_array().expect("a list of settings") {
        lines.insert(format!("setting {}", setting["name"].as_str().expect("a name")));
    }
}

fn add_endpoints(node: &Node, lines: &mut Interface) {
    let document = node.admin().get("/openapi.json").expecting(200).json();
    for (path, methods) in document["paths"].as_object().expect("paths") {
        // Clients do not see the names of a path's parameters.
        let segments = path
            .split('/')
            .map(|part| if part.starts_with('{') { "*" } else { part });
        let path = segments.collect::<Vec<_>>().join("/");
        let methods = methods.as_object().expect("methods").keys();
        let methods = methods.filter(|method| *method != "parameters");
        lines.extend(methods.map(|method| format!("endpoint {} {path}", method.to_uppercase())));
    }
}

/// The words in backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The cells of every table row that starts with a word in backticks.
fn rows(page: &str) -> impl Iterator<Item = Vec<&str>> {
    let rows = page.lines().filter(|line| line.starts_with("| `"));
    rows.map(|row| row.split('|').skip(1).collect())
}

fn add_documented_metrics(root: &Path, lines: &mut Interface) {
    for cells in rows(&read(&root.join("docs/src/reference/metrics.md"))) {
        lines.extend(quoted(cells[0]).map(|name| format!("metric {name}")));
    }
}

fn add_lua(root: &Path, lines: &mut Interface) {
    let path = root.join("docs/src/reference/lua.md");
    // The first release had no Lua.
    let page = if path.exists() { read(&path) } else { String::new() };
    for cells in rows(&page) {
        let module = quoted(cells[0]).next().expect("a module");
        lines.extend(quoted(cells[1]).map(|function| format!("lua {module}.{function}")));
    }
    let modules = page
        .lines()
        .filter_map(|line| quoted(line.strip_prefix("* ")?).next());
    lines.extend(modules.map(|module| format!("lua-module {module}")));
}

fn add_schemas(node: &Node, root: &Path, lines: &mut Interface) {
    let get = |path: &str| node.admin().get(path).expecting(200).json();
    let page = read(&root.join("docs/src/reference/entities.md"));
    for entity in page.lines().filter_map(|line| line.strip_prefix("## ")) {
        add_fields(
            &format!("field {entity} "),
            &get(&format!("/schemas/{entity}")),
            lines,
        );
        let whole = get(&format!("/schemas/{entity}?unlisted=1"));
        add_accepted(&format!("accepts {entity} "), &whole, lines);
        for name in whole["subschemas"]["names"].as_array().into_iter().flatten() {
            let name = name.as_str().expect("a name");
            let subschema = get(&format!("/schemas/{entity}?unlisted=1&subschema={name}"));
            add_accepted(&format!("accepts {entity}/{name} "), &subschema, lines);
        }
    }
    for plugin in get("/plugins/enabled")["enabled_plugins"]
        .as_array()
        .expect("plugins")
    {
        let name = plugin.as_str().expect("a name");
        lines.insert(format!("plugin {name}"));
        add_fields(
            &format!("plugin-field {name} "),
            &get(&format!("/schemas/plugins/{name}")),
            lines,
        );
    }
}

/// The fields of a schema in Kong's form, where each is an object with one member.
fn add_fields(prefix: &str, schema: &Value, lines: &mut Interface) {
    let lists = ["fields", "shorthand_fields"].map(|list| schema[list].as_array());
    let fields = lists.into_iter().flatten().flatten();
    for (name, field) in fields.filter_map(Value::as_object).flatten() {
        lines.insert(format!("{prefix}{name}"));
        for inner in [field, &field["elements"], &field["values"]] {
            add_fields(&format!("{prefix}{name}."), inner, lines);
        }
    }
}

/// Every field that can be stored, including those that Kong lacks, and each value of a field that has a fixed list of
/// values: `accepts routes protocols = "ws"`. The test of the feature levels compares these lines with today's schemas.
fn add_accepted(prefix: &str, schema: &Value, lines: &mut Interface) {
    let fields = schema["fields"].as_array().into_iter().flatten();
    for (name, field) in fields.filter_map(Value::as_object).flatten() {
        lines.insert(format!("{prefix}{name}"));
        let inner = |field: &&'_ Value| {
            ["elements", "values"]
                .into_iter()
                .find(|part| field[part].is_object())
        };
        for part in iter::successors(Some(field), |outer| Some(&outer[inner(outer)?])) {
            let values = part["one_of"].as_array().into_iter().flatten();
            lines.extend(values.map(|value| format!("{prefix}{name} = {value}")));
            add_accepted(&format!("{prefix}{name}."), part, lines);
        }
    }
}

fn add_members(prefix: &str, document: &Value, lines: &mut Interface) {
    match document {
        Value::Array(items) => items.iter().for_each(|item| add_members(prefix, item, lines)),
        Value::Object(members) => {
            // An empty text stands for a setting without a value, which Kong leaves out.
            for (name, member) in members.iter().filter(|(_, member)| *member != "") {
                lines.insert(format!("{prefix}{name}"));
                add_members(&format!("{prefix}{name}."), member, lines);
            }
        }
        _ => {}
    }
}

/// The metrics and their labels, after a request through the plugins that have metrics of their own.
fn add_exported_metrics(node: &Node, lines: &mut Interface) {
    let origin = Origin::start("origin");
    let prometheus = json!({"status_code_metrics": true, "latency_metrics": true, "bandwidth_metrics": true});
    let limit = json!({"hour": 1_000, "policy": "cluster"});
    for (name, config) in [("prometheus", prometheus), ("rate-limiting", limit)] {
        node.admin()
            .post("/plugins", &json!({"name": name, "config": config}))
            .expecting(201);
    }
    node.admin().publish("echo", origin.address(), "/echo");
    node.fetch("/echo").expecting(200);
    let text = eventually(DEADLINE, "the request is counted", || {
        let response = wire::send(node.addresses().status, &Request::get("/metrics")).expect("a response");
        let text = response.expecting(200).text();
        let is_counted = [
            "kong_http_requests_total{",
            "kong_upstream_latency_ms_sum{",
            "kong_bandwidth_bytes{",
        ];
        if is_counted.iter().all(|sample| text.contains(sample)) {
            Ok(text)
        } else {
            Err(text)
        }
    });
    for line in text.lines() {
        if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
            lines.insert(format!("exported {name_and_type}"));
        } else if let Some((name, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            let labels = labels.split("\",").filter_map(|label| label.split_once('='));
            lines.extend(labels.map(|(label, _)| format!("label {name} {label}")));
        }
    }
}
