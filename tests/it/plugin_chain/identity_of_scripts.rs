//! Scripts and built-in plugins have one consumer, one credential and one list of groups.

use super::{Gateway, in_access};
use serde_json::{Value, json};
use troop_tests::{deadline::lines, origin::echoed};

const KEY: (&str, &str) = ("apikey", "key-of-ann");

#[test]
fn acl_checks_the_groups_that_a_script_sets() {
    let gateway = Gateway::start();
    let acl = json!({"deny": ["banned"], "always_use_authenticated_groups": true});
    for (at, (script, status)) in [
        ("kong.ctx.shared.authenticated_groups = {'banned'}", 403),
        ("ngx.ctx.authenticated_groups = {'banned'}", 403),
        ("local groups = {} kong.ctx.shared.authenticated_groups = groups ngx.sleep(0) groups[1] = 'banned'", 403),
        ("kong.ctx.shared.authenticated_groups = {'banned'} ngx.ctx.authenticated_groups = {'a'}", 403),
        ("kong.ctx.shared.authenticated_groups = 'a' ngx.ctx.authenticated_groups = {'banned'}", 403),
        ("kong.ctx.shared.authenticated_groups = {{}, 'banned'}", 403),
        ("kong.ctx.shared.authenticated_groups = {'a', 'b'}", 200),
    ].into_iter().enumerate() {
        gateway.route(&format!("r{at}"), &json!({"pre-function": in_access(script), "key-auth": {}, "acl": acl}));
        let response = gateway.get(&format!("/r{at}"), &[KEY]);
        assert_eq!(response.status, status, "{script}");
        if status == 200 {
            assert_eq!(echoed(&response.json(), "X-Authenticated-Groups"), ["a, b"]);
        }
    }
}

#[test]
fn groups_of_rewrite_count_for_clients_without_a_credential() {
    let gateway = Gateway::start();
    let script = "kong.ctx.shared.authenticated_groups = {kong.request.get_header('group')}";
    gateway.plugins("/plugins", &json!({"pre-function": {"rewrite": [script]}}));
    let acl = json!({"allow": ["staff"]});
    gateway.route("nobody", &json!({"acl": acl}));
    gateway.route("guest", &json!({"key-auth": {"anonymous": "guest"}, "acl": acl}));
    for target in ["/nobody", "/guest"] {
        gateway.get(target, &[("Group", "staff")]).expecting(200);
        gateway.get(target, &[("Group", "other")]).expecting(403);
    }
    // Those of a consumer with a credential are its own.
    gateway.get("/guest", &[("Group", "staff"), KEY]).expecting(403);
}

#[test]
fn a_session_keeps_the_groups_of_a_login_and_shows_them_to_scripts() {
    let gateway = Gateway::start();
    let before = "if kong.request.get_header('apikey') then ngx.ctx.authenticated_groups = {'staff'} end
        if kong.request.get_header('ban') then kong.ctx.shared.authenticated_groups = {'banned'} end";
    let shown = "kong.response.set_header('Seen', table.concat({kong.ctx.shared.authenticated_groups[1],
        ngx.ctx.authenticated_groups[1], (kong.ctx.shared.authenticated_session or {get_subject = function()
        return 'none' end}):get_subject()}, ' '))";
    gateway.route(
        "a",
        &json!({
            "pre-function": in_access(before), "session": {}, "key-auth": {"anonymous": "guest"},
            "acl": {"allow": ["staff"], "always_use_authenticated_groups": true},
            "request-transformer": {"add": {"headers": ["X-First:$(shared.authenticated_groups[1])"]}},
            "post-function": {"header_filter": [shown]},
        }),
    );
    let login = gateway.get("/a", &[KEY]).expecting(200);
    assert_eq!(login.header("Seen"), Some("staff staff none"));
    let cookie = login
        .required_header("Set-Cookie")
        .split(';')
        .next()
        .expect("a cookie");
    let later = gateway.get("/a", &[("Cookie", cookie)]).expecting(200);
    assert_eq!(later.header("Seen"), Some("staff staff ann"));
    assert_eq!(echoed(&later.json(), "X-First"), ["staff"]);
    let banned = gateway
        .get("/a", &[("Cookie", cookie), ("Ban", "1")])
        .expecting(403);
    assert_eq!(banned.header("Set-Cookie"), None, "the session is the same");
}

