//! One path of an Ingress on its way to a route. Annotations change it before it becomes entities.

use crate::{ingress_kinds::PathType, kong::backend::Backend};
use serde_json::Value;
use troop_schema::{Record, managed::INGRESS_NGINX_TAG};

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Rule {
    /// `None` for any host. `*.a.test` covers one label.
    pub host: Option<String>,
    /// Further hosts.
    pub aliases: Vec<String>,
    /// As in the Ingress; `None` for the default backend.
    pub written: Option<(PathType, String)>,
    pub path: PathMatch,
    /// Among the rules of a host, the greater is tried first, whatever the paths are.
    pub priority: i64,
    /// How many Ingresses claimed the path before this one. 0 where their ages give the same order.
    pub earlier_claims: usize,
    pub methods: Vec<String>,
    /// As in the `match` of a route: `name` with `value` or `regex`.
    pub headers: Vec<Value>,
    /// `None` if a filter or a plugin responds.
    pub backend: Option<Backend>,
    /// Backends with their weights. If there are any, they replace `backend`.
    pub split: Vec<(u32, Backend)>,
    /// Further fields of the route, such as `protocols`, `filters` and `timeouts`.
    pub route: Record,
    pub plugins: Vec<Plugin>,
    /// Whether the gateway matches paths and sets headers as ingress-nginx does.
    pub is_for_nginx: bool,
    /// Ends the name of the route of a rule that an annotation adds.
    pub suffix: String,
    /// Why the route answers 503 instead of forwarding. It goes into an Event.
    pub closed: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum PathMatch {
    Exact(String),
    /// A prefix of whole segments.
    Segments(String),
    /// A prefix that may end within a segment.
    Prefix(String),
    /// Anchored at the start only.
    Regex(String),
    /// Any path, after all other rules of the host.
    #[default]
    Fallback,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Plugin {
    pub name: &'static str,
    pub config: Value,
    /// The field of the entity; null for the usual order.
    pub ordering: Value,
    /// Whether an untrusted namespace chose the server that it calls.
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

    /// Its route, open or closed, with the tag that it needs.
    pub fn tagged(&self, mut route: Value) -> Value {
        if self.is_for_nginx {
            let given = route["tags"].as_array().into_iter().flatten();
            let others = given.filter(|tag| *tag != INGRESS_NGINX_TAG).cloned();
            route["tags"] = others.chain([Value::from(INGRESS_NGINX_TAG)]).collect();
        }
        route
    }

    /// The first reason stays.
    pub fn close(&mut self, reason: impl Into<String>) {
        self.closed.get_or_insert_with(|| reason.into());
    }
}
