//! Endpoints reach the traffic of members and edges: during a rolling deployment, without a quorum, and without the API
//! server.

use crate::verdict::{probe, wait_named};
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs, net::Ipv4Addr, process::Command, sync::Mutex, thread, time::Duration};
use troop_tests::{
    background::while_repeating,
    cluster::token,
    deadline::{DEADLINE, eventually},
    kubernetes::{HOST, Kubernetes, with_troop},
    link::Link,
    node::Node,
    origin::Origin,
    program,
};

/// Routes `/web` to the Service `shop/web`, through the Admin API.
fn publish(node: &Node) {
    let service = json!({"url": "http://web.shop.svc.troop.internal", "connect_timeout": 2_000});
    let admin = node.admin();
    admin.put("/services/web", &service).expecting(200);
    let route = json!({"paths": ["/web"]});
    admin.post("/services/web/routes?wait=all", &route).expecting(201);
}

/// One with no setting for Kubernetes.
fn start_edge(member: &Node) -> Node {
    let mut edge = Node::new("edge", &[]);
    let token = token(member, &json!({"role": "edge"}));
    edge.set_join(&member.addresses().peer.to_string(), &token);
    edge.start();
    edge.wait_answering();
    wait_ready(&edge);
    edge
}

/// An edge chooses its source at random.
#[track_caller]
fn restart_until_following(edge: &mut Node, source: &Node) {
    let address = source.addresses().peer.to_string();
    eventually(DEADLINE, "the edge follows the chosen member", || {
        let log = edge.log();
        let last = log.lines().rfind(|line| line.contains("following the cluster"));
        let last = last.ok_or("it follows none")?;
        if last.contains(&address) {
            return Ok(());
        }
        edge.kill();
        edge.start();
        edge.wait_answering();
        wait_ready(edge);
        Err("it follows another")
    });
}

#[track_caller]
fn wait_ready(node: &Node) {
    eventually(DEADLINE, &format!("{} is ready", node.name()), || {
        match probe(node, "ready") {
            200 => Ok(()),
            _ => Err(node.admin().status()?["verdict"].to_string()),
        }
    });
}

/// Makes a new server the only endpoint, and waits until these nodes use it.
#[track_caller]
fn move_to_new_server(kubernetes: &Kubernetes, nodes: &[&Node]) -> Origin {
    let origin = Origin::on_all_addresses("web");
    kubernetes.expose("shop/web", &[origin.address()]);
    for node in nodes {
        eventually(DEADLINE, &format!("{} has the endpoint", node.name()), || {
            let (before, status) = (origin.hits(), node.fetch("/web").status);
            if origin.hits() > before {
                Ok(())
            } else {
                Err(status)
            }
        });
    }
    origin
}

fn revision(node: &Node) -> Value {
    node.admin().digest().expect("a digest")["revision"].take()
}

#[test]
#[ignore = "needs Kubernetes"]
fn a_rolling_deployment_fails_no_request() {
    with_troop(1, &[], |kubernetes, cluster| {
        kubernetes.deploy_echo("shop/web", 2);
        let member = cluster.node(1);
        let edge = start_edge(member);
        publish(member);
        let pods = Mutex::new(BTreeSet::new());
        let failures = Mutex::new(Vec::new());
        let request = |node: &Node| {
            let response = node.fetch("/web");
            match response.status {
                200 => _ = pods.lock().unwrap().insert(response.json()["pod"].to_string()),
                status => failures.lock().unwrap().push((node.name().to_owned(), status)),
            }
            // The API server needs the processor, too.
            thread::sleep(Duration::from_millis(5));
        };
        let wait_for_pods = |count: usize| {
            eventually(DEADLINE, "all pods have responded", || {
                let pods = pods.lock().unwrap();
                if pods.len() == count {
                    Ok(())
                } else {
                    Err(format!("{pods:?}"))
                }
            });
        };
        let request = &request;
        while_repeating([member, &edge].map(|node| move || request(node)), || {
            wait_for_pods(2);
            let restart = json!({"spec": {"template": {"metadata": {"annotations": {"version": "2"}}}}});
            kubernetes.patch("Deployment", "shop/web", &restart);
            wait_for_pods(4);
            eventually(DEADLINE, "the old pods are gone", || {
                match kubernetes.list("Pod", "shop").len() {
                    2 => Ok(()),
                    count => Err(count),
                }
            });
        });
        assert_eq!(*failures.lock().unwrap(), []);

        kubernetes.patch("Deployment", "shop/web", &json!({"spec": {"replicas": 0}}));
        eventually(DEADLINE, "no endpoints give 503", || {
            match edge.fetch("/web").status {
                503 => Ok(()),
                status => Err(status),
            }
        });
    });
}

