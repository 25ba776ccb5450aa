//! The counts of the policy `cluster` through restarts, replacements, a restore and an upgrade.

use super::*;
use crate::models::{
    budgets::{self, budget},
    chat,
    provider::{Behaviour, CALL_TOKENS, Provider},
    route, served,
};
use troop_tests::{
    cluster::{token, with_cluster, with_cluster_of},
    origin::Origin,
    release,
};

#[test]
fn the_quotas_of_every_plugin_outlive_a_rolling_restart_and_a_stop_of_all_nodes() {
    let (origin, provider) = (Origin::start("origin"), Provider::start(Behaviour::Answers));
    with_cluster(3, |cluster| {
        let node = cluster.node(1);
        shop(node, origin.address(), 6);
        let advanced = json!({"strategy": "cluster", "sync_rate": 1, "limit": [6], "window_size": [86_400], "disable_penalty": true});
        route(
            node,
            "advanced",
            &[provider.proxy(), ("rate-limiting-advanced", advanced)],
        );
        let limits = json!([{"name": "openai", "limit": [6 * CALL_TOKENS], "window_size": [86_400]}]);
        let tokens = json!({"strategy": "cluster", "sync_rate": 1, "llm_providers": limits});
        route(
            node,
            "tokens",
            &[provider.proxy(), ("ai-rate-limiting-advanced", tokens)],
        );
        let costs =
            json!({"policy": "cluster", "limits": {"sms": {"year": 6}}, "block_on_first_violation": true});
        let price = json!({"header_filter": ["kong.response.set_header('x-kong-limit', 'sms=1')"]});
        route(
            node,
            "costs",
            &[
                provider.proxy(),
                ("response-ratelimiting", costs),
                ("pre-function", price),
            ],
        );
        let all_served = |node: &Node, count| {
            ["shop", "advanced", "tokens", "costs"]
                .map(|name| served(node, &chat(name, json!({})).header("apikey", "anna"), count))
        };
        assert_eq!(all_served(node, 4), [4; 4]);

        (1..=3).for_each(|n| restart(cluster.node_mut(n)));
        assert_eq!(all_served(cluster.node(3), 4), [2; 4]);

        (1..=3).for_each(|n| _ = cluster.node_mut(n).stop());
        cluster.node_mut(3).start();
        cluster.node_mut(3).wait_answering();
        assert_eq!(all_served(cluster.node(3), 1), [0; 4], "without a quorum");
        cluster.start_stopped();
        cluster.wait_writable(1, "again");
        assert_eq!(served(cluster.node(3), &by("ben"), 7), 6);

        let reset = cluster
            .node(3)
            .run_command(&["quota", "reset", "anna"])
            .expecting(0);
        assert_eq!(reset.stdout.matches("limiting").count(), 4, "{reset:?}");
        restart(cluster.node_mut(3));
        assert_eq!(all_served(cluster.node(3), 7), [6; 4]);
        wait_for_quota(cluster.node(2), "ben", 6);
        cluster
            .node(2)
            .run_command(&["quota", "reset", "--identifier", "203.0.113.7"])
            .expecting(1);
    });
}

#[test]
fn a_restarted_member_gets_its_short_window_back() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        wait_for_time_left(Duration::from_secs(3_000));
        let admin = cluster.node(1).admin();
        admin.publish("shop", origin.address(), "/shop");
        let config = json!({"strategy": "cluster", "sync_rate": 1, "limit": [5], "window_size": [3_000], "window_type": "fixed"});
        admin
            .post(
                "/plugins?wait=all",
                &json!({"name": "rate-limiting-advanced", "config": config}),
            )
            .expecting(201);
        assert_eq!(served(cluster.node(2), &by("anybody"), 3), 3);
        restart(cluster.node_mut(2));
        assert_eq!(served(cluster.node(2), &by("anybody"), 5), 2);
    });
}

