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

/// A browser at a console whose provider answers as the test chooses.
struct Visitor<'a> {
    provider: &'a IdentityProvider,
    console: SocketAddr,
    jar: CookieJar,
}

impl Visitor<'_> {
    fn get(&mut self, target: &str) -> troop_tests::response::Response {
        self.jar.send(self.console, Request::get(target))
    }

    /// Returns the address of the provider's login page.
    fn begin(&mut self) -> String {
        self.get("/login/provider")
            .expecting(303)
            .required_header("location")
            .to_owned()
    }

    /// Returns from that page with an ID token that has these claims. Returns the status and the token.
    fn finish(&mut self, page: &str, claims: Value) -> (u16, String) {
        let usual = json!({"sub": "ann", "aud": "troop", "nonce": argument(page, "nonce")});
        let id_token = self.provider.token(merged(usual, claims));
        let tokens =
            json!({"access_token": "opaque", "id_token": id_token, "refresh_token": "r", "expires_in": 25});
        self.provider.answer("/token", Some((200, &tokens.to_string())));
        let state = argument(page, "state").expect("a state");
        (
            self.get(&format!("/login/callback?code=c&state={state}")).status,
            id_token,
        )
    }

    /// Signs in afresh, and returns the user and the roles that the console shows.
    fn sign_in(&mut self, claims: Value) -> Option<String> {
        self.jar = CookieJar::default();
        let page = self.begin();
        self.finish(&page, claims);
        let page = self.get("/entities/services").text();
        Some(page.split("openid:ann, ").nth(1)?.split('<').next()?.to_owned())
    }
}

