//! Where identity providers differ, as their documentation, sources and bug reports have it.

use serde_json::{Value, json};
use std::{
    io::{BufRead as _, BufReader},
    net::TcpListener,
};
use troop_tests::{
    admin::merged,
    cookie_jar::CookieJar,
    deadline::{DEADLINE, eventually},
    identity_provider::{IdentityProvider, argument, claims},
    node::Node,
    response::Response,
    wire::Request,
};

/// Adds the route `/NAME`, which responds with 200 to clients whom `openid-connect` lets in. When it returns, every
/// node serves the route with its plugins.
#[track_caller]
fn protect(node: &Node, name: &str, provider: &IdentityProvider, changes: Value) {
    let admin = node.admin();
    admin
        .post("/routes", &json!({"name": name, "paths": [format!("/{name}")]}))
        .expecting(201);
    let config = json!({
        "issuer": provider.issuer(), "client_id": "shop", "client_secret": "secret", "verify_audience": false,
    });
    for plugin in [
        json!({"name": "request-termination", "config": {"status_code": 200}}),
        json!({"name": "openid-connect", "config": merged(config, changes)}),
    ] {
        let response = admin
            .post(&format!("/routes/{name}/plugins?wait=all"), &plugin)
            .expecting(201);
        assert_eq!(response.header("X-Troop-Wait"), Some("complete"), "{response:?}");
    }
}

#[track_caller]
fn status(node: &Node, target: &str, token: &str) -> u16 {
    node.proxy(&Request::get(target).header("Authorization", &format!("Bearer {token}")))
        .status
}

