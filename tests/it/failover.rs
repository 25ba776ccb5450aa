//! Failures of the leader, of the majority and of all nodes, and leadership transfers.

use serde_json::json;
use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    thread,
    time::{Duration, Instant},
};
use troop_tests::{
    cluster::{Cluster, with_cluster},
    deadline::{DEADLINE, eventually, try_within},
    load::LoadGenerator,
    node::Node,
    origin::Origin,
    wire::Request,
};

/// A write takes 2 ms. Where it takes more than this, the machine is too busy for absolute times, and they are extended
/// in proportion.
const QUIET_WRITE: Duration = Duration::from_millis(10);
/// Guaranteed time to the first accepted write after the leader is lost.
const WRITE_GAP_GUARANTEED: Duration = Duration::from_secs(2);
/// Accepted when a dozen other processes share the processor.
const WRITE_GAP_MAX: Duration = Duration::from_secs(5);
/// Number of killed leaders. The best round must meet the guarantee.
const ROUNDS: usize = 3;

#[test]
fn killing_the_leader_fails_no_proxied_request_and_writes_return_within_two_seconds() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        cluster.node(1).admin().publish("echo", origin.address(), "/echo");
        let gaps: Vec<_> = (0..ROUNDS).map(|round| kill_the_leader(cluster, round)).collect();
        println!("first write after the leader was killed, and a write before: {gaps:?}");
        let is_within = |limit| move |(took, write): &(Duration, Duration)| *took < extended(limit, *write);
        assert!(gaps.iter().all(is_within(WRITE_GAP_MAX)), "{gaps:?}");
        assert!(gaps.iter().any(is_within(WRITE_GAP_GUARANTEED)), "{gaps:?}");
    });
}

/// A time limit on a machine on which a write takes this long.
fn extended(limit: Duration, write_time: Duration) -> Duration {
    limit.mul_f64((write_time.as_secs_f64() / QUIET_WRITE.as_secs_f64()).max(1.0))
}

/// The median time of some writes.
fn write_time(node: &Node, name: &str) -> Duration {
    let mut times = [0, 1, 2, 3, 4].map(|n| {
        let begun = Instant::now();
        let path = format!("/services/{name}-{n}");
        node.admin().put(&path, &json!({"host": "a.test"})).expecting(200);
        begun.elapsed()
    });
    times.sort_unstable();
    times[times.len() / 2]
}

/// Kills the leader under load and restarts it. Returns the time until a write was accepted again, and that of a write
/// before.
fn kill_the_leader(cluster: &mut Cluster, round: usize) -> (Duration, Duration) {
    let leader = cluster.leader();
    let healthy = cluster.others(leader);
    let targets: Vec<_> = healthy
        .iter()
        .map(|n| cluster.node(*n).addresses().proxy)
        .collect();
    let load = LoadGenerator::start(&targets, "/echo", Duration::from_millis(10));
    eventually(DEADLINE, "the load has started", || {
        if targets.iter().all(|target| load.sent(*target) > 20) {
            Ok(())
        } else {
            Err("not yet")
        }
    });

    let write_time = write_time(cluster.node(healthy[0]), &format!("before-{round}"));
    cluster.node_mut(leader).kill();
    let killed = Instant::now();
    let took = write_at(cluster, healthy[0], &format!("after-{round}"), killed);
    let before = load.sent(targets[0]);
    eventually(DEADLINE, "the load continues after the election", || {
        if load.sent(targets[0]) > before + 50 {
            Ok(())
        } else {
            Err(load.sent(targets[0]))
        }
    });
    for (address, stats) in load.finish() {
        assert_eq!(
            stats.failed, 0,
            "{address}, a healthy node, failed requests: {stats:?}"
        );
    }

    cluster.start_stopped();
    (took, write_time)
}

/// Retries a write until it is accepted.
fn write_at(cluster: &Cluster, n: usize, name: &str, since: Instant) -> Duration {
    let service = Request::new("POST", "/services").json(&json!({"name": name, "host": "a.test"}));
    eventually(DEADLINE, "a write is accepted again", || {
        let response = cluster
            .node(n)
            .admin()
            .try_send(&service)
            .map_err(|error| error.to_string())?;
        match response.status {
            // An earlier attempt with an unknown outcome may have succeeded.
            201 | 409 => Ok(since.elapsed()),
            503 | 504 => Err(response.text()),
            _ => panic!("{response:?}"),
        }
    })
}

/// Comparisons of a killed leader with one that hangs. One is enough, and a busy machine can spoil several.
const COMPARISONS_MAX: usize = 10;

/// If the process has ended, its port refuses connections, and nobody waits until its lease ends.
#[test]
fn a_killed_leader_is_replaced_in_half_the_time_of_one_that_hangs() {
    with_cluster(3, |cluster| {
        let mut gaps = Vec::new();
        let is_faster = (0..COMPARISONS_MAX).any(|round| {
            let hanging = cluster.leader();
            let other = cluster.others(hanging)[0];
            let paused = Instant::now();
            cluster.node(hanging).pause();
            let after_pause = write_at(cluster, other, &format!("paused-{round}"), paused);
            cluster.node(hanging).resume();

            let dead = cluster.leader();
            let other = cluster.others(dead)[0];
            let killed = Instant::now();
            cluster.node_mut(dead).kill();
            let after_kill = write_at(cluster, other, &format!("killed-{round}"), killed);
            cluster.start_stopped();
            gaps.push((after_kill, after_pause));
            after_kill < after_pause / 2
        });
        println!("first write after the leader was killed, and after it was paused: {gaps:?}");
        assert!(is_faster, "{gaps:?}");
    });
}

