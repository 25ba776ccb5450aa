//! Roll-outs: what is stored, what the leader makes of reports and counts, and what other writes do to them. Stages are
//! long, and tests let time pass by storing it, as an earlier leader would have.

use crate::{
    guards::{report, row},
    teams::Teams,
    test_admin::TestAdmin,
    writes::{revision, service, test_admin},
};
use serde_json::{Value, json};
use std::sync::{Arc, atomic::Ordering};
use troop_api_types::{
    guards::{RolloutNodeState, RolloutReport},
    traffic::TrafficReport,
};
use troop_reason::Reason;
use troop_store::{
    Key, MemoryStore, Op, RequestId, Revision, Txn, key::ROLLOUT_TABLE, read, state_machine::RESTORED_CHANNEL,
};
use troop_traffic::{Decider, ErrorKind};
use troop_writer::guards::StoredGuard;

const STAGE_S: u64 = 30 * 60;

/// The service `s` with a route, and `idle` without one.
struct Cluster {
    admin: TestAdmin,
    store: Arc<MemoryStore>,
    route: Value,
    rollout: u64,
}

impl Cluster {
    async fn new() -> Self {
        let (admin, store) = test_admin();
        admin.post("/services", service("s")).await;
        admin.post("/services", service("idle")).await;
        let route = admin
            .post("/services/s/routes", json!({"paths": ["/"]}))
            .await
            .body;
        Cluster {
            admin,
            store,
            route,
            rollout: 0,
        }
    }

    /// With another port for `s` in its first stage.
    async fn rolling() -> Self {
        let mut cluster = Cluster::new().await;
        cluster.begin("PATCH", "/services/s", json!({"port": 81})).await;
        cluster
            .after(0, "pending", "stage 1 on 10 % of the requests of lone")
            .await;
        cluster
    }

    async fn begin(&mut self, method: &str, path: &str, body: Value) {
        let response = self
            .admin
            .send(method, &format!("{path}?rollout=30m"), Some(body))
            .await;
        assert_eq!(response.status, 202, "{response:?}");
        self.rollout = response.header("x-troop-guard").parse().expect("a revision");
    }

    fn report(&self, state: RolloutNodeState) {
        let report = RolloutReport {
            node: 1,
            revision: self.rollout,
            state,
        };
        *self.admin.node.rollout_reports.lock().expect("a lock") = vec![report];
    }

    /// The 5xx among 1,000 requests without the change, and with it.
    fn serve(&self, errors: [u64; 2]) {
        self.report(RolloutNodeState::Serving);
        *self.admin.node.counted.lock().expect("a lock") = errors.map(|own| report(&[(&self.route, own)]));
    }

    /// Runs both stages with hardly any traffic, none of which meets the change.
    async fn wait_for_traffic(&self) {
        self.report(RolloutNodeState::Serving);
        self.admin.node.counted.lock().expect("a lock")[0].rows = vec![row(&self.route, 2, 0)];
        for next in [
            "stage 2",
            "waits for a confirmation; too little traffic: services/s",
        ] {
            self.after(0, "pending", "").await;
            self.after(STAGE_S, "pending", next).await;
        }
        assert_eq!(self.after(0, "pending", "").await["rollout"]["advice"], "confirm");
    }

    fn apply(&self, op: Op) {
        let txn = Txn {
            request: RequestId {
                client: 7,
                sequence: revision(&self.store),
            },
            guards: Vec::new(),
            ops: vec![op],
            ensures: Vec::new(),
            stamped_at_ms: 0,
            actor: String::new(),
        };
        self.store.apply(&txn).expect("applied");
    }

    fn served(&self) -> Option<StoredGuard> {
        read(&*self.store, StoredGuard::rollout).expect("readable")
    }

