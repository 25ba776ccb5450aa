//! The configurations with which instances of plugins start. Where the plugin allows it, the callers pass, so that a change
//! has something to break. A plugin that is not listed here gets values for its required fields from its schema.

use super::{configuration::AUTHORITY, servers::Servers};
use rand::{rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};

pub fn plugin_config(plugin: &str, servers: &Servers, random: &mut StdRng) -> Value {
    let url = servers.third_party_url("/a");
    let port = servers.third_party.address().port();
    let closed = servers.closed.port();
    let model = json!({"provider": "openai", "name": "m", "options": {"upstream_url": url}});
    let auth = json!({"header_name": "authorization", "header_value": "Bearer a"});
    let llm = json!({"route_type": "llm/v1/chat", "model": model, "auth": auth});
    let variants = match plugin {
        "acl" => vec![json!({"allow": ["buyers"]}), json!({"deny": ["banned"]})],
        "acme" => vec![json!({"account_email": "a@shop.test", "api_uri": url, "tos_accepted": true})],
        "ai-budget" => vec![json!({"budgets": [{"name": "a", "limit": 1_000_000_000}]})],
        "ai-mcp-proxy" => vec![
            json!({"mode": "conversion-only", "tools": [{"description": "a", "name": "a", "method": "GET", "path": "/page"}]}),
        ],
        "ai-prompt-decorator" => vec![json!({"prompts": {"prepend": [{"content": "a"}]}})],
        "ai-prompt-guard" => vec![
            json!({"deny_patterns": ["crawler"]}),
            json!({"allow_patterns": ["hello"]}),
        ],
        "ai-prompt-template" => vec![json!({"templates": [{"name": "a", "template": "{}"}]})],
        "ai-proxy" => vec![llm],
        "ai-proxy-advanced" => vec![json!({"targets": [llm]})],
        "ai-rate-limiting-advanced" => vec![
            json!({"llm_providers": [{"name": "openai", "limit": [1_000_000], "window_size": [60]}]}),
            json!({"policies": [{"limits": [{"limit": 1_000_000, "window_size": 60}]}]}),
        ],
        "ai-request-transformer" | "ai-response-transformer" => vec![json!({"prompt": "a", "llm": llm})],
        "aws-lambda" => vec![
            json!({"function_name": "a", "aws_region": "eu-west-1", "aws_key": "a", "aws_secret": "a", "host": "127.0.0.1"}),
        ],
        "azure-functions" => vec![json!({"appname": "a", "functionname": "a", "hostdomain": "missing.test"})],
        "basic-auth" | "jwt" | "key-auth" => vec![json!({}), json!({}), json!({"anonymous": "guest"})],
        "bot-detection" => vec![json!({}), json!({"deny": ["crawler"]})],
        "canary" => vec![json!({"percentage": 0, "upstream_host": "127.0.0.1", "upstream_port": closed})],
        "correlation-id" => vec![json!({}), json!({"echo_downstream": true})],
        "cors" => vec![
            json!({}),
            json!({"origins": ["https://app.test"], "credentials": true}),
        ],
        "country-restriction" => {
            vec![json!({"database": servers.files.path("countries.mmdb"), "deny": ["US"]})]
        }
        "exit-transformer" => vec![json!({"functions": ["return function(...) return ... end"]})],
        "file-log" => vec![json!({"path": servers.files.path("a.log")})],
        "forward-auth" => vec![json!({"url": url}), json!({"url": url, "forward_body": true})],
        "hmac-auth" => vec![json!({"anonymous": "guest"})],
        "htpasswd-auth" => vec![
            json!({"htpasswd": "anna:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\nbert:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="}),
        ],
        "http-log" | "zipkin" => vec![json!({"http_endpoint": url})],
        "ip-restriction" => vec![json!({"allow": ["127.0.0.0/8"]}), json!({"deny": ["10.0.0.0/8"]})],
        "jwt-keycloak" => vec![json!({"allowed_iss": [url], "anonymous": "guest"})],
        "ldap-auth" => vec![
            json!({"ldap_host": "127.0.0.1", "base_dn": "dc=a", "attribute": "uid", "anonymous": "guest"}),
        ],
        "mtls-auth" => vec![json!({"ca_certificates": [AUTHORITY], "anonymous": "guest"})],
        "oas-validation" => vec![json!({"api_spec": api_document("/page"), "api_spec_encoded": false})],
        "oauth2" => vec![json!({"enable_client_credentials": true, "anonymous": "guest"})],
        "oidc" => vec![json!({"discovery": url, "client_id": "a", "client_secret": "b", "filters": "/page"})],
        "oidcify" => vec![json!({
            "issuer": url, "redirect_uri": url, "client_id": "a", "client_secret": "b", "consumer_name": "anna",
            "skip_already_auth": true,
        })],
        "opa" => vec![json!({"opa_port": port, "opa_path": "/v1/a"})],
        "openid-connect" => vec![json!({"issuer": url, "auth_methods": ["bearer"], "anonymous": "guest"})],
        "opentelemetry" => vec![json!({"traces_endpoint": url})],
        "pre-function" | "post-function" => vec![json!({"access": ["local b = 2"]})],
        "proxy-cache" => vec![
            json!({"strategy": "memory"}),
            json!({"strategy": "memory", "cache_control": true}),
        ],
        "rate-limiting" => vec![
            json!({"hour": 100_000}),
            json!({"minute": 100_000, "limit_by": "ip"}),
            json!({"hour": 100_000, "policy": "redis", "redis": {"host": "127.0.0.1"}}),
        ],
        "rate-limiting-advanced" => vec![json!({"limit": [100_000], "window_size": [60]})],
        "redirect" => vec![json!({"location": "https://other.test"})],
        "request-size-limiting" => vec![
            json!({}),
            json!({"allowed_payload_size": 100_000, "size_unit": "bytes"}),
        ],
        "request-termination" => vec![
            json!({"trigger": "x-new"}),
            json!({"except_addresses": ["127.0.0.2", "127.0.0.3"]}),
            json!({"except_addresses": ["127.0.0.2"]}),
            json!({"status_code": 200, "message": "a"}),
        ],
        "request-transformer"
        | "request-transformer-advanced"
        | "response-transformer"
        | "response-transformer-advanced" => {
            vec![json!({}), json!({"add": {"headers": ["x-added:a"]}})]
        }
        "request-validator" => vec![json!({"version": "draft4", "body_schema": r#"{"type": "object"}"#})],
        "response-ratelimiting" => vec![json!({"limits": {"x-tier": {"hour": 100_000}}})],
        "route-by-header" => {
            vec![json!({"rules": [{"condition": {"x-tier": "silver"}, "upstream_name": "pool"}]})]
        }
        "route-transformer-advanced" => vec![json!({"path": "/page"})],
        "tcp-log" | "udp-log" => vec![json!({"host": "127.0.0.1", "port": port})],
        _ => vec![json!({})],
    };
    variants.choose(random).expect("a variant").clone()
}

/// Returns an OpenAPI document that allows `GET` and `POST` for one path below any route.
pub fn api_document(path: &str) -> String {
    let route = json!({"name": "route", "in": "path", "required": true, "schema": {"type": "string"}});
    let operation = json!({"parameters": [route], "responses": {"200": {"description": "a"}}});
    let paths = json!({format!("/{{route}}{path}"): {"get": operation, "post": operation}});
    json!({"openapi": "3.0.0", "info": {"title": "a", "version": "1"}, "paths": paths}).to_string()
}
