//! The rules in a route's `match` field. A rule has a path, methods, headers and query parameters, all of which must
//! match.
//!
//! Rules mean the same in every router flavor. Their precedence is defined in `rank/specific.rs`.

use troop_entities::{PathFields, RuleFields, ValueFields};
use troop_expression::{Flavor, RouteRegex};
use troop_web::query::{decode_lossy, pairs};

use crate::condition::Attribute;
use crate::fields::RouteError;
use crate::literal::literal_prefix;
use crate::matched::PathMatch;
use crate::normalize::normalize_path;
use crate::request::{Headers, RequestHead};

/// HTTP/2 sends the host as a pseudo-header, so a rule for this name is not looked up among the headers.
const HOST: &str = "host";

#[derive(Debug)]
pub(crate) struct Rule {
    pub(crate) path: RulePath,
    pub(crate) methods: Box<[Box<str>]>,
    /// The header conditions. Their names are in lower case, with hyphens instead of underscores.
    pub(crate) headers: Box<[ValueRule]>,
    pub(crate) query: Box<[ValueRule]>,
    pub(crate) priority: i32,
}

#[derive(Debug)]
pub(crate) enum RulePath {
    Exact(Box<str>),
    /// A prefix of whole path segments. It is stored without a trailing slash, so `/` becomes the empty string.
    Segments(Box<str>),
    /// A prefix that may end within a path segment.
    Bytes(Box<str>),
    Regex {
        regex: RouteRegex,
        /// The literal prefix of every match.
        prefix: Box<[u8]>,
    },
}

/// A condition on a header or a query parameter.
#[derive(Debug)]
pub(crate) struct ValueRule {
    pub(crate) name: Box<str>,
    pub(crate) value: WantedValue,
}

#[derive(Debug)]
pub(crate) enum WantedValue {
    Any,
    Text(Box<str>),
    /// A regex that may match anywhere in the value.
    Regex(RouteRegex),
}

impl Rule {
    pub(crate) fn parse(fields: &RuleFields) -> Result<Rule, RouteError> {
        let values = |list: &Option<Vec<ValueFields>>, name: fn(&str) -> String| {
            let rules = list.iter().flatten().map(|one| ValueRule::parse(one, name));
            rules.collect::<Result<Box<[_]>, _>>()
        };
        Ok(Rule {
            path: RulePath::parse(fields.path.as_ref().unwrap_or(&PathFields::default()))?,
            methods: fields.methods.clone().unwrap_or_default().into(),
            headers: values(&fields.headers, |name| {
                name.to_ascii_lowercase().replace('_', "-")
            })?,
            query: values(&fields.query, str::to_owned)?,
            priority: fields.priority.unwrap_or_default(),
        })
    }

