//! The candidates for the value of a field. There are few, and they collide with the traffic: they are the headers, paths,
//! hosts and addresses of the callers, and the ports of the servers.
//!
//! A field that is not listed here gets the candidates of its type.

use super::{
    configuration::{AUTHORITY, CERTIFICATE},
    plugin_configs::api_document,
    schemas::{Shape, items, shape},
    servers::Servers,
};
use serde_json::{Value, json};

const HEADERS: [&str; 8] = [
    "x-tier",
    "x-new",
    "apikey",
    "Host",
    "Content-Length",
    "Content-Type",
    "Set-Cookie",
    "Transfer-Encoding",
];
const HEADER_PAIRS: [&str; 10] = [
    "x-new:a",
    "x-tier:x-new",
    "apikey:x-new",
    "Host:other.test",
    "Content-Length:1",
    "Content-Length:9000",
    "Content-Type:text",
    "Set-Cookie:x-new",
    "x-tier:Content-Length",
    "Transfer-Encoding:chunked",
];
const ADDRESSES: [&str; 5] = ["127.0.0.2", "127.0.0.3", "127.0.0.0/8", "10.0.0.0/8", "0.0.0.0/0"];
const SCRIPTS: [&str; 3] = [
    "local a = 1",
    "return kong.response.exit(403)",
    "kong.response.clear_header('set-cookie')",
];
/// As a timeout, 40 ends a backend's pause. As a size in bytes, 1000 lies between the bodies of the callers.
const NUMBERS: [f64; 6] = [0.0, 1.0, 3.0, 40.0, 1000.0, 1_000_000.0];

/// Where a value goes.
#[derive(Clone, Copy)]
pub struct Place<'a> {
    /// The name of the entity type or of the plugin.
    pub owner: &'a str,
    /// The name of the record that has the field, or an empty text at the top level.
    pub parent: &'a str,
    pub field: &'a str,
}

/// Returns the candidates for a field that holds a single value, or for an item of a list.
pub fn candidates(place: Place<'_>, schema: &Value, current: &Value, servers: &Servers) -> Vec<Value> {
    if schema["enum"].is_array() {
        return items(&schema["enum"])
            .filter(|value| !value.is_null())
            .cloned()
            .collect();
    }
    match shape(schema) {
        Shape::Boolean => vec![json!(true), json!(false)],
        Shape::Integer | Shape::Number => numbers(place, schema, current, servers),
        _ => {
            let texts = own_resources(place, servers);
            let texts = texts.unwrap_or_else(|| words(place).iter().map(|word| (*word).to_owned()).collect());
            texts.into_iter().map(Value::String).collect()
        }
    }
}

pub fn is_port(field: &str) -> bool {
    field == "port" || field.ends_with("_port")
}

pub fn is_host(field: &str) -> bool {
    field == "host" || field.ends_with("_host")
}

fn numbers(place: Place<'_>, schema: &Value, current: &Value, servers: &Servers) -> Vec<Value> {
    let field = place.field;
    let mut numbers = match field {
        _ if is_port(field) => servers
            .addresses()
            .iter()
            .map(|address| f64::from(address.port()))
            .collect(),
        _ if field.contains("status") || field.ends_with("_code") => vec![200.0, 302.0, 403.0, 404.0, 503.0],
        "interval" if place.owner == "upstreams" => vec![0.0, 0.1, 1000.0],
        "ttl" => vec![1.0, 1_000_000.0],
        _ => {
            let scaled = current
                .as_f64()
                .into_iter()
                .flat_map(|now| [(now / 2.0).floor(), now * 2.0]);
            NUMBERS.into_iter().chain(scaled).collect()
        }
    };
    let above = schema["exclusiveMinimum"].as_f64().map(|bound| bound + 1.0);
    let minimum = schema["minimum"].as_f64().or(above).unwrap_or(f64::MIN);
    let maximum = schema["maximum"].as_f64().unwrap_or(f64::MAX);
    numbers
        .iter_mut()
        .for_each(|number| *number = number.max(minimum).min(maximum));
    let as_json = |number: f64| {
        if number.fract() == 0.0 {
            json!(number as i64)
        } else {
            json!(number)
        }
    };
    numbers.into_iter().map(as_json).collect()
}

