//! A client with a credential of any kind, and everything that it can obtain with it.

use crate::ended_streams::echoes;
use aws_lc_rs::hmac;
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use serde_json::{Value, json};
use std::time::Duration;
use troop_tests::{
    deadline::try_within,
    node::Node,
    origin::Origin,
    response::Response,
    wire::{Connection, Request},
};

pub struct Kind {
    pub plugin: &'static str,
    pub entity: &'static str,
    /// The last part of the path of a consumer's credentials.
    pub path: &'static str,
}

const fn kind(plugin: &'static str, entity: &'static str, path: &'static str) -> Kind {
    Kind { plugin, entity, path }
}

pub static KINDS: [Kind; 5] = [
    kind("key-auth", "keyauth_credentials", "key-auth"),
    kind("basic-auth", "basicauth_credentials", "basic-auth"),
    kind("hmac-auth", "hmacauth_credentials", "hmac-auth"),
    kind("jwt", "jwt_secrets", "jwt"),
    kind("oauth2", "oauth2_credentials", "oauth2"),
];

const DATE: &str = "Thu, 01 Jan 2026 00:00:00 GMT";
/// Streams end at the next review, and those of a deleted token at the third. The rest is for a busy machine.
const STREAMS_END_WITHIN: Duration = Duration::from_secs(10);

pub type Headers = Vec<(&'static str, String)>;

impl Kind {
    pub fn record(&self, name: &str, secret: &str) -> Value {
        match self.plugin {
            "key-auth" => json!({"key": format!("{name}-{secret}")}),
            "basic-auth" => json!({"username": name, "password": secret}),
            "hmac-auth" => json!({"username": name, "secret": secret}),
            "jwt" => json!({"key": name, "secret": secret}),
            _ => {
                json!({"name": name, "client_id": name, "client_secret": secret, "hash_secret": false, "redirect_uris": ["http://a.test/"]})
            }
        }
    }

    fn config(&self) -> Value {
        match self.plugin {
            "hmac-auth" => json!({"anonymous": "guest", "clock_skew": 2_000_000_000}),
            "oauth2" => {
                json!({"anonymous": "guest", "enable_password_grant": true, "enable_authorization_code": true, "provision_key": "pk"})
            }
            _ => json!({"anonymous": "guest"}),
        }
    }

    fn headers(&self, name: &str, secret: &str) -> Headers {
        let signed = |text: &str| {
            hmac::sign(
                &hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()),
                text.as_bytes(),
            )
        };
        let authorization = match self.plugin {
            "key-auth" => return vec![("apikey", format!("{name}-{secret}"))],
            "basic-auth" => format!("Basic {}", STANDARD.encode(format!("{name}:{secret}"))),
            "hmac-auth" => {
                let signature = STANDARD.encode(signed(&format!("date: {DATE}")));
                format!(
                    r#"hmac username="{name}", algorithm="hmac-sha256", headers="date", signature="{signature}""#
                )
            }
            _ => {
                let parts = [json!({"alg": "HS256", "typ": "JWT"}), json!({"iss": name})];
                let text = parts
                    .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
                    .join(".");
                format!("Bearer {text}.{}", URL_SAFE_NO_PAD.encode(signed(&text)))
            }
        };
        vec![("Authorization", authorization), ("Date", DATE.to_owned())]
    }
}

/// Returns a file with sessions of both storages, a cache and the rotation of keys behind one kind of authentication.
pub fn site(origin: &Origin, kind: &Kind) -> Value {
    let route = |name: &str, storage: &str, more: Option<Value>| {
        let session =
            json!({"name": "session", "config": {"secret": "s", "storage": storage, "cookie_name": storage}});
        json!({"name": name, "paths": [format!("/{name}")], "plugins": Vec::from_iter([session].into_iter().chain(more))})
    };
    let cache = json!({"name": "proxy-cache", "config": {"strategy": "memory"}});
    let routes = [
        route("cookie", "cookie", None),
        route("kong", "kong", None),
        route("cached", "cookie", Some(cache)),
        route("keys", "cookie", Some(json!({"name": "key-self-service"}))),
    ];
    let mut authentication = json!({"name": kind.plugin, "config": kind.config()});
    if kind.plugin == "oauth2" {
        authentication["config"]["accept_http_if_already_terminated"] = json!(true);
    }
    json!({
        "_format_version": "3.0",
        "services": [{"name": "site", "url": format!("http://{}", origin.address()), "routes": routes}],
        "consumers": [{"username": "guest", "plugins": [{"name": "request-termination", "config": {"status_code": 401}}]}],
        "plugins": [authentication],
    })
}

pub fn with(request: Request, headers: &Headers) -> Request {
    headers
        .iter()
        .fold(request, |request, (name, value)| request.header(name, value))
}

pub fn cookie_of(response: &Response) -> Headers {
    let cookie = response.required_header("Set-Cookie").split(';').next();
    vec![("Cookie", cookie.expect("a cookie").to_owned())]
}

pub fn websocket(node: &Node, path: &str, headers: &Headers) -> Connection {
    let request = with(Request::get(path), headers)
        .header("Connection", "Upgrade")
        .header("Upgrade", "websocket")
        .header("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ==");
    let mut connection = node.connect();
    connection.send(&request).expect("a connection");
    assert_eq!(connection.receive_head().expect("a connection").status, 101);
    connection
}

