//! The trace of a test request shows what the service received, its edits lead from the client's request to that
//! request and from the service's response to the client's, and it has no secret. `TRACE_SEED=7` tries other cases.

use crate::one_route::{add_consumer, add_plugin, node_with};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};
use std::{collections::BTreeMap, env, io, net::SocketAddr, sync::mpsc};
use troop_test_kit::{http_server::HttpServer, listener::Listener};
use troop_tests::{deadline::DEADLINE, node::Node, origin::Origin, permits::ProcessPermits};

const CASES: usize = 60;
/// Every planted secret contains this text, which no escape changes.
const PLANTED: &str = "zq7";
const MASK: &str = "******";
/// The names of headers and of query arguments. They are few, so that edits collide.
const NAMES: [&str; 3] = ["x-a", "x-b", "x-c"];

/// The values of a message by part and name, such as `header x-a`, `query x-a` or `path `.
type Message = BTreeMap<String, Vec<String>>;

#[test]
fn a_trace_equals_what_the_service_received_except_for_secrets() {
    let seed = env::var("TRACE_SEED").map_or(1, |seed| seed.parse().expect("TRACE_SEED is a number"));
    let random = &mut StdRng::seed_from_u64(seed);
    let (sender, arrivals) = mpsc::channel();
    let servers = [http1_server(sender.clone()), http2_server(sender)];
    let _permits = ProcessPermits::take(1);
    let mut node = Node::new("traced", &[]);
    node.start_with_env(&[("ENTRY", "x-b:zq7/from vault"), ("SCRIPT", "zq7+script")]);
    node.wait_healthy();
    add_consumer(&node, "key-auth", json!({"key": "zq7key"}));
    let mut copied_secrets = 0;
    for case in 0..CASES {
        let configuration = configure(&node, random, case, servers[case % 2]);
        let (request, from_client) = client_request(random, case);
        let tried = node.admin().post("/troop/try", &request).expecting(200).json();
        let context = format!("TRACE_SEED={seed}, case {case}: {configuration}\n{request}\n{tried}");
        assert_eq!(tried["response"]["status"], 200, "{context}");
        assert!(!tried.to_string().contains(PLANTED), "{context}");

        let received = arrivals
            .recv_timeout(DEADLINE)
            .expect("the service got the request");
        let step = list(&tried["steps"]).find(|step| step["phase"] == "service");
        let sent = &step.expect("a step of the service")["request"];
        assert_eq!(sent["version"], ["HTTP/1.1", "HTTP/2"][case % 2], "{context}");
        let target = format!("{}?{}", text(&sent["path"]), text(&sent["query"]));
        let headers = pairs(&sent["headers"]).chain([("host", text(&sent["host"]))]);
        assert_eq!(
            message(text(&sent["method"]), &target, headers),
            masked(&received),
            "{context}"
        );

        let replayed = replay(masked(&from_client), &tried, "request");
        assert_eq!(editable(&replayed), editable(&masked(&received)), "{context}");
        for (part, on_wire) in [("path ", "path "), ("host ", "header host")] {
            assert!(
                replayed
                    .get(part)
                    .is_none_or(|edited| *edited == received[on_wire]),
                "{context}"
            );
        }
        let replayed = replay(message("", "", [("x-a", "served")]), &tried, "response");
        let responded = message("", "", pairs(&tried["response"]["headers"]));
        assert_eq!(editable(&replayed), editable(&responded), "{context}");
        copied_secrets += usize::from(format!("{:?}", editable(&received)).contains(PLANTED));
    }
    assert!(
        copied_secrets >= CASES / 5,
        "only {copied_secrets} requests had a secret under a harmless name"
    );
}

#[test]
fn the_command_prints_the_edits_of_bodies_and_masks_a_secret_field() {
    let origin = Origin::start("origin");
    let node = node_with(&[], origin.address());
    add_plugin(&node, "session", json!({"secret": "zq7field"}));
    let add = json!({"body": ["a:1"], "headers": ["x-forwarded-a:is-zq7field"]});
    add_plugin(&node, "request-transformer", json!({"add": add}));
    add_plugin(&node, "response-transformer", json!({"add": {"json": ["b:2"]}}));
    let command = "route explain POST http://a.test/x?y=1 --send --data {} -H content-type:application/json";
    let printed = node
        .run_command(&command.split(' ').collect::<Vec<_>>())
        .expecting(0)
        .stdout;
    for line in [
        "set request header x-forwarded-a: is-******",
        "changed request body",
        "changed response body",
        "POST /x?y=1 HTTP/1.1",
        "Content-Length: 9",
    ] {
        assert!(printed.contains(line), "{line}: {printed}");
    }
}

