//! Nodes are killed, and the configuration changes, while clients write and send requests.

use serde_json::json;
use std::{
    net::SocketAddr,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};
use troop_tests::{
    admin::Admin,
    background::while_repeating,
    cluster::{Cluster, with_cluster},
    deadline::{DEADLINE, eventually},
    load::LoadGenerator,
    origin::Origin,
    wire::Request,
};

const WRITERS: usize = 6;
/// How often each node is killed.
const ROUNDS: usize = 2;
/// Writes that succeed while a node is down.
const CREATED_MIN: usize = 20;

/// The outcome of a write as the client sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// 201.
    Created,
    /// 503: the change was not made.
    Refused,
    /// 504, or no response.
    Unknown,
}

#[test]
fn write_responses_are_correct_while_nodes_are_killed() {
    with_cluster(3, |cluster| {
        let addresses: Vec<SocketAddr> = (1..=3).map(|n| cluster.node(n).addresses().admin).collect();
        let (next, created) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let outcomes = Mutex::new(Vec::new());
        let writers = (0..WRITERS).map(|writer| {
            let (admin, next, created, outcomes) =
                (Admin::at(addresses[writer % 3]), &next, &created, &outcomes);
            move || {
                let name = format!("s{}", next.fetch_add(1, Ordering::Relaxed));
                let outcome = create(admin, &name);
                outcomes.lock().expect("no writer panics").push((name, outcome));
                created.fetch_add(usize::from(outcome == Outcome::Created), Ordering::Relaxed);
            }
        });
        while_repeating(writers, || {
            for round in 0..3 * ROUNDS {
                kill_and_restart(cluster, round % 3 + 1, &created);
            }
        });
        cluster.start_stopped();
        let outcomes = outcomes.into_inner().expect("no writer panics");
        let count = |wanted: Outcome| outcomes.iter().filter(|(_, outcome)| *outcome == wanted).count();
        println!(
            "created {}, refused {}, unknown {}",
            count(Outcome::Created),
            count(Outcome::Refused),
            count(Outcome::Unknown)
        );
        for (name, outcome) in outcomes {
            let status = || cluster.node(1).admin().get(&format!("/services/{name}")).status;
            match outcome {
                Outcome::Created => assert_eq!(status(), 200, "{name} was acknowledged and is lost"),
                Outcome::Refused => assert_eq!(status(), 404, "{name} was refused and is there"),
                Outcome::Unknown => {}
            }
        }
    });
}

fn create(admin: Admin, name: &str) -> Outcome {
    let request = Request::new("POST", "/services").json(&json!({"name": name, "host": "a.test"}));
    match admin.try_send(&request) {
        Ok(response) => match response.status {
            201 => Outcome::Created,
            503 => Outcome::Refused,
            504 => Outcome::Unknown,
            _ => panic!("{name}: {response:?}"),
        },
        // Without a pause, the writer would use up names while the node is down.
        Err(_) => {
            thread::sleep(Duration::from_millis(50));
            Outcome::Unknown
        }
    }
}

/// Kills a node, waits until the others have accepted more writes, and restarts it.
fn kill_and_restart(cluster: &mut Cluster, n: usize, created: &AtomicUsize) {
    cluster.node_mut(n).kill();
    let before = created.load(Ordering::Relaxed);
    eventually(DEADLINE, "writes continue", || {
        let now = created.load(Ordering::Relaxed);
        if now >= before + CREATED_MIN {
            Ok(())
        } else {
            Err(now - before)
        }
    });
    cluster.node_mut(n).start();
    cluster.node_mut(n).wait_healthy();
}

#[test]
fn configuration_changes_fail_no_request() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        cluster.node(1).admin().publish("echo", origin.address(), "/echo");
        let targets: Vec<SocketAddr> = (1..=3).map(|n| cluster.node(n).addresses().proxy).collect();
        let load = LoadGenerator::start(&targets, "/echo", Duration::from_millis(5));
        for round in 0..60 {
            let admin = cluster.node(round % 3 + 1).admin();
            let name = format!("s{round}");
            admin.publish(&name, origin.address(), &format!("/echo/{name}"));
            // The route under load changes too, but still matches.
            let paths = json!({"paths": ["/echo", format!("/other{round}")], "tags": [name]});
            admin.patch("/routes/echo", &paths).expecting(200);
            admin
                .patch("/services/echo", &json!({"retries": round % 5}))
                .expecting(200);
            admin.delete(&format!("/routes/{name}")).expecting(204);
        }
        for (address, stats) in load.finish() {
            assert!(stats.sent > 0 && stats.failed == 0, "{address}: {stats:?}");
        }
    });
}
