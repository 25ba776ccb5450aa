//! Finds the pages of the documentation, and reads their code blocks, headings and links.
//!
//! This is the subset of Markdown that the pages use: fences of three backticks, `#` headings and inline links.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The sources of the user's manual.
pub const BOOK: &str = "docs/src";
/// The sources of the book for contributors.
pub const INTERNALS: &str = "docs/internals";

/// A fenced block of a page.
pub struct Block {
    pub language: String,
    pub text: String,
}

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

pub fn read(page: &str) -> String {
    fs::read_to_string(root().join(page)).unwrap_or_else(|error| panic!("{page}: {error}"))
}

/// The pages at the top of the repository and in all folders of both books, relative to the repository.
pub fn pages() -> Vec<String> {
    let mut pages = Vec::new();
    let mut folders = vec![String::new(), format!("{BOOK}/"), format!("{INTERNALS}/")];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root().join(&folder)).expect("a folder can be listed") {
            let path = entry.expect("a folder can be read").path();
            let name = path.file_name().expect("an entry has a name").to_string_lossy();
            if path.extension().is_some_and(|extension| extension == "md") {
                pages.push(format!("{folder}{name}"));
            } else if path.is_dir() && !folder.is_empty() {
                folders.push(format!("{folder}{name}/"));
            }
        }
    }
    pages.sort();
    pages
}

pub fn blocks(page: &str) -> Vec<Block> {
    split(page).1
}

/// The anchors of the headings, as mdBook and GitHub make them. A repeated one gets a number.
pub fn anchors(page: &str) -> Vec<String> {
    let mut anchors = Vec::new();
    for line in split(page).0.lines().filter(|line| line.starts_with('#')) {
        let plain: String = line
            .trim_start_matches('#')
            .trim()
            .to_lowercase()
            .replace(' ', "-")
            .chars()
            .filter(|char| char.is_alphanumeric() || ['-', '_'].contains(char))
            .collect();
        let mut anchor = plain.clone();
        let mut number = 0;
        while anchors.contains(&anchor) {
            number += 1;
            anchor = format!("{plain}-{number}");
        }
        anchors.push(anchor);
    }
    anchors
}

/// The targets of links and images, except those in code.
pub fn link_targets(page: &str) -> Vec<String> {
    let prose = split(page).0;
    let mut targets = Vec::new();
    for paragraph in prose.split("\n\n") {
        let outside_code: String = paragraph.split('`').step_by(2).collect();
        let found = outside_code.split("](").skip(1);
        targets.extend(found.filter_map(|rest| Some(rest.split_once(')')?.0.to_owned())));
    }
    targets
}

/// The texts between backticks, except those in fenced blocks.
pub fn code_spans(page: &str) -> Vec<String> {
    let prose = split(page).0;
    let spans = prose
        .split("\n\n")
        .flat_map(|paragraph| paragraph.split('`').skip(1).step_by(2));
    spans.map(str::to_owned).collect()
}

/// Separates the prose from the fenced blocks.
fn split(page: &str) -> (String, Vec<Block>) {
    let mut prose = String::new();
    let mut blocks = Vec::new();
    let mut open: Option<Block> = None;
    for line in page.lines() {
        match (&mut open, line.trim_start().strip_prefix("```")) {
            (None, Some(language)) => {
                open = Some(Block {
                    language: language.trim().to_owned(),
                    text: String::new(),
                });
            }
            (Some(_), Some(_)) => blocks.extend(open.take()),
            (Some(block), None) => block.text.extend([line, "\n"]),
            (None, None) => prose.extend([line, "\n"]),
        }
    }
    assert!(open.is_none(), "a block without an end");
    (prose, blocks)
}

#[test]
fn headings_become_anchors() {
    let page = "# A node's `data_dir`\n```sh\n# comment\n```\n## 4. Compare\n## Limits\n### Limits\n";
    assert_eq!(
        anchors(page),
        ["a-nodes-data_dir", "4-compare", "limits", "limits-1"]
    );
}

#[test]
fn links_are_found_outside_of_code() {
    let page = "[`a`](a.md#b), [two\nlines](#c), `f[1](x)`\n\n```lua\ng[1](y)\n```\n![d](d.png)\n";
    assert_eq!(link_targets(page), ["a.md#b", "#c", "d.png"]);
}
