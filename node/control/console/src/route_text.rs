//! Formats a route's `match.rules` and `backends` as lists of short strings.

use serde_json::Value;
use troop_entities::{BackendRecord, RouteRecord, RuleFields};

/// Formats each match rule as one string. Paths use the syntax of `paths`, and an exact path is prefixed with `=`.
pub(crate) fn rules(route: &RouteRecord) -> Value {
    route.rules().iter().map(rule).collect()
}

pub(crate) fn backends(route: &RouteRecord) -> Value {
    let backend = |backend: &BackendRecord| {
        let weight = backend.weight;
        let filters = backend.filters.as_ref().map_or("", |_| ", with filters");
        match &backend.service {
            Some(service) => format!("{service} (weight {weight}{filters})"),
            None => format!("status {} (weight {weight}{filters})", backend.status),
        }
    };
    route.backends().iter().map(backend).collect()
}

fn rule(rule: &RuleFields) -> String {
    let path = rule.path.as_ref().and_then(|path| {
        let kinds = [
            (&path.exact, "=", ""),
            (&path.prefix, "", ""),
            (&path.starts_with, "", "…"),
            (&path.regex, "~", ""),
        ];
        kinds
            .iter()
            .find_map(|(text, start, end)| Some(format!("{start}{}{end}", text.as_ref()?)))
    });
    let mut line = path.unwrap_or_else(|| "any path".to_owned());
    if let Some(methods) = rule.methods.as_ref().filter(|methods| !methods.is_empty()) {
        line = format!("{} {line}", methods.join(", "));
    }
    for (conditions, word) in [(&rule.headers, "header"), (&rule.query, "query")] {
        for wanted in conditions.iter().flatten() {
            line += &format!(" and {word} {}", wanted.name);
            for (value, sign) in [(wanted.value.as_deref(), '='), (wanted.regex.as_deref(), '~')] {
                line.extend(value.map(|value| format!(" {sign} {value}")));
            }
        }
    }
    match rule.priority {
        None | Some(0) => line,
        Some(priority) => format!("{line} (priority {priority})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn rules_and_backends_are_shown_as_text() {
        let full =
            json!({"path": {"exact": "/a"}, "methods": ["GET"], "query": [{"name": "v", "value": "2"}]});
        assert_eq!(
            rules(&RouteRecord::shown(&json!({"match": {"rules": [full, {}]}}))),
            json!(["GET =/a and query v = 2", "any path"])
        );
        let shares = json!([{"service": "a", "weight": 9}, {"status": 503, "weight": 1}]);
        assert_eq!(
            backends(&RouteRecord::shown(&json!({ "backends": shares }))),
            json!(["a (weight 9)", "status 503 (weight 1)"])
        );
    }
}
