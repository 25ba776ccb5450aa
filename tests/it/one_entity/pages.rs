//! Finds the console's pages about one entity: the page of an entity of each kind, and all that it links to with its id.

use super::{cluster::Cluster, meter::Cost};
use crate::console::links;
use std::collections::BTreeSet;
use troop_tests::wire::{self, Request};

/// The number of names that a form suggests for a reference before the user types.
pub const SUGGESTIONS: u64 = 50;

/// The beginnings of links that are not followed, each with its reason.
const NOT_FOLLOWED: &[(&str, &str)] = &[
    (
        "/history?",
        "The history has no index by entity, and is read whole when the user asks for all changes.",
    ),
    ("/traffic/live?", "The page waits for requests."),
];

/// A page about the example of one kind.
pub struct Page {
    kind: String,
    /// The path, with `ID` in the place of the example's id, which differs between the nodes.
    pub path: String,
}

impl Page {
    pub fn get(&self, cluster: &Cluster) -> (String, Cost) {
        get(
            cluster,
            &self.path.replace("ID", &cluster.examples[self.kind.as_str()]),
        )
    }
}

fn get(cluster: &Cluster, path: &str) -> (String, Cost) {
    let response = wire::send(cluster.console.address, &Request::get(path)).expect("the console answers");
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    (response.text(), cluster.console.take())
}

/// Returns the pages that suggest names, and the other pages.
pub fn crawl(cluster: &Cluster) -> (Vec<Page>, Vec<Page>) {
    let index = get(cluster, "/entities").0;
    let kinds = links(&index).filter_map(|link| Some(link.strip_prefix("/entities/")?.to_owned()));
    let kinds = BTreeSet::from_iter(kinds);
    let unlisted = Vec::from_iter(
        kinds
            .iter()
            .filter(|kind| !cluster.examples.contains_key(kind.as_str())),
    );
    assert!(unlisted.is_empty(), "add an example of these kinds: {unlisted:?}");
    let (mut with_suggestions, mut others) = (Vec::new(), Vec::new());
    let mut seen = BTreeSet::new();
    for kind in &kinds {
        let id = &cluster.examples[kind.as_str()];
        let mut due = vec![format!("/entities/{kind}/{id}")];
        while let Some(path) = due.pop() {
            let is_followed = !NOT_FOLLOWED.iter().any(|(start, _)| path.starts_with(start));
            if !is_followed || !seen.insert(without_values(&path, id)) {
                continue;
            }
            let text = get(cluster, &path).0;
            due.extend(links(&text).filter(|link| link.contains(id)));
            let page = Page {
                kind: kind.clone(),
                path: path.replace(id, "ID"),
            };
            match text.contains("data-names=") {
                true => with_suggestions.push(page),
                false => others.push(page),
            }
        }
    }
    assert!(
        with_suggestions.len() + others.len() >= 3 * kinds.len(),
        "an entity has a page, a form and a deletion"
    );
    (with_suggestions, others)
}

/// Removes the arguments other than the entity's id from a path, so that one page stands for all that differ only in a
/// period or in the plugin of a form.
fn without_values(path: &str, id: &str) -> String {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let arguments = query.split('&').filter(|argument| argument.contains(id));
    format!("{path}?{}", String::from_iter(arguments))
}
