//! Headers that a plugin of the chain may set are never the client's.

use super::{Gateway, in_access, oauth2};
use serde_json::{Value, json};
use std::{
    io::{Read, Write},
    net::TcpListener,
};
use troop_tests::{
    admin::merged,
    deadline::{DEADLINE, eventually},
    origin::echoed,
    ports,
};

const CONSUMER: [&str; 5] = [
    "X-Consumer-ID",
    "X-Consumer-Username",
    "X-Consumer-Custom-ID",
    "X-Credential-Identifier",
    "X-Anonymous-Consumer",
];
const USER: [&str; 2] = ["X-Authenticated-Scope", "X-Authenticated-UserId"];
const KEY: (&str, &str) = ("apikey", "key-of-ann");

/// `{"iss": "key-of-ann"}`, signed with `secret-of-ann` by HS256.
const JWT: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJpc3MiOiJrZXktb2YtYW5uIn0.\
                   4Obg5D0BTun_LYHfsc4SUC5MnisvEflYNodvI-mTUF8";

/// Sends `forged` under each name in three spellings. Returns what the service got.
#[track_caller]
fn check(gateway: &Gateway, line: (&str, &str), headers: &[(&str, &str)], names: &[&str]) -> Value {
    let mut document = Value::Null;
    for mark in ["_", ".", "-"] {
        let names: Vec<_> = names.iter().map(|name| name.replace('-', mark)).collect();
        let forged = names.iter().map(|name| (name.as_str(), "forged"));
        let headers: Vec<_> = headers.iter().copied().chain(forged).collect();
        document = gateway.send(line.0, line.1, &headers).expecting(200).json();
        assert!(!document.to_string().contains("forged"), "{line:?}: {document}");
    }
    document
}

/// The provider is never asked.
fn openid(changes: Value) -> Value {
    let config = json!({
        "issuer": format!("http://{}", ports::free()), "auth_methods": ["bearer"], "anonymous": "guest",
        "upstream_headers_claims": ["email"], "upstream_headers_names": ["X-User-Email"],
        "upstream_access_token_header": "X-Access-Token",
    });
    merged(config, changes)
}

#[test]
fn a_plugin_that_is_skipped_lets_none_of_its_headers_pass() {
    let gateway = Gateway::start();
    gateway.create(
        "/consumers/ann/jwt",
        &json!({"key": "key-of-ann", "secret": "secret-of-ann"}),
    );
    let anonymous = json!({"anonymous": "guest"});
    gateway.route(
        "oauth2",
        &json!({"jwt": anonymous, "oauth2": oauth2(anonymous.clone())}),
    );
    let token = format!("Bearer {JWT}");
    let document = check(&gateway, ("GET", "/oauth2"), &[("Authorization", &token)], &USER);
    assert_eq!(echoed(&document, "X-Consumer-Username"), ["ann"]);

    gateway.route(
        "openid",
        &json!({"key-auth": anonymous, "openid-connect": openid(json!({}))}),
    );
    for headers in [&[KEY][..], &[]] {
        check(
            &gateway,
            ("GET", "/openid"),
            headers,
            &["X-User-Email", "X-Access-Token"],
        );
    }

    // An earlier plugin can still read its credential there.
    let jwt = json!({"anonymous": "guest", "header_names": ["x-access-token"]});
    gateway.route("token", &json!({"jwt": jwt, "openid-connect": openid(json!({}))}));
    let document = check(&gateway, ("GET", "/token"), &[("X-Access-Token", &token)], &[]);
    assert_eq!(echoed(&document, "X-Consumer-Username"), ["ann"]);
    assert!(echoed(&document, "X-Access-Token").is_empty(), "{document}");
}

#[test]
fn a_request_that_needs_no_authentication_names_no_consumer() {
    let gateway = Gateway::start();
    let open = json!({"run_on_preflight": false});
    for (plugin, config) in [
        ("key-auth", open.clone()),
        ("jwt", open.clone()),
        ("openid-connect", openid(open)),
    ] {
        gateway.route(plugin, &json!({plugin: config}));
        check(&gateway, ("OPTIONS", &format!("/{plugin}")), &[], &CONSUMER);
    }
    let oidc = json!({
        "client_id": "a", "client_secret": "b", "ignore_auth_filters": "/oidc/open",
        "discovery": format!("http://{}/.well-known/openid-configuration", ports::free()),
    });
    gateway.route("oidc", &json!({"oidc": oidc}));
    check(
        &gateway,
        ("GET", "/oidc/open"),
        &[],
        &[&CONSUMER[..], &["X-Userinfo", "X-ID-Token"]].concat(),
    );

    gateway.route("session", &json!({"session": {"request_headers": ["id"]}}));
    check(
        &gateway,
        ("GET", "/session"),
        &[],
        &[&CONSUMER[..], &["Session-Id", "X-Authenticated-Groups"]].concat(),
    );
}

