//! OpenID Connect with a second certified provider, that of ZITADEL's library.

use serde_json::{Value, json};
use std::{
    fs,
    net::SocketAddr,
    process::{Child, Command},
};
use tempfile::TempDir;
use troop_tests::{
    admin::merged,
    cookie_jar::CookieJar,
    curl::curl,
    deadline::{DEADLINE, eventually},
    identity_provider::argument,
    node::Node,
    ports, program,
    wire::{self, Request},
};

struct Provider {
    process: Child,
    address: SocketAddr,
    _home: TempDir,
}

impl Provider {
    /// It knows the RSA key of this node's cluster.
    fn start(node: &Node) -> Self {
        let (address, home) = (ports::free(), TempDir::new().expect("a directory"));
        // The keys are there as soon as the plugin is in use.
        protect(node, "any", address, json!({"issuer": "http://127.0.0.1:9/"}));
        let keys = node.admin().get("/openid-connect/jwks").expecting(200).json();
        let key = keys["keys"]
            .as_array()
            .and_then(|keys| keys.iter().find(|key| key["kty"] == "RSA"));
        let file = home.path().join("key.json");
        fs::write(&file, key.expect("a key").to_string()).expect("a file");
        let process = Command::new(program::of_go("zitadel"))
            .args([&address.to_string(), CALLBACK])
            .arg(file)
            .spawn();
        let provider = Provider {
            process: process.expect("a provider; `./ci test --before-release` builds it"),
            address,
            _home: home,
        };
        eventually(DEADLINE, "the provider responds", || {
            curl(&[&format!("http://{address}/keys")])
        });
        provider
    }

    /// Logs in at this login page, and returns the target with which the browser comes back.
    #[track_caller]
    fn log_in(&self, url: &str) -> String {
        let follow = |request: Request| {
            let response = wire::send(self.address, &request)
                .expect("a response")
                .expecting(302);
            response.required_header("Location").to_owned()
        };
        let get = |url: &str| {
            follow(Request::get(
                url.trim_start_matches(&format!("http://{}", self.address)),
            ))
        };
        let page = get(url);
        let id = argument(&page, "authRequestID").expect("a login page");
        let form = Request::new("POST", "/login/username")
            .header("Content-Type", "application/x-www-form-urlencoded")
            .body(format!(
                "id={id}&username=test-user@127.0.0.1&password=verysecure"
            ));
        get(&follow(form))
            .trim_start_matches("http://shop.test")
            .to_owned()
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        program::end(&mut self.process);
    }
}

const CALLBACK: &str = "http://shop.test/page/callback";

/// Adds a route that responds with 200 to clients whom the plugin lets in.
#[track_caller]
fn protect(node: &Node, name: &str, provider: SocketAddr, changes: Value) {
    let admin = node.admin();
    admin
        .post("/routes", &json!({"name": name, "paths": [format!("/{name}")]}))
        .expecting(201);
    let config = json!({
        "issuer": format!("http://{provider}/"), "client_id": "web", "client_secret": "secret", "redirect_uri": CALLBACK,
    });
    for plugin in [
        json!({"name": "request-termination", "config": {"status_code": 200}}),
        json!({"name": "openid-connect", "config": merged(config, changes)}),
    ] {
        admin
            .post(&format!("/routes/{name}/plugins"), &plugin)
            .expecting(201);
    }
}

#[test]
#[ignore = "needs the Go programs"]
fn seven_tabs_log_in_at_zitadel() {
    let node = Node::single(&[]);
    let provider = Provider::start(&node);
    protect(&node, "page", provider.address, json!({}));
    let mut browser = CookieJar::default();
    let mut get = |target: &str, status| {
        let response = browser
            .send(node.addresses().proxy, Request::get(target))
            .expecting(status);
        response.header("Location").unwrap_or_default().to_owned()
    };
    let tabs = [1, 2, 3, 4, 5, 6, 7].map(|tab| format!("/page?tab={tab}"));
    let logins = tabs.clone().map(|tab| get(&tab, 302));
    for (tab, login) in tabs.iter().zip(logins) {
        assert_eq!(get(&provider.log_in(&login), 302), *tab);
        get(tab, 200);
    }
}

#[test]
#[ignore = "needs the Go programs"]
fn zitadel_takes_assertions_and_its_tokens_count_for_what_they_are() {
    let node = Node::single(&[]);
    let provider = Provider::start(&node);
    let route = |name: &str, changes: Value| protect(&node, name, provider.address, changes);
    route(
        "page",
        json!({"login_action": "response", "scopes": ["openid", "offline_access"]}),
    );
    route("signed", json!({"auth_methods": "bearer"}));
    route(
        "asked",
        json!({"auth_methods": "introspection", "client_auth": "private_key_jwt"}),
    );
    route("user", json!({"auth_methods": ["userinfo", "refresh_token"]}));
    let (mut browser, proxy) = (CookieJar::default(), node.addresses().proxy);
    let login = browser.send(proxy, Request::get("/page")).expecting(302);
    let returned = provider.log_in(login.required_header("Location"));
    let tokens = browser.send(proxy, Request::get(&returned)).expecting(200).json();
    let token = |name: &str| tokens[name].as_str().expect("a token");
    let bearer = |token: &str| ("Authorization", format!("Bearer {token}"));
    for (target, (header, value), status) in [
        ("/signed", bearer(token("id_token")), 401),
        ("/asked", bearer(token("access_token")), 200),
        ("/asked", bearer("wrong"), 401),
        ("/user", bearer(token("access_token")), 200),
        ("/user", bearer("wrong"), 401),
        ("/user", ("Refresh-Token", token("refresh_token").to_owned()), 200),
        ("/user", ("Refresh-Token", "wrong".to_owned()), 401),
    ] {
        node.proxy(&Request::get(target).header(header, &value))
            .expecting(status);
    }
}
