//! A small identity provider for tests, served over real sockets. Tests can choose its keys and inspect the requests
//! that it received.

use super::test_client_key::merged;
use aws_lc_rs::{
    digest::{SHA256, digest},
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::Response;
use serde_json::{Value, json};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard},
};
use troop_jose::{KeySet, Token, VerifyingKey};
use troop_stdx::clock::now_s;
use troop_test_kit::{
    http_server::{HttpServer, response},
    received::Received,
};
use troop_web::query::{self, written};

pub(crate) struct TestProvider {
    pub issuer: String,
    state: Arc<Mutex<State>>,
    _server: HttpServer,
}

struct State {
    /// The provider's keys. The last key signs new tokens.
    keys: Vec<ProviderKey>,
    /// The target and form body of each request received so far.
    calls: Vec<String>,
    /// The arguments of each authorization request, by the code that was issued for it.
    codes: HashMap<String, HashMap<String, String>>,
    refreshes: u32,
    /// If set, every request gets this status and a body without an OAuth error.
    failure: Option<u16>,
    /// The public keys of clients.
    client_keys: Vec<Value>,
    /// Overrides for members of the discovery document.
    document: Value,
    /// Overrides for the claims of ID tokens.
    id_claims: Value,
    /// Overrides for members of the token response.
    tokens: Value,
    lifetime_s: u64,
}

struct ProviderKey {
    id: String,
    pair: EcdsaKeyPair,
    is_published: bool,
}

impl ProviderKey {
    fn new(id: &str, is_published: bool) -> Self {
        ProviderKey {
            id: id.to_owned(),
            pair: EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key"),
            is_published,
        }
    }

    fn jwk(&self) -> Value {
        let point = self.pair.public_key().as_ref();
        json!({
            "kty": "EC", "crv": "P-256", "use": "sig", "kid": self.id,
            "x": URL_SAFE_NO_PAD.encode(&point[1..33]), "y": URL_SAFE_NO_PAD.encode(&point[33..]),
        })
    }

