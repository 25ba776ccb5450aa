//! Generates configurations and changes of them. The fields of plugins come from the node's schemas. Many changes are
//! refused, which costs only time.

use super::{
    callers::key,
    plugins::{AUTHORITY, NAMES, Servers},
};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use troop_tests::{admin::merged, node::Node, wire::Request};

const CONSUMERS: [&str; 3] = ["ann", "bob", "guest"];
const ROUTES: [&str; 5] = ["r-0", "r-1", "r-2", "r-3", "r-4"];
const SERVICES: [&str; 2] = ["s-0", "s-1"];

pub struct Change {
    pub method: &'static str,
    pub path: String,
    pub body: Value,
    /// Whether the change involves a script or a regular expression.
    pub is_opaque: bool,
    /// Whether the change only adds a consumer, a key, an allowed address or an origin.
    pub only_names: bool,
}

pub struct Generator<'a> {
    node: &'a Node,
    pub servers: &'a Servers,
    seed: u64,
    records: Vec<(String, Value)>,
    added: usize,
}

fn pick<T: Clone>(values: &[T], random: &mut StdRng) -> T {
    values.choose(random).expect("a value").clone()
}

fn change(method: &'static str, path: String, body: Value) -> Change {
    let text = body.to_string();
    Change {
        method,
        path,
        is_opaque: text.contains("-function") || text.contains("~/"),
        body,
        only_names: false,
    }
}

fn id(record: &Value) -> &str {
    record["id"].as_str().expect("an id")
}

/// Returns the list with one entry more or less, or without entries.
fn edited(list: &Value, values: &[Value], random: &mut StdRng) -> Value {
    let (mut list, value) = (list.as_array().cloned().unwrap_or_default(), pick(values, random));
    match random.random_range(0..5) {
        0 => return pick(&[Value::Null, json!([])], random),
        1 => list = vec![value],
        2 if !list.is_empty() => drop(list.remove(random.random_range(0..list.len()))),
        _ => list.extend((!list.contains(&value)).then_some(value)),
    }
    json!(list)
}

impl<'a> Generator<'a> {
    pub fn new(node: &'a Node, servers: &'a Servers) -> Self {
        Generator {
            node,
            servers,
            seed: 0,
            records: Vec::new(),
            added: 0,
        }
    }

    pub fn read(&mut self) {
        let lines = self.node.admin().get("/troop/records").expecting(200).text();
        self.records = lines
            .lines()
            .skip(1)
            .map(|line| serde_json::from_str(line).expect("an entity"))
            .collect();
        // The ids are random, and must not decide what a seed generates.
        let label = |record: &Value| {
            json!([
                self.name_of("routes", &record["route"]),
                self.name_of("services", &record["service"]),
                self.name_of("consumers", &record["consumer"]),
                record["consumer_group"].is_null(),
                record["name"],
                record["username"],
                record["key"],
                record["group"]
            ])
        };
        let mut records = self.records.clone();
        records.sort_by_cached_key(|(entity, record)| (entity.clone(), label(record).to_string()));
        self.records = records;
    }

    pub fn all(&self, entity: &str) -> Vec<&Value> {
        self.records
            .iter()
            .filter(|(name, _)| name == entity)
            .map(|(_, record)| record)
            .collect()
    }

    pub fn name_of(&self, entity: &str, reference: &Value) -> String {
        let found = self
            .all(entity)
            .into_iter()
            .find(|record| record["id"] == reference["id"]);
        found
            .and_then(|record| record["name"].as_str().or(record["username"].as_str()))
            .unwrap_or_default()
            .to_owned()
    }

