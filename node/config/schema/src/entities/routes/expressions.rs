//! The route fields `expression` and `priority` of the router flavor `expressions`, and their validation.
//!
//! A route has either an `expression` or the traditional match fields, and `priority` only applies to expressions. The
//! route's protocols determine which fields an expression can use. For example, stream routes have no path.

use crate::{
    check::{Branch, Check},
    field::Field,
    hazard::Hazard,
    masking_rule::{MASK, Masking},
    record::Record,
    secret_texts::with_secret_operands,
    traffic::TrafficEffect,
};
use serde_json::Value;
use troop_expression::{Expression, Subsystem};

/// Kong: the largest `priority`. It is what fits into the bits of the router's sort key that are reserved for it.
const PRIORITY_MAX: f64 = 70_368_744_177_663.0; // 2^46 - 1

/// The prefix of all validation errors about a route's expression.
const FAILED: &str = "Router Expression failed validation: ";

/// The traditional match fields, which cannot be combined with `expression`.
const MATCH_FIELDS: [&str; 7] = [
    "snis",
    "sources",
    "destinations",
    "methods",
    "hosts",
    "paths",
    "headers",
];

pub(super) fn fields() -> [(&'static str, Field); 2] {
    let expression = Field::string()
        .masked(Masking::Expression)
        .hazard(Hazard::MatchedValue)
        .on_traffic(TrafficEffect::Routes)
        .describe("Expression that the request must match, instead of `hosts`, `paths` and so on.");
    let priority = Field::integer()
        .between(0.0, PRIORITY_MAX)
        .required()
        .default(0)
        .hazard(Hazard::MatchedValue)
        .on_traffic(TrafficEffect::Routes)
        .describe("Priority among routes with an `expression`; the highest priority is tried first.");
    [("expression", expression), ("priority", priority)]
}

pub(super) fn check() -> Check {
    let mut sources = vec!["protocols", "expression", "priority", "regex_priority"];
    sources.extend(MATCH_FIELDS);
    Check::custom(sources, |route| {
        validate(route).map_err(|reason| format!("{FAILED}{reason}"))
    })
}

/// Adds `expression` to the match fields of which a route must set at least one.
pub(super) fn satisfied_by_expression(check: Check) -> Check {
    let Check::ConditionalAtLeastOneOf(branches) = check else {
        return check;
    };
    let without_limits = branches.into_iter().map(|branch| Branch {
        then_err: with_expression(branch.then_err),
        then_at_least_one_of: [branch.then_at_least_one_of.as_slice(), &["expression"]].concat(),
        ..branch
    });
    Check::ConditionalAtLeastOneOf(without_limits.collect())
}

/// Kong: appends `expression` to the list of fields in an error message. Messages without a list are returned
/// unchanged.
fn with_expression(message: &'static str) -> &'static str {
    match message {
        "must set one of 'methods', 'hosts', 'headers', 'paths', 'snis' when 'protocols' is 'https'" => {
            "must set one of 'methods', 'hosts', 'headers', 'paths', 'snis', 'expression' when 'protocols' is 'https'"
        }
        "must set one of 'methods', 'hosts', 'headers', 'paths' when 'protocols' is 'http'" => {
            "must set one of 'methods', 'hosts', 'headers', 'paths', 'expression' when 'protocols' is 'http'"
        }
        "must set one of 'hosts', 'headers', 'paths', 'snis' when 'protocols' is 'grpcs'" => {
            "must set one of 'hosts', 'headers', 'paths', 'snis', 'expression' when 'protocols' is 'grpcs'"
        }
        "must set one of 'hosts', 'headers', 'paths' when 'protocols' is 'grpc'" => {
            "must set one of 'hosts', 'headers', 'paths', 'expression' when 'protocols' is 'grpc'"
        }
        "must set one of 'sources', 'destinations', 'snis' when 'protocols' is 'tcp', 'tls' or 'udp'" => {
            "must set one of 'sources', 'destinations', 'snis', 'expression' when 'protocols' is 'tcp', 'tls' or 'udp'"
        }
        other => other,
    }
}

fn validate(route: &Record) -> Result<(), String> {
    let text = route.get("expression").and_then(Value::as_str);
    let has_match_fields = MATCH_FIELDS.iter().any(|field| is_filled(route.get(*field)));
    let is_set = |field: &str| {
        route
            .get(field)
            .and_then(Value::as_f64)
            .is_some_and(|number| number != 0.0)
    };
    let match_fields = "'methods', 'hosts', 'paths', 'headers', 'snis', 'sources' or 'destinations'";
    match text {
        Some(_) if has_match_fields => Err(format!(
            "cannot set 'expression' with {match_fields} simultaneously"
        )),
        Some(_) if is_set("regex_priority") => {
            Err("cannot set 'regex_priority' with 'expression' simultaneously".into())
        }
        None if has_match_fields && is_set("priority") => Err(format!(
            "cannot set 'priority' with {match_fields} simultaneously"
        )),
        None => Ok(()),
        Some(text) => {
            // A masked value (asterisks) is not a valid regex, so it is substituted here. As in other fields, the mask
            // passes validation and is rejected before it would be stored.
            let unmasked = with_secret_operands(text, &|value| if value == MASK { "masked" } else { value });
            Expression::validate(unmasked.as_deref().unwrap_or(text), subsystem(route))
                .map(drop)
                .map_err(|error| error.to_string())
        }
    }
}

fn is_filled(value: Option<&Value>) -> bool {
    match value {
        Some(Value::Array(list)) => !list.is_empty(),
        Some(Value::Object(map)) => !map.is_empty(),
        _ => false,
    }
}

fn subsystem(route: &Record) -> Subsystem {
    let protocols = route.get("protocols").and_then(Value::as_array);
    Subsystem::of(protocols.into_iter().flatten().filter_map(Value::as_str))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Match;

    #[test]
    fn every_message_that_lists_fields_lists_the_expression() {
        let subschemas = [super::super::http(), super::super::grpc(), super::super::stream()];
        for subschema in subschemas {
            for check in subschema.checks {
                let Check::ConditionalAtLeastOneOf(branches) = satisfied_by_expression(check) else {
                    continue;
                };
                for branch in branches {
                    let lists = branch.then_err.contains("one of");
                    let names_it = branch.then_err.contains("'expression'");
                    assert_eq!(names_it, lists, "{}", branch.then_err);
                    assert!(branch.then_at_least_one_of.contains(&"expression"));
                }
            }
        }
    }

    #[test]
    fn other_parts_of_the_check_are_unchanged() {
        let check = Check::ConditionalAtLeastOneOf(vec![Branch {
            if_field: "protocols",
            if_match: Match::contains("http"),
            then_at_least_one_of: vec!["hosts"],
            then_err: "other",
        }]);
        let Check::ConditionalAtLeastOneOf(branches) = satisfied_by_expression(check) else {
            unreachable!("the kind of a check does not change");
        };
        assert_eq!(branches[0].if_field, "protocols");
        assert_eq!(branches[0].then_err, "other");
    }
}
