//! A repeated import ends what was deleted at the source, and nothing else.

use super::{configure, contents, counts, read};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use troop_tests::{http_server::HttpServer, node::Node, postgres::Postgres, program::Finished};

fn import(new: &Node, old: &Node, flags: &[&str]) -> Finished {
    let from = format!("http://{}", old.admin().address());
    new.run_command(&[&["import", "--from", &from, "--output", "json"], flags].concat())
}

/// Returns a source and a cluster that has imported it.
fn imported() -> (Node, Node) {
    let (old, new) = (Node::single(&[]), Node::single(&[]));
    configure(&old.admin());
    import(&new, &old, &[]).expecting(0);
    (old, new)
}

fn delete_first(node: &Node, collection: &str) -> Value {
    let record = node.admin().get(collection).json()["data"][0].clone();
    let path = format!("{collection}/{}", record["id"].as_str().expect("an id"));
    node.admin().delete(&path).expecting(204);
    record
}

#[test]
fn what_the_source_has_deleted_ends_and_what_troop_has_created_stays() {
    let (old, new) = imported();
    for collection in [
        "/basic-auths",
        "/hmac-auths",
        "/jwts",
        "/acls",
        "/upstreams/shop.test/targets",
    ] {
        delete_first(&old, collection);
    }
    old.admin().delete("/consumers/bob").expecting(204);
    old.admin().delete("/key-auths/key-of-ann").expecting(204);
    // The new consumer takes the name and the key of the deleted one.
    old.admin()
        .post("/consumers", &json!({"username": "bob"}))
        .expecting(201);
    old.admin()
        .post("/consumers/bob/key-auth", &json!({"key": "key-of-bob"}))
        .expecting(201);
    new.admin()
        .post("/consumers/ann/key-auth", &json!({"key": "made-here"}))
        .expecting(201);

    let before = contents(&new.admin());
    let dry = import(&new, &old, &["--dry-run"]).expecting(0).json();
    assert_eq!(contents(&new.admin()), before);
    let report = import(&new, &old, &[]).expecting(0).json();
    assert_eq!(dry["entities"], report["entities"]);
    assert_eq!(counts(&report, "keyauth_credentials")["deleted"], 2, "{report}");
    new.admin().get("/key-auths/made-here").expecting(200);
    new.admin().delete("/key-auths/made-here").expecting(204);
    assert_eq!(contents(&new.admin()), contents(&old.admin()));
}

#[test]
fn what_troop_has_revoked_returns_only_with_yes() {
    let (old, new) = imported();
    for collection in ["/key-auths", "/acls"] {
        let record = delete_first(&new, collection);
        let path = format!("{collection}/{}", record["id"].as_str().expect("an id"));
        let refused = import(&new, &old, &[]).expecting(8);
        assert!(refused.stderr.contains("deleted in troop"), "{refused:?}");
        new.admin().get(&path).expecting(404);
        import(&new, &old, &["--yes"]).expecting(0);
        new.admin().get(&path).expecting(200);
    }
}

#[test]
fn a_login_is_replaced_without_consent_but_not_dropped() {
    let (old, new) = imported();
    let logins = || {
        new.admin().get("/services/shop/plugins").json()["data"]
            .as_array()
            .map(Vec::len)
    };
    delete_first(&old, "/services/shop/plugins");
    import(&new, &old, &[]).expecting(8);
    assert_eq!(logins(), Some(1));
    let login = json!({"name": "key-auth", "config": {"key_names": ["x"]}});
    old.admin().post("/services/shop/plugins", &login).expecting(201);
    import(&new, &old, &[]).expecting(0);
    assert_eq!(contents(&new.admin()), contents(&old.admin()));
}

#[test]
fn a_service_that_troop_still_uses_stays_with_its_login() {
    let (old, new) = imported();
    new.admin()
        .post("/services/shop/routes", &json!({"paths": ["/mine"]}))
        .expecting(201);
    for path in ["/routes/shop", "/services/shop"] {
        old.admin().delete(path).expecting(204);
    }
    let report = import(&new, &old, &[]).expecting(1).json();
    assert_eq!(counts(&report, "services")["refused"], 1, "{report}");
    new.admin().get("/routes/shop").expecting(404);
    new.fetch("/mine").expecting(401);
}