#[test]
fn a_client_that_is_authenticated_in_rewrite_has_the_plugins_of_its_consumer() {
    let gateway = Gateway::start();
    let script = "local how = kong.request.get_header('how')
        local ann = kong.client.load_consumer('ann', true)
        if how == 'call' then
          kong.client.authenticate(ann, {id = 'k'})
        elseif how == 'context' then
          ngx.ctx.authenticated_consumer, ngx.ctx.authenticated_credential = ann, {id = 'k'}
        end";
    gateway.plugins("/plugins", &json!({"pre-function": {"rewrite": [script]}}));
    gateway.plugins(
        "/consumers/ann/plugins",
        &json!({"request-termination": {"status_code": 418}}),
    );
    gateway.create("/consumers/ann/acls", &json!({"group": "staff"}));
    gateway.route("open", &json!({}));
    gateway.route(
        "closed",
        &json!({"key-auth": {"anonymous": "guest"}, "acl": {"allow": ["staff"]}}),
    );
    for (target, otherwise) in [("/open", 200), ("/closed", 401)] {
        gateway.get(target, &[("How", "context")]).expecting(418);
        gateway.get(target, &[("How", "call")]).expecting(418);
        gateway.get(target, &[]).expecting(otherwise);
    }
}

#[test]
fn a_script_withdraws_an_identity_or_gives_one_without_an_id() {
    let gateway = Gateway::start();
    let authenticate = "kong.client.authenticate(nil, {username = 'bea'})";
    let withdraw = "kong.client.authenticate(kong.client.load_consumer('ann', true), {id = 'k'})
        ngx.ctx.authenticated_consumer = nil ngx.ctx.authenticated_credential = nil";
    for (name, script, consumer) in [
        ("withdrawn", withdraw, &["guest"][..]),
        ("nameless", authenticate, &[]),
    ] {
        gateway.route(
            name,
            &json!({"pre-function": in_access(script), "key-auth": {"anonymous": "guest"}}),
        );
        let document = gateway.get(&format!("/{name}"), &[]).expecting(200).json();
        assert_eq!(echoed(&document, "X-Consumer-Username"), consumer, "{name}");
    }
}

#[test]
fn a_credential_of_a_script_need_not_be_a_table() {
    let gateway = Gateway::start();
    let plugins = json!({
        "pre-function": in_access("ngx.ctx.authenticated_credential = 'a text'"), "acl": {"allow": ["staff"]},
        "post-function": {"header_filter": ["kong.response.set_header('Seen', kong.client.get_credential())"]},
    });
    gateway.route("a", &plugins);
    assert_eq!(
        gateway.get("/a", &[]).expecting(403).header("Seen"),
        Some("a text")
    );
}

#[test]
fn logs_have_the_client_that_a_script_names_in_any_phase() {
    let (gateway, folder) = (Gateway::start(), tempfile::tempdir().expect("a folder"));
    let script = format!(
        "ngx.ctx.authenticated_consumer = {{id = '{}'}} ngx.ctx.authenticated_credential = {{id = 'k'}}",
        gateway.ann
    );
    for phase in ["access", "header_filter", "body_filter", "log"] {
        let path = folder.path().join(phase);
        gateway.route(
            phase,
            &json!({"pre-function": {phase: [script]}, "file-log": {"path": path}}),
        );
        gateway.get(&format!("/{phase}"), &[]).expecting(200);
        let entry: Value = serde_json::from_str(&lines(&path, 1)[0]).expect("JSON");
        assert_eq!(entry["consumer"]["username"], "ann", "{phase}");
        assert_eq!(entry["authenticated_entity"]["id"], "k", "{phase}");
    }
}

#[test]
fn scripts_know_that_a_response_comes_from_the_cache() {
    let gateway = Gateway::start();
    let script = "local hit = kong.ctx.shared.proxy_cache_hit
        kong.response.set_header('Stored', hit and hit.res.status .. ' ' .. hit.res.headers['x-origin'] or 'no')";
    gateway.route(
        "a",
        &json!({"proxy-cache": {"strategy": "memory"}, "post-function": {"header_filter": [script]}}),
    );
    for expected in ["no", "200 echo"] {
        assert_eq!(gateway.get("/a", &[]).header("Stored"), Some(expected));
    }
}