    fn sign(&self, header: &Value, claims: &Value) -> String {
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let signed = format!("{}.{}", part(header), part(claims));
        let signature = self
            .pair
            .sign(&SystemRandom::new(), signed.as_bytes())
            .expect("a signature");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

impl TestProvider {
    pub async fn start() -> Self {
        let state = Arc::new(Mutex::new(State {
            keys: vec![ProviderKey::new("first", true)],
            calls: Vec::new(),
            codes: HashMap::new(),
            refreshes: 0,
            failure: None,
            client_keys: Vec::new(),
            document: json!({}),
            id_claims: json!({}),
            tokens: json!({}),
            lifetime_s: 300,
        }));
        let shared_state = Arc::clone(&state);
        let server = HttpServer::start(move |request| shared_state.lock().expect("a state").respond(request));
        TestProvider {
            issuer: format!("http://{}", server.address()),
            state,
            _server: server,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a state")
    }

    /// Returns an access token whose default claims are overridden by `changes`. A null removes a claim.
    pub fn token(&self, changes: Value) -> String {
        self.signed(json!({}), changes)
    }

    pub fn signed(&self, header: Value, changes: Value) -> String {
        self.state().token(&self.issuer, &header, &changes)
    }

    /// Signs with a new key from now on.
    pub fn rotate(&self, id: &str, is_published: bool) {
        self.state().keys.push(ProviderKey::new(id, is_published));
    }

    /// Removes all keys except the one that signs new tokens.
    pub fn withdraw_old_keys(&self) {
        let keys = &mut self.state().keys;
        keys.drain(..keys.len() - 1);
    }

    pub fn go_down(&self) {
        self.fail_with(Some(503));
    }

    /// Makes every request fail with this status, as a firewall or a proxy in front of the provider might.
    pub fn fail_with(&self, status: Option<u16>) {
        self.state().failure = status;
    }

    /// Registers a client's public key, so that assertions signed with it are accepted.
    pub fn register_key(&self, jwk: Value) {
        self.state().client_keys.push(jwk);
    }

    pub fn change_document(&self, changes: Value) {
        self.state().document = changes;
    }

    pub fn change_id_token(&self, changes: Value) {
        self.state().id_claims = changes;
    }

    pub fn change_tokens(&self, changes: Value) {
        self.state().tokens = changes;
    }

    /// Sets the `expires_in` that token responses report.
    pub fn set_lifetime(&self, lifetime_s: u64) {
        self.state().lifetime_s = lifetime_s;
    }

    /// Returns the requests received so far whose path begins with `path`.
    pub fn calls(&self, path: &str) -> Vec<String> {
        let state = self.state();
        state
            .calls
            .iter()
            .filter(|call| call.starts_with(path))
            .cloned()
            .collect()
    }

    /// Simulates a user's login at the authorization URL `url`, and returns the query of the callback.
    pub fn log_in(&self, url: &str) -> String {
        let (page, asked) = url.split_once('?').expect("a query");
        assert_eq!(page, format!("{}/auth", self.issuer));
        let asked: HashMap<_, _> = query::arguments(asked)
            .map(|argument| (argument.name, argument.value.expect("a value")))
            .collect();
        assert_eq!(asked["code_challenge_method"], "S256");
        let mut state = self.state();
        let code = format!("code-{}", state.codes.len());
        let returned = written(&[("code", &code), ("state", &asked["state"]), ("iss", &self.issuer)]);
        state.codes.insert(code, asked);
        returned
    }
}

impl State {
    fn token(&self, issuer: &str, header: &Value, changes: &Value) -> String {
        let key = self.keys.last().expect("a key");
        let header = merged(json!({"alg": "ES256", "typ": "at+jwt", "kid": key.id}), header);
        let now_s = now_s();
        let claims = json!({
            "iss": issuer, "sub": "ann", "aud": "api", "client_id": "shop", "scope": "read",
            "iat": now_s, "exp": now_s + 300,
        });
        key.sign(&header, &merged(claims, changes))
    }

    fn respond(&mut self, request: &Received) -> Response<Bytes> {
        let form = String::from_utf8_lossy(&request.body).into_owned();
        self.calls.push(format!("{} {form}", request.target));
        if let Some(status) = self.failure {
            return response(status, "<html>go away</html>");
        }
        let issuer = format!("http://{}", request.header("host").expect("a host"));
        let form: HashMap<_, _> = query::arguments(&form)
            .map(|argument| (argument.name, argument.value.unwrap_or_default()))
            .collect();
        let path = request.target.split('?').next().unwrap_or_default();
        let accepted = request.header("accept").unwrap_or_default();
        let (status, document) = match path {
            "/.well-known/openid-configuration" => (200, merged(document(&issuer), &self.document)),
            // Kubernetes refuses key set requests that do not accept this media type.
            "/jwks" if !accepted.contains("application/jwk-set+json") => (406, json!({})),
            "/jwks" => {
                let keys = self
                    .keys
                    .iter()
                    .filter(|key| key.is_published)
                    .map(ProviderKey::jwk);
                (200, json!({ "keys": keys.collect::<Vec<_>>() }))
            }
            "/token" => self.grant(&issuer, request, &form),
            "/introspect" if form["token"].starts_with("opaque") => (200, introspected(&form["token"])),
            "/introspect" => (200, json!({"active": false})),
            "/me" => (200, json!({"sub": "ann", "email": "ann@a.test"})),
            "/revoke" => (200, json!({})),
            _ => (404, json!({})),
        };
        response(status, document.to_string())
    }

    fn knows_client(&self, issuer: &str, request: &Received, form: &HashMap<String, String>) -> bool {
        let Some(assertion) = form.get("client_assertion") else {
            let secret = request.header("authorization").unwrap_or_default();
            // These are the Basic credentials `shop:secret` and `machine:secret`.
            return ["Basic c2hvcDpzZWNyZXQ=", "Basic bWFjaGluZTpzZWNyZXQ="].contains(&secret);
        };
        let token = Token::read(assertion).expect("a token");
        let is_for_us = token.claims["aud"] == format!("{issuer}/token")
            && token.claims["sub"] == form["client_id"].as_str()
            && token.claims["exp"].as_u64().expect("a time") > now_s();
        let mut keys = KeySet::default();
        keys.add(&json!({ "keys": self.client_keys })).expect("a JWK set");
        let secret = VerifyingKey::of_secret(b"secret", "HS256").expect("a key");
        let secret = (token.algorithm == "HS256").then_some(&secret);
        let mut keys = keys
            .candidates(token.header("kid"), token.algorithm)
            .chain(secret);
        is_for_us && keys.any(|key| key.verifies(token.signed, &token.signature))
    }

    fn grant(&mut self, issuer: &str, request: &Received, form: &HashMap<String, String>) -> (u16, Value) {
        let refused = |error: &str| (400, json!({ "error": error }));
        if !self.knows_client(issuer, request, form) {
            return (401, json!({"error": "invalid_client"}));
        }
        let mut id_claims = json!({"aud": "shop", "scope": null, "email": "ann@a.test"});
        match form["grant_type"].as_str() {
            "password" if form["password"] != "right" => return refused("invalid_grant"),
            "password" | "client_credentials" => {}
            "authorization_code" => {
                let Some(asked) = self.codes.remove(&form["code"]) else {
                    return refused("invalid_grant");
                };
                let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, form["code_verifier"].as_bytes()));
                if asked["code_challenge"] != challenge || asked["redirect_uri"] != form["redirect_uri"] {
                    return refused("invalid_grant");
                }
                id_claims["nonce"] = asked["nonce"].clone().into();
            }
            "refresh_token" if form["refresh_token"] == "refresh-lasting" => {}
            // Every other refresh token is single-use.
            "refresh_token" if form["refresh_token"] == format!("refresh-{}", self.refreshes) => {
                self.refreshes += 1;
            }
            _ => return refused("invalid_grant"),
        }
        let id_claims = merged(id_claims, &self.id_claims);
        let mut document = json!({
            "access_token": self.token(issuer, &json!({}), &json!({"jti": self.calls.len()})),
            "id_token": self.token(issuer, &json!({"typ": "JWT"}), &id_claims),
            "refresh_token": format!("refresh-{}", self.refreshes),
            "expires_in": self.lifetime_s,
        });
        if form["grant_type"] == "client_credentials" {
            // This grant has no user, so there is no ID token.
            document["id_token"] = Value::Null;
        }
        (200, merged(document, &self.tokens))
    }
}

/// The introspection response for a token that is `opaque`, followed by any overrides for the response in Base64.
fn introspected(token: &str) -> Value {
    let changes = URL_SAFE_NO_PAD.decode(&token["opaque".len()..]).expect("Base64");
    let changes = serde_json::from_slice(&changes).unwrap_or_else(|_| json!({}));
    let usual =
        json!({"active": true, "sub": "ann", "client_id": "shop", "scope": "read", "exp": now_s() + 300});
    merged(usual, &changes)
}

/// Returns an opaque token whose introspection response has these overrides.
pub(crate) fn opaque_token(changes: &Value) -> String {
    format!("opaque{}", URL_SAFE_NO_PAD.encode(changes.to_string()))
}

fn document(issuer: &str) -> Value {
    let url = |path: &str| format!("{issuer}/{path}");
    json!({
        "issuer": issuer, "jwks_uri": url("jwks"), "authorization_endpoint": url("auth"),
        "token_endpoint": url("token"), "introspection_endpoint": url("introspect"), "userinfo_endpoint": url("me"),
        "revocation_endpoint": url("revoke"), "end_session_endpoint": url("end"),
        "authorization_response_iss_parameter_supported": true,
    })
}
