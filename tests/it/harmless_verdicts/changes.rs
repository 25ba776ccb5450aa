//! Generates a configuration and changes of it from the node's schemas. It knows nothing of how a change is checked.
//!
//! Each change applies to the configuration as it was generated. The seeds take turns with the fields of the plugins, so
//! that about fifty consecutive seeds change each of them. The other changes are drawn at random.

use super::{
    configuration::{Configuration, active_check},
    destinations::is_never_applied,
    editor::Editor,
    schemas::{Schemas, fields, members},
    servers::Servers,
};
use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};
use serde_json::{Value, json};
use std::fmt;
use troop_tests::{admin::merged, wire::Request};

/// The number of routes `/plugin-NUMBER` in a configuration.
pub const PLUGIN_ROUTES: usize = 3;
const FIELDS_PER_ROUTE: usize = 14;
const RANDOM_CHANGES: usize = 70;
/// These entities have most of the fields that requests depend on, and get most of the random changes.
const MAIN_ENTITIES: [&str; 7] = [
    "services",
    "services",
    "routes",
    "routes",
    "upstreams",
    "targets",
    "plugins",
];

/// One write to the Admin API.
#[derive(Clone)]
pub struct Change {
    pub method: &'static str,
    pub path: String,
    pub body: Value,
    /// The name of the entity type or of the plugin.
    pub owner: String,
    /// The paths of the edited fields, joined with dots. It is empty if the change only creates or deletes an entity.
    pub fields: Vec<String>,
}

pub struct Generator<'a> {
    schemas: &'a Schemas,
    servers: &'a Servers,
    random: StdRng,
    pub configuration: Configuration,
    turns: Vec<Turn<'a>>,
}

/// Some fields of a plugin that this seed changes.
struct Turn<'a> {
    plugin: &'a str,
    fields: Vec<Vec<String>>,
    /// The id of the plugin's instance. It is null for a plugin that must never run.
    instance: Value,
}

impl Change {
    pub fn new(method: &'static str, path: &str, body: Value, owner: &str) -> Self {
        Change {
            method,
            path: path.to_owned(),
            body,
            owner: owner.to_owned(),
            fields: Vec::new(),
        }
    }

    pub fn request(&self, query: &str) -> Request {
        Request::new(self.method, &format!("{}?{query}", self.path)).json(&self.body)
    }

    /// Returns a text that is the same for changes that differ only in their values.
    pub fn subject(&self) -> String {
        format!("{} {} {}", self.owner, self.method, self.fields.join(", "))
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.method, self.path, self.body)
    }
}

