//! A count belongs to a customer, and not to a plan, a name or a cluster.

use super::*;
use crate::models::{
    budgets::{self, budget},
    chat,
    provider::{Behaviour, CALL_TOKENS, Provider},
    route, served,
};
use std::thread;
use troop_tests::{
    cluster::{with_cluster, with_cluster_and},
    origin::Origin,
};

/// Returns each kind of limit that admits so many calls of a model in a day or a month.
fn limits(calls: u64) -> [(&'static str, Value); 5] {
    let advanced = |strategy| json!({"strategy": strategy, "sync_rate": 1, "limit": [calls], "window_size": [86_400], "disable_penalty": true});
    let tokens = json!([{"name": "openai", "limit": [calls * CALL_TOKENS], "window_size": [86_400]}]);
    let mut local = advanced("local");
    local["sync_rate"] = Value::Null;
    [
        ("rate-limiting", json!({"policy": "cluster", "month": calls})),
        ("rate-limiting", json!({"policy": "local", "month": calls})),
        ("rate-limiting-advanced", advanced("cluster")),
        ("rate-limiting-advanced", local),
        (
            "ai-rate-limiting-advanced",
            json!({"strategy": "cluster", "sync_rate": 1, "llm_providers": tokens}),
        ),
    ]
}

/// Gives a consumer or a group its own limit on a service, and returns the id of that instance.
#[track_caller]
fn plan(node: &Node, service: &str, (field, owner): (&str, &str), (plugin, config): (&str, Value)) -> Value {
    let id = node
        .admin()
        .get(&format!("/{field}s/{owner}"))
        .expecting(200)
        .json();
    let id = id.get("consumer_group").unwrap_or(&id)["id"].clone();
    let instance = json!({"name": plugin, "config": config, field: {"id": id}});
    let path = format!("/services/{service}/plugins?wait=all");
    node.admin().post(&path, &instance).expecting(201).json()["id"].take()
}

#[track_caller]
fn move_to(node: &Node, consumer: &str, group: &str) {
    let path = format!("/consumers/{consumer}/consumer_groups");
    node.admin().delete(&path).expecting(204);
    node.admin()
        .post(&format!("{path}?wait=all"), &json!({ "group": group }))
        .expecting(201);
}

/// Returns what is used and the limit of each quota that `troop quota show` lists.
fn shown(node: &Node, arguments: &[&str]) -> Value {
    let arguments = [&["quota", "show", "--output", "json"], arguments].concat();
    let list = node.run_command(&arguments).expecting(0).json();
    let counts = list["data"].as_array().expect("a list").iter();
    counts
        .map(|count| json!([count["used"], count["limit"].as_f64().expect("a number") as u64]))
        .collect()
}

#[test]
fn a_consumer_keeps_its_count_when_its_plan_changes() {
    let (provider, node) = (Provider::start(Behaviour::Answers), Node::single(&[]));
    wait_for_time_left(Duration::from_secs(86_400));
    node.admin().create("/plugins", &json!({"name": "key-auth"}));
    for kind in 0..limits(1).len() {
        let (name, limit) = (format!("kind{kind}"), |calls| limits(calls)[kind].clone());
        route(&node, &name, &[provider.proxy(), limit(3)]);
        consumer(&node, "other", &[]);
        consumer(&node, &name, &["silver", "gold"]);
        let admitted = |who: &str| served(&node, &chat(&name, json!({})).header("apikey", who), 12);
        assert_eq!(admitted(&name), 3, "{name}");
        move_to(&node, &name, "silver");
        plan(&node, &name, ("consumer_group", "silver"), limit(5));
        plan(&node, &name, ("consumer_group", "gold"), limit(9));
        assert_eq!(admitted(&name), 2, "{name}");
        move_to(&node, &name, "gold");
        assert_eq!(admitted(&name), 4, "{name}");
        let own = plan(&node, &name, ("consumer", &name), limit(10));
        assert_eq!(admitted(&name), 1, "{name}");
        node.admin()
            .delete(&format!("/plugins/{}", own.as_str().unwrap()))
            .expecting(204);
        move_to(&node, &name, "silver");
        assert_eq!([admitted(&name), admitted("other")], [0, 3], "{name}");
        node.admin().delete("/consumers/other").expecting(204);
    }
    assert_eq!(shown(&node, &["kind0"]), json!([[10, 5]]));
    node.run_command(&["quota", "reset", "kind2"]).expecting(0);
    move_to(&node, "kind2", "gold");
    assert_eq!(
        served(&node, &chat("kind2", json!({})).header("apikey", "kind2"), 4),
        4
    );
    assert_eq!(shown(&node, &[]).as_array().unwrap().last(), Some(&json!([4, 9])));
    let table = node.run_command(&["quota", "show"]).expecting(0).stdout;
    assert!(
        table.starts_with("CONSUMER") && table.lines().count() == 4,
        "{table}"
    );
    node.run_command(&["quota", "reset"]).expecting(2);
}

#[test]
fn a_count_stays_when_its_limit_is_changed_by_billions() {
    // Very large limits count in units of several requests, and this cost is a multiple of each unit that occurs here.
    const COST: u64 = 1_024;
    let (origin, mut node) = (Origin::start("origin"), Node::single(&[]));
    wait_for_time_left(Duration::from_secs(86_400));
    node.admin().create("/plugins", &json!({"name": "key-auth"}));
    consumer(&node, "anna", &[]);
    let price = format!("kong.response.set_header('x-kong-limit', 'sms={COST}')");
    node.admin().create(
        "/plugins",
        &json!({"name": "pre-function", "config": {"header_filter": [price]}}),
    );
    let limits: [u64; 5] = [
        2_100_000_000,
        3_000_000_000,
        40_000_000_000,
        50_000,
        3_000_000_000,
    ];
    for policy in ["local", "cluster"] {
        let (admin, path) = (node.admin(), format!("/{policy}"));
        admin.publish(policy, origin.address(), &path);
        let instance = |limit: u64| {
            let config = json!({"policy": policy, "limits": {"sms": {"month": limit}}});
            json!({"name": "response-ratelimiting", "config": config})
        };
        let created = admin.post(&format!("/routes/{policy}/plugins"), &instance(limits[0]));
        let id = created.expecting(201).json()["id"].take();
        for (limit, calls) in limits.into_iter().zip(1..) {
            let plugin = format!("/plugins/{}?wait=all", id.as_str().unwrap());
            admin.patch(&plugin, &instance(limit)).expecting(200);
            let response = node.proxy(&Request::get(&path).header("apikey", "anna"));
            assert_eq!(
                response.expecting(200).header("X-RateLimit-Remaining-sms-month"),
                Some(&*(limit - calls * COST).to_string()),
                "{policy}, {limit}"
            );
            if policy == "cluster" {
                wait_for_quota(&node, "anna", calls * COST);
            }
        }
    }
    restart(&mut node);
    assert_eq!(shown(&node, &["anna"]), json!([[5 * COST, limits[4]]]));
}

#[test]
fn a_reset_through_three_nodes_at_once_gives_the_limit_back_once() {
    let origin = Origin::start("origin");
    with_cluster_and(3, &[("audit_log", "on")], |cluster| {
        shop(cluster.node(1), origin.address(), 5);
        for _ in 0..3 {
            assert_eq!(served(cluster.node(1), &by("anna"), 20), 5);
            (1..=3).for_each(|n| wait_for_quota(cluster.node(n), "anna", 5));
            thread::scope(|scope| {
                for admin in [1, 2, 3].map(|n| cluster.node(n).admin()) {
                    scope.spawn(move || admin.delete("/troop/quotas?consumer=anna").expecting(200));
                }
            });
            // Another count has passed between all nodes, so the resets have too.
            (1..=3).for_each(|n| _ = cluster.node(n).admin().delete("/troop/quotas?consumer=ben"));
            (1..=3).for_each(|n| _ = served(cluster.node(n), &by("ben"), 1));
            (1..=3).for_each(|n| wait_for_quota(cluster.node(n), "ben", 3));
        }
        let audit = cluster.node(2).admin().get("/troop/audit").text();
        assert!(audit.contains("/troop/quotas?consumer=anna"), "{audit}");
    });
}

#[test]
fn a_newcomer_with_a_former_name_starts_afresh_and_a_returning_customer_does_not() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    wait_for_time_left(Duration::from_secs(86_400));
    let directory = tempfile::tempdir().unwrap();
    let apply = |custom_id: Option<&str>, by_command: bool| {
        let acme = custom_id
            .map(|id| json!({"username": "acme", "custom_id": id, "keyauth_credentials": [{"key": "acme"}]}));
        let file = json!({
            "_format_version": "3.0",
            "services": [{"name": "shop", "url": format!("http://{}", origin.address()), "routes": [{"name": "shop", "paths": ["/shop"]}]}],
            "plugins": [{"name": "key-auth"}, {"name": "rate-limiting", "config": {"policy": "cluster", "month": 5}}],
            "consumers": Vec::from_iter(acme),
        });
        let path = directory.path().join("troop.json");
        std::fs::write(&path, file.to_string()).unwrap();
        match by_command {
            true => drop(
                node.run_command(&["config", "apply", "--yes", path.to_str().unwrap()])
                    .expecting(0),
            ),
            false => drop(node.admin().post("/config", &file).expecting(201)),
        }
    };
    node.admin()
        .create("/consumers", &json!({"username": "acme", "custom_id": "1"}));
    for (at, (custom_id, admitted)) in [
        ("1", 3),
        ("1", 2),
        ("2", 3),
        ("1", 0),
        ("2", 2),
        ("3", 3),
        ("2", 0),
    ]
    .into_iter()
    .enumerate()
    {
        apply(Some(custom_id), at % 2 == 0);
        apply(Some(custom_id), at % 2 == 1);
        assert_eq!(served(&node, &by("acme"), 3), admitted, "{at}");
        apply(None, at % 3 == 0);
    }
    eventually(DEADLINE, "each customer has a line", || {
        let report = node.admin().get("/troop/usage").json();
        let rows = report["data"].as_array().unwrap().iter();
        let mut lines = Vec::from_iter(rows.map(|row| format!("{} {}", row["custom_id"], row["succeeded"])));
        lines.sort();
        (lines == ["\"1\" 5", "\"2\" 5", "\"3\" 3"])
            .then_some(())
            .ok_or(report)
    });
}

