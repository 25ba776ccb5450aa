//! A configuration as a set of entities, and the Admin API request that turns one configuration into another.
//!
//! Every entity has an explicit id, because the router breaks ties by ids, and two nodes have to route alike.

use rand::{RngExt, rngs::StdRng};
use serde_json::{Value, json};
use std::{collections::BTreeMap, fmt};
use troop_tests::wire::Request;

/// An entity refers only to entities of earlier kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Consumer,
    Key,
    Password,
    Membership,
    Upstream,
    Target,
    Service,
    Route,
    Plugin,
}

impl Kind {
    /// Returns the name of the kind in a file.
    fn name(self) -> &'static str {
        match self {
            Kind::Consumer => "consumers",
            Kind::Key => "keyauth_credentials",
            Kind::Password => "basicauth_credentials",
            Kind::Membership => "acls",
            Kind::Upstream => "upstreams",
            Kind::Target => "targets",
            Kind::Service => "services",
            Kind::Route => "routes",
            Kind::Plugin => "plugins",
        }
    }

    fn path_of(self, method: &str, entity: &Value) -> String {
        let collection = match self {
            Kind::Key => "/key-auths".to_owned(),
            Kind::Password => "/basic-auths".to_owned(),
            Kind::Target => format!("/upstreams/{}/targets", id(&entity["upstream"])),
            _ => format!("/{}", self.name()),
        };
        match method {
            "POST" => collection,
            _ => format!("{collection}/{}", id(entity)),
        }
    }
}

