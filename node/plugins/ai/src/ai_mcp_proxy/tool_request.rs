//! Builds the HTTP request for a tool call. Values that the tool does not configure come from its route. A tool
//! argument cannot escape its path segment, or replace a fixed header or query argument.

use super::{
    parameter::{Place, Style},
    tool::{BODY, Tool, is_framing},
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri, header};
use percent_encoding::utf8_percent_encode;
use serde_json::{Map, Value};
use troop_plugin_api::{Exchange, Scheme};
use troop_schema::Record;
use troop_telemetry::trace::TraceContext;
use troop_web::query::encoded;
use troop_web::target::NOT_IN_PATH;

/// Prefixes of header names that are not copied to the API request, because they describe the MCP request itself or the
/// proxies that it passed through.
const NOT_FORWARDED: [&str; 11] = [
    "accept-encoding",
    "content-",
    "digest",
    "forwarded",
    "if-",
    "last-event-id",
    "mcp-",
    "proxy-connection",
    "range",
    "x-forwarded-",
    "x-real-ip",
];

/// The parts of the client's MCP request that are copied to the API request.
pub(super) struct Caller {
    pub scheme: Scheme,
    pub host: HeaderValue,
    pub headers: HeaderMap,
}

impl Caller {
    /// Makes the tool's request a part of the trace of the MCP request, which a tracing plugin or else the node has begun.
    pub fn continue_trace(&mut self, exchange: &Exchange<'_>) {
        let request = &exchange.request;
        let of_plugin = TraceContext::HEADERS
            .into_iter()
            .filter(|name| request.edits().headers.touches(name));
        let mut headers = Vec::from_iter(of_plugin.filter_map(|name| Some((name, request.header(name)?))));
        if let Some(trace) = exchange.trace.as_ref().filter(|_| headers.is_empty()) {
            headers.extend(
                trace
                    .trace_context(trace.id)
                    .write()
                    .into_iter()
                    .map(|(name, value)| (name, value.into_bytes())),
            );
        }
        if !headers.is_empty() {
            for name in TraceContext::HEADERS {
                self.headers.remove(name);
            }
        }
        for (name, value) in headers {
            self.forward(name, &value);
        }
    }

    pub fn forward(&mut self, name: &str, value: &[u8]) {
        let is_mcp_header = name == "accept" || NOT_FORWARDED.iter().any(|start| name.starts_with(start));
        if !is_mcp_header
            && !is_framing(name)
            && let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value))
        {
            self.headers.append(name, value);
        }
    }
}

/// Builds the API request for a tool call. An error message is shown to the model, so that it can correct its
/// arguments.
pub(super) fn build(
    tool: &Tool,
    route: &Record,
    arguments: &Value,
    caller: Caller,
) -> Result<(Request<Bytes>, Scheme), String> {
    let arguments = completed(tool, arguments)?;
    let mut request = Request::new(Bytes::new());
    let target = target(tool, route, &arguments)?;
    *request.uri_mut() = Uri::try_from(target).map_err(|_| "The URL is too long")?;
    *request.method_mut() = method(tool, route);
    let mut headers = caller.headers;
    headers.insert(
        header::ACCEPT,
        HeaderValue::from_static("application/json, */*;q=0.8"),
    );
    add_arguments(tool, &arguments, &mut headers)?;
    add_route_headers(route, &mut headers);
    if let (Some(body), Some(value)) = (&tool.body, arguments.get(BODY)) {
        headers.insert(header::CONTENT_TYPE, body.content_type.clone());
        *request.body_mut() = match value.as_object().filter(|_| body.is_form) {
            Some(fields) => form(fields).into(),
            None => value.to_string().into(),
        };
    }
    headers.extend(tool.headers.clone());
    headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    headers.insert(header::HOST, host(tool, route, caller.host));
    if !request.body().is_empty() || !matches!(*request.method(), Method::GET | Method::DELETE) {
        headers.insert(header::CONTENT_LENGTH, request.body().len().into());
    }
    *request.headers_mut() = headers;
    let has = |scheme: &Scheme| texts(route, "protocols").any(|protocol| protocol == scheme.as_str());
    let of_route = [caller.scheme, Scheme::Https, Scheme::Http].into_iter().find(has);
    Ok((request, tool.scheme.or(of_route).unwrap_or(caller.scheme)))
}

/// Adds default values to the arguments and validates them. Null arguments are dropped, because models send null for
/// arguments that they omit.
fn completed(tool: &Tool, arguments: &Value) -> Result<Value, String> {
    let mut all = match arguments {
        Value::Null => Map::new(),
        Value::Object(given) => given.clone(),
        _ => return Err("Invalid arguments: expected an object".to_owned()),
    };
    all.retain(|_, value| !value.is_null());
    for parameter in &tool.parameters {
        if let Some(default) = parameter
            .schema
            .get("default")
            .filter(|declared| !declared.is_null())
        {
            all.entry(parameter.argument.clone())
                .or_insert_with(|| default.clone());
        }
    }
    let all = Value::Object(all);
    let validated = tool.input.validate(&all);
    validated.map_err(|reason| format!("Invalid arguments: {reason}"))?;
    Ok(all)
}

fn texts<'r>(route: &'r Record, field: &str) -> impl Iterator<Item = &'r str> + use<'r> {
    let list = route.get(field).and_then(Value::as_array);
    list.into_iter().flatten().filter_map(Value::as_str)
}

