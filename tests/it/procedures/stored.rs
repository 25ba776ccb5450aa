//! Fills a cluster with everything that troop stores, and compares it after a procedure.

use crate::models::consumer;
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};
use troop_tests::{
    cluster::{Cluster, token},
    deadline::{DEADLINE, eventually, wait_for_time_left},
    node::Node,
    origin::Origin,
    release::data::{self, contains, oldest},
    wire::Request,
};

/// The number of requests that the consumer `anna` has made before a procedure.
const REQUESTS: u64 = 3;

/// The kinds of stored data that a procedure may treat differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Entities,
    Blocks,
    History,
    Roles,
    UploadedPlugins,
    AdminTokens,
    JoinTokens,
    OAuthTokens,
    Quotas,
    Usage,
}

/// What a cluster had before a procedure.
pub struct Stored {
    /// The responses of the Admin API, by their paths.
    responses: BTreeMap<String, (Part, Value)>,
    admin_token: String,
    _origin: Origin,
}

impl Stored {
    /// Fills a cluster of one node, and then lets it grow to `size` voters.
    #[track_caller]
    pub fn in_cluster(cluster: &mut Cluster, size: usize) -> Stored {
        let mut stored = Stored::in_node(cluster.node_mut(1));
        for _ in 1..size {
            let n = cluster.join("voter");
            cluster.node_mut(n).wait_healthy();
        }
        cluster.wait_voters(1, size);
        stored.record(cluster.node(1));
        (1..=size).for_each(|n| stored.assert_kept(cluster.node(n), &[]));
        stored
    }

    #[track_caller]
    pub fn in_node(node: &mut Node) -> Stored {
        wait_for_time_left(Duration::from_secs(86_400));
        let admin_token = data::fill_to_level_8(node);
        let origin = Origin::start("origin");
        let admin = node.admin();
        admin.publish("metered", origin.address(), "/metered");
        let quota = json!({"name": "rate-limiting", "config": {"policy": "cluster", "month": 100}});
        for plugin in [json!({"name": "key-auth"}), quota] {
            admin.create("/services/metered/plugins", &plugin);
        }
        consumer(node, "anna", &[]);
        let application = &admin.get("/oauth2").expecting(200).json()["data"][0];
        let oauth_token = json!({"credential": {"id": application["id"]}, "expires_in": 0});
        admin.post("/oauth2_tokens", &oauth_token).expecting(201);
        token(node, &json!({}));
        for _ in 0..REQUESTS {
            node.proxy(&Request::get("/metered").header("apikey", "anna"))
                .expecting(200);
        }
        // A crash may lose the counts of the last seconds, but a graceful stop stores them.
        assert_eq!(node.stop(), Some(0));
        node.start();
        node.wait_healthy();
        let mut stored = Stored {
            responses: BTreeMap::new(),
            admin_token,
            _origin: origin,
        };
        stored.record(node);
        stored
    }

    /// Takes the node's present state as the one to compare with.
    #[track_caller]
    pub fn record(&mut self, node: &Node) {
        let get = |path: &str| node.admin().get(path).expecting(200).json();
        let mut record = |part, path: &str, value| self.responses.insert(path.to_owned(), (part, value));
        for path in data::LISTS {
            let part = match path {
                "/caller-blocks" => Part::Blocks,
                "/troop/admin-roles" => Part::Roles,
                "/troop/plugins/stamp" => Part::UploadedPlugins,
                // The history is recorded whole below, and only a custom plugin has tenants.
                "/troop/history" | "/tenants" => continue,
                _ => Part::Entities,
            };
            record(part, path, without_null_ttl(get(path)));
        }
        for (part, path) in [
            (Part::History, "/troop/history?size=1000"),
            (Part::AdminTokens, "/troop/admin-tokens"),
            (Part::JoinTokens, "/troop/tokens"),
            (Part::OAuthTokens, "/oauth2_tokens"),
        ] {
            let items = identities(&get(path));
            assert!(!items.is_empty(), "{path} lists nothing");
            let value = if part == Part::History {
                get(path)
            } else {
                items.into()
            };
            record(part, path, value);
        }
        let counted = |field: &str| json!({"data": [{field: REQUESTS}]});
        record(Part::Quotas, "/troop/quotas?consumer=anna", counted("used"));
        record(Part::Usage, "/troop/usage?consumer=anna", counted("succeeded"));
    }

    /// Checks that the node lacks the parts in `lost` and has all others. Also checks that its keys, blocks, uploaded plugin
    /// and Admin token still take effect.
    #[track_caller]
    pub fn assert_kept(&self, node: &Node, lost: &[Part]) {
        let what = format!("{} has everything except {lost:?}", node.name());
        eventually(DEADLINE, &what, || {
            let mut missing = BTreeMap::new();
            for (path, (part, recorded)) in &self.responses {
                let found = node.admin().get(path).json();
                if !is_kept(*part, recorded, &found) {
                    missing.insert(*part, format!("{path} was {recorded}, and is {found}"));
                }
            }
            let kept = Vec::from_iter(lost.iter().filter(|part| missing.remove(part).is_none()));
            if missing.is_empty() && kept.is_empty() {
                Ok(())
            } else {
                Err(format!("missing: {missing:#?}; not lost: {kept:?}"))
            }
        });
        node.fetch("/key").expecting(401);
        node.fetch("/key?apikey=stolen").expecting(403);
        let served = node.fetch("/key?apikey=sesame").expecting(200);
        assert_eq!(served.header("X-Stamp"), Some("stored"));
        if !lost.contains(&Part::AdminTokens) {
            let with_token = |path| Request::get(path).header("Kong-Admin-Token", &self.admin_token);
            node.admin().send(&with_token("/services/shop")).expecting(200);
            node.admin().send(&with_token("/upstreams/pool")).expecting(404);
        }
    }
}

/// Kong: a record that never expires has a `ttl` of null if an endpoint has written it, and none if a file has.
fn without_null_ttl(mut list: Value) -> Value {
    let items = list
        .get_mut("data")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten();
    for item in items.filter_map(Value::as_object_mut) {
        item.retain(|field, value| field != "ttl" || !value.is_null());
    }
    list
}

fn is_kept(part: Part, recorded: &Value, found: &Value) -> bool {
    match part {
        // A procedure may add history entries and tokens, so only the recorded ones are compared.
        Part::History => contains(&oldest(found, recorded), &oldest(recorded, recorded)),
        Part::AdminTokens | Part::JoinTokens | Part::OAuthTokens => {
            let found = identities(found);
            recorded
                .as_array()
                .expect("a list")
                .iter()
                .all(|id| found.contains(id))
        }
        _ => contains(found, recorded),
    }
}

/// The id, or else the name or revision, of each item of a list.
fn identities(list: &Value) -> Vec<Value> {
    let items = ["data", "tokens"].iter().find_map(|field| list[field].as_array());
    let identity = |item: &Value| {
        let found = ["id", "name", "revision"]
            .iter()
            .find_map(|field| item.get(field));
        found
            .unwrap_or_else(|| panic!("nothing identifies {item}"))
            .clone()
    };
    items.into_iter().flatten().map(identity).collect()
}