    /// Makes a configuration in which the plugin that is this seed's turn has an instance.
    pub fn populate(&mut self, seed: u64, random: &mut StdRng, story: &mut Vec<String>) {
        self.seed = seed;
        let mut send = |generator: &mut Self,
                        Change {
                            method, path, body, ..
                        }| {
            if generator
                .node
                .admin()
                .send(&Request::new(method, &path).json(&body))
                .status
                < 300
            {
                story.push(format!("{method} {path} {body}"));
            }
            generator.read();
        };
        send(
            self,
            change(
                "PUT",
                format!("/ca_certificates/{AUTHORITY}"),
                json!({"cert": self.servers.files.read("authorities.pem")}),
            ),
        );
        send(self, change("PUT", "/consumer_groups/team".to_owned(), json!({})));
        for (at, name) in SERVICES.iter().enumerate() {
            send(
                self,
                change(
                    "PUT",
                    format!("/services/{name}"),
                    json!({"url": self.servers.url(at, "")}),
                ),
            );
        }
        for name in CONSUMERS {
            send(self, change("PUT", format!("/consumers/{name}"), json!({})));
            for kind in (0..6).filter(|kind| name != "guest" || *kind > 3) {
                if random.random_bool(if kind < 4 { 0.8 } else { 0.4 }) {
                    send(self, self.grant(name, kind, random));
                }
            }
        }
        for name in &ROUTES[..3] {
            send(self, self.new_route(name, random));
        }
        let own = self.own_plugin();
        send(
            self,
            change(
                "POST",
                "/services/s-0/plugins".to_owned(),
                json!({"name": own, "config": self.servers.config(own, random)}),
            ),
        );
        for _ in 0..random.random_range(1..4) {
            send(self, self.new_plugin(random));
        }
    }

    pub fn change(&mut self, random: &mut StdRng) -> Change {
        self.added += 1;
        let generated = match random.random_range(0..22) {
            0..=6 => self.edit_plugin(random),
            7 => self.move_plugin(random),
            8 | 9 => Some(self.new_plugin(random)),
            10 | 11 => self.delete(pick(&["plugins", "plugins", "routes"], random), random),
            12..=14 => self.edit_route(random),
            15 => Some(self.new_route(pick(&ROUTES, random), random)),
            16 | 17 => Some(self.grant(pick(&CONSUMERS, random), random.random_range(0..6), random)),
            18 => self.delete(
                pick(
                    &[
                        "keyauth_credentials",
                        "keyauth_credentials",
                        "acls",
                        "consumer_group_consumers",
                        "consumers",
                    ],
                    random,
                ),
                random,
            ),
            19 => Some(change(
                "PATCH",
                format!("/services/{}", pick(&SERVICES, random)),
                json!({"enabled": random.random_bool(0.7)}),
            )),
            20 => Some(change(
                "PUT",
                format!("/consumers/{}", pick(&CONSUMERS, random)),
                json!({}),
            )),
            _ => self.add_name(random).map(|change| Change {
                only_names: true,
                ..change
            }),
        };
        generated.unwrap_or_else(|| self.new_plugin(random))
    }

