//! Guarded changes on three nodes under traffic.

use serde_json::{Value, json};
use std::{
    fs,
    hash::{BuildHasher as _, RandomState},
    net::SocketAddr,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};
use tempfile::TempDir;
use troop_tests::{
    background::while_repeating,
    cluster::{Cluster, with_cluster},
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    ports, program,
    response::Response,
    wire::{Connection, Request},
};

/// From the change to the undo, although the leader is killed meanwhile.
const UNDONE_WITHIN: Duration = Duration::from_secs(15);
/// Requests of a route before its change.
const BASELINE: usize = 60;

/// Sends requests for `paths` in turn to the proxies of all nodes while `test` runs. A random tenth of them
/// gets 500 from the origin.
fn under_traffic<T>(cluster: &mut Cluster, paths: &[String], test: impl FnOnce(&mut Cluster) -> T) -> T {
    let answered = &AtomicUsize::new(0);
    let client = |proxy: SocketAddr| {
        let (mut sent, mut connection) = (0, None);
        move || {
            let fails = RandomState::new().hash_one(sent).is_multiple_of(10);
            let request = Request::get(&paths[sent % paths.len()])
                .header("X-Response-Status", if fails { "500" } else { "200" })
                .header("apikey", "secret");
            // The node may have been killed.
            let open = connection.take().or_else(|| Connection::open(proxy).ok());
            connection = open.and_then(|mut open| open.exchange(&request).ok().map(|_| open));
            answered.fetch_add(usize::from(connection.is_some()), Ordering::Relaxed);
            sent += 1;
            thread::sleep(Duration::from_millis(if paths.len() > 10 { 4 } else { 20 }));
        }
    };
    let numbers = cluster.numbers().into_iter();
    let clients: Vec<_> = numbers
        .map(|n| client(cluster.node(n).addresses().proxy))
        .collect();
    while_repeating(clients, || {
        // A deadline for each round, because a busy machine takes minutes for all.
        for round in 1..=BASELINE {
            eventually(DEADLINE, "every route gets a request", || {
                let count = answered.load(Ordering::Relaxed);
                if count >= round * paths.len() {
                    Ok(())
                } else {
                    Err(count)
                }
            });
        }
        test(cluster)
    })
}

fn guard_of(response: &Response) -> String {
    response.required_header("X-Troop-Guard").to_owned()
}

/// The guard when it has ended.
fn ended(node: &Node, revision: &str) -> Value {
    // The leader judges all guards in each round. With a hundred of them, a debug build on a busy machine needs minutes.
    eventually(DEADLINE + Duration::from_secs(300), "the guard ends", || {
        let request = Request::get(&format!("/troop/guards/{revision}"));
        let response = node
            .admin()
            .try_send(&request)
            .map_err(|error| error.to_string())?;
        let guard = response.json();
        if guard["ended_revision"].is_u64() {
            return Ok(guard);
        }
        thread::sleep(Duration::from_millis(200));
        Err(guard.to_string())
    })
}

#[track_caller]
fn check(guard: &Value, state: &str, reason: &str) {
    let has_reason = guard["reason"].as_str().is_some_and(|text| text.contains(reason));
    assert!(guard["state"] == state && has_reason, "{guard}");
}

fn undos(node: &Node) -> Vec<Value> {
    let mut history = node.admin().get("/troop/history").expecting(200).json();
    let entries = history["data"].as_array_mut().expect("a list").drain(..);
    entries.filter(|entry| entry["actor"] == "troop").collect()
}

#[test]
fn a_change_to_a_dead_port_is_undone_once_within_15_seconds_though_the_leader_is_killed() {
    let (origin, dir) = (
        Origin::start("origin"),
        TempDir::new().expect("a temporary directory"),
    );
    let file = dir.path().join("dead.yaml");
    let document = json!({"_format_version": "3.0", "services": [{
        "name": "orders", "url": format!("http://{}", ports::free()),
        "routes": [{"name": "orders", "paths": ["/orders"]}],
    }]});
    fs::write(&file, document.to_string()).expect("the file can be written");
    with_cluster(3, |cluster| {
        cluster
            .node(1)
            .admin()
            .publish("orders", origin.address(), "/orders");
        under_traffic(cluster, &["/orders".to_owned()], |cluster| {
            let leader = cluster.leader();
            let other = cluster.others(leader)[0];
            let [first, second] = [leader, other].map(|n| cluster.node(n).addresses().admin);
            let (admins, path) = (format!("{first},{second}"), file.display().to_string());
            let applying = thread::spawn(move || {
                program::run(&["config", "apply", &path, "--guard", "2m", "--admin", &admins])
            });
            let changed = eventually(DEADLINE, "the change is made", || {
                let before = Instant::now();
                let guards = cluster.node(other).admin().get("/troop/guards").json();
                guards["data"].get(0).map(|_| before).ok_or("no guard")
            });
            cluster.node_mut(leader).kill();
            let node = cluster.node(other);
            let listed = node.admin().get("/troop/guards").json();
            let guard = ended(node, &listed["data"][0]["revision"].to_string());
            let took = changed.elapsed();
            let applied = applying.join().expect("the command ends");
            println!("undone after {took:?}: {applied:?}");
            check(&guard, "undone", "got 502");
            let undos = undos(node);
            assert_eq!(
                (undos.len(), &undos[0]["revision"]),
                (1, &guard["ended_revision"])
            );
            assert!(
                undos[0]["comment"].to_string().contains("refuses connections"),
                "{undos:?}"
            );
            eventually(DEADLINE, "the route works again", || {
                match node.fetch("/orders").status {
                    200 => Ok(()),
                    status => Err(status),
                }
            });
            // If the leader died before its response, the command does not know that the change was made.
            if applied.stdout.contains("at revision") {
                assert!(applied.expecting(10).stderr.contains("was undone at revision"));
            }
            assert!(took < UNDONE_WITHIN, "{took:?}");
        });
    });
}

