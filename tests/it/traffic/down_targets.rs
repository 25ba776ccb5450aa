//! The commands name a target that is down, the cause and the nodes, and no check of a node fails because of it.

use crate::{name_servers::name_server, verdict::wait_named};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread,
};
use troop_tests::{
    admin::merged,
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    ports,
};

/// An upstream, with a service and the route `/NAME`.
fn publish(node: &Node, name: &str, fields: Value, targets: &[&str]) {
    let admin = node.admin();
    admin.create("/upstreams", &merged(json!({"name": name}), fields));
    for target in targets {
        admin.create(&format!("/upstreams/{name}/targets"), &json!({"target": target}));
    }
    admin.create("/services", &json!({"name": name, "host": name}));
    admin
        .post(
            &format!("/services/{name}/routes?wait=all"),
            &json!({"paths": [format!("/{name}")]}),
        )
        .expecting(201);
}

/// Waits until the command prints all these texts, with single spaces between its words. Returns what it printed.
#[track_caller]
fn wait_printed(node: &Node, command: &str, texts: &[&str]) -> String {
    eventually(DEADLINE, &format!("{command} prints {texts:?}"), || {
        let printed = node.run_command(&command.split(' ').collect::<Vec<_>>());
        let printed = printed
            .expecting(0)
            .stdout
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        if texts.iter().all(|text| printed.contains(text)) {
            Ok(printed)
        } else {
            Err(printed)
        }
    })
}

/// The address of a server, and a switch that makes it close each connection without a response.
fn breakable_server() -> (String, Arc<AtomicBool>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    let switch = Arc::new(AtomicBool::new(false));
    let is_broken = Arc::clone(&switch);
    thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            let has_request = BufReader::new(&connection)
                .lines()
                .map_while(Result::ok)
                .any(|line| line.is_empty());
            if has_request && !is_broken.load(SeqCst) {
                _ = connection
                    .write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
            }
        }
    });
    (address, switch)
}

#[test]
fn a_target_that_retries_hide_is_named_with_the_member_and_the_edge_that_have_tried_it() {
    let origin = Origin::start("origin");
    let (good, dead) = (origin.address().to_string(), ports::free().to_string());
    with_cluster(3, |cluster| {
        let edge = cluster.join("edge");
        let asked = cluster.node(1);
        publish(asked, "shop", json!({}), &[&good, &dead]);
        for n in [2, 2, edge, edge] {
            cluster.node(n).fetch("/shop").expecting(200);
        }
        let detail = format!("is down on node-2, node-{edge}: requests to it fail (connection refused)");
        for command in ["status", "top --once --interval 100ms"] {
            wait_printed(
                asked,
                command,
                &[&format!("target {dead} of upstream shop {detail}")],
            );
        }
        let health = wait_printed(cluster.node(2), "health --wait", &["healthy"]);
        assert!(!health.contains("shop"), "{health}");
        wait_printed(
            asked,
            "upstream show shop",
            &[
                &format!("{dead} 100 down"),
                &format!("{good} 100 unchecked"),
                &detail,
            ],
        );
    });
}