#[test]
fn another_source_or_tag_deletes_nothing_and_another_address_of_the_source_does() {
    let (old, new) = imported();
    let other = Node::single(&[]);
    other
        .admin()
        .post("/consumers", &json!({"username": "eve"}))
        .expecting(201);
    import(&new, &other, &[]).expecting(0);
    old.admin().delete("/key-auths/key-of-bob").expecting(204);
    import(&new, &old, &["--select-tag", "nobody"]).expecting(0);
    new.admin().get("/key-auths/key-of-bob").expecting(200);

    let from = format!("http://localhost:{}", old.admin().address().port());
    new.run_command(&["import", "--from", &from]).expecting(0);
    new.admin().get("/key-auths/key-of-bob").expecting(404);
    new.admin().get("/consumers/eve").expecting(200);
}

#[test]
#[ignore = "needs Postgres"]
fn a_key_that_was_deleted_from_the_database_ends() {
    let tables = include_str!("../../kong_tables/3.9.sql");
    let postgres = Postgres::with_tables(&read("deck/shop.crt"), &read("deck/shop.key"), tables);
    postgres.run("INSERT INTO consumers (id, username) VALUES (gen_random_uuid(), 'ann')");
    postgres.run("INSERT INTO keyauth_credentials (id, consumer_id, key) SELECT gen_random_uuid(), id, unnest(ARRAY['kept', 'leaked']) FROM consumers");
    let new = Node::single(&[]);
    new.run_command(&["import", "--from", &postgres.url()])
        .expecting(0);
    new.admin().get("/key-auths/leaked").expecting(200);
    postgres.run("DELETE FROM keyauth_credentials WHERE key = 'leaked'");
    new.run_command(&["import", "--from", &postgres.url()])
        .expecting(0);
    new.admin().get("/key-auths/leaked").expecting(404);
    new.admin().get("/key-auths/kept").expecting(200);
}

#[test]
fn an_incomplete_read_of_the_source_deletes_nothing() {
    const ANN: &str = "00000000-0000-4000-8000-000000000001";
    const KEY: &str = "00000000-0000-4000-8000-000000000002";
    let key = json!({"id": KEY, "key": "of-ann", "consumer": {"id": ANN}});
    let responses = Arc::new(Mutex::new([(200, json!({"data": [key]})), (200, key.clone())]));
    let served = Arc::clone(&responses);
    let kong = HttpServer::start(move |request| {
        let [list, member] = served.lock().expect("no thread has failed").clone();
        let (status, body) = match request.target.as_str() {
            "/" => (200, json!({"version": "3.9.1"})),
            target if target.contains("offset=") => (403, json!({})),
            target if target.starts_with("/consumers?") => {
                (200, json!({"data": [{"id": ANN, "username": "ann"}]}))
            }
            target if target.starts_with("/key-auths?") => list,
            target if target.starts_with("/key-auths/") => member,
            _ => (404, json!({})),
        };
        (status, Vec::new(), body.to_string())
    });
    let (new, from) = (Node::single(&[]), format!("http://{}", kong.address()));
    let import = || new.run_command(&["import", "--from", &from, "--yes"]);
    import().expecting(0);
    let (empty, missing) = ((200, json!({"data": []})), (404, json!({})));
    for (list, member, code, status) in [
        (missing.clone(), missing.clone(), 1, 200),
        ((200, json!({"data": [], "offset": "a"})), missing.clone(), 1, 200),
        (empty.clone(), (200, key), 1, 200),
        (empty, missing, 0, 404),
    ] {
        *responses.lock().expect("no thread has failed") = [list, member];
        import().expecting(code);
        new.admin().get("/key-auths/of-ann").expecting(status);
    }
}
