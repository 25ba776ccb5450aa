//! Guarded changes: how they begin, are confirmed and undone, and what the counts of traffic do to them.

use crate::{
    teams::Teams,
    test_admin::{TestAdmin, TestResponse},
    writes::{revision, service, test_admin},
};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use troop_api_types::traffic::{TrafficEntity, TrafficReport, TrafficRow, TrafficStats};
use troop_traffic::{Cause, ErrorKind};

const DEADLINE: Duration = Duration::from_secs(120);

fn guard_of(response: &TestResponse) -> u64 {
    let header = response.header("x-troop-guard");
    header
        .parse()
        .unwrap_or_else(|_| panic!("no guard: {response:?}"))
}

async fn patch(admin: &TestAdmin, path: &str, body: Value) -> TestResponse {
    let response = admin.send("PATCH", path, Some(body)).await;
    assert_eq!(response.status, 200, "{response:?}");
    response
}

async fn act(admin: &TestAdmin, revision: u64, action: &str) -> TestResponse {
    admin
        .post(&format!("/troop/guards/{revision}/{action}"), json!({}))
        .await
}

/// Does what the leader does, until the guard is as `is_wanted`.
async fn wait_for(admin: &TestAdmin, revision: u64, is_wanted: impl Fn(&Value) -> bool) -> Value {
    let until = Instant::now() + DEADLINE;
    loop {
        admin.admin.check_guards(true).await;
        let guard = admin.get(&format!("/troop/guards/{revision}")).await.body;
        if is_wanted(&guard) {
            return guard;
        }
        assert!(Instant::now() < until, "{guard}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[track_caller]
fn check(guard: &Value, state: &str, reason: &str) {
    let has_reason = guard["reason"].as_str().is_some_and(|text| text.contains(reason));
    assert!(guard["state"] == state && has_reason, "{guard}");
}

async fn ended(admin: &TestAdmin, revision: u64) -> Value {
    wait_for(admin, revision, |guard| guard["state"] != "pending").await
}

async fn with_service() -> TestAdmin {
    let admin = TestAdmin::new();
    admin.post("/services", service("s")).await;
    admin
}

#[tokio::test]
async fn an_unconfirmed_change_is_undone_at_one_revision_with_the_reason_and_other_fields_stay() {
    let (admin, started) = (with_service().await, Instant::now());
    let made = guard_of(&patch(&admin, "/services/s?confirm_within=1s", json!({"port": 81})).await);
    patch(&admin, "/services/s", json!({"retries": 1})).await;
    let guard = ended(&admin, made).await;
    assert!(started.elapsed() >= Duration::from_secs(1));
    check(&guard, "undone", "not confirmed within 1 s");
    let now = admin.get("/services/s").await.body;
    assert_eq!((&now["port"], &now["retries"]), (&json!(80), &json!(1)));
    let newest = &admin.get("/troop/history").await.body["data"][0];
    let comment = format!("undo revision {made}: not confirmed within 1 s");
    assert_eq!(
        (&newest["revision"], &newest["actor"], &newest["comment"]),
        (&guard["ended_revision"], &json!("troop"), &json!(comment))
    );
    assert_eq!(act(&admin, made, "confirm").await.status, 409);
}

#[tokio::test]
async fn a_consumer_whose_deletion_is_undone_is_blocked_again() {
    let admin = TestAdmin::new();
    let consumer = admin.post("/consumers", json!({"username": "bob"})).await.body;
    let block = json!({"consumer": {"id": consumer["id"]}});
    let block = admin.post("/caller-blocks", block).await.body;
    let made = guard_of(
        &admin
            .send("DELETE", "/consumers/bob?confirm_within=1h", None)
            .await,
    );
    assert_eq!(admin.get("/caller-blocks").await.body["data"], json!([]));
    assert_eq!(act(&admin, made, "undo").await.status, 200);
    assert_eq!(admin.get("/caller-blocks").await.body["data"], json!([block]));
}

#[tokio::test]
async fn a_confirmed_change_stays() {
    let admin = with_service().await;
    let made = guard_of(&patch(&admin, "/services/s?confirm_within=1h", json!({"port": 81})).await);
    let pending = admin.get("/troop/guards?state=pending").await.body;
    assert!(
        pending["data"][0]["remaining_seconds"].as_u64().unwrap() > 3_000,
        "{pending}"
    );
    for _ in 0..2 {
        check(
            &act(&admin, made, "confirm").await.body,
            "confirmed",
            "confirmed by admin",
        );
    }
    assert_eq!(act(&admin, made, "undo").await.status, 409);
    assert_eq!(admin.get("/services/s").await.body["port"], 81);
    assert_eq!(
        admin.get("/troop/guards?state=pending").await.body["data"],
        json!([])
    );
    assert_eq!(act(&admin, made + 1, "confirm").await.status, 404);
}

#[tokio::test]
async fn what_others_wrote_since_is_never_undone_even_if_it_has_the_same_value() {
    for ports in [&[82][..], &[82, 81]] {
        let admin = with_service().await;
        let change = json!({"port": 81, "retries": 1});
        let made = guard_of(&patch(&admin, "/services/s?confirm_within=1s", change).await);
        for port in ports {
            patch(&admin, "/services/s", json!({"port": port})).await;
        }
        let before = admin.get("/services/s").await.body;
        check(
            &ended(&admin, made).await,
            "undo_failed",
            "services/s (port) was changed again at revision",
        );
        assert_eq!(admin.get("/services/s").await.body, before);
    }
}

#[tokio::test]
async fn an_undo_deletes_nothing_that_others_have_added() {
    let admin = TestAdmin::new();
    let route = json!({"name": "r", "paths": ["/r"]});
    let made = guard_of(&admin.post("/routes?confirm_within=1s", route).await);
    let plugin = admin.post("/routes/r/plugins", json!({"name": "cors"})).await;
    assert_eq!(plugin.status, 201);
    check(
        &ended(&admin, made).await,
        "undo_failed",
        "the result would not be valid",
    );
    assert_eq!(admin.get("/routes/r/plugins").await.body["data"][0], plugin.body);
}

#[tokio::test]
async fn a_change_waits_for_the_guard_of_a_later_one_of_the_same_field() {
    for (action, state, port) in [("undo", "undone", 80), ("confirm", "undo_failed", 82)] {
        let admin = with_service().await;
        let first = guard_of(&patch(&admin, "/services/s?confirm_within=1s", json!({"port": 81})).await);
        let second = guard_of(&patch(&admin, "/services/s?confirm_within=1h", json!({"port": 82})).await);
        let waits = |guard: &Value| {
            guard["reason"]
                .to_string()
                .contains("waits for the guard of revision")
        };
        wait_for(&admin, first, waits).await;
        assert_eq!(act(&admin, second, action).await.status, 200);
        check(&ended(&admin, first).await, state, "not confirmed");
        assert_eq!(admin.get("/services/s").await.body["port"], port);
    }
}

#[tokio::test]
async fn every_kind_of_write_begins_its_guard_at_its_own_revision_whatever_its_size() {
    let (admin, store) = test_admin();
    let large = |n: usize| json!({"name": format!("s{n}"), "host": "h", "tags": [format!("{n:0>20000}")]});
    for count in [1, 80] {
        let services: Vec<Value> = (0..count).map(large).collect();
        let create = |body: &Value| json!({"op": "create", "entity": "services", "body": body});
        let batch = json!({"operations": services.iter().map(create).collect::<Vec<_>>()});
        let document = json!({"_format_version": "3.0", "services": services});
        for (path, body) in [("/troop/batch", batch), ("/config", document)] {
            let before = revision(&store);
            let made = guard_of(&admin.post(&format!("{path}?confirm_within=1h"), body).await);
            assert_eq!(made > before + 3, count > 1, "only the large one is staged");
            let changes = &admin.get("/troop/history").await.body["data"][0];
            assert_eq!(
                (&changes["revision"], &changes["changes"]),
                (&json!(made), &json!(count))
            );
            check(
                &act(&admin, made, "undo").await.body,
                "undone",
                "requested by admin",
            );
            assert_eq!(admin.get("/services").await.body["data"], json!([]));
        }
    }
    let created = admin.post("/services", service("s")).await.body;
    let open = json!({"revision": revision(&store)});
    let set = admin.post("/troop/changes?confirm_within=1h", open).await.body;
    let path = format!("/troop/changes/{}", set["id"].as_str().unwrap());
    let delete = json!({"changes": [{"entity": "services", "id": created["id"], "after": null}]});
    assert_eq!(admin.post(&path, delete).await.status, 200);
    let made = admin.post(&format!("{path}/commit"), json!({})).await.body["revision"].as_u64();
    let undone = act(&admin, made.unwrap(), "undo").await.body["ended_revision"].take();
    assert_eq!(admin.get("/services/s").await.body["id"], created["id"]);
    let back = admin
        .post("/troop/history/rollback?guard=1m", json!({"only": undone}))
        .await;
    assert_eq!(back.body["revision"], guard_of(&back));
}

#[tokio::test]
async fn a_guard_that_would_have_no_effect_is_refused_or_not_announced() {
    let (admin, store) = test_admin();
    for (path, text) in [
        ("/services?guard=1s", "guard: expected a time from 5s to 30m"),
        ("/services?guard", "guard: expected a time"),
        (
            "/services?confirm_within=25h",
            "confirm_within: expected a time from 1s to 24h",
        ),
        ("/troop/admin-tokens?guard=1m", "does not have it"),
        ("/troop/changes/x/commit?confirm_within=1m", "does not have it"),
    ] {
        let refused = admin.post(path, service("s")).await;
        assert!(
            refused.status == 400 && refused.message().1.contains(text),
            "{refused:?}"
        );
    }
    let tried = admin.post("/services?guard=1m&dry_run=1", service("s")).await;
    assert_eq!(
        (tried.status, tried.header("x-troop-guard"), revision(&store)),
        (201, "", 0)
    );
    let keyed = || {
        admin.send_with(
            "POST",
            "/services?guard=1m",
            &[("idempotency-key", "k")],
            Some(service("s")),
        )
    };
    assert_eq!(guard_of(&keyed().await), guard_of(&keyed().await));
    let nothing = admin.send("DELETE", "/services/none?guard=1m", None).await;
    assert_eq!((nothing.status, nothing.header("x-troop-guard")), (204, ""));
    assert_eq!(
        admin.get("/troop/guards").await.body["data"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
}

#[tokio::test]
async fn a_change_that_the_history_has_lost_is_not_undone_and_the_guard_says_so() {
    let admin = with_service().await;
    let made = guard_of(&patch(&admin, "/services/s?confirm_within=1s", json!({"port": 81})).await);
    let later = patch(&admin, "/services/s?wait=local", json!({"retries": 1})).await;
    let purge = format!("/troop/history?before={}", later.header("x-troop-revision"));
    assert_eq!(admin.send("DELETE", &purge, None).await.status, 200);
    check(
        &ended(&admin, made).await,
        "undo_failed",
        "the history no longer has the change",
    );
}

#[tokio::test]
async fn a_team_sees_and_ends_the_guards_of_its_own_role_only() {
    let teams = Teams::new().await;
    let (a, b, none) = (&teams.a, &teams.b, || json!({}));
    teams
        .check(
            a,
            "PATCH /services/a?confirm_within=1h",
            json!({"port": 81}),
            200,
            "",
        )
        .await;
    let made =
        teams.check(a, "GET /troop/guards", none(), 200, "pending").await["data"][0]["revision"].take();
    teams
        .check(b, "GET /troop/guards", none(), 200, r#""data":[]"#)
        .await;
    let undo = format!("POST /troop/guards/{made}/undo");
    teams.check(b, &undo, none(), 404, "has no guard").await;
    let reader = teams.guarded.token("read-only").await;
    teams
        .check(
            &reader,
            &format!("GET /troop/guards/{made}"),
            none(),
            200,
            "pending",
        )
        .await;
    teams.check(&reader, &undo, none(), 403, "").await;
    let everything = teams.guarded.token_of(json!({"write": true, "all": true})).await;
    teams.check(&everything, &undo, none(), 403, "the role 'a'").await;
    teams.check(a, &undo, none(), 200, "undone").await;
    teams
        .check(a, "GET /services/a", none(), 200, r#""port":80"#)
        .await;
}

/// The counts of a route, of whose requests some have got 500 from the service.
pub fn row(route: &Value, requests: u64, status_5xx: u64) -> TrafficRow {
    let error = ErrorKind::new(500, Cause::UpstreamStatus).shown(status_5xx);
    TrafficRow {
        route: Some(TrafficEntity {
            id: route["id"].as_str().unwrap().parse().unwrap(),
            name: None,
        }),
        stats: TrafficStats {
            requests,
            status_5xx,
            errors: vec![error],
            ..TrafficStats::default()
        },
        ..TrafficRow::default()
    }
}

/// Of routes with their 5xx among 1,000 requests.
pub fn report(routes: &[(&Value, u64)]) -> TrafficReport {
    let rows = routes.iter().map(|(route, errors)| row(route, 1_000, *errors));
    TrafficReport {
        rows: rows.collect(),
        ..TrafficReport::default()
    }
}

#[tokio::test]
async fn a_change_is_judged_by_the_routes_that_it_touches() {
    let admin = TestAdmin::new();
    let mut routes = Vec::new();
    for name in ["bad", "good", "idle"] {
        admin.post("/upstreams", json!({"name": name})).await;
        admin.post("/services", json!({"name": name, "host": name})).await;
        let route = json!({"name": name, "paths": ["/"]});
        routes.push(admin.post(&format!("/services/{name}/routes"), route).await.body);
    }
    *admin.node.counted.lock().unwrap() = [
        report(&[(&routes[0], 10), (&routes[1], 10)]),
        report(&[(&routes[0], 530), (&routes[1], 12)]),
    ];
    let mut guards = Vec::new();
    for (name, state, reason) in [
        (
            "bad",
            "undone",
            "530 of 1000 requests of route bad got 500, against 1.0 % without the change",
        ),
        ("good", "passed", "a rise above 2 points is ruled out"),
        ("idle", "inconclusive", "no traffic was affected"),
    ] {
        for (path, body) in [
            (
                format!("/upstreams/{name}/targets"),
                json!({"target": "10.0.0.1:80"}),
            ),
            (format!("/services/{name}/plugins"), json!({"name": "cors"})),
            (format!("/routes/{name}/plugins"), json!({"name": "cors"})),
        ] {
            guards.push((
                guard_of(&admin.post(&format!("{path}?guard=5s"), body).await),
                state,
                reason,
            ));
        }
    }
    let global = admin.post("/plugins?guard=5s", json!({"name": "cors"})).await;
    guards.push((guard_of(&global), "undone", "route bad"));
    admin.admin.check_guards(false).await;
    let pending = admin.get("/troop/guards?state=pending").await.body;
    assert_eq!(
        pending["data"].as_array().unwrap().len(),
        guards.len(),
        "only the leader decides"
    );
    for (made, state, reason) in guards {
        check(&ended(&admin, made).await, state, reason);
    }
    assert_eq!(
        admin.get("/plugins").await.body["data"].as_array().unwrap().len(),
        4
    );
}
