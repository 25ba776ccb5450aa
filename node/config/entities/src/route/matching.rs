//! The field `match` of a route, with its rules.

use serde::{Deserialize, Serialize};

/// The field `match` of a route, as it is stored.
#[derive(Clone, Debug, Default, Deserialize, Serialize, PartialEq, Hash)]
#[serde(default)]
pub struct MatchFields {
    /// The last tie-breaker before the route id. The route whose text sorts lower is tried first.
    pub order: Option<String>,
    /// Whether the route comes from a Kubernetes Ingress. If such a route has `hosts`, it is not shadowed by a route
    /// that has only the path `/`. This field is not stored.
    #[serde(skip_serializing)]
    pub is_ingress: bool,
    pub wildcard: Option<Wildcard>,
    pub rules: Option<Vec<RuleFields>>,
}

/// How many DNS labels the `*` in a host pattern matches.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, Hash)]
#[serde(rename_all = "snake_case")]
pub enum Wildcard {
    AnyLabels,
    OneLabel,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq, Hash)]
#[serde(default)]
pub struct RuleFields {
    pub path: Option<PathFields>,
    pub methods: Option<Vec<Box<str>>>,
    pub headers: Option<Vec<ValueFields>>,
    pub query: Option<Vec<ValueFields>>,
    pub priority: Option<i32>,
}

/// The ways to match a path. The schema allows only one of these fields to be set.
#[derive(Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq, Hash)]
#[serde(default)]
pub struct PathFields {
    pub exact: Option<String>,
    pub prefix: Option<String>,
    pub starts_with: Option<String>,
    pub regex: Option<String>,
}

#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq, Hash)]
pub struct ValueFields {
    pub name: String,
    pub value: Option<Box<str>>,
    pub regex: Option<String>,
}

impl RuleFields {
    /// Returns the text of the rule's path, however it is compared.
    pub fn path_text(&self) -> Option<&str> {
        let path = self.path.as_ref()?;
        path.plain().map(|(_, text)| text).or(path.regex.as_deref())
    }
}

impl PathFields {
    /// Returns the path unless it is a regex, with the name of the field that holds it.
    pub fn plain(&self) -> Option<(&'static str, &str)> {
        let kinds = [
            ("exact", &self.exact),
            ("prefix", &self.prefix),
            ("starts_with", &self.starts_with),
        ];
        kinds
            .into_iter()
            .find_map(|(kind, text)| Some((kind, text.as_deref()?)))
    }
}
