//! Tests that a client's JSON Schema is converted to a form that OpenAI's strict mode accepts, and that any model
//! output for that form is converted back to a value that matches the client's schema.

use super::exchanges::{call, content_of, output_of, rounds, sent, whole};
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Map, Value, json};

fn openai() -> Value {
    json!({"route_type": "llm/v1/chat", "llm_format": "anthropic", "model": {"provider": "openai", "name": "m"}})
}

fn object(random: &mut StdRng, names: &[&str], depth: u32) -> Value {
    let properties: Map<String, Value> = names
        .iter()
        .map(|name| ((*name).to_owned(), schema(random, depth)))
        .collect();
    let required: Vec<&&str> = names.iter().filter(|_| random.random_bool(0.4)).collect();
    json!({"type": "object", "properties": properties, "required": required})
}

/// Generates a random schema. Property names come from a small set that includes schema keywords, so that alternatives
/// resemble each other.
fn schema(random: &mut StdRng, depth: u32) -> Value {
    let tagged = |random: &mut StdRng, tag: &str| {
        let mut variant = object(random, &["a", "type"], depth - 1);
        variant["properties"]["tag"] = json!({"const": tag});
        variant["required"]
            .as_array_mut()
            .expect("a list")
            .push("tag".into());
        variant
    };
    match random.random_range(0..if depth == 0 { 9 } else { 16 }) {
        0 => json!({"type": "string", "format": "uri", "default": "x"}),
        1 => json!({"type": "integer", "minimum": 1}),
        2 => json!({"type": ["boolean", "null"]}),
        3 => json!({"enum": ["x", 1]}),
        4 => json!({"type": "string", "enum": ["x", "y"]}),
        5 => json!({"anyOf": [{"type": "number"}, {"type": "null"}]}),
        6 => json!({"$ref": "#/definitions/node", "description": "d"}),
        7 => json!({"allOf": [{"$ref": "#/definitions/maybe"}]}),
        8 => json!({"$ref": "#/definitions/node/properties/name"}),
        9 | 10 => json!({"type": "array", "items": schema(random, depth - 1)}),
        11 => {
            json!({"anyOf": [object(random, &["a"], depth - 1), object(random, &["a", "required"], depth - 1)]})
        }
        12 => json!({"type": "object", "oneOf": [tagged(random, "x"), tagged(random, "y")]}),
        13 => json!({"allOf": [{"$ref": "#/definitions/node"}, object(random, &["a"], depth - 1)]}),
        _ => object(random, &["a", "properties", "value"], depth - 1),
    }
}

fn with_definitions(mut schema: Value) -> Value {
    let properties = json!({"name": {"type": "string"}, "next": {"$ref": "#/definitions/node"}});
    schema["definitions"] =
        json!({"node": {"type": "object", "properties": properties}, "maybe": {"type": ["string", "null"]}});
    schema
}

/// Asserts that the schema follows the rules in OpenAI's guide to structured outputs.
fn check_rules(schema: &Value) {
    const KEYWORDS: &str =
        "$defs additionalProperties anyOf description enum items minimum properties required type";
    let members = schema.as_object().expect("an object");
    if members.contains_key("$ref") {
        return assert_eq!(members.len(), 1, "{schema}");
    }
    assert!(
        members
            .keys()
            .all(|own| KEYWORDS.split(' ').any(|keyword| keyword == own)),
        "{schema}"
    );
    assert_ne!(
        members.contains_key("type"),
        members.contains_key("anyOf"),
        "{schema}"
    );
    if schema["type"] == "object" {
        let names = schema["properties"].as_object().expect("properties").keys();
        let required = schema["required"].as_array().expect("a list");
        assert!(
            names.len() == required.len() && names.into_iter().all(|name| required.contains(&json!(name))),
            "{schema}"
        );
        assert_eq!(schema["additionalProperties"], false);
    }
    let named = ["properties", "$defs"]
        .into_iter()
        .filter_map(|name| schema[name].as_object())
        .flat_map(Map::values);
    named
        .chain(schema["anyOf"].as_array().into_iter().flatten())
        .chain(schema.get("items"))
        .for_each(check_rules);
}

