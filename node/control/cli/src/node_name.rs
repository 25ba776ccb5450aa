//! A node on the command line: its id, or its name if no other node has the same. A number is always an id.

use std::convert::Infallible;
use std::str::FromStr;

use serde_json::Value;

use crate::error::CommandError;
use crate::target_args::Target;

#[derive(Debug, Clone)]
pub(crate) struct NodeName(String);

impl FromStr for NodeName {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(NodeName(text.to_owned()))
    }
}

impl NodeName {
    /// Only a name needs a request.
    pub(crate) fn to_id(&self, target: &Target) -> Result<u64, CommandError> {
        match self.0.parse() {
            Ok(id) => Ok(id),
            Err(_) => find(&self.0, &target.get("/troop/nodes")?).map_err(CommandError::Usage),
        }
    }
}

fn find(name: &str, list: &Value) -> Result<u64, String> {
    let nodes = list["nodes"].as_array().into_iter().flatten();
    let named = nodes.filter(|node| node["name"] == name);
    let ids: Vec<u64> = named.filter_map(|node| node["id"].as_u64()).collect();
    match ids[..] {
        [id] => Ok(id),
        [] => Err(format!(
            "no node has the name '{name}': `troop node list` prints ids and names"
        )),
        _ => Err(format!(
            "the nodes {ids:?} have the name '{name}': use the id that `troop node list` prints"
        )),
    }
}