#[test]
fn a_secret_that_a_script_encodes_cannot_be_decoded_from_the_trace() {
    let seed = env::var("TRACE_SEED").map_or(1, |seed| seed.parse().expect("TRACE_SEED is a number"));
    let random = &mut StdRng::seed_from_u64(seed);
    let (sender, arrivals) = mpsc::channel();
    let node = node_with(&[], http1_server(sender));
    // The client chooses the text around the secret, and so the position of the secret in the groups of Base64.
    let access = "local get, set = kong.request.get_header, kong.service.request.set_header
        local text = get('before') .. get('x-api-key') .. get('after')
        local base64 = ngx.encode_base64(text)
        set('x-a', base64)
        set('x-b', (base64:gsub('[+/=]', {['+'] = '-', ['/'] = '_', ['='] = ''})))
        set('x-c', (text:gsub('.', function(letter) return (get('format')):format(letter:byte()) end)))
        kong.service.request.set_query({copy = base64})
        set('x-user', ngx.decode_base64(get('authorization'):sub(7)))";
    add_plugin(&node, "pre-function", json!({"access": [access]}));
    for case in 0..CASES {
        let mut letters = |least| -> String {
            let length = random.random_range(least..least + 6);
            (0..length)
                .map(|_| pick(random, &["a", "?", ">", "~", "7"]))
                .collect()
        };
        let (before, after) = (letters(1), letters(1));
        let [key, password] = [(); 2].map(|()| format!("{}{PLANTED}{}", letters(2), letters(2)));
        let headers = [
            format!("before: {before}"),
            format!("after: {after}"),
            format!("x-api-key: {key}"),
            format!("format: {}", pick(random, &["%02x", "%02X"])),
            format!(
                "authorization: Basic {}",
                STANDARD.encode(format!("anna:{password}"))
            ),
        ];
        let request = json!({"url": "http://a.test/", "headers": headers});
        let tried = node.admin().post("/troop/try", &request).expecting(200).json();
        let context = format!("TRACE_SEED={seed}, case {case}: {request}\n{tried}");
        assert_eq!(tried["response"]["status"], 200, "{context}");
        let received = arrivals
            .recv_timeout(DEADLINE)
            .expect("the service got the request");
        for part in [
            "header x-a",
            "header x-b",
            "header x-c",
            "query copy",
            "header x-user",
        ] {
            assert!(reveals_a_secret(&received[part][0]), "{part} of {received:?}");
        }
        assert!(!reveals_a_secret(&tried.to_string()), "{context}");
    }
}

/// Tries what a reader of the text would try: decoding it from every position as Base64 and as hexadecimal digits.
fn reveals_a_secret(text: &str) -> bool {
    let text = text.replace("%2B", "+").replace("%2F", "/");
    let has_secret = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(PLANTED);
    let decodes = |letters: &[u8]| {
        let decoded = [
            STANDARD.decode(letters).ok(),
            URL_SAFE.decode(letters).ok(),
            hex::decode(letters).ok(),
        ];
        decoded.iter().flatten().any(|bytes| has_secret(bytes))
    };
    has_secret(text.as_bytes()) || text.as_bytes().windows(8).any(decodes)
}

#[test]
fn an_attempt_that_could_not_connect_shows_no_request() {
    let node = node_with(&[], troop_tests::ports::free());
    let request = json!({"url": "http://a.test/"});
    let tried = node.admin().post("/troop/try", &request).expecting(200).json();
    assert_eq!(tried["steps"][0]["result"], "failed", "{tried}");
    assert!(
        list(&tried["steps"]).all(|step| step["request"].is_null()),
        "{tried}"
    );
}

