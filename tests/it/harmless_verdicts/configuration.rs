//! The generated configuration that changes start from. Its ids depend only on the seed.
//!
//! The route `/api` needs a key, `/public` is open, `/pool` leads to an upstream with several targets, and `/secure` leads to
//! a backend with TLS. The routes `/plugin-0`, `/plugin-1` and so on each have a plugin whose fields are to be changed.

use super::{
    editor::Editor,
    plugin_configs::plugin_config,
    schemas::{Schemas, items},
    servers::Servers,
};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use troop_tests::{admin::merged, node::Node};

pub const AUTHORITY: &str = "00000000-0000-4000-9000-000000000001";
pub const CERTIFICATE: &str = "00000000-0000-4000-9000-000000000002";
/// The password of every consumer, and the secret of every token.
pub const PASSWORD: &str = "password";

#[derive(Clone, Default)]
pub struct Configuration {
    entities: BTreeMap<String, Vec<Value>>,
    pub has_dead_target: bool,
}

impl Configuration {
    pub fn generate(schemas: &Schemas, servers: &Servers, random: &mut StdRng) -> Self {
        let mut new = Configuration::default();
        new.add_certificates(servers);
        new.add_consumers();
        new.add_upstream(servers, random);
        new.add_routes(servers, random);
        let login = [new.scope("services", "shop"), new.scope("routes", "api")];
        let login = login.choose(random).expect("a scope");
        new.add_plugin("key-auth", login.clone(), json!({}));
        let groups = json!({"allow": ["buyers", "team"], "include_consumer_groups": true});
        new.add_plugin(
            "acl",
            login.clone(),
            if random.random() {
                groups
            } else {
                json!({"allow": ["buyers"]})
            },
        );
        for name in [
            "rate-limiting",
            "request-size-limiting",
            "ip-restriction",
            "cors",
            "response-transformer",
        ] {
            let scopes = new.scopes(name, schemas);
            let config = new.plugin_config(name, schemas, servers, random);
            if name.ends_with("limiting") || random.random() {
                new.add_plugin(name, scopes.choose(random).expect("a scope").clone(), config);
            }
        }
        new
    }

    /// Adds the route `/plugin-NUMBER` with an instance of the plugin, and returns the id of that instance.
    pub fn add_plugin_route(
        &mut self,
        number: usize,
        plugin: Option<(&str, Value)>,
        has_login: bool,
    ) -> Value {
        let name = format!("plugin-{number}");
        let service = self.add(
            "services",
            merged(
                self.named("services", "site").clone(),
                json!({"id": null, "name": name}),
            ),
        );
        let route = self.add(
            "routes",
            json!({"name": name, "paths": [format!("/{name}")], "service": service}),
        );
        let scope = json!({"route": route});
        if has_login {
            self.add_plugin("key-auth", scope.clone(), json!({}));
        }
        plugin.map_or(Value::Null, |(name, config)| {
            self.add_plugin(name, scope, config)["id"].clone()
        })
    }

    /// Returns a complete `config` for a new instance of a plugin.
    pub fn plugin_config(
        &self,
        name: &str,
        schemas: &Schemas,
        servers: &Servers,
        random: &mut StdRng,
    ) -> Value {
        let config = plugin_config(name, servers, random);
        let mut editor = Editor {
            servers,
            configuration: self,
            random,
        };
        editor.complete(name, &schemas.plugins[name], &config)
    }

    /// Returns the fields for each scope that has traffic and that the plugin supports, from global to consumer group.
    pub fn scopes(&self, plugin: &str, schemas: &Schemas) -> Vec<Value> {
        let named = [
            ("services", "shop"),
            ("services", "balanced"),
            ("routes", "api"),
            ("routes", "public"),
            ("consumers", "anna"),
            ("consumer_groups", "team"),
        ];
        let named = named.into_iter().map(|(entity, name)| self.scope(entity, name));
        named
            .chain([json!({})])
            .filter(|scope| schemas.supports(plugin, scope))
            .collect()
    }

    pub fn all(&self, entity: &str) -> &[Value] {
        self.entities.get(entity).map_or(&[], Vec::as_slice)
    }

    pub fn named(&self, entity: &str, name: &str) -> &Value {
        let mut all = self.all(entity).iter();
        all.find(|record| record["name"] == name || record["username"] == name)
            .expect(name)
    }

    /// Adds an entity, and returns a reference to it.
    pub fn add(&mut self, entity: &str, mut record: Value) -> Value {
        if record["id"].is_null() {
            let number: usize = self.entities.values().map(Vec::len).sum();
            record["id"] = json!(format!("00000000-0000-4000-8000-{number:012}"));
        }
        let reference = json!({"id": record["id"]});
        self.entities.entry(entity.to_owned()).or_default().push(record);
        reference
    }

    /// Returns the declarative file.
    pub fn document(&self) -> Value {
        merged(json!({"_format_version": "3.0"}), json!(self.entities))
    }

    /// Replaces the configuration of the node.
    pub fn load(&self, node: &Node) {
        node.admin().post("/config", &self.document()).expecting(201);
    }

    /// Returns the configuration as a node stores it, with the defaults of all fields.
    pub fn stored(&self, node: &Node) -> Self {
        let mut stored = self.clone();
        let lines = node.admin().get("/troop/records").expecting(200).text();
        for line in lines.lines().skip(1) {
            let (entity, record): (String, Value) = serde_json::from_str(line).expect("an entity");
            let mut known = stored.entities.get_mut(&entity).into_iter().flatten();
            // The node derives the id of a membership from its consumer and its group. There is only one membership.
            let is_membership = entity == "consumer_group_consumers";
            if let Some(known) = known.find(|known| known["id"] == record["id"] || is_membership) {
                *known = record;
            }
        }
        stored
    }

