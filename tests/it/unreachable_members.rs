//! Connections to a dead member are retried with backoff, and it is reconnected soon after its restart.

use std::{
    net::TcpListener,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};
use troop_tests::{
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
};

/// How long reconnection attempts are counted.
const PERIOD: Duration = Duration::from_secs(5);
/// A backoff of a second, on a busy machine.
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Each kind of connection between two members is tried about once a second.
const ATTEMPTS_PER_SECOND: u64 = 12;

/// Counts connections and closes each at once.
fn counting_listener(listener: TcpListener) -> Arc<AtomicU64> {
    let attempts = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&attempts);
    thread::spawn(move || {
        for _connection in listener.incoming().flatten() {
            counted.fetch_add(1, Ordering::Relaxed);
        }
    });
    attempts
}

#[test]
fn reconnecting_to_a_dead_member_backs_off() {
    with_cluster(3, |cluster| {
        let leader = cluster.leader();
        let down = cluster.others(leader)[0];
        let id = cluster.node(down).id();
        cluster.node_mut(down).kill();
        // The port stays taken, so the node cannot restart and is removed at the end.
        let listener = TcpListener::bind(cluster.node(down).addresses().peer).expect("the port is free");
        let attempts = counting_listener(listener);
        thread::sleep(Duration::from_secs(1));
        let begun = Instant::now();
        let (before, cpu) = (attempts.load(Ordering::Relaxed), cluster.node(leader).cpu_time());
        thread::sleep(PERIOD);
        let attempts = attempts.load(Ordering::Relaxed) - before;
        let cpu = cluster.node(leader).cpu_time() - cpu;
        // A busy machine may wake this thread late.
        let took = begun.elapsed();
        println!("{attempts} attempts and {cpu:?} of processor time in {took:?}");
        assert!(
            attempts <= ATTEMPTS_PER_SECOND * took.as_secs(),
            "{attempts} attempts in {took:?}"
        );
        assert!(attempts > 0, "no attempts");
        assert!(cpu < took / 2, "{cpu:?} in {took:?}");
        eventually(DEADLINE, "the leader says so", || {
            let log = cluster.node(leader).log();
            if log.contains("cannot reach a member") {
                Ok(())
            } else {
                Err(log)
            }
        });
        cluster.node(leader).admin().remove_member(id);
        cluster.exclude(down);
    });
}

#[test]
fn a_returning_member_is_reconnected_quickly() {
    with_cluster(3, |cluster| {
        let leader = cluster.leader();
        let stopped = cluster.others(leader)[0];
        // The second pause is long enough for the backoff to reach its maximum.
        let [at_once, later] = [Duration::ZERO, Duration::from_secs(3)].map(|pause| {
            cluster.node_mut(stopped).kill();
            thread::sleep(pause);
            let begun = Instant::now();
            cluster.node_mut(stopped).start();
            cluster.node_mut(stopped).wait_healthy();
            begun.elapsed()
        });
        println!("healthy after {at_once:?} and {later:?}");
        assert!(later < 2 * at_once + BACKOFF_MAX, "{at_once:?} {later:?}");
    });
}
