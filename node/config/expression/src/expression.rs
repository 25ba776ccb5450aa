//! A parsed and checked expression.
//! Parsing checks the grammar, that every field exists and that it is compared with a value of its type, so
//! evaluation cannot fail.

use crate::{
    error::ExpressionError,
    field::{Field, Subsystem, field_schema},
    normalize::normalize,
};
use atc_router::{
    ast::{self, LogicalExpression, Predicate, Value},
    parser,
    semantics::Validate,
};
use regex::Regex;

#[derive(Debug)]
pub struct Expression {
    tree: ast::Expression,
    fields: Box<[(Box<str>, Field)]>,
    groups: Box<[(Box<str>, usize)]>,
}

impl Expression {
    /// Parses and checks an expression.
    ///
    /// # Errors
    /// See [`ExpressionError`].
    pub fn parse(text: &str, subsystem: Subsystem) -> Result<Expression, ExpressionError> {
        let normalized = normalize(text)?;
        let mut tree =
            parser::parse(&normalized).map_err(|error| ExpressionError::Wrong(error.to_string()))?;
        lowercase_hosts(&mut tree);
        tree.validate(field_schema(subsystem))
            .map_err(ExpressionError::Wrong)?;
        let mut fields = Vec::new();
        let mut groups = Vec::new();
        each_predicate(&tree, &mut |predicate| {
            collect_field(predicate, &mut fields)?;
            collect_groups(predicate, &mut groups);
            Ok(())
        })?;
        Ok(Expression {
            tree,
            fields: fields.into(),
            groups: groups.into(),
        })
    }

    /// The syntax tree.
    pub fn tree(&self) -> &ast::Expression {
        &self.tree
    }

    /// The fields that the expression uses, each once, with the name used for it.
    pub fn fields(&self) -> &[(Box<str>, Field)] {
        &self.fields
    }

    /// Named groups of its regular expressions, with their numbers.
    pub fn groups(&self) -> &[(Box<str>, usize)] {
        &self.groups
    }
}

fn each_predicate<'t>(
    tree: &'t ast::Expression,
    visit: &mut dyn FnMut(&'t Predicate) -> Result<(), ExpressionError>,
) -> Result<(), ExpressionError> {
    match tree {
        ast::Expression::Predicate(predicate) => visit(predicate),
        ast::Expression::Logical(logical) => match &**logical {
            LogicalExpression::And(left, right) | LogicalExpression::Or(left, right) => {
                each_predicate(left, visit)?;
                each_predicate(right, visit)
            }
            LogicalExpression::Not(inner) => each_predicate(inner, visit),
        },
    }
}

/// Host names are case-insensitive (RFC 9110 §4.2.3). Those of requests are in lower case, so those of
/// expressions have to be too.
fn lowercase_hosts(tree: &mut ast::Expression) {
    match tree {
        ast::Expression::Predicate(predicate) => {
            if matches!(predicate.lhs.var_name.as_str(), "http.host" | "tls.sni") {
                match &mut predicate.rhs {
                    Value::String(text) => text.make_ascii_lowercase(),
                    Value::Regex(regex) => {
                        // The flag cannot make a valid expression invalid.
                        if let Ok(folded) = Regex::new(&format!("(?i){}", regex.as_str())) {
                            *regex = folded;
                        }
                    }
                    _ => {}
                }
            }
        }
        ast::Expression::Logical(logical) => match &mut **logical {
            LogicalExpression::And(left, right) | LogicalExpression::Or(left, right) => {
                lowercase_hosts(left);
                lowercase_hosts(right);
            }
            LogicalExpression::Not(inner) => lowercase_hosts(inner),
        },
    }
}

fn collect_field(predicate: &Predicate, fields: &mut Vec<(Box<str>, Field)>) -> Result<(), ExpressionError> {
    let name = predicate.lhs.var_name.as_str();
    if !fields.iter().any(|(known, _)| **known == *name) {
        let field = Field::named(name).ok_or(ExpressionError::Segments)?;
        fields.push((name.into(), field));
    }
    Ok(())
}

fn collect_groups(predicate: &Predicate, groups: &mut Vec<(Box<str>, usize)>) {
    let Value::Regex(regex) = &predicate.rhs else {
        return;
    };
    let named = regex.capture_names().enumerate();
    groups.extend(named.filter_map(|(index, name)| Some((name?.into(), index))));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::{DEPTH_MAX, OPERATORS_MAX};

    fn check(subsystem: Subsystem, rows: &[(&str, Result<usize, &str>)]) {
        for (text, expected) in rows {
            let read = Expression::parse(text, subsystem);
            let read = read.map(|read| read.fields().len()).map_err(|e| e.to_string());
            assert_eq!(read, expected.map_err(str::to_owned), "{text}");
        }
    }

    #[test]
    fn an_expression_uses_known_fields_in_their_types() {
        check(
            Subsystem::Http,
            &[
                (r#"http.path ^= "/a" && http.path != "/b""#, Ok(1)),
                (
                    r#"any(lower(http.headers.x_a)) == "b" || http.queries.q == """#,
                    Ok(2),
                ),
                ("net.src.ip in 10.0.0.0/8 && net.dst.port == 80", Ok(2)),
                ("net.src.ip not  in 10.0.0.0/8", Ok(1)),
                ("http.path.segments.len > 2", Ok(1)),
                (r#"http.path.segments.0_1 == "a/b""#, Ok(1)),
                (r#"!(tls.sni =^ ".test")"#, Ok(1)),
                (r#"http.nothing == "a""#, Err("Unknown LHS field")),
                (
                    "http.path == 5",
                    Err("Type mismatch between the LHS and RHS values of predicate"),
                ),
                (
                    r#"http.path.segments.1_1 == "a""#,
                    Err("illformed http.path.segments.* field"),
                ),
                ("", Err(" --> 1:1\n  |\n1 | \n  | ^---\n  |\n  = expected term")),
            ],
        );
    }

    #[test]
    fn streams_have_no_paths() {
        check(
            Subsystem::Stream,
            &[
                (r#"tls.sni == "a.test""#, Ok(1)),
                (r#"http.path == "/""#, Err("Unknown LHS field")),
            ],
        );
    }

    #[test]
    fn named_groups_map_to_their_numbers() {
        let read = Expression::parse(r##"http.path ~ r#"^/(\d+)/(?<name>\w+)"#"##, Subsystem::Http).unwrap();
        assert_eq!(read.groups(), [("name".into(), 2)]);
    }

    #[test]
    fn the_deepest_allowed_expression_is_parsed_on_a_small_stack() {
        let deep = format!(
            "{}http.path == \"/\"{}",
            "!(".repeat(DEPTH_MAX),
            ")".repeat(DEPTH_MAX)
        );
        let long = vec![r#"http.path == "/""#; OPERATORS_MAX + 1].join(" || ");
        let read = move || {
            for text in [deep, long] {
                Expression::parse(&text, Subsystem::Http).unwrap();
            }
        };
        // Half of what a thread of the program has.
        let thread = std::thread::Builder::new().stack_size(1024 * 1024).spawn(read);
        thread.unwrap().join().unwrap();
    }
}