    fn scope(&self, entity: &str, name: &str) -> Value {
        json!({entity.trim_end_matches('s'): {"id": self.named(entity, name)["id"]}})
    }

    fn add_plugin(&mut self, name: &str, scope: Value, config: Value) -> Value {
        self.add("plugins", merged(scope, json!({"name": name, "config": config})))
    }

    fn add_certificates(&mut self, servers: &Servers) {
        let read = |name| servers.files.read(name);
        self.add(
            "ca_certificates",
            json!({"id": AUTHORITY, "cert": read("authorities.pem")}),
        );
        let shop = json!({"id": CERTIFICATE, "cert": read("shop.pem"), "key": read("shop.key")});
        let shop = self.add("certificates", shop);
        self.add(
            "certificates",
            json!({"cert": read("other.pem"), "key": read("other.key")}),
        );
        self.add("snis", json!({"name": "shop.test", "certificate": shop}));
        let set = self.add("key_sets", json!({"name": "set"}));
        self.add(
            "keys",
            json!({"kid": "a", "set": set, "pem": {"private_key": read("other.key")}}),
        );
    }

    fn add_consumers(&mut self) {
        let team = self.add("consumer_groups", json!({"name": "team"}));
        self.add("consumer_groups", json!({"name": "others"}));
        self.add("consumers", json!({"username": "guest"}));
        for name in ["anna", "bert"] {
            let consumer = self.add("consumers", json!({"username": name}));
            let owned = [
                ("keyauth_credentials", json!({"key": format!("key-of-{name}")})),
                (
                    "basicauth_credentials",
                    json!({"username": name, "password": PASSWORD}),
                ),
                ("jwt_secrets", json!({"key": name, "secret": PASSWORD})),
                (
                    "hmacauth_credentials",
                    json!({"username": name, "secret": PASSWORD}),
                ),
                ("mtls_auth_credentials", json!({"subject_name": name})),
                (
                    "oauth2_credentials",
                    json!({"name": name, "client_id": name, "client_secret": name}),
                ),
                ("acls", json!({"group": "buyers"})),
            ];
            for (entity, record) in owned {
                self.add(entity, merged(record, json!({"consumer": consumer})));
            }
            if name == "anna" {
                self.add(
                    "consumer_group_consumers",
                    json!({"consumer": consumer, "consumer_group": team}),
                );
            }
        }
    }

    fn add_upstream(&mut self, servers: &Servers, random: &mut StdRng) {
        let checks = [json!({}), json!({}), active_check("/health"), passive_check()];
        let checks = checks.choose(random).expect("a check");
        let upstream = self.add("upstreams", json!({"name": "pool", "healthchecks": checks}));
        let third = [
            (servers.pool[2].address(), 100),
            (servers.closed, 100),
            (servers.slow.address(), 100),
            (servers.overloaded.address(), 0),
        ];
        let third = *third.choose(random).expect("a target");
        self.has_dead_target = third.0 == servers.closed;
        for (address, weight) in [
            (servers.pool[0].address(), 100),
            (servers.pool[1].address(), 100),
            third,
        ] {
            self.add(
                "targets",
                json!({"upstream": upstream, "target": address.to_string(), "weight": weight}),
            );
        }
    }

    fn add_routes(&mut self, servers: &Servers, random: &mut StdRng) {
        let services = [
            ("shop", "api", "127.0.0.1", servers.shop.address()),
            ("site", "public", "127.0.0.1", servers.site.address()),
            ("balanced", "pool", "pool", servers.closed),
            ("bank", "secure", "127.0.0.1", servers.bank.address()),
        ];
        let limits =
            json!([{}, {}, {"max_concurrent_requests": 500}, {"read_timeout": 30_000, "retries": 2}]);
        let options = json!([
            {}, {}, {"hosts": ["shop.test"], "methods": ["GET", "POST"]}, {"timeouts": {"request": 30_000}},
            {"retry": {"attempts": 3, "statuses": [500]}},
            {"filters": {"response_headers": {"add": [{"name": "x-added", "value": "b"}]}}},
        ]);
        let mut pick = |list| (*Vec::from_iter(items(list)).choose(random).expect("an item")).clone();
        for (service, route, host, address) in services {
            let tls = if service == "bank" {
                json!({"protocol": "https", "tls_verify": false})
            } else {
                json!({})
            };
            let service = merged(
                tls,
                json!({"name": service, "host": host, "port": address.port()}),
            );
            let service = self.add("services", merged(service, pick(&limits)));
            let route = json!({"name": route, "paths": [format!("/{route}")], "service": service});
            self.add("routes", merged(route, pick(&options)));
        }
    }
}

pub fn active_check(path: &str) -> Value {
    let unhealthy = json!({"interval": 0.1, "http_failures": 1, "tcp_failures": 1, "timeouts": 2});
    json!({"active": {"http_path": path, "healthy": {"interval": 0.1, "successes": 1}, "unhealthy": unhealthy}})
}

pub fn passive_check() -> Value {
    json!({"passive": {"unhealthy": {"http_failures": 1, "tcp_failures": 1, "timeouts": 2}}})
}