    /// Checks the guard after a round of the leader.
    async fn after(&self, seconds: u64, state: &str, reason: &str) -> Value {
        let latest = read(&*self.store, |view| {
            StoredGuard::find_latest(view, Revision::new(self.rollout))
        });
        if let Some(mut guard) = latest
            .expect("readable")
            .filter(|guard| guard.is_pending() && seconds > 0)
        {
            guard.row.elapsed_ms += seconds * 1_000;
            self.apply(guard.update().1);
        }
        self.admin.admin.check_guards(true).await;
        let guard = self
            .admin
            .get(&format!("/troop/guards/{}", self.rollout))
            .await
            .body;
        let has_reason = guard["reason"].as_str().is_some_and(|text| text.contains(reason));
        assert!(guard["state"] == state && has_reason, "{guard}");
        let parts = read(&*self.store, |view| {
            view.scan(&Key::system(ROLLOUT_TABLE, &[]), None, 1)
        });
        let uncommitted = read(&*self.store, StoredGuard::pending).expect("readable");
        let is_staged = uncommitted.iter().any(|guard| guard.row.rollout.is_some());
        assert_eq!(parts.expect("readable").is_empty(), !is_staged);
        guard
    }

    async fn act(&self, action: &str) -> u16 {
        let path = format!("/troop/guards/{}/{action}", self.rollout);
        self.admin.post(&path, json!({})).await.status
    }

    async fn port(&self) -> Value {
        self.admin.get("/services/s").await.body["port"].take()
    }

    async fn last_change(&self) -> Value {
        self.admin.get("/troop/history").await.body["data"][0].take()
    }
}

#[tokio::test]
async fn a_rollout_outlives_its_leader_and_other_writes_and_is_one_revision_of_its_author() {
    let mut cluster = Cluster::rolling().await;
    let served = cluster.served().unwrap();
    assert_eq!((served.percent_on(1), served.percent_on(2)), (10, 0));
    cluster.serve([10, 10]);
    let guard = cluster.after(0, "pending", "stage 1").await;
    assert!(
        guard["rollout"]["warning"]
            .as_str()
            .unwrap()
            .contains("cannot contain")
    );
    cluster.after(STAGE_S, "pending", "stage 2 on 50 %").await;
    assert_eq!(
        cluster
            .admin
            .post("/services?rollout=5s", service("other"))
            .await
            .status,
        409
    );
    assert_eq!(
        cluster.admin.post("/services", service("other")).await.status,
        201
    );

    cluster.admin = TestAdmin::on(cluster.store.clone());
    cluster.serve([10, 10]);
    cluster.after(0, "pending", "stage 2").await;
    assert_eq!(cluster.port().await, 80);
    let watched = cluster.after(STAGE_S, "pending", "not compared yet").await;
    assert_eq!(cluster.port().await, 81);
    let guard = cluster.after(STAGE_S, "passed", "is ruled out").await;
    assert_eq!(watched["rollout"]["committed_revision"], guard["ended_revision"]);
    let change = cluster.last_change().await;
    assert_eq!(change["revision"], guard["ended_revision"]);
    assert_eq!(change["actor"], "admin");
    assert_eq!(cluster.act("undo").await, 409);
    assert_eq!(cluster.port().await, 81);
}

#[tokio::test]
async fn a_route_is_watched_if_a_plugin_sends_it_to_an_upstream_that_changes() {
    let rules = json!({"rules": [{"upstream_name": "pool", "condition": {"a": "b"}}]});
    for (name, config) in [
        ("route-by-header", rules),
        ("canary", json!({"percentage": 50, "upstream_host": "pool"})),
        ("route-transformer-advanced", json!({"host": "$(headers.to)"})),
    ] {
        let mut cluster = Cluster::new().await;
        let admin = &cluster.admin;
        admin.post("/upstreams", json!({"name": "pool"})).await;
        admin
            .post("/upstreams/pool/targets", json!({"target": "a.test:1"}))
            .await;
        let plugin = admin
            .post("/services/s/plugins", json!({"name": name, "config": config}))
            .await;
        assert_eq!(plugin.status, 201);
        cluster
            .begin("PATCH", "/upstreams/pool/targets/a.test:1", json!({"weight": 0}))
            .await;
        cluster.after(0, "pending", "stage 1").await;
        cluster.serve([10, 900]);
        cluster.after(1, "undone", "got 500").await;
    }
}

