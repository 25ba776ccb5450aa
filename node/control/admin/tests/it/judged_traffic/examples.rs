//! Single pairs of traffic and change, with what the judge must make of them.

use super::{
    changes::{changed, document, prepared},
    run::Run,
    traffic::{Clients, Traffic},
};
use rand::{SeedableRng as _, rngs::SmallRng};
use serde_json::{Value, json};
use uuid::Uuid;

const EVEN: [f64; 3] = [1.0; 3];
/// The follower with the most traffic is the one of the stage.
const STAGED: [f64; 3] = [0.0, 1.0, 0.0];
const LEADER: [f64; 3] = [1.0, 0.0, 0.0];

fn shop(per_second: f64, weights: &[f64]) -> Clients {
    Clients::steady("/shop/list", per_second, weights)
}

fn with(kind: &str, at: usize) -> Value {
    let mut new = changed(
        document(true, false),
        kind,
        (at, 0.0),
        &mut SmallRng::seed_from_u64(0),
    );
    new["services"][at]["port"] = json!(if kind == "twin" || kind.contains(' ') {
        80
    } else {
        100
    });
    new
}

async fn start(clients: Vec<Clients>) -> Run {
    let nodes = clients[0].weights.len();
    let traffic = Traffic {
        seed: 1,
        clients,
        incident: None,
        background: (500, 0.0),
    };
    Run::start(nodes, &document(true, false), traffic).await
}

/// Follows a change as the command does, which ends when a confirmation is needed.
async fn check(run: &mut Run, revision: u64, state: &str, reason: &str) -> Value {
    let guard = run
        .until(revision, |guard| guard["rollout"]["needs_confirmation"] == true)
        .await;
    assert!(
        guard["state"] == state && guard["reason"].to_string().contains(reason),
        "{guard}"
    );
    guard
}

async fn roll_out(clients: Vec<Clients>, new: &Value, state: &str, reason: &str) -> (Run, Value) {
    let mut run = start(clients).await;
    let rollout = run.change(new, "rollout=10s").await;
    let guard = check(&mut run, rollout, state, reason).await;
    (run, guard)
}