#[test]
#[ignore = "needs Kubernetes"]
fn endpoints_need_neither_a_quorum_nor_every_member_at_the_api_server() {
    with_troop(1, &[], |kubernetes, cluster| {
        let (n, link) = (cluster.join("learner"), Link::to(kubernetes.api_address()));
        let kubeconfig = kubernetes.kubeconfig_via(link.address());
        let learner = cluster.node_mut(n);
        learner.stop();
        learner.set("kubernetes_kubeconfig", &kubeconfig.display().to_string());
        learner.start();
        learner.wait_answering();
        let (leader, learner) = (cluster.node(1), cluster.node(n));
        let (mut edge, learner_id) = (start_edge(leader), learner.id());
        restart_until_following(&mut edge, learner);
        publish(leader);
        move_to_new_server(kubernetes, &[leader, learner, &edge]);

        // The watches of the learner fall silent, and no connection is closed.
        let before = revision(leader);
        link.delay(3_600_000);
        move_to_new_server(kubernetes, &[leader, learner, &edge]);
        wait_named(leader, "endpoints_stale", Some(learner_id));
        assert_eq!(probe(learner, "ready"), 200);
        assert_eq!(revision(leader), before);

        link.delay(0);
        link.cut_from(&[learner.pid()]);
        link.cut_from(&[]);
        cluster.node_mut(1).kill();
        move_to_new_server(kubernetes, &[cluster.node(n), &edge]);
    });
}

#[test]
#[ignore = "needs Kubernetes"]
fn nodes_restart_and_serve_while_the_api_server_is_down() {
    with_troop(1, &[], |kubernetes, cluster| {
        let mut edge = start_edge(cluster.node(1));
        publish(cluster.node(1));
        let origin = move_to_new_server(kubernetes, &[cluster.node(1), &edge]);
        let member = cluster.node_mut(1);
        for node in [&*member, &edge] {
            wait_until_saved(node, &origin);
        }
        kubernetes.kill_api_server();
        member.kill();
        edge.kill();
        for node in [&mut edge, &mut *member] {
            node.start();
            node.wait_answering();
            node.fetch("/web").expecting(200);
            wait_ready(node);
            wait_named(node, "endpoints_stale", Some(node.id()));
        }

        // A member without endpoints is not ready, and does not take those of its edge away.
        edge.kill();
        member.kill();
        fs::write(member.data_dir().join("endpoints"), "damaged").unwrap();
        member.start();
        member.wait_answering();
        wait_named(member, "endpoints_missing", Some(member.id()));
        assert_eq!(probe(member, "ready"), 503);
        member.fetch("/web").expecting(503);
        edge.start();
        edge.wait_answering();
        wait_ready(&edge);
        edge.fetch("/web").expecting(200);

        kubernetes.start_api_server();
        move_to_new_server(kubernetes, &[&*member, &edge]);
        wait_ready(member);
    });
}

/// A node writes its endpoints at most every 5 seconds, and a crash loses the newer ones.
#[track_caller]
pub(super) fn wait_until_saved(node: &Node, origin: &Origin) {
    let saved = [&HOST.octets()[..], &origin.address().port().to_be_bytes()[..]].concat();
    eventually(DEADLINE, "the endpoint is on the disk", || {
        let file = fs::read(node.data_dir().join("endpoints")).unwrap_or_default();
        let is_saved = file.windows(saved.len()).any(|bytes| bytes == saved);
        is_saved.then_some(()).ok_or(file.len())
    });
}

