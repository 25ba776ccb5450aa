//! The scenes in which a node depends on a server.

use super::{
    front::{Answer, Front, NOT_HTTP},
    scene::Scene,
};
use serde_json::{Value, json};
use std::{
    io::{self, Read as _, Write as _},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering::Relaxed},
    },
};
use troop_tests::{
    admin::merged,
    http_server::{HttpServer, response},
    identity_provider::IdentityProvider,
    listener::Listener,
    node::Node,
    origin::Origin,
    received::Received,
    redis::Redis,
};

/// Starts a node with the route `/p`.
pub fn site(settings: &[(&str, &str)]) -> (Node, Origin) {
    let (mut node, origin) = (Node::new("single", settings), Origin::start("origin"));
    node.start_with_env(&[("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")]);
    node.wait_healthy();
    node.admin().publish("p", origin.address(), "/p");
    (node, origin)
}

pub fn site_with(plugin: &str, config: &Value) -> (Node, Origin) {
    let site = site(&[]);
    add_plugin(&site.0, plugin, config);
    site
}

fn add_plugin(node: &Node, name: &str, config: &Value) {
    let plugin = json!({"name": name, "config": config});
    node.admin().post("/plugins", &plugin).expecting(201);
}

/// An HTTP server whose responses depend on its current answer.
fn http(respond: impl Fn(&Received, u8) -> (u16, String) + Send + Sync + 'static) -> Front {
    let answer: Answer = Arc::new(AtomicU8::new(1));
    let own = Arc::clone(&answer);
    let server = HttpServer::start(move |request| {
        let (status, body) = respond(request, own.load(Relaxed));
        response(status, body)
    });
    Front::of(server.address(), Some(answer))
}

fn json_of(document: impl Fn(String) -> Value + Send + Sync + 'static) -> Front {
    http(move |_, answer| (200, document(format!("answer-{answer}")).to_string()))
}

/// Any status or body can be the proper answer of such a server.
fn with_any_response(mut front: Front) -> Front {
    (front.rejection, front.garbage) = (None, Some(NOT_HTTP));
    front
}

pub fn forward_auth() -> Scene {
    let front = with_any_response(http(|_, answer| {
        (if answer == 1 { 200 } else { 403 }, String::new())
    }));
    Scene::new(site_with("forward-auth", &json!({"url": front.url()})), front).refusing_with(403)
}

pub fn opa() -> Scene {
    let front = json_of(|answer| json!({"result": answer == "answer-1"}));
    let config =
        json!({"opa_host": "127.0.0.1", "opa_port": front.address.port(), "opa_path": "/v1/data/allow"});
    Scene::new(site_with("opa", &config), front).refusing_with(403)
}

pub fn ldap() -> Scene {
    let answer: Answer = Arc::new(AtomicU8::new(1));
    let own = Arc::clone(&answer);
    let server = Listener::start(move |mut client, _| {
        let mut bind = [0; 256];
        while client.read(&mut bind)? > 0 {
            // RFC 4511 §4.2.2: a BindResponse with the id of the request, and with success or invalidCredentials.
            let code = if own.load(Relaxed) == 1 { 0 } else { 49 };
            client.write_all(&[0x30, 12, 2, 1, bind[4], 0x61, 7, 10, 1, code, 4, 0, 4, 0])?;
        }
        Ok(())
    });
    let front = with_any_response(Front::of(server.address(), Some(answer)));
    let config = json!({
        "ldap_host": "127.0.0.1", "ldap_port": front.address.port(), "base_dn": "dc=a", "attribute": "cn", "cache_ttl": 0,
    });
    Scene::new(site_with("ldap-auth", &config), front)
        .sending(|| "Authorization: ldap YW5uOnNlY3JldA==\r\n".to_owned())
        .refusing_with(401)
}

/// A provider whose documents and keys come from `provider`, and which replaces the keys by another one with its second answer.
fn identity_provider(provider: &IdentityProvider) -> Front {
    let own = provider.issuer();
    let address = own.trim_start_matches("http://").parse().expect("an address");
    http(move |request, answer| match request.path() {
        "/keys" if answer == 2 => {
            // The public key of RFC 8037, appendix A.2.
            let x = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
            let key = json!({"kty": "OKP", "crv": "Ed25519", "x": x, "kid": "next"});
            (200, json!({"keys": [key]}).to_string())
        }
        "/keys" => {
            let keys = troop_tests::wire::send(
                address,
                &troop_tests::wire::Request::get("/keys").header("Host", &address.to_string()),
            );
            (200, keys.expect("keys").text())
        }
        "/introspect" => (
            200,
            json!({"active": answer == 1, "sub": "ann", "client_id": "shop"}).to_string(),
        ),
        _ => {
            let issuer = format!("http://{}", request.header("Host").unwrap_or_default());
            let [keys, introspection] = ["keys", "introspect"].map(|path| format!("{issuer}/{path}"));
            (
                200,
                json!({"issuer": issuer, "jwks_uri": keys, "introspection_endpoint": introspection})
                    .to_string(),
            )
        }
    })
}

