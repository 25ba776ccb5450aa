//! Every source file and folder that the book for contributors names in backticks exists.
//!
//! Pages often name a file relative to a folder that they have mentioned before, so a name may be the end of a path.

use super::markdown::{INTERNALS, code_spans, pages, read, root};
use std::fs;

const SOURCE_EXTENSIONS: [&str; 8] = [".rs", ".toml", ".md", ".proto", ".py", ".sh", ".lua", ".yaml"];

/// The beginnings of names that are examples, or that only a build or a test run creates.
const NOT_IN_THE_REPOSITORY: [&str; 6] = [
    "foo.rs",
    "foo/",
    "docs/book",
    "report.md",
    "target/",
    "tests/released/COMMIT/",
];

#[test]
fn every_file_that_the_book_for_contributors_names_exists() {
    let paths = repository_paths();
    let mut checked = pages();
    checked.retain(|page| page.starts_with(INTERNALS) || page == "CONTRIBUTING.md");
    let mut missing = Vec::new();
    for page in checked {
        let names = missing_names(&read(&page), &paths);
        missing.extend(names.iter().map(|name| format!("{page}: {name}")));
    }
    assert!(missing.is_empty(), "no such files:\n{}", missing.join("\n"));
}

#[test]
fn a_missing_file_or_folder_is_reported_and_other_code_is_not() {
    let page = "`tests/it/documentation.rs`, `documentation/`, `mentation.rs`, `absent/`, `tests/absent`, \
                `/status/ready`, `random/SEED`, `ngx.ctx`, `src/<name>.rs` and `target/package/`";
    assert_eq!(
        missing_names(page, &repository_paths()),
        ["mentation.rs", "absent/", "tests/absent"]
    );
}

fn missing_names(page: &str, paths: &[String]) -> Vec<String> {
    let mut names = code_spans(page);
    names.retain(|name| {
        let end = format!("/{}", name.trim_end_matches('/'));
        is_repository_path(name) && !paths.iter().any(|path| path.ends_with(&end))
    });
    names
}

fn is_repository_path(name: &str) -> bool {
    let is_plain = name.starts_with(char::is_alphanumeric)
        && name
            .chars()
            .all(|char| char.is_alphanumeric() || "_-./".contains(char));
    let is_source = SOURCE_EXTENSIONS.iter().any(|end| name.ends_with(end));
    let starts_at_the_root = name
        .split_once('/')
        .is_some_and(|(first, _)| root().join(first).is_dir());
    let is_excepted = NOT_IN_THE_REPOSITORY.iter().any(|start| name.starts_with(start));
    is_plain && !is_excepted && (is_source || name.ends_with('/') || starts_at_the_root)
}

/// The paths of all files and folders of the repository, such as `./docs/book.toml`.
fn repository_paths() -> Vec<String> {
    let mut paths = Vec::new();
    let mut folders = vec![String::from(".")];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root().join(&folder)).expect("a folder can be listed") {
            let entry = entry.expect("a folder can be read");
            let name = entry.file_name().to_string_lossy().into_owned();
            let path = format!("{folder}/{name}");
            let is_output = name == "target" || name == ".git" || name.starts_with("troop-data");
            if !is_output && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folders.push(path.clone());
            }
            paths.push(path);
        }
    }
    paths
}