#[tokio::test]
async fn errors_and_a_node_that_fails_or_is_silent_abort_a_rollout() {
    let cluster = Cluster::rolling().await;
    cluster.serve([10, 530]);
    cluster.after(0, "undone", "stage 1").await;
    assert_eq!(cluster.act("confirm").await, 409);
    assert_eq!(cluster.port().await, 80);
    for (state, reason) in [
        (
            Some(RolloutNodeState::Failed("restarted".into())),
            "lone: restarted",
        ),
        (Some(RolloutNodeState::Loading), "lone: has not loaded"),
        (None, "lone: does not respond"),
    ] {
        let cluster = Cluster::rolling().await;
        cluster.after(0, "pending", "").await;
        if let Some(state) = state {
            cluster.report(state);
        }
        cluster.after(STAGE_S, "undone", reason).await;
    }
}

#[tokio::test]
async fn too_little_traffic_commits_nothing_unless_it_is_confirmed() {
    for (action, state, port) in [
        (Some("confirm"), "confirmed", 81),
        (Some("undo"), "undone", 80),
        (None, "undone", 80),
    ] {
        let cluster = Cluster::rolling().await;
        cluster.wait_for_traffic().await;
        if let Some(action) = action {
            assert_eq!(cluster.act(action).await, 200);
        }
        cluster.after(STAGE_S, state, "").await;
        assert_eq!(cluster.port().await, port);
    }
}

#[tokio::test]
async fn a_write_that_conflicts_is_made_and_ends_the_rollout() {
    let patch = |port: u16| ("PATCH", "/services/idle", json!({"port": port}));
    let delete = || ("DELETE", "/services/idle", json!({}));
    let route = || ("POST", "/services/idle/routes", json!({"paths": ["/idle"]}));
    let create = || ("POST", "/services", service("new"));
    for (pending, other, reason) in [
        (patch(81), patch(82), "changed services/"),
        (patch(81), delete(), "changed services/"),
        (create(), create(), "taken a name"),
        (route(), delete(), "deleted services/"),
        (delete(), route(), "made routes refer"),
    ] {
        for is_confirmed in [false, true] {
            let mut cluster = Cluster::new().await;
            cluster.begin(pending.0, pending.1, pending.2.clone()).await;
            let made = cluster.admin.send(other.0, other.1, Some(other.2.clone())).await;
            assert!(made.status < 300, "{made:?}");
            if is_confirmed {
                assert_eq!(cluster.act("confirm").await, 409);
            }
            cluster.after(0, "undone", reason).await;
        }
    }
}

#[tokio::test]
async fn a_restored_rollout_is_neither_served_nor_committed() {
    for is_confirmed in [false, true] {
        let cluster = Cluster::rolling().await;
        cluster.apply(Op::Emit {
            channel: RESTORED_CHANNEL.to_owned(),
            data: Vec::new().into(),
            not_before_ms: None,
        });
        assert_eq!(cluster.served(), None);
        if is_confirmed {
            assert_eq!(cluster.act("confirm").await, 409);
        }
        cluster.after(0, "undone", "restored").await;
    }
}

