//! Encryption at rest: what lies on the disks of nodes, in backups and at edges, and who can use it.

use flate2::read::DeflateDecoder;
use serde_json::{Value, json};
use std::{
    fs,
    io::Read,
    path::{Path, PathBuf},
    sync::atomic::{AtomicUsize, Ordering},
};
use tempfile::TempDir;
use troop_tests::{
    background::while_repeating,
    cluster::{Cluster, token, with_cluster, with_cluster_and},
    curl::curl,
    deadline::{DEADLINE, eventually},
    node::{Node, inventory},
    origin::Origin,
    ports, program,
    tls_files::TlsFiles,
    wire::Request,
};

const KEY: &str = "b2xk/5T5HqVnQ0yC8mZ1pXk7sQe9wRtLcD5nVaHoIuY=";
const OTHER_KEY: &str = "bmV3/1dGa3n0QyC8mZ1pXk7sQe9wRtLcD5nVaHoIuYw=";

/// Secrets of all kinds, which are in no other text.
const SECRETS: [&str; 9] = [
    "sesame-key-auth",
    "sesame-idempotent",
    "sesame-hmac",
    "sesame-jwt",
    "sesame-oauth2",
    "sesame-session",
    "sesame-log-header",
    "sesame-backend",
    "sesame-username",
];

fn text(path: &Path) -> &str {
    path.to_str().expect("a plain path")
}

/// Writes all secrets. The route `/shop` needs a key. Returns a line of the private key of `shop.test`.
fn configure(node: &Node, origin: &Origin, files: &TlsFiles) -> String {
    let admin = node.admin();
    admin.publish("shop", origin.address(), "/shop");
    let post = |path: &str, body: Value| admin.create(path, &body);
    post("/consumers", json!({"username": "sesame-username"}));
    let anna = "/consumers/sesame-username";
    post(&format!("{anna}/key-auth"), json!({"key": "sesame-key-auth"}));
    let retried = Request::new("POST", &format!("{anna}/key-auth"))
        .header("Idempotency-Key", "1")
        .json(&json!({"key": "sesame-idempotent"}));
    let first = admin.send_idempotent(&retried).expecting(201);
    assert_eq!(
        admin.send_idempotent(&retried).expecting(201).json(),
        first.json()
    );
    post(
        &format!("{anna}/basic-auth"),
        json!({"username": "anna", "password": "open"}),
    );
    post(
        &format!("{anna}/hmac-auth"),
        json!({"username": "anna", "secret": "sesame-hmac"}),
    );
    post(
        &format!("{anna}/jwt"),
        json!({"key": "anna", "secret": "sesame-jwt"}),
    );
    post(
        &format!("{anna}/oauth2"),
        json!({"name": "app", "client_id": "app", "client_secret": "sesame-oauth2"}),
    );
    post("/routes/shop/plugins", json!({"name": "key-auth"}));
    post(
        "/plugins",
        json!({"name": "session", "enabled": false, "config": {"secret": "sesame-session"}}),
    );
    let logged =
        json!({"http_endpoint": "http://log.test", "headers": {"authorization": "sesame-log-header"}});
    post(
        "/plugins",
        json!({"name": "http-log", "enabled": false, "config": logged}),
    );
    admin.publish("basic", origin.address(), "/basic");
    post("/routes/basic/plugins", json!({"name": "basic-auth"}));
    let added = json!({"add": {"headers": ["x-backend-key:sesame-backend"]}});
    post(
        "/routes/basic/plugins",
        json!({"name": "request-transformer", "config": added}),
    );
    files.add("shop", "shop.test");
    let certificate =
        json!({"cert": files.read("shop.pem"), "key": files.read("shop.key"), "snis": ["shop.test"]});
    post("/certificates?wait=all", certificate);
    let key = files.read("shop.key");
    key.lines().nth(1).expect("a line of a key").to_owned()
}

/// With `anna:open`. The origin returns what it gets, also from the last plugin that [`configure`] adds.
fn basic_request() -> Request {
    Request::get("/basic").header("authorization", "Basic YW5uYTpvcGVu")
}