#[test]
fn each_way_of_going_down_has_its_cause() {
    let (node, origin) = (
        Node::single(&[("dns_resolver", &name_server())]),
        Origin::start("origin"),
    );
    let (good, dead) = (origin.address().to_string(), ports::free().to_string());
    let active = |limit: u8| {
        let unhealthy = json!({"interval": 0.2, "tcp_failures": limit});
        json!({"healthchecks": {"active": {"healthy": {"interval": 0.2}, "unhealthy": unhealthy}}})
    };
    let passive = json!({"healthchecks": {"passive": {"unhealthy": {"tcp_failures": 1}}}});
    for (name, fields, down, cause, state_of_good) in [
        (
            "active",
            active(1),
            &*dead,
            "active health checks have marked it unhealthy (connection refused)",
            "healthy",
        ),
        (
            "no-limit",
            active(0),
            &*dead,
            "its last active health check failed (connection refused)",
            "healthy",
        ),
        (
            "passive",
            passive,
            &*dead,
            "passive health checks have ejected it (connection refused)",
            "not_ejected",
        ),
        (
            "dns",
            json!({}),
            "gone.test:80",
            "its name cannot be resolved",
            "unchecked",
        ),
    ] {
        publish(&node, name, fields, &[&good, down]);
        for _ in 0..2 {
            node.fetch(&format!("/{name}")).expecting(200);
        }
        wait_printed(
            &node,
            "status",
            &[&format!(
                "{down} of upstream {name} is down on {}: {cause}",
                node.name()
            )],
        );
        wait_printed(
            &node,
            &format!("upstream show {name}"),
            &[cause, &format!("{good} 100 {state_of_good}")],
        );
    }
    let admin = node.admin();
    admin
        .put(
            &format!("/upstreams/passive/targets/{good}/unhealthy"),
            &json!({}),
        )
        .expecting(204);
    wait_printed(
        &node,
        "status",
        &["it was marked unhealthy through the Admin API"],
    );
    admin
        .patch("/upstreams/dns/targets/gone.test:80", &json!({"weight": 0}))
        .expecting(200);
    wait_printed(&node, "upstream show dns", &["gone.test:80 0 drained"]);
    let many: Vec<String> = (0..12).map(|n| format!("gone-{n}.test:80")).collect();
    publish(
        &node,
        "many",
        json!({}),
        &many.iter().map(String::as_str).collect::<Vec<_>>(),
    );
    wait_printed(&node, "status", &["16 targets are down"]);
    wait_printed(&node, "health --wait", &["healthy"]);
}

/// Servers break and recover at random, behind upstreams with each kind of health check.
#[test]
fn under_traffic_the_verdict_names_exactly_the_targets_whose_servers_are_broken() {
    let node = Node::single(&[]);
    let servers = [(); 3].map(|()| breakable_server());
    let mut addresses: Vec<&str> = servers.iter().map(|(address, _)| &**address).collect();
    let (always_working, _) = breakable_server();
    addresses.push(&always_working);
    let active = json!({"healthy": {"interval": 0.2, "successes": 1}, "unhealthy": {"interval": 0.2, "http_failures": 1}});
    let passive = json!({"unhealthy": {"tcp_failures": 1}});
    let upstreams = [
        ("none", json!({})),
        ("active", json!({"healthchecks": {"active": active}})),
        (
            "passive",
            json!({"healthchecks": {"passive": passive}, "ejection_time": 1}),
        ),
    ];
    let names = upstreams.map(|(name, fields)| {
        publish(&node, name, fields, &addresses);
        name
    });
    let (mut random, mut recoveries) = (StdRng::seed_from_u64(1), 0);
    for _ in 0..6 {
        let mut expected = BTreeSet::new();
        for (address, switch) in &servers {
            let is_broken: bool = random.random();
            recoveries += usize::from(switch.swap(is_broken, SeqCst) && !is_broken);
            if is_broken {
                expected.extend(names.map(|name| format!("target {address} of upstream {name}")));
            }
        }
        eventually(DEADLINE, &format!("only {expected:?}"), || {
            for name in names {
                node.fetch(&format!("/{name}"));
            }
            let verdict = node.admin().status()?["verdict"].take();
            let reasons = verdict["reasons"].as_array().into_iter().flatten();
            let subject =
                |reason: &Value| Some(reason["message"].as_str()?.split_once(" is down")?.0.to_owned());
            let named: BTreeSet<_> = reasons.filter_map(subject).collect();
            (named == expected && verdict["ready"] == true)
                .then_some(())
                .ok_or_else(|| verdict.to_string())
        });
    }
    assert!(recoveries >= 2, "{recoveries}");
}

#[test]
fn prefer_zone_on_a_node_without_a_zone_is_a_warning() {
    let mut node = Node::single(&[("dns_resolver", &name_server())]);
    publish(&node, "shop", json!({"prefer_zone": true}), &["gone.test:80"]);
    let verdict = wait_named(&node, "zone_missing", Some(node.id())).to_string();
    assert!(
        verdict.contains("upstream shop balances over all zones"),
        "{verdict}"
    );
    assert!(!wait_printed(&node, "health --wait", &["healthy"]).contains("shop"));
    node.stop();
    node.set("zone", "a");
    node.start();
    node.wait_healthy();
    // The reason about the target shows that the node has looked at its upstreams since the restart.
    let verdict = wait_named(&node, "target_down", None).to_string();
    assert!(!verdict.contains("zone_missing"), "{verdict}");
}
