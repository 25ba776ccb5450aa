//! A vault that fails or hangs, played by a server of the test.

use super::shop::{Shop, add_vault, key, wait_for_key, wait_for_text};
use crate::{encryption::rows_of, one_route::wait_logged};
use serde_json::json;
use std::sync::{
    Arc, RwLock,
    atomic::{AtomicBool, Ordering::SeqCst},
};
use tempfile::TempDir;
use troop_tests::{
    http_server::{HttpServer, response},
    node::{Node, inventory},
    origin::Origin,
};

const SECRET: &str = "a-value-that-only-the-vault-has";
const REFERENCE: &str = "{vault://mine/shop/key}";

struct Vault {
    server: HttpServer,
    is_down: Arc<AtomicBool>,
    /// No request is answered while this is locked for writing.
    gate: Arc<RwLock<()>>,
}

impl Vault {
    /// Its errors have the secret, as those of a careless proxy might.
    fn add_to(node: &Node) -> Self {
        let (is_down, gate): (Arc<AtomicBool>, Arc<RwLock<()>>) = Default::default();
        let own = (Arc::clone(&is_down), Arc::clone(&gate));
        let server = HttpServer::start(move |_| {
            drop(own.1.read());
            match own.0.load(SeqCst) {
                true => response(503, json!({"errors": [SECRET]}).to_string()),
                false => response(200, json!({"data": {"key": SECRET}}).to_string()),
            }
        });
        add_vault(
            node,
            "hcv",
            "mine",
            json!({"port": server.address().port(), "token": "t", "ttl": 1}),
        );
        Vault {
            server,
            is_down,
            gate,
        }
    }
}

#[test]
fn the_last_value_serves_until_a_restart_and_then_only_what_needs_it_fails() {
    let (mut node, shop, origin) = (Node::single(&[]), Shop::start(), Origin::start("origin"));
    let vault = Vault::add_to(&node);
    node.admin().publish("open", origin.address(), "/open");
    assert_eq!(shop.publish(&node, "shop", REFERENCE), None);
    vault.is_down.store(true, SeqCst);
    wait_for_text(
        &node,
        "/troop/status",
        "the vault mine fails, and the last values of 1",
    );
    wait_for_text(&node, "/metrics", "troop_vault_secrets{state=\"stale\"} 1");
    assert_eq!(key(&node, "shop").as_deref(), Ok(SECRET));

    assert_eq!(node.stop(), Some(0));
    node.start();
    node.wait_healthy();
    node.fetch("/open").expecting(200);
    assert_eq!(key(&node, "shop"), Err(500));
    wait_for_text(&node, "/troop/status", "responds with status 503");
    wait_for_text(&node, "/metrics", "troop_vault_secrets{state=\"missing\"} 1");
    wait_logged(&node, "secret cannot be read and has no value");
    vault.is_down.store(false, SeqCst);
    wait_for_key(&node, "shop", Ok(SECRET));

    node.kill();
    node.start();
    node.wait_healthy();
    assert_eq!(
        key(&node, "shop").as_deref(),
        Ok(SECRET),
        "from the first request on"
    );
}

#[test]
fn a_vault_that_hangs_holds_up_no_request_and_a_write_only_until_it_is_reported() {
    let (node, shop) = (Node::single(&[]), Shop::start());
    let vault = Vault::add_to(&node);
    assert_eq!(shop.publish(&node, "shop", REFERENCE), None);
    let closed = vault.gate.write().expect("a gate");
    let warning = shop
        .publish(&node, "later", "{vault://mine/later/key}")
        .expect("a warning");
    assert!(
        warning.contains("has not responded yet") || warning.contains("no response within"),
        "{warning}"
    );
    assert_eq!(key(&node, "later"), Err(500));
    assert_eq!(key(&node, "shop").as_deref(), Ok(SECRET));
    drop(closed);
    wait_for_key(&node, "later", Ok(SECRET));
    assert!(
        vault
            .server
            .requests()
            .iter()
            .any(|request| request.target == "/v1/secret/later")
    );
}

#[test]
fn no_value_reaches_the_log_the_store_a_backup_or_the_admin_api() {
    let (node, shop) = (Node::single(&[("log_level", "debug")]), Shop::start());
    let vault = Vault::add_to(&node);
    assert_eq!(shop.publish(&node, "shop", REFERENCE), None);
    assert_eq!(key(&node, "shop").as_deref(), Ok(SECRET));
    // Both refuse the value, and say why.
    let mut texts = Vec::new();
    for (path, entity) in [
        ("/certificates", json!({"cert": REFERENCE, "key": REFERENCE})),
        (
            "/plugins",
            json!({"name": "http-log", "config": {"http_endpoint": REFERENCE}}),
        ),
    ] {
        let created = node.admin().post(path, &entity).expecting(201);
        texts.push(created.required_header("X-Troop-Warning").to_owned());
    }
    vault.is_down.store(true, SeqCst);
    wait_for_text(&node, "/troop/status", "the vault mine fails");
    for path in ["/plugins", "/certificates", "/troop/status"] {
        texts.push(node.admin().get(path).text());
    }
    let folder = TempDir::new().expect("a directory");
    let file = folder.path().join("backup");
    node.run_command(&["snapshot", "save", &file.display().to_string()])
        .expecting(0);
    let rows = String::from_utf8_lossy(&rows_of(&file)).into_owned();
    let files = inventory(&node.data_dir());
    let files: String = files
        .values()
        .map(|bytes| String::from_utf8_lossy(bytes))
        .collect();
    texts.extend([rows, files, node.log()]);
    for (number, text) in texts.iter().enumerate() {
        assert!(
            text.contains("vault://mine/shop/key") && !text.contains(SECRET),
            "text {number}"
        );
    }
    for path in [
        "/",
        "/vaults",
        "/metrics",
        "/troop/records",
        "/troop/history?secrets=1",
    ] {
        assert!(
            !node.admin().get(path).expecting(200).text().contains(SECRET),
            "{path}"
        );
    }
}
