//! A node with two users who can authenticate in every way. They are consumers only for the plugins that need that.

use super::{SECRET, add_plugin, create, signature, with_hmac};
use crate::plugin_chain::callers::authorizer;
use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
};
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use rustls::{
    ClientConfig, ClientConnection, ConfigBuilder, RootCertStore, StreamOwned,
    client::WantsClientCert,
    crypto::aws_lc_rs::default_provider,
    pki_types::{PrivateKeyDer, ServerName, pem::PemObject as _},
};
use serde_json::{Value, json};
use std::{
    cell::RefCell,
    collections::HashMap,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    sync::Arc,
};
use troop_tests::{
    cookie_jar::CookieJar,
    deadline::DEADLINE,
    http_server::HttpServer,
    identity_provider::IdentityProvider,
    listener::Listener,
    node::Node,
    ports,
    response::Response,
    tls_files::TlsFiles,
    wire::{self, Request},
};

pub const USERS: [&str; 2] = ["ann", "bob"];

/// A third user. Where credentials belong to consumers, this user's are further credentials of `ann`.
pub const SECOND_LOGIN: &str = "ann2";

pub struct Logins {
    pub node: Node,
    /// Two listeners without TLS.
    pub plain: [SocketAddr; 2],
    /// Two listeners with TLS and HTTP/3.
    pub tls: [SocketAddr; 2],
    files: TlsFiles,
    ca_id: Value,
    authorizer: HttpServer,
    directory: Listener,
    provider: IdentityProvider,
    /// In place of the provider's own, whose algorithm `jwt-keycloak` does not have.
    key: EcdsaKeyPair,
    /// By user. The cache keeps sessions apart, so each user logs in once.
    jars: RefCell<HashMap<String, CookieJar>>,
    /// The provider's tokens by user. Each signature would differ from the last.
    tokens: RefCell<HashMap<String, String>>,
}

impl Logins {
    /// The route `/login` to `service` begins sessions.
    pub fn start(service: SocketAddr) -> Self {
        Logins::start_with(service, &[])
    }

    pub fn start_with(service: SocketAddr, settings: &[(&str, &str)]) -> Self {
        let (files, plain, tls) = (
            TlsFiles::make(),
            [ports::free(), ports::free()],
            [ports::free(), ports::free()],
        );
        let listeners = format!(
            "{}, {}, {} ssl quic, {} ssl quic",
            plain[0], plain[1], tls[0], tls[1]
        );
        let node = Node::single(&[settings, &[("proxy_listen", &listeners)]].concat());
        files.add("node", "node.test");
        let own =
            json!({"cert": files.read("node.pem"), "key": files.read("node.key"), "snis": ["node.test"]});
        create(&node, "/certificates", own);
        let ca_id = create(
            &node,
            "/ca_certificates",
            json!({"cert": files.read("authorities.pem")}),
        );
        create(&node, "/consumers", json!({"username": "everybody"}));
        for user in USERS {
            files.add(user, user);
            create(&node, "/consumers", json!({"username": user}));
            add_credentials(&node, user, user);
        }
        files.add(SECOND_LOGIN, SECOND_LOGIN);
        add_credentials(&node, USERS[0], SECOND_LOGIN);
        node.admin().publish("login", service, "/login");
        add_plugin(&node, "login", "key-auth", &json!({}));
        add_plugin(&node, "login", "session", &json!({"secret": SECRET}));

        let provider = IdentityProvider::start(3600);
        let key = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key");
        let point: &[u8] = key.public_key().as_ref();
        let [x, y] = [&point[1..33], &point[33..]].map(|part| URL_SAFE_NO_PAD.encode(part));
        let keys = json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": "k", "x": x, "y": y}]});
        provider.answer("/keys", Some((200, &keys.to_string())));
        Logins {
            node,
            plain,
            tls,
            files,
            ca_id,
            authorizer: authorizer(),
            directory: directory(),
            provider,
            key,
            jars: RefCell::default(),
            tokens: RefCell::default(),
        }
    }

    /// Configurations by plugin.
    pub fn configs(&self) -> Value {
        let (authorizer, directory) = (self.authorizer.address(), self.directory.address());
        let issuer = self.provider.issuer();
        let htpasswd = [USERS[0], USERS[1], SECOND_LOGIN].map(|user| format!("{user}:{{PLAIN}}{SECRET}"));
        json!({
            "basic-auth": {},
            "forward-auth": {"url": format!("http://{authorizer}/"), "response_headers": ["X-User"]},
            "hmac-auth": {"clock_skew": 2_000_000_000},
            "htpasswd-auth": {"htpasswd": htpasswd.join("\n")},
            "jwt": {},
            "jwt-keycloak": {"allowed_iss": [issuer], "algorithm": "ES256"},
            "key-auth": {},
            "ldap-auth": {
                "ldap_host": directory.ip(), "ldap_port": directory.port(), "base_dn": "dc=test", "attribute": "uid",
                "header_type": "basic",
            },
            "mtls-auth": {"ca_certificates": [self.ca_id], "skip_consumer_lookup": true},
            "oauth2": {"enable_client_credentials": true, "global_credentials": true},
            "oidc": {
                "discovery": format!("{issuer}/.well-known/openid-configuration"), "client_id": "shop",
                "client_secret": SECRET, "bearer_only": "yes", "bearer_jwt_auth_enable": "yes",
                "bearer_jwt_auth_signing_algs": ["ES256"],
            },
            "oidcify": {
                "issuer": issuer, "client_id": "shop", "client_secret": SECRET, "redirect_uri": "https://node.test/back",
                "consumer_name": "everybody", "bearer_jwt_allowed_auds": ["shop"], "bearer_jwt_allowed_algs": ["ES256"],
            },
            "opa": {"opa_host": authorizer.ip(), "opa_port": authorizer.port(), "opa_path": "/allow"},
            "openid-connect": {"issuer": issuer, "client_id": ["shop"], "auth_methods": ["bearer"]},
            "session": {"secret": SECRET},
        })
    }

