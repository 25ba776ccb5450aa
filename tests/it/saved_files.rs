//! Files as editors and shells save them give the same result as clean ones, or an error with the line and the cause.

use serde_json::{Value, json};
use std::{fs, path::Path, process::Command};
use tempfile::TempDir;
use troop_tests::{
    curl::curl,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    ports, program,
    tls_files::TlsFiles,
    wire::Request,
};

const KEY: &str = "b2xk/5T5HqVnQ0yC8mZ1pXk7sQe9wRtLcD5nVaHoIuY=";

/// Strings that some reader of YAML takes for something else.
const WORDS: [&str; 12] = [
    "y",
    "N",
    "off",
    "0o17",
    "0X1F",
    "2024-01-01",
    "2024-1-1",
    "12e3456",
    "1_000",
    ".inf",
    "${{ price }}",
    "Jörg",
];

/// As Notepad saves it.
fn marked(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).into_bytes()
}

/// As PowerShell's `>` writes it.
fn utf16(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn latin1(text: &str) -> Vec<u8> {
    let byte = |letter| u8::try_from(letter).expect("a letter of Latin-1");
    text.chars().map(byte).collect()
}

fn carriage_returns(text: &str) -> Vec<u8> {
    text.replace('\n', "\r").into_bytes()
}

const FORMS: [fn(&str) -> Vec<u8>; 3] = [marked, utf16, carriage_returns];

struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        Folder(tempfile::tempdir().expect("a folder"))
    }

    /// Returns the path.
    fn save(&self, name: &str, bytes: impl AsRef<[u8]>) -> String {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a folder can be made");
        fs::write(&path, bytes).expect("a file can be written");
        path.display().to_string()
    }
}

fn usernames(node: &Node) -> Vec<String> {
    let listed = node.admin().get("/consumers").expecting(200).json();
    let consumers = listed["data"].as_array().into_iter().flatten();
    let mut names: Vec<_> = consumers
        .filter_map(|consumer| consumer["username"].as_str().map(str::to_owned))
        .collect();
    names.sort();
    names
}

#[test]
fn settings_and_values_in_files() {
    let folder = Folder::new();
    for form in FORMS {
        let conf = folder.save("kong.conf", form("# Jörg's node\nlog_level = debug\n"));
        let mut command = program::command();
        command.args(["settings", "--conf", &conf]);
        command.env("TROOP_NODE_NAME_FILE", folder.save("name", form("blue\n")));
        let printed = program::finish(command).expecting(0).stdout;
        let words = printed.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words.contains("log_level = debug "), "{printed}");
        assert!(words.contains("node_name = blue "), "{printed}");
    }
    let conf = folder.save("kong.conf", latin1("\n# A comment, Jörg\n"));
    let refused = program::run(&["settings", "--conf", &conf]);
    let cause = "kong.conf: line 2, column 15: a character is not in UTF-8";
    assert!(
        refused.code != Some(0) && refused.stderr.contains(cause),
        "{refused:?}"
    );
}

#[test]
fn token_files() {
    let (folder, node) = (Folder::new(), Node::single(&[("admin_auth", "on")]));
    let token = fs::read_to_string(node.data_dir().join("admin-token")).expect("a token");
    let admin = node.addresses().admin.to_string();
    for form in FORMS {
        let file = folder.save("token", form(&token));
        program::run(&["config", "export", "--admin", &admin, "--token-file", &file]).expecting(0);
    }
}

#[test]
fn certificates_and_keys() {
    let (folder, files) = (Folder::new(), TlsFiles::make());
    files.add("own", "localhost");
    for form in FORMS {
        let save = |name: &str| folder.save(name, form(&files.read(name)));
        let address = ports::free();
        let mut node = Node::new("n1", &[]);
        let plain = node.addresses().admin;
        node.set("admin_listen", &format!("{plain}, {address} ssl"));
        node.set("admin_ssl_cert", &save("own.pem"));
        node.set("admin_ssl_cert_key", &save("own.key"));
        node.set("trusted_certificates", &save("authorities.pem"));
        node.start();
        node.wait_healthy();
        let admin = format!("https://localhost:{}", address.port());
        program::run(&[
            "config",
            "export",
            "--admin",
            &admin,
            "--admin-ca",
            &save("authorities.pem"),
        ])
        .expecting(0);
    }
}