#[tokio::test]
async fn every_kind_of_write_is_in_the_history_only_from_its_commit() {
    let mut cluster = Cluster::new().await;
    cluster
        .admin
        .post("/services/idle/plugins", json!({"name": "cors"}))
        .await;
    let batch = json!({"operations": [{"op": "create", "entity": "services", "body": service("new")}]});
    // More than a log entry.
    let large = |name: &str| {
        let plugin = json!({"name": "request-termination", "config": {"body": "x".repeat(300_000)}});
        json!({"name": name, "host": "h", "plugins": [plugin]})
    };
    let services = ["a", "b", "c", "d"].map(large);
    for (method, path, body) in [
        ("POST", "/troop/batch", batch),
        (
            "POST",
            "/troop/history/rollback",
            json!({"to": revision(&cluster.store)}),
        ),
        ("DELETE", "/services/idle", json!({})),
        (
            "POST",
            "/config",
            json!({"_format_version": "3.0", "services": services}),
        ),
    ] {
        let before = cluster.last_change().await;
        cluster.begin(method, path, body).await;
        assert_eq!(cluster.last_change().await, before, "{path}");
        assert_eq!(cluster.act("confirm").await, 200, "{path}");
        let guard = cluster.after(0, "confirmed", "").await;
        assert_eq!(cluster.last_change().await["revision"], guard["ended_revision"]);
    }
}

#[tokio::test]
async fn a_change_set_and_a_repeated_request_name_their_rollout() {
    let Cluster {
        admin, store, route, ..
    } = Cluster::new().await;
    let open = json!({"revision": revision(&store)});
    let set = admin.post("/troop/changes?rollout=5s", open).await.body;
    let path = format!("/troop/changes/{}", set["id"].as_str().unwrap());
    admin
        .post(
            &path,
            json!({"changes": [{"entity": "routes", "id": route["id"], "after": null}]}),
        )
        .await;
    assert_eq!(admin.post(&format!("{path}/commit"), json!({})).await.status, 202);
    assert_eq!(admin.get("/routes").await.body["data"][0]["id"], route["id"]);

    let (admin, store) = test_admin();
    assert_eq!(
        admin
            .post("/services?rollout=5s&guard=5s", service("s"))
            .await
            .status,
        400
    );
    for _ in 0..2 {
        let key = [("idempotency-key", "k")];
        let made = admin
            .send_with("POST", "/services?rollout=5s", &key, Some(service("s")))
            .await;
        assert_eq!(made.status, 202);
        assert_eq!(made.header("x-troop-guard"), revision(&store).to_string());
    }
}

#[tokio::test]
async fn a_rollout_is_committed_only_with_the_rights_that_its_role_has_then() {
    let teams = Teams::new().await;
    let token = teams.guarded.token_of(json!({"write": true, "all": true})).await;
    teams
        .check(
            &token,
            "PATCH /services/a?rollout=5s",
            json!({"port": 81}),
            202,
            "",
        )
        .await;
    let listed = teams
        .check(&token, "GET /troop/guards", json!({}), 200, "pending")
        .await;
    let confirm = format!("POST /troop/guards/{}/confirm", listed["data"][0]["revision"]);
    teams
        .check(&teams.b, &confirm, json!({}), 404, "has no guard")
        .await;
    teams.set_role("team", json!({})).await;
    teams
        .check(
            &teams.guarded.local,
            &confirm,
            json!({}),
            409,
            "cannot be committed",
        )
        .await;
}

#[tokio::test]
async fn a_rollout_whose_change_cannot_be_read_is_aborted() {
    let mut cluster = Cluster::new().await;
    cluster.begin("PATCH", "/services/s", json!({"port": 81})).await;
    cluster.apply(Op::Put {
        key: Key::system(ROLLOUT_TABLE, &[0; 4]),
        value: Vec::new().into(),
    });
    cluster.after(0, "undone", "cannot read the change").await;
    cluster.begin("PATCH", "/services/s", json!({"port": 82})).await;
}

#[tokio::test]
async fn a_node_that_lags_names_the_rollout_of_a_change_set() {
    let (admin, store) = TestAdmin::behind();
    let made = admin.post("/services", service("s")).await.body;
    let open = json!({"revision": read(&*store, |view| view.revision().get())});
    let set = admin.post("/troop/changes?rollout=5s", open).await.body;
    let path = format!("/troop/changes/{}", set["id"].as_str().unwrap());
    let changes = json!({"changes": [{"entity": "services", "id": made["id"], "after": null}]});
    admin.post(&path, changes).await;
    store.slow.store(true, Ordering::SeqCst);
    let path = format!("{path}/commit?wait=local&timeout=0");
    let response = admin.post(&path, json!({})).await;
    assert_eq!(response.status, 202, "{response:?}");
    assert_eq!(
        response.header("x-troop-guard"),
        response.body["revision"].to_string()
    );
}