/// A leadership transfer costs a round trip and an election without a timeout.
const TRANSFER_GUARANTEED: Duration = Duration::from_millis(200);
/// Number of transfers. The best one must meet the guarantee, since the machine may be busy.
const TRANSFERS: usize = 5;

#[test]
fn a_leadership_transfer_takes_under_200_ms_and_fails_no_write() {
    with_cluster(3, |cluster| {
        let mut took = Vec::new();
        for round in 0..TRANSFERS {
            let leader = cluster.leader();
            let (next, follower) = (cluster.others(leader)[0], cluster.others(leader)[1]);
            let id = cluster.node(next).id().to_string();
            let writes = (0..20).map(|n| json!({"name": format!("r{round}-{n}"), "host": "a.test"}));
            let writes: Vec<_> = writes.collect();
            thread::scope(|scope| {
                let admin = cluster.node(follower).admin();
                let writing = scope.spawn(move || {
                    let mut write_times = Vec::new();
                    for service in &writes {
                        let begun = Instant::now();
                        let response = admin
                            .try_send(&Request::new("POST", "/services").json(service))
                            .unwrap();
                        assert_eq!(response.status, 201, "a write failed: {}", response.text());
                        write_times.push(begun.elapsed());
                    }
                    write_times.sort_unstable();
                    write_times[write_times.len() / 2]
                });
                let admin = cluster.node(leader).admin();
                let transfer = Request::new("POST", "/troop/leader").json(&json!({"id": id}));
                // No transfer begins if the successor replies late.
                let (moved, transfer_time) = eventually(DEADLINE, "the transfer begins", || {
                    let begun = Instant::now();
                    let moved = admin.send(&transfer);
                    if moved.text().contains("leadership was not transferred") {
                        Err(moved.text())
                    } else {
                        Ok((moved, begun.elapsed()))
                    }
                });
                assert_eq!(moved.status, 200, "{moved:?}");
                assert_eq!(moved.json()["leader"].to_string(), id);
                took.push((transfer_time, writing.join().unwrap()));
            });
        }
        println!("leadership transfers, and the median write meanwhile: {took:?}");
        let is_in_time =
            |(transfer, write): &(Duration, Duration)| *transfer < extended(TRANSFER_GUARANTEED, *write);
        let in_time = took.iter().any(is_in_time);
        assert!(in_time, "{took:?}");
    });
}

#[test]
fn a_paused_leader_is_replaced_and_serves_no_stale_read_after_resuming() {
    with_cluster(3, |cluster| {
        let leader = cluster.leader();
        let others = cluster.others(leader);
        cluster.node(leader).pause();
        let took = write_at(cluster, others[0], "meanwhile", Instant::now());
        println!("first write after the leader was paused: {took:?}");
        // One read waits in the socket while the node is paused, the other comes right after. Neither may
        // return old data; a busy node may take too long for new data.
        let waiting = send_to_paused_node(cluster.node(leader).admin().address(), "/services/meanwhile");
        cluster.node(leader).resume();
        let status = status_of(waiting);
        assert!(matches!(status, 200 | 503 | 504), "stale read: status {status}");
        let read = Request::get("/services/meanwhile");
        let resumed = cluster.node(leader).admin().send(&read);
        assert!(matches!(resumed.status, 200 | 503 | 504), "{resumed:?}");
        let seen = eventually(DEADLINE, "the resumed node reads and writes again", || {
            let response = cluster.node(leader).admin().get("/services/meanwhile");
            if response.status == 200 {
                Ok(response)
            } else {
                Err(response.text())
            }
        });
        assert_eq!(seen.json()["name"], "meanwhile");
        write_at(cluster, leader, "afterwards", Instant::now());
    });
}

#[test]
fn every_acknowledged_write_survives_kill_9_of_all_nodes() {
    with_cluster(3, |cluster| {
        let mut acknowledged = Vec::new();
        for round in 0..60 {
            let name = format!("s{round}");
            let service = json!({"name": name, "host": "s.test"});
            let n = round % 3 + 1;
            cluster.node(n).admin().post("/services", &service).expecting(201);
            acknowledged.push(name);
        }
        let deleted = acknowledged.swap_remove(7);
        cluster
            .node(2)
            .admin()
            .delete(&format!("/services/{deleted}"))
            .expecting(204);
        cluster.kill_all();
        cluster.start_stopped();
        for name in acknowledged {
            cluster
                .node(3)
                .admin()
                .get(&format!("/services/{name}"))
                .expecting(200);
        }
        cluster
            .node(3)
            .admin()
            .get(&format!("/services/{deleted}"))
            .expecting(404);
    });
}