#[test]
fn declarative_files_with_a_header_of_deck() {
    let folder = Folder::new();
    let text = "# Jörg\n_format_version:\t'3.0'\n_info: {select_tags: [a]}\nconsumers: [\n{username: anna}\n]# all\n";
    for form in FORMS {
        let file = folder.save("kong.yml", form(text));
        program::run(&["config", "validate", &file]).expecting(0);
        let node = Node::single(&[("database", "off"), ("declarative_config", &file)]);
        assert_eq!(usernames(&node), ["anna"]);
    }
    let file = folder.save("kong.yml", latin1(text));
    let refused = program::run(&["config", "validate", &file]);
    let cause = "kong.yml: line 1, column 4: a character is not in UTF-8";
    assert!(
        refused.code != Some(0) && refused.stderr.contains(cause),
        "{refused:?}"
    );
}

#[test]
fn a_syntax_error_does_not_look_like_a_crash() {
    let (folder, node) = (Folder::new(), Node::single(&[("database", "off")]));
    let text = "_format_version: '3.0'#\na: x\nb: [!tag, c\n";
    let cause = "line 3, column 4: unclosed bracket";

    let refused = program::run(&["config", "validate", &folder.save("kong.yml", text)]);
    assert!(refused.stderr.contains(cause), "{refused:?}");
    assert!(!refused.stderr.contains("panicked"), "{refused:?}");

    let request = Request::new("POST", "/config").header("Content-Type", "text/yaml");
    let refused = node.admin().send(&request.body(text)).expecting(400);
    assert!(refused.text().contains(cause), "{}", refused.text());
    assert!(!node.log().contains("panicked"), "{}", node.log());
}

