//! Decides whether one route matches every request that another route matches, and which of them is tried first. When
//! in doubt, the answer is no. Conditions that apply to a whole route (methods, headers, SNIs, addresses, protocols)
//! are left to the caller.

use std::cmp::Ordering;
use std::sync::Arc;

use troop_entities::{EndpointRecord, MatchFields, RouteRecord};
use troop_expression::Flavor;
use uuid::Uuid;

use crate::endpoint::Endpoint;
use crate::fields::{RouteError, RouteFields};
use crate::host::{HostPattern, HostRule, OneLabel, PortRule};
use crate::literal::literal_prefix;
use crate::rank::{PathRank, Rank};
use crate::reach::{Area, NamePattern, PathPattern};
use crate::rule::{Rule, RulePath, ValueRule, WantedValue};
use crate::spec::RouteSpec;

/// One path or rule of a route, combined with one of its hosts.
#[derive(Clone, Debug)]
pub struct RoutePart {
    /// The rank of this part, without the tie-breakers id and age.
    rank: Rank,
    host: Option<HostRule>,
    has_one_label: bool,
    path: Paths,
    rule: Option<Arc<Rule>>,
}

#[derive(Clone, Debug, PartialEq)]
struct Paths {
    prefix: Vec<u8>,
    rest: Rest,
}

/// What a matching path may have after the literal prefix.
#[derive(Clone, Debug, PartialEq)]
enum Rest {
    Nothing,
    Segments,
    Anything,
    Regex(String),
}

/// How a part compares the path of a request with its literal prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathKind {
    Exact,
    /// The path is the prefix, or continues it with a slash.
    Segments,
    Prefix,
    /// A regex decides what may follow the prefix.
    Regex,
}

impl RoutePart {
    /// Returns the parts of a stored HTTP route, like [`RoutePart::all`].
    ///
    /// # Errors
    /// A regex in a field other than `paths` does not compile.
    pub fn of_route(route: &RouteRecord, flavor: Flavor) -> Result<Vec<Vec<Self>>, RouteError> {
        // The priority of a route depends only on whether it has sources and destinations, and not on their values.
        let endpoints = |ends: &Option<Vec<EndpointRecord>>| {
            let any = Endpoint {
                net: None,
                port: None,
            };
            vec![any; ends.as_ref().map_or(0, Vec::len)]
        };
        let fields = RouteFields {
            methods: route.methods.as_deref().unwrap_or_default(),
            hosts: route.hosts.as_deref().unwrap_or_default(),
            paths: route.paths(),
            headers: &Vec::from_iter(route.matched_headers()),
            snis: route.snis.as_deref().unwrap_or_default(),
            regex_priority: route.regex_priority.unwrap_or(0),
            sources: &endpoints(&route.sources),
            destinations: &endpoints(&route.destinations),
            flavor,
            ..RouteFields::default()
        };
        RoutePart::all(fields, route.matching().as_deref())
    }

    /// Returns the parts of a route, grouped by path or rule, with one part per host. The regexes in `paths` are not
    /// compiled.
    ///
    /// # Errors
    /// A regex in another field does not compile.
    pub fn all(
        fields: RouteFields<'_>,
        matching: Option<&MatchFields>,
    ) -> Result<Vec<Vec<Self>>, RouteError> {
        let any_path = [String::new()];
        let bare = RouteFields {
            paths: &any_path[..fields.paths.len().min(1)],
            created_at: 0,
            ..fields
        };
        let spec = match matching {
            Some(matching) => RouteSpec::of_rules(bare, matching)?,
            None => RouteSpec::parse(bare)?,
        };
        let has_one_label = spec.rules.as_ref().is_some_and(|rules| rules.has_one_label);
        let parts = |rank: Rank, path: Paths, rule: Option<Arc<Rule>>| {
            RoutePart {
                rank,
                host: None,
                has_one_label,
                path,
                rule,
            }
            .for_hosts(
                &spec.hosts,
                matching.is_some_and(|match_fields| match_fields.is_ingress),
            )
        };
        if let Some(rules) = &spec.rules {
            let of_rule = |rule: &Arc<Rule>| {
                let rank = Rank::of_rule(rule, rules.order.clone(), Uuid::nil(), 0);
                parts(rank, Paths::of_rule(&rule.path), Some(Arc::clone(rule)))
            };
            return Ok(rules.any.iter().map(of_rule).collect());
        }
        let of_path = |text: &String| {
            let (rank, path) = match text.strip_prefix('~') {
                Some(pattern) => (
                    PathRank::Regex(fields.regex_priority),
                    Paths::of_regex(pattern, fields.flavor == Flavor::Traditional),
                ),
                None => (
                    PathRank::Plain(text.len()),
                    Paths::new(text.as_bytes(), Rest::Anything),
                ),
            };
            parts(Rank::new(spec.rank_inputs, rank, Uuid::nil()), path, None)
        };
        let paths = if fields.paths.is_empty() {
            &any_path[..]
        } else {
            fields.paths
        };
        Ok(paths.iter().map(of_path).collect())
    }

