//! Checks the routing pages of the manual: the commands create the routes, and each example request matches
//! the route shown.

use serde_json::{Map, Value, json};
use std::{fs, path::Path};
use troop_tests::{
    admin::Admin,
    node::Node,
    origin::{Origin, echoed},
    program::{command, finish},
    wire::Request,
};

fn page(name: &str) -> String {
    let manual = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/src");
    fs::read_to_string(manual.join(name)).expect("the page is there")
}

/// The section with this heading.
fn section<'g>(guide: &'g str, heading: &str) -> &'g str {
    let start = guide.find(&format!("\n## {heading}\n")).expect("a heading") + 1;
    let rest = &guide[start..];
    rest[3..].find("\n## ").map_or(rest, |end| &rest[..end + 3])
}

/// Lines of the code blocks in a language.
fn lines<'g>(section: &'g str, language: &str) -> Vec<&'g str> {
    let opening = format!("```{language}");
    let mut inside = false;
    let mut lines = Vec::new();
    for line in section.lines() {
        if line.starts_with("```") {
            inside = line == opening;
        } else if inside {
            lines.push(line);
        }
    }
    lines
}

/// Splits a line like a shell, with single quotes.
fn words(line: &str) -> Vec<String> {
    let parts = line.split('\'').enumerate();
    let mut words = vec![String::new()];
    for (at, part) in parts {
        let quoted = at % 2 == 1;
        for c in part.chars() {
            match words.last_mut() {
                Some(word) if quoted || c != ' ' => word.push(c),
                _ => words.push(String::new()),
            }
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

/// Sends `curl -X POST localhost:8001/PATH -d name=value ...` as a form.
fn run_curl(node: &Node, line: &str) {
    let words = words(line);
    let (post, fields) = words.split_at(4);
    assert_eq!(&post[..3], ["curl", "-X", "POST"], "{line}");
    let path = post[3].strip_prefix("localhost:8001").expect("the Admin API");
    let fields: Vec<String> = fields
        .chunks(2)
        .map(|pair| match pair[1].split_once('=') {
            Some((name, value)) if pair[0] == "--data-urlencode" => format!("{name}={}", escaped(value)),
            _ => pair[1].clone(),
        })
        .collect();
    let request = Request::new("POST", path)
        .header("Content-Type", "application/x-www-form-urlencoded")
        .body(fields.join("&"));
    node.admin().send(&request).expecting(201);
}

fn escaped(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/.-_*".contains(&byte);
    text.bytes()
        .map(|byte| match plain(byte) {
            true => char::from(byte).to_string(),
            false => format!("%{byte:02X}"),
        })
        .collect()
}

/// Checks a line of the form `METHOD URL (Header: value) → route`.
fn check(node: &Node, line: &str) {
    let (request, expected) = line.split_once('→').expect("an arrow");
    let (request, header) = request.split_once('(').unwrap_or((request, ""));
    let words: Vec<&str> = request.split_whitespace().collect();
    let headers: Map<String, Value> = header
        .trim_end()
        .trim_end_matches(')')
        .split_once(": ")
        .map(|(name, value)| (name.to_owned(), json!(value)))
        .into_iter()
        .collect();
    let request = json!({"method": words[0], "url": words[1], "headers": headers});
    let response = node
        .admin()
        .post("/troop/explain", &request)
        .expecting(200)
        .json();
    let found = response["routes"].as_array().expect("routes").first();
    let found = found.filter(|route| route["id"] == response["route"]);
    assert_eq!(
        found.map_or(&Value::Null, |route| &route["name"]),
        expected.trim(),
        "{line}: {response}"
    );
}

fn check_examples(section: &str, node: &Node) {
    let (commands, examples) = (lines(section, "sh"), lines(section, "routes"));
    assert!(
        !commands.is_empty() && !examples.is_empty(),
        "a section without examples"
    );
    commands.iter().for_each(|line| run_curl(node, line));
    examples.iter().for_each(|line| check(node, line));
}

#[test]
fn the_route_examples_of_the_guide_work() {
    check_examples(
        section(&page("guides/routing.md"), "Matching"),
        &Node::single(&[]),
    );
}

#[test]
fn the_expression_examples_of_the_guide_work() {
    let node = Node::single(&[("router_flavor", "expressions")]);
    check_examples(section(&page("guides/routing.md"), "Expressions"), &node);
    let root = node.admin().get("/").expecting(200).json();
    assert_eq!(root["configuration"]["router_flavor"], "expressions");
}

fn cells(row: &str) -> Vec<&str> {
    let cells = row.trim_matches('|').split(" | ");
    cells.map(|cell| cell.trim().trim_matches('`')).collect()
}

#[test]
fn the_path_tables_of_the_manual_are_correct() {
    let origin = Origin::start("o");
    let node = Node::single(&[]);
    let (guide, reference) = (page("guides/routing.md"), page("reference/router.md"));
    let rows = section(&guide, "The path that the service gets")
        .lines()
        .chain(section(&reference, "Paths").lines())
        .filter(|line| line.starts_with("| `"));
    let mut count = 0;
    for (number, row) in rows.enumerate() {
        let [service, route, strip, request, expected] = cells(row)[..] else {
            panic!("expected five cells: {row}");
        };
        let host = format!("h{number}.test");
        let admin = node.admin();
        create_service(admin, &format!("s{number}"), &origin, service);
        let body = json!({"hosts": [host], "paths": [route], "strip_path": strip == "on"});
        admin
            .post(&format!("/services/s{number}/routes"), &body)
            .expecting(201);
        let response = node
            .proxy(&Request::get(request).header("Host", &host))
            .expecting(200);
        assert_eq!(response.json()["target"], expected, "{row}");
        count += 1;
    }
    assert!(count > 15, "only {count} rows were found");
}

/// Creates a service at the origin with this path.
fn create_service(admin: Admin, name: &str, origin: &Origin, path: &str) {
    let address = origin.address();
    let body = json!({"name": name, "host": address.ip().to_string(), "port": address.port(), "path": path});
    admin.post("/services", &body).expecting(201);
}

#[test]
fn an_expression_routes_requests_and_strips_the_matched_path() {
    let origin = Origin::start("o");
    let node = Node::single(&[("router_flavor", "expressions")]);
    let admin = node.admin();
    let address = origin.address();
    let body = json!({"name": "s", "host": address.ip().to_string(), "port": address.port()});
    admin.post("/services", &body).expecting(201);
    let expression = r##"http.path ~ r#"^/api/(?<version>v\d+)"# && any(http.headers.x_key) == "k" && net.src.ip in 127.0.0.0/8 && net.dst.ip == 127.0.0.1"##;
    admin
        .post(
            "/services/s/routes",
            &json!({"name": "r", "expression": expression}),
        )
        .expecting(201);
    let send = |key: &str| node.proxy(&Request::get("/api/v2/items?q=1").header("X-Key", key));
    let response = send("k").expecting(200).json();
    assert_eq!(response["target"], "/items?q=1");
    assert_eq!(echoed(&response, "x-forwarded-prefix"), ["/api/v2"]);
    send("other").expecting(404);
    // An acknowledged change applies to the next request.
    admin
        .patch("/routes/r", &json!({"expression": r#"http.path == "/only""#}))
        .expecting(200);
    send("k").expecting(404);
    node.proxy(&Request::get("/only")).expecting(200);
}

#[test]
fn the_path_handling_table_of_the_guide_is_correct() {
    let origin = Origin::start("o");
    let node = Node::single(&[("router_flavor", "traditional")]);
    let admin = node.admin();
    let root = admin.get("/").expecting(200).json();
    assert_eq!(root["configuration"]["router_flavor"], "traditional");
    let reference = page("reference/router.md");
    let rows = section(&reference, "Router flavor `traditional`")
        .lines()
        .filter(|line| line.starts_with("| `/"));
    let mut count = 0;
    for (number, row) in rows.enumerate() {
        let [service, route, strip, request, v0, v1] = cells(row)[..] else {
            panic!("expected six cells: {row}");
        };
        create_service(admin, &format!("s{number}"), &origin, service);
        for (handling, expected) in [("v0", v0), ("v1", v1)] {
            let host = format!("{handling}-{number}.test");
            let body = json!({"hosts": [host], "paths": [route], "strip_path": strip == "on", "path_handling": handling});
            admin
                .post(&format!("/services/s{number}/routes"), &body)
                .expecting(201);
            let response = node
                .proxy(&Request::get(request).header("Host", &host))
                .expecting(200);
            assert_eq!(response.json()["target"], expected, "{handling}: {row}");
            count += 1;
        }
    }
    assert!(count > 10, "only {count} rows were found");
}

#[test]
fn expressions_are_refused_with_the_default_flavor() {
    let node = Node::single(&[]);
    let refused = node
        .admin()
        .post("/routes", &json!({"expression": r#"http.path == "/""#}))
        .expecting(400);
    assert_eq!(refused.json()["fields"]["expression"], "unknown field");
}

#[test]
fn config_validate_uses_the_router_flavor_of_the_environment() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("kong.yaml");
    let text = "_format_version: \"3.0\"\nroutes:\n- name: r\n  expression: http.path == \"/\"\n";
    fs::write(&file, text).expect("a file");
    let validate = |flavor: &str| {
        let mut command = command();
        command.env("TROOP_ROUTER_FLAVOR", flavor);
        command.args(["config", "validate"]).arg(&file);
        finish(command)
    };
    validate("expressions").expecting(0);
    let refused = validate("traditional_compatible");
    assert!(refused.stderr.contains("expression"), "{refused:?}");
}