    /// The matched part of the path, if all conditions hold.
    pub(crate) fn matches<H: Headers + ?Sized>(&self, head: &RequestHead<'_, H>) -> Option<PathMatch<'_>> {
        let found = self.path.matches(head.path)?;
        (self.has_method(head.method) && self.headers_hold(head) && self.query_holds(head.query))
            .then_some(found)
    }

    /// Returns the conditions of this rule that the request does not meet.
    pub(crate) fn misses<H: Headers + ?Sized>(&self, head: &RequestHead<'_, H>) -> Vec<Attribute> {
        let checks = [
            (Attribute::Path, self.path.matches(head.path).is_some()),
            (Attribute::Method, self.has_method(head.method)),
            (Attribute::Headers, self.headers_hold(head)),
            (Attribute::Query, self.query_holds(head.query)),
        ];
        let missed = checks.into_iter().filter(|(_, holds)| !holds);
        missed.map(|(attribute, _)| attribute).collect()
    }

    pub(crate) fn has_method(&self, method: &str) -> bool {
        self.methods.is_empty() || self.methods.iter().any(|listed| **listed == *method)
    }

    /// Returns the header conditions except the one for `Host`, which is not a header in every HTTP version.
    pub(crate) fn plain_headers(&self) -> impl Iterator<Item = &ValueRule> {
        self.headers.iter().filter(|rule| &*rule.name != HOST)
    }

    /// Whether all header conditions are met. If a header is repeated, any of its values may match.
    fn headers_hold<H: Headers + ?Sized>(&self, head: &RequestHead<'_, H>) -> bool {
        self.headers.iter().all(|rule| match &*rule.name {
            HOST => rule.value.accepts(head.host.as_bytes()),
            name => head.headers.any(name, &mut |sent| rule.value.accepts(sent)),
        })
    }

    /// Whether all query conditions are met. If a parameter is repeated, only its first value is tested.
    fn query_holds(&self, query: &str) -> bool {
        self.query.iter().all(|rule| {
            let first = pairs(query.as_bytes()).find(|(name, _)| *decode_lossy(name) == *rule.name);
            first.is_some_and(|(_, sent)| {
                rule.value
                    .accepts(decode_lossy(sent.unwrap_or_default()).as_bytes())
            })
        })
    }
}

impl RulePath {
    fn parse(fields: &PathFields) -> Result<RulePath, RouteError> {
        if let Some(pattern) = &fields.regex {
            let anchored = Flavor::Traditional.anchored(pattern);
            return Ok(RulePath::Regex {
                regex: compile(&anchored, pattern)?,
                prefix: literal_prefix(&anchored).into(),
            });
        }
        // No request has a path that cannot be normalized, so a rule with such a path matches no request.
        let normal = |path: &str| Box::<str>::from(normalize_path(path).as_deref().unwrap_or(path));
        Ok(match (&fields.exact, &fields.starts_with, &fields.prefix) {
            (Some(path), ..) => RulePath::Exact(normal(path)),
            (_, Some(path), _) => RulePath::Bytes(normal(path)),
            (.., path) => RulePath::Segments(
                normal(path.as_deref().unwrap_or("/"))
                    .trim_end_matches('/')
                    .into(),
            ),
        })
    }

    /// Returns the bytes that every matching path begins with.
    pub(crate) fn prefix(&self) -> &[u8] {
        match self {
            RulePath::Exact(text) | RulePath::Segments(text) | RulePath::Bytes(text) => text.as_bytes(),
            RulePath::Regex { prefix, .. } => prefix,
        }
    }

    pub(crate) fn matches(&self, path: &str) -> Option<PathMatch<'_>> {
        let rest = match self {
            RulePath::Exact(expected) => path.strip_prefix(&**expected).filter(|rest| rest.is_empty()),
            RulePath::Segments(expected) => {
                let rest = path.strip_prefix(&**expected);
                rest.filter(|rest| rest.is_empty() || rest.starts_with('/'))
            }
            RulePath::Bytes(expected) => path.strip_prefix(&**expected),
            RulePath::Regex { regex, .. } => {
                let length = path.floor_char_boundary(regex.find(path)?.len());
                return Some(PathMatch::Regex { length, regex });
            }
        };
        let length = path.len() - rest?.len();
        Some(PathMatch::Prefix { length })
    }
}

impl ValueRule {
    fn parse(fields: &ValueFields, name: fn(&str) -> String) -> Result<ValueRule, RouteError> {
        let value = match (&fields.value, &fields.regex) {
            (Some(text), _) => WantedValue::Text(text.clone()),
            (None, Some(pattern)) => WantedValue::Regex(compile(pattern, pattern)?),
            (None, None) => WantedValue::Any,
        };
        let name = name(&fields.name).into();
        Ok(ValueRule { name, value })
    }
}

impl WantedValue {
    fn accepts(&self, sent: &[u8]) -> bool {
        match self {
            WantedValue::Any => true,
            WantedValue::Text(text) => text.as_bytes() == sent,
            WantedValue::Regex(regex) => regex.is_match(&String::from_utf8_lossy(sent)),
        }
    }
}

/// Compiles the regex of a rule. Character classes match only ASCII, as in nginx and Envoy.
fn compile(pattern: &str, written: &str) -> Result<RouteRegex, RouteError> {
    RouteRegex::new(pattern, Flavor::Traditional).map_err(|source| RouteError::RuleRegex {
        pattern: written.to_owned(),
        source,
    })
}
