//! Property: the same change gets the same difference, warnings, preview and refusal from a command, from the console
//! and from a file. The command and the file are dry runs. The console saves the change, and the history says what it did.

use super::generated::{assignments, is_scalar, members, rounds, sample};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::Value;
use std::{collections::BTreeMap, fs, net::SocketAddr};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    ports,
    program::Finished,
    response::Response,
    wire::{self, Request},
};

const ROUNDS: u64 = 40;

const SHOP: &str = "_format_version: '3.0'
services:
- name: shop
  url: http://echo.troop.internal
  routes:
  - {name: a, paths: [/a]}
  - name: b
    paths: [/b]
    plugins:
    - {name: key-auth}
    - {name: cors, config: {origins: ['https://a.test']}}
    - {name: ip-restriction, config: {deny: [192.0.2.9]}}
    - {name: rate-limiting, config: {hour: 1000000}}
    - {name: response-transformer}
";

/// The command's noun and key, and fields whose changes often do harm or get a warning.
const SUBJECTS: [(&str, &str, &[&str]); 8] = [
    ("route", "a", &["paths", "hosts", "methods", "protocols"]),
    ("route", "b", &["paths", "strip_path"]),
    ("service", "shop", &["path", "enabled"]),
    ("plugin", "key-auth", &["enabled", "config.anonymous"]),
    ("plugin", "cors", &["enabled", "config.origins"]),
    ("plugin", "ip-restriction", &["enabled"]),
    ("plugin", "rate-limiting", &["config.limit_by"]),
    ("plugin", "response-transformer", &[]),
];

/// These fields identify an entity, or the node sets them.
const FIXED: [&str; 5] = ["id", "name", "instance_name", "created_at", "updated_at"];

struct Change {
    noun: &'static str,
    key: &'static str,
    entity: Value,
    /// With dots, as in `config.minute`.
    name: String,
    field: Value,
    value: Value,
}

struct Gateway {
    node: Node,
    console: SocketAddr,
    export: Value,
}

#[test]
fn a_change_gets_the_same_answer_from_a_command_from_the_console_and_from_a_file() {
    let gateway = Gateway::start();
    let mut seen: BTreeMap<&str, u32> = BTreeMap::new();
    for (seed, mut random) in rounds(ROUNDS) {
        let change = gateway.generate(&mut random);
        let Change {
            noun,
            key,
            name,
            value,
            ..
        } = &change;
        let (command, file) = (gateway.by_command(&change), gateway.by_file(&change));
        let context =
            format!("TROOP_PROPERTY_SEED={seed}: {noun} {key} {name}={value}\n{command:?}\n{file:?}");
        assert_eq!(command.code, file.code, "{context}");
        assert!(is_same_output(&command.stdout, &file.stdout), "{context}");
        let page = gateway.by_console(&change, "change:preview=1").text();
        if command.code != Some(0) {
            let reasons = between(&page, "Not saved:", "</div>").map(|list| texts(list, "<li>", "</li>"));
            let reasons =
                reasons.unwrap_or_else(|| texts(&page, "<p class=\"error\" role=\"alert\">", "</p>"));
            assert!(!reasons.is_empty(), "{context}\n{page}");
            for reason in reasons {
                let reason = bare(reason.rsplit(": ").next().unwrap_or_default());
                let is_given = [&command, &file]
                    .iter()
                    .all(|one| bare(&one.stderr).contains(&reason));
                assert!(is_given, "{context}\nconsole: {reason}");
            }
            *seen.entry("refused").or_default() += 1;
            continue;
        }
        let (difference, preview) = parts(&command.stdout);
        let shown = between(&page, "<section id=\"impact\"", "</section>")
            .map(text)
            .unwrap_or_default();
        assert!(
            preview.iter().all(|line| bare(&shown).contains(&bare(line))),
            "{context}\nconsole: {shown}"
        );
        let is_harmful = command.stdout.contains("\n  ! ");
        assert_eq!(is_harmful, page.contains("impact bad"), "{context}");
        let (saved, saved_warnings) = gateway.save(&change, &page);
        assert_eq!(saved, difference, "{context}");
        let warnings = warning_codes(command.stderr.lines());
        assert_eq!(warnings, warning_codes(file.stderr.lines()), "{context}");
        if !difference.is_empty() {
            assert_eq!(
                warnings,
                warning_codes(saved_warnings.iter().map(String::as_str)),
                "{context}"
            );
        }
        for (case, occurs) in [
            ("changed", !saved.is_empty()),
            ("harmful", is_harmful),
            ("warned", !warnings.is_empty()),
        ] {
            *seen.entry(case).or_default() += u32::from(occurs);
        }
    }
    eprintln!("{seen:?}");
    assert!(
        seen.len() == 4 && seen.values().all(|count| *count >= 1) && seen["changed"] >= 10,
        "{seen:?}"
    );
}

