//! OpenID Connect with a certified provider, oidc-provider, and with a real browser.

use super::{file, run};
use serde_json::{Value, json};
use std::{
    env,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};
use troop_tests::{
    admin::merged,
    browser::Browser,
    cluster::with_cluster,
    curl::curl,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    ports, program,
    response::Response,
    tls_files::TlsFiles,
    wire::{self, Request},
};

/// `machine:secret-of-machine`
const MACHINE: &str = "Basic bWFjaGluZTpzZWNyZXQtb2YtbWFjaGluZQ==";

struct Provider {
    process: Child,
    address: SocketAddr,
    scheme: &'static str,
}

impl Provider {
    fn start(redirect_uris: &[String]) -> Self {
        Provider::start_with(redirect_uris, &[])
    }

    /// With variables that `provider.mjs` explains.
    #[track_caller]
    fn start_with(redirect_uris: &[String], variables: &[(&str, &str)]) -> Self {
        let home = env::var_os("HOME").unwrap_or_default();
        let usual = || Path::new(&home).join(".cache/troop/openid/node_modules");
        let modules = env::var_os("TROOP_NODE_MODULES").map_or_else(usual, PathBuf::from);
        let address = ports::free();
        let process = Command::new("node")
            .arg(file("openid/provider.mjs"))
            .arg(modules)
            .arg(address.port().to_string())
            .args(redirect_uris)
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .expect("node can be started");
        let is_https = variables.iter().any(|(name, _)| *name == "TLS_DIR");
        let provider = Provider {
            process,
            address,
            scheme: if is_https { "https" } else { "http" },
        };
        let document = format!("{}/.well-known/openid-configuration", provider.issuer());
        eventually(DEADLINE, "the provider responds", || {
            curl(&["--insecure", &document])
        });
        provider
    }

    fn issuer(&self) -> String {
        format!("{}://{}", self.scheme, self.address)
    }

    fn send(&self, request: &Request) -> Result<Response, String> {
        wire::send(self.address, request).map_err(|error| error.to_string())
    }

    /// A token for `machine`, signed if there is a scope.
    #[track_caller]
    fn token(&self, form: &str) -> String {
        let request = Request::new("POST", "/token")
            .header("Content-Type", "application/x-www-form-urlencoded")
            .header("Authorization", MACHINE)
            .body(format!("grant_type=client_credentials{form}"));
        let response = self.send(&request).expect("a response").expecting(200).json();
        response["access_token"].as_str().expect("a token").to_owned()
    }

    fn config(&self, changes: Value) -> Value {
        let config = merged(json!({"issuer": self.issuer()}), changes);
        json!({"name": "openid-connect", "config": config})
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        program::end(&mut self.process);
    }
}

/// Opens a page and enters a name and a password at the provider.
#[track_caller]
fn log_in(browser: &Browser, url: &str) {
    browser.open(url);
    browser.enter("input[name=login]", "ann");
    browser.enter("input[name=password]", "any");
    browser.click("form:has(input[name=login]) button");
    browser.click("form:has(input[value=consent]) button");
}

#[test]
#[ignore = "needs oidc-provider and Chromium"]
fn nodes_that_renew_the_same_token_at_once_do_not_log_the_user_out() {
    let origin = Origin::start("shop");
    with_cluster(3, |cluster| {
        let nodes = [1, 2, 3].map(|number| cluster.node(number));
        let url = format!("http://{}/page", nodes[0].addresses().proxy);
        let provider = Provider::start_with(std::slice::from_ref(&url), &[("TOKEN_TTL", "1")]);
        let admin = nodes[0].admin();
        admin.publish("shop", origin.address(), "/page");
        let config = provider.config(json!({
            "client_id": "shop", "client_secret": "secret-of-shop", "scopes": ["openid", "read"],
            "auth_methods": ["authorization_code", "session"],
        }));
        admin
            .post("/services/shop/plugins?wait=all", &config)
            .expecting(201);
        let browser = Browser::start();
        log_in(&browser, &url);
        eventually(DEADLINE, "the page that was asked for", || match browser.url() {
            at if at == url => Ok(()),
            at => Err(at),
        });
        let cookies = browser.cookies();
        assert!(cookies.contains("session="), "{cookies}");
        // The access token ends after a second.
        thread::sleep(Duration::from_secs(2));
        let status = |node: &Node| {
            let request = Request::get("/page").header("Cookie", &cookies);
            node.proxy(&request).status
        };
        for _ in 0..2 {
            let statuses = thread::scope(|scope| {
                let asking = nodes.map(|node| scope.spawn(move || status(node)));
                asking.map(|asked| asked.join().expect("a response"))
            });
            assert_eq!(statuses, [200; 3]);
        }
    });
}

