//! Sessions of `openid-connect` in a cluster: all nodes have the same keys for cookies, also after a restart.

use serde_json::json;
use troop_tests::{
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    http_server::HttpServer,
    node::Node,
    origin::{Origin, echoed},
    response::Response,
    wire::Request,
};

/// A provider that only says where its login page is.
fn provider() -> HttpServer {
    HttpServer::start(|request| {
        let host = request.header("Host").unwrap_or_default();
        let document = json!({
            "issuer": format!("http://{host}"), "jwks_uri": format!("http://{host}/keys"),
            "authorization_endpoint": format!("http://{host}/login"), "keys": [],
        });
        (
            200,
            vec![("Content-Type", "application/json".to_owned())],
            document.to_string(),
        )
    })
}

/// The cookies that a response sets, without their attributes.
fn set_cookies(response: &Response) -> Vec<&str> {
    let set = response
        .headers
        .iter()
        .filter(|(name, _)| name.eq_ignore_ascii_case("set-cookie"));
    set.filter_map(|(_, value)| value.split(';').next()).collect()
}

/// The cookies of a login that a browser begins at this node.
#[track_caller]
fn begin_login(node: &Node) -> String {
    let response = eventually(DEADLINE, "the node sends browsers to the provider", || {
        let response = node.fetch("/page");
        if response.status == 302 {
            Ok(response)
        } else {
            Err(response.text())
        }
    });
    let cookies = set_cookies(&response);
    assert_eq!(cookies.len(), 2, "{response:?}");
    cookies.join("; ")
}

/// Whether a node can read the cookie that counts logins: the sixth one within a minute is refused.
#[track_caller]
fn knows(node: &Node, cookies: &str) -> bool {
    let mut cookies = cookies.to_owned();
    for _ in 0..5 {
        let response = node.proxy(&Request::get("/page").header("Cookie", &cookies));
        if response.status == 401 {
            return true;
        }
        cookies = set_cookies(&response).join("; ");
    }
    false
}

#[test]
fn keys_of_clients_and_providers_are_renewed_on_all_nodes() {
    let provider = provider();
    with_cluster(3, |cluster| {
        let plugin = json!({"name": "openid-connect", "config": {
            "issuer": format!("http://{}", provider.address()), "auth_methods": "bearer",
        }});
        let admin = cluster.node(1).admin();
        admin.post("/plugins?wait=all", &plugin).expecting(201);
        let keys = |number: usize| {
            let admin = cluster.node(number).admin();
            admin.get("/openid-connect/jwks").expecting(200).json()
        };
        let old = keys(1);
        assert!(
            old["keys"].as_array().is_some_and(|keys| keys.len() == 5),
            "{old}"
        );
        assert_eq!(keys(2), old);
        admin.delete("/openid-connect/jwks").expecting(204);
        for number in cluster.numbers() {
            eventually(DEADLINE, "the keys are new on all nodes", || match keys(number) {
                keys if keys == old => Err("the old keys"),
                _ => Ok(()),
            });
        }
        assert_eq!(keys(2), keys(3));

        let issuer = format!("http://{}", provider.address());
        for number in cluster.numbers() {
            let admin = cluster.node(number).admin();
            eventually(DEADLINE, "the node has read the provider", || {
                let issuers = admin.get("/openid-connect/issuers").expecting(200).json();
                match issuers["data"].as_array() {
                    Some(all) if all.iter().any(|one| one["issuer"] == issuer.as_str()) => Ok(()),
                    _ => Err(issuers),
                }
            });
        }
        let read = provider.bodies().len();
        admin.delete("/openid-connect/issuers").expecting(204);
        eventually(DEADLINE, "all nodes read the provider again", || {
            // Document and keys.
            match provider.bodies().len() - read {
                count if count >= 6 => Ok(()),
                count => Err(count),
            }
        });
    });
}

#[test]
fn every_node_reads_the_cookies_of_the_others() {
    let provider = provider();
    with_cluster(3, |cluster| {
        let admin = cluster.node(1).admin();
        admin
            .post("/routes", &json!({"name": "page", "paths": ["/page"]}))
            .expecting(201);
        let plugin = json!({"name": "openid-connect", "config": {
            "issuer": format!("http://{}", provider.address()), "client_id": "shop", "client_secret": "secret",
            "auth_methods": ["authorization_code", "session"],
        }});
        admin
            .post("/routes/page/plugins?wait=all", &plugin)
            .expecting(201);
        let cookies = begin_login(cluster.node(1));
        begin_login(cluster.node(2));
        assert!(knows(cluster.node(2), &cookies));

        // Logins are counted for a minute. On a busy machine, the restart may take longer.
        eventually(DEADLINE, "a restarted node reads a cookie of before", || {
            let cookies = begin_login(cluster.node(1));
            let node = cluster.node_mut(3);
            assert_eq!(node.stop(), Some(0));
            node.start();
            node.wait_healthy();
            begin_login(cluster.node(3));
            knows(cluster.node(3), &cookies)
                .then_some(())
                .ok_or("it does not")
        });
    });
}

#[test]
fn the_service_gets_no_cookies_of_an_unfinished_login() {
    let (provider, origin, node) = (provider(), Origin::start("origin"), Node::single(&[]));
    let admin = node.admin();
    admin.publish("page", origin.address(), "/page");
    let plugin = json!({"name": "openid-connect", "config": {
        "issuer": format!("http://{}", provider.address()), "client_id": "shop", "client_secret": "secret",
        "auth_methods": ["authorization_code", "session"], "run_on_preflight": false,
    }});
    admin
        .post("/routes/page/plugins?wait=all", &plugin)
        .expecting(201);
    let cookies = format!("cart=1; {}; authorization_required=no", begin_login(&node));
    let request = Request::new("OPTIONS", "/page").header("Cookie", &cookies);
    let seen = node.proxy(&request).expecting(200).json();
    assert_eq!(echoed(&seen, "cookie"), ["cart=1; authorization_required=no"]);
}