impl<'a> Generator<'a> {
    pub fn new(seed: u64, schemas: &'a Schemas, servers: &'a Servers) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut configuration = Configuration::generate(schemas, servers, &mut random);
        let mut turns = turns_of(seed, schemas);
        for (number, turn) in turns.iter_mut().enumerate() {
            let config = configuration.plugin_config(turn.plugin, schemas, servers, &mut random);
            let plugin = (!is_never_applied(turn.plugin)).then_some((turn.plugin, config));
            let is_login = schemas.plugins[turn.plugin]["properties"]["anonymous"].is_object();
            turn.instance = configuration.add_plugin_route(number, plugin, !is_login);
        }
        Generator {
            schemas,
            servers,
            random,
            configuration,
            turns,
        }
    }

    /// `stored` is the configuration as a node stores it.
    pub fn changes(&mut self, stored: &Configuration) -> Vec<Change> {
        let mut changes = Vec::new();
        for Turn {
            plugin,
            fields,
            instance,
        } in std::mem::take(&mut self.turns)
        {
            let instance = stored
                .all("plugins")
                .iter()
                .find(|record| record["id"] == instance);
            for field in fields.iter().cycle().take(FIELDS_PER_ROUTE) {
                let instance = instance.filter(|_| self.random.random_bool(0.8));
                changes.push(self.write_plugin(stored, plugin, instance, Some(field)));
            }
        }
        changes.extend((0..RANDOM_CHANGES).map(|_| self.random_change(stored)));
        changes
    }

    fn random_change(&mut self, stored: &Configuration) -> Change {
        let schemas = self.schemas;
        let entity = if self.random.random_bool(0.6) {
            self.pick(&MAIN_ENTITIES).to_owned()
        } else {
            self.pick(&Vec::from_iter(schemas.entities.keys())).clone()
        };
        // Half of the changes go to the entities that were generated first, which have the most varied traffic.
        let all = stored.all(&entity);
        let count = if self.random.random() {
            all.len().min(4)
        } else {
            all.len()
        };
        let record = all[..count].choose(&mut self.random);
        match (self.random.random_range(0..40), record) {
            (0..=7, _) => {
                let plugin = self.pick(&Vec::from_iter(schemas.plugins.keys()));
                self.write_plugin(stored, plugin, None, None)
            }
            (8..=11, _) => {
                let instance = stored.all("plugins").choose(&mut self.random).expect("a plugin");
                let plugin = instance["name"].as_str().expect("a name");
                let field = self.pick(&fields(&schemas.plugins[plugin]));
                self.write_plugin(stored, plugin, Some(instance), Some(&field))
            }
            // An active check needs four fields at once, which single edits would hardly ever set.
            (12, _) => {
                let check = active_check(self.pick(&["/health", "/missing", "/broken", "/"]));
                let change = Change::new(
                    "PATCH",
                    "/upstreams/pool",
                    json!({"healthchecks": check}),
                    "upstreams",
                );
                Change {
                    fields: vec!["healthchecks.active".to_owned()],
                    ..change
                }
            }
            (13..=15, Some(record)) => {
                let owner = record["name"]
                    .as_str()
                    .filter(|_| entity == "plugins")
                    .unwrap_or(&entity);
                Change::new("DELETE", &path_of(schemas, &entity, record), json!({}), owner)
            }
            (16..=19, _) if entity != "plugins" => self.write_entity(stored, &entity, None),
            _ => self.write_entity(stored, &entity, record),
        }
    }

    /// Edits the `config` of the instance. Without an instance, it adds the plugin at a random scope.
    fn write_plugin(
        &mut self,
        stored: &Configuration,
        plugin: &str,
        instance: Option<&Value>,
        field: Option<&Vec<String>>,
    ) -> Change {
        let old = match instance {
            Some(instance) => instance["config"].clone(),
            None => stored.plugin_config(plugin, self.schemas, self.servers, &mut self.random),
        };
        let schemas = self.schemas;
        let (new, fields) = self.edit(stored, plugin, &schemas.plugins[plugin], &old, field);
        let change = match instance {
            Some(instance) => {
                let body = json!({"config": difference(&old, &new)});
                Change::new("PATCH", &path_of(schemas, "plugins", instance), body, plugin)
            }
            None => {
                let body = merged(
                    self.pick(&stored.scopes(plugin, schemas)),
                    json!({"name": plugin, "config": new}),
                );
                Change::new("POST", "/plugins", body, plugin)
            }
        };
        Change { fields, ..change }
    }

    /// Edits the record. Without a record, it creates an entity.
    fn write_entity(&mut self, stored: &Configuration, entity: &str, record: Option<&Value>) -> Change {
        let schemas = self.schemas;
        let schema = &schemas.entities[entity].schema;
        // A field of the top level is drawn first, so that the many fields of filters do not crowd out the others.
        let mut all = fields(schema);
        let top = self.pick(&Vec::from_iter(all.iter().filter(|path| path.len() == 1)))[0].clone();
        if self.random.random_bool(0.6) {
            all.retain(|path| path[0] == top);
        }
        let field = self.pick(&all);
        let Some(record) = record else {
            let start = match entity {
                "services" => json!({"host": "127.0.0.1"}),
                "routes" => json!({"service": {"id": self.pick(stored.all("services"))["id"]}}),
                "caller_blocks" if field != ["consumer"] => {
                    json!({"address": self.pick(&["127.0.0.2", "10.0.0.1"])})
                }
                _ => json!({}),
            };
            let mut editor = self.editor(stored);
            let mut start = editor.complete(entity, schema, &start);
            if entity == "routes" {
                start = editor.edit(entity, schema, &start, &["paths".to_owned()]);
            }
            let start = prepared(entity, &start, &field[0]);
            let (body, fields) = self.edit(stored, entity, schema, &start, Some(&field));
            return Change {
                fields,
                ..Change::new("POST", &collection_of(schemas, entity), body, entity)
            };
        };
        let start = prepared(entity, record, &field[0]);
        let (new, fields) = self.edit(stored, entity, schema, &start, Some(&field));
        let path = path_of(schemas, entity, record);
        Change {
            fields,
            ..Change::new("PATCH", &path, difference(record, &new), entity)
        }
    }

    /// Some fields are valid or effective only together with another, so some edits also change neighbors of the field:
    /// those with a similar name, such as `proxy_host` for `proxy_port`, or else any one.
    fn edit(
        &mut self,
        stored: &Configuration,
        owner: &str,
        schema: &Value,
        record: &Value,
        field: Option<&Vec<String>>,
    ) -> (Value, Vec<String>) {
        let mut paths = Vec::from_iter(field.cloned());
        if let Some(field) = field.filter(|_| self.random.random_bool(0.35)) {
            let parent = &field[..field.len() - 1];
            let mut neighbors = fields(schema);
            neighbors.retain(|path| path.len() == field.len() && path.starts_with(parent) && path != field);
            let stem = |path: &[String]| Some(path.last()?.rsplit_once('_')?.0.to_owned());
            let similar = neighbors
                .iter()
                .filter(|path| stem(path).is_some() && stem(path) == stem(field));
            paths.extend(similar.take(3).cloned());
            if paths.len() == 1 {
                paths.extend(neighbors.choose(&mut self.random).cloned());
            }
        }
        let mut editor = self.editor(stored);
        let edited = paths.iter().fold(record.clone(), |record, path| {
            editor.edit(owner, schema, &record, path)
        });
        (edited, paths.iter().map(|path| path.join(".")).collect())
    }

    fn editor<'e>(&'e mut self, configuration: &'e Configuration) -> Editor<'e> {
        Editor {
            servers: self.servers,
            configuration,
            random: &mut self.random,
        }
    }

    fn pick<T: Clone>(&mut self, values: &[T]) -> T {
        values.choose(&mut self.random).expect("a value").clone()
    }
}