impl Gateway {
    fn start() -> Self {
        let console = ports::free();
        let node = Node::single(&[
            ("admin_gui_listen", &console.to_string()),
            ("dns_resolver", &ports::free().to_string()),
        ]);
        let file = node.data_dir().with_file_name("kong.yaml");
        fs::write(&file, SHOP).expect("a file can be written");
        node.run_command(&["config", "apply", &file.to_string_lossy()])
            .expecting(0);
        for (path, status) in [("/a/1", 200), ("/a/2", 200), ("/a/2", 200), ("/b", 401)] {
            node.fetch(path).expecting(status);
        }
        eventually(DEADLINE, "the sample has all requests", || {
            let preview = node.admin().delete("/routes/a?dry_run=1&impact=1").json();
            (preview["impact"]["sample"]["requests"] == 4)
                .then_some(())
                .ok_or(preview)
        });
        let export = node
            .run_command(&["config", "export", "--format", "json"])
            .expecting(0)
            .json();
        Gateway {
            node,
            console,
            export,
        }
    }

    /// A new value for a field that has one input in the console. An input has no blanks at its ends.
    fn generate(&self, random: &mut StdRng) -> Change {
        let (noun, key, usual) = *SUBJECTS.choose(random).expect("there are subjects");
        let all = self.node.admin().get(&format!("/{noun}s")).json()["data"].take();
        let entity = all
            .as_array()
            .into_iter()
            .flatten()
            .find(|one| one["name"] == key);
        let subschema = if noun == "plugin" {
            format!("&subschema={key}")
        } else {
            String::new()
        };
        let schema = self
            .node
            .admin()
            .get(&format!("/schemas/{noun}s?unlisted=1{subschema}"))
            .json();
        let mut fields = inputs("", &schema);
        if !usual.is_empty() && random.random_bool(0.6) {
            fields.retain(|(name, _)| usual.contains(&name.as_str()));
        }
        let (name, field) = fields.choose(random).expect("there are fields").clone();
        let is_typable = |value: &Value| {
            let all = value.as_array().cloned().unwrap_or_else(|| vec![value.clone()]);
            let mut texts = all.iter().filter_map(Value::as_str);
            texts.all(|text| !text.is_empty() && text.trim() == text && !text.contains('\n'))
        };
        let value = std::iter::repeat_with(|| sample(field, random)).find(is_typable);
        Change {
            noun,
            key,
            entity: entity.expect("the entity exists").clone(),
            name,
            field: field.clone(),
            value: value.expect("the samples do not end"),
        }
    }

    fn by_command(&self, change: &Change) -> Finished {
        let arguments = assignments(&change.name, &change.field, &change.value);
        let words = [change.noun, "set", change.key, "--dry-run"].into_iter();
        self.node.run_command(
            &words
                .chain(arguments.iter().map(String::as_str))
                .collect::<Vec<_>>(),
        )
    }

    fn by_file(&self, change: &Change) -> Finished {
        let mut document = self.export.clone();
        let entity = find(&mut document, &change.entity["id"]).expect("the export has the entity");
        *change
            .name
            .split('.')
            .fold(entity, |parent, name| &mut parent[name]) = change.value.clone();
        let file = self.node.data_dir().with_file_name("kong.json");
        fs::write(&file, document.to_string()).expect("a file can be written");
        self.node
            .run_command(&["config", "apply", &file.to_string_lossy(), "--dry-run"])
    }

