//! The plugins that decide about access, each with a configuration that some of the generated callers pass, and the servers
//! that they ask. A test of the bundled plugins checks that none is missing here.

use rand::{rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use troop_tests::{
    countries, http_server::HttpServer, identity_provider::IdentityProvider, tls_files::TlsFiles,
};

pub const NAMES: [&str; 25] = [
    "key-auth",
    "basic-auth",
    "hmac-auth",
    "jwt",
    "htpasswd-auth",
    "openid-connect",
    "oidc",
    "oidcify",
    "jwt-keycloak",
    "forward-auth",
    "ldap-auth",
    "mtls-auth",
    "oauth2",
    "acl",
    "opa",
    "ip-restriction",
    "country-restriction",
    "bot-detection",
    "ai-prompt-guard",
    "oas-validation",
    "request-validator",
    "standard-webhooks",
    "request-termination",
    "cors",
    "session",
];
pub const AUTHORITY: &str = "00000000-0000-4000-8000-000000000001";

pub struct Servers {
    /// The two applications. The first is also the server that `forward-auth` and `opa` ask.
    pub backends: [HttpServer; 2],
    pub provider: IdentityProvider,
    pub files: TlsFiles,
}

impl Servers {
    pub fn start() -> Self {
        let backend = || {
            HttpServer::start(|request| {
                let wanted = request.path().strip_prefix("/authorize/");
                let is_allowed = wanted.is_none_or(|wanted| request.header("x-pass") == Some(wanted));
                let headers = vec![
                    ("x-backend", "yes".to_owned()),
                    ("content-type", "application/json".to_owned()),
                ];
                let result = json!({"result": request.path().ends_with("/yes")}).to_string();
                if is_allowed {
                    (200, headers, result)
                } else {
                    (401, Vec::new(), String::new())
                }
            })
        };
        let files = TlsFiles::make();
        for (name, [first, second]) in DATABASES {
            std::fs::write(
                files.path(name),
                countries::database(&[("10.0.0.0/24", first), ("10.0.1.0/24", second)]),
            )
            .expect("a file");
        }
        Servers {
            backends: [backend(), backend()],
            provider: IdentityProvider::start(3_600),
            files,
        }
    }

    pub fn url(&self, backend: usize, path: &str) -> String {
        format!("http://{}{path}", self.backends[backend].address())
    }

    pub fn config(&self, plugin: &str, random: &mut StdRng) -> Value {
        let (issuer, port) = (self.provider.issuer(), self.backends[0].address().port());
        let discovery = format!("{issuer}/.well-known/openid-configuration");
        let variants = match plugin {
            "key-auth" | "basic-auth" => vec![json!({}), json!({}), json!({"anonymous": "guest"})],
            "hmac-auth" => vec![json!({}), json!({"clock_skew": 1e10}), json!({"clock_skew": 1e10, "enforce_headers": ["host"]})],
            "jwt" => vec![json!({}), json!({"claims_to_verify": ["exp"]})],
            "htpasswd-auth" => vec![json!({"htpasswd": HTPASSWD[0]})],
            "openid-connect" => vec![
                json!({"issuer": issuer, "auth_methods": ["bearer"], "client_id": ["a"]}),
                json!({"issuer": issuer, "auth_methods": ["bearer"], "scopes_required": ["a"], "audience_required": ["a"]}),
            ],
            "oidc" => vec![json!({
                "discovery": discovery, "client_id": "a", "client_secret": "b", "bearer_only": "yes", "bearer_jwt_auth_enable": "yes",
                "bearer_jwt_auth_signing_algs": ["EdDSA"],
            })],
            "oidcify" => vec![json!({
                "issuer": issuer, "client_id": "a", "client_secret": "b", "redirect_uri": "http://a.test/cb", "consumer_name": "ann",
                "redirect_unauthenticated": false, "bearer_jwt_allowed_auds": ["a"], "bearer_jwt_allowed_algs": ["EdDSA"],
            })],
            "jwt-keycloak" => vec![json!({"allowed_iss": [issuer]})],
            "forward-auth" => vec![json!({"url": self.url(0, "/authorize/a")})],
            "ldap-auth" => vec![json!({"ldap_host": "127.0.0.1", "ldap_port": 1, "base_dn": "dc=a", "attribute": "uid"})],
            "mtls-auth" => vec![json!({"ca_certificates": [AUTHORITY]})],
            "oauth2" => vec![json!({"enable_client_credentials": true})],
            "acl" => vec![json!({"allow": ["a"]}), json!({"deny": ["a"]}), json!({"allow": ["team"], "include_consumer_groups": true})],
            "opa" => ["yes", "no"].map(|path| json!({"opa_host": "127.0.0.1", "opa_port": port, "opa_path": format!("/v1/{path}")})).into(),
            "ip-restriction" => vec![json!({"allow": ["10.0.0.0/24"]}), json!({"deny": ["10.0.0.0/16"]}), json!({"allow": ["10.0.0.0/8"], "deny": ["10.0.1.1"]})],
            "country-restriction" => ["allow", "deny"].map(|list| json!({"database": self.files.path("a.mmdb"), list: ["DE"]})).into(),
            "bot-detection" => vec![json!({"deny": ["bad"]})],
            "ai-prompt-guard" => vec![json!({"deny_patterns": ["bad"]}), json!({"allow_patterns": ["good"]})],
            "oas-validation" => vec![json!({"api_spec": document("get"), "api_spec_encoded": false})],
            "request-validator" => vec![json!({"version": "draft4", "body_schema": SCHEMAS[0]})],
            "standard-webhooks" => vec![json!({"secret_v1": "a"})],
            "request-termination" => vec![json!({"status_code": 403}), json!({}), json!({"trigger": "x-tier"}), json!({"except_addresses": ["10.0.0.1"]})],
            "cors" => vec![json!({"origins": ["https://a.test"]})],
            _ => vec![json!({})],
        };
        variants.choose(random).expect("a variant").clone()
    }

    /// Returns the values for a field, or for the elements of a list, that make a difference to the generated callers.
    pub fn values(&self, plugin: &str, field: &str) -> Option<Vec<Value>> {
        let texts = |texts: &[&str]| Some(texts.iter().map(|text| json!(text)).collect());
        match (plugin, field) {
            (_, "anonymous" | "default_consumer" | "consumer_name") => texts(&["guest", "guest", "ann"]),
            ("ip-restriction", "allow" | "deny") | (_, "except_addresses") => {
                texts(&["10.0.0.0/24", "10.0.1.1", "10.0.0.0/8", "192.0.2.1", "0.0.0.0/0"])
            }
            ("bot-detection", _) | (_, "allow_patterns" | "deny_patterns") => texts(&["bad", "good"]),
            ("country-restriction", "allow" | "deny") => texts(&["DE", "FR", "ZZ"]),
            ("country-restriction", "database") => {
                Some(DATABASES.map(|(name, _)| json!(self.files.path(name))).into())
            }
            ("acl", "allow" | "deny") => texts(&["a", "b", "team"]),
            (_, "origins") => texts(&["https://a.test", "https://b.test", "*"]),
            (_, "key_names") => texts(&["apikey", "x-key"]),
            (_, "enforce_headers") => texts(&["host", "date"]),
            (_, "clock_skew" | "leeway") => Some(vec![json!(1), json!(100_000_000), json!(1e10)]),
            (_, "status_code") => Some(vec![json!(403), json!(503)]),
            (_, "trigger") => texts(&["x-tier"]),
            (_, "htpasswd") => texts(&HTPASSWD),
            (_, "filters" | "ignore_auth_filters") => texts(&["/a/x", "/b"]),
            (_, "body_schema") => texts(&SCHEMAS),
            (_, "api_spec") => Some(vec![json!(document("get")), json!(document("post"))]),
            (_, "opa_path") => texts(&["/v1/yes", "/v1/no"]),
            ("forward-auth", "url") => Some(
                ["a", "b"]
                    .map(|path| json!(self.url(0, &format!("/authorize/{path}"))))
                    .into(),
            ),
            (_, "issuer" | "allowed_iss" | "issuers_allowed") => {
                Some(vec![json!(self.provider.issuer()), json!("http://127.0.0.1:1")])
            }
            // No generated value may make the gateway call a server that the test has not started.
            _ if field.ends_with("host") => texts(&["127.0.0.1"]),
            _ if field.ends_with("port") => Some(vec![json!(1)]),
            _ if ["endpoint", "proxy", "uris", "discovery", "template"]
                .iter()
                .any(|end| field.ends_with(end)) =>
            {
                texts(&["http://127.0.0.1:1/a"])
            }
            _ => None,
        }
    }
}

/// The password of both users is `password`.
const HTPASSWD: [&str; 2] = [
    "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=",
    "bob:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=",
];
const DATABASES: [(&str, [&str; 2]); 2] = [("a.mmdb", ["DE", "FR"]), ("b.mmdb", ["FR", "DE"])];
const SCHEMAS: [&str; 2] = [r#"{"type": "object"}"#, r#"{"type": "array"}"#];

fn document(method: &str) -> String {
    let paths = json!({"/a": {method: {"responses": {"200": {"description": "a"}}}}});
    json!({"openapi": "3.0.0", "info": {"title": "a", "version": "1"}, "paths": paths}).to_string()
}