#[tokio::test]
async fn errors_do_not_bring_the_secret_of_a_plugin_back() {
    for (config, state, secret) in [
        (json!({"secret_v1": "new"}), "undo_failed", "new"),
        (json!({"tolerance_second": 1}), "undone", "old"),
    ] {
        let mut cluster = Cluster::new().await;
        let plugin = json!({"name": "standard-webhooks", "config": {"secret_v1": "old"}});
        let made = cluster.admin.post("/services/s/plugins", plugin).await.body;
        let path = format!("/plugins/{}", made["id"].as_str().unwrap());
        let (guarded, body) = (format!("{path}?guard=30m"), json!({"config": config}));
        let response = cluster.admin.send("PATCH", &guarded, Some(body)).await;
        cluster.rollout = response.header("x-troop-guard").parse().unwrap();
        cluster.serve([10, 530]);
        cluster.after(0, state, "got 500").await;
        assert_eq!(cluster.admin.get(&path).await.body["config"]["secret_v1"], secret);
    }
}

#[tokio::test]
async fn errors_do_not_let_in_whom_a_list_has_shut_out() {
    for (list, entries, state) in [
        ("allow", json!(["a"]), "undo_failed"),
        ("deny", json!(["a", "b", "c"]), "undo_failed"),
        ("allow", json!(["a", "typo"]), "undone"),
        ("deny", json!(["a"]), "undone"),
    ] {
        let mut cluster = Cluster::new().await;
        let plugin = json!({"name": "acl", "config": {list: ["a", "b"]}});
        let made = cluster.admin.post("/services/s/plugins", plugin).await.body;
        let path = format!("/plugins/{}?guard=30m", made["id"].as_str().unwrap());
        let body = json!({"config": {list: entries}});
        let response = cluster.admin.send("PATCH", &path, Some(body)).await;
        cluster.rollout = response.header("x-troop-guard").parse().unwrap();
        cluster.serve([10, 530]);
        cluster.after(0, state, "got 500").await;
    }
}

#[tokio::test]
async fn a_node_that_lags_names_the_guard_of_a_write() {
    for argument in ["guard", "confirm_within", "rollout"] {
        let (admin, store) = TestAdmin::behind();
        store.slow.store(true, Ordering::SeqCst);
        let path = format!("/services?{argument}=5s&wait=local&timeout=0");
        let response = admin.post(&path, service("s")).await;
        let named: u64 = response.header("x-troop-guard").parse().expect(argument);
        assert!(named > read(&*store, |view| view.revision().get()));
    }
}

#[tokio::test]
async fn a_changed_route_that_gets_requests_and_has_met_none_holds_the_commit_back() {
    for (status_5xx, state, reason) in [
        (0, "pending", "not compared yet"),
        (4, "undone", "route rare got 500"),
    ] {
        let mut cluster = Cluster::new().await;
        let rare = json!({"name": "rare", "paths": ["/rare"]});
        let rare = cluster.admin.post("/services/idle/routes", rare).await.body;
        let moved = |name| json!({"op": "update", "entity": "services", "key": name, "body": {"port": 81}});
        let batch = json!({"operations": [moved("s"), moved("idle")]});
        cluster.begin("POST", "/troop/batch", batch).await;
        cluster.after(0, "pending", "stage 1").await;
        let count = |side: usize, row| cluster.admin.node.counted.lock().unwrap()[side].rows.push(row);
        cluster.serve([0, 0]);
        count(0, row(&rare, 100, 0));
        for next in ["stage 2", "services/idle gets requests, but none"] {
            cluster.after(0, "pending", "too little traffic").await;
            cluster.after(STAGE_S, "pending", next).await;
        }
        cluster.after(300, "pending", "waits for a confirmation").await;
        count(1, row(&rare, 4, status_5xx));
        cluster.after(2, state, reason).await;
    }
}