#[test]
fn a_harmless_change_stays_100_times_of_100_under_a_steady_error_rate() {
    let origin = Origin::start("origin");
    let names: Vec<String> = (0..100).map(|n| format!("s{n:02}")).collect();
    let paths: Vec<String> = names.iter().map(|name| format!("/{name}")).collect();
    let service = |name: &String| {
        let route = json!({"name": name, "paths": [format!("/{name}")]});
        json!({"name": name, "url": format!("http://{}", origin.address()), "routes": [route]})
    };
    let document =
        json!({"_format_version": "3.0", "services": names.iter().map(service).collect::<Vec<_>>()});
    with_cluster(3, |cluster| {
        cluster
            .node(1)
            .admin()
            .post("/config?wait=all", &document)
            .expecting(201);
        under_traffic(cluster, &paths, |cluster| {
            let change = |(at, name): (usize, &String)| {
                let admin = cluster.node(at % 3 + 1).admin();
                let path = format!("/services/{name}?guard=20s");
                guard_of(
                    &admin
                        .patch(&path, &json!({"read_timeout": 50_000}))
                        .expecting(200),
                )
            };
            let revisions: Vec<String> = names.iter().enumerate().map(change).collect();
            let guards: Vec<Value> = revisions.iter().map(|at| ended(cluster.node(1), at)).collect();
            let count = |state: &str| guards.iter().filter(|guard| guard["state"] == state).count();
            let (passed, unjudged) = (count("passed"), count("inconclusive"));
            println!(
                "{passed} passed, {unjudged} had too little traffic: {}",
                guards[0]
            );
            // A busy machine sends few requests.
            assert_eq!(passed + unjudged, 100, "{guards:?}");
            let has_errors = |guard: &Value| guard["traffic"]["after"]["status_5xx"].as_u64() > Some(0);
            assert!(guards.iter().any(has_errors), "{guards:?}");
            assert_eq!(undos(cluster.node(1)), Vec::<Value>::new());
        });
    });
}

#[test]
fn an_unconfirmed_change_is_undone_after_a_crash_of_all_nodes_and_a_confirmed_one_stays() {
    with_cluster(3, |cluster| {
        let create = |name: &str, within: &str| {
            let (path, service) = (
                format!("/services?confirm_within={within}"),
                json!({"name": name, "host": "h"}),
            );
            guard_of(&cluster.node(1).admin().post(&path, &service).expecting(201))
        };
        let (kept, forgotten) = (create("kept", "1h"), create("forgotten", "8s"));
        cluster.kill_all();
        cluster.start_stopped();
        let followed = cluster
            .node(2)
            .run_command(&["rollout", "follow", &forgotten])
            .expecting(10);
        assert!(
            followed.stderr.contains("not confirmed within 8 s"),
            "{followed:?}"
        );
        cluster
            .node(3)
            .run_command(&["rollout", "confirm", &kept])
            .expecting(0);
        let node = cluster.node(1);
        node.admin().get("/services/forgotten").expecting(404);
        node.admin().get("/services/kept").expecting(200);
        let listed = node.run_command(&["rollout", "list"]).expecting(0).stdout;
        assert!(
            listed.contains("undone") && listed.contains("confirmed by"),
            "{listed}"
        );
        let line = format!("/troop/guards/{forgotten}/undo");
        eventually(DEADLINE, "the leader has logged the undo", || {
            let logs = (1..=3).map(|n| cluster.node(n).admin().get("/troop/audit").text());
            logs.collect::<String>()
                .contains(&line)
                .then_some(())
                .ok_or("no line")
        });
    });
}

#[test]
fn guards_work_while_a_member_is_down() {
    with_cluster(3, |cluster| {
        let leader = cluster.leader();
        let (admin, other) = (cluster.node(leader).admin(), cluster.others(leader)[0]);
        cluster.node_mut(other).kill();
        let created = admin.post("/services?confirm_within=1h", &json!({"host": "h"}));
        let made = guard_of(&created.expecting(201));
        cluster.start_stopped();
        admin
            .post(&format!("/troop/guards/{made}/confirm"), &json!({}))
            .expecting(200);
    });
}

#[test]
fn a_guard_that_a_backup_brings_back_undoes_nothing() {
    let dir = TempDir::new().expect("a temporary directory");
    let file = dir.path().join("a.snapshot").display().to_string();
    let mut lost = Node::single(&[]);
    let service = json!({"name": "s", "host": "h"});
    let made = guard_of(
        &lost
            .admin()
            .post("/services?confirm_within=1h", &service)
            .expecting(201),
    );
    lost.run_command(&["snapshot", "save", &file]).expecting(0);
    lost.kill();
    drop(lost);
    let mut restored = Node::new("restored", &[]);
    restored
        .run_with_settings("snapshot restore", &[&file])
        .expecting(0);
    restored.start();
    restored.wait_healthy();
    check(
        &ended(&restored, &made),
        "inconclusive",
        "the cluster was restored",
    );
    restored.admin().get("/services/s").expecting(200);
}
