//! No kind of outgoing connection goes ahead with a server that has a self-signed certificate for another name, until its
//! field turns verification off.

use rustls::{
    ServerConfig, ServerConnection,
    crypto::aws_lc_rs::default_provider,
    pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer},
};
use serde_json::{Value, json};
use std::{
    io::Error,
    net::{SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    listener::Listener,
    node::Node,
    origin::Origin,
    wire::Request,
};

/// A server that counts how its handshakes end.
struct Impostor {
    address: SocketAddr,
    accepted: Arc<AtomicUsize>,
    rejected: Arc<AtomicUsize>,
}

impl Impostor {
    fn start() -> Self {
        let made = rcgen::generate_simple_self_signed(["other.test".to_owned()]).expect("a certificate");
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(made.signing_key.serialize_der()));
        let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key);
        let config = Arc::new(config.expect("a certificate with its key"));
        let accepted = Arc::new(AtomicUsize::new(0));
        let rejected = Arc::new(AtomicUsize::new(0));
        let counts = [Arc::clone(&rejected), Arc::clone(&accepted)];
        let listener = Listener::start(move |mut socket: &TcpStream, _| {
            let mut session = ServerConnection::new(Arc::clone(&config)).map_err(Error::other)?;
            // The handshake may be complete although the client has gone before the server could write its tickets.
            drop(session.complete_io(&mut socket));
            counts[usize::from(!session.is_handshaking())].fetch_add(1, SeqCst);
            Ok(())
        });
        Impostor {
            address: listener.address(),
            accepted,
            rejected,
        }
    }
}

