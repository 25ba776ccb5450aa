//! Plugins that keep state or decide by caller know the users and groups that others have found.

use super::{Gateway, in_access};
use serde_json::{Value, json};
use troop_tests::{http_server::HttpServer, wire::Request};

/// Admits everybody, as the user in `Name`. `bea` is in the group `staff`. It is also a policy for `opa`.
pub fn authorizer() -> HttpServer {
    HttpServer::start(|request| {
        let asked: Value = serde_json::from_slice(&request.body).unwrap_or_default();
        let in_input = asked["input"]["request"]["http"]["headers"]["name"].as_str();
        let user = request.header("Name").or(in_input).unwrap_or_default();
        let groups = if user == "bea" { "dev, staff" } else { "dev" };
        let result = json!({"result": {"allow": true, "headers": {"X-User": user}}});
        let headers = vec![("X-User", user.to_owned()), ("X-Groups", groups.to_owned())];
        (200, headers, result.to_string())
    })
}

fn forward_auth(server: &HttpServer) -> Value {
    json!({"url": format!("http://{}/", server.address()), "response_headers": ["X-User", "X-Groups"]})
}

#[test]
fn limits_and_acls_know_the_users_and_groups_of_an_authorizer() {
    let (gateway, server) = (Gateway::start(), authorizer());
    let auth = forward_auth(&server);
    gateway.route(
        "limit",
        &json!({"forward-auth": auth, "rate-limiting": {"year": 1}}),
    );
    gateway.route("acl", &json!({"forward-auth": auth, "acl": {"allow": ["staff"]}}));
    for (target, user, status) in [
        ("/limit", "bea", 200),
        ("/limit", "carl", 200),
        ("/limit", "bea", 429),
        ("/acl", "bea", 200),
        ("/acl", "carl", 403),
    ] {
        gateway.get(target, &[("Name", user)]).expecting(status);
    }
}

#[test]
fn the_groups_of_a_login_count_for_mcp_tools() {
    let gateway = Gateway::start();
    let login = in_access("ngx.ctx.authenticated_groups = { kong.request.get_header('team') }");
    let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "a"}});
    for (list, of_staff, of_others) in [("allow", 200, 403), ("deny", 403, 200)] {
        let mcp = json!({"mode": "passthrough-listener", "default_acl": [{list: ["staff"]}]});
        gateway.route(list, &json!({"pre-function": login, "ai-mcp-proxy": mcp}));
        for (team, status) in [("staff", of_staff), ("dev", of_others)] {
            let request = Request::new("POST", &format!("/{list}")).header("Team", team);
            gateway.node.proxy(&request.json(&call)).expecting(status);
        }
    }
}

#[test]
fn each_named_user_has_its_own_cached_responses_and_others_have_none() {
    let (gateway, server) = (Gateway::start(), authorizer());
    let address = server.address();
    let opa = json!({"opa_host": address.ip().to_string(), "opa_port": address.port(), "opa_path": "/a"});
    let script = "local name = kong.request.get_header('name')
        kong.client.authenticate(name and { id = 'app' }, { id = name })";
    for (plugin, config) in [
        ("forward-auth", forward_auth(&server)),
        ("opa", opa),
        ("pre-function", in_access(script)),
    ] {
        gateway.route(
            plugin,
            &json!({plugin: config, "proxy-cache": {"strategy": "memory"}}),
        );
        for (user, status) in [
            (Some("bea"), "Miss"),
            (Some("carl"), "Miss"),
            (Some("bea"), "Hit"),
            (None, "Bypass"),
        ] {
            let response = gateway.get(&format!("/{plugin}"), user.map(|user| ("Name", user)).as_slice());
            assert_eq!(
                response.header("X-Cache-Status"),
                Some(status),
                "{plugin} {user:?}"
            );
        }
    }
}

#[test]
fn policies_and_lists_of_tools_refuse_a_body_that_they_cannot_unpack() {
    let (gateway, server) = (Gateway::start(), authorizer());
    let opa = json!({
        "opa_host": server.address().ip().to_string(), "opa_port": server.address().port(), "opa_path": "/a",
        "include_body_in_opa_input": true,
    });
    let mcp = json!({"mode": "passthrough-listener", "default_acl": [{"deny": ["staff"]}]});
    let ping = json!({"jsonrpc": "2.0", "id": 1, "method": "ping"});
    for (plugin, config) in [("opa", opa), ("ai-mcp-proxy", mcp)] {
        gateway.route(plugin, &json!({plugin: config}));
        for (encoding, status) in [("identity", 200), ("br", 415), ("gzip", 400)] {
            let request = Request::new("POST", &format!("/{plugin}")).header("Content-Encoding", encoding);
            gateway.node.proxy(&request.json(&ping)).expecting(status);
        }
    }
}
