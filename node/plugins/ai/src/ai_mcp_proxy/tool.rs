//! An MCP tool, compiled from its configuration: its description for clients, and the API operation that it calls.

use super::{
    access::Acl,
    json_schema::Schema,
    options::{Annotations, Options, ToolOptions},
    parameter::{Parameter, Place},
};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, HashSet};
use troop_plugin_api::Scheme;
use troop_plugins_shared::media_type;

/// The name of the tool argument that holds the request body.
pub(super) const BODY: &str = "body";

const FORM: &str = "application/x-www-form-urlencoded";

pub(super) struct Tool {
    /// The configured name. If it is `None`, the tool is named after its route.
    pub name: Option<String>,
    /// The tool's ACL, or the `default_acl` of its plugin instance if the tool has no ACL.
    pub acl: Acl,
    /// The tool's entry in the `tools/list` result, without the `name` field.
    pub listing: Value,
    pub input: Schema,
    pub output: Option<Output>,
    pub method: Option<Method>,
    pub scheme: Option<Scheme>,
    pub host: Option<HeaderValue>,
    pub path: String,
    pub headers: HeaderMap,
    pub query: BTreeMap<String, Vec<String>>,
    pub parameters: Vec<Parameter>,
    pub body: Option<Body>,
}

pub(super) struct Body {
    pub content_type: HeaderValue,
    pub is_form: bool,
    is_required: bool,
    schema: Value,
}

/// If a call succeeds but the response does not match the output schema, the structured result has only this key.
pub(super) const UNSTRUCTURED: &str = "unstructured_response";

pub(super) struct Output {
    pub schema: Schema,
    /// Whether the response is wrapped as `{"result": ...}`. MCP requires structured results to be objects, so all
    /// other response types are wrapped.
    pub is_wrapped: bool,
}

pub(super) fn compile_all(options: &Options) -> Result<Vec<Tool>, String> {
    let (default_acl, mut names) = (options.default_acl(), HashSet::new());
    let mut tools = Vec::new();
    for (at, tool) in options.tools().iter().enumerate() {
        if tool.name().is_some_and(|name| !names.insert(name)) {
            return Err(format!("tools[{at}]: another tool has the same name"));
        }
        tools.push(compile(tool, &default_acl).map_err(|reason| format!("tools[{at}].{reason}"))?);
    }
    Ok(tools)
}

/// Compiles one tool. An error message starts with the name of the invalid field.
fn compile(options: &ToolOptions, default_acl: &Acl) -> Result<Tool, String> {
    let (headers, query) = (headers(options)?, options.query.clone().unwrap_or_default());
    let path = options.path.clone().unwrap_or_default();
    let mut parameters = parameters(options)?;
    parameters.retain(|configured| match configured.place {
        Place::Query => !query.contains_key(&configured.name),
        Place::Header => !headers.contains_key(configured.name.as_str()),
        Place::Path | Place::Cookie => true,
    });
    check_path(&path, &parameters).map_err(|reason| format!("path: {reason}"))?;
    let body = options.request_body.as_ref().map(body).transpose()?.flatten();
    let input = Schema::of_openapi(input(&parameters, body.as_ref()));
    let input = input.map_err(|reason| format!("parameters or request_body: {reason}"))?;
    let output = options.responses.as_ref().and_then(output).transpose();
    let output = output.map_err(|reason| format!("responses: {reason}"))?;
    let mut listing = json!({"description": options.description, "inputSchema": input.document});
    if let Some(output) = &output {
        // Clients treat a result that does not match the output schema as an error, so the schema also allows the
        // unstructured form.
        let other = json!({"properties": {UNSTRUCTURED: {"type": "string"}}, "required": [UNSTRUCTURED]});
        listing["outputSchema"] = json!({"type": "object", "anyOf": [output.schema.document, other]});
    }
    if let Some(configured) = &options.annotations {
        listing["annotations"] = annotations(configured);
    }
    let method = options.method.as_deref().map(Method::try_from).transpose();
    let host = options.host.as_deref().map(troop_stdx::header_value).transpose();
    Ok(Tool {
        name: options.name().map(str::to_owned),
        acl: options
            .acl
            .as_ref()
            .map_or(default_acl, |configured| configured.or(default_acl))
            .clone(),
        method: method.map_err(|_| "method: not a method")?,
        scheme: options.scheme.as_deref().map(|scheme| match scheme {
            "https" => Scheme::Https,
            _ => Scheme::Http,
        }),
        host: host.map_err(|_| "host: not a host")?,
        listing,
        input,
        output,
        path,
        headers,
        query,
        parameters,
        body,
    })
}

/// Returns whether this is a framing or connection header, which only the gateway may set.
pub(super) fn is_framing(header: &str) -> bool {
    const NAMES: &str =
        "connection content-length expect host keep-alive te trailer transfer-encoding upgrade";
    NAMES.split(' ').any(|name| name.eq_ignore_ascii_case(header))
}

