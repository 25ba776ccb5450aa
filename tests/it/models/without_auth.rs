//! Models whose server needs no key, such as one of your own with OpenAI's API.

use super::{
    chat,
    provider::{Behaviour, Provider},
    route,
};
use serde_json::json;
use troop_tests::node::Node;

#[test]
fn a_model_of_any_provider_needs_no_auth() {
    let (node, provider) = (Node::single(&[]), Provider::start(Behaviour::Answers));
    let (plugin, mut config) = provider.proxy();
    config.as_object_mut().expect("an object").remove("auth");
    route(&node, "a", &[(plugin, config)]);
    let request = chat("a", json!({})).header("Authorization", "Bearer of-the-client");
    node.proxy(&request).expecting(200);
    assert_eq!(provider.requests()[0].header("Authorization"), None);
}
