//! Random changes of a small configuration, and the requests that show what it does. There are few names and ids, so
//! that entities refer to each other, take each other's names, and compete for requests.

use crate::node::Cluster;
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};
use troop_catalog::{Catalog, PluginCode};
use troop_gateway::Plugins;
use troop_plugin_api::{
    AccessResult, Exchange, Handler, Misconfigured, Phases, Plugin, PluginFiles, PluginLoader, Reply, Setup,
};
use troop_schema::{PluginSchema, Registry, WriteContext};
use troop_store::{Key, Op, read};
use uuid::Uuid;

/// All but `key-auth` run after the consumer is known.
const BUNDLED: [&str; 7] = [
    "key-auth",
    "ip-restriction",
    "route-by-header",
    "canary",
    "request-termination",
    "response-transformer",
    "standard-webhooks",
];

/// A plugin whose code is in the store.
const UPLOADED: &str = "uploaded";

/// With the number of ids of each. An entity changes as often as it has ids.
const ENTITIES: [(&str, u128); 12] = [
    ("upstreams", 2),
    ("targets", 2),
    ("services", 3),
    ("routes", 5),
    ("consumers", 2),
    ("keyauth_credentials", 2),
    ("consumer_groups", 1),
    ("consumer_group_consumers", 1),
    ("certificates", 2),
    ("snis", 2),
    ("vaults", 1),
    ("plugins", 8),
];

pub const HOSTS: [&str; 2] = ["a.test", "b.test"];
const UPSTREAMS: [&str; 3] = ["u0.test", "u1.test", "u2.test"];
const SERVICES: [&str; 4] = ["s0", "s1", "s2", "s3"];

/// A host, a path and headers.
pub type Request = (
    &'static str,
    &'static str,
    &'static [(&'static str, &'static str)],
);

pub fn requests() -> impl Iterator<Item = Request> {
    const HEADERS: [&[(&str, &str)]; 2] = [&[("apikey", "k0")], &[("apikey", "k1"), ("x-to", "other")]];
    let targets = HOSTS
        .into_iter()
        .flat_map(|host| ["/a", "/a/b", "/b"].map(|path| (host, path)));
    targets.flat_map(|(host, path)| HEADERS.map(|headers| (host, path, headers)))
}

/// The plugins of a node that has just started.
pub fn plugins() -> Plugins {
    let mut own = troop_plugins::bundled();
    own.retain(|plugin| BUNDLED.contains(&plugin.name()));
    let registry = Registry::new(own.iter().map(|plugin| plugin.schema()).collect());
    Plugins::new(Arc::new(registry.expect("a registry")), own).with_loader(Arc::new(Status(0)), [])
}

/// The uploaded plugin and its loader. Its code is the status with which it responds.
#[derive(Clone)]
struct Status(u16);

impl PluginLoader for Status {
    fn load(&self, _: &str, files: &PluginFiles) -> Result<Arc<dyn Plugin>, String> {
        let status = files["code"].parse().map_err(|_| "not a status")?;
        Ok(Arc::new(Status(status)))
    }
}

impl Plugin for Status {
    fn name(&self) -> &'static str {
        UPLOADED
    }

    fn priority(&self) -> i32 {
        1
    }

    fn schema(&self) -> PluginSchema {
        PluginSchema::new(UPLOADED, Vec::new())
    }

    fn configure(&self, _: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(self.clone()))
    }
}

impl Handler for Status {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, _: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::Done(Ok(Reply::empty(self.0).into()))
    }
}

fn id(entity: &str, number: u128) -> Uuid {
    let kind = ENTITIES
        .iter()
        .position(|(own, _)| *own == entity)
        .expect("an entity");
    Uuid::from_u128((kind as u128 + 1) << 8 | number)
}

pub struct Changes<'a> {
    pub cluster: &'a Cluster,
    pub random: StdRng,
    /// What was written so far, for the message of a failure.
    pub log: Vec<String>,
}