/// Returns the id of an entity or of a reference.
fn id(entity: &Value) -> &str {
    entity["id"].as_str().expect("an id")
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Configuration {
    entities: BTreeMap<(Kind, String), Value>,
    /// The key that the guest sends, whether or not the configuration has it.
    pub guest_key: String,
}

/// A request that changes the configuration.
#[derive(Debug)]
pub struct Write {
    /// Whether the request writes one entity, a batch or a file.
    pub way: &'static str,
    method: &'static str,
    path: String,
    body: Value,
    /// One line for each entity that changes.
    lines: Vec<String>,
}

impl Configuration {
    pub fn all(&self, kind: Kind) -> impl Iterator<Item = &Value> {
        let entities = self.entities.iter();
        entities
            .filter(move |((own, _), _)| *own == kind)
            .map(|(_, entity)| entity)
    }

    /// Adds the entity, or replaces the entity with its id.
    pub fn put(&mut self, kind: Kind, mut entity: Value) {
        let fields = entity.as_object_mut().expect("an object");
        fields.retain(|_, value| !value.is_null());
        self.entities.insert((kind, id(&entity).to_owned()), entity);
    }

    /// Removes the entity, and all entities that refer to it by its id.
    pub fn remove(&mut self, entity: &Value) {
        self.entities.retain(|(_, own), _| own != id(entity));
        let refers = |other: &&Value| {
            let parents = ["service", "route", "upstream"];
            parents.iter().any(|parent| other[parent]["id"] == entity["id"])
        };
        for child in Vec::from_iter(self.entities.values().filter(refers).cloned()) {
            self.remove(&child);
        }
    }

    /// Returns the services, routes and plugins as text, in which to look for the paths, hosts and headers in use.
    pub fn routing_text(&self) -> String {
        let kinds = [Kind::Service, Kind::Route, Kind::Plugin].into_iter();
        kinds
            .flat_map(|kind| self.all(kind))
            .map(Value::to_string)
            .collect()
    }

    /// Returns whether equal requests may go to different destinations.
    pub fn splits_traffic(&self) -> bool {
        let has_several_targets = |upstream: &Value| {
            let targets = self.all(Kind::Target);
            targets
                .filter(|target| id(&target["upstream"]) == id(upstream))
                .count()
                > 1
        };
        self.all(Kind::Upstream).any(has_several_targets)
            || self.all(Kind::Route).any(|route| route["backends"].is_array())
            || self
                .all(Kind::Plugin)
                .any(|plugin| plugin["config"]["percentage"] == 50)
    }

    /// Returns whether `next` adds a group or address to the list of a plugin whose scope includes the route.
    pub fn adds_name(&self, next: &Configuration, route: &str, name: &str) -> bool {
        let route = &self.entities[&(Kind::Route, route.to_owned())];
        let is_on_route = |plugin: &&Value| match (&plugin["route"], &plugin["service"]) {
            (Value::Null, Value::Null) => true,
            (Value::Null, service) => *service == route["service"] || route["backends"].is_array(),
            (own, _) => id(own) == id(route),
        };
        let has_name = |plugin: &Value| plugin["config"].to_string().contains(&format!("\"{name}\""));
        self.all(Kind::Plugin).filter(is_on_route).any(|plugin| {
            let edited = next.entities.get(&(Kind::Plugin, id(plugin).to_owned()));
            !has_name(plugin) && edited.is_some_and(has_name)
        })
    }

    /// Returns the same configuration, except that maintenance pages and redirects let every request through.
    pub fn without_maintenance(&self) -> Configuration {
        let mut lifted = self.clone();
        for entity in lifted.entities.values_mut() {
            if entity["config"]["status_code"] == 503 {
                // The plugin has to stay, because it overrides an instance with a wider scope that responds with 403.
                entity["config"]["trigger"] = json!("X-Never-Sent");
            }
            if entity["filters"]["redirect"].is_object() {
                entity["filters"] = Value::Null;
            }
        }
        lifted
    }

    pub fn to_file(&self) -> Value {
        let mut lists: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
        for ((kind, _), entity) in &self.entities {
            lists.entry(kind.name()).or_default().push(entity);
        }
        let mut file = json!(lists);
        file["_format_version"] = json!("3.0");
        file
    }

    /// Returns a request that turns this configuration into `next`.
    pub fn write_of(&self, next: &Configuration, random: &mut StdRng) -> Write {
        let deleted = self.entities.iter().rev();
        let deleted = deleted.filter(|(key, _)| !next.entities.contains_key(key));
        let written = next.entities.iter();
        let written = written.filter(|(key, entity)| self.entities.get(key) != Some(entity));
        // A new plugin or target may need the place of a deleted one, and a service cannot be deleted before its routes move.
        let (early, late): (Vec<_>, Vec<_>) = deleted
            .map(|((kind, _), entity)| ("DELETE", *kind, entity))
            .partition(|(_, kind, _)| *kind != Kind::Service);
        let written = written.map(|(key, entity)| match (key.0, self.entities.contains_key(key)) {
            (kind, false) => ("POST", kind, entity),
            (Kind::Target, true) => ("PATCH", Kind::Target, entity),
            (kind, true) => ("PUT", kind, entity),
        });
        let steps = Vec::from_iter(early.into_iter().chain(written).chain(late));
        let (way, method, path, body) = match steps[..] {
            _ if random.random_bool(0.2) => ("file", "POST", "/config".to_owned(), next.to_file()),
            [(method, kind, entity)] => ("entity", method, kind.path_of(method, entity), entity.clone()),
            _ => {
                let operations = steps.iter().map(|(method, kind, entity)| {
                    let body = (*method != "DELETE").then_some(entity);
                    json!({"method": method, "path": kind.path_of(method, entity), "body": body})
                });
                let body = json!({"operations": Vec::from_iter(operations)});
                ("batch", "POST", "/troop/batch".to_owned(), body)
            }
        };
        let lines = steps
            .iter()
            .map(|(method, kind, entity)| format!("{method} {} {entity}", kind.name()));
        Write {
            way,
            method,
            path,
            body,
            lines: lines.collect(),
        }
    }
}

/// Leaves out the consumers and passwords, which are the same in all configurations.
impl fmt::Display for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entities = self.entities.iter();
        entities
            .filter(|((kind, _), _)| ![Kind::Consumer, Kind::Password].contains(kind))
            .try_for_each(|((kind, _), entity)| writeln!(f, "  {} {entity}", kind.name()))
    }
}

impl Write {
    pub fn to_request(&self, query: &str) -> Request {
        let request = Request::new(self.method, &format!("{}{query}", self.path));
        match self.method {
            "DELETE" => request,
            _ => request.json(&self.body),
        }
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  {} {}, which amounts to", self.method, self.path)?;
        self.lines.iter().try_for_each(|line| writeln!(f, "  {line}"))
    }
}