#[test]
fn quotas_and_usage_outlive_the_replacement_of_every_member() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        shop(cluster.node(1), origin.address(), 10);
        for old in 1..=3 {
            let new = cluster.join("learner");
            cluster.node_mut(new).wait_healthy();
            let [old_id, new_id] = [old, new].map(|n| cluster.node(n).id().to_string());
            assert_eq!(served(cluster.node(old), &by("anna"), 3), 3);
            cluster
                .node(new)
                .run_when_members_respond(&["node", "replace", &old_id, &new_id])
                .expecting(0);
            cluster.wait_left(old);
        }
        for n in 4..=6 {
            wait_for_usage(cluster.node(n), "anna", 9);
            let path = "/troop/traffic/services?window=900";
            wait_for(cluster.node(n), path, "/missing/0/reason", "was removed");
            wait_for(cluster.node(n), "/troop/usage", "/missing", json!([]));
        }
        assert_eq!(served(cluster.node(6), &by("anna"), 3), 1);
    });
}

#[test]
fn quotas_budgets_and_usage_are_in_a_snapshot_also_of_a_restored_cluster() {
    let (origin, provider) = (Origin::start("origin"), Provider::start(Behaviour::Answers));
    let (directory, mut node) = (tempfile::tempdir().unwrap(), Node::single(&[]));
    shop(&node, origin.address(), 5);
    route(
        &node,
        "chat",
        &[provider.proxy(), budget("tokens", 1_000, json!({}))],
    );
    node.proxy(&chat("chat", json!({})).header("apikey", "ben"))
        .expecting(200);
    for round in 1..=2 {
        assert_eq!(served(&node, &by("anna"), 2), 2);
        wait_for_usage(&node, "anna", 2 * round);
        let file = directory.path().join(round.to_string()).display().to_string();
        node.run_command(&["snapshot", "save", &file]).expecting(0);
        drop(node);
        node = Node::new("restored", &[]);
        node.run_with_settings("snapshot restore", &[&file]).expecting(0);
        node.start();
        node.wait_healthy();
        wait_for_quota(&node, "anna", 2 * round);
    }
    budgets::wait_for(&node, "tokens", CALL_TOKENS, 0);
    let mut edge = Node::new("edge", &[]);
    edge.set_join(
        &node.addresses().peer.to_string(),
        &token(&node, &json!({"role": "edge"})),
    );
    edge.start();
    edge.wait_healthy();
    wait_for_quota(&edge, "anna", 4);
    assert_eq!(served(&edge, &by("anna"), 3), 1);
}

#[test]
#[ignore = "needs the latest release"]
fn quotas_budgets_and_usage_outlive_an_upgrade_from_the_latest_release_and_a_rollback() {
    let (origin, provider) = (Origin::start("origin"), Provider::start(Behaviour::Answers));
    let call = chat("chat", json!({})).header("apikey", "ben");
    with_cluster_of(release::latest_binary(), 3, |cluster| {
        shop(cluster.node(1), origin.address(), 20);
        route(
            cluster.node(1),
            "chat",
            &[provider.proxy(), budget("tokens", 1_000, json!({}))],
        );
        let mut rounds = 0;
        for program in [None, Some(release::latest_binary())] {
            for restarted in 1..=3 {
                (1..=3).for_each(|n| _ = cluster.node(n).proxy(&by("anna")).expecting(200));
                cluster.node(restarted).proxy(&call).expecting(200);
                rounds += 1;
                cluster.node_mut(restarted).set_program(program.clone());
                restart(cluster.node_mut(restarted));
                for n in 1..=3 {
                    wait_for_quota(cluster.node(n), "anna", 3 * rounds);
                    wait_for_usage(cluster.node(n), "anna", 3 * rounds);
                    budgets::wait_for(cluster.node(n), "tokens", rounds * CALL_TOKENS, 0);
                }
            }
        }
        assert_eq!(served(cluster.node(3), &by("anna"), 5), 2);
    });
}