#[test]
#[ignore = "needs oidc-provider and Chromium"]
fn a_browser_logs_in_once_for_all_nodes() {
    let origin = Origin::start("shop");
    with_cluster(3, |cluster| {
        let nodes = [1, 2, 3].map(|number| cluster.node(number));
        let urls = nodes.map(|node| format!("http://{}/page", node.addresses().proxy));
        let provider = Provider::start(&urls);
        let admin = nodes[0].admin();
        admin.publish("shop", origin.address(), "/page");
        let config = provider.config(json!({
            "client_id": "shop", "client_secret": "secret-of-shop", "scopes": ["openid", "email", "read"],
            "auth_methods": ["authorization_code", "session"], "logout_uri_suffix": "/logout",
            "upstream_headers_claims": ["email"], "upstream_headers_names": ["X-Email"],
        }));
        admin
            .post("/services/shop/plugins?wait=all", &config)
            .expecting(201);

        let browser = Browser::start();
        log_in(&browser, &format!("{}?a=1", urls[0]));
        let page = eventually(DEADLINE, "the page that was asked for", || {
            let (url, source) = (browser.url(), browser.source());
            if url.ends_with("/page?a=1") && source.contains("ann@shop.test") {
                Ok(source)
            } else {
                Err(url)
            }
        });
        // The provider has cookies for this host too, such as `_session`.
        let session = [" session=", "\"session="];
        assert!(!session.iter().any(|name| page.contains(name)), "{page}");
        // The cookies of a host are for all its ports.
        for url in &urls[1..] {
            browser.open(url);
            assert_eq!(browser.url(), *url);
            assert!(browser.source().contains("ann@shop.test"));
        }
    });
}

#[test]
#[ignore = "needs oidc-provider"]
fn tokens_of_a_certified_provider_are_accepted_signed_or_not() {
    let provider = Provider::start(&[]);
    let (signed, opaque) = (provider.token("&scope=read"), provider.token(""));
    assert!(signed.starts_with("ey") && !opaque.starts_with("ey"));
    let node = Node::single(&[]);
    let route = |name: &str, changes: Value| protect(&node, name, &provider.config(changes));
    let with_client = |method: &str| {
        json!({
            "auth_methods": method, "scopes": "read", "client_id": "machine", "client_secret": "secret-of-machine",
        })
    };
    route(
        "bearer",
        json!({"auth_methods": "bearer", "audience_required": "https://api.test"}),
    );
    route("introspection", with_client("introspection"));
    route("credentials", with_client("client_credentials"));
    let check = |target: &str, authorization: &str, status: u16| {
        let request = Request::get(target).header("Authorization", authorization);
        node.proxy(&request).expecting(status);
    };
    check("/bearer", &format!("Bearer {signed}"), 200);
    check("/bearer", &format!("Bearer {opaque}"), 401);
    check("/introspection", &format!("Bearer {opaque}"), 200);
    check("/introspection", "Bearer x", 401);
    check("/credentials", MACHINE, 200);
    check("/credentials", "Basic bWFjaGluZTp4", 401);
}

/// Adds a route that responds with 200 to clients whom the plugin lets in.
#[track_caller]
fn protect(node: &Node, name: &str, plugin: &Value) {
    let route = json!({"name": name, "paths": [format!("/{name}")]});
    let admin = node.admin();
    admin.post("/routes", &route).expecting(201);
    let end = json!({"name": "request-termination", "config": {"status_code": 200}});
    for plugin in [&end, plugin] {
        admin
            .post(&format!("/routes/{name}/plugins"), plugin)
            .expecting(201);
    }
}

#[test]
#[ignore = "needs oidc-provider"]
fn a_certified_provider_knows_a_client_by_the_keys_of_the_cluster() {
    let node = Node::single(&[]);
    // The keys are there as soon as the plugin is in use.
    let any = json!({"name": "openid-connect", "config": {"issuer": "http://127.0.0.1:9/"}});
    protect(&node, "any", &any);
    let keys = format!("http://{}/openid-connect/jwks", node.addresses().admin);
    let provider = Provider::start_with(&[], &[("JWKS_URI", &keys)]);
    let config = provider.config(json!({
        "auth_methods": "introspection", "client_id": "signer", "client_auth": "private_key_jwt", "client_alg": "ES256",
        // The token is that of the provider's other client.
        "verify_audience": false,
    }));
    protect(&node, "signed", &config);
    let token = format!("Bearer {}", provider.token(""));
    let get = |token: &str| node.proxy(&Request::get("/signed").header("Authorization", token));
    get(&token).expecting(200);
    get("Bearer x").expecting(401);
}

