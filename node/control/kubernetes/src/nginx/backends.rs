//! Translates the annotations that control how a rule connects to its pods: protocol, TLS, timeouts, retries, buffering
//! and load balancing.

use super::{
    annotations::{Annotations, problem},
    context::{Context, field},
    paths,
};
use crate::{
    ingress_rule::{PathMatch, Rule},
    kong::certificates,
    model::Secret,
};
use serde_json::{Value, json};
use troop_schema::Record;

/// Each timeout of a route, its annotation, and ingress-nginx's default in seconds.
const TIMEOUTS: [(&str, &str, u32); 3] = [
    ("connect", "proxy-connect-timeout", 5),
    ("read", "proxy-read-timeout", 60),
    ("write", "proxy-send-timeout", 60),
];

pub const PASSTHROUGH: &str = "ssl-passthrough";
/// The read and write timeout with `ssl-passthrough`. ingress-nginx has no timeout for such connections, and they may
/// be idle for a long time.
const PASSTHROUGH_TIMEOUT_S: u32 = 3600;

/// The longest timeout that the route schema allows.
const TIMEOUT_MAX_MS: u32 = 2_147_483_646;
const RETRIES_MAX: u32 = 100;

pub fn apply(cx: &mut Context<'_, '_>, rule: &mut Rule) -> Result<(), String> {
    for (timeout, name, default_s) in TIMEOUTS {
        let is_unlimited = timeout != "connect" && cx.annotations.is_on(PASSTHROUGH);
        let default_s = if is_unlimited {
            PASSTHROUGH_TIMEOUT_S
        } else {
            default_s
        };
        let seconds = cx
            .number(name)
            .filter(|seconds| *seconds > 0)
            .unwrap_or(default_s);
        field(rule, "timeouts")[timeout] = json!(seconds.saturating_mul(1000).min(TIMEOUT_MAX_MS));
    }
    for (route_field, name) in [
        ("request_buffering", "proxy-request-buffering"),
        ("response_buffering", "proxy-buffering"),
    ] {
        if let Some(is_on) = cx.flag(name) {
            *field(rule, route_field) = json!(is_on && !is_grpc(cx.annotations));
        }
    }
    let mut fields = protocol(cx, rule)?;
    fields.extend(retries(cx).map(|retries| ("retries".to_owned(), json!(retries))));
    let upstream = balancing(cx, cx.annotations, rule);
    let is_by_cluster_ip = cx.flag("service-upstream").unwrap_or(false);
    if let Some(backend) = &mut rule.backend {
        backend.fields.extend(fields);
        backend.upstream.extend(upstream);
        backend.cluster_ip |= is_by_cluster_ip;
    }
    Ok(())
}

/// With `ssl-passthrough`, returns an extra rule that forwards gRPC requests over HTTP/2. In real passthrough the
/// client negotiates the HTTP version with the backend, and gRPC needs HTTP/2.
pub fn for_grpc_clients(cx: &Context<'_, '_>, rule: &Rule) -> Option<Rule> {
    let mut rule = (cx.annotations.is_on(PASSTHROUGH) && rule.closed.is_none()).then(|| rule.clone())?;
    rule.backend
        .as_mut()?
        .fields
        .insert("http2".to_owned(), json!(true));
    rule.headers
        .push(json!({ "name": "content-type", "regex": "^application/grpc($|[+;])" }));
    *field(&mut rule, "request_buffering") = json!(false);
    "grpc".clone_into(&mut rule.suffix);
    Some(rule)
}

pub fn is_grpc(annotations: Annotations<'_>) -> bool {
    let protocol = annotations.text("backend-protocol").unwrap_or_default();
    protocol.to_ascii_uppercase().starts_with("GRPC")
}

/// Returns the service fields for the backend's protocol and TLS settings.
fn protocol(cx: &mut Context<'_, '_>, rule: &Rule) -> Result<Record, String> {
    let mut name = cx.annotations.text("backend-protocol");
    if cx.annotations.flag(PASSTHROUGH)? == Some(true) {
        name = Some("HTTPS");
    }
    let Some(name) = name else {
        return Ok(Record::new());
    };
    let is_only_https = rule.route.get("protocols") == Some(&json!(["https"]));
    let has_tls = match name.to_ascii_uppercase().as_str() {
        "HTTP" | "GRPC" => false,
        "HTTPS" | "GRPCS" => true,
        "AUTO_HTTP" if is_only_https => true,
        _ => {
            let expected = "must be HTTP, HTTPS, GRPC or GRPCS, or AUTO_HTTP with a redirect to HTTPS";
            return Err(problem("backend-protocol", expected));
        }
    };
    let mut fields = if has_tls {
        tls(cx)?
    } else {
        json!({ "protocol": "http" })
    };
    if is_grpc(cx.annotations) {
        fields["http2"] = json!(true);
    }
    Ok(record(fields))
}