fn with_visitor(check: impl FnOnce(&Node, &mut Visitor<'_>)) {
    let (provider, console) = (IdentityProvider::start(60), ports::free());
    let node = node(&provider.issuer(), console);
    let (provider, jar) = (&provider, CookieJar::default());
    check(
        &node,
        &mut Visitor {
            provider,
            console,
            jar,
        },
    );
}

fn roles(roles: Value) -> Value {
    json!({"resource_access": {"troop": {"roles": roles}}})
}

fn run_as_admin(node: &Node, line: &str) {
    let token = node.data_dir().join("admin-token");
    crate::blocks::run(node, &format!("{line} --token-file {}", token.display()));
}

fn send_with(node: &Node, token: &str, request: Request) -> troop_tests::response::Response {
    node.admin()
        .send(&request.header("Authorization", &format!("Bearer {token}")))
}

#[test]
fn the_token_in_the_address_of_the_logout_opens_nothing() {
    with_visitor(|node, visitor| {
        let page = visitor.begin();
        let (_, id_token) = visitor.finish(&page, roles(json!(["admin"])));
        let mut copy = visitor.jar.clone();
        let logout = Request::new("POST", "/logout");
        let logout = logout.header("Origin", &format!("http://{}", visitor.console));
        let done = visitor.jar.send(visitor.console, logout);
        assert!(done.required_header("refresh").contains(&id_token));
        send_with(node, &id_token, Request::get("/services")).expecting(401);
        copy.send(visitor.console, Request::get("/history"))
            .expecting(303);
        let of_program = visitor
            .provider
            .token(merged(json!({"aud": "troop"}), roles(json!(["admin"]))));
        send_with(node, &of_program, Request::get("/services")).expecting(200);
    });
}

#[test]
fn roles_come_from_user_info_from_objects_and_from_the_members_of_a_role() {
    with_visitor(|node, visitor| {
        run_as_admin(node, "admin-role set shop --tag shop --group org:shop");
        run_as_admin(node, "admin-role set admin --email Ann@shop.test");
        let address = |is_verified| json!({"email": "ann@shop.test", "email_verified": is_verified, "preferred_username": "ann"});
        for (claims, expected) in [
            (roles(json!({"read-only": {"1": "shop.test"}})), Some("read-only")),
            (roles(json!(["org:shop", "read-only"])), Some("read-only, shop")),
            (address(true), Some("admin")),
            (address(false), None),
        ] {
            assert_eq!(visitor.sign_in(claims.clone()).as_deref(), expected, "{claims}");
        }
        for (subject, expected) in [("ann", Some("shop")), ("bob", None)] {
            let info = merged(json!({"sub": subject}), roles(json!(["shop"])));
            visitor.provider.answer("/me", Some((200, &info.to_string())));
            assert_eq!(visitor.sign_in(json!({})).as_deref(), expected);
        }
    });
}

#[test]
fn a_renewal_is_tried_again_after_a_failure_but_not_after_a_refusal() {
    with_visitor(|_, visitor| {
        visitor.sign_in(roles(json!(["admin"]))).unwrap();
        for (answer, calls) in [((503, ""), 2), ((400, r#"{"error": "invalid_grant"}"#), 1)] {
            visitor.provider.answer("/token", Some(answer));
            let before = visitor.provider.requests("/token").len();
            visitor.get("/history").expecting(200);
            visitor.get("/history").expecting(200);
            assert_eq!(visitor.provider.requests("/token").len() - before, calls);
        }
    });
}

#[test]
fn two_tabs_sign_in_at_once_and_cookies_are_secure_behind_a_proxy_with_tls() {
    with_visitor(|_, visitor| {
        for page in [visitor.begin(), visitor.begin()] {
            assert_eq!(visitor.finish(&page, roles(json!(["admin"]))).0, 303);
        }
        let proxied = Request::get("/login/provider").header("X-Forwarded-Proto", "https");
        let away = wire::send(visitor.console, &proxied).unwrap();
        assert!(away.required_header("set-cookie").contains("; Secure"));
    });
}

#[test]
fn a_user_may_do_what_any_role_may_and_never_gets_the_rights_of_one_on_the_entities_of_another() {
    with_visitor(|node, visitor| {
        for role in ["a --tag a --write --secrets", "b --tag b --write", "c --tag c"] {
            run_as_admin(node, &format!("admin-role set {role}"));
        }
        let token = |names: Value| {
            visitor
                .provider
                .token(merged(json!({"aud": "troop"}), roles(names)))
        };
        let post = |token: &str, path: &str, body: Value| {
            send_with(node, token, Request::new("POST", path).json(&body))
        };
        let admin = token(json!(["read-only", "admin"]));
        for team in ["a", "b", "c", "d"] {
            post(&admin, "/consumers", json!({"username": team, "tags": [team]})).expecting(201);
            post(
                &admin,
                &format!("/consumers/{team}/key-auth"),
                json!({"key": format!("key-{team}")}),
            )
            .expecting(201);
        }
        for names in [
            json!(["a", "b", "c"]),
            json!(["c", "b", "a"]),
            json!(["read-only", "b", "a"]),
        ] {
            let (sees_all, user) = (names[0] == "read-only", token(names));
            let keys = send_with(node, &user, Request::get("/key-auths"))
                .expecting(200)
                .json();
            let mut keys = Vec::from_iter(
                keys["data"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|key| key["key"].as_str().unwrap()),
            );
            keys.sort_unstable();
            assert_eq!(
                keys,
                [vec!["******"; 2 + usize::from(sees_all)], vec!["key-a"]].concat()
            );
            for (team, may_write) in [("a", true), ("b", true), ("c", false), ("d", false)] {
                let created = post(&user, &format!("/consumers/{team}/jwt"), json!({"key": "extra"}));
                assert_eq!(created.status == 201, may_write, "{team}: {created:?}");
                let path = format!("/consumers/{team}/jwt/extra");
                let deleted = send_with(node, &user, Request::new("DELETE", &path));
                assert_eq!(deleted.status == 204, may_write, "{team}: {deleted:?}");
                send_with(node, &admin, Request::get(&path)).expecting(404);
            }
        }
    });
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