/// Credentials of every kind are accepted, and unique values stay unique.
#[track_caller]
fn check_served(node: &Node) {
    let with_key = |key: &str| node.proxy(&Request::get("/shop").header("apikey", key)).status;
    let statuses = ["sesame-key-auth", "sesame-idempotent", "wrong"].map(with_key);
    assert_eq!(statuses, [200, 200, 401], "{}", node.name());
    let echoed = node.proxy(&basic_request()).expecting(200).text();
    assert!(echoed.contains("sesame-backend"), "{echoed}");
    let taken = json!({"key": "sesame-key-auth"});
    let refused = node
        .admin()
        .post("/consumers/sesame-username/key-auth", &taken)
        .expecting(409);
    assert!(refused.text().contains("UNIQUE violation"), "{refused:?}");
    let found = node.admin().get("/certificates/shop.test").expecting(200);
    assert!(found.text().contains("PRIVATE KEY"), "{found:?}");
}

/// The secrets that are somewhere in these bytes.
fn found<'s>(bytes: &[u8], secrets: &[&'s str]) -> Vec<&'s str> {
    let has = |secret: &&&str| bytes.windows(secret.len()).any(|part| part == secret.as_bytes());
    secrets.iter().filter(has).copied().collect()
}

fn found_below<'s>(directory: &Path, secrets: &[&'s str]) -> Vec<(PathBuf, Vec<&'s str>)> {
    let files = inventory(directory).into_iter();
    let files = files.map(|(path, bytes)| (path, found(&bytes, secrets)));
    files.filter(|(_, found)| !found.is_empty()).collect()
}

/// The access log and the audit log name consumers, whatever the store does.
fn is_name_in_a_log((path, found): &(PathBuf, Vec<&str>)) -> bool {
    let is_log = path.ends_with("access.log") || path.iter().any(|part| part == "audit");
    is_log && found[..] == ["sesame-username"]
}

/// The rows and events in a snapshot, without their compression.
pub fn rows_of(snapshot: &Path) -> Vec<u8> {
    let file = fs::read(snapshot).expect("a snapshot");
    let head = file.iter().position(|byte| *byte == b'\n').expect("a line");
    let (mut rest, mut rows) = (&file[head + 1..], Vec::new());
    loop {
        let (length, after) = rest.split_first_chunk().expect("the length of a block");
        let length = u32::from_le_bytes(*length) as usize;
        if length == 0 {
            return rows;
        }
        let mut block = DeflateDecoder::new(&after[..length]);
        block.read_to_end(&mut rows).expect("a deflated block");
        rest = &after[length..];
    }
}

fn save(node: &Node, directory: &TempDir) -> PathBuf {
    let file = directory.path().join("saved.snapshot");
    node.run_command(&["snapshot", "save", text(&file)]).expecting(0);
    file
}

fn state(node: &Node) -> Value {
    node.admin().get("/troop/encryption").expecting(200).json()
}

#[test]
fn no_secret_lies_on_a_disk_in_a_backup_or_at_an_edge() {
    let (origin, files) = (Origin::start("origin"), TlsFiles::make());
    let directory = TempDir::new().expect("a temporary directory");
    {
        // The same search finds everything where there is no key.
        let node = Node::single(&[]);
        let line = configure(&node, &origin, &files);
        let secrets = [&SECRETS[..], &[line.as_str()]].concat();
        let on_disk: Vec<&str> = found_below(&node.data_dir(), &secrets)
            .into_iter()
            .flat_map(|(_, found)| found)
            .collect();
        for secret in &secrets {
            assert!(on_disk.contains(secret), "{secret} is not found");
        }
        let snapshot = save(&node, &directory);
        assert_eq!(found(&rows_of(&snapshot), &secrets), secrets);
    }
    with_cluster_and(3, &[("encryption_key", KEY)], |cluster| {
        let edge = cluster.join("edge");
        assert_eq!(state(cluster.node(1))["state"], "on");
        let line = configure(cluster.node(2), &origin, &files);
        let secrets = [&SECRETS[..], &[line.as_str()]].concat();
        for n in cluster.numbers() {
            // `wait=all` leaves out a node that has stalled until it lost its connection.
            eventually(DEADLINE, "the last plugin is served", || {
                let echoed = cluster.node(n).proxy(&basic_request()).text();
                echoed.contains("sesame-backend").then_some(()).ok_or(echoed)
            });
            check_served(cluster.node(n));
        }
        let snapshot = save(cluster.node(3), &directory);
        assert_eq!(found(&rows_of(&snapshot), &secrets), [""; 0]);

        // Also after everything was written to the files of the store, and read from them.
        for n in cluster.numbers() {
            assert_eq!(cluster.node_mut(n).stop(), Some(0));
        }
        for n in cluster.numbers() {
            let mut found = found_below(&cluster.node(n).data_dir(), &secrets);
            found.retain(|file| !is_name_in_a_log(file));
            assert!(found.is_empty(), "{}: {found:?}", cluster.node(n).name());
        }
        let (plain, tls) = (cluster.node(2).addresses().proxy, ports::free());
        cluster
            .node_mut(2)
            .set("proxy_listen", &format!("{plain}, {tls} ssl"));
        cluster.start_stopped();
        check_served(cluster.node(edge));
        check_served(cluster.node(2));
        let body = curl(&[
            "--cacert",
            text(&files.path("shop.pem")),
            "--resolve",
            &format!("shop.test:{}:127.0.0.1", tls.port()),
            "--header",
            "apikey: sesame-key-auth",
            &format!("https://shop.test:{}/shop", tls.port()),
        ]);
        assert!(body.is_ok(), "the certificate is used: {body:?}");
    });
}

