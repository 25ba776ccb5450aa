//! Renders schemas as the JSON that `/schemas/…` returns.
//!
//! Fields are rendered as an array of objects with one member each, which preserves their order. Custom validation
//! functions are left out, as in Kong.

use crate::{
    check::{Branch, Check, Match},
    descriptor::{Descriptors, Privilege, Property},
    field::{Auto, Field, Kind, OnDelete, Shape, Shorthand},
    layers::Layers,
    record::{Record, tidy},
    rule::{Pattern, Rule},
};
use serde_json::{Map, Value, json};

/// Renders a schema as `{"fields": […], "entity_checks": […]}`.
pub(crate) fn of(layers: Layers<'_>) -> Value {
    json!({ "fields": fields(layers), "entity_checks": checks(layers) })
}

/// Like [`of`], but includes the fields that `/schemas` normally hides, and the `ttl` field of an entity that expires.
pub(crate) fn with_unlisted(layers: Layers<'_>, ttl: Option<&Field>) -> Value {
    let fields = layers.fields().chain(ttl.map(|ttl| ("ttl", ttl)));
    json!({ "fields": all_fields(fields), "entity_checks": checks(layers) })
}

/// Renders the descriptors of the named plugins for the console's forms and for tests, ordered by category.
pub(crate) fn descriptors(mut names: Vec<&str>, plugins: &Descriptors) -> Value {
    names.sort_by_key(|name| plugins.get(name).category);
    let printed = names.into_iter().map(|name| {
        let descriptor = plugins.get(name);
        json!({
            "name": name,
            "category": descriptor.category.title(),
            "summary": descriptor.summary,
            "essential": Vec::from_iter(descriptor.essential.split_whitespace()),
            "privileged": descriptor.is_privileged(),
            "runs_code": descriptor.privilege == Some(Privilege::RunsCode),
            "names_caller": descriptor.has(Property::NamesCaller),
            "keeps_state_by_caller": descriptor.has(Property::KeepsStateByCaller),
            "protects_by_body": descriptor.has(Property::ProtectsByBody),
        })
    });
    printed.collect()
}

fn all_fields<'a>(fields: impl Iterator<Item = (&'static str, &'a Field)>) -> Value {
    let printed = fields.map(|(name, field)| {
        let mut out = properties(field);
        add_unlisted(field, &mut out);
        json!({ name: out })
    });
    printed.collect()
}

/// Adds the fields and values that `/schemas` normally hides to the rendered properties of a field, recursively.
fn add_unlisted(field: &Field, out: &mut Record) {
    if field.is_unlisted {
        out.insert("unlisted".into(), true.into());
    }
    if let Some(Value::Array(values)) = out.get_mut("one_of") {
        values.extend(field.unlisted_values.iter().cloned());
    }
    let (member, inner) = match &field.kind {
        Kind::Record(shape) if !shape.fields.is_empty() => {
            out.insert("fields".into(), all_fields(Layers::plain(shape).fields()));
            return;
        }
        Kind::Array(elements) | Kind::Set(elements) => ("elements", elements),
        Kind::Map(_, values) => ("values", values),
        _ => return,
    };
    if let Some(Value::Object(out)) = out.get_mut(member) {
        add_unlisted(inner, out);
    }
}

pub(crate) fn fields(layers: Layers<'_>) -> Value {
    layers
        .fields()
        .filter(|(_, field)| !field.is_unlisted)
        .map(|(name, field)| json!({ name: Value::Object(properties(field)) }))
        .collect()
}

fn checks(layers: Layers<'_>) -> Value {
    let is_unlisted = |path: &&str| layers.field(path).is_some_and(|field| field.is_unlisted);
    let listed = layers
        .checks()
        .filter(|entity_check| !entity_check.paths().iter().any(is_unlisted));
    let listed = listed.filter(|entity_check| !is_for_unlisted_value(layers, entity_check));
    let printed = listed.map(|entity_check| match entity_check {
        Check::AtLeastOneOf(fields) => check(&Check::AtLeastOneOf(layers.listed(fields))),
        other => check(other),
    });
    printed.collect()
}