    /// Sends a request with the user's credential for this plugin.
    pub fn send(&self, plugin: &str, user: &str, request: Request) -> Response {
        let request = self.with_credential(plugin, user, request);
        match plugin {
            "mtls-auth" => self.send_with_certificate(user, &request),
            _ => wire::send(self.plain[0], &request).expect("a response"),
        }
    }

    /// Adds the user's credential for this plugin, unless that is a certificate. It is the same each time.
    pub fn with_credential(&self, plugin: &str, user: &str, request: Request) -> Request {
        let bearer = |token: &str| {
            request
                .clone()
                .header("Authorization", &format!("Bearer {token}"))
        };
        match plugin {
            "basic-auth" | "htpasswd-auth" | "ldap-auth" => {
                let pair = STANDARD.encode(format!("{user}:{SECRET}"));
                request.header("Authorization", &format!("Basic {pair}"))
            }
            "forward-auth" | "opa" => request.header("Name", user),
            "hmac-auth" => with_hmac(request, user),
            "jwt" => bearer(&token("HS256", user, user, signature)),
            "jwt-keycloak" | "oidc" | "oidcify" | "openid-connect" => {
                let sign = |text: &str| {
                    self.key
                        .sign(&SystemRandom::new(), text.as_bytes())
                        .expect("a signature")
                };
                let mut tokens = self.tokens.borrow_mut();
                let own = tokens.entry(user.to_owned());
                bearer(own.or_insert_with(|| token("ES256", &self.provider.issuer(), user, sign)))
            }
            "key-auth" => request.header("apikey", user),
            "mtls-auth" => request,
            "oauth2" => bearer(user),
            "session" => {
                let mut jars = self.jars.borrow_mut();
                let jar = jars.entry(user.to_owned()).or_insert_with(|| {
                    let mut jar = CookieJar::default();
                    jar.send(self.plain[0], Request::get("/login").header("apikey", user))
                        .expecting(200);
                    jar
                });
                jar.add_to(request)
            }
            _ => panic!("the users have no credential for {plugin}"),
        }
    }

    pub fn send_with_certificate(&self, user: &str, request: &Request) -> Response {
        let key = PrivateKeyDer::from_pem_file(self.files.path(&format!("{user}.key"))).expect("a key");
        let config = self
            .trusting_client()
            .with_client_auth_cert(vec![self.files.certificate(user)], key)
            .expect("a certificate with its key");
        let name = ServerName::try_from("node.test").expect("a name");
        let client = ClientConnection::new(Arc::new(config), name).expect("a client");
        let socket = TcpStream::connect(self.tls[0]).expect("a connection");
        socket.set_read_timeout(Some(DEADLINE)).expect("a timeout");
        wire::send_over(StreamOwned::new(client, socket), self.tls[0], request).expect("a response")
    }

    /// The settings of a client that trusts the certificate for `node.test`.
    pub fn trusting_client(&self) -> ConfigBuilder<ClientConfig, WantsClientCert> {
        let mut roots = RootCertStore::empty();
        roots
            .add(self.files.certificate("authorities"))
            .expect("an authority");
        ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots)
    }
}

fn add_credentials(node: &Node, consumer: &str, user: &str) {
    let add =
        |kind: &str, credential: Value| create(node, &format!("/consumers/{consumer}/{kind}"), credential);
    add("basic-auth", json!({"username": user, "password": SECRET}));
    add("hmac-auth", json!({"username": user, "secret": SECRET}));
    add("jwt", json!({"key": user, "secret": SECRET}));
    add("key-auth", json!({"key": user}));
    let application = add("oauth2", json!({"name": user}));
    let token = json!({"credential": {"id": application}, "access_token": user, "expires_in": 0});
    create(node, "/oauth2_tokens", token);
}

fn token<S: AsRef<[u8]>>(algorithm: &str, issuer: &str, user: &str, sign: impl Fn(&str) -> S) -> String {
    let parts = [
        json!({"typ": "JWT", "alg": algorithm, "kid": "k"}),
        json!({"iss": issuer, "sub": user, "aud": "shop", "iat": 1_700_000_000, "exp": 4_000_000_000_u64}),
    ];
    let text = parts
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(sign(&text)))
}

/// An LDAP server that accepts every bind. The lengths and ids of the messages have one byte.
fn directory() -> Listener {
    Listener::start(|mut stream, _| {
        loop {
            let mut head = [0_u8; 2];
            stream.read_exact(&mut head)?;
            let mut bind = vec![0_u8; usize::from(head[1])];
            stream.read_exact(&mut bind)?;
            let id = bind[2];
            stream.write_all(&[0x30, 12, 2, 1, id, 0x61, 7, 10, 1, 0, 4, 0, 4, 0])?;
        }
    })
}
