//! The way back: to a revision, of single records, and of single changes.

use crate::{
    history::{message, revision, roll_back, test_admin, write},
    test_admin::TestAdmin,
};
use serde_json::{Value, json};

/// All records without the fields that change with every write.
async fn state(test_admin: &TestAdmin) -> Value {
    let mut state = json!({});
    for path in ["services", "routes", "plugins", "consumers", "key-auths"] {
        let mut page = test_admin.get(&format!("/{path}")).await.body;
        for record in page["data"].as_array_mut().unwrap() {
            record.as_object_mut().unwrap().remove("updated_at");
        }
        state[path] = page["data"].take();
    }
    state
}

#[tokio::test]
async fn a_rollback_restores_ids_and_times_and_can_be_rolled_back() {
    let (test_admin, store) = test_admin();
    write(
        &test_admin,
        "POST",
        "/services",
        json!({"name": "a", "host": "h"}),
    )
    .await;
    write(
        &test_admin,
        "POST",
        "/services/a/routes",
        json!({"name": "r", "paths": ["/a"]}),
    )
    .await;
    write(
        &test_admin,
        "POST",
        "/services/a/plugins",
        json!({"name": "cors"}),
    )
    .await;
    write(&test_admin, "POST", "/consumers", json!({"username": "bob"})).await;
    write(
        &test_admin,
        "POST",
        "/consumers/bob/key-auth",
        json!({"key": "k1"}),
    )
    .await;
    let (good, good_revision) = (state(&test_admin).await, revision(&store));
    write(&test_admin, "DELETE", "/routes/r", Value::Null).await;
    write(&test_admin, "PATCH", "/services/a", json!({"name": "renamed"})).await;
    write(&test_admin, "DELETE", "/consumers/bob", Value::Null).await;
    // The name is taken by another record now.
    write(
        &test_admin,
        "POST",
        "/services",
        json!({"name": "a", "host": "other"}),
    )
    .await;
    let bad = state(&test_admin).await;
    let bad_revision = revision(&store);

    let planned = test_admin
        .post("/troop/history/rollback?dry_run=1", json!({"to": good_revision}))
        .await;
    assert_eq!(
        (
            &planned.body["create"],
            &planned.body["update"],
            &planned.body["delete"]
        ),
        (&json!(3), &json!(1), &json!(1)),
        "{planned:?}"
    );
    assert_eq!(
        (revision(&store), state(&test_admin).await),
        (bad_revision, bad.clone())
    );
    let made = roll_back(&test_admin, json!({"to": good_revision})).await;
    assert_eq!((made.status, state(&test_admin).await), (200, good), "{made:?}");
    assert_eq!(revision(&store), bad_revision + 1);
    let entry = test_admin.get("/troop/history?size=1").await.body["data"][0].take();
    assert_eq!(entry["comment"], format!("roll back to revision {good_revision}"));
    let again = roll_back(&test_admin, json!({"to": good_revision})).await;
    assert_eq!(
        (again.status, &again.body["update"], revision(&store)),
        (200, &json!(0), bad_revision + 1)
    );

    roll_back(&test_admin, json!({"to": bad_revision})).await;
    assert_eq!(state(&test_admin).await, bad);
}