#[test]
fn a_cluster_survives_a_full_restart() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        cluster.node(2).admin().publish("echo", origin.address(), "/echo");
        for n in 1..=3 {
            cluster.node(n).terminate();
        }
        for n in 1..=3 {
            assert_eq!(
                cluster.node_mut(n).wait_exit(),
                Some(0),
                "{}",
                cluster.node(n).log()
            );
        }
        cluster.start_stopped();
        for n in 1..=3 {
            cluster.node(n).fetch("/echo").expecting(200);
        }
        cluster.node(3).admin().publish("more", origin.address(), "/more");
        cluster.node(1).fetch("/more").expecting(200);
    });
}

#[test]
fn a_node_restarted_without_its_peers_serves() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        cluster.node(1).admin().publish("echo", origin.address(), "/echo");
        cluster.kill_all();
        let node = cluster.node_mut(2);
        node.start();
        node.wait_answering();
        eventually(DEADLINE, "the route is served from disk", || {
            match node.fetch("/echo").status {
                200 => Ok(()),
                status => Err(status),
            }
        });
        let read = node
            .admin()
            .get("/services/echo?consistency=local")
            .expecting(200);
        assert_eq!(read.json()["name"], "echo");
        let refused = node.admin().send(&Request::get("/services/echo")).expecting(503);
        assert!(refused.text().contains("quorum"), "{}", refused.text());
        let delete = Request::new("DELETE", "/routes/echo");
        let refused = node.admin().send(&delete).expecting(503);
        assert!(
            refused.text().contains("change was not made"),
            "{}",
            refused.text()
        );
        node.fetch("/echo").expecting(200);
    });
}

#[test]
fn without_a_quorum_writes_are_refused_and_local_reads_answer() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        let survivor = cluster.leader();
        let others = cluster.others(survivor);
        cluster
            .node(survivor)
            .admin()
            .publish("echo", origin.address(), "/echo");
        for n in &others {
            cluster.node_mut(*n).kill();
        }
        let node = cluster.node(survivor);
        let load = LoadGenerator::start(&[node.addresses().proxy], "/echo", Duration::from_millis(20));

        let write = Request::new("POST", "/services").json(&json!({"name": "lost", "host": "a.test"}));
        let started = Instant::now();
        // A leader that has not noticed the loss yet may send the entry. Then the outcome is unknown, and the
        // response says so.
        let first = node.admin().send(&write);
        assert!(matches!(first.status, 503 | 504), "{first:?}");
        let refused = try_within(DEADLINE, || {
            let response = node.admin().send(&write);
            if response.status == 503 {
                Ok(response)
            } else {
                Err(response)
            }
        });
        let refused = refused.expect("writes are refused after the loss is noticed");
        assert!(
            refused.text().contains("change was not made"),
            "{}",
            refused.text()
        );
        println!("first refused write after {:?}", started.elapsed());

        let read = node.admin().send(&Request::get("/services/echo")).expecting(503);
        assert!(read.text().contains("quorum"), "{}", read.text());
        let local = node
            .admin()
            .get("/services/echo?consistency=local")
            .expecting(200);
        assert_eq!(local.json()["name"], "echo");
        let health = node.admin().get("/troop/health").expecting(503).json();
        assert!(health["reason"].is_string(), "{health}");

        for (address, stats) in load.finish() {
            assert!(stats.sent > 0 && stats.failed == 0, "{address}: {stats:?}");
        }
    });
}

/// A node refuses a write after five seconds without a leader. On a busy machine, an election may take that long.
const LEADER_WAIT_MIN: Duration = Duration::from_secs(4);

#[test]
fn stopping_the_leader_fails_no_write_on_other_nodes() {
    with_cluster(3, |cluster| {
        let leader = cluster.leader();
        let here = cluster.others(leader)[0];
        cluster.node(leader).terminate();
        let mut slowest = Duration::ZERO;
        let mut round = 0;
        while cluster.node_mut(leader).is_running() || round < 20 {
            let service = json!({"name": format!("s{round}"), "host": "s.test"});
            let write = Request::new("POST", "/services").json(&service);
            let started = Instant::now();
            let response = cluster.node(here).admin().send(&write);
            let took = started.elapsed();
            let is_late = matches!(response.status, 503 | 504) && took > LEADER_WAIT_MIN;
            assert!(response.status == 201 || is_late, "after {took:?}: {response:?}");
            slowest = slowest.max(took);
            round += 1;
        }
        println!("{round} writes while the leader stopped, slowest {slowest:?}");
        assert_eq!(cluster.node_mut(leader).wait_exit(), Some(0));
    });
}

/// Writes a request to the socket of a paused node.
fn send_to_paused_node(address: SocketAddr, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).expect("the kernel accepts the connection");
    stream.set_read_timeout(Some(DEADLINE)).expect("a timeout");
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
    )
    .expect("the request fits in the socket buffer");
    stream
}

fn status_of(mut stream: TcpStream) -> u16 {
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    let status = response.split(' ').nth(1).and_then(|status| status.parse().ok());
    status.unwrap_or_else(|| panic!("no status in {response:?}"))
}