#[tokio::test]
async fn a_rollout_says_that_a_key_stays_valid_without_a_commit() {
    let mut cluster = Cluster::new().await;
    cluster.admin.post("/consumers", json!({"username": "c"})).await;
    cluster
        .admin
        .post("/consumers/c/key-auth", json!({"key": "k"}))
        .await;
    cluster
        .begin("DELETE", "/consumers/c/key-auth/k", json!({}))
        .await;
    cluster.after(0, "pending", "stage 1").await;
    cluster.serve([0, 0]);
    let by = Decider {
        plugin: "key-auth",
        instance: None,
    };
    let refusals = ErrorKind::plugin_refusal(401, by, Reason::InvalidCredential, None).shown(3);
    cluster.admin.node.counted.lock().unwrap()[1].rows[0].stats.errors = vec![refusals];
    cluster.after(0, "pending", "are still valid").await;
    assert_eq!(cluster.served(), None);
}

#[tokio::test]
async fn a_plain_guard_outlasts_a_stall_but_does_not_pass_after_silence_or_a_restart() {
    let silent = json!({"missing": [{"id": 2}]});
    let counting = |since: u64| json!({"nodes": [{"id": 2, "since": since}]});
    for last in [
        (counting(0), "passed", "is ruled out"),
        (counting(u64::MAX), "inconclusive", "node 2 restarted"),
        (silent.clone(), "inconclusive", "node 2 went silent"),
    ] {
        let mut cluster = Cluster::new().await;
        let body = Some(json!({"port": 81}));
        let response = cluster.admin.send("PATCH", "/services/s?guard=10m", body).await;
        cluster.rollout = response.header("x-troop-guard").parse().unwrap();
        cluster.serve([0, 0]);
        // The reason of a pending guard is stored only every few seconds.
        for (nodes, state, reason) in [(silent.clone(), "pending", ""), last] {
            let nodes: TrafficReport = serde_json::from_value(nodes).unwrap();
            cluster.admin.node.counted.lock().unwrap()[1].nodes = nodes.nodes;
            cluster.admin.node.counted.lock().unwrap()[1].missing = nodes.missing;
            let mut guard = read(&*cluster.store, StoredGuard::pending).unwrap().remove(0);
            guard.row.elapsed_ms += 600_000;
            cluster.apply(guard.update().1);
            cluster.after(0, state, reason).await;
        }
    }
}

#[tokio::test]
async fn a_downgrade_waits_for_the_end_of_a_rollout() {
    let cluster = Cluster::rolling().await;
    let refused = cluster.admin.post("/troop/downgrade", json!({"level": 9})).await;
    let (status, message) = refused.message();
    assert!(
        status == 409 && message.contains("a roll-out is pending"),
        "{message}"
    );
    cluster.act("undo").await;
    let prepared = cluster.admin.post("/troop/downgrade", json!({"level": 9})).await;
    assert_eq!(prepared.status, 200);
}

#[tokio::test]
async fn a_rollout_that_waits_makes_way_for_another_and_goes_on_after_it() {
    let mut cluster = Cluster::rolling().await;
    cluster.wait_for_traffic().await;
    let first = cluster.rollout;

    cluster
        .begin("PATCH", "/services/idle", json!({"port": 82}))
        .await;
    cluster.after(0, "pending", "stage 1").await;
    assert_eq!(cluster.served().unwrap().revision.get(), cluster.rollout);
    let third = cluster.admin.post("/services?rollout=5s", service("third")).await;
    assert_eq!(third.status, 409);
    assert_eq!(cluster.act("confirm").await, 200);

    cluster.rollout = first;
    assert_eq!(cluster.served().unwrap().revision.get(), first);
    cluster.after(0, "pending", "stage 2").await;
    assert_eq!(cluster.act("confirm").await, 200);
    assert_eq!(cluster.port().await, 81);
    assert_eq!(cluster.admin.get("/services/idle").await.body["port"], 82);
}

