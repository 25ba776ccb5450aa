//! Route lookup must find the same route as evaluating every route, for any routes, changes and requests.
//!
//! The first line is the flavor. The others are `route ID FIELDS`, `expression ID PRIORITY TEXT`, `remove ID` and
//! `request METHOD FIELDS`, with fields such as `path=/a`.

use std::sync::Arc;
use troop_expression::{Expression, Flavor, Subsystem};
use troop_router::{
    Channel, PathHandling, RequestHead, RouteFields, RouteSpec, Router, Tls, UNSPECIFIED_ADDRESS,
    normalize_path, upstream_path,
};
use uuid::Uuid;

pub fn check(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let mut lines = text.lines();
    let flavor = match lines.next() {
        Some("traditional") => Flavor::Traditional,
        Some("expressions") => Flavor::Expressions,
        _ => Flavor::TraditionalCompatible,
    };
    let mut router = Router::new();
    for line in lines {
        let (verb, rest) = first_word(line);
        let (name, rest) = first_word(rest);
        let id = Uuid::from_u128(name.bytes().map(u128::from).sum());
        let mut spec = None;
        match verb {
            "route" => spec = of_fields(id, flavor, rest),
            "expression" if flavor == Flavor::Expressions => spec = of_expression(id, rest),
            "remove" => _ = router.remove(id),
            _ => look_up(&router, name, rest),
        }
        if let Some(spec) = spec {
            router.insert(spec, Arc::new(()));
        }
    }
}

fn of_expression(id: Uuid, line: &str) -> Option<RouteSpec> {
    let (priority, text) = first_word(line);
    let priority = u64::from(priority.parse::<u32>().ok()?);
    let expression = Expression::parse(text, Subsystem::Http).ok()?;
    Some(RouteSpec::of_expression(
        id,
        Arc::new(expression),
        priority,
        channel(line),
    ))
}

fn of_fields(id: Uuid, flavor: Flavor, line: &str) -> Option<RouteSpec> {
    let all = |key| values(line, key).map(str::to_owned).collect::<Vec<_>>();
    let headers: Vec<_> = values(line, "header=")
        .take(1)
        .map(|name| (name.to_owned(), all("value=")))
        .collect();
    let priority = values(line, "priority=").find_map(|number| number.parse::<i64>().ok());
    RouteSpec::parse(RouteFields {
        id,
        methods: &all("method="),
        hosts: &all("host="),
        paths: &all("path="),
        headers: &headers,
        snis: &all("sni="),
        regex_priority: priority.unwrap_or(0),
        channel: channel(line),
        flavor,
        ..RouteFields::default()
    })
    .ok()
}

/// By the blank at the end of the line, which an expression may have too.
fn channel(line: &str) -> Channel {
    match line.bytes().next_back() {
        Some(b' ') => Channel::Plain,
        Some(b'\t') => Channel::Tls,
        _ => Channel::Any,
    }
}

fn look_up(router: &Router<()>, method: &str, line: &str) {
    let first = |key| values(line, key).next().unwrap_or_default();
    let Ok(path) = normalize_path(first("path=")) else {
        return;
    };
    assert_eq!(
        normalize_path(&path).as_deref(),
        Ok(&*path),
        "normalizing twice changes nothing"
    );
    let name = first("header=").to_ascii_lowercase();
    let headers: Vec<_> = values(line, "value=")
        .map(|value| (name.as_str(), value))
        .collect();
    let head = RequestHead {
        method,
        host: first("host="),
        port: 80,
        path: &path,
        query: first("query="),
        headers: &headers[..],
        tls: match first("sni=") {
            "" => Tls::Plain,
            sni => Tls::Https { sni: Some(sni) },
        },
        source: UNSPECIFIED_ADDRESS,
        destination: UNSPECIFIED_ADDRESS,
    };
    let explained = router.explain(&head, 1);
    let winner = explained.first().filter(|one| one.misses.is_empty());
    let found = router.find(&head);
    assert_eq!(
        found.as_ref().map(|found| found.route),
        winner.map(|one| one.route)
    );
    if let Some(found) = found {
        found.path.captures(&path);
        let length = found.path.length();
        assert!(path.is_char_boundary(length), "{length} bytes of {path}");
        for handling in [PathHandling::V0, PathHandling::V1] {
            upstream_path(Some("/base"), &path, length, handling);
        }
    }
}

fn first_word(line: &str) -> (&str, &str) {
    line.split_once(' ').unwrap_or((line, ""))
}

fn values<'a>(line: &'a str, key: &'static str) -> impl Iterator<Item = &'a str> {
    line.split([' ', '\t'])
        .filter_map(move |word| word.strip_prefix(key))
}
