//! Single commands and pages that once described an entity instead of its effect.

use crate::{blocks::run, console::Console};
use serde_json::json;
use std::thread;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    wire::Request,
};

#[track_caller]
fn says(printed: &str, part: &str) {
    assert!(printed.contains(part), "{printed}");
}

#[test]
fn show_names_a_block_and_inherited_plugins_and_a_second_enable_is_a_change() {
    let node = Node::single(&[]);
    for line in [
        "route add shop --path /shop",
        "consumer add ann",
        "plugin enable key-auth --global --yes",
    ] {
        run(&node, line);
    }
    says(&run(&node, "route show shop"), "key-auth (global)");
    run(&node, "plugin enable rate-limiting --route shop minute=5");
    says(
        &run(&node, "service show shop"),
        "the route shop has its own: rate-limiting",
    );
    says(
        &run(&node, "plugin enable rate-limiting --route shop minute=6"),
        "already enabled",
    );
    assert!(!run(&node, "consumer show ann").contains("blocked"));
    run(&node, "block add --consumer ann -m fraud");
    says(
        &run(&node, "consumer show ann"),
        "blocked on all routes until the block is lifted (fraud)",
    );
}

#[test]
fn a_drained_target_is_idle_only_when_its_requests_and_sticky_clients_have_ended() {
    let (node, old, new) = (Node::single(&[]), Origin::start("old"), Origin::start("new"));
    run(
        &node,
        "upstream add pool algorithm=sticky-sessions sticky_sessions_cookie=s",
    );
    run(&node, &format!("target add pool {}", old.address()));
    run(&node, "route add shop --path /shop --url http://pool");
    let first = node.fetch("/shop").expecting(200);
    let cookie = first.header("set-cookie").unwrap().split(';').next().unwrap();
    run(&node, &format!("target add pool {}", new.address()));
    let drain = format!("target drain pool {} --yes", old.address());
    let wait = |timeout: &str| {
        node.run_command(&Vec::from_iter(
            format!("{drain} --wait --idle-for 1s --timeout {timeout}").split(' '),
        ))
    };
    says(&run(&node, &drain), "keep coming");
    thread::scope(|scope| {
        scope.spawn(|| {
            node.proxy(&Request::get("/shop/held").header("Cookie", cookie))
                .expecting(200)
        });
        eventually(DEADLINE, "the request arrives", || {
            (old.held_requests() == 1).then_some(()).ok_or("not yet")
        });
        says(&wait("3s").expecting(7).stderr, "it still has 1 open request");
        old.release();
    });
    says(&wait("60s").expecting(0).stdout, "It is idle.");
}

#[test]
fn the_figures_of_an_upstream_lack_the_requests_of_another_with_the_same_target() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    for (name, requests) in [("one", 2), ("two", 5)] {
        run(&node, &format!("upstream add {name}"));
        run(&node, &format!("target add {name} {}", origin.address()));
        run(
            &node,
            &format!("route add {name} --path /{name} --url http://{name}"),
        );
        (0..requests).for_each(|_| _ = node.fetch(&format!("/{name}")).expecting(200));
    }
    let requests = |query: &str| {
        node.admin().get(&format!("/troop/traffic/targets{query}")).json()["total"]["requests"].clone()
    };
    eventually(DEADLINE, "all are counted", || {
        (requests("") == 7).then_some(()).ok_or("not yet")
    });
    assert_eq!([requests("?upstream=one"), requests("?upstream=two")], [2, 5]);
    let top = run(
        &node,
        "top --once --interval 100ms --window 5m --by route --service one",
    );
    assert!(top.contains("\none ") && !top.contains("\ntwo "), "{top}");
}

#[test]
fn usage_and_access_are_sorted_and_unused_keys_come_first() {
    let (console, origin) = (Console::start(&[]), Origin::start("origin"));
    let node = &console.node;
    crate::blocks::publish_with_keys(node, &origin, &["ann", "bob", "idle"]);
    node.admin().publish("zoo", origin.address(), "/zoo");
    for key in ["ann", "bob", "bob"] {
        node.proxy(&Request::get("/shop").header("apikey", key))
            .expecting(200);
    }
    let order = |path: &str, parts: &[&str]| {
        let page = console.get(path).expecting(200).text();
        let table = page.split_once("<tbody>").unwrap_or_default().1;
        let found = Vec::from_iter(parts.iter().map(|part| table.find(&format!(">{part}<"))));
        (found[0].is_some() && found.is_sorted())
            .then_some(())
            .ok_or(page)
    };
    eventually(DEADLINE, "usage is counted", || {
        order("/usage", &["Total", "3", "bob", "ann"])
    });
    order("/usage?sort=name&order=asc", &["ann", "bob"]).unwrap();
    order("/access", &["zoo", "shop"]).unwrap();
    order("/access?sort=route&order=asc", &["shop", "zoo"]).unwrap();
    let file = node
        .run_command(&["usage", "--by", "consumer", "--output", "csv"])
        .expecting(0)
        .stdout;
    assert_eq!(console.get("/usage/csv").text(), file);
    // The ledger receives a node's traffic on a timer of its own, which can fire after the one for usage.
    let month = eventually(DEADLINE, "the month's traffic is counted", || {
        let page = console.get("/traffic?window=30d").expecting(200).text();
        if page.contains("data-label=\"Requests\">3 ") {
            Ok(page)
        } else {
            Err(page)
        }
    });
    assert!(!month.contains(">0.00 "), "{month}");
    let keys = node
        .run_command(&["key", "list", "--output", "json"])
        .expecting(0)
        .json();
    assert_eq!(keys["data"].as_array().unwrap().len(), 3);
    assert_eq!(keys["data"][0]["consumer"]["name"], "idle");
}

#[test]
fn times_take_a_unit_and_a_question_names_the_node() {
    let node = Node::single(&[]);
    run(&node, "service add shop url=http://a.test read_timeout=30s");
    run(
        &node,
        "upstream add pool healthchecks.active.timeout=0.5s slow_start=2m",
    );
    let (service, upstream) = (
        node.admin().get("/services/shop").json(),
        node.admin().get("/upstreams/pool").json(),
    );
    let found = json!([
        service["read_timeout"],
        upstream["healthchecks"]["active"]["timeout"],
        upstream["slow_start"]
    ]);
    assert_eq!(found, json!([30_000, 0.5, 120]));
    node.run_command(&["service", "set", "shop", "retries=5s"])
        .expecting(1);
    let name = node.name();
    says(
        &node.run_in_terminal(&format!("node remove {name}"), "n").stdout,
        &format!("Remove {name} (node 1)"),
    );
}
