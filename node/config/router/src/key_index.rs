//! A persistent index for many candidates with the same host pattern and path prefix, by their keys (see `keys.rs`).
//!
//! A candidate is filed under whichever of its key lists is shared with the fewest other candidates, so keys that all
//! candidates have are rarely used. Candidates without keys are tried for every request.

use imbl::HashMap;
use troop_web::query::{decode_lossy, pairs};

use crate::candidate::Candidate;
use crate::keys::{Key, key_lists};
use crate::prefix_tree::{Forward, PrefixTree};
use crate::ranked_list::{ListEdit, RankedList};
use crate::request::{Headers, RequestHead};

type Lists<T> = PrefixTree<RankedList<T>>;

pub(crate) struct KeyIndex<T> {
    in_path: Lists<T>,
    /// The candidates that require a header value, by header name and then by value.
    headers: HashMap<Box<str>, Lists<T>>,
    query: HashMap<Box<str>, Lists<T>>,
    without_keys: Option<RankedList<T>>,
}

impl<T> Clone for KeyIndex<T> {
    fn clone(&self) -> Self {
        KeyIndex {
            in_path: self.in_path.clone(),
            headers: self.headers.clone(),
            query: self.query.clone(),
            without_keys: self.without_keys.clone(),
        }
    }
}

impl<T> KeyIndex<T> {
    pub(crate) fn of(candidates: &[Candidate<T>]) -> Self {
        let mut index = KeyIndex {
            in_path: PrefixTree::default(),
            headers: HashMap::new(),
            query: HashMap::new(),
            without_keys: None,
        };
        candidates
            .iter()
            .for_each(|candidate| index.add(candidate.clone()));
        index
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.in_path.is_empty()
            && self.headers.is_empty()
            && self.query.is_empty()
            && self.without_keys.is_none()
    }

    pub(crate) fn add(&mut self, candidate: Candidate<T>) {
        let others = |keys: &Vec<Key>| keys.iter().map(|key| self.count(key)).sum::<usize>();
        let Some(keys) = key_lists(&candidate).into_iter().min_by_key(others) else {
            return RankedList::add(&mut self.without_keys, candidate);
        };
        for key in &keys {
            self.edit(key, |slot| RankedList::add(slot, candidate.clone()));
        }
    }

    /// Applies `change` to every list that may contain the candidate.
    pub(crate) fn edit_lists(&mut self, candidate: &Candidate<T>, change: ListEdit<T>) {
        let lists = key_lists(candidate);
        if lists.is_empty() {
            change(&mut self.without_keys, candidate);
        }
        for key in lists.iter().flatten() {
            self.edit(key, |slot| change(slot, candidate));
        }
    }

    /// Returns the lists that together hold every candidate that can match the request. Each list appears once, even if
    /// the request repeats a key.
    pub(crate) fn lists_for<H: Headers + ?Sized>(&self, head: &RequestHead<'_, H>) -> Vec<&RankedList<T>> {
        let mut lists: Vec<&RankedList<T>> = self.without_keys.iter().collect();
        if !self.in_path.is_empty() {
            let path = head.path.as_bytes().to_ascii_lowercase();
            for start in 0..path.len() {
                let found = self.in_path.prefixes_of(Forward(&path[start..]));
                lists.extend(found.map(|(_, list)| list));
            }
        }
        for (name, by_value) in &self.headers {
            head.headers.any(name, &mut |value| {
                lists.extend(by_value.get(&value.to_ascii_lowercase()));
                false
            });
        }
        if !self.query.is_empty() {
            for (name, value) in pairs(head.query.as_bytes()) {
                if let Some(by_value) = self.query.get(&*decode_lossy(name)) {
                    let value = decode_lossy(value.unwrap_or_default()).to_ascii_lowercase();
                    lists.extend(by_value.get(value.as_bytes()));
                    lists.extend(by_value.get(b""));
                }
            }
        }
        lists.sort_unstable_by_key(|list| std::ptr::from_ref(*list));
        lists.dedup_by_key(|list| std::ptr::from_ref(*list));
        lists
    }

    /// Returns the candidate lists for all values of the headers for which `is_present` is true.
    pub(crate) fn lists_of_headers(&self, is_present: impl Fn(&str) -> bool) -> Vec<&RankedList<T>> {
        let present = self.headers.iter().filter(|(name, _)| is_present(name));
        present.flat_map(|(_, by_value)| by_value.values()).collect()
    }

    /// Returns the candidate lists for all values of all query parameters.
    pub(crate) fn lists_of_query(&self) -> Vec<&RankedList<T>> {
        self.query.values().flat_map(PrefixTree::values).collect()
    }

    fn count(&self, key: &Key) -> usize {
        let list = match key {
            Key::InPath(text) => self.in_path.get(text),
            Key::Header { name, value } => self.headers.get(name).and_then(|by_value| by_value.get(value)),
            Key::Query { name, value } => self.query.get(name).and_then(|by_value| by_value.get(value)),
        };
        list.map_or(0, |list| list.candidates().len())
    }

