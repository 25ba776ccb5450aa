//! Raises, lowers, sets and removes the fields of a JSON value, as its schema allows. The node refuses some of the results,
//! because a schema does not show the rules that involve several fields.

use super::{
    configuration::Configuration,
    schemas::{ITEM, Shape, child, items, members, shape},
    servers::Servers,
    values::{Place, candidates, is_host, is_port},
};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};

pub struct Editor<'a> {
    pub servers: &'a Servers,
    pub configuration: &'a Configuration,
    pub random: &'a mut StdRng,
}

impl Editor<'_> {
    /// Returns the record with another value at the path. Records and items on the way are created if they are missing.
    pub fn edit(&mut self, owner: &str, schema: &Value, record: &Value, path: &[String]) -> Value {
        let place = Place {
            owner,
            parent: "",
            field: "",
        };
        self.edit_below(place, schema, record, path)
    }

    /// Returns the record with a value for each required field that it lacks.
    pub fn complete(&mut self, owner: &str, schema: &Value, record: &Value) -> Value {
        let place = Place {
            owner,
            parent: "",
            field: "",
        };
        self.complete_at(place, schema, record)
    }

    fn edit_below(&mut self, place: Place<'_>, schema: &Value, current: &Value, path: &[String]) -> Value {
        let Some((step, rest)) = path.split_first() else {
            return self.other_value(place, schema, current);
        };
        let inner = child(schema, step);
        let mut edited = match current {
            Value::Null => self.new_value(place, schema, current),
            _ if current.as_array().is_some_and(Vec::is_empty) => self.new_value(place, schema, current),
            _ => current.clone(),
        };
        let (place, slot) = match (shape(schema), &mut edited) {
            (Shape::List, Value::Array(list)) => (place, list.first_mut()),
            (Shape::Map, Value::Object(map)) => (place, map.values_mut().next()),
            (_, record) => (below(place, step), Some(&mut record[step])),
        };
        if let Some(slot) = slot {
            *slot = self.edit_below(place, inner, slot, rest);
        }
        edited
    }

    fn other_value(&mut self, place: Place<'_>, schema: &Value, current: &Value) -> Value {
        let is_set = !current.is_null() && *current != json!([]) && *current != schema["default"];
        if is_set && self.random.random_bool(0.25) {
            return Value::Null;
        }
        let current = if current.is_null() {
            &schema["default"]
        } else {
            current
        };
        let value = self.new_value(place, schema, current);
        let (Value::Array(old), Value::Array(new)) = (current, &value) else {
            return value;
        };
        match self.random.random_range(0..3) {
            0 if !old.is_empty() => json!(old[1..]),
            1 => json!([&old[..], new].concat()),
            _ => value,
        }
    }

    fn new_value(&mut self, place: Place<'_>, schema: &Value, current: &Value) -> Value {
        match shape(schema) {
            Shape::Record => {
                let mut record = self.complete_at(place, schema, &json!({}));
                let fields = Vec::from_iter(members(&schema["properties"]));
                if let Some((name, inner)) = fields.choose(self.random).filter(|_| record == json!({})) {
                    record[name.as_str()] = self.new_value(below(place, name), inner, &Value::Null);
                }
                record
            }
            Shape::Reference => {
                let entity = match place.field {
                    "client_certificate" => "certificates".to_owned(),
                    "credential" => "oauth2_credentials".to_owned(),
                    "set" => "key_sets".to_owned(),
                    field => format!("{field}s"),
                };
                let all = self.configuration.all(&entity).iter();
                self.other_than(current, all.map(|record| json!({"id": record["id"]})).collect())
            }
            Shape::List => json!([self.new_value(place, child(schema, ITEM), &current[0])]),
            Shape::Map => {
                let key = ["x-tier", "x-new"].choose(self.random).expect("a key");
                json!({*key: self.new_value(place, child(schema, ITEM), &current[key])})
            }
            _ => self.other_than(current, candidates(place, schema, current, self.servers)),
        }
    }

    fn other_than(&mut self, current: &Value, mut values: Vec<Value>) -> Value {
        values.retain(|value| value != current);
        values.choose(self.random).unwrap_or(current).clone()
    }

    /// Hosts and ports with defaults are set too, because their defaults are not servers of the test.
    fn complete_at(&mut self, place: Place<'_>, schema: &Value, record: &Value) -> Value {
        let mut record = record.clone();
        for (name, inner) in members(&schema["properties"]) {
            let given = &record[name];
            let is_required = items(&schema["required"]).any(|required| required == name);
            let has_default = !inner["default"].is_null();
            let place = below(place, name);
            record[name] = match (shape(inner), given) {
                (Shape::Record, Value::Object(_)) => self.complete_at(place, inner, given),
                (Shape::Record, Value::Null) if name == "redis" => self.complete_at(place, inner, &json!({})),
                (Shape::Integer, Value::Null) if has_default && is_port(name) => {
                    json!(self.servers.closed.port())
                }
                (Shape::Text, Value::Null) if has_default && is_host(name) => json!("127.0.0.1"),
                (_, Value::Null) if is_required => self.new_value(place, inner, given),
                _ => continue,
            };
        }
        record
    }
}

fn below<'a>(place: Place<'a>, field: &'a str) -> Place<'a> {
    Place {
        owner: place.owner,
        parent: place.field,
        field,
    }
}