/// What makes the requests of a route lead to a connection to the server.
enum Caller {
    Service(&'static str),
    Plugin(&'static str, Value),
    HealthCheck,
}

/// Returns each kind of connection to `server`, with `verify` as the value of its field.
fn callers(server: SocketAddr, verify: Option<bool>) -> Vec<Caller> {
    let url = format!("https://{server}/");
    let port = server.port();
    let model = json!({
        "route_type": "llm/v1/chat", "auth": {"header_name": "Authorization", "header_value": "Bearer k"},
        "model": {"provider": "openai", "name": "m", "options": {"upstream_url": url}},
    });
    let with = |mut config: Value, field: &str| {
        if let Some(verify) = verify {
            config[field] = verify.into();
        }
        config
    };
    let redis = with(
        json!({"host": "127.0.0.1", "port": port, "ssl": true}),
        "ssl_verify",
    );
    // A null is no way around the default.
    let null_redis = json!({"host": "127.0.0.1", "port": port, "ssl": true, "ssl_verify": verify});
    let azure = json!({"appname": "127", "hostdomain": format!("0.0.1:{port}"), "functionname": "f"});
    let mut null_azure = azure.clone();
    null_azure["https_verify"] = json!(verify);
    let lambda = json!({
        "aws_key": "AKID", "aws_secret": "secret", "aws_region": "eu-west-1", "function_name": "f",
        "host": "127.0.0.1", "port": port,
    });
    let queue = json!({"max_coalescing_delay": 0});
    let switch = verify.map_or("nil".to_owned(), |verify| verify.to_string());
    let script = format!(
        "local socket = ngx.socket.tcp() socket:connect('127.0.0.1', {port}) socket:sslhandshake(nil, nil, {switch})"
    );
    let with_ssl_verify = [
        ("aws-lambda", lambda),
        ("http-log", json!({"http_endpoint": url, "queue": queue})),
        ("tcp-log", json!({"host": "127.0.0.1", "port": port, "tls": true})),
        (
            "opentelemetry",
            json!({"traces_endpoint": url, "sampling_rate": 1, "queue": queue}),
        ),
        (
            "zipkin",
            json!({"http_endpoint": url, "sample_ratio": 1, "queue": queue}),
        ),
    ];
    let others = [
        ("ai-proxy", model.clone()),
        (
            "ai-request-transformer",
            with(json!({"prompt": "p", "llm": model}), "https_verify"),
        ),
        ("azure-functions", with(azure, "https_verify")),
        ("azure-functions", null_azure),
        (
            "rate-limiting",
            json!({"minute": 99, "policy": "redis", "redis": redis}),
        ),
        (
            "rate-limiting",
            json!({"minute": 99, "policy": "redis", "redis": null_redis}),
        ),
        ("pre-function", json!({"access": [script]})),
    ];
    let plugins = with_ssl_verify.map(|(name, config)| (name, with(config, "ssl_verify")));
    let plugins = plugins.into_iter().chain(others);
    let mut all = Vec::from(["https", "grpcs", "wss"].map(Caller::Service));
    all.push(Caller::HealthCheck);
    all.extend(plugins.map(|(name, config)| Caller::Plugin(name, config)));
    all
}

/// Publishes the caller under the path `/NAME`, and returns what to call it in messages.
fn publish(
    node: &Node,
    name: &str,
    caller: Caller,
    server: SocketAddr,
    verify: Option<bool>,
) -> &'static str {
    let admin = node.admin();
    let secure = |protocol: &str| {
        let service = json!({"url": format!("{protocol}://{server}"), "tls_verify": verify, "retries": 0});
        admin.patch(&format!("/services/{name}"), &service).expecting(200);
    };
    match caller {
        Caller::Service(protocol) => {
            secure(protocol);
            protocol
        }
        Caller::Plugin(plugin, config) => {
            // The service's field applies to the model of `ai-proxy`.
            if plugin == "ai-proxy" && verify.is_some() {
                secure("https");
            }
            let body = json!({"name": plugin, "config": config});
            admin
                .post(&format!("/routes/{name}/plugins?wait=all"), &body)
                .expecting(201);
            plugin
        }
        Caller::HealthCheck => {
            let mut active = json!({"type": "https", "healthy": {"interval": 0.1, "successes": 1}});
            if let Some(verify) = verify {
                active["https_verify_certificate"] = verify.into();
            }
            let upstream = json!({"name": name, "healthchecks": {"active": active}});
            admin.post("/upstreams", &upstream).expecting(201);
            admin
                .post(&format!("/upstreams/{name}/targets"), &json!({"target": server}))
                .expecting(201);
            "a health check"
        }
    }
}

/// Makes every caller connect to a server of its own. Returns those whose handshake has not ended as `verify` says.
fn unexpected(node: &Node, verify: Option<bool>) -> Vec<&'static str> {
    let origin = Origin::start("origin");
    let chat = json!({"messages": [{"role": "user", "content": "Hi"}]});
    let mut wrong = Vec::new();
    for at in 0..callers(origin.address(), verify).len() {
        let server = Impostor::start();
        let name = format!("caller-{at}-end");
        node.admin().publish(&name, origin.address(), &format!("/{name}"));
        let caller = callers(server.address, verify).swap_remove(at);
        let kind = publish(node, &name, caller, server.address, verify);
        let went_ahead = eventually(DEADLINE, kind, || {
            node.proxy(&Request::new("POST", &format!("/{name}")).json(&chat));
            match (server.accepted.load(SeqCst), server.rejected.load(SeqCst)) {
                (0, 0) => Err("no handshake".to_owned()),
                (accepted, _) => Ok(accepted > 0),
            }
        });
        if went_ahead != (verify == Some(false)) {
            wrong.push(kind);
        }
    }
    wrong
}

#[test]
fn every_kind_of_connection_rejects_an_impostor_and_names_its_field() {
    let node = Node::single(&[]);
    assert_eq!(unexpected(&node, None), [""; 0]);
    for field in ["tls_verify", "https_verify", "redis.ssl_verify", "ssl_verify"] {
        crate::one_route::wait_logged(&node, &format!("or skip the check with {field}=false"));
    }
    let log = node.log();
    assert!(!log.contains("invalid peer certificate"), "{log}");
}

#[test]
fn every_kind_of_connection_has_a_field_that_turns_verification_off() {
    assert_eq!(unexpected(&Node::single(&[]), Some(false)), [""; 0]);
}
