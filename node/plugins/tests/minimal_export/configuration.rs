//! Generates the stored records of a cluster. Each entity begins as a valid example, and then gets random values from
//! its schema. No plugin is started, so no host in these records is contacted.

use crate::values::{changed, changed_entity, members};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use troop_declarative::Records;
use troop_schema::{Record, Registry, Sent, WriteContext};

pub const NOW_MS: u64 = 1_800_000_000_000;

/// Every secret that the generator chooses contains this word.
pub const SECRET: &str = "sesame";

/// The fields without which a plugin cannot work.
const NEEDED: &str = include_str!("../../src/typed_configurations.json");
const AUTHORITY: &str = include_str!("../../../config/schema/tests/pem/ca.crt");
const CERTIFICATE: &str = include_str!("../../../config/schema/tests/pem/ec.crt");
const PRIVATE_KEY: &str = include_str!("../../../config/schema/tests/pem/ec.key");

/// The id that the loader computes for the consumer `my-user`.
const ID_OF_MY_USER: &str = "4b1b701d-de2b-5588-9aa2-3b97061d9f52";

/// Texts that look like a reference or like another type, or that need escapes.
const AMBIGUOUS: [&str; 16] = [
    "${{ env \"DECK_X\" }}",
    "a\n${{ b }}\n",
    "{vault://env/a}",
    "null",
    "no",
    "010",
    "1:30",
    "a\\nb\\",
    "\"a' #b",
    "a\r\nb",
    "a\n\n  b\n\tc\n",
    "#a\n---\nb",
    " a\nb \n\n",
    "a\u{85}\u{1b}😀",
    "a://b:",
    "a, b]",
];

pub struct Configuration<'a> {
    registry: &'a Registry,
    random: &'a mut StdRng,
    pub records: Records,
    /// The ids that the manual allows an export to contain.
    pub needed_ids: Vec<Value>,
}

impl<'a> Configuration<'a> {
    pub fn generate(registry: &'a Registry, random: &'a mut StdRng) -> Self {
        let mut new = Configuration {
            registry,
            random,
            records: Records::new(),
            needed_ids: Vec::new(),
        };
        let mut scopes = vec![json!({})];
        scopes.extend(new.add_routing());
        scopes.extend(new.add_consumers());
        new.add_certificates();
        new.add_similar_secrets();
        new.add_plugins(&scopes);
        new
    }

    /// Returns scopes for plugins.
    fn add_routing(&mut self) -> Vec<Value> {
        let upstream = self.add("upstreams", json!({"name": "u.test"}));
        self.add("upstreams", json!({"name": "v.test", "hash_on": "ip"}));
        self.add("upstreams", json!({"name": "w.test", "algorithm": "latency"}));
        for target in ["b.test:1", "c.test:1"] {
            self.add("targets", json!({"upstream": upstream, "target": target}));
        }
        self.add("vaults", json!({"name": "env", "prefix": "own"}));
        self.add("listeners", json!({"name": "a", "protocol": "https", "port": 1}));
        let named = self.add("services", json!({"name": "010", "url": "https://a.test:80/a"}));
        let nameless = self.add("services", json!({"host": "u.test"}));
        let route = self.add(
            "routes",
            json!({"name": "no", "paths": ["/a"], "service": nameless}),
        );
        let header = json!({"set": [{"name": "X-Token", "value": SECRET}]});
        let forwarding = json!({
            "match": {"rules": [{"path": {"prefix": "/"}}]}, "filters": {"request_headers": header},
            "backends": [{"service": "010", "filters": {"redirect": {"port": 1}}}], "retry": {"attempts": 2},
        });
        let nameless_route = self.add("routes", forwarding);
        self.add(
            "routes",
            json!({"protocols": ["tcp"], "sources": [{"port": 1}], "service": named}),
        );
        self.add(
            "routes",
            json!({"protocols": ["grpc"], "hosts": ["a.test"], "service": named}),
        );
        for path in ["/b", "/c"] {
            let duplicate = self.add_with_needed_id("services", json!({"host": "same.test"}));
            self.add("routes", json!({"paths": [path], "service": duplicate}));
        }
        vec![
            json!({"service": named}),
            json!({"route": route, "service": nameless}),
            json!({"route": nameless_route, "service": named}),
        ]
    }