#[tokio::test]
async fn a_single_change_is_undone_unless_later_ones_contradict() {
    let (test_admin, store) = test_admin();
    write(
        &test_admin,
        "POST",
        "/services",
        json!({"name": "a", "host": "one", "retries": 1}),
    )
    .await;
    write(
        &test_admin,
        "PATCH",
        "/services/a",
        json!({"host": "two", "retries": 2}),
    )
    .await;
    let change = revision(&store);
    write(&test_admin, "PATCH", "/services/a", json!({"port": 81})).await;
    let made = roll_back(&test_admin, json!({"only": change})).await;
    assert_eq!(made.status, 200, "{made:?}");
    let service = test_admin.get("/services/a").await.body;
    assert_eq!(
        (&service["host"], &service["retries"], &service["port"]),
        (&json!("one"), &json!(1), &json!(81))
    );

    write(&test_admin, "PATCH", "/services/a", json!({"host": "three"})).await;
    let before = revision(&store);
    let refused = roll_back(&test_admin, json!({"only": 1})).await;
    assert_eq!((refused.status, revision(&store)), (409, before));
    for part in [
        "revision 1 cannot be undone alone: services/a has changed again",
        "host",
        &format!("revision {before} by admin"),
        "nothing was changed",
    ] {
        assert!(message(&refused).contains(part), "{refused:?}");
    }
    assert_eq!(
        roll_back(&test_admin, json!({"only": 1, "to": 1})).await.status,
        400
    );
    assert_eq!(roll_back(&test_admin, json!({"only": 99})).await.status, 400);
}

#[tokio::test]
async fn only_the_named_records_are_restored_if_the_result_is_valid() {
    let (test_admin, store) = test_admin();
    write(
        &test_admin,
        "POST",
        "/services",
        json!({"name": "a", "host": "one"}),
    )
    .await;
    write(
        &test_admin,
        "POST",
        "/services/a/routes",
        json!({"name": "r", "paths": ["/a"]}),
    )
    .await;
    let to = revision(&store);
    write(&test_admin, "PATCH", "/services/a", json!({"host": "two"})).await;
    write(&test_admin, "PATCH", "/routes/r", json!({"paths": ["/b"]})).await;
    let made = roll_back(&test_admin, json!({"to": to, "entities": ["services/a"]})).await;
    assert_eq!((made.status, &made.body["update"]), (200, &json!(1)), "{made:?}");
    assert_eq!(test_admin.get("/services/a").await.body["host"], "one");
    assert_eq!(test_admin.get("/routes/r").await.body["paths"], json!(["/b"]));

    write(&test_admin, "DELETE", "/routes/r", Value::Null).await;
    write(&test_admin, "DELETE", "/services/a", Value::Null).await;
    let refused = roll_back(&test_admin, json!({"to": to, "entities": ["routes/r"]})).await;
    assert_eq!(refused.status, 409);
    assert!(
        message(&refused).contains("does not reference an existing 'services' entity; include the records")
            && message(&refused).contains("routes/r: "),
        "{refused:?}"
    );
    let reason = refused.body["reason"].as_str().unwrap();
    assert!(message(&refused).starts_with(reason) && !reason.contains("include the records"));
    let made = roll_back(
        &test_admin,
        json!({"to": to, "entities": ["routes/r", "services/a"]}),
    )
    .await;
    assert_eq!(made.status, 200, "{made:?}");
}

#[tokio::test]
async fn a_target_that_several_upstreams_have_is_not_guessed() {
    let (test_admin, store) = test_admin();
    let path = |upstream: &str| format!("/upstreams/{upstream}/targets");
    for upstream in ["a", "b"] {
        write(&test_admin, "POST", "/upstreams", json!({"name": upstream})).await;
        let target = json!({"target": "10.0.0.1:80"});
        write(&test_admin, "POST", &path(upstream), target).await;
    }
    let wanted = json!({"to": revision(&store), "entities": ["targets/10.0.0.1:80"]});
    for upstream in ["a", "b"] {
        let target = format!("{}/10.0.0.1:80", path(upstream));
        write(&test_admin, "PATCH", &target, json!({"weight": 0})).await;
    }
    let refused = roll_back(&test_admin, wanted.clone()).await;
    assert_eq!(refused.status, 400, "{refused:?}");
    let target = test_admin.get(&path("a")).await.body["data"][0].clone();
    assert!(
        message(&refused).contains(target["id"].as_str().unwrap()),
        "{refused:?}"
    );
    // Only one is left.
    write(&test_admin, "DELETE", "/upstreams/b", Value::Null).await;
    let made = roll_back(&test_admin, wanted).await;
    assert_eq!((made.status, &made.body["update"]), (200, &json!(1)), "{made:?}");
    assert_eq!(test_admin.get(&path("a")).await.body["data"][0]["weight"], 100);
}