/// Creates a service and a route with random filters and plugins, and returns their configuration.
fn configure(node: &Node, random: &mut StdRng, case: usize, server: SocketAddr) -> Value {
    let admin = node.admin();
    let service = json!({"url": format!("http://{server}/base"), "http2": case % 2 == 1});
    admin.put(&format!("/services/s{case}"), &service).expecting(200);
    let mut route = json!({"paths": [format!("/{case}/")], "strip_path": false, "preserve_host": random.random_bool(0.5)});
    for filter in ["request_headers", "response_headers"] {
        if random.random_bool(0.5) {
            let line = json!({"name": pick(random, &NAMES), "value": "filter"});
            route["filters"][filter] =
                json!({"remove": [pick(random, &NAMES)], pick(random, &["set", "add"]): [line]});
        }
    }
    if random.random_bool(0.3) {
        route["filters"]["rewrite"] = json!({"host": "filter.test"});
    }
    admin
        .put(&format!("/services/s{case}/routes/r{case}"), &route)
        .expecting(200);
    let hides = random.random_bool(0.5);
    let mut plugins = vec![(
        "key-auth",
        json!({"key_names": ["badge"], "hide_credentials": hides}),
    )];
    plugins.extend(
        editing_plugins(random)
            .into_iter()
            .filter(|_| random.random_bool(0.6)),
    );
    for (name, config) in &plugins {
        let plugin = json!({"name": name, "config": config});
        admin
            .post(&format!("/routes/r{case}/plugins?wait=all"), &plugin)
            .expecting(201);
    }
    json!([route, plugins])
}