fn headers(options: &ToolOptions) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (name, values) in options.headers.iter().flatten() {
        let wrong = || format!("headers: {name} cannot be set, or not to this value");
        let parsed = HeaderName::try_from(name).ok().filter(|_| !is_framing(name));
        let parsed = parsed.ok_or_else(wrong)?;
        for value in values {
            let value = troop_stdx::header_value(value.as_bytes()).map_err(|_| wrong())?;
            headers.try_append(&parsed, value).map_err(|_| wrong())?;
        }
    }
    Ok(headers)
}

fn parameters(options: &ToolOptions) -> Result<Vec<Parameter>, String> {
    let mut all: Vec<Parameter> = Vec::new();
    for (at, object) in options.parameters.iter().flatten().enumerate() {
        let parameter = Parameter::read(object).map_err(|reason| format!("parameters[{at}]: {reason}"))?;
        if parameter.place == Place::Header && is_framing(&parameter.name) {
            return Err(format!("parameters[{at}]: this header cannot be set"));
        }
        if all.iter().any(|other| other.argument == parameter.argument) {
            return Err(format!("parameters[{at}]: another parameter has the same name"));
        }
        all.push(parameter);
    }
    Ok(all)
}

fn check_path(path: &str, parameters: &[Parameter]) -> Result<(), String> {
    if path.contains('?') {
        return Err("has a query; use `query` or `parameters`".to_owned());
    }
    let mut rest = path.to_owned();
    for parameter in parameters
        .iter()
        .filter(|candidate| candidate.place == Place::Path)
    {
        let placeholder = format!("{{{}}}", parameter.name);
        if !rest.contains(&placeholder) {
            return Err(format!("lacks {placeholder}"));
        }
        rest = rest.replace(&placeholder, "");
    }
    if rest.contains(['{', '}']) {
        return Err("has a placeholder that is no parameter in `path`".to_owned());
    }
    Ok(())
}

/// Returns the first media type in an OpenAPI `content` map that `fits` accepts, together with its schema.
fn content_of(object: &Value, fits: fn(&str) -> bool) -> Option<(&str, Value)> {
    let mut types = object["content"].as_object()?.iter();
    let (name, content) = types.find(|(name, _)| fits(name))?;
    let schema = content.get("schema").filter(|schema| schema.is_object());
    Some((name.as_str(), schema.cloned().unwrap_or_else(|| json!({}))))
}

fn body(object: &Value) -> Result<Option<Body>, String> {
    if object.as_object().is_some_and(Map::is_empty) {
        return Ok(None);
    }
    let is_form: fn(&str) -> bool = |name| media_type::essence(name) == FORM;
    let unsupported = || format!("request_body: needs `content` with application/json or {FORM}");
    let content = content_of(object, media_type::is_json).or_else(|| content_of(object, is_form));
    let (name, mut schema) = content.ok_or_else(unsupported)?;
    if is_form(name) {
        schema["type"] = "object".into();
    }
    if object["description"].is_string() {
        schema["description"] = object["description"].clone();
    }
    Ok(Some(Body {
        content_type: troop_stdx::header_value(name).map_err(|_| unsupported())?,
        is_form: is_form(name),
        is_required: object["required"] == true,
        schema,
    }))
}

/// Builds the input schema of a tool. It rejects unknown arguments, so that a misspelt filter argument does not
/// silently select everything.
fn input(parameters: &[Parameter], body: Option<&Body>) -> Value {
    let arguments = parameters
        .iter()
        .map(|argument| (argument.argument.as_str(), &argument.schema, argument.is_required));
    let (mut properties, mut required) = (Map::new(), Vec::<&str>::new());
    for (name, schema, is_required) in
        arguments.chain(body.map(|argument| (BODY, &argument.schema, argument.is_required)))
    {
        properties.insert(name.to_owned(), schema.clone());
        required.extend(is_required.then_some(name));
    }
    json!({"type": "object", "properties": properties, "required": required, "additionalProperties": false})
}

fn output(responses: &Value) -> Option<Result<Output, String>> {
    let mut successes = responses
        .as_object()?
        .iter()
        .filter(|(status, _)| status.starts_with('2'));
    let (_, mut schema) = successes.find_map(|(_, response)| content_of(response, media_type::is_json))?;
    let is_wrapped = schema["type"] != "object" || schema["nullable"] == true;
    if is_wrapped {
        schema = json!({"type": "object", "properties": {"result": schema}, "required": ["result"]});
    }
    Some(Schema::of_openapi(schema).map(|schema| Output { schema, is_wrapped }))
}

fn annotations(configured: &Annotations) -> Value {
    let members = [
        ("title", json!(configured.title)),
        ("readOnlyHint", json!(configured.read_only_hint)),
        ("destructiveHint", json!(configured.destructive_hint)),
        ("idempotentHint", json!(configured.idempotent_hint)),
        ("openWorldHint", json!(configured.open_world_hint)),
    ];
    members
        .into_iter()
        .filter(|(_, value)| !value.is_null())
        .collect()
}