    fn edit(&mut self, key: &Key, change: impl FnOnce(&mut Option<RankedList<T>>)) {
        let (by_name, name, value) = match key {
            Key::InPath(text) => return self.in_path.edit(text, change),
            Key::Header { name, value } => (&mut self.headers, name, value),
            Key::Query { name, value } => (&mut self.query, name, value),
        };
        let mut by_value = by_name.remove(name).unwrap_or_default();
        by_value.edit(value, change);
        if !by_value.is_empty() {
            by_name.insert(name.clone(), by_value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::candidate::split;
    use crate::endpoint::Channel;
    use crate::fields::RouteFields;
    use crate::request::{Tls, UNSPECIFIED_ADDRESS};
    use crate::spec::RouteSpec;
    use std::sync::Arc;
    use troop_expression::{Expression, Subsystem};
    use uuid::Uuid;

    const ROUTES: u128 = 300;
    const WANTED: u128 = 123;

    /// Checks the index with a request that is meant for the route numbered `WANTED`.
    fn check(route: impl Fn(u128) -> RouteSpec, target: &str, headers: &[(&str, &str)]) {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let indexed = (0..ROUTES).flat_map(|number| split(&route(number), &Arc::new(())));
        let candidates: Vec<_> = indexed.map(|indexed| indexed.candidate).collect();
        let mut index = KeyIndex::of(&candidates);
        let head = RequestHead {
            method: "GET",
            host: "",
            port: 80,
            path,
            query,
            headers,
            tls: Tls::Plain,
            source: UNSPECIFIED_ADDRESS,
            destination: UNSPECIFIED_ADDRESS,
        };
        let lists = index.lists_for(&head);
        let tried = lists.iter().flat_map(|list| list.candidates());
        let tried: Vec<u128> = tried.map(|candidate| candidate.route.as_u128()).collect();
        assert!(tried.contains(&WANTED) && tried.len() <= 5, "{path}: {tried:?}");
        candidates
            .iter()
            .for_each(|candidate| index.edit_lists(candidate, RankedList::withdraw));
        assert!(index.is_empty());
    }

    fn route(number: u128, paths: &[&str], headers: &[(&str, &str)]) -> RouteSpec {
        let numbered = |text: &str| text.replace('N', &number.to_string());
        let paths: Vec<String> = paths.iter().map(|path| numbered(path)).collect();
        let headers = headers.iter();
        let headers: Vec<_> = headers
            .map(|(name, value)| ((*name).to_owned(), vec![numbered(value)]))
            .collect();
        RouteSpec::parse(RouteFields {
            id: Uuid::from_u128(number),
            paths: &paths,
            headers: &headers,
            ..RouteFields::default()
        })
        .unwrap()
    }

    #[test]
    fn of_many_regexes_below_one_prefix_few_are_tried() {
        for (paths, path) in [
            (&[r"~/api/v[0-9]+/pN/\w+/orders"][..], "/api/v2/p123/x/orders"),
            (&[r"~/api/v[0-9]+/pN"], "/api/v2/p123/p123/p123"),
            (&[r"~(?i)/api/[^/]+/(itemN)+$"], "/API/x/Item123"),
            (&[r"~/api/\d+/aN/", r"~/api/\d+/bN/\d/x"], "/api/1/b123/1/x"),
        ] {
            check(|number| route(number, paths, &[]), path, &[]);
        }
    }

    #[test]
    fn of_many_routes_that_differ_in_a_header_few_are_tried() {
        let headers = [("X-Stage", "live"), ("X-Tenant", "tN")];
        let sent = [("x-stage", "live"), ("x-tenant", "other"), ("x-tenant", "T123")];
        check(|number| route(number, &["/api"], &headers), "/api", &sent);
    }

    #[test]
    fn of_many_routes_that_differ_in_a_query_parameter_few_are_tried() {
        for (query, target) in [
            (
                r#"{"name": "v", "value": "1"}, {"name": "t", "value": "T N"}"#,
                "/?v=1&%74=T+12%33",
            ),
            (r#"{"name": "tN"}"#, "/?t123=x"),
        ] {
            let route = |number: u128| {
                let text = format!(r#"{{"rules": [{{"query": [{query}]}}]}}"#);
                let matching: troop_entities::MatchFields =
                    serde_json::from_str(&text.replace('N', &number.to_string())).unwrap();
                let fields = RouteFields {
                    id: Uuid::from_u128(number),
                    ..RouteFields::default()
                };
                RouteSpec::of_rules(fields, &matching).unwrap()
            };
            check(route, target, &[]);
        }
    }

    #[test]
    fn so_it_is_with_expressions() {
        for text in [
            r#"http.path ^= "/api" && http.headers.x_tenant == "tN""#,
            r#"http.method == "GET" && http.path ~ "^/api/v[0-9]+/pN/""#,
            r#"http.path =^ "/pN/x""#,
            r#"http.path.segments.2 == "pN""#,
            r#"http.queries.tenant == "TN""#,
            r#"http.headers.x_other == "tN" || http.queries.tenant == "TN""#,
        ] {
            let route = |number: u128| {
                let expression = Expression::parse(&text.replace('N', &number.to_string()), Subsystem::Http);
                RouteSpec::of_expression(
                    Uuid::from_u128(number),
                    Arc::new(expression.unwrap()),
                    0,
                    Channel::Any,
                )
            };
            check(route, "/api/v1/p123/x?tenant=T123", &[("x-tenant", "t123")]);
        }
    }
}
