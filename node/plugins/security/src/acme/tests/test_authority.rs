//! A mock ACME CA, which issues a certificate after it has checked the challenge response of every node.

use super::Acme;
use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::{HeaderValue, Response};
use rcgen::{BasicConstraints, CertificateParams, CertificateSigningRequestParams, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use troop_plugin_api::Plugin as _;
use troop_test_kit::{
    http_server::{HttpServer, response},
    received::Received,
};

pub(super) struct TestAuthority {
    server: HttpServer,
    accounts: Arc<Mutex<Accounts>>,
    orders: Arc<Mutex<Vec<Order>>>,
}

#[derive(Default)]
struct Accounts {
    made: usize,
    are_known: bool,
    /// The responses that are replaced with a 503 after the CA has acted, as the path and whether it has `Retry-After`.
    lost_responses: Vec<(&'static str, bool)>,
}

struct Order {
    name: String,
    status: &'static str,
    certificate: String,
}

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    nodes: Arc<Vec<Acme>>,
    /// The only challenge type that this CA lets succeed.
    accepts: &'static str,
    accounts: Arc<Mutex<Accounts>>,
    orders: Arc<Mutex<Vec<Order>>>,
}

const TOKEN: &str = "token-of-order";

impl TestAuthority {
    pub async fn start(nodes: &Arc<Vec<Acme>>, accepts: &'static str) -> Self {
        let accounts: Arc<Mutex<Accounts>> = Arc::default();
        let orders: Arc<Mutex<Vec<Order>>> = Arc::default();
        let mut parameters = CertificateParams::new(Vec::new()).expect("parameters");
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = Authority {
            issuer: Issuer::new(
                parameters,
                KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"),
            ),
            nodes: Arc::clone(nodes),
            accepts,
            accounts: Arc::clone(&accounts),
            orders: Arc::clone(&orders),
        };
        TestAuthority {
            server: HttpServer::start(move |request| authority.respond_or_fail(request)),
            accounts,
            orders,
        }
    }

    pub fn directory(&self) -> String {
        format!("http://{}/directory", self.server.address())
    }

    pub fn orders(&self) -> usize {
        self.orders.lock().expect("orders").len()
    }

    pub fn lose_responses(&self, responses: Vec<(&'static str, bool)>) {
        self.accounts.lock().expect("accounts").lost_responses = responses;
    }

    /// How many accounts were made.
    pub fn accounts(&self) -> usize {
        self.accounts.lock().expect("accounts").made
    }

    /// Makes the CA forget all accounts, as if it had been reinstalled.
    pub fn forget_accounts(&self) {
        self.accounts.lock().expect("accounts").are_known = false;
    }
}

impl Authority {
    fn respond_or_fail(&self, request: &Received) -> Response<Bytes> {
        let mut answer = self.respond(request);
        let lost = &mut self.accounts.lock().expect("accounts").lost_responses;
        if let Some((_, asks_for_a_pause)) = lost.pop_if(|(path, _)| request.target.starts_with(*path)) {
            answer = response(503, problem("serverInternal", "try again").to_string());
            answer
                .headers_mut()
                .extend(asks_for_a_pause.then(|| (http::header::RETRY_AFTER, HeaderValue::from(0))));
        }
        answer
    }

    fn respond(&self, request: &Received) -> Response<Bytes> {
        let base = format!("http://{}", request.header("host").expect("a host"));
        let payload = if request.body.is_empty() {
            Value::Null
        } else {
            payload(request)
        };
        let mut orders = self.orders.lock().expect("orders");
        let (path, number) = match request.target.trim_start_matches('/').split_once('/') {
            Some((path, number)) => (path, number.parse::<usize>().expect("a number")),
            None => (request.target.trim_start_matches('/'), orders.len()),
        };
        let url = |path: &str| format!("{base}/{path}/{number}");
        let (status, document) = match path {
            "directory" => (
                200,
                json!({
                    "newNonce": format!("{base}/nonce"), "newAccount": format!("{base}/account"),
                    "newOrder": format!("{base}/order"), "revokeCert": format!("{base}/revoke"),
                    "keyChange": format!("{base}/change"),
                }),
            ),
            "nonce" => (200, json!({})),
            "account" => {
                let mut accounts = self.accounts.lock().expect("accounts");
                (accounts.made, accounts.are_known) = (accounts.made + 1, true);
                (201, json!({"status": "valid"}))
            }
            "order" if !self.accounts.lock().expect("accounts").are_known => {
                (400, problem("accountDoesNotExist", "no such account"))
            }
            "order" if request.target == "/order" => {
                orders.push(Order {
                    name: payload["identifiers"][0]["value"]
                        .as_str()
                        .expect("a name")
                        .to_owned(),
                    status: "pending",
                    certificate: String::new(),
                });
                (201, order(&orders[number], &url))
            }
            "order" => (200, order(&orders[number], &url)),
            "authorization" => (
                200,
                json!({
                    "identifier": {"type": "dns", "value": orders[number].name}, "status": "pending",
                    "challenges": (["http-01", "tls-alpn-01"].map(|kind| {
                        let is_refused = kind == "tls-alpn-01" && orders[number].status == "invalid";
                        challenge(kind, &url(kind), is_refused)
                    })),
                }),
            ),
            "http-01" | "tls-alpn-01" => {
                let is_met = path == self.accepts
                    && self
                        .nodes
                        .iter()
                        .all(|node| is_proven(node, path, &orders[number].name));
                // A failed http-01 is reported immediately, as by step-ca. Other failures are reported later, as by
                // Let's Encrypt.
                let is_refused = !is_met && path == "http-01";
                orders[number].status = match (is_met, is_refused) {
                    (true, _) => "ready",
                    (_, true) => "pending",
                    (_, false) => "invalid",
                };
                (200, challenge(path, &url(path), is_refused))
            }
            "finalize" => {
                let request = payload["csr"].as_str().expect("a request");
                let request = URL_SAFE_NO_PAD.decode(request).expect("Base64");
                let request = CertificateSigningRequestParams::from_der(&request.into()).expect("a request");
                orders[number].certificate = request.signed_by(&self.issuer).expect("a certificate").pem();
                orders[number].status = "valid";
                (200, order(&orders[number], &url))
            }
            "certificate" => {
                let mut response = response(200, orders[number].certificate.clone());
                response
                    .headers_mut()
                    .insert("replay-nonce", HeaderValue::from_static("n"));
                return response;
            }
            _ => (404, json!({})),
        };
        let mut response = response(status, document.to_string());
        let headers = response.headers_mut();
        headers.insert("replay-nonce", HeaderValue::from_static("n"));
        let place = if path == "order" {
            url("order")
        } else {
            format!("{base}/account")
        };
        headers.insert("location", place.parse().expect("a URL"));
        response
    }
}

fn payload(request: &Received) -> Value {
    let payload = request.json()["payload"].as_str().expect("a payload").to_owned();
    let payload = URL_SAFE_NO_PAD.decode(payload).expect("Base64");
    serde_json::from_slice(&payload).unwrap_or_default()
}

fn order(order: &Order, url: &dyn Fn(&str) -> String) -> Value {
    json!({
        "status": order.status, "identifiers": [{"type": "dns", "value": order.name}],
        "authorizations": [url("authorization")], "finalize": url("finalize"),
        "certificate": (order.status == "valid").then(|| url("certificate")),
    })
}

fn challenge(kind: &str, url: &str, is_refused: bool) -> Value {
    let error = is_refused.then(|| problem("connection", &format!("no {kind} for you")));
    json!({"type": kind, "url": url, "token": TOKEN, "status": "pending", "error": error})
}

fn problem(kind: &str, detail: &str) -> Value {
    json!({"type": format!("urn:ietf:params:acme:error:{kind}"), "detail": detail})
}

/// Checks a node's challenge response as the CA would, but by calling the node directly instead of over a socket.
fn is_proven(node: &Acme, kind: &str, name: &str) -> bool {
    let authorization = node.known.authorization(TOKEN).unwrap_or_default();
    let is_answer = authorization.starts_with(TOKEN) && authorization.len() > TOKEN.len() + 40;
    if kind == "http-01" {
        return is_answer;
    }
    let certificate = node
        .certificate_source()
        .and_then(|source| source.challenge(name));
    let certificate = certificate.expect("a certificate");
    let hash = digest(&SHA256, authorization.as_bytes());
    is_answer
        && certificate.cert[0]
            .windows(32)
            .any(|bytes| bytes == hash.as_ref())
}