    /// Returns scopes for plugins.
    fn add_consumers(&mut self) -> Vec<Value> {
        let group = self.add("consumer_groups", json!({"name": "gold"}));
        let mut scopes = vec![json!({"consumer_group": group})];
        for (field, name) in [("username", "a-b"), ("username", "A.b"), ("custom_id", "c")] {
            let consumer = self.add("consumers", json!({field: name}));
            let secret = self.secret();
            for (entity, mut body) in [
                ("keyauth_credentials", json!({"key": format!("{name}{secret}")})),
                (
                    "keyauth_credentials",
                    json!({"key": format!("{{vault://env/{SECRET}{name}}}")}),
                ),
                ("jwt_secrets", json!({"secret": secret})),
                (
                    "hmacauth_credentials",
                    json!({"username": name, "secret": secret}),
                ),
                (
                    "oauth2_credentials",
                    json!({"name": "a", "client_secret": secret}),
                ),
                ("mtls_auth_credentials", json!({"subject_name": name})),
                ("acls", json!({"group": "a"})),
                ("consumer_group_consumers", json!({"consumer_group": group})),
            ] {
                body["consumer"] = consumer.clone();
                self.add(entity, body);
            }
            scopes.push(json!({"consumer": consumer}));
        }
        if self.random.random_bool(0.7) {
            let consumer = self.add_with_needed_id("consumers", json!({"username": "d"}));
            self.store(
                "basicauth_credentials",
                json!({"consumer": consumer, "username": "d", "password": SECRET}),
            );
        }
        let renamed = self.add_with_needed_id("consumers", json!({"username": "guest", "id": ID_OF_MY_USER}));
        self.add_with_needed_id("consumers", json!({"username": "my-user"}));
        let route = self.add("routes", json!({"name": "guests", "paths": ["/g"]}));
        for (name, config) in [
            ("key-auth", json!({"anonymous": renamed["id"]})),
            (
                "http-log",
                json!({"http_endpoint": format!("http://u:{SECRET}@a.test/a?b={SECRET}&c")}),
            ),
            (
                "request-transformer",
                json!({"add": {"headers": [format!("A:{SECRET}\\1"), format!("A:{SECRET}")]}}),
            ),
            (
                "request-termination",
                json!({"body": AMBIGUOUS.choose(self.random)}),
            ),
        ] {
            self.store("plugins", json!({"name": name, "route": route, "config": config}));
        }
        scopes
    }

    fn add_certificates(&mut self) {
        let certificate = self.add("certificates", json!({"cert": CERTIFICATE, "key": PRIVATE_KEY}));
        self.add("snis", json!({"name": "*.a.test", "certificate": certificate}));
        let client = self.add_with_needed_id(
            "certificates",
            json!({"cert": CERTIFICATE, "key": "{vault://env/client}"}),
        );
        let authority = self.add_with_needed_id("ca_certificates", json!({"cert": AUTHORITY}));
        self.store("services", json!({"url": "https://tls.test", "client_certificate": client, "ca_certificates": [authority["id"]]}));
        self.store(
            "services",
            json!({"url": "https://sans.test", "tls_sans": {"exclusive": false}}),
        );
        let set = self.add("key_sets", json!({"name": "a"}));
        self.add(
            "keys",
            json!({"kid": "a", "set": set, "pem": {"private_key": PRIVATE_KEY}}),
        );
    }