/// Generates a random value that a model could produce for a strict schema.
fn written(random: &mut StdRng, root: &Value, schema: &Value) -> Value {
    let mut one_of = |list: &Value| list.as_array().and_then(|list| list.choose(random)).cloned();
    if let Some(value) = one_of(&schema["enum"]) {
        return value;
    }
    let target = schema["$ref"]
        .as_str()
        .and_then(|reference| root.pointer(&reference[1..]).cloned());
    if let Some(other) = target.or_else(|| one_of(&schema["anyOf"])) {
        return written(random, root, &other);
    }
    let kind = one_of(&schema["type"]).unwrap_or_else(|| schema["type"].clone());
    match kind.as_str().expect("a type") {
        "object" => {
            let properties = schema["properties"].as_object().into_iter().flatten();
            properties
                .map(|(name, property)| (name.clone(), written(random, root, property)))
                .collect()
        }
        "array" => (0..random.random_range(0..3))
            .map(|_| written(random, root, &schema["items"]))
            .collect(),
        "string" => json!("http://a.test"),
        "integer" => json!(2),
        "number" => json!(0.5),
        "boolean" => json!(false),
        _ => Value::Null,
    }
}

fn without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(members) => {
            let members = members.iter().filter(|(_, member)| !member.is_null());
            members
                .map(|(name, member)| (name.clone(), without_nulls(member)))
                .collect()
        }
        Value::Array(items) => items.iter().map(without_nulls).collect(),
        other => other.clone(),
    }
}

/// Builds a provider response with a text and a tool call, either as one document or as stream events of a few
/// characters each.
fn answers(text: &Value, arguments: &Value, streams: bool) -> Vec<Value> {
    let [text, arguments] = [text, arguments].map(Value::to_string);
    let calls = |name: Option<&str>, arguments: &str| json!([{"index": 0, "id": name, "function": {"name": name, "arguments": arguments}}]);
    if !streams {
        let message = json!({"content": text, "tool_calls": calls(Some("f"), &arguments)});
        return vec![json!({"choices": [{"message": message, "finish_reason": "tool_calls"}]})];
    }
    let mut deltas: Vec<Value> = text
        .split_inclusive(':')
        .map(|piece| json!({"content": piece}))
        .collect();
    deltas.push(json!({"tool_calls": calls(Some("f"), "")}));
    deltas.extend(
        arguments
            .split_inclusive(':')
            .map(|piece| json!({"tool_calls": calls(None, piece)})),
    );
    let events = deltas
        .into_iter()
        .map(|delta| json!({"choices": [{"delta": delta}]}));
    events
        .chain([json!({"choices": [{"delta": {}, "finish_reason": "tool_calls"}]})])
        .collect()
}

fn request(answer: &Value, arguments: &Value) -> Value {
    json!({
        "messages": [{"role": "user", "content": "q"}],
        "tools": [{"name": "f", "strict": true, "input_schema": arguments}],
        "output_config": {"format": {"type": "json_schema", "schema": answer}},
    })
}

#[test]
fn what_the_model_may_write_fits_the_clients_generated_schema() {
    let (mut removed, mut kept, mut wrapped) = (0, 0, 0);
    for (seed, mut random) in rounds(150) {
        let originals = [schema(&mut random, 2), object(&mut random, &["a", "b"], 2)].map(with_definitions);
        let mut request = request(&originals[0], &originals[1]);
        request["stream"] = (seed % 2 == 0).into();
        let body = sent(&call(openai(), "/", &request, &[]));
        let (format, function) = (
            &body["response_format"]["json_schema"],
            &body["tools"][0]["function"],
        );
        let replay = format!("TROOP_PROPERTY_SEED={seed} {body}");
        assert!(format["strict"] == true && function["strict"] == true, "{replay}");
        let values = [&format["schema"], &function["parameters"]].map(|strict| {
            assert_eq!(strict["type"], "object", "{replay}");
            check_rules(strict);
            written(&mut random, strict, strict)
        });
        let content = content_of(&call(
            openai(),
            "/",
            &request,
            &answers(&values[0], &values[1], seed % 2 == 0),
        ));
        let answer = serde_json::from_str(content[0]["text"].as_str().expect("a text")).expect("JSON");
        for ((original, mut value), got) in originals
            .iter()
            .zip(values)
            .zip([answer, content[1]["input"].clone()])
        {
            assert!(
                jsonschema::is_valid(original, &got),
                "{got} of {value} for {original}; {replay}"
            );
            if value
                .as_object()
                .is_some_and(|members| members.keys().eq(["value"]))
            {
                (value, wrapped) = (value["value"].take(), wrapped + 1);
            }
            assert_eq!(without_nulls(&got), without_nulls(&value), "{replay}");
            removed += usize::from(got != value);
            kept += usize::from(got != without_nulls(&got));
        }
    }
    assert!(
        removed > 60 && kept > 30 && wrapped > 30,
        "{removed} {kept} {wrapped}"
    );
}