#[tokio::test]
async fn an_authority_that_a_service_trusts_is_not_rolled_back() {
    const AUTHORITY: &str = include_str!("../../../../config/schema/tests/pem/ca.crt");
    let (test_admin, store) = test_admin();
    let authority = json!({"cert": AUTHORITY});
    let authority = write(&test_admin, "POST", "/ca_certificates", authority)
        .await
        .body;
    let created = revision(&store);
    let service = json!({"name": "a", "url": "https://a.test", "ca_certificates": [authority["id"]]});
    write(&test_admin, "POST", "/services", service).await;
    let refused = roll_back(&test_admin, json!({"only": created})).await;
    assert_eq!(refused.status, 409, "{refused:?}");
    assert!(
        message(&refused).contains("is still referenced by services"),
        "{refused:?}"
    );
    let made = roll_back(&test_admin, json!({"to": 0})).await;
    assert_eq!((made.status, &made.body["delete"]), (200, &json!(2)), "{made:?}");
}

#[tokio::test]
async fn a_misspelt_member_is_refused_and_not_ignored() {
    let (test_admin, store) = test_admin();
    for name in ["a", "b"] {
        write(
            &test_admin,
            "POST",
            "/services",
            json!({"name": name, "host": "h"}),
        )
        .await;
    }
    let before = revision(&store);
    let refused = roll_back(&test_admin, json!({"to": 0, "entity": "services/a"})).await;
    assert_eq!((refused.status, revision(&store)), (400, before));
    assert!(
        message(&refused).contains("entity: unknown; expected to, only, entities"),
        "{refused:?}"
    );
}

#[tokio::test]
async fn a_rollback_repeated_with_the_same_key_undoes_no_later_change() {
    let (test_admin, store) = test_admin();
    let service = json!({"name": "a", "host": "one"});
    write(&test_admin, "POST", "/services", service).await;
    let to = json!({"to": revision(&store)});
    write(&test_admin, "PATCH", "/services/a", json!({"host": "two"})).await;
    let repeated = async || {
        let headers = [("idempotency-key", "k")];
        test_admin
            .send_with("POST", "/troop/history/rollback", &headers, Some(to.clone()))
            .await
    };
    let first = repeated().await;
    assert_eq!(
        (first.status, &first.body["update"]),
        (200, &json!(1)),
        "{first:?}"
    );
    write(&test_admin, "PATCH", "/services/a", json!({"host": "three"})).await;
    let again = repeated().await;
    assert_eq!((again.status, again.body), (200, first.body));
    assert_eq!(test_admin.get("/services/a").await.body["host"], "three");

    // The first one has nothing to do.
    let (key, to) = ([("idempotency-key", "l")], json!({"to": revision(&store)}));
    for host in ["four", "five"] {
        let path = "/troop/history/rollback";
        let made = test_admin.send_with("POST", path, &key, Some(to.clone())).await;
        assert_eq!((made.status, &made.body["update"]), (200, &json!(0)), "{made:?}");
        write(&test_admin, "PATCH", "/services/a", json!({"host": host})).await;
    }
}