#[test]
fn access_tokens_of_each_provider_get_in_and_its_other_tokens_do_not() {
    const DEX: &str = "CiQwOGE4Njg0Yi1kYjg4LTRiNzMtOTBhOS0zY2QxNjYxZjU0NjYSBWxvY2Fs";
    let (provider, node) = (IdentityProvider::start(300), Node::single(&[]));
    protect(&node, "signed", &provider, json!({"auth_methods": "bearer"}));
    protect(
        &node,
        "asked",
        &provider,
        json!({"auth_methods": "introspection"}),
    );
    let logout = json!({"http://schemas.openid.net/event/backchannel-logout": {}});
    let mut wrong = Vec::new();
    for (name, expected, claims) in [
        (
            "Dex",
            200,
            json!({"sub": DEX, "at_hash": "h", "nonce": "n", "azp": "shop"}),
        ),
        (
            "Dex",
            401,
            json!({"sub": DEX, "at_hash": "h", "nonce": "n", "c_hash": "h"}),
        ),
        (
            "Cognito",
            200,
            json!({"token_use": "access", "client_id": "shop", "auth_time": 1}),
        ),
        ("Cognito", 401, json!({"token_use": "id", "aud": "shop"})),
        ("Keycloak", 200, json!({"typ": "Bearer", "nonce": "n"})),
        ("Keycloak", 401, json!({"typ": "ID"})),
        ("Keycloak", 401, json!({"typ": "Offline", "scope": "openid"})),
        (
            "Entra ID",
            200,
            json!({"tid": "t", "ver": "2.0", "azp": "shop", "roles": ["r"]}),
        ),
        (
            "Entra ID",
            200,
            json!({"tid": "t", "ver": "1.0", "appid": "shop"}),
        ),
        (
            "Entra ID",
            401,
            json!({"tid": "t", "ver": "2.0", "aud": "shop", "roles": ["r"]}),
        ),
        (
            "Azure AD B2C",
            200,
            json!({"ver": "1.0", "azp": "shop", "nonce": "n"}),
        ),
        ("Auth0", 200, json!({"azp": "shop", "gty": "client-credentials"})),
        ("Auth0", 401, json!({"aud": "shop", "nonce": "n", "sid": "s"})),
        (
            "Okta",
            200,
            json!({"ver": 1, "jti": "AT.a", "cid": "shop", "scp": ["read"], "auth_time": 1}),
        ),
        ("Okta", 401, json!({"ver": 1, "jti": "ID.a", "aud": "shop"})),
        (
            "any",
            401,
            json!({"at_hash": "h", "nonce": "n", "scope": "openid"}),
        ),
        (
            "any",
            401,
            json!({"at_hash": "h", "auth_time": 1, "azp": "shop", "uid": "u"}),
        ),
        (
            "Google, a user",
            401,
            json!({"azp": "shop", "aud": "shop", "at_hash": "h"}),
        ),
        (
            "Google, a service account",
            200,
            json!({"azp": "1", "aud": "https://api.test"}),
        ),
        ("a logout", 401, json!({"events": logout})),
    ] {
        let token = provider.token(claims.clone());
        let statuses = ["/signed", "/asked"].map(|target| status(&node, target, &token));
        if statuses != [expected; 2] {
            wrong.push(format!("{name} {claims}: {statuses:?}"));
        }
    }
    provider.answer(
        "/introspect",
        Some((200, r#"{"active": true, "token_use": "refresh_token"}"#)),
    );
    assert_eq!((status(&node, "/asked", "opaque"), wrong), (401, Vec::new()));
}

#[test]
fn a_set_of_keys_that_cannot_be_read_fails_only_its_own_tokens() {
    let ([main, other, down], node) = ([(); 3].map(|()| IdentityProvider::start(300)), Node::single(&[]));
    down.answer("/keys", Some((503, "")));
    // Clients can connect, and get no response.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let silent = format!("http://{}", silent.local_addr().expect("an address"));
    let config = |urls: &[&String]| {
        let urls: Vec<_> = urls.iter().map(|url| format!("{url}/keys")).collect();
        json!({
            "auth_methods": "bearer", "extra_jwks_uris": urls, "issuers_allowed": [other.issuer(), down.issuer()],
            "rediscovery_lifetime": 0, "timeout": 600_000,
        })
    };
    protect(
        &node,
        "refusing",
        &main,
        config(&[&down.issuer(), &other.issuer()]),
    );
    protect(&node, "silent", &main, config(&[&silent, &other.issuer()]));
    protect(&node, "main-is-down", &down, config(&[&other.issuer()]));
    let check = |target: &str, signer: &IdentityProvider| status(&node, target, &signer.token(json!({})));
    for target in ["/refusing", "/silent"] {
        assert_eq!(
            [check(target, &main), check(target, &other)],
            [200; 2],
            "{target}"
        );
    }
    assert_eq!(
        [check("/main-is-down", &other), check("/main-is-down", &down)],
        [200, 500]
    );
    assert_eq!(check("/refusing", &down), 401);
    down.answer("/keys", None);
    assert_eq!(check("/refusing", &down), 200);
}

/// A browser that uses one node.
struct User<'a>(&'a Node, CookieJar);

impl<'a> User<'a> {
    fn of(node: &'a Node) -> Self {
        User(node, CookieJar::default())
    }

    #[track_caller]
    fn send(&mut self, method: &str, target: &str) -> Response {
        self.1
            .send(self.0.addresses().proxy, Request::new(method, target))
    }

    /// Where it is sent.
    #[track_caller]
    fn redirected(&mut self, target: &str) -> String {
        self.send("GET", target)
            .expecting(302)
            .required_header("Location")
            .to_owned()
    }

    #[track_caller]
    fn log_in(&mut self, target: &str) {
        let login = self.redirected(target);
        assert_eq!(self.redirected(&callback(target, &login)), target);
    }
}

/// Where the provider sends a browser from this login page.
fn callback(path: &str, login: &str) -> String {
    let [code, state] = ["nonce", "state"].map(|name| argument(login, name).expect("a login page"));
    format!("{path}?code={code}&state={state}")
}

#[test]
fn whatever_says_that_a_refresh_token_is_over_leads_to_a_new_login() {
    let (provider, node) = (IdentityProvider::start(0), Node::single(&[]));
    protect(&node, "page", &provider, json!({}));
    let mut wrong = Vec::new();
    // The status of the page, and whether the session goes on when the provider responds again.
    for (status, body, expected) in [
        (400, r#"{"error": "invalid_request"}"#, (302, false)),
        (401, r#"{"error": "expired_token"}"#, (302, false)),
        (200, r#"{"error": "bad_refresh_token"}"#, (302, false)),
        (401, "Unauthorized", (302, true)),
        (401, r#"{"error": "invalid_client"}"#, (302, true)),
        (500, r#"{"error": "invalid_request"}"#, (302, true)),
        (400, r#"{"error": "temporarily_unavailable"}"#, (500, true)),
        (429, r#"{"error": "too_many_requests"}"#, (500, true)),
        (503, "", (500, true)),
    ] {
        let mut user = User::of(&node);
        user.log_in("/page");
        provider.answer("/token", Some((status, body)));
        let page = user.send("GET", "/page").status;
        provider.answer("/token", None);
        let found = (page, user.send("GET", "/page").status == 200);
        if found != expected {
            wrong.push(format!("{status} {body}: {found:?}"));
        }
    }
    assert_eq!(wrong, [""; 0]);
}

#[test]
fn two_nodes_renew_a_session_once_just_after_the_leader_has_vanished() {
    troop_tests::cluster::with_cluster_and(3, &[("raft_election_timeout", "2s")], |cluster| {
        let (provider, leader) = (IdentityProvider::start(2), cluster.leader());
        protect(cluster.node(leader), "page", &provider, json!({}));
        let others = cluster.others(leader);
        let mut user = User::of(cluster.node(others[0]));
        user.log_in("/page");
        let tokens = json!({"access_token": "new", "refresh_token": "next", "expires_in": 600});
        provider.answer("/token", Some((200, &tokens.to_string())));
        cluster.node(leader).pause();
        std::thread::scope(|scope| {
            for n in others {
                let (mut cookies, proxy) = (user.1.clone(), cluster.node(n).addresses().proxy);
                let provider = &provider;
                scope.spawn(move || {
                    loop {
                        let page = cookies.send(proxy, Request::get("/page")).expecting(200);
                        if page.header("Set-Cookie").is_some() && provider.requests("/token").len() > 1 {
                            break;
                        }
                    }
                });
            }
        });
        cluster.node(leader).resume();
        assert_eq!(provider.requests("/token").len(), 2);
    });
}

#[test]
fn a_credential_that_the_provider_refuses_in_its_own_words_gets_a_401() {
    let (provider, node) = (IdentityProvider::start(300), Node::single(&[]));
    protect(
        &node,
        "api",
        &provider,
        json!({"auth_methods": ["userinfo", "refresh_token", "client_credentials"]}),
    );
    let mut statuses = Vec::new();
    for (path, status, body, (header, value)) in [
        (
            "/me",
            401,
            r#"{"error": "invalid_request"}"#,
            ("Authorization", "Bearer of-google"),
        ),
        ("/me", 401, "Unauthorized", ("Authorization", "Bearer of-auth0")),
        (
            "/token",
            400,
            r#"{"error": "invalid_request"}"#,
            ("Refresh-Token", "of-dex"),
        ),
        (
            "/token",
            400,
            r#"{"errorCode": "invalid_client"}"#,
            ("Authorization", "Basic b2Y6b2t0YQ=="),
        ),
    ] {
        provider.answer(path, Some((status, body)));
        statuses.push(node.proxy(&Request::get("/api").header(header, value)).status);
    }
    assert_eq!(statuses, [401; 4]);
}

#[test]
fn an_assertion_names_the_issuer_for_a_revocation_and_else_the_url() {
    let (provider, node) = (IdentityProvider::start(300), Node::single(&[]));
    let config =
        json!({"client_auth": "client_secret_jwt", "logout_uri_suffix": "/out", "logout_revoke": true});
    protect(&node, "page", &provider, config);
    let check = |expected: &[&str]| {
        let mut user = User::of(&node);
        user.log_in("/page");
        user.send("POST", "/page/out").expecting(302);
        eventually(DEADLINE, "the tokens are revoked", || {
            let forms = provider
                .requests("/revoke")
                .into_iter()
                .map(|request| request.text());
            let assertions =
                forms.map(|form| claims(argument(&form, "client_assertion").expect("an assertion")));
            let audiences: Vec<_> = assertions.map(|claims| claims["aud"].clone()).collect();
            (audiences == expected).then_some(()).ok_or(json!(audiences))
        });
    };
    let (issuer, url) = (&*provider.issuer(), &*format!("{}/revoke", provider.issuer()));
    check(&[issuer, issuer]);
    // A token that cannot be revoked does not keep the other one valid.
    provider.answer("/revoke", Some((401, r#"{"error": "invalid_client"}"#)));
    check(&[issuer, issuer, issuer, url, issuer, url]);
}

#[test]
fn only_logins_after_which_no_session_comes_back_count_as_a_loop() {
    let (provider, node) = (IdentityProvider::start(300), Node::single(&[]));
    protect(&node, "page", &provider, json!({"logout_uri_suffix": "/out"}));
    let mut user = User::of(&node);
    for _ in 0..8 {
        user.log_in("/page");
        user.send("POST", "/page/out").expecting(302);
    }
    for _ in 0..8 {
        user.log_in("/page");
        user.send("GET", "/page").expecting(200);
        user.1.0.remove("session");
    }
    for _ in 0..5 {
        user.log_in("/page");
        user.1.0.remove("session");
    }
    user.send("GET", "/page").expecting(401);
}

#[test]
fn each_of_many_tabs_gets_its_page() {
    let (provider, node) = (IdentityProvider::start(300), Node::single(&[]));
    protect(
        &node,
        "page",
        &provider,
        json!({"redirect_uri": "http://shop.test/page/callback"}),
    );
    let mut user = User::of(&node);
    let tabs: Vec<_> = (0..20).map(|tab| format!("/page?tab={tab}")).collect();
    let logins: Vec<_> = tabs.iter().map(|tab| user.redirected(tab)).collect();
    for (tab, login) in tabs.iter().zip(&logins) {
        assert!(argument(login, "state").is_some_and(|state| state.len() < 256));
        assert_eq!(user.redirected(&callback("/page/callback", login)), *tab);
        if !user.1.0.contains_key("session") {
            let login = user.redirected(tab);
            assert_eq!(user.redirected(&callback("/page/callback", &login)), *tab);
        }
        user.send("GET", tab).expecting(200);
    }
}

#[test]
fn a_login_that_has_expired_begins_again_unless_the_browser_keeps_no_cookies() {
    let (provider, node) = (IdentityProvider::start(300), Node::single(&[]));
    protect(&node, "page", &provider, json!({}));
    let mut user = User::of(&node);
    let login = user.redirected("/page?a=1");
    User::of(&node)
        .send("GET", &callback("/page", &login))
        .expecting(401);
    let state = argument(&login, "state").expect("a state");
    let of_keycloak =
        format!("/page?error=temporarily_unavailable&error_description=authentication_expired&state={state}");
    assert_eq!(user.redirected(&of_keycloak), "/page?a=1");

    protect(
        &node,
        "short",
        &provider,
        json!({"authorization_rolling_timeout": 1}),
    );
    let returned = callback("/short", &user.redirected("/short?a=1"));
    let response = eventually(DEADLINE, "the login has expired", || {
        let response = User::of(&node).send("GET", &returned);
        if response.status == 302 {
            Ok(response)
        } else {
            Err(response.status)
        }
    });
    assert_eq!(response.required_header("Location"), "/short?a=1");
    assert!(provider.requests("/token").is_empty());
}

/// Makes the provider say that it has this issuer, and returns the fields that allow it.
fn pose_as(provider: &IdentityProvider, issuer: &str) -> Value {
    let url = |path: &str| format!("{}/{path}", provider.issuer());
    let document = json!({"issuer": issuer, "jwks_uri": url("keys"), "end_session_endpoint": url("logout")});
    provider.answer(
        "/.well-known/openid-configuration",
        Some((200, &document.to_string())),
    );
    json!({"issuers_allowed": issuer})
}

#[test]
fn google_has_two_names() {
    let (provider, node) = (IdentityProvider::start(300), Node::single(&[]));
    protect(
        &node,
        "api",
        &provider,
        pose_as(&provider, "https://accounts.google.com"),
    );
    let statuses = ["https://accounts.google.com", "accounts.google.com", "google.com"]
        .map(|issuer| status(&node, "/api", &provider.token(json!({ "iss": issuer }))));
    assert_eq!(statuses, [200, 200, 401]);
}

#[test]
fn cognito_gets_the_page_after_a_logout_under_its_own_name() {
    let (provider, node) = (IdentityProvider::start(300), Node::single(&[]));
    let config = pose_as(
        &provider,
        "https://cognito-idp.eu-west-1.amazonaws.com/eu-west-1_a",
    );
    let logout = json!({"logout_uri_suffix": "/out", "logout_redirect_uri": "http://shop.test"});
    protect(&node, "page", &provider, merged(config, logout));
    let response = User::of(&node).send("POST", "/page/out").expecting(302);
    let expected = format!(
        "{}/logout?client_id=shop&logout_uri=http%3A%2F%2Fshop.test",
        provider.issuer()
    );
    assert_eq!(response.required_header("Location"), expected);
}

#[test]
fn pkce_can_be_turned_off() {
    let (provider, node) = (IdentityProvider::start(300), Node::single(&[]));
    for (name, is_on) in [("on", None), ("off", Some(false))] {
        protect(
            &node,
            name,
            &provider,
            json!({ "require_proof_key_for_code_exchange": is_on }),
        );
        let (mut user, page) = (User::of(&node), format!("/{name}"));
        let login = user.redirected(&page);
        assert_eq!(user.redirected(&callback(&page, &login)), page);
        let grant = provider.requests("/token").pop().expect("a request").text();
        assert_eq!(
            [login.contains("code_challenge"), grant.contains("code_verifier")],
            [is_on.is_none(); 2]
        );
    }
    let config = json!({
        "issuer": provider.issuer(), "client_id": "shop", "client_secret": "secret", "consumer_name": "all",
        "redirect_uri": "http://shop.test/other", "use_pkce": false,
    });
    let admin = node.admin();
    admin
        .post("/routes", &json!({"name": "other", "paths": ["/other"]}))
        .expecting(201);
    admin
        .post(
            "/routes/other/plugins",
            &json!({"name": "oidcify", "config": config}),
        )
        .expecting(201);
    assert!(!User::of(&node).redirected("/other").contains("code_challenge"));
}

#[test]
fn the_provider_is_asked_over_the_configured_http() {
    let (provider, node) = (IdentityProvider::start(300), Node::single(&[]));
    protect(
        &node,
        "closing",
        &provider,
        json!({"auth_methods": "userinfo", "keepalive": false}),
    );
    assert_eq!(status(&node, "/closing", "opaque"), 200);
    for path in ["/keys", "/me"] {
        assert_eq!(provider.requests(path)[0].header("Connection"), Some("close"));
    }
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let issuer = format!("http://{}", listener.local_addr().expect("an address"));
    protect(
        &node,
        "old",
        &provider,
        json!({"issuer": issuer, "http_version": 1.0}),
    );
    listener.set_nonblocking(true).expect("a listener");
    let (stream, _) = eventually(DEADLINE, "the node connects", || listener.accept());
    let line = BufReader::new(stream)
        .lines()
        .next()
        .expect("a request")
        .expect("a line");
    assert!(line.ends_with(" HTTP/1.0"), "{line}");
}

#[test]
fn tokens_of_the_plugin_oauth2_are_accepted_where_they_are_asked_for() {
    let (provider, node) = (IdentityProvider::start(300), Node::single(&[]));
    protect(
        &node,
        "own",
        &provider,
        json!({"auth_methods": "kong_oauth2", "scopes_required": "read"}),
    );
    protect(&node, "signed", &provider, json!({"auth_methods": "bearer"}));
    let create =
        |path: &str, record: Value| node.admin().post(path, &record).expecting(201).json()["id"].clone();
    create("/consumers", json!({"username": "ann"}));
    let application = json!({"id": create("/consumers/ann/oauth2", json!({"name": "shop"}))});
    let service = json!({"id": create("/services", json!({"host": "other.test"}))});
    let own = json!({"id": create("/services", json!({"host": "own.test"}))});
    node.admin()
        .patch("/routes/own", &json!({"service": own}))
        .expecting(200);
    for (token, changes, expected) in [
        ("good", json!({}), 200),
        ("global", json!({"service": null}), 401),
        ("narrow", json!({"scope": "write"}), 403),
        ("old", json!({"created_at": 1_000}), 401),
        ("foreign", json!({ "service": service }), 401),
    ] {
        let record = json!({"credential": application, "service": own, "access_token": token, "scope": "read", "expires_in": 3_600});
        let id = create("/oauth2_tokens", merged(record, changes));
        assert_eq!(
            [status(&node, "/own", token), status(&node, "/signed", token)],
            [expected, 401],
            "{token}"
        );
        node.admin()
            .delete(&format!("/oauth2_tokens/{}", id.as_str().expect("an id")))
            .expecting(204);
        assert_eq!(status(&node, "/own", token), 401);
    }
}