#[test]
fn without_its_key_an_encrypted_configuration_is_of_no_use() {
    let (origin, files) = (Origin::start("origin"), TlsFiles::make());
    let directory = TempDir::new().expect("a temporary directory");
    let mut node = Node::single(&[("encryption_key", KEY)]);
    configure(&node, &origin, &files);
    let snapshot = save(&node, &directory);

    // A node that joins without the key ends with the way out, and starts with it.
    let mut second = Node::new("second", &[]);
    second.set_join(&node.addresses().peer.to_string(), &token(&node, &json!({})));
    let refused = second.start_refused();
    assert!(
        refused.stderr.contains("encryption_key is not set on this node"),
        "{refused:?}"
    );
    second.set("encryption_key", KEY);
    second.start();
    second.wait_healthy();
    check_served(&second);
    let id = second.id().to_string();
    node.run_command(&["node", "remove", &id]).expecting(0);
    second.wait_exit();

    assert_eq!(node.stop(), Some(0));
    for (key, words) in [
        ("", "encryption_key is not set"),
        (OTHER_KEY, "set it to the key of the other nodes"),
    ] {
        node.set("encryption_key", key);
        let refused = node.start_refused();
        assert!(refused.stderr.contains(words), "{refused:?}");
        assert!(!refused.stderr.contains(KEY), "{refused:?}");
    }
    node.set("encryption_key", KEY);
    node.start();
    node.wait_healthy();
    check_served(&node);

    // A backup is verified without the key, and read and restored with it.
    let file = text(&snapshot);
    program::run(&["snapshot", "verify", file]).expecting(0);
    let inspected = program::run(&["snapshot", "inspect", file]).expecting(0);
    assert!(inspected.stdout.contains("keyauth_credentials"), "{inspected:?}");
    let unreadable = program::run(&["snapshot", "diff", file, file]).expecting(1);
    assert!(
        unreadable.stderr.contains("--conf names a settings file"),
        "{unreadable:?}"
    );
    let conf = directory.path().join("key.conf");
    fs::write(&conf, format!("encryption_key = {KEY}\n")).expect("a file");
    program::run(&["snapshot", "diff", file, file, "--conf", text(&conf)]).expecting(0);

    let restore = |node: &Node| {
        node.run_with_settings("snapshot restore", &[file])
            .expecting(0)
            .stdout
    };
    for (key, previous, is_readable) in [(KEY, "", true), (OTHER_KEY, KEY, true), (OTHER_KEY, "", false)] {
        let settings = [("encryption_key", key), ("encryption_key_previous", previous)];
        let said = restore(&Node::new("restored", &settings));
        assert_eq!(said.contains("is encrypted with"), !is_readable, "{said}");
    }
    let mut restored = Node::new("restored", &[]);
    let said = restore(&restored);
    assert!(said.contains("the settings here have no key"), "{said}");
    let refused = restored.start_refused();
    assert!(
        refused.stderr.contains("encryption_key is not set"),
        "{refused:?}"
    );
    restored.set("encryption_key", KEY);
    restored.start();
    restored.wait_healthy();
    check_served(&restored);
}

