//! What a request must have for a candidate to match, beyond its host and path prefix: a text somewhere in the path, or a
//! value of a header. Keys are in lower case, so they may let too many requests through, but never too few.

use troop_expression::ast::{BinaryOperator, Expression as Tree, LogicalExpression, Predicate, Value};
use troop_expression::{Expression, Field};

use crate::candidate::{Candidate, CandidatePaths};
use crate::literal::required_literals;
use crate::rule::{RulePath, WantedValue};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    InPath(Box<[u8]>),
    Header { name: Box<str>, value: Box<[u8]> },
}

/// A request that matches the candidate has at least one key of each list.
pub(crate) fn key_lists<T>(candidate: &Candidate<T>) -> Vec<Vec<Key>> {
    let mut lists = Vec::new();
    let conditions = candidate.conditions.iter();
    for (name, values) in conditions.flat_map(|conditions| conditions.header_texts()) {
        lists.push(values.into_iter().map(|value| header(name, value)).collect());
    }
    match &candidate.paths {
        CandidatePaths::Any | CandidatePaths::Plain => {}
        CandidatePaths::Regex(regexes) => {
            of_regexes(regexes.iter().map(|regex| regex.as_str()), &mut lists);
        }
        CandidatePaths::Expression(expression) => of_tree(expression, expression.tree(), &mut lists),
        CandidatePaths::Rule(rule, _) => {
            for wanted in rule.plain_headers() {
                if let WantedValue::Text(value) = &wanted.value {
                    lists.push(vec![header(&wanted.name, value)]);
                }
            }
            if let RulePath::Regex { regex, .. } = &rule.path {
                of_regexes([regex.as_str()].into_iter(), &mut lists);
            }
        }
    }
    lists
}

fn header(name: &str, value: &str) -> Key {
    Key::Header {
        name: name.into(),
        value: value.as_bytes().to_ascii_lowercase().into(),
    }
}

/// Any of the regexes may match, so a list has a literal of each.
fn of_regexes<'p>(patterns: impl Iterator<Item = &'p str>, lists: &mut Vec<Vec<Key>>) {
    let literals: Vec<Vec<Box<[u8]>>> = patterns.map(required_literals).collect();
    for at in 0..literals.iter().map(Vec::len).max().unwrap_or(0) {
        let key = |own: &Vec<Box<[u8]>>| own.get(at).or(own.last()).cloned().map(Key::InPath);
        lists.extend(literals.iter().map(key).collect::<Option<Vec<Key>>>());
    }
}

/// Only what is joined by `&&` is required.
fn of_tree(expression: &Expression, tree: &Tree, lists: &mut Vec<Vec<Key>>) {
    match tree {
        Tree::Predicate(predicate) => of_predicate(expression, predicate, lists),
        Tree::Logical(logical) => {
            if let LogicalExpression::And(left, right) = &**logical {
                of_tree(expression, left, lists);
                of_tree(expression, right, lists);
            }
        }
    }
}

fn of_predicate(expression: &Expression, predicate: &Predicate, lists: &mut Vec<Vec<Key>>) {
    // `lower` also turns some other letters into those of ASCII.
    let (in_lower_case, _) = predicate.lhs.get_transformations();
    let mut fields = expression.fields().iter();
    let field = fields.find(|(name, _)| **name == *predicate.lhs.var_name && !in_lower_case);
    match (field.map(|(_, field)| field), &predicate.op, &predicate.rhs) {
        // Bytes that are no UTF-8 are compared as the replacement character.
        (Some(Field::Header(name)), BinaryOperator::Equals, Value::String(value)) if value.is_ascii() => {
            lists.push(vec![header(name, value)]);
        }
        (Some(Field::Path), BinaryOperator::Regex, Value::String(pattern)) => {
            of_regexes([pattern.as_str()].into_iter(), lists);
        }
        (Some(Field::Path), BinaryOperator::Contains | BinaryOperator::Postfix, Value::String(text))
            if !text.is_empty() =>
        {
            lists.push(vec![Key::InPath(text.as_bytes().to_ascii_lowercase().into())]);
        }
        _ => {}
    }
}
