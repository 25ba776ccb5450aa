//! The document tree of a minimal export, and its serialization. Unlike a JSON value, the tree keeps the order of its
//! members, and distinguishes a placeholder from a string that only looks like one.

use super::label::Label;
use crate::text::write::{escaped_for_quotes, inline, line, quoted, write_key};
use serde_json::Value;

/// The longest list that is written on one line. A longer list gets one line per element, so that a diff shows which
/// element changed.
const FLOW_LIST_MAX_BYTES: usize = 60;

pub(super) enum Node {
    Scalar(Value),
    /// A number that is a secret.
    Number(Secret),
    /// A string that contains secrets. It holds each secret with the public text before it, and the public text after
    /// the last secret.
    Text(Vec<(String, Secret)>, String),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

pub(super) struct Secret {
    pub(super) label: Label,
    pub(super) value: String,
    pub(super) variable: String,
    /// The position of this secret, counted from 1, if its variable holds several secrets.
    pub(super) element: Option<usize>,
}

impl From<&Value> for Node {
    fn from(value: &Value) -> Self {
        match value {
            Value::Array(list) => Node::List(list.iter().map(Node::from).collect()),
            Value::Object(map) => {
                Node::map(map.iter().map(|(name, inner)| (name.clone(), Node::from(inner))))
            }
            scalar => Node::Scalar(scalar.clone()),
        }
    }
}

impl Node {
    /// Creates a map node, with the member `name` moved to the front.
    pub(super) fn map(members: impl Iterator<Item = (String, Node)>) -> Self {
        let mut members: Vec<_> = members.collect();
        members.sort_by_key(|(name, _)| name != "name");
        Node::Map(members)
    }

    pub(super) fn each_secret(&mut self, visit: &mut dyn FnMut(&mut Secret)) {
        match self {
            Node::Scalar(_) => {}
            Node::Number(secret) => visit(secret),
            Node::Text(parts, _) => parts.iter_mut().for_each(|(_, secret)| visit(secret)),
            Node::List(list) => list.iter_mut().for_each(|node| node.each_secret(visit)),
            Node::Map(map) => map.iter_mut().for_each(|(_, node)| node.each_secret(visit)),
        }
    }

    pub(super) fn to_yaml(&self) -> String {
        let mut out = String::new();
        self.write_yaml(&mut out, 0, false);
        format!("{}\n", out.trim_start())
    }

    pub(super) fn to_json(&self) -> String {
        self.json(0) + "\n"
    }

    /// Writes the node as the YAML that follows a key's colon or, if `is_element`, a list's dash. `depth` is the
    /// indentation level of the node's members.
    fn write_yaml(&self, out: &mut String, depth: usize, is_element: bool) {
        match self {
            Node::Map(map) if !map.is_empty() => {
                for (at, (key, node)) in map.iter().enumerate() {
                    match at == 0 && is_element {
                        true => out.push(' '),
                        false => line(out, depth),
                    }
                    write_key(out, key, depth);
                    node.write_yaml(out, depth + 1, false);
                }
            }
            Node::Map(_) => out.push_str(" {}"),
            Node::List(list) => match flow_list(list) {
                Some(elements) => out.extend([" [", elements.as_str(), "]"]),
                None => {
                    // List elements are not indented below the name of their list.
                    let depth = if is_element {
                        depth
                    } else {
                        depth.saturating_sub(1)
                    };
                    for node in list {
                        line(out, depth);
                        out.push('-');
                        node.write_yaml(out, depth + 1, true);
                    }
                }
            },
            Node::Scalar(Value::String(lines)) if fits_block(lines) => write_block(out, lines, depth),
            Node::Scalar(Value::String(url)) if is_plain_url(url) => out.extend([" ", url.as_str()]),
            Node::Scalar(value) => out.extend([" ", inline(value).as_str()]),
            Node::Number(_) | Node::Text(..) => out.extend([" ", self.json(0).as_str()]),
        }
    }

    fn json(&self, depth: usize) -> String {
        let (open, parts, close): (char, Vec<String>, char) = match self {
            Node::Scalar(Value::String(word)) => return quoted(word),
            Node::Scalar(value) => return value.to_string(),
            Node::Number(secret) => return secret.placeholder(),
            Node::Text(parts, after) => {
                let parts = parts
                    .iter()
                    .map(|(before, secret)| escaped_for_quotes(before) + &secret.placeholder());
                return format!("\"{}{}\"", String::from_iter(parts), escaped_for_quotes(after));
            }
            Node::List(list) => ('[', list.iter().map(|node| node.json(depth + 1)).collect(), ']'),
            Node::Map(map) => {
                let members = map
                    .iter()
                    .map(|(key, node)| format!("{}: {}", quoted(key), node.json(depth + 1)));
                ('{', members.collect(), '}')
            }
        };
        if parts.is_empty() {
            return format!("{open}{close}");
        }
        let indent = "  ".repeat(depth);
        let parts = parts.join(&format!(",\n{indent}  "));
        format!("{open}\n{indent}  {parts}\n{indent}{close}")
    }
}

impl Secret {
    /// Creates a secret to which no variable has been assigned yet.
    pub(super) fn new(label: Label, value: String) -> Self {
        Secret {
            label,
            value,
            variable: String::new(),
            element: None,
        }
    }

    /// Returns the placeholder for this secret's variable. It uses single quotes, so that the file is valid YAML or
    /// JSON for editors, which do not replace placeholders.
    fn placeholder(&self) -> String {
        let element = self.element.map(|number| format!(" | element {number}"));
        format!(
            "${{{{ env '{}'{} | escape }}}}",
            self.variable,
            element.unwrap_or_default()
        )
    }
}

/// Formats the elements of a short list of scalars on one line. Returns `None` for any other list.
fn flow_list(list: &[Node]) -> Option<String> {
    let scalars = list.iter().map(|node| match node {
        Node::Scalar(value) if !value.as_str().is_some_and(fits_block) => Some(inline(value)),
        _ => None,
    });
    let joined = scalars.collect::<Option<Vec<_>>>()?.join(", ");
    (joined.len() <= FLOW_LIST_MAX_BYTES).then_some(joined)
}

/// Returns whether a multi-line string, such as a certificate or a script, would be read back unchanged from a YAML
/// literal block. A block has no escapes, and editors strip trailing whitespace.
fn fits_block(lines: &str) -> bool {
    lines.trim_end().contains('\n')
        && !lines.starts_with(char::is_whitespace)
        && !lines.ends_with("\n\n")
        && !lines.contains("${{")
        && troop_stdx::escaped_lines(lines) == lines
        && !lines.lines().any(|line| line.ends_with(char::is_whitespace))
}

fn write_block(out: &mut String, lines: &str, depth: usize) {
    out.push_str(if lines.ends_with('\n') { " |" } else { " |-" });
    for content in lines.lines() {
        line(out, if content.is_empty() { 0 } else { depth });
        out.push_str(content);
    }
}

fn is_plain_url(url: &str) -> bool {
    url.starts_with(|first: char| first.is_ascii_lowercase())
        && url.contains("://")
        && !url.ends_with(':')
        && url
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b":/._-".contains(&byte))
}