#[test]
#[ignore = "needs Kubernetes"]
fn nodes_find_their_zone_and_stay_in_it_for_a_service_that_prefers_close_endpoints() {
    const OWN_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 245, 0, 77);
    with_troop(1, &[], |kubernetes, cluster| {
        kubernetes.deploy_echo("shop/far", 1);
        let pods = kubernetes.wait_endpoints("shop/far", 1);
        let far_port = kubernetes.list("EndpointSlice", "shop")[0]["ports"][0]["port"]
            .as_u64()
            .expect("a port");
        let near = Origin::on_all_addresses("near");
        kubernetes.expose("shop/web", &[near.address(), (pods[0], far_port as u16).into()]);
        for (slice, address, zone) in [
            ("shop/web-0", OWN_ADDRESS.into(), "a"),
            ("shop/web-1", pods[0], "b"),
        ] {
            kubernetes.patch(
                "EndpointSlice",
                slice,
                &json!({"endpoints": [{"addresses": [address], "zone": zone}]}),
            );
        }
        // A node reads the addresses of its machine when it starts.
        let mut ip = Command::new("ip");
        ip.args(["address", "replace", &format!("{OWN_ADDRESS}/32"), "dev", "lo"]);
        program::finish(ip).expecting(0);
        assert_eq!(cluster.node_mut(1).stop(), Some(0));
        cluster.start_stopped();
        let member = cluster.node(1);
        let edge = start_edge(member);
        publish(member);
        for (distribution, expected) in [(json!(null), 10), (json!("PreferClose"), 20)] {
            kubernetes.patch(
                "Service",
                "shop/web",
                &json!({"spec": {"trafficDistribution": distribution}}),
            );
            for node in [member, &edge] {
                wait_for_share(node, &near, expected);
            }
        }
        let verdict = wait_named(member, "zone_imbalance", None).to_string();
        assert!(
            verdict.contains("web.shop.svc") && verdict.contains("no node in b"),
            "{verdict}"
        );

        // Hints can send the requests of one zone to another.
        for (slice, address, zone, hint) in [
            ("shop/web-0", OWN_ADDRESS.into(), "a", "b"),
            ("shop/web-1", pods[0], "b", "a"),
        ] {
            let endpoint =
                json!({"addresses": [address], "zone": zone, "hints": {"forZones": [{"name": hint}]}});
            kubernetes.patch("EndpointSlice", slice, &json!({"endpoints": [endpoint]}));
        }
        for node in [member, &edge] {
            wait_for_share(node, &near, 0);
        }
    });
}

/// Waits until `origin` gets so many of 20 requests, and all of them are served.
#[track_caller]
fn wait_for_share(node: &Node, origin: &Origin, expected: usize) {
    eventually(DEADLINE, &format!("{expected} of 20 requests stay"), || {
        let before = origin.hits();
        let served = (0..20).filter(|_| node.fetch("/web").status == 200).count();
        let seen = (served, origin.hits() - before);
        (seen == (20, expected)).then_some(()).ok_or(format!("{seen:?}"))
    });
}

#[test]
#[ignore = "needs Kubernetes"]
fn a_node_finds_its_zone_in_its_own_namespace_although_the_controller_omits_that() {
    const OWN_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 245, 0, 78);
    let settings = [
        ("kubernetes_namespaces", "shop"),
        ("kubernetes_own_namespace", "gateway"),
    ];
    with_troop(1, &settings, |kubernetes, cluster| {
        let mut ip = Command::new("ip");
        ip.args(["address", "replace", &format!("{OWN_ADDRESS}/32"), "dev", "lo"]);
        program::finish(ip).expecting(0);
        assert_eq!(cluster.node_mut(1).stop(), Some(0));
        cluster.start_stopped();
        let [near, far] = ["near", "far"].map(Origin::on_all_addresses);
        let place = |slice, address: Ipv4Addr, zone| {
            kubernetes.patch(
                "EndpointSlice",
                slice,
                &json!({"endpoints": [{"addresses": [address], "zone": zone}]}),
            );
        };
        // An address that the machine gets after the node's start is not the node's own.
        let mut ip = Command::new("ip");
        ip.args(["address", "replace", "10.245.0.79/32", "dev", "lo"]);
        program::finish(ip).expecting(0);
        kubernetes.expose("shop/web", &[near.address(), far.address()]);
        place("shop/web-0", Ipv4Addr::new(10, 245, 0, 79), "a");
        place("shop/web-1", Ipv4Addr::new(10, 245, 0, 79), "b");
        kubernetes.patch(
            "Service",
            "shop/web",
            &json!({"spec": {"trafficDistribution": "PreferClose"}}),
        );
        let node = cluster.node(1);
        publish(node);
        assert!(
            wait_named(node, "zone_missing", Some(node.id()))
                .to_string()
                .contains("web.shop.svc")
        );

        kubernetes.expose("gateway/troop", &[near.address()]);
        place("gateway/troop-0", OWN_ADDRESS, "a");
        wait_for_share(node, &near, 20);
    });
}