fn openid(front: Front, token: String, changes: Value) -> Scene {
    let config = json!({"issuer": front.url(), "client_id": "shop", "client_secret": "secret"});
    Scene::new(site_with("openid-connect", &merged(config, changes)), front)
        .sending(move || format!("Authorization: Bearer {token}\r\n"))
        .refusing_with(401)
}

pub fn signing_keys() -> Scene {
    let provider = IdentityProvider::start(60);
    let front = identity_provider(&provider);
    let token = provider.token(json!({"iss": front.url(), "sub": "ann", "aud": "shop"}));
    openid(front, token, json!({"auth_methods": ["bearer"], "cache_ttl": 1}))
}

pub fn introspection() -> Scene {
    let front = identity_provider(&IdentityProvider::start(60));
    let changes = json!({"auth_methods": ["introspection"], "cache_ttl": 1});
    openid(front, "opaque".to_owned(), changes)
}

fn vault(kind: &str, config: Value, front: Front) -> Scene {
    let site = site(&[]);
    let vault = json!({"name": kind, "prefix": "mine", "config": merged(config, json!({"ttl": 1}))});
    site.0.admin().post("/vaults", &vault).expecting(201);
    let headers = json!({"add": {"headers": ["{vault://mine/shop/header}"]}});
    add_plugin(&site.0, "request-transformer-advanced", &headers);
    Scene::new(site, front)
}

pub fn hashicorp_vault() -> Scene {
    let front = json_of(|answer| json!({"data": {"header": format!("x-secret:{answer}")}}));
    vault("hcv", json!({"token": "t", "port": front.address.port()}), front)
}

pub fn secrets_manager() -> Scene {
    let front = json_of(
        |answer| json!({"SecretString": json!({"header": format!("x-secret:{answer}")}).to_string()}),
    );
    vault(
        "aws",
        json!({"region": "eu-west-1", "endpoint_url": front.url()}),
        front,
    )
}

fn lambda_config(port: u16) -> Value {
    json!({"aws_region": "eu-west-1", "function_name": "f", "host": "127.0.0.1", "port": port, "disable_https": true})
}

/// Credentials that last this long are renewed in the background as soon as they are used.
const LIFETIME_S: u64 = 175;

pub fn aws_credentials() -> Scene {
    let front = http(|_, answer| {
        let date = Command::new("date")
            .args(["-u", "+%FT%TZ", "-d", &format!("{LIFETIME_S} seconds")])
            .output();
        let end = String::from_utf8(date.expect("a date").stdout).expect("text");
        let credentials = format!(
            "<AccessKeyId>answer-{answer}</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
             <SessionToken>t</SessionToken><Expiration>{}</Expiration>",
            end.trim()
        );
        let result = format!("<AssumeRoleResult><Credentials>{credentials}</Credentials></AssumeRoleResult>");
        (200, format!("<AssumeRoleResponse>{result}</AssumeRoleResponse>"))
    });
    let function = HttpServer::start(|call| response(200, json!(call.header("authorization")).to_string()));
    let role = json!({"aws_assume_role_arn": "arn:aws:iam::1:role/r", "aws_sts_endpoint_url": front.url()});
    let config = merged(lambda_config(function.address().port()), role);
    Scene::new(site_with("aws-lambda", &config), front)
}

pub fn google_token() -> Scene {
    let front = json_of(|answer| json!({"access_token": answer, "expires_in": LIFETIME_S}));
    let model = HttpServer::start(|call| {
        let content = json!({"role": "model", "parts": [{"text": call.header("authorization")}]});
        let body = json!({"candidates": [{"content": content, "finishReason": "STOP"}]});
        (
            200,
            vec![("content-type", "application/json".to_owned())],
            body.to_string(),
        )
    });
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).expect("a key");
    let account =
        json!({"client_email": "a@b", "private_key": key.serialize_pem(), "token_uri": front.url()});
    let config = json!({
        "route_type": "llm/v1/chat",
        "auth": {"gcp_use_service_account": true, "gcp_service_account_json": account.to_string()},
        "model": {"provider": "gemini", "name": "m", "options": {
            "upstream_url": format!("http://{}", model.address()),
            "gemini": {"api_endpoint": "vertex.test", "project_id": "p", "location_id": "l"},
        }},
    });
    Scene::new(site_with("ai-proxy", &config), front)
}