    fn own_plugin(&self) -> &'static str {
        NAMES[self.seed as usize % NAMES.len()]
    }

    fn add_name(&self, random: &mut StdRng) -> Option<Change> {
        let fresh = format!("{}-{}", self.seed, self.added);
        let (plugin, field, entry) = match random.random_range(0..4) {
            0 => {
                return Some(change(
                    "POST",
                    "/consumers".to_owned(),
                    json!({"username": fresh}),
                ));
            }
            1 => {
                return Some(change(
                    "POST",
                    "/consumers/ann/key-auth".to_owned(),
                    json!({"key": fresh}),
                ));
            }
            2 => ("ip-restriction", "allow", format!("198.51.100.{}", self.added)),
            _ => ("cors", "origins", format!("https://{fresh}.test")),
        };
        let instance = self
            .all("plugins")
            .into_iter()
            .find(|one| one["name"] == plugin && one["enabled"] == true)?;
        let mut list = instance["config"][field]
            .as_array()
            .cloned()
            .filter(|list| !list.is_empty())?;
        let is_served = |one: &&Value| one["enabled"] == true;
        let runs = self.all("services").iter().all(is_served)
            && ["consumer", "consumer_group", "service"]
                .iter()
                .all(|key| instance[key].is_null())
            && !instance["route"].is_null();
        (runs && !list.iter().any(|one| one == "*" || one == "0.0.0.0/0")).then_some(())?;
        list.push(json!(entry));
        Some(change(
            "PATCH",
            format!("/plugins/{}", id(instance)),
            json!({"config": {field: list}}),
        ))
    }

    fn grant(&self, name: &str, kind: u32, random: &mut StdRng) -> Change {
        let (path, body) = match kind {
            0 => ("key-auth", json!({"key": key(name, self.seed)})),
            1 => ("basic-auth", json!({"username": name, "password": "password"})),
            2 => ("jwt", json!({"key": name, "secret": name})),
            3 => ("hmac-auth", json!({"username": name, "secret": name})),
            4 => ("acls", json!({"group": pick(&["a", "b"], random)})),
            _ => ("consumer_groups", json!({"group": "team"})),
        };
        change("POST", format!("/consumers/{name}/{path}"), body)
    }

    fn delete(&self, entity: &str, random: &mut StdRng) -> Option<Change> {
        let record = *self.all(entity).choose(random)?;
        let path = match entity {
            "keyauth_credentials" => {
                format!("/consumers/{}/key-auth/{}", id(&record["consumer"]), id(record))
            }
            "acls" => format!("/consumers/{}/acls/{}", id(&record["consumer"]), id(record)),
            "consumer_group_consumers" => {
                format!("/consumers/{}/consumer_groups/team", id(&record["consumer"]))
            }
            _ => format!("/{entity}/{}", id(record)),
        };
        Some(Change {
            is_opaque: record["name"] == "pre-function",
            ..change("DELETE", path, json!({}))
        })
    }

    fn condition(field: &str, old: &Value, random: &mut StdRng) -> Value {
        let values = match field {
            "hosts" => ["a.test", "b.test", "*.a.test"].as_slice(),
            "paths" => &["/a", "/a", "/a/x", "/b", "/", "~/a/.+"],
            "methods" => &["GET", "POST", "OPTIONS"],
            "protocols" => return pick(&[json!(["http", "https"]), json!(["https"])], random),
            _ => {
                return pick(
                    &[
                        Value::Null,
                        json!({"x-tier": ["gold"]}),
                        json!({"x-tier": ["gold", "silver"]}),
                    ],
                    random,
                );
            }
        };
        edited(
            old,
            &Vec::from_iter(values.iter().map(|value| json!(value))),
            random,
        )
    }

    fn new_route(&self, name: &str, random: &mut StdRng) -> Change {
        let mut route = json!({"service": {"name": pick(&["s-0", "s-0", "s-1"], random)}, "paths": [pick(&["/a", "/a", "/a/x", "/b", "/"], random)]});
        for field in ["hosts", "methods", "headers"] {
            if random.random_bool(0.25) {
                route[field] = Self::condition(field, &Value::Null, random);
            }
        }
        if random.random_bool(0.15) {
            let path = json!({pick(&["prefix", "exact", "starts_with"], random): route["paths"][0]});
            let rule = json!({"path": path, "methods": pick(&[Value::Null, json!(["GET"])], random)});
            route = merged(
                route,
                json!({"paths": null, "methods": null, "headers": null, "match": {"rules": [rule]}}),
            );
        }
        change("PUT", format!("/routes/{name}"), route)
    }

    fn edit_route(&self, random: &mut StdRng) -> Option<Change> {
        let (route, service) = (*self.all("routes").choose(random)?, pick(&SERVICES, random));
        let body = match pick(
            &[
                "hosts",
                "hosts",
                "paths",
                "paths",
                "methods",
                "headers",
                "protocols",
                "service",
                "backends",
                "filters",
            ],
            random,
        ) {
            "service" => json!({"service": {"name": service}, "backends": null}),
            "backends" => json!({"service": null, "backends": [{"service": service}]}),
            "filters" => {
                json!({"filters": pick(&[Value::Null, json!({"redirect": {"host": "c.test"}}), json!({"cors": {"origins": ["https://b.test"]}})], random)})
            }
            field => json!({field: Self::condition(field, &route[field], random)}),
        };
        Some(change("PATCH", format!("/routes/{}", id(route)), body))
    }

    fn scope(&self, random: &mut StdRng) -> Value {
        let mut of = |entity: &str, chance: f64| {
            let record = self
                .all(entity)
                .choose(random)
                .copied()
                .filter(|_| random.random_bool(chance));
            json!(record.map(|record| json!({"id": record["id"]})))
        };
        json!({"route": of("routes", 0.55), "service": of("services", 0.35), "consumer": of("consumers", 0.2), "consumer_group": of("consumer_groups", 0.05)})
    }

    fn new_plugin(&self, random: &mut StdRng) -> Change {
        let usual = pick(
            &[
                "key-auth",
                "basic-auth",
                "acl",
                "ip-restriction",
                "request-termination",
                "cors",
            ],
            random,
        );
        let (name, config) = match pick(
            &[
                usual,
                usual,
                usual,
                self.own_plugin(),
                self.own_plugin(),
                pick(&NAMES, random),
            ],
            random,
        ) {
            _ if random.random_bool(0.03) => ("pre-function", json!({"access": ["kong.response.exit(403)"]})),
            name => (name, self.servers.config(name, random)),
        };
        change(
            "POST",
            "/plugins".to_owned(),
            merged(self.scope(random), json!({"name": name, "config": config})),
        )
    }

    fn move_plugin(&self, random: &mut StdRng) -> Option<Change> {
        let plugin = *self.all("plugins").choose(random)?;
        let ordering = json!({pick(&["before", "after"], random): {"access": [pick(&["key-auth", "acl", self.own_plugin()], random)]}});
        let others = [
            json!({"enabled": plugin["enabled"] == false}),
            json!({"protocols": ["tcp"]}),
            json!({"ordering": ordering}),
        ];
        let body = pick(
            &[self.scope(random), self.scope(random), pick(&others, random)],
            random,
        );
        Some(Change {
            is_opaque: plugin["name"] == "pre-function",
            ..change("PATCH", format!("/plugins/{}", id(plugin)), body)
        })
    }

    fn edit_plugin(&self, random: &mut StdRng) -> Option<Change> {
        let plugin = *self
            .all("plugins")
            .choose(random)
            .filter(|one| one["name"] != "pre-function")?;
        let name = plugin["name"].as_str()?;
        let schema = self
            .node
            .admin()
            .get(&format!("/plugins/schema/{name}"))
            .expecting(200)
            .json();
        let unlisted =
            json!({"key_in_bearer": {"type": "boolean"}, "include_consumer_groups": {"type": "boolean"}});
        let members = schema["fields"]
            .as_array()?
            .iter()
            .chain([&unlisted])
            .filter_map(Value::as_object)
            .flatten();
        let mut fields = Vec::from_iter(members);
        if random.random() {
            fields.retain(|(field, about)| {
                about["type"] == "boolean" || self.servers.values(name, field).is_some()
            });
        }
        let (field, about) = *fields.choose(random)?;
        let (old, element) = (&plugin["config"][field], about.get("elements").unwrap_or(about));
        let listed = self
            .servers
            .values(name, field)
            .or_else(|| element["one_of"].as_array().cloned());
        let values = listed.unwrap_or_else(|| match element["type"].as_str() {
            Some("boolean") => vec![json!(*old != true)],
            Some("integer" | "number") => vec![json!(0), json!(60), json!(10_000)],
            _ => vec![json!("a"), json!("b"), json!("sub")],
        });
        let value = match about.get("elements") {
            Some(_) => edited(old, &values, random),
            None if random.random_bool(0.2) => Value::Null,
            None => pick(&values, random),
        };
        Some(change(
            "PATCH",
            format!("/plugins/{}", id(plugin)),
            json!({"config": {field: value}}),
        ))
    }
}
