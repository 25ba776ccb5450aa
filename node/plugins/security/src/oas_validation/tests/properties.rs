//! Property tests: a request is accepted exactly if it encodes a value that its schema allows, however the document
//! writes that schema.
//! The seeds are fixed, unless `TROOP_PROPERTY_SEED` sets the first seed.

use super::allowed_requests::Plugins;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Map, Value, json};

const ROUNDS: u64 = 120;

fn generators() -> impl Iterator<Item = (u64, Generator)> {
    let first = std::env::var("TROOP_PROPERTY_SEED").map_or(1, |seed| seed.parse().unwrap());
    (first..first + ROUNDS).map(|seed| {
        let generator = Generator {
            random: StdRng::seed_from_u64(seed),
            schemas: Map::new(),
        };
        (seed, generator)
    })
}

struct Generator {
    random: StdRng,
    schemas: Map<String, Value>,
}

impl Generator {
    /// Returns an equivalent schema that is written in a randomly chosen different way.
    fn respelled(&mut self, schema: Value) -> Value {
        let respelled = match self.random.random_range(0..5) {
            0 => json!({"allOf": [schema, {"description": "d"}]}),
            1 => {
                let name = format!("S{}", self.schemas.len());
                self.schemas.insert(name.clone(), schema);
                json!({"$ref": format!("#/components/schemas/{name}")})
            }
            _ => return schema,
        };
        self.respelled(respelled)
    }

    /// Returns a schema that requires all of `parts` to hold.
    fn combined(&mut self, mut parts: Vec<Value>) -> Value {
        while parts.len() > 1 {
            let [mut one, other] =
                [(); 2].map(|()| parts.swap_remove(self.random.random_range(0..parts.len())));
            let other = self.respelled(other);
            if one.get("allOf").is_none() && self.random.random() {
                one["allOf"] = json!([other]);
            } else {
                one = json!({"allOf": [self.respelled(one), other]});
            }
            parts.push(one);
        }
        self.respelled(parts.pop().unwrap_or(json!({})))
    }

    /// Returns either one generated schema, or an `anyOf` of two generated schemas.
    fn alternatives(&mut self, mut schema: impl FnMut(&mut Self) -> Value) -> Value {
        let one = schema(self);
        let schema = if self.random.random() {
            one
        } else {
            json!({"anyOf": [one, schema(self)]})
        };
        self.respelled(schema)
    }

    fn scalar(&mut self) -> Value {
        let scalars = [
            json!({"type": "integer", "maximum": 5}),
            json!({"type": "string", "minLength": 2}),
            json!({"type": "boolean"}),
            json!({"enum": ["1", 10]}),
            json!({"type": ["number", "string"], "minimum": 5, "maxLength": 1}),
        ];
        self.alternatives(|own| scalars.choose(&mut own.random).unwrap().clone())
    }

    fn parameter(&mut self) -> Value {
        self.alternatives(|own| match own.random.random_range(0..3) {
            0 => own.scalar(),
            1 => json!({"type": "array", "items": own.scalar()}),
            _ => json!({"type": "object", "properties": {"a": own.scalar(), "b": own.scalar()}, "required": ["a"]}),
        })
    }
}

#[tokio::test]
async fn a_property_is_required_exactly_if_nothing_makes_it_read_only() {
    let mut waived = 0;
    for (seed, mut generator) in generators() {
        // Each generated constraint applies to a member of the body, or to a member of the elements of the body's list.
        let (mut parts, mut needed) = (Vec::new(), Vec::new());
        for (is_nested, name) in [(false, "a"), (false, "b"), (true, "a"), (true, "b")] {
            let [is_required, is_read_only] = [0.7, 0.5].map(|share| generator.random.random_bool(share));
            let read_only = json!({"properties": {name: generator.respelled(json!({"readOnly": true}))}});
            for (holds, part) in [
                (is_required, json!({"required": [name]})),
                (is_read_only, read_only),
            ] {
                if holds && is_nested {
                    let list = json!({"items": generator.respelled(part)});
                    parts.push(json!({"properties": {"list": generator.respelled(list)}}));
                } else if holds {
                    parts.push(part);
                }
            }
            needed.push(is_required && !is_read_only);
            waived += usize::from(is_required && is_read_only);
        }
        let schema = generator.combined(parts);
        let schemas = Value::from(generator.schemas);
        let plugins = Plugins::for_body(["3.0.3", "3.1.0"][seed as usize % 2], &schema, &schemas);
        for (at, pointer, name) in [
            (0, "", "a"),
            (1, "", "b"),
            (2, "/list/0", "a"),
            (3, "/list/0", "b"),
        ] {
            let mut body = json!({"a": 1, "b": 1, "list": [{"a": 1, "b": 1}]});
            body.pointer_mut(pointer)
                .unwrap()
                .as_object_mut()
                .unwrap()
                .remove(name);
            let refusal = plugins.post(&body.to_string()).await;
            assert_eq!(
                refusal.is_some(),
                needed[at],
                "TROOP_PROPERTY_SEED={seed}: {body} {schema} {schemas}"
            );
        }
    }
    assert!(waived > 100, "{waived}");
}