#[test]
fn a_snapshot_that_is_applied_to_an_empty_cluster_brings_its_counts() {
    let (origin, provider) = (Origin::start("origin"), Provider::start(Behaviour::Answers));
    let key = "Yl0Jx7cQeV5sWm3HgTz8Ub4NkD6aRf9PoEi+LhXvCn1=";
    let (directory, old) = (
        tempfile::tempdir().unwrap(),
        Node::single(&[("encryption_key", key)]),
    );
    old.run_command(&["encryption", "on"]).expecting(0);
    shop(&old, origin.address(), 5);
    consumer(&old, "clara", &["gold"]);
    plan(&old, "shop", ("consumer_group", "gold"), limits(9)[0].clone());
    route(
        &old,
        "chat",
        &[provider.proxy(), budget("tokens", 1_000, json!({}))],
    );
    old.proxy(&chat("chat", json!({})).header("apikey", "ben"))
        .expecting(200);
    assert_eq!(["anna", "clara"].map(|name| served(&old, &by(name), 3)), [3, 3]);
    wait_for_usage(&old, "clara", 3);
    let [file, settings] = ["snapshot", "conf"].map(|name| directory.path().join(name).display().to_string());
    std::fs::write(&settings, format!("encryption_key = {key}\n")).unwrap();
    old.run_command(&["snapshot", "save", &file]).expecting(0);
    let apply = ["snapshot", "apply", &file, "--conf", &settings];
    old.run_command(&[&apply[..], &["--with-usage"]].concat())
        .expecting(0);
    assert_eq!(wait_for_usage(&old, "anna", 3)["missing"], json!([]));
    drop(old);

    with_cluster(3, |cluster| {
        let node = cluster.node(1);
        node.run_command(&[&apply[..], &["--dry-run"]].concat())
            .expecting(0);
        assert_eq!(node.admin().get("/troop/usage").json()["data"], json!([]));
        node.run_command(&apply).expecting(0);
        let again = node.run_command(&apply).expecting(0);
        assert!(again.stderr.contains("--with-usage"), "{again:?}");
        node.run_command(&[&apply[..], &["--with-usage"]].concat())
            .expecting(0);
        for n in 1..=3 {
            let report = wait_for_usage(cluster.node(n), "anna", 3);
            assert!(
                report["missing"]
                    .to_string()
                    .contains("after its snapshot was taken"),
                "{report}"
            );
            wait_for_quota(cluster.node(n), "anna", 3);
            budgets::wait_for(cluster.node(n), "tokens", CALL_TOKENS, 0);
        }
        restart(cluster.node_mut(3));
        assert_eq!(
            ["anna", "clara"].map(|name| served(cluster.node(3), &by(name), 9)),
            [2, 6]
        );
        let damaged = json!({"rows": [["JgAAAAAAAAAA", "AQI="]]});
        cluster
            .node(1)
            .admin()
            .post("/troop/usage/import", &damaged)
            .expecting(400);
    });
}

#[test]
fn a_quota_that_a_restart_would_forget_gets_a_warning() {
    let node = Node::single(&[]);
    for (fields, warns) in [
        ("month=100 policy=local", true),
        ("month=100", false),
        ("minute=5 policy=local", false),
    ] {
        let arguments = Vec::from_iter(
            "plugin enable rate-limiting --global"
                .split(' ')
                .chain(fields.split(' ')),
        );
        let errors = node.run_command(&arguments).expecting(0).stderr;
        assert_eq!(errors.contains("[local-quota]"), warns, "{fields}: {errors}");
        let id = node.admin().get("/plugins").json()["data"][0]["id"].take();
        node.admin()
            .delete(&format!("/plugins/{}", id.as_str().unwrap()))
            .expecting(204);
    }
}