/// A function or a model may take minutes, so only the timeout shows that it hangs.
const TIMEOUT_MS: u32 = 2_000;

pub fn lambda() -> Scene {
    let mut front = json_of(|answer| json!(answer));
    front.garbage = Some(NOT_HTTP);
    let config = merged(
        lambda_config(front.address.port()),
        json!({"timeout": TIMEOUT_MS}),
    );
    Scene::new(site_with("aws-lambda", &config), front)
}

/// The name of the app and the domain make up `127.0.0.1`.
pub fn azure_function() -> Scene {
    let front = with_any_response(json_of(|answer| json!(answer)));
    let domain = format!("0.0.1:{}", front.address.port());
    let config = json!({"appname": "127", "hostdomain": domain, "functionname": "f", "https": false, "timeout": TIMEOUT_MS});
    Scene::new(site_with("azure-functions", &config), front)
}

pub fn transformer_model() -> Scene {
    let front =
        json_of(|answer| json!({"choices": [{"message": {"content": answer}, "finish_reason": "stop"}]}));
    let llm = json!({
        "route_type": "llm/v1/chat",
        "auth": {"header_name": "Authorization", "header_value": "Bearer k"},
        "model": {"provider": "openai", "name": "m", "options": {"upstream_url": front.url()}},
    });
    let config = json!({"prompt": "p", "llm": llm, "http_timeout": TIMEOUT_MS});
    Scene::new(site_with("ai-request-transformer", &config), front)
}

/// A collector works if its count has risen since the last look.
pub fn rising(mut count: impl FnMut() -> usize) -> impl FnMut(&Node, &str) -> Option<u8> {
    let mut before = 0;
    move |_, _| {
        let now = count();
        (now > std::mem::replace(&mut before, now)).then_some(1)
    }
}

fn collector(start: impl FnOnce(&str) -> (Node, Origin)) -> Scene {
    let server = HttpServer::start(|_| response(200, ""));
    let mut front = Front::of(server.address(), None);
    front.garbage = Some(NOT_HTTP);
    Scene::new(start(&front.url()), front).observing(rising(move || server.requests().len()))
}

pub fn http_log() -> Scene {
    collector(|url| site_with("http-log", &json!({"http_endpoint": url})))
}

pub fn opentelemetry() -> Scene {
    collector(|url| {
        site_with(
            "opentelemetry",
            &json!({"traces_endpoint": url, "sampling_rate": 1}),
        )
    })
}

pub fn zipkin() -> Scene {
    collector(|url| site_with("zipkin", &json!({"http_endpoint": url, "sample_ratio": 1})))
}

pub fn tracing_endpoint() -> Scene {
    collector(|url| {
        site(&[
            ("tracing_instrumentations", "all"),
            ("tracing_sampling_rate", "1"),
            ("tracing_endpoint", url),
        ])
    })
}

/// The protocol has no answers, and the kernel takes lines for a server that hangs until its buffers are full.
pub fn tcp_log() -> Scene {
    let answer = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let received = Arc::clone(&answer);
    let server = Listener::start(move |mut client, _| -> io::Result<()> {
        while client.read(&mut [0; 4_096])? > 0 {
            received.fetch_add(1, Relaxed);
        }
        Ok(())
    });
    let mut front = Front::of(server.address(), None);
    (front.rejection, front.garbage, front.can_hang) = (None, None, false);
    let config = json!({"host": "127.0.0.1", "port": front.address.port()});
    Scene::new(site_with("tcp-log", &config), front).observing(rising(move || answer.load(Relaxed)))
}

pub fn redis() -> Scene {
    let server = Redis::start(&[]);
    let mut front = Front::of(([127, 0, 0, 1], server.port).into(), None);
    (front.rejection, front.garbage) = (
        Some(b"-WRONGPASS invalid username-password pair\r\n".as_slice()),
        Some(NOT_HTTP),
    );
    let redis = json!({"host": "127.0.0.1", "port": front.address.port()});
    let site = site_with(
        "rate-limiting",
        &json!({"year": 1_000_000, "policy": "redis", "redis": redis}),
    );
    let count = move || {
        let key = server.command(&["RANDOMKEY"]);
        server.command(&["GET", key.trim()]).trim().parse().unwrap_or(0)
    };
    Scene::new(site, front).observing(rising(count))
}
