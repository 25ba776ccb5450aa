//! Single cases of the properties, with the words of their refusals, and the writes that do conflict.

use super::{
    changes::{Change, Edit, Way, id},
    cluster::{Cluster, Reply},
};
use serde_json::{Value, json};

/// The team `a` may configure only `cors`. It has the services `old` and `new`, and the route `shop` on the first.
async fn shop() -> Cluster {
    let cluster = Cluster::new(u32::MAX);
    let role = json!({"write": true, "secrets": true, "tags": ["a"], "plugins": ["cors"]});
    cluster.must("admin", "PUT /troop/admin-roles/a", role).await;
    for (number, name) in ["old", "new"].into_iter().enumerate() {
        let request = format!("PUT /services/{}", id("services", number));
        cluster
            .must(
                "a",
                &request,
                json!({"name": name, "host": "origin.test", "tags": ["a"]}),
            )
            .await;
    }
    let route = json!({"name": "shop", "hosts": ["shop.test"], "tags": ["a"]});
    cluster.must("a", "POST /services/old/routes", route).await;
    cluster
}

#[track_caller]
fn check(reply: &Reply, status: u16, part: &str) {
    assert!(
        reply.status == status && reply.message().contains(part),
        "{reply:?}"
    );
}

fn service(number: usize, name: &str) -> Edit {
    let id = id("services", number);
    let after = Some(json!({"id": id, "name": name, "host": "other.test", "tags": ["a"]}));
    Edit {
        entity: "services",
        id,
        after,
    }
}

#[tokio::test]
async fn an_undo_is_refused_where_the_same_write_would_be() {
    let moved = json!({"service": {"id": id("services", 1)}});
    let reserved = json!({"write": true, "tags": ["b"], "hosts": ["shop.test"]});
    for ((request, body), (meanwhile, its_body), reason) in [
        (
            ("PATCH /routes/shop", moved),
            ("POST /services/new/plugins", json!({"name": "key-auth"})),
            "take routes/shop away from the plugin 'key-auth'",
        ),
        (
            ("PATCH /routes/shop", json!({"hosts": ["other.test"]})),
            ("PUT /troop/admin-roles/b", reserved),
            "write routes/shop: the host 'shop.test' belongs to the role 'b'",
        ),
        (
            ("PATCH /services/new", json!({"retries": 1})),
            ("PATCH /services/new", json!({"tags": ["b"]})),
            "change services/new: the role does not include it",
        ),
        (
            (
                "POST /services/new/routes",
                json!({"name": "cart", "paths": ["/cart"]}),
            ),
            ("PATCH /services/new", json!({"tags": ["b"]})),
            "change routes/cart: the role does not include it",
        ),
    ] {
        let cluster = shop().await;
        let guard = cluster
            .must("a", &format!("{request}?confirm_within=1h"), body)
            .await
            .guard;
        cluster.must("admin", meanwhile, its_body).await;
        let undo = format!("POST /troop/guards/{}/undo", guard.unwrap());
        check(&cluster.send("a", &undo, &json!({})).await, 403, reason);
        cluster.must("admin", &undo, json!({})).await;
    }
}

#[tokio::test]
async fn a_route_does_not_escape_a_plugin_that_is_added_while_it_moves() {
    let cluster = shop().await;
    let (len, copy) = (cluster.log_len(), cluster.copy(cluster.log_len()));
    copy.must("admin", "POST /services/old/plugins", json!({"name": "key-auth"}))
        .await;
    cluster
        .store
        .overtaking
        .lock()
        .unwrap()
        .push_back(copy.log_after(len));
    let moved = json!({"service": {"id": id("services", 1)}});
    check(
        &cluster.send("a", "PATCH /routes/shop", &moved).await,
        403,
        "key-auth",
    );
}

#[tokio::test]
async fn a_change_set_conflicts_with_writes_to_what_it_changes_or_has_compared() {
    let by_tag = json!({"select_tags": ["a"]});
    let tagged = |name: &str, tag: &str| json!({"name": name, "host": "h.test", "tags": [tag]});
    let consumer = || ("POST /consumers", json!({"username": "u"}));
    for (selection, (request, body), status) in [
        (&by_tag, ("POST /services", tagged("more", "b")), 200),
        (&by_tag, ("POST /services", tagged("more", "a")), 409),
        (&by_tag, ("POST /services", tagged("third", "b")), 409),
        (&by_tag, ("PATCH /services/old", json!({"tags": ["b"]})), 409),
        (
            &json!({"keep_others": true}),
            ("POST /services", tagged("more", "a")),
            200,
        ),
        (
            &json!({"keep_others": true}),
            ("PATCH /services/new", json!({"retries": 1})),
            409,
        ),
        (&json!({"skip_consumers": true}), consumer(), 200),
        (
            &json!({"skip_consumers": true}),
            ("POST /services", tagged("more", "b")),
            409,
        ),
        (
            &json!({"ignore_tags": ["team-*"]}),
            ("POST /services", tagged("more", "team-b")),
            200,
        ),
        (
            &json!({"ignore_tags": ["team-*"]}),
            ("POST /services", tagged("more", "b")),
            409,
        ),
        (&Value::Null, consumer(), 409),
    ] {
        let cluster = shop().await;
        let edits = [service(1, "new"), service(2, "third")];
        let mut change = Change::of(&cluster, "admin", Way::ChangeSet, &edits, "").await;
        change.body["selection"] = selection.clone();
        cluster.must("admin", request, body.clone()).await;
        assert_eq!(
            change.send(&cluster).await.status,
            status,
            "{selection} {request} {body}"
        );
    }
}