#[tokio::test]
async fn a_revocation_ends_the_rollout_of_another_credential_of_its_consumer() {
    let none = || json!({});
    for (method, path, body, state) in [
        ("DELETE", "/consumers/c/key-auth/old", none(), "undone"),
        ("PATCH", "/consumers/c/key-auth/old", json!({"ttl": 60}), "undone"),
        ("DELETE", "/consumers/c/acls/staff", none(), "undone"),
        ("DELETE", "/consumers/c/key-auth/staged", none(), "undone"),
        ("DELETE", "/key-auths/staged", none(), "undone"),
        ("DELETE", "/consumers/c", none(), "undone"),
        ("DELETE", "/consumers/other/key-auth/others", none(), "pending"),
        ("DELETE", "/key-auths/unknown", none(), "pending"),
    ] {
        let mut cluster = Cluster::new().await;
        for (name, key) in [("c", "old"), ("other", "others")] {
            cluster.admin.post("/consumers", json!({"username": name})).await;
            cluster
                .admin
                .post(&format!("/consumers/{name}/key-auth"), json!({"key": key}))
                .await;
        }
        cluster
            .admin
            .post("/consumers/c/acls", json!({"group": "staff"}))
            .await;
        cluster
            .begin("POST", "/consumers/c/key-auth", json!({"key": "staged"}))
            .await;
        let made = cluster.admin.send(method, path, Some(body)).await;
        assert!(made.status < 300, "{path}: {made:?}");
        cluster.after(0, state, "").await;
        assert_eq!(cluster.act("confirm").await == 200, state == "pending", "{path}");
    }
}

#[tokio::test]
async fn a_document_ends_the_rollouts_that_would_overrule_it() {
    let document = |port: u16, more: &[Value]| {
        let services = [&[json!({"name": "s", "host": "h", "port": port})], more].concat();
        json!({"config": json!({"_format_version": "3.0", "services": services}).to_string()})
    };
    for (query, again, status, state) in [
        ("", document(80, &[]), 201, "undone"),
        ("?check_hash=1", document(80, &[]), 201, "undone"),
        ("", document(80, &[service("more")]), 201, "undone"),
        ("?rollout=5s", document(82, &[]), 202, "undone"),
        ("?rollout=5s", document(81, &[]), 409, "pending"),
        ("?dry_run=1", document(80, &[]), 200, "pending"),
    ] {
        let mut cluster = Cluster::new().await;
        cluster.admin.post("/config", document(80, &[])).await;
        cluster.begin("POST", "/config", document(81, &[])).await;
        let applied = cluster.admin.post(&format!("/config{query}"), again).await;
        assert_eq!(applied.status, status, "{query}: {applied:?}");
        cluster.after(0, state, "").await;
        assert_eq!(cluster.port().await, 80);
    }
}

#[tokio::test]
async fn no_node_serves_the_removal_of_a_protection_before_it_is_confirmed() {
    let mut cluster = Cluster::new().await;
    let plugin = cluster
        .admin
        .post("/services/s/plugins", json!({"name": "key-auth"}))
        .await;
    let path = format!("/plugins/{}", plugin.body["id"].as_str().unwrap());
    cluster.begin("DELETE", &path, json!({})).await;
    for seconds in [0, 60] {
        let guard = cluster.after(seconds, "pending", "would lose key-auth").await;
        assert_eq!(guard["rollout"]["needs_confirmation"], true);
        assert_eq!(
            (cluster.served(), &guard["rollout"]["stages"]),
            (None, &json!([]))
        );
    }
    cluster.after(600, "undone", "not confirmed").await;
}
