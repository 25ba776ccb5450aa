//! Every relative link of the documentation leads to a file and a heading, and every page is in the book.

use super::markdown::{BOOK, INTERNALS, anchors, link_targets, pages, read, root};
use std::{fs, path::Path};

#[test]
fn every_relative_link_and_anchor_resolves() {
    let mut broken = Vec::new();
    for page in pages() {
        for target in link_targets(&read(&page)) {
            if let Err(reason) = resolve(&page, &target) {
                broken.push(format!("{page}: {target}: {reason}"));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn every_page_is_in_the_summary() {
    let pages = pages();
    for book in [BOOK, INTERNALS] {
        let listed = link_targets(&read(&format!("{book}/SUMMARY.md")));
        let missing: Vec<_> = pages
            .iter()
            .filter_map(|page| page.strip_prefix(book)?.strip_prefix('/'))
            .filter(|page| *page != "SUMMARY.md" && !listed.iter().any(|target| target == page))
            .collect();
        assert!(missing.is_empty(), "add these to {book}/SUMMARY.md: {missing:?}");
    }
}

#[test]
fn every_redirect_leads_from_a_removed_page_to_an_existing_place() {
    let book = read("docs/book.toml");
    let redirects = book
        .lines()
        .filter_map(|line| line.strip_prefix("\"/")?.strip_suffix('"')?.split_once("\" = \""));
    let redirects: Vec<_> = redirects.collect();
    assert!(!redirects.is_empty());
    for (old, new) in redirects {
        let (old, new) = (old.replace(".html", ".md"), new.replace(".html", ".md"));
        assert!(!root().join(BOOK).join(&old).exists(), "{old} still exists");
        let new = new.trim_start_matches("../");
        let folder = if new.starts_with("internals/") { "" } else { "src/" };
        assert_eq!(
            resolve("docs/book.toml", &format!("{folder}{new}")),
            Ok(()),
            "{old} leads to {new}"
        );
    }
}

/// The console leaves out a link to a place that the manual lacks, so its own tests would not notice one.
#[test]
fn every_place_that_the_console_links_to_exists() {
    const FOLDERS: [&str; 6] = [
        "concepts/",
        "guides/",
        "kubernetes/",
        "operate/",
        "reference/",
        "start/",
    ];
    let (mut places, mut paths) = (Vec::new(), vec![root().join("node/control/console/src")]);
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(&path).unwrap();
            let texts = source
                .split("#[cfg(test)]")
                .take(1)
                .flat_map(|code| code.split('"'));
            let is_place =
                |text: &&str| FOLDERS.iter().any(|folder| text.starts_with(folder)) && !text.contains('{');
            places.extend(texts.filter(is_place).map(str::to_owned));
        }
    }
    assert!(places.len() > 20, "{places:?}");
    for place in places {
        let (page, anchor) = place.split_once('#').unwrap_or((&place, ""));
        assert_eq!(
            resolve("docs/src/SUMMARY.md", &format!("{page}.md#{anchor}")),
            Ok(()),
            "{place}"
        );
    }
}

#[test]
fn a_missing_file_or_heading_and_a_link_out_of_the_book_are_reported() {
    let page = "docs/src/start/install.md";
    assert_eq!(resolve(page, "../introduction.md#introduction"), Ok(()));
    assert_eq!(resolve(page, "#install"), Ok(()));
    assert_eq!(resolve(page, "introduction.md"), Err("no such file"));
    assert_eq!(resolve(page, "#introduction"), Err("no such heading"));
    assert_eq!(resolve(page, "../../../README.md"), Err("outside of the book"));
}

fn resolve(page: &str, target: &str) -> Result<(), &'static str> {
    // An empty target is a group in SUMMARY.md.
    if target.is_empty() || target.contains("://") {
        return Ok(());
    }
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let linked = if file.is_empty() {
        page.to_owned()
    } else {
        Path::new(page).with_file_name(file).display().to_string()
    };
    let path = root().join(&linked).canonicalize().or(Err("no such file"))?;
    // mdBook copies only its sources, so such a link would work in the repository and not on the website.
    let book = root().join(BOOK).canonicalize().expect("the book is there");
    if page.starts_with(BOOK) && !path.starts_with(book) {
        return Err("outside of the book");
    }
    if anchor.is_empty() || anchors(&read(&linked)).iter().any(|found| found == anchor) {
        Ok(())
    } else {
        Err("no such heading")
    }
}