/// Returns the candidates for a field that names a server or a file.
fn own_resources(Place { owner, field, .. }: Place<'_>, servers: &Servers) -> Option<Vec<String>> {
    let file = |name: &str| servers.files.path(name).display().to_string();
    let read = |names: &[&str]| names.iter().map(|name| servers.files.read(name)).collect();
    let each = |text: fn(std::net::SocketAddr) -> String| servers.addresses().into_iter().map(text).collect();
    let url_endings = [
        "url",
        "endpoint",
        "_uri",
        "_uris",
        "_proxy",
        "issuer",
        "discovery",
        "allowed_iss",
    ];
    Some(match (owner, field) {
        ("file-log", "path") => vec![file("a.log"), file("b.log"), file("missing/a.log")],
        (_, "database") => vec![file("countries.mmdb"), file("missing.mmdb")],
        (_, "cafile" | "ca_cert_files") => vec![file("authorities.pem")],
        ("ca_certificates", "cert") => read(&["authorities.pem"]),
        (_, "ssl_trusted_certificate") => read(&["authorities.pem"]),
        (_, "cert" | "cert_alt") => read(&["shop.pem", "other.pem"]),
        ("certificates", "key" | "key_alt") | (_, "private_key") => read(&["shop.key", "other.key"]),
        (_, "api_spec") => vec![api_document("/page"), api_document("/other")],
        ("services", "url") => each(|address| format!("http://{address}")),
        // The targets of one upstream are one application, so no other application may become a target.
        (_, "target") => {
            let instances = servers.pool.iter().chain([&servers.slow, &servers.overloaded]);
            let addresses = instances
                .map(|instance| instance.address())
                .chain([servers.closed]);
            addresses.map(|address| address.to_string()).collect()
        }
        (_, "cluster_addresses" | "sentinel_addresses" | "nameserver" | "resolvers")
        | ("ai-mcp-proxy", "host") => each(|address| address.to_string()),
        (_, "port") => each(|address| address.port().to_string()),
        (_, "upstream_uri" | "api_endpoint") => return None,
        _ if url_endings.iter().any(|ending| field.ends_with(ending)) => vec![
            servers.third_party_url("/other"),
            servers.third_party_url("/broken"),
            format!("http://{}/a", servers.closed),
        ],
        _ => return None,
    })
}

fn words(Place { owner, parent, field }: Place<'_>) -> &'static [&'static str] {
    let is_removal = parent == "remove" || parent == "allow";
    let is_transformer = owner.contains("-transformer");
    match (owner, field) {
        (_, "tags") => &["a", "b"],
        (_, "anonymous" | "default_consumer" | "consumer_name") => &["guest", "anna", "nobody"],
        ("consumers", _) | (_, "username") => &["anna", "guest", "carl"],
        ("keyauth_credentials", "key") => &["key-of-anna", "key-of-carl"],
        ("acl", _) | (_, "group" | "groups" | "consumer_groups") => &["buyers", "staff", "team"],
        ("ip-restriction", "allow" | "deny") | (_, "except_addresses" | "address") => &ADDRESSES,
        ("routes", "ip") => &ADDRESSES,
        ("country-restriction", "allow" | "deny") => &["DE", "FR", "ZZ"],
        ("bot-detection", _) | (_, "allow_patterns" | "deny_patterns") => &["hello", "crawler"],
        ("pre-function" | "post-function", _) => &SCRIPTS,
        (_, "functions") => &[
            "return function(...) return ... end",
            "return function() error('a') end",
        ],
        (_, "custom_fields_by_lua") => &["return 1", "error('a')"],
        (_, "ca_certificates") => &[AUTHORITY],
        (_, "certificates" | "client_certificate_id" | "tls_client_auth_cert_id") => &[CERTIFICATE],
        (_, "origins" | "allowed_origins" | "location") => &["https://app.test", "https://other.test", "*"],
        ("routes", "service") => &["shop", "site", "balanced", "missing"],
        ("services", "host") | (_, "upstream_host") => &["127.0.0.1", "pool", "missing.test"],
        (_, "upstream_name") | ("upstreams", "name") => &["pool", "missing.test", "shop.test"],
        ("routes", "host")
        | ("snis", "name")
        | (_, "hosts" | "snis" | "domains" | "local_domains" | "hostname") => &["shop.test", "other.test"],
        _ if is_host(field) || field == "ip" => &["127.0.0.1"],
        (_, "method" | "methods" | "http_method") => &["GET", "POST", "HEAD"],
        (_, "http_path" | "opa_path") => &["/health", "/missing", "/broken", "/slow"],
        ("vaults", "name") => &["env"],
        ("vaults", "prefix") => &["own", "other"],
        ("plugins", "name") => &["key-auth", "request-termination", "correlation-id"],
        (_, "tls_server_name" | "dnsnames") => &["shop.test", "other.test"],
        ("routes", "paths" | "exact" | "prefix" | "starts_with" | "full" | "template" | "regex") => {
            &["/api", "/api/orders", "/public", "/pool", "/new", "/"]
        }
        (_, "uri" | "upstream_uri" | "filters" | "ignore_auth_filters" | "logout_uri_suffix") => {
            &["/page", "/v2"]
        }
        _ if field.ends_with("path") => &["/v2", "/page", "/"],
        (_, "body_schema" | "schema") => &[r#"{"type": "object"}"#, r#"{"type": "array"}"#],
        (_, "content_type" | "allowed_content_types") => &["application/json", "text/plain"],
        (_, "if_status" | "allow_status_codes") => &["200-299", "500-599"],
        (_, "htpasswd") => &["bert:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="],
        (_, "well_known_template") => &["%s/missing"],
        (_, "headers") if is_transformer && !is_removal => &HEADER_PAIRS,
        (_, "json" | "body" | "querystring") if is_transformer && is_removal => &["item", "apikey", "new"],
        (_, "json" | "body" | "querystring") if is_transformer => &["item:other", "new:a", "apikey:a"],
        (_, "value" | "values" | "condition") => &["gold", "1", "other.test"],
        (_, "key_names" | "trigger" | "clear") => &HEADERS,
        _ if field.contains("header") || parent.contains("header") => &HEADERS,
        ("routes", "name") if !parent.is_empty() => &HEADERS,
        _ => &["a", "x-tier"],
    }
}