#[test]
fn bodies_of_the_admin_api() {
    let (folder, node) = (Folder::new(), Node::single(&[]));
    let post = |path: &str, kind: &str, body: Vec<u8>| {
        let request = Request::new("POST", path).header("Content-Type", kind);
        node.admin().send(&request.body(body))
    };
    post(
        "/consumers",
        "application/json",
        marked(r#"{"username": "Jörg"}"#),
    )
    .expecting(201);
    post("/consumers", "application/json", utf16(r#"{"username": "Zoë"}"#)).expecting(201);
    let refused = post(
        "/consumers",
        "application/json",
        latin1(r#"{"username": "Jörg"}"#),
    );
    let message = refused.expecting(400).text();
    assert!(
        message.contains("line 1, column 16: a character is not in UTF-8"),
        "{message}"
    );
    assert_eq!(usernames(&node), ["Jörg", "Zoë"]);

    let node = Node::single(&[("database", "off")]);
    let url = format!("http://{}/config", node.addresses().admin);
    for (number, form) in FORMS.into_iter().enumerate() {
        for (way, flag, field, kind) in [
            ("body", "--data-binary", "", "text/yaml"),
            ("part", "--form", "config=", "multipart/form-data"),
        ] {
            let name = format!("{way}-{number}");
            let text = format!("# Jörg\n_format_version: '3.0'\nconsumers:\n- username: {name}\n");
            let file = format!("{field}@{}", folder.save("kong.yml", form(&text)));
            let response = curl(&["--header", &format!("Content-Type: {kind}"), flag, &file, &url]);
            assert_eq!(usernames(&node), [name], "{response:?}");
        }
    }
}

#[test]
fn lua_files() {
    let origin = Origin::start("origin");
    let handler = "-- Jörg\nreturn { PRIORITY = 1, VERSION = '1.0.0', access = function() kong.response.exit(418) end }\n";
    let schema = "return { name = 'teapot', fields = { { config = { type = 'record', fields = {} } } } }\n";
    let check = |node: &Node| {
        node.admin().publish("shop", origin.address(), "/shop");
        node.admin()
            .post("/plugins?wait=all", &json!({"name": "teapot"}))
            .expecting(201);
        node.fetch("/shop").expecting(418);
    };
    for form in FORMS {
        let folder = Folder::new();
        folder.save("kong/plugins/teapot/schema.lua", form(schema));
        let file = folder.save("kong/plugins/teapot/handler.lua", form(handler));
        let path = format!("{}/?.lua", folder.0.path().display());
        check(&Node::single(&[
            ("plugins", "bundled, teapot"),
            ("lua_package_path", &path),
        ]));
        let node = Node::single(&[("lua_plugin_upload", "on")]);
        let directory = Path::new(&file).with_file_name("").display().to_string();
        node.run_command(&["plugin", "add", &directory]).expecting(0);
        check(&node);
    }
}

#[test]
fn a_lua_file_in_another_encoding_is_named_with_its_line() {
    let folder = Folder::new();
    folder.save(
        "kong/plugins/teapot/schema.lua",
        "return { name = 'teapot', fields = {} }",
    );
    let file = folder.save("kong/plugins/teapot/handler.lua", latin1("\n-- Jörg\nreturn {}"));
    let directory = Path::new(&file).with_file_name("").display().to_string();
    let node = Node::single(&[("lua_plugin_upload", "on")]);
    let refused = node.run_command(&["plugin", "add", &directory]);
    let is_named = ["handler.lua", "line 2, column 5", "save the text as UTF-8"]
        .map(|part| refused.stderr.contains(part));
    assert_eq!(is_named, [true; 3], "{refused:?}");
}

fn encryption_key(node: &Node) -> Value {
    let status = node.run_command(&["encryption", "status", "--output", "json"]);
    let key = status.expecting(0).json()["key"].clone();
    assert!(key.is_string(), "{key}");
    key
}

fn start_with_key(node: &mut Node, file: &str) {
    node.start_with_env(&[("TROOP_ENCRYPTION_KEY_FILE", file)]);
    node.wait_healthy();
}

#[test]
fn an_encryption_key_is_the_same_in_every_form() {
    let folder = Folder::new();
    let clean = encryption_key(&Node::single(&[("encryption_key", KEY)]));
    for form in [marked, utf16] {
        let mut node = Node::new("n1", &[]);
        start_with_key(&mut node, &folder.save("key", form(&format!("{KEY}\n"))));
        assert_eq!(encryption_key(&node), clean);
    }
}

#[test]
fn names_of_consumers_stay_names() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let admin = node.admin();
    admin.publish("shop", origin.address(), "/shop");
    let post = |path: &str, body: Value| admin.post(path, &body).expecting(201);
    post("/consumers", json!({"username": "Jörg"}));
    post("/consumers/J%C3%B6rg/key-auth", json!({"key": "sesame"}));
    post("/plugins", json!({"name": "key-auth"}));
    post(
        "/plugins?wait=all",
        json!({"name": "prometheus", "config": {"per_consumer": true, "status_code_metrics": true}}),
    );
    node.proxy(&Request::get("/shop").header("apikey", "sesame"))
        .expecting(200);
    eventually(DEADLINE, "the name in metrics and in the access log", || {
        let (metrics, log) = (admin.get("/metrics").text(), node.access_log().join("\n"));
        let is_named = metrics.contains("consumer=\"Jörg\"") && log.contains(r"J\xC3\xB6rg");
        is_named.then_some(()).ok_or(format!("{metrics}\n{log}"))
    });
}

/// A node with a consumer for each of [`WORDS`], their sorted names, and the path of its export.
fn exported(folder: &Folder, format: &str) -> (Node, Vec<String>, String) {
    let node = Node::single(&[]);
    for word in WORDS {
        node.admin()
            .post("/consumers", &json!({"username": word}))
            .expecting(201);
    }
    let text = node
        .run_command(&["config", "export", "--format", format])
        .expecting(0)
        .stdout;
    let names = usernames(&node);
    assert_eq!(names.len(), WORDS.len());
    (node, names, folder.save(&format!("kong.{format}"), text))
}

#[test]
fn an_export_reads_back_the_same() {
    for format in ["yaml", "json"] {
        let folder = Folder::new();
        let (node, _, file) = exported(&folder, format);
        node.run_command(&["config", "diff", &file]).expecting(0);
    }
}

#[test]
#[ignore = "needs decK"]
fn an_export_reads_back_the_same_in_deck() {
    for format in ["yaml", "json"] {
        let folder = Folder::new();
        let (_, names, file) = exported(&folder, format);
        let other = Node::single(&[]);
        let mut deck = Command::new("deck");
        deck.args(["sync", "--state", &file, "--kong-addr"]);
        deck.arg(format!("http://{}", other.addresses().admin));
        deck.env("DECK_ANALYTICS", "off");
        program::finish(deck).expecting(0);
        assert_eq!(usernames(&other), names);
    }
}
