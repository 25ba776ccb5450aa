//! The heaviest consumers and clients of a real cluster, and the filters of `troop tail` for them.

use super::{list, numbers, report, row};
use crate::blocks::{BEHIND_A_PROXY, from, publish_with_keys, run};
use serde_json::{Value, json};
use troop_tests::{
    cluster::with_cluster_and,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    wire::Request,
};

#[test]
fn callers_are_added_up_over_members_and_edges_with_their_refusals() {
    let origin = Origin::start("origin");
    with_cluster_and(3, &BEHIND_A_PROXY, |cluster| {
        let edge = cluster.join("edge");
        cluster.node(1).admin().publish("open", origin.address(), "/open");
        publish_with_keys(cluster.node(1), &origin, &["anna"]);
        for n in cluster.numbers() {
            let node = cluster.node(n);
            node.proxy(&from("10.0.0.1", "/shop").header("apikey", "anna"))
                .expecting(200);
            node.proxy(&from("10.0.0.2", "/shop").header("apikey", "wrong"))
                .expecting(401);
            node.proxy(&from("10.0.0.2", "/open")).expecting(200);
        }
        for n in [2, edge] {
            let total = |requests: u64| move |report: &Value| report["total"]["requests"] == requests;
            let clients = report(cluster.node(n), "clients", total(12));
            let heaviest = &clients["rows"][0];
            assert_eq!(
                (&heaviest["client"], numbers(heaviest)),
                (&json!("10.0.0.2"), json!([8, 4, 0]))
            );
            assert_eq!(
                (&heaviest["refused"], &clients["undercount_max"]),
                (&json!(4), &json!(0))
            );
            assert_eq!(heaviest["last_refusal"], "the credential is unknown or wrong");
            let of_route = report(cluster.node(n), "clients?route=open", total(4));
            assert_eq!(list(&of_route["rows"]).len(), 1);
            let consumers = report(cluster.node(n), "consumers", total(4));
            assert_eq!(
                numbers(row(&consumers, "/consumer/name", "anna")),
                json!([4, 0, 0])
            );
        }
        let note = run(cluster.node(3), "block add --consumer anna --dry-run");
        assert!(note.contains("covers 4 of the 12 requests"), "{note}");
    });
}

#[test]
fn a_limited_role_sees_only_the_callers_of_its_own_routes() {
    let (node, origin) = (Node::single(&BEHIND_A_PROXY), Origin::start("origin"));
    let admin = node.admin();
    run(&node, "admin-role set shop --tag shop");
    let token = admin
        .post("/troop/admin-tokens", &json!({"name": "ann", "role": "shop"}))
        .expecting(201)
        .json();
    for (name, client) in [("shop", "10.0.0.1"), ("blog", "10.0.0.2")] {
        admin.publish(name, origin.address(), &format!("/{name}"));
        admin
            .patch(&format!("/services/{name}"), &json!({"tags": [name]}))
            .expecting(200);
        node.proxy(&from(client, &format!("/{name}"))).expecting(200);
    }
    node.proxy(&from("10.0.0.3", "/none")).expecting(404);
    report(&node, "clients", |report| report["total"]["requests"] == 3);
    let bearer = format!("Bearer {}", token["token"].as_str().unwrap());
    let get = |query: &str| {
        admin.send(&Request::get(&format!("/troop/traffic/clients{query}")).header("Authorization", &bearer))
    };
    let own = get("").expecting(200).json();
    assert_eq!(
        (&own["rows"][0]["client"], &own["total"]["requests"]),
        (&json!("10.0.0.1"), &json!(1))
    );
    assert_eq!(get("?client=10.0.0.2").json()["total"]["requests"], 0);
    get("?route=blog").expecting(404);
}

#[test]
fn a_node_that_counts_no_addresses_shows_none_and_says_so() {
    let (node, origin) = (
        Node::single(&[("count_client_addresses", "off")]),
        Origin::start("origin"),
    );
    publish_with_keys(&node, &origin, &["anna", "ben"]);
    let line = eventually(DEADLINE, "a request is shown", || {
        for key in ["ben", "anna"] {
            node.proxy(&Request::get("/shop").header("apikey", key))
                .expecting(200);
        }
        let report = node
            .admin()
            .get("/troop/tail?consumer=anna")
            .expecting(200)
            .json();
        list(&report["nodes"][0]["requests"])
            .first()
            .cloned()
            .ok_or(report)
    });
    assert_eq!(
        (&line["consumer"]["name"], line.get("client")),
        (&json!("anna"), None)
    );
    report(&node, "consumers", |report| list(&report["rows"]).len() == 2);
    let clients = node.admin().get("/troop/traffic/clients").json();
    assert_eq!(clients["rows"], json!([]));
    assert!(
        clients["missing"][0]["reason"]
            .as_str()
            .unwrap()
            .contains("count_client_addresses")
    );
}