/// Returns the service fields for a TLS backend. Its certificate is verified unless `proxy-ssl-verify` is off.
fn tls(cx: &mut Context<'_, '_>) -> Result<Value, String> {
    const NAME: &str = "proxy-ssl-secret";
    let annotations = cx.annotations;
    let mut fields = json!({ "protocol": "https" });
    let verifies = annotations.flag("proxy-ssl-verify")?;
    if let Some(verifies) = verifies {
        fields["tls_verify"] = json!(verifies);
    }
    if verifies != Some(false)
        && let Some(depth) = annotations.number("proxy-ssl-verify-depth")?
    {
        fields["tls_verify_depth"] = json!(depth.max(1));
    }
    if let Some(name) = annotations.text("proxy-ssl-name") {
        fields["tls_server_name"] = json!(name);
    }
    if annotations.text(NAME).is_none() {
        return Ok(fields);
    }
    let secret = cx.named::<Secret>(cx.ingress, annotations, NAME)?;
    let unusable = |reason: String| problem(NAME, &format!("names a Secret that cannot be used: {reason}"));
    if secret.bytes("tls.key").is_some() {
        let id = certificates::certificate(cx.view, &secret.meta.namespace, &secret.meta.name, cx.out)
            .map_err(unusable)?;
        fields["client_certificate"] = json!({ "id": id });
    }
    // A Secret that holds only a client certificate leaves the CAs to the node, unless verification was asked for.
    if verifies.unwrap_or_else(|| secret.bytes("ca.crt").is_some()) {
        let ids = certificates::ca_certificates(
            &secret.reference(),
            secret.text("ca.crt").unwrap_or_default(),
            cx.out,
        );
        fields["ca_certificates"] = json!(ids.map_err(unusable)?);
    }
    Ok(fields)
}

fn retries(cx: &mut Context<'_, '_>) -> Option<u32> {
    let cases = cx.annotations.text("proxy-next-upstream").unwrap_or_default();
    if cases == "off" {
        return Some(0);
    }
    if cases
        .split_whitespace()
        .any(|case| !["error", "timeout"].contains(&case))
    {
        cx.warn(
            "proxy-next-upstream",
            "has cases other than `error` and `timeout`, which are ignored",
        );
    }
    // nginx's number includes the first attempt, and 0 means no limit.
    let tries = cx.number("proxy-next-upstream-tries")?;
    Some(tries.checked_sub(1).unwrap_or(RETRIES_MAX).min(RETRIES_MAX))
}

/// Returns the upstream fields for load balancing, or an empty record for round robin. For a canary's backend,
/// `annotations` are those of the canary Ingress.
pub fn balancing(cx: &mut Context<'_, '_>, annotations: Annotations<'_>, rule: &Rule) -> Record {
    let is_sticky =
        cx.or_warn(annotations.parsed("affinity", "cookie", |kind| (kind == "cookie").then_some(())));
    if is_sticky.is_some() {
        // A regex cannot be the cookie's path, because browsers would never send the cookie back.
        let is_cookie_path = |path: &&str| {
            let is_literal = path
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"/_-.".contains(&byte));
            is_literal && !(matches!(rule.path, PathMatch::Regex(_)) && path.contains('.'))
        };
        let path = annotations
            .text("session-cookie-path")
            .or(paths::written(rule).filter(is_cookie_path));
        return record(json!({
            "algorithm": "sticky-sessions",
            "sticky_sessions_cookie": annotations.text("session-cookie-name").unwrap_or("INGRESSCOOKIE"),
            "sticky_sessions_cookie_path": path.unwrap_or("/"),
        }));
    }
    let expected = "one of $request_uri, $uri, $remote_addr, $host, $http_NAME, $cookie_NAME and $arg_NAME";
    if let Some(mut fields) = cx.or_warn(annotations.parsed("upstream-hash-by", expected, hash_key)) {
        fields["algorithm"] = json!("consistent-hashing");
        return record(fields);
    }
    let fields = annotations.parsed("load-balance", "round_robin or ewma", |name| match name {
        "round_robin" => Some(Record::new()),
        "ewma" => Some(record(json!({ "algorithm": "latency" }))),
        _ => None,
    });
    cx.or_warn(fields).unwrap_or_default()
}

fn hash_key(text: &str) -> Option<Value> {
    let variable = text.strip_prefix('$')?;
    if !variable
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    {
        return None;
    }
    Some(match (variable, variable.split_once('_')) {
        ("request_uri" | "uri", _) => json!({ "hash_on": "path" }),
        ("remote_addr" | "binary_remote_addr", _) => json!({ "hash_on": "ip" }),
        ("host", _) => json!({ "hash_on": "header", "hash_on_header": "host" }),
        (_, Some(("http", name))) => json!({ "hash_on": "header", "hash_on_header": name.replace('_', "-") }),
        (_, Some(("cookie", name))) => json!({ "hash_on": "cookie", "hash_on_cookie": name }),
        (_, Some(("arg", name))) => json!({ "hash_on": "query_arg", "hash_on_query_arg": name }),
        _ => return None,
    })
}

fn record(fields: Value) -> Record {
    match fields {
        Value::Object(record) => record,
        _ => Record::new(),
    }
}