/// Returns sample scalars, lists and objects. Values that serialize to the same text, such as `1` and `"1"`, are always
/// included together.
fn values() -> Vec<Value> {
    let scalars = [
        json!(1),
        json!("1"),
        json!(10),
        json!("10"),
        json!(true),
        json!("true"),
    ];
    let mut values = scalars.to_vec();
    for one in &scalars {
        values.extend([json!([one]), json!({"a": one})]);
        for other in &scalars {
            values.extend([json!([one, other]), json!({"a": one, "b": other})]);
        }
    }
    values
}

/// Serializes `value` as the parameter `p`, following the table of styles in the OpenAPI specification.
fn written(value: &Value, style: &str, explodes: bool) -> String {
    let text = |value: &Value| value.to_string().replace('"', "");
    let parts = match value {
        Value::Array(list) => Vec::from_iter(list.iter().map(text)),
        Value::Object(members) => Vec::from_iter(members.iter().map(|(name, own)| match (style, explodes) {
            ("deepObject", _) => format!("p[{name}]={}", text(own)),
            (_, true) => format!("{name}={}", text(own)),
            (_, false) => format!("{name},{}", text(own)),
        })),
        scalar => vec![text(scalar)],
    };
    let (start, separator) = match (style, explodes, value.is_object()) {
        ("form" | "deepObject", true, true) => ("?", "&"),
        ("form" | "deepObject", true, false) => ("?p=", "&p="),
        ("form", false, _) => ("?p=", ","),
        ("matrix", true, true) => (";", ";"),
        ("matrix", true, false) => (";p=", ";p="),
        ("matrix", false, _) => (";p=", ","),
        ("label", true, _) => (".", "."),
        ("label", false, _) => (".", ","),
        _ => ("", ","),
    };
    format!("{start}{}", parts.join(separator))
}

#[tokio::test]
async fn a_parameter_passes_exactly_if_it_stands_for_a_valid_value() {
    let (values, mut passed, mut refused) = (values(), 0, 0);
    for (seed, mut generator) in generators() {
        let styles = [
            ("query", "form"),
            ("query", "deepObject"),
            ("path", "simple"),
            ("path", "matrix"),
            ("path", "label"),
        ];
        let (place, style) = *styles.choose(&mut generator.random).unwrap();
        let explodes = generator.random.random() || style == "deepObject";
        let schema = generator.parameter();
        let components = json!({"schemas": generator.schemas});
        let oracle =
            jsonschema::draft202012::new(&json!({"allOf": [schema], "components": components})).unwrap();
        let parameter = json!({
            "in": place, "name": "p", "required": true, "style": style, "explode": explodes, "schema": schema,
        });
        let path = if place == "path" { "/x{p}" } else { "/x" };
        let document = json!({
            "openapi": "3.1.0", "paths": {path: {"get": {"parameters": [parameter]}}}, "components": components,
        });
        let plugins = Plugins::of(&document);
        let mut by_text = std::collections::BTreeMap::new();
        for value in &values {
            // A text with separators is ambiguous: it may also encode a value outside the sample set, or two
            // occurrences of the parameter.
            let is_unambiguous =
                value.get(1).is_none() && (!value.is_object() || (place == "query" && explodes));
            let (is_valid, _) = by_text
                .entry(written(value, style, explodes))
                .or_insert((false, is_unambiguous));
            *is_valid |= oracle.is_valid(value);
        }
        for (text, (is_valid, is_unambiguous)) in by_text {
            let refusal = plugins.refusal(&format!("GET /x{text}"), "", "").await;
            if is_valid || is_unambiguous {
                assert_eq!(
                    refusal.is_none(),
                    is_valid,
                    "TROOP_PROPERTY_SEED={seed}: {text} {refusal:?} {document}"
                );
                *(if is_valid { &mut passed } else { &mut refused }) += 1;
            }
        }
    }
    assert!(passed > 300 && refused > 300, "{passed} {refused}");
}
