//! `/troop/plugins`: plugins in Lua whose code the cluster distributes.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plugin<Files> {
    pub name: String,
    pub version: String,
    pub priority: i64,
    pub files: Files,
    /// The revision that last changed it.
    pub revision: u64,
    pub created_at: u64,
    pub updated_at: u64,
    /// Why this node cannot load it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// With the text of each file by its path.
pub type PluginWithCode = Plugin<BTreeMap<String, String>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginList {
    /// With the paths of their files.
    pub plugins: Vec<Plugin<Vec<String>>>,
    /// What the code of a plugin names and this node lacks, by plugin. Also of those that are installed in files.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub missing: BTreeMap<String, Vec<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadedPlugin {
    pub name: String,
    pub version: String,
    pub priority: i64,
    pub revision: u64,
    /// What its code names and this node lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
}
