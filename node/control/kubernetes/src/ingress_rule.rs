//! The intermediate form of one Ingress path. Annotations modify it before it is converted into a route and its
//! plugins.

use crate::{ingress_kinds::PathType, kong::backend::Backend};
use serde_json::Value;
use troop_schema::Record;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Rule {
    /// The host to match, or `None` for every host. The wildcard in `*.a.test` matches exactly one label.
    pub host: Option<String>,
    /// Additional hosts that the rule also matches.
    pub aliases: Vec<String>,
    /// The path type and path as written in the Ingress, or `None` for the default backend.
    pub written: Option<(PathType, String)>,
    pub path: PathMatch,
    /// Among the rules of one host, a rule with a higher priority is tried first, regardless of the paths.
    pub priority: i64,
    /// How many Ingresses claimed this path before this Ingress did. It is 0 if their creation times give the same
    /// order.
    pub earlier_claims: usize,
    pub methods: Vec<String>,
    /// The header conditions, in the format of a route's `match`: each has a `name` and either a `value` or a `regex`.
    pub headers: Vec<Value>,
    /// The backend to forward to, or `None` if a filter or a plugin generates the response.
    pub backend: Option<Backend>,
    /// Weighted backends that share the traffic. If the list is not empty, it replaces `backend`.
    pub split: Vec<(u32, Backend)>,
    /// Additional fields of the route entity, such as `protocols`, `filters` and `timeouts`.
    pub route: Record,
    pub plugins: Vec<Plugin>,
    /// Whether the gateway matches paths and sets headers as ingress-nginx does.
    pub is_for_nginx: bool,
    /// A suffix for the route's name. It is set for rules that an annotation adds.
    pub suffix: String,
    /// If set, the route responds with 503 instead of forwarding. The text is the reason, which is reported in an
    /// Event.
    pub closed: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum PathMatch {
    Exact(String),
    /// A prefix that must end at a path segment boundary.
    Segments(String),
    /// A prefix that may end within a segment.
    Prefix(String),
    /// A regex that is anchored only at the start of the path.
    Regex(String),
    /// Matches any path, but only after all other rules of the host have been tried.
    #[default]
    Fallback,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Plugin {
    pub name: &'static str,
    pub config: Value,
    /// The `ordering` field of the plugin entity. Null means the default plugin order.
    pub ordering: Value,
    /// Whether the plugin may only call external addresses, because an untrusted namespace chose the server that it
    /// calls.
    pub is_external_only: bool,
}

impl Plugin {
    pub fn new(name: &'static str, config: Value) -> Self {
        Plugin {
            name,
            config,
            ordering: Value::Null,
            is_external_only: false,
        }
    }
}

impl Rule {
    pub fn as_written(&self) -> Option<(PathType, &str)> {
        let (path_type, path) = self.written.as_ref()?;
        Some((*path_type, path.as_str()))
    }

    /// Sets `ingress_nginx` on `route` if this rule needs ingress-nginx's behavior. This also applies to routes
    /// that respond with 503.
    pub fn with_dialect(&self, mut route: Value) -> Value {
        if self.is_for_nginx {
            route["ingress_nginx"] = true.into();
        }
        route
    }

    /// Makes the rule respond with 503. If this is called more than once, the first reason is kept.
    pub fn close(&mut self, reason: impl Into<String>) {
        self.closed.get_or_insert_with(|| reason.into());
    }
}
