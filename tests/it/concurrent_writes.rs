//! Concurrent writers at different nodes.

use serde_json::json;
use std::{
    net::SocketAddr,
    sync::{
        Barrier, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};
use troop_tests::{
    admin::Admin,
    cluster::{Cluster, with_cluster},
    deadline::{DEADLINE, try_within},
    node::Node,
    wire::Request,
};

/// Two writers at different nodes try to create each name.
const NAMES: usize = 100;
/// A writer only waits for the network.
const STACK_BYTES: usize = 256 << 10;

#[test]
fn concurrent_creates_of_a_unique_name_have_exactly_one_winner() {
    with_cluster(3, |cluster| {
        let addresses: Vec<SocketAddr> = (1..=3).map(|n| cluster.node(n).addresses().admin).collect();
        let barrier = Barrier::new(2 * NAMES);
        let started = Instant::now();
        let statuses: Vec<(usize, u16)> = thread::scope(|scope| {
            let writers: Vec<_> = (0..2 * NAMES)
                .map(|writer| {
                    let admin = Admin::at(addresses[(writer / NAMES + writer) % 3]);
                    let barrier = &barrier;
                    let write = move || {
                        barrier.wait();
                        (writer % NAMES, create(admin, writer))
                    };
                    let thread = thread::Builder::new().stack_size(STACK_BYTES);
                    thread.spawn_scoped(scope, write).expect("a thread")
                })
                .collect();
            writers
                .into_iter()
                .map(|writer| writer.join().expect("a writer ends"))
                .collect()
        });
        println!("{} writers took {:?}", 2 * NAMES, started.elapsed());
        for name in 0..NAMES {
            let mut seen: Vec<u16> = statuses
                .iter()
                .filter(|(n, _)| *n == name)
                .map(|(_, status)| *status)
                .collect();
            seen.sort_unstable();
            assert_eq!(seen, [201, 409], "name-{name}");
        }
        assert_eq!(count(cluster, 3), NAMES);
    });
}

/// Repeats the request until its outcome is known. With the key, it is applied once.
fn create(admin: Admin, writer: usize) -> u16 {
    let name = format!("name-{}", writer % NAMES);
    let request = Request::new("POST", "/services")
        .header("Idempotency-Key", &format!("writer-{writer}"))
        .json(&json!({"name": name, "host": "a.test"}));
    let outcome = try_within(DEADLINE, || match admin.try_send(&request) {
        Ok(response) if matches!(response.status, 503 | 504) => {
            // So many writers would keep a busy machine busy.
            thread::sleep(Duration::from_secs(1));
            Err(response.status)
        }
        Ok(response) => Ok(response.status),
        Err(error) => panic!("{name}: {error}"),
    });
    outcome.unwrap_or_else(|status| status)
}

/// Counts the services at a node, page by page.
fn count(cluster: &Cluster, n: usize) -> usize {
    let admin = cluster.node(n).admin();
    let (mut total, mut next) = (0, "/services?size=100".to_owned());
    loop {
        let page = admin.get(&next).expecting(200).json();
        total += page["data"].as_array().map_or(0, Vec::len);
        match page["next"].as_str() {
            Some(path) => next = path.to_owned(),
            None => return total,
        }
    }
}

#[test]
fn concurrent_if_match_changes_of_one_entity_all_succeed() {
    const WRITERS: usize = 8;
    with_cluster(3, |cluster| {
        let service = json!({"name": "shared", "host": "a.test", "tags": []});
        cluster
            .node(1)
            .admin()
            .post("/services?wait=all", &service)
            .expecting(201);
        let cluster = &*cluster;
        let rounds: Vec<usize> = thread::scope(|scope| {
            let writers: Vec<_> = (0..WRITERS)
                .map(|writer| scope.spawn(move || add_tag(cluster, writer)))
                .collect();
            writers
                .into_iter()
                .map(|writer| writer.join().expect("a writer ends"))
                .collect()
        });
        println!("attempts by writer: {rounds:?}");
        let now = cluster
            .node(2)
            .admin()
            .get("/services/shared")
            .expecting(200)
            .json();
        assert_eq!(now["tags"].as_array().map(Vec::len), Some(WRITERS), "{now}");
    });
}

/// Compare-and-swap with `If-Match`: reads, adds a tag, writes, and repeats on a conflict. Returns the number
/// of attempts.
fn add_tag(cluster: &Cluster, writer: usize) -> usize {
    let admin = cluster.node(writer % 3 + 1).admin();
    let mut attempts = 0;
    let done = try_within(DEADLINE + Duration::from_secs(30), || {
        attempts += 1;
        let read = admin
            .get("/services/shared?consistency=linearizable")
            .expecting(200);
        let mut tags = read.json()["tags"].as_array().cloned().unwrap_or_default();
        let own = json!(format!("w{writer}"));
        if tags.contains(&own) {
            // The outcome of the last write was unknown.
            return Ok(());
        }
        tags.push(own);
        let write =
            Request::new("PATCH", "/services/shared").header("If-Match", read.required_header("ETag"));
        match admin.send(&write.json(&json!({"tags": tags}))).status {
            200 => Ok(()),
            status => Err(status),
        }
    });
    assert_eq!(done, Ok(()), "writer {writer}");
    attempts
}

#[test]
fn clients_that_patch_one_entity_through_all_nodes_each_get_their_turn() {
    const CLIENTS: usize = 30;
    const CHANGES: usize = 10;
    with_cluster(3, |cluster| {
        let service = json!({"name": "shared", "host": "a.test"});
        let admins: Vec<Admin> = (1..=3).map(|n| cluster.node(n).admin()).collect();
        admins[0].post("/services?wait=all", &service).expecting(201);
        let (barrier, order) = (Barrier::new(CLIENTS), Mutex::new(Vec::new()));
        thread::scope(|scope| {
            for client in 0..CLIENTS {
                let (admin, barrier, order) = (admins[client % 3], &barrier, &order);
                scope.spawn(move || {
                    barrier.wait();
                    for change in 0..CHANGES {
                        let body = json!({"port": 1 + client * CHANGES + change});
                        admin.patch("/services/shared", &body).expecting(200);
                        order.lock().expect("no client has failed").push(client);
                    }
                });
            }
        });
        let order = order.into_inner().expect("no client has failed");
        let first_half = &order[..order.len() / 2];
        let passed_over: Vec<usize> = (0..CLIENTS)
            .filter(|client| !first_half.contains(client))
            .collect();
        assert!(passed_over.is_empty(), "{passed_over:?} in {order:?}");
    });
}

#[test]
fn a_tagged_file_and_its_rollback_are_applied_while_others_create_consumers_without_pause() {
    let node = Node::single(&[]);
    let service =
        |n| json!({"name": format!("s{n}"), "host": "origin.test", "routes": [{"paths": [format!("/{n}")]}]});
    let document = json!({"_format_version": "3.0", "services": Vec::from_iter((0..500).map(service))});
    let file = node.data_dir().with_file_name("team.json");
    std::fs::write(&file, document.to_string()).expect("a file can be written");
    let (admin, is_done) = (node.admin(), AtomicBool::new(false));
    let (applied, undone) = thread::scope(|scope| {
        scope.spawn(|| {
            let until = Instant::now() + 2 * DEADLINE;
            for n in (0..).take_while(|_| !is_done.load(Relaxed) && Instant::now() < until) {
                admin.post("/consumers", &json!({"username": format!("c{n}")}));
            }
        });
        let file = file.display().to_string();
        let applied = node.run_command(&["config", "apply", &file, "--select-tag", "a", "--output", "json"]);
        let revision = applied.expecting(0).json()["revision"].clone();
        let applied = admin.get("/services/s499").status;
        let undone = admin.post("/troop/history/rollback", &json!({"only": revision}));
        is_done.store(true, Relaxed);
        (applied, undone)
    });
    undone.expecting(200);
    assert_eq!((applied, admin.get("/services/s499").status), (200, 404));
    admin.get("/consumers/c1").expecting(200);
}
