//! The response to `/troop/effective-plugins`, which lists the plugin instances that apply to the requests of a route
//! or a service, and the response to `/troop/effective-plugins/{plugin}`, which says where one plugin runs.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EffectivePlugins {
    /// The plugin instances in execution order. Among instances of the same plugin, the one that takes precedence comes
    /// first.
    pub data: Vec<EffectivePlugin>,
    /// Whether instances for individual consumers or consumer groups were omitted because there are too many.
    pub more: bool,
    /// Whether the caller's role may read all plugins. A role that is limited to some entities does not see global
    /// plugins.
    pub sees_all: bool,
    /// For a service, the first routes on which other plugins run than those of the service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<RoutePlugins>,
    /// How many more such routes there are.
    #[serde(default)]
    pub more_routes: usize,
}

/// How the plugins of one route differ from those of its service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutePlugins {
    pub route: ScopeRecord,
    /// The plugins of which the route has an instance of its own.
    pub own: Vec<String>,
    /// The plugins that run for the service, and not for this route.
    pub without: Vec<String>,
}

/// The routes in a scope, grouped by the instance of one plugin that runs for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginCoverage {
    pub data: Vec<CoveredRoutes>,
    /// See [`EffectivePlugins::sees_all`]. An instance that the role does not see is reported as none.
    pub sees_all: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoveredRoutes {
    /// The instance that runs, or `None` if the plugin does not run.
    pub instance: Option<Uuid>,
    /// The entities to which that instance is attached.
    pub scope: Vec<ScopeRecord>,
    /// Whether the routes are exempt from the plugin.
    pub is_exempt: bool,
    pub count: usize,
    /// The names of the first few routes.
    pub routes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EffectivePlugin {
    pub id: Uuid,
    pub name: String,
    pub instance_name: Option<String>,
    /// The plugin's priority, or `None` if this node does not have the plugin.
    pub priority: Option<i64>,
    /// The entities to which the instance is attached. The list is empty for a global instance.
    pub scope: Vec<ScopeRecord>,
    pub state: PluginState,
    /// The plugins before which this instance runs in the `access` phase, because its `ordering` overrides their
    /// priorities.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub access_before: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub access_after: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScopeRecord {
    pub entity: String,
    pub id: Uuid,
    pub name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PluginState {
    Runs,
    /// The instance runs only for its consumer or consumer group, or for one of the route's backends. It then replaces
    /// the instances of the same plugin that are listed after it.
    Conditional,
    /// The instance never runs, because an instance with a narrower scope always takes precedence.
    Overridden,
    Disabled,
    /// The instance never runs, because it is for HTTP and the route is for TCP or UDP, or the other way round.
    OtherProtocols,
    /// The instance never runs, because the route is exempt from its plugin.
    Exempted,
}
