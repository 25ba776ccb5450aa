//! Warnings about values that are valid but probably not what the author meant. The document is loaded
//! nevertheless.

use crate::{
    diagnostic::{self, Diagnostic},
    limits::WARNINGS_MAX,
    path::Path,
    validate::Validated,
};
use serde_json::Value;
use std::collections::HashSet;
use troop_schema::{Flavor, Meaning, Record, origin_warnings};

/// Characters that are common in regular expressions and rare in paths.
const REGEX_SIGNS: &str = r"\^$[](){}|*+?";

const PATH_IS_LITERAL: &str =
    "looks like a regular expression but is compared literally; a regular expression must begin with ~";
const PATH_HAS_QUERY: &str = "matches no request, because the query does not belong to the path; with `router_flavor = expressions`, an expression can compare `http.queries`";
const PATH_HANDLING: &str =
    "has no effect without `router_flavor = traditional`; the same holds for all other routes";
const NO_PREFLIGHT: &str =
    "does not get the preflight requests of browsers, because the `methods` of its route lack OPTIONS";
const REFERENCE_IS_LITERAL: &str =
    "is not looked up in a vault: only some fields accept a reference, and only as the whole value";
const EJECTS_FOR_EVER: &str =
    "never bring back a target that passive checks mark unhealthy; set `ejection_time`, or add active checks";
const IS_OUTSIDE: &str = "refers to a record that is not in the file; the cluster must have it";
const HASHED_AGAIN: &str = "looks like a hash but will be hashed again; set `_transform: false` if the secrets of the file are hashed";

/// `transform`: whether secrets of the document are hashed when it is applied.
pub(crate) fn collect(
    validated: &[Validated<'_>],
    transform: bool,
    flavor: Flavor,
    warnings: &mut Vec<Diagnostic>,
) {
    let mut warn = |path: &Path, text: &str| diagnostic::add(warnings, WARNINGS_MAX, path, None, text);
    let without_options = routes_without_options(validated);
    let mut ignores_path_handling = None;
    for one in validated {
        let record = one.record.unpack();
        if text(&record, "path_handling") == Some("v1") {
            ignores_path_handling.get_or_insert(one);
        }
        for (at, path) in strings(&record, "paths").filter(|_| one.entity.name() == "routes") {
            if let Some(text) = about_path(path) {
                warn(&one.path.key("paths").index(at), text);
            }
        }
        let plugins = one.entity.descriptors();
        for (field, at, text) in origin_warnings(&record, plugins) {
            warn(&one.path.key("config").key(field).index(at), &text);
        }
        let mut origins = plugins.of_instance(&record).paths(Meaning::Origins);
        if origins.next().is_some() {
            let route = record.get("route").and_then(Value::as_object);
            let route = route.and_then(|route| text(route, "id"));
            if route.is_some_and(|route| without_options.contains(route)) {
                warn(&one.path, NO_PREFLIGHT);
            }
        }
        for path in one.entity.literal_references(&record) {
            warn(&below(&one.path, &path), REFERENCE_IS_LITERAL);
        }
        if one.entity.name() == "upstreams" && ejects_for_ever(&record) {
            warn(&one.path.key("healthchecks"), EJECTS_FOR_EVER);
        }
        for dangling in &one.dangling {
            warn(&one.path.key(dangling.field), IS_OUTSIDE);
        }
        if transform && one.entity.holds_hash(&record) {
            warn(&one.path, HASHED_AGAIN);
        }
    }
    if let Some(route) = ignores_path_handling.filter(|_| flavor != Flavor::Traditional) {
        warn(&route.path.key("path_handling"), PATH_HANDLING);
    }
}

/// Kong: a path is compared with the path of the request, which has no question mark.
fn about_path(path: &str) -> Option<&'static str> {
    if path.starts_with('~') {
        None
    } else if path.contains('?') && path.contains('=') && !path.contains('(') {
        Some(PATH_HAS_QUERY)
    } else {
        let looks_like_regex = path.contains(|sign| REGEX_SIGNS.contains(sign));
        looks_like_regex.then_some(PATH_IS_LITERAL)
    }
}

fn ejects_for_ever(upstream: &Record) -> bool {
    let is_on = |value: &Value| value.as_f64().is_some_and(|number| number > 0.0);
    let Some(checks) = upstream.get("healthchecks") else {
        return false;
    };
    let (active, limits) = (&checks["active"], &checks["passive"]["unhealthy"]);
    let comes_back = upstream.get("ejection_time").is_some_and(is_on)
        || (is_on(&active["unhealthy"]["interval"]) && is_on(&active["healthy"]["successes"]));
    let kinds = ["tcp_failures", "timeouts", "http_failures"];
    !comes_back && kinds.into_iter().any(|kind| is_on(&limits[kind]))
}

/// The ids of routes that list methods, but not this one.
fn routes_without_options(validated: &[Validated<'_>]) -> HashSet<String> {
    let routes = validated.iter().filter(|one| one.entity.name() == "routes");
    let lack_it = routes.filter(|route| {
        let record = route.record.unpack();
        let mut methods = strings(&record, "methods").peekable();
        methods.peek().is_some() && methods.all(|(_, method)| method != "OPTIONS")
    });
    lack_it.map(|route| route.id.to_string()).collect()
}

fn text<'r>(record: &'r Record, field: &str) -> Option<&'r str> {
    record.get(field).and_then(Value::as_str)
}

fn strings<'r>(record: &'r Record, field: &str) -> impl Iterator<Item = (usize, &'r str)> {
    let list = record.get(field).and_then(Value::as_array);
    let elements = list.into_iter().flatten().enumerate();
    elements.filter_map(|(at, value)| Some((at, value.as_str()?)))
}

/// Appends a dotted path; numbers are indexes.
fn below(path: &Path, names: &str) -> Path {
    names
        .split('.')
        .fold(path.clone(), |path, name| match name.parse() {
            Ok(at) => path.index(at),
            Err(_) => path.key(name),
        })
}
