//! `/troop/effective-plugins`: the plugin instances that requests of a route or a service meet.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EffectivePlugins {
    /// In the order in which plugins run. Of the instances of one plugin, the one that takes precedence comes first.
    pub data: Vec<EffectivePlugin>,
    /// Whether instances for single consumers or groups are left out, because there are many.
    pub more: bool,
    /// Whether the role sees all plugins. One that is limited to some entities does not see global ones.
    pub sees_all: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EffectivePlugin {
    pub id: Uuid,
    pub name: String,
    pub instance_name: Option<String>,
    /// `None` if this node does not have the plugin.
    pub priority: Option<i64>,
    /// Empty for a global instance.
    pub scope: Vec<ScopeRecord>,
    pub state: PluginState,
    /// Plugins that its `ordering` puts it before in the phase `access`, whatever their priorities.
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
    /// It runs for the consumer or group of its scope, or for one of the route's backends, in place of the instances after it.
    Conditional,
    /// An instance with a narrower scope always runs in its place.
    Overridden,
    Disabled,
    /// It is for HTTP and the route for TCP or UDP, or the reverse.
    OtherProtocols,
}