fn is_for_unlisted_value(layers: Layers<'_>, check: &Check) -> bool {
    let Check::Conditional {
        if_field, if_match, ..
    } = check
    else {
        return false;
    };
    match (layers.field_at(if_field), if_match.rules.as_slice()) {
        (Some(field), [Rule::Eq(value)]) => field.unlisted_values.contains(value),
        _ => false,
    }
}

fn check(check: &Check) -> Value {
    match check {
        Check::AtLeastOneOf(fields) => json!({ "at_least_one_of": fields }),
        Check::OnlyOneOf(fields) => json!({ "only_one_of": fields }),
        Check::MutuallyRequired(fields) => json!({ "mutually_required": fields }),
        Check::MutuallyExclusive(fields) => json!({ "mutually_exclusive": fields }),
        Check::MutuallyExclusiveSets(a, b) => json!({ "mutually_exclusive_sets": { "set1": a, "set2": b } }),
        Check::Distinct(fields) => json!({ "distinct": fields }),
        Check::Conditional {
            if_field,
            if_match,
            then_field,
            then_match,
            then_err,
        } => {
            let mut conditional = json!({
                "if_field": if_field, "if_match": conditions(if_match),
                "then_field": then_field, "then_match": conditions(then_match),
            });
            if let Some(text) = then_err {
                conditional["then_err"] = (*text).into();
            }
            json!({ "conditional": conditional })
        }
        Check::ConditionalAtLeastOneOf(branches) => {
            json!({ "conditional_at_least_one_of": branches_document(branches) })
        }
        Check::Custom { sources, .. } => json!({ "custom_entity_check": { "field_sources": sources } }),
    }
}

/// Renders the branches of a `conditional_at_least_one_of` check. Kong: the second branch is in the same object as the
/// first, under names that begin with `else`.
fn branches_document(branches: &[Branch]) -> Record {
    let mut out = Record::new();
    for (at, branch) in branches.iter().take(2).enumerate() {
        let (matched, then) = if at == 0 {
            ("if_match", "then")
        } else {
            ("else_match", "else_then")
        };
        out.entry("if_field").or_insert_with(|| branch.if_field.into());
        out.insert(matched.into(), conditions(&branch.if_match));
        out.insert(
            format!("{then}_at_least_one_of"),
            json!(branch.then_at_least_one_of),
        );
        out.insert(format!("{then}_err"), branch.then_err.into());
    }
    out
}

fn conditions(conditions: &Match) -> Value {
    let rules = |rules: &[Rule]| -> Record {
        let printed = rules.iter().filter_map(rule);
        printed.map(|(name, value)| (name.to_owned(), value)).collect()
    };
    let mut out = rules(&conditions.rules);
    if conditions.required {
        out.insert("required".into(), true.into());
    }
    if !conditions.elements.is_empty() {
        out.insert("elements".into(), rules(&conditions.elements).into());
    }
    out.into()
}

fn properties(field: &Field) -> Record {
    let mut out = Map::new();
    kind(&field.kind, &mut out);
    if let Some(text) = field.description() {
        out.insert("description".into(), text.into());
    }
    let flags = [
        ("required", field.required),
        ("unique", field.unique),
        (
            "auto",
            field.auto.is_some_and(|auto| auto != Auto::UnreportedToken),
        ),
        ("encrypted", field.secret),
        ("referenceable", field.referenceable),
        ("abstract", field.is_abstract),
    ];
    for (name, _) in flags.into_iter().filter(|(_, set)| *set) {
        out.insert(name.into(), true.into());
    }
    if field.reported_not_unique {
        out.insert("unique".into(), false.into());
    }
    if let Some(default) = &field.default {
        out.insert("default".into(), default.clone());
    }
    let on_delete = match field.on_delete {
        OnDelete::Restrict => None,
        OnDelete::Cascade => Some("cascade"),
        OnDelete::Null => Some("null"),
    };
    out.extend(on_delete.map(|what| ("on_delete".to_owned(), what.into())));
    if let Some(deprecation) = &field.deprecation {
        out.insert("deprecation".into(), deprecation.to_json());
    }
    for (name, value) in field.rules.iter().filter_map(rule) {
        out.insert(name.into(), value);
    }
    if field.kind_is_string() && out.get("len_min") == Some(&json!(1)) {
        out.remove("len_min"); // this is the default for strings, so it is not printed
    }
    out
}