    /// Sends the form of the entity with the one input that changes, and with `button`.
    fn by_console(&self, change: &Change, button: &str) -> Response {
        let values = change
            .value
            .as_array()
            .cloned()
            .unwrap_or_else(|| vec![change.value.clone()]);
        let lines: Vec<String> = values
            .iter()
            .map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned))
            .collect();
        let encoded: String = lines
            .join("\r\n")
            .bytes()
            .map(|byte| format!("%{byte:02X}"))
            .collect();
        let current = self
            .node
            .admin()
            .get(&format!("{}?consistency=local", change.path()));
        let revision = current.required_header("ETag").trim_matches('"');
        let request = Request::new("POST", &format!("/entities{}/edit", change.path()))
            .header("Host", &self.console.to_string())
            .header("Origin", &format!("http://{}", self.console))
            .header("Content-Type", "application/x-www-form-urlencoded")
            .body(format!("revision={revision}&{}={encoded}&{button}", change.name));
        wire::send(self.console, &request).expect("the console responds")
    }

    /// Saves the change in the console and takes it back. Returns the lines of its changed fields, and its warnings.
    fn save(&self, change: &Change, preview: &str) -> (Vec<String>, Vec<String>) {
        let revision = || self.node.admin().get("/services?consistency=local").revision();
        let seen = between(preview, "name=\"change:seen\" value=\"", "\"").unwrap_or_default();
        let before = revision();
        let page = self.by_console(change, &format!("change:seen={seen}")).text();
        let warnings = match page.contains("Saved, with a warning") {
            true => texts(&page, "<p class=\"warn\" role=\"alert\">", "</p>"),
            false => Vec::new(),
        };
        if revision() == before {
            return (Vec::new(), warnings);
        }
        let history = self
            .node
            .admin()
            .get(&format!("/troop/history/{}", revision()))
            .expecting(200)
            .json();
        let fields = history["changes"][0]["fields"].as_array().into_iter().flatten();
        let line = |field: &Value| match field["field"].as_str().expect("a name") {
            name if field["secret"] == true => format!("{name}: changed, not shown"),
            name => format!("{name}: {} -> {}", field["before"], field["after"]),
        };
        let lines = fields.map(line).collect();
        self.node
            .admin()
            .put(&change.path(), &change.entity)
            .expecting(200);
        (lines, warnings)
    }
}

impl Change {
    fn path(&self) -> String {
        format!("/{}s/{}", self.noun, self.entity["id"].as_str().expect("an id"))
    }
}

/// The values and the lists of values in a record, at any depth.
fn inputs<'s>(prefix: &str, record: &'s Value) -> Vec<(String, &'s Value)> {
    let fields = members(record).into_iter();
    let fields = fields.filter(|(name, _)| !prefix.is_empty() || !FIXED.contains(name));
    fields
        .flat_map(
            |(name, field)| match is_scalar(field) || is_scalar(&field["elements"]) {
                true => vec![(format!("{prefix}{name}"), field)],
                false => inputs(&format!("{prefix}{name}."), field),
            },
        )
        .collect()
}

fn find<'v>(value: &'v mut Value, id: &Value) -> Option<&'v mut Value> {
    if value["id"] == *id && value["name"].is_string() {
        return Some(value);
    }
    match value {
        Value::Array(elements) => elements.iter_mut().find_map(|element| find(element, id)),
        Value::Object(members) => members.values_mut().find_map(|member| find(member, id)),
        _ => None,
    }
}

/// The diff of a file cuts off long values with `…`.
fn is_same_output(command: &str, file: &str) -> bool {
    let is_same = |(whole, cut): (&str, &str)| match cut.split_once('…') {
        Some((start, _)) => whole.starts_with(start),
        None => whole == cut,
    };
    command.lines().count() == file.lines().count() && command.lines().zip(file.lines()).all(is_same)
}

/// The lines of the changed fields and the lines of the preview, from the output of a dry run.
fn parts(output: &str) -> (Vec<String>, Vec<String>) {
    let mut sections = output.split("\n\n").map(str::lines);
    let difference = sections
        .next()
        .into_iter()
        .flatten()
        .filter_map(|line| line.strip_prefix("    "));
    let preview = sections
        .next()
        .into_iter()
        .flatten()
        .map(|line| line.replace("  note:", ""));
    (difference.map(str::to_owned).collect(), preview.collect())
}

/// A warning has its code in brackets after its hint.
fn warning_codes<'t>(lines: impl Iterator<Item = &'t str>) -> Vec<&'t str> {
    let mut codes: Vec<&str> = lines
        .filter_map(|line| {
            Some(
                line.split_once("; hint: ")?
                    .1
                    .rsplit_once('[')?
                    .1
                    .split_once(']')?
                    .0,
            )
        })
        .collect();
    codes.sort_unstable();
    codes.dedup();
    codes
}

fn between<'t>(page: &'t str, start: &str, end: &str) -> Option<&'t str> {
    Some(page.split_once(start)?.1.split_once(end)?.0)
}

fn texts(html: &str, start: &str, end: &str) -> Vec<String> {
    let parts = html.split(start).skip(1).filter_map(|rest| rest.split_once(end));
    parts.map(|(inner, _)| text(inner)).collect()
}

fn text(html: &str) -> String {
    let text: String = html
        .split('<')
        .map(|part| part.split_once('>').map_or(part, |(_, after)| after))
        .collect();
    [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&amp;", "&")]
        .iter()
        .fold(text, |text, (entity, letter)| text.replace(entity, letter))
}

/// Only the letters and digits, because each of the three quotes and capitalizes in its own way.
fn bare(text: &str) -> String {
    text.to_lowercase()
        .chars()
        .filter(|letter| letter.is_alphanumeric())
        .collect()
}