#[tokio::test(start_paused = true)]
async fn redirects_and_refused_websockets_are_lost_successes() {
    roll_out(
        vec![shop(30.0, &EVEN)],
        &with("redirecting", 0),
        "undone",
        "were redirected",
    )
    .await;
    let mut sockets = Clients::steady("/chat/socket", 5.0, &EVEN);
    sockets.request.wants_upgrade = true;
    let pages = Clients::steady("/chat/page", 100.0, &EVEN);
    roll_out(
        vec![sockets, pages],
        &with("plain", 2),
        "undone",
        "refused a WebSocket",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_typo_is_aborted_however_many_requests_failed_before() {
    for (weights, scans) in [(&EVEN[..], 30.0), (&EVEN, 180.0), (&[1.0], 30.0)] {
        let clients = vec![
            shop(20.0, weights),
            Clients::steady("/shop/x.php", scans, weights),
        ];
        roll_out(clients, &with("typo", 0), "undone", "got 404").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_file_without_its_consumers_is_withdrawn_before_it_revokes_anything() {
    let mut new = document(true, false);
    new["consumers"] = json!([]);
    let (run, _) = roll_out(vec![shop(30.0, &EVEN)], &new, "pending", "still valid").await;
    assert!(run.second < 10, "{}", run.second);

    // The only client of the lost key uses a node that the first stage does not have.
    let (mut other, mut new) = (shop(10.0, &LEADER), document(true, false));
    other.request.key = "key-b";
    new["consumers"][1]["keyauth_credentials"] = json!([]);
    let (run, guard) = roll_out(vec![shop(30.0, &EVEN), other], &new, "pending", "stage 2").await;
    assert!(guard["rollout"]["committed_revision"].is_null());
    assert_eq!(run.admin.get("/key-auths/key-b").await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_fails_anyway_and_uses_only_the_staged_node_aborts_nothing() {
    let mut old_key = shop(20.0, &STAGED);
    old_key.request.key = "old-key";
    for bad in [old_key, Clients::steady("/shop/x.php", 20.0, &STAGED)] {
        for kind in ["response header", "twin"] {
            let (_, guard) =
                roll_out(vec![shop(60.0, &EVEN), bad.clone()], &with(kind, 0), "passed", "").await;
            assert_eq!(guard["rollout"]["stages"][0]["nodes"][0]["id"], 2);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_of_a_route_with_only_long_polls_is_committed_unless_they_hang() {
    for weights in [&EVEN[..], &[1.0]] {
        let mut polls = Clients::steady("/feed/poll", 1.0, weights);
        polls.request.holds_s = 20;
        roll_out(vec![polls.clone()], &with("twin", 1), "passed", "").await;
        let mut run = start(vec![polls]).await;
        let rollout = run.change(&with("hanging", 1), "rollout=10s").await;
        let guard = run.until(rollout, |_| false).await;
        assert!(
            guard["state"] == "undone" && guard["rollout"]["committed_revision"].is_null(),
            "{guard}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_backend_that_bears_one_node_and_not_three_is_undone_after_the_commit() {
    let mut new = with("small", 0);
    new["services"][0]["port"] = json!(60);
    let (run, guard) = roll_out(vec![shop(90.0, &EVEN)], &new, "undone", "503").await;
    assert!(guard["rollout"]["committed_revision"].as_u64() < guard["ended_revision"].as_u64());
    assert!(guard["rollout"]["committed_revision"].is_u64());
    assert_eq!(run.admin.get("/services/shop").await.body["host"], "shop.good");
    assert_eq!(run.admin.get("/troop/guards").await.body["data"], json!([guard]));
}

#[tokio::test(start_paused = true)]
async fn a_guard_undoes_everything_but_a_revocation() {
    let mut new = with("dead", 0);
    new["consumers"][2]["keyauth_credentials"] = json!([{"key": "next"}]);
    new["consumers"][3] = json!({"username": "new"});
    let mut run = start(vec![shop(30.0, &EVEN)]).await;
    let guard = run.change(&new, "guard=30s").await;
    check(
        &mut run,
        guard,
        "undone",
        "the revocation, which concerns 5 entities, stays",
    )
    .await;
    assert_eq!(run.admin.get("/services/shop").await.body["host"], "shop.good");
    for (path, status) in [
        ("/key-auths/key-c", 404),
        ("/key-auths/next", 200),
        ("/consumers/unused", 404),
        ("/consumers/new", 404),
    ] {
        assert_eq!(run.admin.get(path).await.status, status, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_undoes_an_edit_of_a_script_although_scripts_are_masked() {
    let old = changed(
        document(true, false),
        "quiet script",
        (0, 6.0),
        &mut SmallRng::seed_from_u64(0),
    );
    let mut new = old.clone();
    new["services"][0]["plugins"][4]["config"]["access"] = json!(["-- 100"]);
    let mut run = Run::start(3, &old, quiet_traffic()).await;
    let guard = run.change(&new, "guard=30s").await;
    check(&mut run, guard, "undone", "the plugin pre-function fails").await;
}

#[tokio::test(start_paused = true)]
async fn a_harmless_guard_outlives_a_bad_change_beside_it() {
    for argument in ["rollout=30s", "guard=30s"] {
        let (mut run, harmless) = (start(vec![shop(90.0, &EVEN)]).await, with("request header", 0));
        let guard = run.change(&harmless, "guard=30s").await;
        run.pass(2).await;
        let mut bad = harmless;
        bad["services"][0]["path"] = json!("/typo");
        let other = run.change(&bad, argument).await;
        run.pass(6).await;
        check(&mut run, other, "undone", "404").await;
        check(&mut run, guard, "passed", "").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_harmless_guard_outlives_a_bad_change_just_before_it() {
    let (mut run, bad) = (start(vec![shop(200.0, &EVEN)]).await, with("failing", 0));
    let other = run.change(&bad, "guard=30s").await;
    let harmless = changed(bad, "request header", (0, 0.0), &mut SmallRng::seed_from_u64(0));
    let guard = run.change(&harmless, "guard=30s").await;
    check(&mut run, other, "undone", "").await;
    check(&mut run, guard, "passed", "").await;
}

/// Six clients send six requests a second in all, of which 7 % fail anyway. The first client is a browser, and the second
/// one waits three seconds for each response.
fn quiet_traffic() -> Traffic {
    let client = |number: u8| {
        let mut own = shop(if number == 2 { 0.5 } else { 1.1 }, &EVEN);
        own.request.client = [10, 0, 0, number].into();
        own.request.is_cross_origin = number == 1;
        own.request.holds_s = if number == 2 { 3 } else { 0 };
        own.request.path = if number == 3 { "/shop/cart/1" } else { "/shop/list" };
        own
    };
    Traffic {
        seed: 1,
        clients: (1..=6).map(client).collect(),
        incident: None,
        background: (500, 0.07),
    }
}

async fn roll_out_quietly(kind: &str, (state, reason): (&str, &str)) -> (Run, Value) {
    let old = prepared(document(true, false), kind, 0);
    let mut new = changed(old.clone(), kind, (0, 6.0), &mut SmallRng::seed_from_u64(0));
    match kind {
        "script" => new["services"][0]["plugins"][4]["config"]["access"] = json!(["-- 28"]),
        "denied client" => new["services"][0]["plugins"][3]["config"]["deny"] = json!(["10.0.0.4"]),
        "timeout" => new["services"][0]["read_timeout"] = json!(2_000),
        _ => {}
    }
    let mut run = Run::start(3, &old, quiet_traffic()).await;
    let rollout = run.change(&new, "rollout=10s").await;
    let guard = check(&mut run, rollout, state, reason).await;
    (run, guard)
}

#[tokio::test(start_paused = true)]
async fn a_few_failures_of_a_changed_entity_abort_it() {
    for (kind, reason) in [
        ("script", "the plugin pre-function fails: attempt to index"),
        ("timeout", "got 504, against 0 % without the change"),
        ("probe path", "responds with 404"),
        ("dead target", "refuses connections"),
    ] {
        let (run, guard) = roll_out_quietly(kind, ("undone", reason)).await;
        assert!(guard["rollout"]["committed_revision"].is_null(), "{guard}");
        assert!(run.truth.new_failures(i64::MAX) < 10, "{guard}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_named_and_no_node_serves_it_while_the_rollout_asks() {
    for (kind, reason) in [
        ("denied client", "client 10.0.0.4 was served before"),
        ("lost cors header", "CORS headers that their browsers refuse"),
        ("stealing route", "would lose"),
    ] {
        let (mut run, guard) = roll_out_quietly(kind, ("pending", reason)).await;
        assert_eq!(guard["rollout"]["advice"], "undo");
        let failures = run.truth.new_failures(i64::MAX);
        run.pass(60).await;
        assert_eq!(run.truth.new_failures(i64::MAX), failures, "{guard}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_that_no_request_reaches_is_committed_and_says_so() {
    for kind in ["idle route", "deleted idle route"] {
        let (run, _) = roll_out_quietly(kind, ("passed", "no traffic was affected")).await;
        assert!(run.second < 30, "{kind} took {} s", run.second);
    }
}

#[tokio::test(start_paused = true)]
async fn a_confirmed_rollout_is_undone_for_its_faults_and_not_for_its_refusals() {
    for (kind, state, reason) in [
        ("dead", "undone", "got 502"),
        ("denied client", "confirmed", "confirmed by"),
    ] {
        let mut new = with(kind, 0);
        if kind == "denied client" {
            new["services"][0]["plugins"][3]["config"]["deny"] = json!(["10.0.0.4"]);
        }
        let mut run = Run::start(3, &document(true, false), quiet_traffic()).await;
        let rollout = run.change(&new, "rollout=10s").await;
        // A confirmation that is sent twice does not end the watch.
        for _ in 0..2 {
            let confirmed = run
                .admin
                .post(&format!("/troop/guards/{rollout}/confirm"), json!({}))
                .await;
            assert_eq!(
                (&confirmed.body["state"], &confirmed.body["is_comparing"]),
                (&json!("confirmed"), &json!(true))
            );
        }
        assert_eq!(
            run.admin.get("/troop/guards?state=pending").await.body["data"],
            json!([])
        );
        check(&mut run, rollout, state, reason).await;
        assert!(!run.truth.is_harmless());
    }
}

#[tokio::test(start_paused = true)]
async fn a_timeout_that_cuts_websockets_is_aborted_and_named() {
    let (mut sockets, mut new) = (Clients::steady("/chat/socket", 5.0, &EVEN), document(true, false));
    (sockets.request.wants_upgrade, sockets.request.holds_s) = (true, 20);
    new["services"][2]["read_timeout"] = json!(15_000);
    roll_out(
        vec![sockets],
        &new,
        "undone",
        "the change at fault is services/chat (read_timeout)",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_target_is_asked_about_and_not_served_meanwhile() {
    let old = prepared(document(true, false), "slow target", 0);
    let new = changed(
        old.clone(),
        "slow target",
        (0, 0.0),
        &mut SmallRng::seed_from_u64(0),
    );
    let traffic = Traffic {
        seed: 1,
        clients: vec![shop(30.0, &EVEN)],
        incident: None,
        background: (500, 0.0),
    };
    let mut run = Run::start(3, &old, traffic).await;
    let rollout = run.change(&new, "rollout=10s").await;
    let guard = check(&mut run, rollout, "pending", "took over").await;
    assert_eq!(guard["rollout"]["stages"], json!([]), "{guard}");
}

/// Rolls out a higher limit for the route `shop`, whose backend also serves `cart` and bears 60 requests a second.
async fn lift_limit(clients: Vec<Clients>, reason: &str) -> Value {
    let limited = |limit: u64| {
        let mut document = with("small", 0);
        let plugin =
            json!({"id": Uuid::from_u128(500), "name": "rate-limiting", "config": {"second": limit}});
        document["services"][0]["port"] = json!(60);
        document["services"][0]["routes"][0]["plugins"] = json!([plugin]);
        document
    };
    let traffic = Traffic {
        seed: 1,
        clients,
        incident: None,
        background: (500, 0.0),
    };
    let mut run = Run::start(3, &limited(2), traffic).await;
    run.shares_backend = true;
    let rollout = run.change(&limited(10_000), "rollout=10s").await;
    let guard = run
        .until(rollout, |guard| guard["rollout"]["needs_confirmation"] == true)
        .await;
    assert!(guard["reason"].to_string().contains(reason), "{guard}");
    assert!(guard["rollout"]["committed_revision"].is_null(), "{guard}");
    guard
}

#[tokio::test(start_paused = true)]
async fn a_lifted_limit_that_overloads_a_shared_backend_is_not_committed() {
    let cart = Clients::steady("/shop/cart/1", 45.0, &[0.0, 0.0, 1.0]);
    lift_limit(vec![shop(40.0, &STAGED), cart], "route cart got 503").await;
}

#[tokio::test(start_paused = true)]
async fn a_sum_of_failures_that_falls_is_not_called_worse() {
    let guard = lift_limit(vec![shop(300.0, &EVEN)], "got 503").await;
    let mut rows = guard["measures"].as_array().unwrap().iter();
    let sum = rows.find(|row| row["measure"] == "failed in any way").unwrap();
    assert_eq!(sum["result"], "not_worse", "{guard}");
}

#[tokio::test(start_paused = true)]
async fn a_new_address_is_not_blamed_for_the_slow_requests_that_only_the_staged_node_gets() {
    let mut exports = Clients::steady("/shop/list/export", 20.0, &STAGED);
    exports.request.holds_s = 1;
    roll_out(vec![shop(60.0, &LEADER), exports], &with("twin", 0), "passed", "").await;
}