    /// Returns whether this part shadows `other`: `Greater` if it takes all of `other`'s requests, `Equal` if that
    /// depends on id or age, and `None` otherwise.
    pub fn takes(&self, other: &Self) -> Option<Ordering> {
        let order = self.order(other);
        let covers = order.is_ge()
            && self.path.covers(&other.path)
            && self.covers_host(other)
            && self.covers_rule(other);
        covers.then_some(order)
    }

    /// Returns whether this part matches the requests of `other` for at least some hosts, ignoring methods.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.path.covers(&other.path)
            && (self.covers_host(other) || other.covers_host(self))
            && self.covers_values(other)
    }

    /// Compares the matching order. `Greater` means that this part is tried before `other`.
    pub fn order(&self, other: &Self) -> Ordering {
        let exception = self.rank.passes(&other.rank).cmp(&other.rank.passes(&self.rank));
        exception.then_with(|| self.rank.cmp(&other.rank))
    }

    /// Returns whether this part matches all paths that `other` matches, and more.
    pub fn has_wider_path(&self, other: &Self) -> bool {
        self.path.covers(&other.path) && !other.path.covers(&self.path)
    }

    /// Returns whether this part matches all paths that `other` matches.
    pub fn covers_path(&self, other: &Self) -> bool {
        self.path.covers(&other.path)
    }

    /// Returns the text with which every matching path begins, and what may follow it.
    pub fn path(&self) -> (&str, PathKind) {
        let text = self
            .path
            .prefix
            .utf8_chunks()
            .next()
            .map_or("", |chunk| chunk.valid());
        let kind = match self.path.rest {
            Rest::Nothing => PathKind::Exact,
            Rest::Segments => PathKind::Segments,
            Rest::Anything => PathKind::Prefix,
            Rest::Regex(_) => PathKind::Regex,
        };
        (text, kind)
    }

    /// Returns whether the part matches `path`, or `None` if only its regex can tell.
    pub fn matches_path(&self, path: &str) -> Option<bool> {
        let is_undecided =
            matches!(self.path.rest, Rest::Regex(_)) && path.as_bytes().starts_with(&self.path.prefix);
        (!is_undecided).then(|| self.path.covers(&Paths::new(path.as_bytes(), Rest::Nothing)))
    }

    pub fn has_any_host(&self) -> bool {
        self.host.is_none()
    }

    pub fn has_any_path(&self) -> bool {
        self.path.rest == Rest::Anything && self.path.prefix == b"/"
    }

    /// Returns whether some host and path may match both parts. If it returns false, certainly none does.
    pub fn may_meet(&self, other: &Self) -> bool {
        let has_regex = [self, other]
            .iter()
            .any(|part| matches!(part.path.rest, Rest::Regex(_)));
        let is_nested = self.covers_path(other) || other.covers_path(self);
        if !is_nested && !has_regex {
            return false;
        }
        let (ours, theirs) = (self.area(), other.area());
        ours.host.overlaps(&theirs.host) && (is_nested || ours.path.overlaps(&theirs.path))
    }

    /// Returns the hosts and paths that this part can match, without regard to ports.
    pub fn area(&self) -> Area {
        let prefix = String::from_utf8_lossy(&self.path.prefix);
        let host = self
            .host
            .as_ref()
            .map(|host| NamePattern::new(host.pattern.clone()));
        Area {
            host: host.unwrap_or_default(),
            path: match &self.path.rest {
                Rest::Nothing => PathPattern::exact(&prefix),
                Rest::Segments => PathPattern::regex(&format!("^{}(?:/|$)", regex_syntax::escape(&prefix))),
                Rest::Anything => PathPattern::prefix(&prefix),
                Rest::Regex(anchored) => PathPattern::regex(anchored),
            },
        }
    }

    fn for_hosts(self, hosts: &[HostRule], is_ingress: bool) -> Vec<Self> {
        if hosts.is_empty() {
            return vec![self];
        }
        let for_host = |host: &HostRule| {
            let mut part = self.clone();
            part.host = Some(host.clone());
            if part.rule.is_some() {
                part.rank.add_host(&host.pattern, is_ingress);
            }
            part
        };
        hosts.iter().map(for_host).collect()
    }

    /// Returns whether this part matches all hosts that `other` matches.
    pub fn covers_host(&self, other: &Self) -> bool {
        use HostPattern::{Exact, Prefix, Suffix};
        let (Some(ours), Some(theirs)) = (&self.host, &other.host) else {
            return self.host.is_none();
        };
        let has_name = match (&ours.pattern, &theirs.pattern) {
            (Exact(ours), Exact(name)) => ours == name,
            (Suffix(end), Exact(name) | Suffix(name)) => name.ends_with(&**end),
            (Prefix(start), Exact(name) | Prefix(name)) => name.starts_with(&**start),
            _ => false,
        };
        let label = OneLabel::of(&ours.pattern).filter(|_| self.has_one_label);
        let fits = label.is_none_or(|label| match &theirs.pattern {
            Exact(name) => label.fits(name),
            wildcard => other.has_one_label && *wildcard == ours.pattern,
        });
        has_name && fits && (ours.port == PortRule::Any || ours.port == theirs.port)
    }

    fn covers_rule(&self, other: &Self) -> bool {
        let (Some(ours), Some(theirs)) = (&self.rule, &other.rule) else {
            return self.rule.is_none();
        };
        let has_methods = !theirs.methods.is_empty() && theirs.methods.iter().all(|one| ours.has_method(one));
        (ours.methods.is_empty() || has_methods) && self.covers_values(other)
    }

    fn covers_values(&self, other: &Self) -> bool {
        let (Some(ours), Some(theirs)) = (&self.rule, &other.rule) else {
            return self.rule.is_none();
        };
        follow_from(&ours.headers, &theirs.headers) && follow_from(&ours.query, &theirs.query)
    }
}