#[test]
fn a_schema_that_openai_cannot_enforce_is_advice() {
    let holding = |property: Value| json!({"type": "object", "properties": {"a": property}});
    let deep = (0..10).fold(holding(json!({"type": "string"})), |inner, _| holding(inner));
    let mut doubling = holding(json!({"$ref": "#/$defs/d0"}));
    for at in 0..40 {
        let next = json!({"type": "object", "$ref": format!("#/$defs/d{}", at + 1)});
        doubling["$defs"][format!("d{at}")] = json!({"anyOf": [next, next]});
    }
    doubling["$defs"]["d40"] = holding(json!({"type": "string"}));
    for schema in [
        holding(json!({"type": "object", "additionalProperties": {"type": "string"}})),
        holding(json!({"type": "object"})),
        holding(json!({})),
        holding(json!({"type": "array"})),
        holding(json!({"$ref": "https://a.test/schema"})),
        holding(json!({"enum": (0..1_001).collect::<Vec<_>>()})),
        deep,
        doubling,
    ] {
        let body = sent(&call(openai(), "/", &request(&schema, &schema), &[]));
        assert_eq!(
            body["tools"][0]["function"],
            json!({"name": "f", "strict": false, "parameters": schema})
        );
        assert_eq!(body["response_format"]["json_schema"]["strict"], false);
    }
}

#[test]
fn a_tool_without_arguments_stays_strict() {
    let body = sent(&call(
        openai(),
        "/",
        &request(&Value::Null, &json!({"type": "object"})),
        &[],
    ));
    let schema = json!({"type": "object", "properties": {}, "required": [], "additionalProperties": false});
    assert_eq!(
        body["tools"][0]["function"],
        json!({"name": "f", "strict": true, "parameters": schema})
    );
}

#[test]
fn a_schema_of_responses_is_adapted_only_if_it_breaks_the_rules() {
    let config = json!({"route_type": "llm/v1/chat", "model": {"provider": "openai", "name": "m"}});
    for required in [json!(["a"]), json!([])] {
        let properties = json!({"a": {"type": "string", "minLength": 1}});
        let schema = json!({"type": "object", "properties": properties, "required": required, "additionalProperties": false});
        let request = json!({"input": "q", "tools": [{"type": "function", "name": "f", "strict": true, "parameters": schema}]});
        let result = call(
            config.clone(),
            "/v1/responses",
            &request,
            &answers(&json!("t"), &json!({"a": null}), false),
        );
        let is_adapted = sent(&result)["tools"][0]["function"]["parameters"] != schema;
        assert_eq!(
            (is_adapted, output_of(&result)[1]["arguments"] == "{}"),
            (required[0].is_null(), required[0].is_null())
        );
        assert_eq!(whole(&result)["tools"], request["tools"]);
    }
}

#[test]
fn a_refusal_instead_of_the_answer_is_told_by_the_stop_reason() {
    let schema = json!({"type": "array", "items": {"type": "string"}});
    let answer = json!({"choices": [{"message": {"refusal": "no"}, "finish_reason": "stop"}]});
    let message = whole(&call(openai(), "/", &request(&schema, &json!({})), &[answer]));
    assert_eq!(
        (&message["stop_reason"], &message["content"][0]["text"]),
        (&json!("refusal"), &json!("no"))
    );
}
