//! Following equals starting: after any changes, a gateway that has followed them and one that starts from the final
//! state give the same answers and certificates.

use crate::{
    changes::{Changes, HOSTS, plugins, requests},
    node::{Cluster, Node},
    rounds::rounds,
};
use rand::{RngExt, seq::IndexedRandom};
use serde_json::json;
use std::{collections::BTreeSet, sync::Arc};
use troop_gateway::Plugins;
use troop_schema::{Flavor, Registry};
use troop_store::{Key, Op};
use troop_test_kit::raw_client::{fetch, get, until};
use uuid::Uuid;

/// One line for each request and each handshake.
async fn answers(node: &Node) -> Vec<String> {
    let mut lines = Vec::new();
    for (host, path, headers) in requests() {
        let headers: String = headers
            .iter()
            .map(|(name, value)| format!("{name}: {value}\r\n"))
            .collect();
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n");
        let response = fetch(node.address(0), &request).await;
        let body: serde_json::Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let seen = json!([
            response.header("x-mark"),
            body["origin"],
            body["target"],
            body["message"]
        ]);
        lines.push(format!("{} {seen} for {request:?}", response.status));
    }
    for host in HOSTS {
        let certificate = node.certificate(host).await;
        let end = certificate.as_ref().and_then(|bytes| bytes.last_chunk::<8>());
        lines.push(format!("TLS {end:?} for {host}"));
    }
    lines
}

#[tokio::test]
async fn a_gateway_that_followed_the_changes_answers_as_one_that_starts() {
    let (mut statuses, mut differences, mut with_unusable) = (BTreeSet::new(), 0, 0);
    for round in rounds(8) {
        let cluster = Cluster::new().await;
        let running = cluster.start(plugins(), Flavor::default()).await;
        let mut changes = Changes {
            cluster: &cluster,
            random: round.random,
            log: Vec::new(),
        };
        changes.upload(&running.catalog(), "201");
        running.catch_up().await;
        changes.fill(&running.catalog());
        let mut last = Vec::new();
        for _ in 0..6 {
            for _ in 0..8 {
                match changes.random.random_range(0..12) {
                    0 | 1 => changes.unusable(),
                    2 => {
                        let code = *["201", "202", "broken"]
                            .choose(&mut changes.random)
                            .expect("code");
                        changes.upload(&running.catalog(), code);
                    }
                    _ => _ = changes.accepted(&running.catalog()),
                }
                if changes.random.random_bool(0.5) {
                    running.catch_up().await;
                }
            }
            running.catch_up().await;
            let started = cluster.start(plugins(), Flavor::default()).await;
            let (followed, expected) = (answers(&running).await, answers(&started).await);
            for (followed, expected) in followed.iter().zip(&expected) {
                assert_eq!(
                    followed,
                    expected,
                    "{} after\n{}",
                    round.replay,
                    changes.log.join("\n")
                );
            }
            let warnings = started.gateway.status().warnings();
            assert_eq!(running.gateway.status().warnings(), warnings, "{}", round.replay);
            started.stop().await;
            statuses.extend(expected.iter().map(|line| line[..3].to_owned()));
            differences += expected.iter().zip(&last).filter(|(new, old)| new != old).count();
            with_unusable += usize::from(!warnings.is_empty());
            last = expected;
        }
        running.stop().await;
    }
    let counts =
        format!("{statuses:?}, {differences} changed answers, {with_unusable} states with unusable entities");
    assert!(
        statuses.len() >= 6 && differences >= 100 && with_unusable >= 15,
        "{counts}"
    );
}

#[tokio::test]
async fn a_plugin_whose_record_cannot_be_read_closes_its_route() {
    let (cluster, id) = (Cluster::new().await, Uuid::from_u128(1));
    let running = cluster.start(plugins(), Flavor::default()).await;
    let catalog = running.catalog();
    let url = format!("http://{}", cluster.origins[0].address());
    cluster
        .put(&catalog, "services", id, &json!({"url": url}))
        .expect("a service");
    for (route, path) in [(id, "/closed"), (Uuid::from_u128(2), "/open")] {
        let body = json!({"paths": [path], "service": {"id": id}});
        cluster.put(&catalog, "routes", route, &body).expect("a route");
    }
    let plugin = cluster.put(
        &catalog,
        "plugins",
        id,
        &json!({"name": "key-auth", "route": {"id": id}}),
    );
    let mut plugin = plugin.expect("a plugin");
    plugin["ordering"] = json!("of a newer version");
    cluster.commit(vec![Op::Put {
        key: Key::record("plugins", id.as_bytes()),
        value: plugin.to_string().into(),
    }]);
    running.catch_up().await;
    for node in [cluster.start(plugins(), Flavor::default()).await, running] {
        assert_eq!(get(node.address(0), "/closed", "").await.status, 500);
        assert_eq!(get(node.address(0), "/open", "").await.status, 200);
        assert!(node.gateway.status().warnings()[0].starts_with("plugin key-auth"));
        node.stop().await;
    }
}

#[tokio::test]
async fn the_certificates_of_acme_are_served_only_while_it_has_an_instance() {
    let with_acme = || {
        let mut own = troop_plugins::bundled();
        own.retain(|plugin| plugin.name() == "acme");
        Plugins::new(
            Arc::new(Registry::new(vec![own[0].schema()]).expect("a registry")),
            own,
        )
    };
    let (cluster, id, name) = (Cluster::new().await, Uuid::from_u128(1), "shop.localhost");
    let running = cluster.start(with_acme(), Flavor::default()).await;
    let (catalog, default) = (running.catalog(), running.certificate(name).await);
    // The cluster's own CA issues the certificate, so `api_uri` is not asked.
    let config = json!({
        "account_email": "a@a.test", "api_uri": format!("http://{}", cluster.origins[0].address()),
        "local_domains": [name], "cert_type": "ecc",
    });
    let acme = json!({"name": "acme", "config": config});
    cluster.put(&catalog, "plugins", id, &acme).expect("a plugin");
    until("a certificate is issued", async || {
        running.certificate(name).await != default
    })
    .await;
    let issued = running.certificate(name).await;

    assert!(cluster.delete(&catalog, "plugins", id));
    running.catch_up().await;
    let started = cluster.start(with_acme(), Flavor::default()).await;
    for node in [&started, &running] {
        assert!(node.certificate(name).await == default);
        assert!(node.gateway.status().certificates().is_empty());
    }

    cluster.put(&catalog, "plugins", id, &acme).expect("a plugin");
    for node in [started, running] {
        until("the certificate is back", async || {
            node.certificate(name).await == issued
        })
        .await;
        node.stop().await;
    }
}