/// Returns the path of an entity in the Admin API.
pub fn path_of(schemas: &Schemas, entity: &str, record: &Value) -> String {
    format!(
        "{}/{}",
        collection_of(schemas, entity),
        record["id"].as_str().expect("an id")
    )
}

fn collection_of(schemas: &Schemas, entity: &str) -> String {
    schemas.entities[entity].collection.replace("{upstreams}", "pool")
}

/// Returns the record in a form that has the same effect and allows the field, because some fields exclude others.
fn prepared(entity: &str, record: &Value, field: &str) -> Value {
    let replacements = match (entity, field) {
        ("routes", "backends") => {
            json!({"service": null, "backends": [{"service": record["service"]["id"]}]})
        }
        ("routes", "match") => {
            let rule = json!({"path": {"prefix": record["paths"][0]}});
            json!({"paths": null, "methods": null, "match": {"rules": [rule]}})
        }
        _ => json!({}),
    };
    merged(record.clone(), replacements)
}

fn turns_of(seed: u64, schemas: &Schemas) -> Vec<Turn<'_>> {
    let mut all = Vec::new();
    for (plugin, schema) in &schemas.plugins {
        all.extend(
            fields(schema)
                .chunks(FIELDS_PER_ROUTE)
                .map(|fields| (plugin, fields.to_vec())),
        );
    }
    // The order is the same for all seeds. It is shuffled so that a few seeds meet unlike plugins.
    all.shuffle(&mut StdRng::seed_from_u64(0));
    let first = (seed % all.len() as u64) as usize * PLUGIN_ROUTES;
    let own = all.into_iter().cycle().skip(first).take(PLUGIN_ROUTES);
    own.map(|(plugin, fields)| Turn {
        plugin,
        fields,
        instance: Value::Null,
    })
    .collect()
}

/// Returns the body of a `PATCH` that turns the old record into the new record.
fn difference(old: &Value, new: &Value) -> Value {
    let changed = members(new).filter(|(name, value)| old[name] != **value);
    let changed = changed.map(|(name, value)| match (&old[name], value) {
        (Value::Object(_), Value::Object(_)) => (name.clone(), difference(&old[name], value)),
        _ => (name.clone(), value.clone()),
    });
    Value::Object(changed.collect())
}