fn kind(kind: &Kind, out: &mut Record) {
    let name = match kind {
        Kind::String => "string",
        Kind::Number => "number",
        Kind::Integer => "integer",
        Kind::Boolean => "boolean",
        Kind::Json => "json",
        Kind::Array(elements) => container("array", "elements", elements, out),
        Kind::Set(elements) => container("set", "elements", elements, out),
        Kind::Map(keys, values) => {
            out.insert("keys".into(), properties(keys).into());
            container("map", "values", values, out)
        }
        Kind::Record(shape) => record(shape, out),
        Kind::Foreign(schema) => {
            out.insert("reference".into(), (*schema).into());
            "foreign"
        }
    };
    out.insert("type".into(), name.into());
}

fn container(name: &'static str, member: &str, inner: &Field, out: &mut Record) -> &'static str {
    let mut inner = properties(inner);
    // Elements are always required, but Kong does not print that.
    inner.remove("required");
    out.insert(member.into(), inner.into());
    name
}

fn record(shape: &Shape, out: &mut Record) -> &'static str {
    if !shape.fields.is_empty() {
        out.insert("fields".into(), fields(Layers::plain(shape)));
    }
    if !shape.checks.is_empty() {
        out.insert("entity_checks".into(), checks(Layers::plain(shape)));
    }
    if !shape.shorthands.is_empty() {
        let shorthands = shape.shorthands.iter();
        let printed = shorthands.map(|one| json!({ one.name: Value::Object(shorthand(one)) }));
        out.insert("shorthand_fields".into(), printed.collect());
    }
    "record"
}

fn shorthand(shorthand: &Shorthand) -> Record {
    let mut out = properties(&shorthand.field);
    if let Some(text) = shorthand.description() {
        out.insert("description".into(), text.into());
    }
    out
}

fn rule(rule: &Rule) -> Option<(&'static str, Value)> {
    Some(match rule {
        Rule::Eq(value) => ("eq", value.clone()),
        Rule::Ne(value) => ("ne", value.clone()),
        Rule::NotOneOf(values) => ("not_one_of", values.as_slice().into()),
        Rule::OneOf(values) => ("one_of", values.as_slice().into()),
        Rule::Gt(bound) => ("gt", number(*bound)),
        Rule::Timestamp => ("timestamp", true.into()),
        Rule::Uuid => ("uuid", true.into()),
        Rule::IsRegex => ("is_regex", true.into()),
        Rule::Between(low, high) => ("between", json!([number(*low), number(*high)])),
        Rule::LenEq(len) => ("len_eq", (*len).into()),
        Rule::LenMin(len) => ("len_min", (*len).into()),
        Rule::LenMax(len) => ("len_max", (*len).into()),
        Rule::StartsWith(head) => ("starts_with", (*head).into()),
        Rule::NotMatch(pattern) => ("not_match", pattern.as_str().into()),
        Rule::Match(pattern) => ("match", pattern.as_str().into()),
        Rule::MatchNone(patterns) => ("match_none", with_texts(patterns)),
        Rule::MatchAll(patterns) => ("match_all", with_texts(patterns)),
        Rule::MatchAny(patterns, err) => {
            let patterns: Vec<_> = patterns.iter().map(Pattern::as_str).collect();
            ("match_any", json!({ "patterns": patterns, "err": err }))
        }
        Rule::Contains(value) => ("contains", value.clone()),
        Rule::ExclusiveSubsets(groups) => ("mutually_exclusive_subsets", json!(groups)),
        Rule::Custom(_) => return None,
    })
}

fn with_texts(patterns: &[(Pattern, &'static str)]) -> Value {
    patterns
        .iter()
        .map(|(pattern, err)| json!({ "pattern": pattern.as_str(), "err": err }))
        .collect()
}

/// Converts a bound to JSON, without a fractional part if it is a whole number.
pub(crate) fn number(n: f64) -> Value {
    let mut value = Value::from(n);
    tidy(&mut value);
    value
}