#[tokio::test]
async fn a_change_set_belongs_to_its_role_and_to_the_rights_that_the_role_has_at_the_commit() {
    let cluster = shop().await;
    cluster
        .must(
            "admin",
            "PUT /troop/admin-roles/b",
            json!({"write": true, "tags": ["b"]}),
        )
        .await;
    let change = Change::of(&cluster, "a", Way::ChangeSet, &[service(2, "third")], "").await;
    let opened = cluster.must("a", &change.request, change.body.clone()).await;
    let add = format!("POST /troop/changes/{}", opened.body["id"].as_str().unwrap());
    cluster.must("a", &add, change.body.clone()).await;
    let commit = format!("{add}/commit");
    check(
        &cluster.send("b", &commit, &json!({})).await,
        403,
        "only the role 'a'",
    );
    check(
        &cluster
            .send("a", &format!("{commit}?dry_run=1"), &json!({}))
            .await,
        400,
        "dry_run",
    );
    cluster
        .must(
            "admin",
            "PUT /troop/admin-roles/a",
            json!({"write": true, "tags": ["c"]}),
        )
        .await;
    assert_eq!(cluster.send("a", &commit, &json!({})).await.status, 409);
}

#[tokio::test]
async fn the_refusal_of_a_file_names_the_entity() {
    let cluster = shop().await;
    cluster
        .must(
            "admin",
            "POST /services",
            json!({"name": "taken", "host": "h.test"}),
        )
        .await;
    let mut foreign = service(2, "foreign");
    foreign.after.as_mut().unwrap()["tags"] = json!(["b"]);
    let deletion = Edit {
        after: None,
        ..service(0, "old")
    };
    for (way, edit, status, part) in [
        (Way::Document, service(2, "taken"), 409, "services/taken: UNIQUE"),
        (
            Way::ChangeSet,
            deletion,
            400,
            "services/old: an existing 'routes' entity",
        ),
        (
            Way::ChangeSet,
            foreign,
            403,
            "may not write services/foreign: it needs a tag",
        ),
    ] {
        let change = Change::of(&cluster, "a", way, &[edit], "").await;
        check(&change.send_as(&cluster, true, None).await, status, part);
    }
}

#[tokio::test]
async fn a_retry_does_not_show_secrets_to_a_role_that_has_lost_them() {
    let cluster = shop().await;
    let body = json!({"retries": 1});
    let retry = async || {
        cluster
            .send_with_key("a", "PATCH /services/new", &body, Some("k"))
            .await
    };
    assert_eq!(retry().await.status, 200);
    cluster
        .must(
            "admin",
            "PUT /troop/admin-roles/a",
            json!({"write": true, "tags": ["a"]}),
        )
        .await;
    check(&retry().await, 403, "no longer sees");
}

#[tokio::test]
async fn a_team_does_not_delete_the_route_of_a_service_that_it_loses_meanwhile() {
    let cluster = shop().await;
    let (len, copy) = (cluster.log_len(), cluster.copy(cluster.log_len()));
    copy.must("admin", "PATCH /services/old", json!({"tags": ["b"]}))
        .await;
    cluster
        .store
        .overtaking
        .lock()
        .unwrap()
        .push_back(copy.log_after(len));
    check(
        &cluster.send("a", "DELETE /routes/shop", &Value::Null).await,
        403,
        "does not include",
    );
}

#[tokio::test]
async fn an_operation_of_a_batch_is_checked_against_the_earlier_ones() {
    let cluster = shop().await;
    cluster
        .must("admin", "POST /services/new/plugins", json!({"name": "key-auth"}))
        .await;
    let to = |number| json!({"op": "update", "entity": "routes", "key": "shop", "body": {"service": {"id": id("services", number)}}});
    let refused = cluster
        .send("a", "POST /troop/batch", &json!({"operations": [to(1), to(0)]}))
        .await;
    check(
        &refused,
        403,
        "operation 1: the role 'a' may not take routes/shop away",
    );
}