impl Changes<'_> {
    /// Writes most of the entities once.
    pub fn fill(&mut self, catalog: &Catalog) {
        for (entity, count) in ENTITIES {
            for number in 0..if entity == "plugins" { 4 } else { count } {
                self.put(catalog, entity, number);
            }
        }
    }

    /// Makes one change that the Admin API accepts, and returns its entity.
    pub fn accepted(&mut self, catalog: &Catalog) -> (&'static str, Uuid) {
        loop {
            let (entity, number) = self.any_entity();
            let id = id(entity, number);
            if self.random.random_bool(0.85) {
                if self.put(catalog, entity, number) {
                    return (entity, id);
                }
            } else if self.cluster.delete(catalog, entity, id) {
                self.log.push(format!("delete {entity} {id}"));
                return (entity, id);
            }
        }
    }

    /// Writes what a node of another version, or with other files, may accept and this one cannot use.
    pub fn unusable(&mut self) {
        let (entity, number) = self.any_entity();
        let field = match entity {
            "upstreams" => "slots",
            "targets" => "weight",
            "services" => "port",
            "routes" => "strip_path",
            "certificates" => "cert",
            "snis" => "name",
            "vaults" | "plugins" => "config",
            _ => return,
        };
        let id = id(entity, number);
        let Some(mut record) = self.cluster.stored(entity, id) else {
            return;
        };
        record[field] = json!([0]);
        self.log.push(format!("put {entity} {record}"));
        self.cluster.commit(vec![Op::Put {
            key: Key::record(entity, id.as_bytes()),
            value: record.to_string().into(),
        }]);
    }

    /// Stores the code of the uploaded plugin, as a node does that can compile it.
    pub fn upload(&mut self, catalog: &Catalog, text: &str) {
        let code = PluginCode {
            name: UPLOADED.to_owned(),
            version: "1".to_owned(),
            priority: 1,
            files: BTreeMap::from([("code".to_owned(), text.to_owned())]),
            created_at: 1,
            updated_at: 1,
        };
        let registry = catalog.registry().with_plugins(vec![Plugin::schema(&Status(0))]);
        let (catalog, mut random) = (Catalog::new(Arc::new(registry.expect("a registry"))), || [1; 16]);
        let mut context = WriteContext::new(1_000, &mut random);
        if let Ok(ops) = read(&*self.cluster.store, |view| {
            catalog.put_code(view, &code, &mut context)
        }) {
            self.log.push(format!("upload {text}"));
            self.cluster.commit(ops);
        }
    }

    fn any_entity(&mut self) -> (&'static str, u128) {
        let (entity, count) = *ENTITIES
            .choose_weighted(&mut self.random, |own| own.1 as u32)
            .expect("an entity");
        (entity, self.random.random_range(0..count))
    }

    fn put(&mut self, catalog: &Catalog, entity: &'static str, number: u128) -> bool {
        let (body, id) = (self.body(entity, number), id(entity, number));
        let id = catalog
            .registry()
            .entity(entity)
            .and_then(|own| own.id_of_key(body.as_object()?))
            .unwrap_or(id);
        let is_accepted = self.cluster.put(catalog, entity, id, &body).is_some();
        self.log
            .extend(is_accepted.then(|| format!("put {entity} {id} {:.300}", body.to_string())));
        is_accepted
    }

    /// An upstream has one target and a route one backend, so that no answer is left to chance.
    fn body(&mut self, entity: &str, number: u128) -> Value {
        let origin = self
            .cluster
            .origins
            .choose(&mut self.random)
            .expect("an origin")
            .address();
        match entity {
            "upstreams" => {
                json!({"name": self.one_of(&UPSTREAMS), "slots": self.rarely(Value::Null, json!(10))})
            }
            "targets" => json!({
                "upstream": {"id": id("upstreams", number)}, "target": origin, "weight": self.rarely(0, 100),
            }),
            "services" => {
                let upstream = self.one_of(&UPSTREAMS);
                json!({
                    "name": self.one_of(&SERVICES), "host": self.one_of(&[upstream, "127.0.0.1"]),
                    "port": origin.port(), "path": self.one_of(&["/", "/x", "/y"]),
                    "enabled": self.rarely(false, true), "read_timeout": self.rarely(Value::Null, json!(60_000)),
                })
            }
            "routes" => self.route(),
            "consumers" => json!({"username": format!("c{number}")}),
            "keyauth_credentials" => {
                json!({"key": format!("k{number}"), "consumer": self.reference("consumers")})
            }
            "consumer_groups" => json!({"name": "g"}),
            "consumer_group_consumers" => {
                json!({"consumer": self.reference("consumers"), "consumer_group": self.reference("consumer_groups")})
            }
            "certificates" => {
                let (file, files) = (self.one_of(&["0", "1"]), &self.cluster.files);
                let key = self.rarely(
                    "{vault://own/none}".to_owned(),
                    files.read(&format!("{file}.key")),
                );
                json!({"cert": files.read(&format!("{file}.pem")), "key": key})
            }
            "snis" => {
                json!({"name": self.one_of(&["a.test", "b.test", "a.*"]), "certificate": self.reference("certificates")})
            }
            // Cargo sets the variable `CARGO_PKG_NAME`.
            "vaults" => json!({
                "name": "env", "prefix": self.rarely("other", "own"),
                "config": {"prefix": self.one_of(&["CARGO_PKG_", "NOT_SET_"])},
            }),
            _ => self.plugin(number),
        }
    }

    fn route(&mut self) -> Value {
        let mut route = json!({
            "paths": [self.one_of(&["/", "/a", "/a/b", "/b", "~/a/\\w+"])],
            "hosts": self.one_of(&[json!(null), json!(null), json!(["a.test"]), json!(["b.*"])]),
            "strip_path": self.random.random_bool(0.5),
            "protocols": self.rarely(json!(["http", "ws"]), json!(["http", "https"])),
        });
        let service = self.reference("services");
        match self.random.random_range(0..5) {
            0 => route["backends"] = json!([{"service": service["id"]}]),
            1 => route["backends"] = json!([{"service": self.one_of(&SERVICES)}]),
            _ => route["service"] = service,
        }
        route
    }

    fn plugin(&mut self, number: u128) -> Value {
        let (upstream, mark) = (self.one_of(&UPSTREAMS), self.random.random_range(0..10));
        let (name, config) = match self.random.random_range(0..16) {
            0..3 => ("key-auth", json!({})),
            3 | 4 => (
                "ip-restriction",
                json!({"allow": [self.rarely("192.0.2.1", "127.0.0.1")]}),
            ),
            5..8 => (
                "route-by-header",
                json!({"rules": [{"upstream_name": upstream, "condition": {"x-to": "other"}}]}),
            ),
            8 => (
                "canary",
                json!({"percentage": 100, "hash": "none", "upstream_host": upstream}),
            ),
            9 => ("request-termination", json!({"status_code": 410 + mark})),
            10 => ("standard-webhooks", json!({"secret_v1": "{vault://own/name}"})),
            11 => (UPLOADED, json!({})),
            _ => (
                "response-transformer",
                json!({"add": {"headers": [format!("x-mark:{number}{mark}")]}}),
            ),
        };
        let mut plugin = json!({"name": name, "config": config, "enabled": self.rarely(false, true)});
        for (field, entity, share) in [
            ("route", "routes", 0.3),
            ("service", "services", 0.7),
            ("consumer", "consumers", 0.1),
            ("consumer_group", "consumer_groups", 0.1),
        ] {
            if self.random.random_bool(share) {
                plugin[field] = self.reference(entity);
            }
        }
        if self.random.random_bool(0.3) {
            plugin["protocols"] = json!([self.one_of(&["tcp", "ws", "https"])]);
        }
        plugin
    }

    fn reference(&mut self, entity: &str) -> Value {
        let (_, count) = ENTITIES
            .iter()
            .find(|(own, _)| *own == entity)
            .expect("an entity");
        json!({"id": id(entity, self.random.random_range(0..*count))})
    }

    fn one_of<T: Clone>(&mut self, values: &[T]) -> T {
        values.choose(&mut self.random).expect("a value").clone()
    }

    fn rarely<T>(&mut self, rare: T, usual: T) -> T {
        if self.random.random_bool(0.15) {
            rare
        } else {
            usual
        }
    }
}
