//! A node with one entity of each kind that the commands and pages are about, and a growing number of unrelated entities.

use super::meter::Meter;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    sync::{Arc, Mutex},
};
use troop_tests::{allocations::Allocations, node::Node, ports};

/// The number of entities of each kind that one batch adds, which keeps the batch within the limit of operations.
const PER_BATCH: usize = 100;

pub struct Cluster {
    node: Node,
    pub admin: Meter,
    pub console: Meter,
    /// The id of the entity of each kind, by the path of its collection.
    pub examples: BTreeMap<&'static str, String>,
    /// The commands that did not succeed, and whose cost therefore says nothing.
    pub failed_commands: Mutex<BTreeSet<String>>,
    others: u64,
}

impl Cluster {
    pub fn start(name: &str) -> Cluster {
        let (allocations, console) = (Arc::new(Allocations::open()), ports::free());
        let mut node = Node::new(name, &[("admin_gui_listen", &console.to_string())]);
        let (variable, path) = allocations.variable();
        node.start_with_env(&[(variable, &path)]);
        node.wait_healthy();
        let mut ids = BTreeMap::new();
        for (collection, entity) in examples() {
            let mut text = entity.to_string();
            for (collection, id) in &ids {
                text = text.replace(&format!("<{collection}>"), String::as_str(id));
            }
            let entity = serde_json::from_str(&text).expect("an entity");
            let created = node
                .admin()
                .post(&format!("/{collection}"), &entity)
                .expecting(201)
                .json();
            let id = created["id"].as_str().expect("an id");
            ids.entry(collection).or_insert_with(|| id.to_owned());
        }
        Cluster {
            admin: Meter::before(node.addresses().admin, Arc::clone(&allocations)),
            console: Meter::before(console, allocations),
            node,
            examples: ids,
            failed_commands: Mutex::default(),
            others: 0,
        }
    }

    /// Adds unrelated entities until there are `count` of each kind that a cluster can have many of.
    pub fn grow_to(&mut self, count: u64) {
        for numbers in Vec::from_iter(self.others..count).chunks(PER_BATCH) {
            let operations = numbers.iter().flat_map(|number| others(*number));
            let operations =
                operations.map(|(path, body)| json!({"method": "POST", "path": path, "body": body}));
            let batch = json!({"operations": Vec::from_iter(operations)});
            self.node
                .admin()
                .post("/troop/batch?wait=all", &batch)
                .expecting(200);
        }
        self.others = count;
    }
}

fn others(number: u64) -> Vec<(String, Value)> {
    let name = format!("other-{number:04}");
    let host = format!("{name}.test");
    vec![
        ("/upstreams".to_owned(), json!({"name": host})),
        (
            format!("/upstreams/{host}/targets"),
            json!({"target": format!("127.0.0.2:{}", 1 + number)}),
        ),
        ("/services".to_owned(), json!({"name": name, "host": host})),
        (
            format!("/services/{name}/routes"),
            json!({"name": name, "hosts": [host], "paths": ["/other"]}),
        ),
        (
            format!("/services/{name}/plugins"),
            json!({"name": "correlation-id"}),
        ),
        ("/consumers".to_owned(), json!({"username": name})),
        (format!("/consumers/{name}/key-auth"), json!({})),
        ("/consumer_groups".to_owned(), json!({"name": name})),
    ]
}

/// Returns entities with their collections. `<services>` stands for the id of the first entity in that collection.
fn examples() -> Vec<(&'static str, Value)> {
    let pem = |name: &str| {
        let path = format!(
            "{}/../node/config/schema/tests/pem/{name}",
            env!("CARGO_MANIFEST_DIR")
        );
        fs::read_to_string(path).expect("a PEM file")
    };
    let (service, consumer) = (json!({"id": "<services>"}), json!({"id": "<consumers>"}));
    let acme =
        json!({"account_email": "a@shop.test", "tos_accepted": true, "local_domains": ["kept.localhost"]});
    vec![
        ("upstreams", json!({"name": "pool"})),
        ("upstreams/pool/targets", json!({"target": "127.0.0.1:1"})),
        ("services", json!({"name": "shop", "host": "pool"})),
        (
            "services",
            json!({"name": "spare", "host": "127.0.0.1", "port": 2}),
        ),
        (
            "routes",
            json!({"name": "shop", "hosts": ["shop.test"], "service": service}),
        ),
        ("consumers", json!({"username": "ann"})),
        ("consumer_groups", json!({"name": "gold"})),
        ("plugins", json!({"name": "key-auth", "service": service})),
        (
            "plugins",
            json!({"name": "rate-limiting", "service": service, "config": {"day": 9, "policy": "cluster"}}),
        ),
        ("plugins", json!({"name": "acme", "config": acme})),
        (
            "certificates",
            json!({"cert": pem("ec.crt"), "key": pem("ec.key")}),
        ),
        (
            "snis",
            json!({"name": "shop.test", "certificate": {"id": "<certificates>"}}),
        ),
        ("ca_certificates", json!({"cert": pem("ca.crt")})),
        (
            "vaults",
            json!({"prefix": "shop", "name": "env", "config": {"prefix": "SHOP"}}),
        ),
        (
            "listeners",
            json!({"name": "shop", "protocol": "http", "port": ports::free().port()}),
        ),
        ("key-sets", json!({"name": "shop"})),
        (
            "keys",
            json!({"name": "shop", "kid": "1", "set": {"id": "<key-sets>"}, "pem": {"public_key": pem("rsa.pub")}}),
        ),
        ("key-auths", json!({"consumer": consumer})),
        (
            "basic-auths",
            json!({"consumer": consumer, "username": "ann", "password": "a"}),
        ),
        ("hmac-auths", json!({"consumer": consumer, "username": "ann"})),
        ("jwts", json!({"consumer": consumer})),
        (
            "mtls-auths",
            json!({"consumer": consumer, "subject_name": "ann.test"}),
        ),
        ("acls", json!({"consumer": consumer, "group": "buyers"})),
        ("oauth2", json!({"consumer": consumer, "name": "app"})),
        (
            "oauth2_tokens",
            json!({"credential": {"id": "<oauth2>"}, "expires_in": 7200}),
        ),
        ("sessions", json!({"session_id": "a", "data": "a", "expires": 9})),
        ("acme_storage", json!({"key": "a", "value": "a"})),
        ("caller-blocks", json!({"address": "192.0.2.1"})),
    ]
}