#[test]
fn other_plugins_do_not_read_them_and_their_own_values_stay() {
    let gateway = Gateway::start();
    gateway.create("/consumers/ann/acls", &json!({"group": "staff"}));
    let script = "local request = kong.service.request
        request.set_header('X-Copy', kong.request.get_header('X-Consumer-Username') or 'none')
        request.add_header('X-Authenticated-Groups', 'of-script')
        request.set_header('X-Tenant', 'of-script')";
    let acl = json!({"allow": ["staff"], "hide_groups_header": true});
    gateway.route(
        "a",
        &json!({"pre-function": in_access(script), "key-auth": {}, "acl": acl}),
    );
    let names = [
        "X-Consumer-Username",
        "X-Authenticated-Groups",
        "X-Consumer-Groups",
        "X-Tenant",
    ];
    let listed = ("Connection", "X-Consumer-Username, X-Tenant");
    for headers in [&[KEY][..], &[KEY, listed]] {
        let document = check(&gateway, ("GET", "/a"), headers, &names);
        let values = names.map(|name| echoed(&document, name).join(" "));
        assert_eq!(values, ["ann", "of-script", "", "of-script"]);
    }
}

#[test]
fn a_script_that_authenticates_lets_no_consumer_headers_pass() {
    let gateway = Gateway::start();
    gateway.route(
        "a",
        &json!({"pre-function": in_access("kong.client.authenticate(nil, {id = 'k'})")}),
    );
    check(&gateway, ("GET", "/a"), &[], &CONSUMER);
}

#[test]
fn a_function_that_a_plugin_calls_gets_none_of_them() {
    let gateway = Gateway::start();
    // The plugin joins these two with a dot.
    let address = gateway.origin.address().to_string();
    let (app, domain) = address.split_once('.').expect("an IPv4 address");
    let function = json!({"appname": app, "hostdomain": domain, "functionname": "a", "https": false});
    let script = in_access("kong.service.request.set_header('X-Tenant', 'a')");
    gateway.route(
        "a",
        &json!({"pre-function": script, "key-auth": {}, "azure-functions": function}),
    );
    for names in [&CONSUMER[..], &["X-Tenant"]] {
        let document = check(&gateway, ("GET", "/a"), &[KEY], names);
        assert_eq!(echoed(&document, "X-Consumer-Username"), ["ann"]);
    }
}

#[test]
fn a_trusted_proxy_can_send_the_headers_that_no_plugin_of_the_chain_sets() {
    let gateway = Gateway::with(&[("trusted_ips", "127.0.0.1")]);
    gateway.route("a", &json!({"correlation-id": {}}));
    let headers = [
        ("X-Consumer-ID", "1"),
        ("X-Authenticated-Userid", "2"),
        ("x_own", "3"),
    ];
    let document = gateway.get("/a", &headers).expecting(200).json();
    for (name, value) in headers {
        assert_eq!(echoed(&document, name), [value]);
    }
}

#[test]
fn they_do_not_pass_as_trailers() {
    let (gateway, service) = (
        Gateway::start(),
        TcpListener::bind("127.0.0.1:0").expect("a port"),
    );
    let script = in_access("kong.service.request.set_header('X-Tenant', 'a')");
    let plugins = json!({"pre-function": script, "openid-connect": openid(json!({}))});
    gateway.route_to(service.local_addr().expect("an address"), "a", &plugins);
    let mut client = gateway.node.connect();
    let request = "POST /a HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\
                   X-User-Email: forged\r\nx_tenant: forged\r\nX.Consumer.ID: forged\r\nX-Sum: 7\r\n\r\n";
    client.write(request.as_bytes()).expect("a connection");
    service.set_nonblocking(true).expect("a socket");
    let (mut stream, _) = eventually(DEADLINE, "the gateway connects", || service.accept());
    stream.set_nonblocking(false).expect("a socket");
    stream.set_read_timeout(Some(DEADLINE)).expect("a socket");
    let mut received = String::new();
    while !(received.contains("x-sum: 7") && received.ends_with("\r\n\r\n")) {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect(&received);
        received.push(byte[0].into());
    }
    stream
        .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
        .expect("a connection");
    client.receive("POST").expect("a response").expecting(204);
    assert!(!received.contains("forged"), "{received}");
}