#[test]
#[ignore = "needs oidc-provider"]
fn a_token_that_is_bound_to_a_key_is_worth_nothing_without_it() {
    let node = Node::single(&[]);
    let provider = Provider::start(&[]);
    let config = provider.config(json!({
        "auth_methods": "bearer", "audience_required": "https://api.test", "proof_of_possession_dpop": "strict",
    }));
    protect(&node, "bound", &config);
    let mut client = Command::new("node");
    client
        .arg(file("openid/bound-token.mjs"))
        .arg(provider.issuer())
        .arg(format!("http://{}/bound", node.addresses().proxy));
    let finished = run(client).expecting(0);
    assert_eq!(finished.stdout.trim(), "200 401 401 401");
}

#[test]
#[ignore = "needs oidc-provider"]
fn certificates_identify_the_gateway_at_the_provider_and_clients_at_the_gateway() {
    let files = TlsFiles::make();
    files.add("api", "127.0.0.1");
    files.add("client", "certified.test");
    let directory = files.directory().display().to_string();
    let provider = Provider::start_with(&[], &[("TLS_DIR", &directory)]);
    let (plain, tls) = (ports::free(), ports::free());
    let node = Node::single(&[("proxy_listen", &format!("{plain}, {tls} ssl"))]);
    let certificate = json!({"cert": files.read("client.pem"), "key": files.read("client.key")});
    let certificate = node.admin().post("/certificates", &certificate).expecting(201);
    let authorities = files.read("authorities.pem");
    let asked = provider.config(json!({
        "ssl_trusted_certificate": authorities, "auth_methods": "introspection", "client_id": "certified",
        "client_auth": "tls_client_auth", "tls_client_auth_cert_id": certificate.json()["id"],
    }));
    protect(&node, "asked", &asked);
    // The node does not trust the provider here.
    let unverified = provider.config(json!({
        "auth_methods": "introspection", "client_id": "certified", "client_auth": "tls_client_auth",
        "tls_client_auth_cert_id": certificate.json()["id"], "tls_client_auth_ssl_verify": false,
        "using_pseudo_issuer": true, "mtls_introspection_endpoint": format!("{}/token/introspection", provider.issuer()),
    }));
    protect(&node, "unverified", &unverified);
    let bound = provider.config(json!({
        "ssl_trusted_certificate": authorities, "auth_methods": "bearer", "audience_required": "https://api.test",
        "proof_of_possession_mtls": "strict",
    }));
    protect(&node, "bound", &bound);

    let path = |name: &str| files.path(name).display().to_string();
    let (pem, key) = (path("client.pem"), path("client.key"));
    let own = ["--insecure", "--cert", &pem, "--key", &key];
    let token = |form: &str| {
        let url = format!("{}/token", provider.issuer());
        let form = format!("grant_type=client_credentials&client_id=certified{form}");
        let response = curl(&[&own[..], &["--data", &form, &url]].concat()).expect("a response");
        let response: Value = serde_json::from_str(&response).expect("JSON");
        let token = response["access_token"].as_str();
        format!(
            "Authorization: Bearer {}",
            token.unwrap_or_else(|| panic!("{response}"))
        )
    };
    let status = |certificate: &[&str], name: &str, token: &str| {
        let url = format!("https://{tls}/{name}");
        let request = ["--write-out", " %{http_code}", "--header", token, &url];
        let response = curl(&[certificate, &request].concat()).expect("a response");
        response.rsplit(' ').next().map(str::to_owned)
    };
    let (signed, opaque) = (token("&scope=read"), token(""));
    assert_eq!(status(&["--insecure"], "asked", &opaque).as_deref(), Some("200"));
    assert_eq!(
        status(&["--insecure"], "unverified", &opaque).as_deref(),
        Some("200")
    );
    assert_eq!(status(&own, "bound", &signed).as_deref(), Some("200"));
    assert_eq!(status(&["--insecure"], "bound", &signed).as_deref(), Some("401"));
}