fn follow_from(wanted: &[ValueRule], given: &[ValueRule]) -> bool {
    wanted.iter().all(|wanted| {
        let mut named = given.iter().filter(|given| given.name == wanted.name);
        named.any(|given| match (&wanted.value, &given.value) {
            (WantedValue::Any, _) => true,
            (WantedValue::Text(a), WantedValue::Text(b)) => a == b,
            (WantedValue::Regex(a), WantedValue::Regex(b)) => a.as_str() == b.as_str(),
            _ => false,
        })
    })
}

impl Paths {
    /// An empty prefix becomes `/`, because every request path begins with a slash.
    fn new(prefix: &[u8], rest: Rest) -> Self {
        let prefix = if prefix.is_empty() && rest != Rest::Nothing {
            vec![b'/']
        } else {
            prefix.to_vec()
        };
        Paths { prefix, rest }
    }

    fn of_rule(path: &RulePath) -> Self {
        let rest = match path {
            RulePath::Exact(_) => Rest::Nothing,
            RulePath::Segments(text) if !text.is_empty() => Rest::Segments,
            RulePath::Segments(_) | RulePath::Bytes(_) => Rest::Anything,
            RulePath::Regex { regex, .. } => {
                let written = regex
                    .as_str()
                    .strip_prefix("^(?:")
                    .and_then(|rest| rest.strip_suffix(')'));
                return Paths::of_regex(written.unwrap_or(regex.as_str()), true);
            }
        };
        Paths::new(path.prefix(), rest)
    }

    fn of_regex(pattern: &str, anchors_all_branches: bool) -> Self {
        let anchored = if anchors_all_branches {
            format!("^(?:{pattern})")
        } else {
            format!("^{pattern}")
        };
        let prefix = literal_prefix(&anchored);
        let rest = pattern
            .trim_start_matches('^')
            .as_bytes()
            .strip_prefix(prefix.as_slice());
        let rest = match rest.and_then(|rest| std::str::from_utf8(rest).ok()) {
            Some("" | ".*" | ".*$" | "(.*)" | "(.*)$" | "/*") => Rest::Anything,
            Some("$") => Rest::Nothing,
            _ => Rest::Regex(anchored),
        };
        Paths::new(&prefix, rest)
    }

    fn covers(&self, other: &Self) -> bool {
        let Some(more) = other.prefix.strip_prefix(self.prefix.as_slice()) else {
            return false;
        };
        match self.rest {
            Rest::Anything => true,
            Rest::Segments if more.is_empty() => matches!(other.rest, Rest::Nothing | Rest::Segments),
            Rest::Segments => more.starts_with(b"/"),
            Rest::Nothing | Rest::Regex(_) => self == other,
        }
    }
}
