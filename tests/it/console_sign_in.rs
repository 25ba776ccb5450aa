//! Signing in to the console at an identity provider: with answers that the test chooses, and with a real Keycloak.

use serde_json::{Value, json};
use std::{
    env, fs,
    net::SocketAddr,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};
use troop_tests::{
    admin::merged,
    browser::Browser,
    cookie_jar::CookieJar,
    deadline::eventually,
    identity_provider::{IdentityProvider, argument},
    node::Node,
    ports, program,
    wire::{self, Request},
};

fn node(issuer: &str, console: SocketAddr) -> Node {
    let listen = console.to_string();
    let mut node = Node::new(
        "node",
        &[
            ("admin_gui_listen", &listen),
            ("admin_auth", "on"),
            ("admin_openid_issuer", issuer),
            ("admin_openid_audience", "troop"),
            ("admin_openid_client_secret", "client-secret"),
            ("admin_openid_role_claim", "resource_access.troop.roles"),
        ],
    );
    node.start();
    node.wait_healthy();
    node
}

#[test]
fn only_the_login_that_this_browser_began_opens_a_session() {
    let (provider, console) = (IdentityProvider::start(60), ports::free());
    let _node = node(&provider.issuer(), console);
    let sign_in = |changes: Value, state: Option<&str>, keeps_cookie: bool| {
        let mut jar = CookieJar::default();
        let away = jar
            .send(console, Request::get("/login/provider?next=//evil.test"))
            .expecting(303);
        let sent = |name| argument(away.header("location").unwrap(), name).unwrap();
        let claims = json!({"sub": "ann", "aud": "troop", "nonce": sent("nonce"), "resource_access": {"troop": {"roles": ["admin"]}}});
        let tokens = json!({"access_token": "opaque", "id_token": provider.token(merged(claims, changes))});
        provider.answer("/token", Some((200, &tokens.to_string())));
        jar.0.retain(|_, _| keeps_cookie);
        let back = jar.send(
            console,
            Request::get(&format!(
                "/login/callback?code=c&state={}",
                state.unwrap_or(sent("state"))
            )),
        );
        assert!(back.header("location").is_none_or(|next| next == "/"));
        (back.status, jar.send(console, Request::get("/history")).status)
    };
    assert_eq!(sign_in(json!({}), None, true), (303, 200));
    assert_eq!(sign_in(json!({}), Some("other"), true), (401, 303));
    assert_eq!(sign_in(json!({}), None, false), (401, 303));
    let roles = |roles| json!({"resource_access": {"troop": {"roles": roles}}});
    for changes in [
        json!({"nonce": "other"}),
        json!({"aud": "other"}),
        json!({"exp": 1}),
        roles(json!([])),
        roles(json!(["cook"])),
    ] {
        assert_eq!(sign_in(changes.clone(), None, true), (401, 303), "{changes}");
    }
}

struct Keycloak(Child);

impl Drop for Keycloak {
    fn drop(&mut self) {
        program::end(&mut self.0);
    }
}

/// The tokens are so short-lived that the console renews them for every page, and each refresh token is valid once.
fn realm(console: SocketAddr) -> Value {
    let roles = json!({"claim.name": "resource_access.troop.roles", "multivalued": "true", "id.token.claim": "true", "usermodel.clientRoleMapping.clientId": "troop"});
    json!({
        "realm": "staff", "enabled": true, "accessTokenLifespan": 15, "revokeRefreshToken": true,
        "roles": {"client": {"troop": [{"name": "admin"}]}},
        "clients": [{
            "clientId": "troop", "secret": "client-secret", "redirectUris": [format!("http://{console}/login/callback")],
            "attributes": {"pkce.code.challenge.method": "S256", "post.logout.redirect.uris": format!("http://{console}/login")},
            "protocolMappers": [{"name": "roles", "protocol": "openid-connect", "protocolMapper": "oidc-usermodel-client-role-mapper", "config": roles}],
        }],
        "users": [{
            "username": "anna", "enabled": true, "email": "anna@shop.test", "firstName": "A", "lastName": "B",
            "credentials": [{"type": "password", "value": "her-password"}], "clientRoles": {"troop": ["admin"]},
        }],
    })
}

#[test]
#[ignore = "needs Keycloak and Chromium"]
fn a_user_signs_in_at_keycloak_stays_signed_in_is_named_in_the_history_and_logs_out() {
    let (address, console, home) = (ports::free(), ports::free(), tempfile::tempdir().unwrap());
    let archive =
        PathBuf::from(env::var_os("KEYCLOAK").expect("Keycloak; `./ci test --before-release` fetches it"));
    let mut unpack = Command::new("tar");
    unpack
        .args(["--extract", "--strip-components=1", "--file"])
        .arg(archive)
        .current_dir(&home);
    program::finish(unpack).expecting(0);
    fs::create_dir_all(home.path().join("data/import")).unwrap();
    fs::write(
        home.path().join("data/import/staff-realm.json"),
        realm(console).to_string(),
    )
    .unwrap();
    let mut start = Command::new(home.path().join("bin/kc.sh"));
    start.args([
        "start-dev",
        "--import-realm",
        "--http-host=127.0.0.1",
        &format!("--http-port={}", address.port()),
    ]);
    let _keycloak = Keycloak(
        start
            .env("JAVA_OPTS_APPEND", "-XX:TieredStopAtLevel=1")
            .stdin(Stdio::null())
            .spawn()
            .unwrap(),
    );
    eventually(
        Duration::from_secs(400),
        "Keycloak serves the realm",
        || match wire::send(address, &Request::get("/realms/staff")) {
            Ok(response) if response.status == 200 => Ok(()),
            other => Err(format!("{other:?}")),
        },
    );
    // With another host name, the provider is another site for the browser's cookies.
    let (node, browser) = (
        node(
            &format!("http://localhost:{}/realms/staff", address.port()),
            console,
        ),
        Browser::start(),
    );

    browser.open(&format!("http://{console}/entities/consumers/new"));
    browser.click("#sign-in");
    browser.fill("#password", "her-password");
    browser.fill("#username", "anna");
    browser.click("#kc-login");
    browser.wait_text(".caller", "openid:anna, admin");
    browser.fill("#username", "customer");
    browser.click("main form button");
    browser.wait_text("#saved", "Undo");
    // The first token has expired by then, with the leeway for clocks.
    let end = std::time::Instant::now() + Duration::from_secs(50);
    while std::time::Instant::now() < end {
        browser.open(&format!("http://{console}/history"));
        browser.wait_text("main", "openid:anna");
    }
    assert!(!browser.cookies().contains("eyJhbGci") && !node.log().contains("client-secret"));

    browser.click(".caller button");
    browser.click("#sign-in");
    browser.wait_text("#kc-form-login", "Password");
}
