//! Reads the public items of `plugin-api` from its source, by name only. This relies on rustfmt, which starts items in
//! the first column and indents their members once.

use super::{files_in, read};
use std::{collections::BTreeSet, path::Path};

const KINDS: [&str; 8] = ["fn", "struct", "enum", "trait", "type", "const", "async", "mod"];

#[derive(Default)]
pub struct Items {
    /// Every item and member, such as `Attempt` and `Attempt::address`.
    pub names: BTreeSet<String>,
    /// The members that a plugin cannot leave out: the fields in a struct literal, the variants in a `match`, and the
    /// methods in an implementation of a trait.
    pub required: BTreeSet<String>,
}

/// The items in the source tree at `root`.
pub fn items(root: &Path) -> Items {
    let (mut items, mut aliases) = (Items::default(), Vec::new());
    let mut open = vec![root.join("node/proxy/plugin-api/src")];
    while let Some(path) = open.pop() {
        if path.is_dir() {
            open.extend(files_in(&path));
            continue;
        }
        let source = read(&path);
        let lines: Vec<&str> = source.lines().take_while(|line| *line != "mod tests {").collect();
        aliases.extend(lines.iter().filter_map(|line| alias(line)));
        add_names(&lines, &mut items.names);
        for at in 0..lines.len() {
            items.required.extend(required_members(&lines, at));
        }
    }
    for (alias, item) in aliases {
        let prefix = format!("{item}::");
        let members = items.names.iter().filter_map(|name| name.strip_prefix(&prefix));
        let members: Vec<_> = members.map(|member| format!("{alias}::{member}")).collect();
        items.names.extend(members);
        items.names.insert(alias);
    }
    items
}

fn name_in(text: &str) -> String {
    let mut words = text.split(|c: char| !c.is_alphanumeric() && c != '_');
    let name = words.find(|word| !word.is_empty() && !KINDS.contains(word));
    name.unwrap_or_default().to_owned()
}

/// The second name that a line gives to an item, and the name of that item.
fn alias(line: &str) -> Option<(String, String)> {
    if let Some(rest) = line.strip_prefix("pub type ") {
        let (alias, item) = rest.split_once(" = ")?;
        return Some((name_in(alias), name_in(item)));
    }
    let (item, alias) = line.strip_prefix("pub use crate::")?.split_once(" as ")?;
    Some((name_in(alias), name_in(item.rsplit("::").next()?)))
}

fn add_names(lines: &[&str], names: &mut BTreeSet<String>) {
    // The type whose members follow, and whether they are public without `pub`.
    let (mut owner, mut all_public) = (None, false);
    for line in lines.iter().filter(|line| alias(line).is_none()) {
        if let Some(item) = line.strip_prefix("pub ").filter(|item| !item.starts_with("use ")) {
            names.insert(name_in(item));
            all_public = item.starts_with("enum ") || item.starts_with("trait ");
            owner = Some(name_in(item));
        } else if let Some(rest) = line.strip_prefix("impl").filter(|rest| !rest.contains(" for ")) {
            let rest = if rest.starts_with('<') {
                rest.split_once("> ").map_or(rest, |(_, rest)| rest)
            } else {
                rest
            };
            (owner, all_public) = (Some(name_in(rest)), false);
        } else if line.starts_with('}') {
            owner = None;
        } else if let (Some(owner), Some(member)) = (&owner, line.strip_prefix("    ")) {
            let unmarked = (all_public && member.starts_with(char::is_alphabetic)).then_some(member);
            if let Some(member) = member.strip_prefix("pub ").or(unmarked) {
                names.insert(format!("{owner}::{}", name_in(member)));
            }
        }
    }
}

/// The required members of the item that begins in the line `at`, if one does.
fn required_members(lines: &[&str], at: usize) -> Vec<String> {
    let Some(item) = lines[at].strip_prefix("pub ").filter(|item| item.ends_with('{')) else {
        return Vec::new();
    };
    let attributes = lines[..at].iter().rev().take_while(|line| line.starts_with("#["));
    let has_attribute = |word: &str| attributes.clone().any(|line| line.contains(word));
    let body = lines[at + 1..].iter().take_while(|line| **line != "}");
    let body: Vec<&str> = body.filter_map(|line| line.strip_prefix("    ")).collect();
    let members = (0..body.len()).filter(|at| body[*at].starts_with(char::is_alphabetic));
    let required: Vec<&str> = match item.split(' ').next() {
        _ if has_attribute("non_exhaustive") => Vec::new(),
        // A private field rules literals out. The manual tells plugins to end a literal with `..Default::default()`.
        Some("struct") if !has_attribute("Default") => {
            let fields = members.map(|at| body[at].strip_prefix("pub "));
            fields.collect::<Option<_>>().unwrap_or_default()
        }
        Some("enum") => members.map(|at| body[at]).collect(),
        Some("trait") => {
            let end_of_signature = |at: usize| body[at..].iter().find(|line| line.ends_with([';', '{']));
            let without_body =
                members.filter(|at| end_of_signature(*at).is_some_and(|line| line.ends_with(';')));
            without_body.map(|at| body[at]).collect()
        }
        _ => Vec::new(),
    };
    let named = |member: &str| format!("{}::{}", name_in(item), name_in(member));
    required.into_iter().map(named).collect()
}