fn method(tool: &Tool, route: &Record) -> Method {
    let of_route = match texts(route, "methods").collect::<Vec<_>>().as_slice() {
        [only] => Method::try_from(*only).ok(),
        _ => None,
    };
    let usual = if tool.body.is_some() {
        Method::POST
    } else {
        Method::GET
    };
    tool.method.clone().or(of_route).unwrap_or(usual)
}

fn host(tool: &Tool, route: &Record, of_client: HeaderValue) -> HeaderValue {
    let exact = texts(route, "hosts").find(|host| !host.contains('*'));
    let of_route = exact.and_then(|host| troop_stdx::header_value(host).ok());
    tool.host.clone().or(of_route).unwrap_or(of_client)
}

/// Returns the tool's absolute path, with its placeholders not yet filled in.
fn template(tool: &Tool, route: &Record) -> Result<String, String> {
    if tool.path.starts_with('/') {
        return Ok(tool.path.clone());
    }
    let is_unset = |field: &&str| route.get(*field).is_none_or(Value::is_null);
    let matches_all = ["paths", "expression", "match"].iter().all(is_unset);
    let prefix = texts(route, "paths").find(|path| path.starts_with('/'));
    let prefix = prefix.or(matches_all.then_some("/"));
    let prefix = prefix.ok_or("The tool needs an absolute path, because its route has no plain one")?;
    Ok(match tool.path.strip_prefix("./").unwrap_or(&tool.path) {
        "" | "." => prefix.to_owned(),
        rest => format!("{}/{rest}", prefix.trim_end_matches('/')),
    })
}

fn target(tool: &Tool, route: &Record, arguments: &Value) -> Result<String, String> {
    let (mut path, mut pairs) = (template(tool, route)?, Vec::<String>::new());
    for (name, values) in &tool.query {
        pairs.extend(
            values
                .iter()
                .map(|value| format!("{}={}", encoded(name), encoded(value))),
        );
    }
    // An object value expands to query arguments with arbitrary names, which must not override the fixed arguments.
    let is_free = |pair: &String| {
        let name = pair.split('=').next().unwrap_or_default();
        !tool
            .query
            .keys()
            .any(|fixed| encoded(fixed).eq_ignore_ascii_case(name))
    };
    for parameter in &tool.parameters {
        match (parameter.place, arguments.get(&parameter.argument)) {
            (Place::Query, Some(value)) => pairs.extend(parameter.pairs(value).into_iter().filter(is_free)),
            (Place::Path, Some(value)) => {
                let text = parameter.text(value);
                // `.` and `..` are also rejected as part of a value, because some upstreams decode slashes before they
                // resolve dot segments, and some ignore what follows a semicolon.
                if text.is_empty()
                    || text
                        .split(['/', '\\', ';'])
                        .any(|part| part == "." || part == "..")
                {
                    return Err(format!(
                        "Invalid arguments: {} is no path segment",
                        parameter.argument
                    ));
                }
                path = path.replace(&format!("{{{}}}", parameter.name), &encoded(&text));
            }
            _ => {}
        }
    }
    let path = utf8_percent_encode(&path, NOT_IN_PATH).to_string();
    Ok(if pairs.is_empty() {
        path
    } else {
        format!("{path}?{}", pairs.join("&"))
    })
}

fn add_arguments(tool: &Tool, arguments: &Value, headers: &mut HeaderMap) -> Result<(), String> {
    let mut cookies: Vec<String> = Vec::new();
    for parameter in &tool.parameters {
        let invalid = || format!("Invalid arguments: {} cannot be a header", parameter.argument);
        match (parameter.place, arguments.get(&parameter.argument)) {
            (Place::Cookie, Some(value)) => cookies.extend(parameter.pairs(value)),
            // A tool argument never overrides a header that the client or a plugin has set, so that the model cannot
            // choose its identity.
            (Place::Header, Some(value)) => {
                let name = HeaderName::try_from(&parameter.name).map_err(|_| invalid())?;
                let value = troop_stdx::header_value(parameter.text(value)).map_err(|_| invalid())?;
                if name == header::ACCEPT || !headers.contains_key(&name) {
                    headers.insert(name, value);
                }
            }
            _ => {}
        }
    }
    if !cookies.is_empty() {
        let mut all: Vec<&[u8]> = headers
            .get_all(header::COOKIE)
            .iter()
            .map(HeaderValue::as_bytes)
            .collect();
        all.extend(cookies.iter().map(String::as_bytes));
        let line = HeaderValue::from_bytes(&all.join(b"; ".as_slice()));
        headers.insert(header::COOKIE, line.map_err(|_| "Invalid arguments: a cookie")?);
    }
    Ok(())
}

/// Adds the headers that the route matches on, except those whose value is a regular expression.
fn add_route_headers(route: &Record, headers: &mut HeaderMap) {
    for (name, values) in route
        .get("headers")
        .and_then(Value::as_object)
        .into_iter()
        .flatten()
    {
        if let Some(value) = values[0].as_str().filter(|value| !value.starts_with("~*"))
            && let (Ok(name), Ok(value)) = (HeaderName::try_from(name), troop_stdx::header_value(value))
        {
            headers.entry(name).or_insert(value);
        }
    }
}

fn form(fields: &Map<String, Value>) -> String {
    let given = fields.iter().filter(|(_, value)| !value.is_null());
    let pairs = given.flat_map(|(name, value)| Style::Exploded.pairs(name, value));
    pairs.collect::<Vec<_>>().join("&")
}