pub fn ends(socket: &mut Connection) -> bool {
    try_within(STREAMS_END_WITHIN, || (!echoes(socket)).then_some(()).ok_or(())).is_ok()
}

/// Calls an endpoint of `oauth2` as the application `name`.
pub fn oauth(node: &Node, endpoint: &str, (name, secret): (&str, &str), more: Value) -> Response {
    let usual = json!({"client_id": name, "client_secret": secret, "provision_key": "pk", "authenticated_userid": "u"});
    let request =
        Request::new("POST", &format!("/cookie/oauth2/{endpoint}")).header("X-Forwarded-Proto", "https");
    node.proxy(&request.json(&troop_tests::admin::merged(usual, more)))
}

pub fn bearer(tokens: &Value) -> Headers {
    vec![(
        "Authorization",
        format!("Bearer {}", tokens["access_token"].as_str().expect("a token")),
    )]
}

pub struct Client<'a> {
    node: &'a Node,
    kind: &'static Kind,
    name: String,
    secret: String,
    /// What a request may show, with its name and its path.
    proofs: Vec<(&'static str, &'static str, Headers)>,
    streams: Vec<(&'static str, Connection)>,
    /// The requests that exchange a refresh token and a code for new tokens.
    exchanges: Vec<(&'static str, Value)>,
}

impl<'a> Client<'a> {
    pub fn obtain_all(node: &'a Node, kind: &'static Kind, name: &str, secret: &str) -> Self {
        let mut exchanges = Vec::new();
        let own = if kind.plugin == "oauth2" {
            let issue = || {
                oauth(node, "token", (name, secret), json!({"grant_type": "password"}))
                    .expecting(200)
                    .json()
            };
            exchanges.push((
                "refresh token",
                json!({"grant_type": "refresh_token", "refresh_token": issue()["refresh_token"]}),
            ));
            let redirect = oauth(
                node,
                "authorize",
                (name, secret),
                json!({"response_type": "code"}),
            )
            .json();
            let code = redirect["redirect_uri"]
                .as_str()
                .and_then(|url| url.split("code=").nth(1));
            exchanges.push(("code", json!({"grant_type": "authorization_code", "code": code})));
            bearer(&issue())
        } else {
            kind.headers(name, secret)
        };
        let get = |path, headers| node.proxy(&with(Request::get(path), headers)).expecting(200);
        let (cookie, stored) = (cookie_of(&get("/cookie", &own)), cookie_of(&get("/kong", &own)));
        get("/cached", &own);
        get("/cached", &cookie);
        let streams = vec![
            ("stream", websocket(node, "/cookie", &own)),
            ("stream of a session", websocket(node, "/cookie", &cookie)),
        ];
        let proofs = vec![
            ("token or secret", "/cookie", own.clone()),
            ("cached page", "/cached", own),
            ("session", "/cookie", cookie.clone()),
            ("stored session", "/kong", stored),
            ("cached page of a session", "/cached", cookie.clone()),
            ("list of keys", "/keys", cookie),
        ];
        let (name, secret) = (name.to_owned(), secret.to_owned());
        Client {
            node,
            kind,
            name,
            secret,
            proofs,
            streams,
            exchanges,
        }
    }

    fn admits(&self, path: &str, headers: &Headers) -> bool {
        self.node.proxy(&with(Request::get(path), headers)).status == 200
    }

    pub fn is_admitted(&self) -> bool {
        match self.kind.plugin {
            "oauth2" => {
                oauth(
                    self.node,
                    "token",
                    (&self.name, &self.secret),
                    json!({"grant_type": "password"}),
                )
                .status
                    == 200
            }
            _ => self.admits("/cookie", &self.proofs[0].2),
        }
    }

    /// Returns each thing's name and whether it works, apart from the streams. The thief may know the new secret too.
    fn try_all(&self, secret: &str) -> Vec<(&'static str, bool)> {
        let mut found = Vec::from_iter(
            self.proofs
                .iter()
                .map(|(name, path, headers)| (*name, self.admits(path, headers))),
        );
        for (name, parameters) in &self.exchanges {
            found.push((
                name,
                oauth(self.node, "token", (&self.name, secret), parameters.clone()).status == 200,
            ));
        }
        let rotation = with(Request::new("POST", "/keys"), &self.proofs[2].2);
        found.push(("rotation by a session", self.node.proxy(&rotation).status == 201));
        found
    }

    pub fn working_after_revocation(&mut self) -> Vec<String> {
        let mut found = self.try_all("second");
        found.extend(
            self.streams
                .iter_mut()
                .map(|(name, socket)| (*name, !ends(socket))),
        );
        found
            .into_iter()
            .filter(|(_, works)| *works)
            .map(|(name, _)| name.to_owned())
            .collect()
    }

    pub fn broken(&mut self) -> Vec<&'static str> {
        let mut found = Vec::from_iter(
            self.streams
                .iter_mut()
                .map(|(name, socket)| (*name, echoes(socket))),
        );
        found.extend(self.try_all(&self.secret));
        found
            .into_iter()
            .filter(|(_, works)| !works)
            .map(|(name, _)| name)
            .collect()
    }
}