    /// Secrets that differ from their neighbours in little or nothing but their values.
    fn add_similar_secrets(&mut self) {
        let [a, b] = ["a", "b"].map(|end| format!("{SECRET}-{end}"));
        let header = |secret: &str| json!([{"name": "x-api-key", "value": secret}]);
        let rule = |path: &str, secret: &str| json!({"path": {"prefix": path}, "headers": header(secret)});
        let set = self.store("key_sets", json!({"name": "similar"}));
        for (kid, secret) in [("a", &a), ("b", &b)] {
            self.store("routes", json!({"headers": {"x-api-key": [secret]}}));
            let jwk = json!({"kty": "RSA", "kid": kid, "n": "AQAB", "e": "AQAB", "note": secret}).to_string();
            self.store("keys", json!({"kid": kid, "set": set, "jwk": jwk}));
        }
        self.store(
            "routes",
            json!({"name": "list", "headers": {"x-api-key": [a, b]}}),
        );
        self.store(
            "routes",
            json!({"name": "rules", "match": {"rules": [rule("/a", &a), rule("/b", &b)]}}),
        );
        let expression = format!(r#"http.headers.x_api_key == "{a}" || http.headers.x_api_key ~ "{b}""#);
        let route = self.store("routes", json!({"name": "expression", "expression": expression}));
        let target = |model: &str, secret: &str| {
            let auth = json!({"header_name": "a", "header_value": secret});
            json!({"route_type": "llm/v1/chat", "auth": auth, "model": {"provider": "openai", "name": model}})
        };
        for (name, config) in [
            (
                "ai-proxy-advanced",
                json!({"targets": [target("a", &a), target("b", &b)]}),
            ),
            (
                "openid-connect",
                json!({"issuer": "http://a.test/", "client_id": ["a", "b"], "client_secret": [a, b]}),
            ),
            (
                "request-transformer",
                json!({"add": {"querystring": [format!("a-b:{a}"), format!("A_B:{b}")]}}),
            ),
        ] {
            self.store("plugins", json!({"name": name, "route": route, "config": config}));
        }
    }

    fn add_plugins(&mut self, scopes: &[Value]) {
        let needed: Value = serde_json::from_str(NEEDED).expect("JSON");
        for name in self.registry.plugins().map(|plugin| plugin.name()) {
            let global = json!({"name": name, "config": needed.get(name).unwrap_or(&json!({}))});
            let mut scoped = scopes.choose(self.random).expect("a scope").clone();
            (scoped["name"], scoped["config"]) = (global["name"].clone(), global["config"].clone());
            let accepts_scope = self.validated("plugins", &scoped).is_ok();
            self.add("plugins", if accepts_scope { scoped } else { global });
        }
    }

    /// Stores the example after random changes. The fields that identify it stay, so that no two entities collide.
    fn add(&mut self, entity: &str, mut body: Value) -> Value {
        let table = self.registry.entity(entity).expect("an entity");
        let schema = schema(self.registry, entity, &body);
        let keys: Vec<_> = table
            .unique_fields()
            .chain(table.cache_key().iter().copied())
            .collect();
        for _ in 0..12 {
            let mut next = changed_entity(&schema, &body, self.random);
            if let Some((_, config)) = members(&schema).iter().find(|(name, _)| *name == "config")
                && self.random.random_bool(0.8)
            {
                next = body.clone();
                next["config"] = changed(config, &body["config"], self.random);
            }
            if self.random.random_bool(0.4) {
                self.replace_texts(&schema, &mut next);
            }
            if keys.iter().all(|key| next.get(key) == body.get(key)) && self.validated(entity, &next).is_ok()
            {
                body = next;
            }
        }
        self.store(entity, body)
    }

    /// Sets some of the fields that the schema calls encrypted, and makes some other texts ambiguous.
    fn replace_texts(&mut self, field: &Value, value: &mut Value) {
        match value {
            Value::String(_) if self.random.random_bool(0.3) => *value = json!(AMBIGUOUS.choose(self.random)),
            Value::Array(list) => list
                .iter_mut()
                .for_each(|inner| self.replace_texts(&field["elements"], inner)),
            Value::Object(record) => {
                for (name, member) in members(field) {
                    if member["encrypted"] == true && self.random.random_bool(0.5) {
                        record.insert(name.to_owned(), self.secret().into());
                    } else if let Some(inner) = record.get_mut(name) {
                        self.replace_texts(member, inner);
                    }
                }
            }
            _ => {}
        }
    }

    fn secret(&mut self) -> String {
        format!("{SECRET}{}", AMBIGUOUS.choose(self.random).expect("a text"))
    }

    fn add_with_needed_id(&mut self, entity: &str, body: Value) -> Value {
        let reference = self.store(entity, body);
        self.needed_ids.push(reference["id"].clone());
        reference
    }

    /// Returns a reference to the new entity. Half of the entities have the tag `team`, and half of the keys expire.
    fn store(&mut self, entity: &str, mut body: Value) -> Value {
        let table = self.registry.entity(entity).expect("an entity");
        if table.has_tags() && body["host"] != "same.test" && self.random.random_bool(0.5) {
            body["tags"] =
                json!([json!(["team"]), json!(["a", "team"]), json!(["team", "a"])].choose(self.random));
        }
        let mut record = self.validated(entity, &body).expect(entity);
        if table.has_ttl() && self.random.random_bool(0.5) {
            record.insert("ttl".to_owned(), json!(600));
            record.insert("expires_at_ms".to_owned(), json!(NOW_MS + 600_000));
        }
        let reference = json!({"id": record["id"]});
        self.records.insert(table, record).expect("an id");
        reference
    }

    /// The record that the Admin API would store.
    fn validated(&mut self, entity: &str, body: &Value) -> Result<Record, troop_schema::ValidationError> {
        let (registry, mut random) = (self.registry, || self.random.random());
        let mut context = WriteContext::new(NOW_MS, &mut random);
        let (table, body) = (
            registry.entity(entity).expect("an entity"),
            body.as_object().expect("an object"),
        );
        let record = registry.new_record(table, body.clone(), &mut context)?;
        registry.validated_as_sent(table, record, &Sent::whole(body), false, &mut context)
    }
}

/// The description of the entity's fields in the Admin API.
pub fn schema(registry: &Registry, entity: &str, body: &Value) -> Value {
    let subschema = match entity {
        "plugins" | "vaults" => body["name"].as_str(),
        "routes" => body["protocols"][0].as_str().or(Some("http")),
        _ => None,
    };
    let table = registry.entity(entity).expect("an entity");
    let own = registry.document_with_unlisted(table, subschema);
    own.or_else(|| registry.document_with_unlisted(table, None))
        .expect("a schema")
}
