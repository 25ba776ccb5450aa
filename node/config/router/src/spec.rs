//! A parsed route. Its regexes are compiled and its hosts are valid, so the rest of the crate does not handle
//! configuration strings.
//!
//! Kong: a null list and an empty list mean the same, namely that the field imposes no condition.

use std::sync::Arc;

use troop_entities::{MatchFields, RuleFields, Wildcard};
use troop_expression::{Expression, Flavor, RouteRegex};
use uuid::Uuid;

use crate::condition::Conditions;
use crate::endpoint::Channel;
use crate::fields::{RouteError, RouteFields};
use crate::host::{HostRule, PortRule};
use crate::index_hints::IndexHints;
use crate::literal::literal_prefix;
use crate::rank::{FieldSet, RankInputs, Ranking};
use crate::rule::Rule;

/// A parsed route; see [`RouteFields`].
#[derive(Debug, Clone)]
pub struct RouteSpec {
    pub(crate) id: Uuid,
    pub(crate) rank_inputs: RankInputs,
    pub(crate) hosts: Arc<[HostRule]>,
    pub(crate) paths: Arc<[PathRule]>,
    pub(crate) regex_priority: i64,
    /// The conditions other than hosts and paths, or `None` if the route has none.
    pub(crate) conditions: Option<Arc<Conditions>>,
    /// The route's expression. If set, it replaces all other conditions except the protocol.
    pub(crate) compiled_expression: Option<Arc<CompiledExpression>>,
    /// The rules of the route's `match` field. If set, they replace the paths and determine the rank.
    pub(crate) rules: Option<Arc<Rules>>,
}

/// The parsed `match` field of a route.
#[derive(Debug)]
pub(crate) struct Rules {
    /// The route matches if any of these rules matches. The list is never empty.
    pub(crate) any: Box<[Arc<Rule>]>,
    pub(crate) order: Option<Arc<str>>,
    /// Whether the wildcard in a host matches exactly one DNS label.
    pub(crate) has_one_label: bool,
    pub(crate) is_ingress: bool,
}

/// An expression with its priority and the path prefixes it is indexed under.
#[derive(Debug)]
pub(crate) struct CompiledExpression {
    pub(crate) expression: Arc<Expression>,
    pub(crate) priority: u64,
    pub(crate) prefixes: Vec<Box<[u8]>>,
}

#[derive(Debug, Clone)]
pub(crate) enum PathRule {
    /// A prefix of the request path; it may end within a segment.
    Plain(Box<str>),
    /// A regex that must match at the beginning of the request path.
    Regex {
        regex: RouteRegex,
        /// The literal prefix of every match, used for the index.
        prefix: Box<[u8]>,
    },
}

impl RouteSpec {
    /// Parses a route from its configured fields.
    ///
    /// # Errors
    /// Fails if a regex among the paths or header values does not compile.
    pub fn parse(fields: RouteFields<'_>) -> Result<Self, RouteError> {
        let conditions = Conditions::parse(&fields)?;
        let hosts: Arc<[_]> = fields
            .hosts
            .iter()
            .map(|host| HostRule::parse(host, fields.flavor))
            .collect();
        Ok(RouteSpec {
            id: fields.id,
            rank_inputs: rank_inputs(&fields, &hosts),
            hosts,
            paths: fields
                .paths
                .iter()
                .map(|path| PathRule::parse(path, fields.flavor))
                .collect::<Result<_, _>>()?,
            regex_priority: fields.regex_priority,
            conditions: non_empty(conditions),
            compiled_expression: None,
            rules: None,
        })
    }

    /// Parses a route that has the `match` field and no `paths`. Such a route means the same in every router flavor.
    ///
    /// # Errors
    /// Fails if a regex does not compile.
    pub fn of_rules(fields: RouteFields<'_>, matching: &MatchFields) -> Result<Self, RouteError> {
        let everything = [RuleFields::default()];
        let listed = matching.rules.as_deref().filter(|rules| !rules.is_empty());
        let parsed = listed.unwrap_or(&everything).iter().map(Rule::parse);
        let rules = Rules {
            any: parsed.map(|rule| rule.map(Arc::new)).collect::<Result<_, _>>()?,
            order: matching.order.as_deref().map(Arc::from),
            has_one_label: matching.wildcard == Some(Wildcard::OneLabel),
            is_ingress: matching.is_ingress,
        };
        let flavor = Flavor::TraditionalCompatible;
        Ok(RouteSpec {
            rules: Some(Arc::new(rules)),
            ..RouteSpec::parse(RouteFields { flavor, ..fields })?
        })
    }

