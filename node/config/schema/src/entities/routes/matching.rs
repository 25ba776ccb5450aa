//! The `match` field of routes. Its rules are tried in order of specificity, and it is available in every router
//! flavor.

use crate::{
    check::Check,
    field::{Field, Shape},
    field_errors::FieldError,
    hazard::Hazard,
    masking_rule::Masking,
    record::{Record, is_empty, value_at},
    typedef,
};
use serde_json::Value;
use troop_expression::{Flavor, RouteRegex};

/// The maximum number of rules per route. The router indexes each rule once for every host of the route.
const RULES_MAX: usize = 128;
/// The maximum number of header conditions, and of query conditions, in one rule. The router's sort key can count up to
/// 127 of them.
const VALUES_MAX: usize = 64;
/// The largest absolute value of a rule's `priority`. The router's sort key has 24 bits for it.
const PRIORITY_MAX: i32 = 8_000_000;

pub(super) fn field() -> Field {
    let rules = typedef::short_list(rule(), RULES_MAX).describe(
        "The route matches if at least one of these rules matches. If null, every request matches.",
    );
    let wildcard = Field::string()
        .one_of(["any_labels", "one_label"])
        .default("any_labels")
        .describe("How many labels of a host name a `*` in `hosts` may match.");
    let order = Field::string().describe(
        "Tie-breaker for routes that the [router](router.md) ranks equally by their `match.rules`. The route \
         whose `order` sorts first is tried first.",
    );
    Field::record(vec![("rules", rules), ("wildcard", wildcard), ("order", order)])
        .nullable()
        .unlisted()
        .hazard(Hazard::MatchedValue)
        .describe(
            "Matching rules, as an alternative to `paths`, `methods` and `headers`. Routes with `match` \
             are tried after all other routes. Among routes with `match`, the most specific is tried \
             first.",
        )
}

/// Returns the check that forbids combining `match` with `paths`, `methods`, `headers` or `expression`.
pub(super) fn check() -> Check {
    Check::in_own_words(vec!["match"], |route: &Record| {
        let is_set = |path: &str| !is_empty(value_at(route, path));
        let replaced = ["paths", "methods", "headers", "expression"];
        match replaced.into_iter().find(|field| is_set(field)) {
            Some(field) if is_set("match") => {
                Err(format!("cannot set '{field}' with 'match'; use 'match.rules'"))
            }
            _ => Ok(()),
        }
    })
}

fn rule() -> Field {
    let priority = Field::integer().between(-PRIORITY_MAX, PRIORITY_MAX).default(0);
    Field::record(vec![
        ("path", path()),
        (
            "methods",
            Field::set(typedef::http_method())
                .describe("HTTP methods to match. If null, any method matches."),
        ),
        (
            "headers",
            values(typedef::header_token()).describe(
                "Headers that the request must have. If a request repeats a header, one matching value is \
                 enough.",
            ),
        ),
        (
            "query",
            values(Field::string()).describe(
                "Query parameters that the request must have. If a parameter is repeated, only its first \
                 value is compared.",
            ),
        ),
        (
            "priority",
            priority.describe(
                "If the rules of several routes match a request, the route with the most specific matching \
                 host wins. Among routes that tie, the rule with the highest priority wins.",
            ),
        ),
    ])
}

fn path() -> Field {
    let text = || Field::string().starts_with("/");
    let kinds = Shape::new(vec![
        (
            "exact",
            text().describe("Matches if the whole path equals this value."),
        ),
        (
            "prefix",
            text().describe(
                "Path prefix that is compared by whole segments: `/a` matches `/a` and `/a/b`, but not \
                 `/ab`. A trailing slash in the prefix is ignored.",
            ),
        ),
        (
            "starts_with",
            text().describe("Matches if the path starts with this string, even in the middle of a segment."),
        ),
        (
            "regex",
            regex().describe("Regular expression that must match at the start of the path."),
        ),
    ]);
    let kinds = kinds.check(Check::OnlyOneOf(vec!["exact", "prefix", "starts_with", "regex"]));
    Field::record_of(kinds)
        .nullable()
        .describe("Condition on the request's path. If null, any path matches.")
}

fn values(name: Field) -> Field {
    let value = Field::string().len_min(0).masked(Masking::Condition);
    let wanted = Shape::new(vec![
        (
            "name",
            name.required()
                .describe("Name of the header (under `headers`) or of the query parameter (under `query`)."),
        ),
        (
            "value",
            value.describe(
                "Exact value to match, case-sensitive. If neither `value` nor `regex` is set, any value \
                 matches.",
            ),
        ),
        (
            "regex",
            regex()
                .masked(Masking::Condition)
                .describe("Regular expression that must match somewhere in the value."),
        ),
    ]);
    let one_kind = Check::in_own_words(vec!["value", "regex"], |wanted: &Record| {
        if value_at(wanted, "value").is_null() || value_at(wanted, "regex").is_null() {
            return Ok(());
        }
        Err("cannot set 'value' with 'regex'".to_owned())
    });
    typedef::short_list(Field::record_of(wanted.check(one_kind)), VALUES_MAX).masked(Masking::Never)
}

fn regex() -> Field {
    Field::string().masked(Masking::Never).custom(|value: &Value| {
        let pattern = value.as_str().unwrap_or_default();
        // The pattern is also compiled inside a group, as the router does with path regexes. A trailing regex comment
        // would swallow the closing parenthesis.
        let compiled = RouteRegex::new(pattern, Flavor::Traditional)
            .and_then(|_| RouteRegex::new(&format!("^(?:{pattern})"), Flavor::Traditional));
        compiled
            .map(drop)
            .map_err(|error| FieldError::from(format!("invalid regex: '{pattern}' ({error})")))
    })
}
