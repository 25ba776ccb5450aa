//! The table of endpoints: paths with their handlers, which are function values, and a request as handlers
//! get it. A literal segment beats a variable one, from the left: `/plugins/enabled` is not a plugin called
//! "enabled".

use crate::{
    access::Needs,
    context::ApiContext,
    error::ApiResult,
    parsing::{
        payload::Payload,
        query::{self, Query},
        request_options::RequestOptions,
    },
    workspace,
};
use futures_util::future::BoxFuture;
use http::{HeaderMap, Method};
use std::{cmp::Reverse, collections::HashMap, fmt, sync::Arc};
use troop_writer::{Author, Batch, IdempotencyKey};

pub(crate) type Handler =
    Box<dyn for<'a> Fn(&'a ApiContext, &'a ApiRequest) -> BoxFuture<'a, ApiResult> + Send + Sync>;

/// A parsed request, as handlers get it.
pub struct ApiRequest {
    /// `HEAD` arrives as `GET`.
    pub method: Method,
    pub params: Vec<Param>,
    pub query: Query,
    pub payload: Payload,
    /// The options that Kong does not have.
    pub options: RequestOptions,
    pub headers: HeaderMap,
    /// Who sent it, for the events.
    pub actor: String,
    /// Set if the request is part of a batch: its write is then collected, not applied.
    pub batch: Option<Arc<Batch>>,
    pub idempotency_key: Option<IdempotencyKey>,
    /// For handlers that list the endpoints, or run others.
    pub endpoints: Arc<Endpoints>,
}

impl ApiRequest {
    /// Who makes the changes of this request, for the history.
    pub(crate) fn author(&self) -> Author {
        Author {
            guard: self.options.guard.clone(),
            is_dry_run: self.options.dry_run,
            ..Author::new(&self.actor, self.options.comment.clone())
        }
    }

    pub fn param(&self, at: usize) -> &str {
        self.params.get(at).map_or("", |param| param.text.as_str())
    }

    pub fn raw_param(&self, at: usize) -> &str {
        self.params.get(at).map_or("", |param| param.raw.as_str())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Param {
    /// Still percent-encoded.
    pub raw: String,
    pub text: String,
}

impl Param {
    pub fn new(raw: &str) -> Self {
        Param {
            raw: raw.to_owned(),
            text: query::unescape(raw),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Segment {
    Literal(String),
    Variable(String),
}

/// A path with variable segments, written `/services/{services}/routes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern(Vec<Segment>);

impl Pattern {
    pub fn new(written: &str) -> Self {
        let segments = written.split('/').filter(|segment| !segment.is_empty());
        Pattern(segments.map(Segment::new).collect())
    }

    fn matches(&self, path: &[&str]) -> Option<Vec<Param>> {
        if self.0.len() != path.len() {
            return None;
        }
        let mut params = Vec::new();
        for (own, given) in self.0.iter().zip(path) {
            match own {
                Segment::Literal(text) if text == given => {}
                Segment::Variable(_) if !given.is_empty() => params.push(Param::new(given)),
                _ => return None,
            }
        }
        Some(params)
    }

    pub fn variables(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|segment| match segment {
            Segment::Variable(name) => Some(name.as_str()),
            Segment::Literal(_) => None,
        })
    }

    /// Sort key: literal segments first, from the left.
    fn rank(&self) -> Vec<bool> {
        self.0
            .iter()
            .map(|segment| matches!(segment, Segment::Literal(_)))
            .collect()
    }

    /// The first segment if it is literal. Patterns are indexed by it.
    fn first_segment(&self) -> Option<&str> {
        match self.0.first() {
            Some(Segment::Literal(text)) => Some(text),
            _ => None,
        }
    }
}

impl Segment {
    fn new(written: &str) -> Self {
        match written.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
            Some(name) => Segment::Variable(name.to_owned()),
            None => Segment::Literal(written.to_owned()),
        }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("/");
        }
        self.0.iter().try_for_each(|segment| match segment {
            Segment::Literal(text) => write!(f, "/{text}"),
            Segment::Variable(name) => write!(f, "/{{{name}}}"),
        })
    }
}

pub struct Endpoint {
    pub(crate) pattern: Pattern,
    operations: Vec<Operation>,
}

/// One method of an endpoint.
pub(crate) struct Operation {
    pub(crate) method: Method,
    pub(crate) needs: Needs,
    pub(crate) takes: Takes,
    pub(crate) handler: Handler,
    pub(crate) is_derived: bool,
}

/// The options of a write that a handler respects. A request with another one is refused: the handler would ignore it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Takes {
    /// Nothing is changed with `?dry_run=1`.
    pub(crate) dry_run: bool,
    /// It is made once with an `Idempotency-Key`, or changes nothing.
    pub(crate) idempotency_key: bool,
    /// The change may be a guarded one: `?guard=2m`, `?confirm_within=5m`.
    pub(crate) guard: bool,
    /// The body may be YAML.
    pub(crate) yaml: bool,
}

impl Takes {
    pub(crate) const NOTHING: Takes = Takes {
        dry_run: false,
        idempotency_key: false,
        guard: false,
        yaml: false,
    };
}

impl Endpoint {
    pub(crate) fn operation(&self, method: &Method) -> Option<&Operation> {
        self.operations.iter().find(|own| own.method == *method)
    }