    /// Creates a route from an expression. Routes with a greater `priority` are tried first, and expression routes are
    /// tried before routes that are defined by fields.
    pub fn of_expression(id: Uuid, expression: Arc<Expression>, priority: u64, channel: Channel) -> Self {
        let hints = IndexHints::of(expression.tree());
        RouteSpec {
            id,
            rank_inputs: RankInputs::default(),
            hosts: hints.hosts().into(),
            paths: Arc::default(),
            regex_priority: 0,
            conditions: non_empty(Conditions::on(channel)),
            compiled_expression: Some(Arc::new(CompiledExpression {
                expression,
                priority,
                prefixes: hints.prefixes(),
            })),
            rules: None,
        }
    }

    pub fn id(&self) -> Uuid {
        self.id
    }
}

fn non_empty(conditions: Conditions) -> Option<Arc<Conditions>> {
    Some(conditions)
        .filter(|conditions| !conditions.is_empty())
        .map(Arc::new)
}

fn rank_inputs(fields: &RouteFields<'_>, hosts: &[HostRule]) -> RankInputs {
    let empty = [
        (FieldSet::METHODS, fields.methods.is_empty()),
        (FieldSet::HOSTS, fields.hosts.is_empty()),
        (FieldSet::PATHS, fields.paths.is_empty()),
        (FieldSet::HEADERS, fields.headers.is_empty()),
        (FieldSet::SNIS, fields.snis.is_empty()),
        (FieldSet::SOURCES, fields.sources.is_empty()),
        (FieldSet::DESTINATIONS, fields.destinations.is_empty()),
    ];
    let set = empty.into_iter().filter(|(_, is_empty)| !is_empty);
    let is_wild_with_port = |rule: &HostRule| !rule.is_exact() && rule.port != PortRule::Any;
    RankInputs {
        fields_set: set.map(|(field, _)| field).collect(),
        exact_hosts: !hosts.is_empty() && hosts.iter().all(HostRule::is_exact),
        wildcard_with_port: hosts.iter().any(is_wild_with_port),
        headers: fields.headers.len(),
        ranking: match fields.flavor {
            Flavor::TraditionalCompatible | Flavor::Expressions => Ranking::Compatible,
            Flavor::Traditional => Ranking::Traditional {
                created_at: fields.created_at,
            },
        },
    }
}

impl PathRule {
    /// Kong: `^` is prepended to the text of a regex path, so it anchors only the first branch of a top-level
    /// alternation. In the `traditional` flavor, all branches are anchored.
    fn parse(text: &str, flavor: Flavor) -> Result<Self, RouteError> {
        let Some(pattern) = text.strip_prefix('~') else {
            return Ok(PathRule::Plain(text.into()));
        };
        let anchored = flavor.anchored(pattern);
        match RouteRegex::new(&anchored, flavor) {
            Ok(regex) => Ok(PathRule::Regex {
                regex,
                prefix: literal_prefix(&anchored).into(),
            }),
            Err(source) => Err(RouteError::PathRegex {
                pattern: pattern.into(),
                source,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_path_regex_is_an_error_that_quotes_the_pattern() {
        let paths = ["~/a(".to_string()];
        let error = RouteSpec::parse(RouteFields {
            paths: &paths,
            ..Default::default()
        })
        .unwrap_err();
        assert_eq!(error.to_string(), "path `~/a(` is not a valid regex");
    }

    #[test]
    fn empty_lists_are_not_counted_as_attributes() {
        let hosts = ["a.test".to_string()];
        let spec = RouteSpec::parse(RouteFields {
            hosts: &hosts,
            ..Default::default()
        })
        .unwrap();
        assert_eq!(spec.rank_inputs.fields_set, FieldSet::HOSTS);
        assert!(spec.rank_inputs.exact_hosts);
    }
}
