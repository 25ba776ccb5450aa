//! A command-line argument that identifies a node by its id, or by its name if that is unique. A number is always
//! treated as an id.

use std::convert::Infallible;
use std::str::FromStr;

use troop_api_types::cluster::NodeList;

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
    /// Returns the node id. A name is resolved through the Admin API, whereas an id needs no request.
    pub(crate) fn to_id(&self, target: &Target) -> Result<u64, CommandError> {
        match self.0.parse() {
            Ok(id) => Ok(id),
            Err(_) => {
                find(&self.0, &target.parse(&target.get("/troop/nodes")?)?).map_err(CommandError::Usage)
            }
        }
    }

    /// Names the node for a question, by both its name and its id.
    pub(crate) fn described(&self, id: u64, target: &Target) -> String {
        let listed = || {
            let list: NodeList = target
                .parse(&target.get("/troop/nodes?consistency=local").ok()?)
                .ok()?;
            list.nodes
                .into_iter()
                .map(|node| node.member)
                .find(|member| member.id == id)
                .map(|member| member.name)
        };
        let name = if self.0 == id.to_string() {
            listed()
        } else {
            Some(self.0.clone())
        };
        name.map_or_else(
            || format!("node {id}"),
            |name| format!("{} (node {id})", troop_stdx::escaped(&name)),
        )
    }
}

fn find(name: &str, list: &NodeList) -> Result<u64, String> {
    let named = list.nodes.iter().filter(|node| node.member.name == name);
    let ids: Vec<u64> = named.map(|node| node.member.id).collect();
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