#[tokio::test]
async fn a_change_that_nobody_has_looked_at_is_not_undone() {
    let (test_admin, store) = test_admin();
    write(
        &test_admin,
        "POST",
        "/services",
        json!({"name": "a", "host": "one"}),
    )
    .await;
    write(&test_admin, "PATCH", "/services/a", json!({"host": "two"})).await;
    let seen = revision(&store);
    write(
        &test_admin,
        "POST",
        "/services",
        json!({"name": "new", "host": "h"}),
    )
    .await;
    write(&test_admin, "PATCH", "/services/a", json!({"host": "three"})).await;
    let refused = roll_back(&test_admin, json!({"to": 1, "if_revision": seen})).await;
    assert_eq!(refused.status, 409);
    let text = format!(
        "services/a was changed after revision {seen}, at revision {} by admin",
        revision(&store)
    );
    assert!(message(&refused).contains(&text), "{refused:?}");
    // Others keep what was written since.
    write(
        &test_admin,
        "POST",
        "/services",
        json!({"name": "b", "host": "h"}),
    )
    .await;
    let made = roll_back(&test_admin, json!({"to": seen, "if_revision": seen + 2})).await;
    assert_eq!((made.status, &made.body["delete"]), (200, &json!(1)), "{made:?}");
    assert_eq!(test_admin.get("/services/b").await.status, 200);
}

#[tokio::test]
async fn tokens_and_expired_records_are_left_alone() {
    let (test_admin, store) = test_admin();
    write(&test_admin, "POST", "/consumers", json!({"username": "bob"})).await;
    write(
        &test_admin,
        "POST",
        "/consumers/bob/key-auth",
        json!({"key": "long", "ttl": 1_000}),
    )
    .await;
    let to = revision(&store);
    write(
        &test_admin,
        "POST",
        "/consumers/bob/oauth2",
        json!({"name": "app", "redirect_uris": ["https://a.test"]}),
    )
    .await;
    let credential = test_admin.get("/oauth2").await.body["data"][0]["id"].clone();
    write(
        &test_admin,
        "POST",
        "/oauth2_tokens",
        json!({"credential": {"id": credential}, "expires_in": 7_200}),
    )
    .await;
    let hidden = test_admin.get("/troop/history?size=1").await.body;
    assert_eq!(hidden["data"][0]["records"][0]["entity"], "oauth2_credentials");
    let listed = test_admin.get("/troop/history?size=1&run_time=1").await.body;
    assert_eq!(listed["data"][0]["records"][0]["entity"], "oauth2_tokens");
    write(&test_admin, "PATCH", "/consumers/bob", json!({"custom_id": "c"})).await;

    let made = roll_back(&test_admin, json!({"to": revision(&store) - 1})).await;
    assert_eq!(made.status, 200);
    assert_eq!(
        test_admin.get("/oauth2_tokens").await.body["data"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    // A token goes with the application that it belongs to.
    let made = roll_back(&test_admin, json!({"to": to})).await;
    assert_eq!(
        (made.status, &made.body["left_alone"]["oauth2_tokens"]),
        (200, &json!(1)),
        "{made:?}"
    );
    assert_eq!(test_admin.get("/oauth2_tokens").await.body["data"], json!([]));
    let keys = test_admin.get("/key-auths").await.body;
    assert!(keys["data"][0]["ttl"].as_u64().unwrap() > 900, "{keys}");
}

/// A revision with more records than one piece of a response or one step of a rollback.
#[tokio::test]
async fn a_large_revision_is_shown_and_undone_in_parts() {
    const SERVICES: usize = 3_000;
    let (test_admin, store) = test_admin();
    let services: Vec<_> = (0..SERVICES)
        .map(|n| json!({"name": format!("s{n}"), "host": "h"}))
        .collect();
    write(
        &test_admin,
        "POST",
        "/config",
        json!({"_format_version": "3.0", "services": services}),
    )
    .await;
    let large = revision(&store);
    let text = test_admin.whole(&format!("/troop/history/{large}")).await;
    let shown: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        (shown["changes"].as_array().unwrap().len(), &shown["create"]),
        (SERVICES, &json!(SERVICES))
    );
    let made = roll_back(&test_admin, json!({"to": large - 1})).await;
    assert_eq!((made.status, &made.body["delete"]), (200, &json!(SERVICES)));
    assert_eq!(test_admin.get("/services").await.body["data"], json!([]));
}