    /// Whether the path is derived from an entity. All its methods then read and write records, also those
    /// with handlers of their own.
    pub(crate) fn is_of_an_entity(&self) -> bool {
        self.operations.iter().any(|own| own.is_derived)
    }

    /// The supported methods with `HEAD` and `OPTIONS`, sorted, separated by commas.
    pub fn allow(&self) -> String {
        let mut names: Vec<&str> = self.operations.iter().map(|own| own.method.as_str()).collect();
        if names.contains(&"GET") {
            names.push("HEAD");
        }
        names.push("OPTIONS");
        names.sort_unstable();
        names.join(", ")
    }
}

#[derive(Default)]
pub struct Endpoints {
    all: Vec<Endpoint>,
    by_first_segment: HashMap<String, Vec<usize>>,
}

impl Endpoints {
    /// The paths of entities, and then the others: those take precedence for the same path and method.
    pub(crate) fn new(
        derived: impl Iterator<Item = (String, Operation)>,
        others: impl Iterator<Item = (String, Operation)>,
    ) -> Self {
        let mut endpoints = Endpoints::default();
        for (pattern, operation) in derived.chain(others) {
            endpoints.add(&pattern, operation);
        }
        endpoints.build_index();
        endpoints
    }

    fn add(&mut self, written: &str, operation: Operation) {
        let pattern = Pattern::new(written);
        let at = self.all.iter().position(|endpoint| endpoint.pattern == pattern);
        let at = at.unwrap_or_else(|| {
            self.all.push(Endpoint {
                pattern,
                operations: Vec::new(),
            });
            self.all.len() - 1
        });
        let operations = &mut self.all[at].operations;
        operations.retain(|own| own.method != operation.method);
        operations.push(operation);
    }

    fn build_index(&mut self) {
        self.all.sort_by_key(|endpoint| Reverse(endpoint.pattern.rank()));
        for (at, endpoint) in self.all.iter().enumerate() {
            let first_segment = endpoint.pattern.first_segment().unwrap_or_default().to_owned();
            self.by_first_segment.entry(first_segment).or_default().push(at);
        }
    }

    /// The endpoint of `path`, and its variable segments. The workspace and one trailing slash are ignored.
    pub fn find(&self, path: &str) -> Option<(&Endpoint, Vec<Param>)> {
        let in_workspace = || self.find_exactly(workspace::below(path)?);
        self.find_exactly(path).or_else(in_workspace)
    }

    fn find_exactly(&self, path: &str) -> Option<(&Endpoint, Vec<Param>)> {
        let inner = path.strip_prefix('/')?;
        let inner = inner.strip_suffix('/').unwrap_or(inner);
        let segments: Vec<&str> = if inner.is_empty() {
            Vec::new()
        } else {
            inner.split('/').collect()
        };
        let first_segment = self
            .by_first_segment
            .get(segments.first().copied().unwrap_or_default())?;
        let mut candidates = first_segment.iter().map(|at| &self.all[*at]);
        candidates.find_map(|endpoint| Some((endpoint, endpoint.pattern.matches(&segments)?)))
    }

    pub fn patterns(&self) -> Vec<String> {
        let mut written: Vec<String> = self
            .all
            .iter()
            .map(|endpoint| endpoint.pattern.to_string())
            .collect();
        written.sort_unstable();
        written
    }
}