fn editing_plugins(random: &mut StdRng) -> [(&'static str, Value); 5] {
    let [a, b, c, d, e, f, g] = [(); 7].map(|()| pick(random, &NAMES));
    let value = pick(
        random,
        &[
            "'lua'",
            "kong.vault.get('{vault://env/script}')",
            "ngx.var.cookie_id",
            "kong.request.get_header('authorization'):sub(8)",
        ],
    );
    let call = pick(
        random,
        &[
            "set_path('/lua')",
            "set_method('PUT')",
            "set_raw_body('from lua')",
            "clear_header('cookie')",
        ],
    );
    let access = format!(
        "kong.service.request.set_header('{a}', {value}) kong.service.request.{call} kong.response.set_header('{b}', 'early')"
    );
    let header_filter = format!("kong.response.add_header('{c}', kong.vault.get('{{vault://env/script}}'))");
    let mut place = || pick(random, &["headers", "querystring"]);
    [
        (
            "pre-function",
            json!({"access": [access], "header_filter": [header_filter]}),
        ),
        (
            "request-transformer",
            json!({"remove": {place(): [d]}, "rename": {place(): [format!("badge:{e}")]}, "append": {place(): [format!("{f}:rust")]}}),
        ),
        (
            "request-transformer-advanced",
            json!({"append": {place(): ["{vault://env/entry}"]}}),
        ),
        (
            "response-transformer",
            json!({"remove": {"headers": [g]}, "append": {"headers": [format!("{a}:rust")]}}),
        ),
        // With a cache, the route's filters run at another point of the request.
        ("proxy-cache", json!({"strategy": "memory"})),
    ]
}

/// Returns the argument of `/troop/try`, and the same request without its path as a message.
fn client_request(random: &mut StdRng, case: usize) -> (Value, Message) {
    let method = pick(random, &["GET", "POST", "DELETE"]);
    let mut target = format!(
        "/{case}/a%20b?{}=1&{}=2",
        pick(random, &NAMES),
        pick(random, &NAMES)
    );
    let mut headers = vec![
        ("authorization", "Bearer zq7token"),
        ("cookie", "id=zq7cookie"),
        (pick(random, &NAMES), "one"),
        (pick(random, &NAMES), "two"),
        (
            pick(random, &["x-forwarded-for", "keep-alive", "via"]),
            "192.0.2.1",
        ),
    ];
    match random.random_bool(0.5) {
        true => headers.push(("badge", "zq7key")),
        false => target.push_str("&badge=zq7%6Bey"),
    }
    let lines: Vec<_> = headers
        .iter()
        .map(|(name, value)| format!("{name}: {value}"))
        .collect();
    let request = json!({"method": method, "url": format!("http://a.test{target}"), "headers": lines, "body": pick(random, &["", "text"])});
    let mut sent = message(method, &target, headers);
    sent.remove("path ");
    (request, sent)
}

/// This server also echoes the request with its secrets in the body of the response.
fn http1_server(arrivals: mpsc::Sender<Message>) -> SocketAddr {
    let server = HttpServer::start(move |request| {
        let headers = request.headers.iter().map(|(name, value)| (&**name, &**value));
        let received = message(&request.method, &request.target, headers);
        let body = json!(received).to_string();
        _ = arrivals.send(received);
        (
            200,
            vec![
                ("x-a", "served".to_owned()),
                ("set-cookie", "new=zq7new".to_owned()),
            ],
            body,
        )
    });
    server.address()
}

fn http2_server(arrivals: mpsc::Sender<Message>) -> SocketAddr {
    let listener = Listener::start(move |stream, _| {
        stream.set_nonblocking(true)?;
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(async {
                let stream = tokio::net::TcpStream::from_std(stream.try_clone()?)?;
                let mut connection = h2::server::handshake(stream).await.map_err(io::Error::other)?;
                // A stream is reset if its request is dropped before the end of the body.
                let mut open = Vec::new();
                while let Some(Ok((request, mut respond))) = connection.accept().await {
                    let host = request.uri().authority().expect("an authority").as_str();
                    let target = request.uri().path_and_query().expect("a path").as_str();
                    let headers = request
                        .headers()
                        .iter()
                        .map(|(name, value)| (name.as_str(), value.to_str().expect("text")));
                    _ = arrivals.send(message(
                        request.method().as_str(),
                        target,
                        headers.chain([("host", host)]),
                    ));
                    let mut response = troop_test_kit::http_server::response(200, "").map(drop);
                    response
                        .headers_mut()
                        .insert("x-a", "served".parse().expect("a header value"));
                    respond.send_response(response, true).map_err(io::Error::other)?;
                    open.push(request);
                }
                Ok(())
            })
    });
    listener.address()
}

fn message<'a>(method: &str, target: &str, headers: impl IntoIterator<Item = (&'a str, &'a str)>) -> Message {
    let mut message = Message::new();
    let mut push = |part: &str, name: &str, value: &str| {
        message
            .entry(format!("{part} {}", name.to_lowercase()))
            .or_default()
            .push(value.to_owned());
    };
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    push("method", "", method);
    push("path", "", path);
    for (name, value) in query.split('&').filter_map(|argument| argument.split_once('=')) {
        push("query", name, value);
    }
    for (name, value) in headers {
        push("header", name, value);
    }
    message
}

/// Applies the edits that the trace lists for the request or for the response.
fn replay(mut message: Message, tried: &Value, side: &str) -> Message {
    let edits = list(&tried["steps"]).flat_map(|step| list(&step["edits"]));
    for edit in edits.filter(|edit| edit["message"] == side) {
        let key = format!("{} {}", text(&edit["part"]), text(&edit["name"]));
        if edit["action"] != "add" {
            message.remove(&key);
        }
        if edit["action"] != "remove" {
            message
                .entry(key)
                .or_default()
                .push(text(&edit["value"]).to_owned());
        }
    }
    message
}

fn masked(message: &Message) -> Message {
    let mut message = message.clone();
    for value in message
        .values_mut()
        .flatten()
        .filter(|value| value.contains(PLANTED))
    {
        let cookie_name = if value.starts_with("id=") { "id=" } else { "" };
        *value = format!("{cookie_name}{MASK}");
    }
    message
}

/// The parts that only plugins and filters change, and never the gateway itself.
fn editable(message: &Message) -> Message {
    let mut message = message.clone();
    message.retain(|key, _| key == "method " || NAMES.iter().any(|name| key.ends_with(name)));
    message
}

fn pick(random: &mut StdRng, choices: &[&'static str]) -> &'static str {
    choices[random.random_range(0..choices.len())]
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn pairs(value: &Value) -> impl Iterator<Item = (&str, &str)> {
    list(value).map(|pair| (text(&pair[0]), text(&pair[1])))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("")
}