/// Restarts the nodes one by one with other keys.
#[track_caller]
fn restart_with(cluster: &mut Cluster, key: &str, previous: &str) {
    for n in cluster.numbers() {
        assert_eq!(cluster.node_mut(n).stop(), Some(0));
        let node = cluster.node_mut(n);
        node.set("encryption_key", key);
        node.set("encryption_key_previous", previous);
        node.start();
        node.wait_healthy();
    }
}

#[test]
fn a_cluster_in_use_is_encrypted_gets_new_keys_and_is_decrypted() {
    let (origin, files) = (Origin::start("origin"), TlsFiles::make());
    with_cluster(3, |cluster| {
        configure(cluster.node(1), &origin, &files);
        let refused = cluster.node(1).run_command(&["encryption", "on"]).expecting(1);
        for n in [1, 2, 3] {
            assert!(refused.stderr.contains(&format!("node-{n}")), "{refused:?}");
        }
        let unencrypted = cluster.node(1).run_command(&["encryption", "new-data-key"]);
        let unencrypted = unencrypted.expecting(1).stderr;
        assert!(unencrypted.contains("is not encrypted"), "{unencrypted}");
        restart_with(cluster, KEY, "");
        assert_eq!(state(cluster.node(2))["state"], "off");
        eventually(DEADLINE, "all nodes respond again", || {
            match state(cluster.node(1)) {
                state if state["nodes_without_key"] == json!([]) => Ok(()),
                state => Err(state),
            }
        });
        let status = cluster.node(1).admin().status().expect("a status");
        let warnings = status["warnings"].to_string();
        assert!(warnings.contains("run `troop encryption on`"), "{warnings}");

        let (admin, written) = (cluster.node(3).admin(), AtomicUsize::new(0));
        let write = || {
            let number = written.fetch_add(1, Ordering::Relaxed);
            let body = json!({"username": format!("user-{number}")});
            admin.post("/consumers", &body).expecting(201);
            // Taken, whichever form it has.
            admin.post("/consumers", &body).expecting(409);
        };
        let node = cluster.node(1);
        while_repeating([write], || {
            let done = node.run_when_members_respond(&["encryption", "on"]).expecting(0);
            assert!(done.stdout.contains("encryption on"), "{done:?}");
            assert!(done.stdout.contains("values in plain text"), "{done:?}");
            node.run_when_members_respond(&["encryption", "new-data-key"])
                .expecting(0);
        });
        let written = written.into_inner();
        let page = node.admin().get("/consumers?size=1000").expecting(200).json();
        let consumers = page["data"].as_array().map_or(0, Vec::len);
        assert!(
            consumers == written + 1 || consumers == 1_000,
            "{consumers} of {written}"
        );
        for n in cluster.numbers() {
            check_served(cluster.node(n));
        }
        let purge = ["config", "history", "purge", "--before", "0s", "--yes"];
        cluster.node(1).run_command(&purge).expecting(0);
        let forgotten = |node: &Node| {
            eventually(DEADLINE, "the history has no plain text", || match state(node) {
                state if state["plain_history"].is_null() => Ok(state),
                state => Err(state),
            })
        };
        let before = forgotten(cluster.node(1));

        restart_with(cluster, OTHER_KEY, KEY);
        eventually(DEADLINE, "the new key is used", || {
            let now = state(cluster.node(1));
            if now["key"] == before["key"] {
                Err(now)
            } else {
                Ok(())
            }
        });
        // A node needs the old key until it has applied the change.
        cluster.wait_same_state();
        restart_with(cluster, OTHER_KEY, "");
        for n in cluster.numbers() {
            check_served(cluster.node(n));
        }

        let done = cluster.node(2).run_command(&["encryption", "off"]).expecting(0);
        assert!(done.stdout.contains("encryption off"), "{done:?}");
        cluster.node(1).run_command(&purge).expecting(0);
        eventually(DEADLINE, "no key is needed any more", || {
            let now = state(cluster.node(1));
            if now["key"].is_null() { Ok(()) } else { Err(now) }
        });
        cluster.wait_same_state();
        restart_with(cluster, "", "");
        for n in cluster.numbers() {
            check_served(cluster.node(n));
        }
    });
}
