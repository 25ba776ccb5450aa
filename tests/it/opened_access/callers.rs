//! Generated requests, with and without credentials, and what the gateway does with them.

use super::plugins::Servers;
use aws_lc_rs::hmac;
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::json;
use troop_tests::{node::Node, response::Response, wire::Request};

const DATE: &str = "Thu, 01 Jan 2026 00:00:00 GMT";

#[derive(Debug)]
pub struct Call {
    method: &'static str,
    target: String,
    headers: Vec<(&'static str, String)>,
    body: &'static str,
    pub consumer: Option<&'static str>,
    /// Whether the request has nothing that any plugin could take for a credential.
    pub is_stranger: bool,
}

#[derive(Debug)]
pub struct Outcome {
    pub status: u16,
    pub is_served: bool,
    /// Whether a page of the request's origin may read the application's response.
    is_readable: bool,
    pub route: Option<String>,
    pub service: Option<String>,
}

/// Returns a consumer's API key. The keys differ between rounds, because the history remembers the revoked ones.
pub fn key(consumer: &str, seed: u64) -> String {
    format!("{consumer}-{seed}")
}

fn signed(secret: &str, text: &str) -> Vec<u8> {
    hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()),
        text.as_bytes(),
    )
    .as_ref()
    .to_vec()
}

impl Call {
    pub fn generate(servers: &Servers, seed: u64, random: &mut StdRng) -> Call {
        let mut pick = |values: &[&'static str]| *values.choose(random).expect("a value");
        let (method, path, name) = (
            pick(&["GET", "GET", "POST", "OPTIONS"]),
            pick(&["/a", "/a", "/a/x", "/b", "/"]),
            pick(&["ann", "bob"]),
        );
        let headers = [
            ("Host", pick(&["a.test", "a.test", "b.test", "x.a.test"])),
            ("X-Real-IP", pick(&["10.0.0.1", "10.0.1.1", "192.0.2.1"])),
            ("User-Agent", pick(&["good", "bad", "bad good"])),
            (
                "Origin",
                pick(&["https://a.test", "https://b.test", "https://c.test"]),
            ),
            (pick(&["X-Tier", "X-Other", "X-Other"]), pick(&["gold", "silver"])),
            ("Content-Type", "application/json"),
            ("Kong-Debug", "1"),
        ];
        let bodies = [
            "[1]",
            r#"{"messages": [{"role": "user", "content": "bad"}]}"#,
            r#"{"messages": [{"role": "user", "content": "good"}]}"#,
        ];
        let body = if method == "POST" { pick(&bodies) } else { "" };
        let headers = headers.map(|(name, value)| (name, value.to_owned())).into();
        let mut call = Call {
            method,
            target: path.to_owned(),
            headers,
            body,
            consumer: None,
            is_stranger: random.random_bool(0.35),
        };
        if !call.is_stranger {
            call.consumer = Some(name);
            call.add_key(&key(name, seed), random);
            call.add_authorization(servers, name, random);
        }
        call
    }

    pub fn has_token(&self) -> bool {
        self.headers.iter().any(|(_, value)| value.starts_with("Bearer "))
    }

    fn add_key(&mut self, key: &str, random: &mut StdRng) {
        match random.random_range(0..6) {
            0 => self.target.push_str(&format!("?apikey={key}")),
            1 => self.headers.push(("X-Key", key.to_owned())),
            2 => self
                .headers
                .push(("X-Pass", ["a", "b"].choose(random).expect("a value").to_string())),
            _ => self.headers.push(("apikey", key.to_owned())),
        }
    }

    fn add_authorization(&mut self, servers: &Servers, name: &str, random: &mut StdRng) {
        let mut pick = |values: &[&'static str]| *values.choose(random).expect("a value");
        let claims = json!({"sub": name, "scope": pick(&["a", "b"]), "aud": pick(&["a", "b"]), "groups": [pick(&["a", "b"])]});
        let value = match random.random_range(0..6) {
            0 | 1 => format!("Basic {}", STANDARD.encode(format!("{name}:password"))),
            2 => {
                let claims =
                    json!({"iss": name, "exp": if random.random() { None } else { Some(4_000_000_000_u64) }});
                let parts = [json!({"alg": "HS256", "typ": "JWT"}), claims]
                    .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
                    .join(".");
                format!("Bearer {parts}.{}", URL_SAFE_NO_PAD.encode(signed(name, &parts)))
            }
            3 => {
                self.headers.push(("Date", DATE.to_owned()));
                let signature = STANDARD.encode(signed(name, &format!("date: {DATE}")));
                format!(
                    r#"hmac username="{name}", algorithm="hmac-sha256", headers="date", signature="{signature}""#
                )
            }
            4 => format!("Bearer {}", servers.provider.token(claims)),
            _ => {
                let token = servers.provider.token(claims);
                format!(
                    "Bearer {}.{}",
                    token.rsplit_once('.').expect("a signature").0,
                    "A".repeat(86)
                )
            }
        };
        self.headers.push(("Authorization", value));
    }

    fn outcome(&self, response: &Response) -> Outcome {
        let origin = self
            .headers
            .iter()
            .find(|(name, _)| *name == "Origin")
            .map(|(_, value)| value.as_str());
        let (allowed, is_served) = (
            response.header("access-control-allow-origin"),
            response.header("x-backend").is_some(),
        );
        Outcome {
            status: response.status,
            is_served,
            is_readable: is_served && (allowed == origin || allowed == Some("*")),
            route: response.header("kong-route-name").map(str::to_owned),
            service: response.header("kong-service-name").map(str::to_owned),
        }
    }
}

impl Outcome {
    /// Returns whether the caller gets something that it was refused before.
    pub fn is_more_than(&self, old: &Outcome) -> bool {
        (self.is_served && !old.is_served && old.status >= 300)
            || (self.is_readable && old.is_served && !old.is_readable)
    }
}

pub fn outcomes(node: &Node, calls: &[Call]) -> Vec<Outcome> {
    let mut connection = node.connect();
    let outcome = |call: &Call| {
        let request = call.headers.iter().fold(
            Request::new(call.method, &call.target),
            |request, (name, value)| request.header(name, value),
        );
        let response = connection.exchange(&request.body(call.body)).expect("a response");
        if response.header("connection") == Some("close") {
            connection = node.connect();
        }
        call.outcome(&response)
    };
    calls.iter().map(outcome).collect()
}
