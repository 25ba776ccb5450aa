//! Sentinel and Cluster: no request fails while another server takes over, and the limits hold afterwards.

use super::{admitted, get, limit, login, user};
use serde_json::{Value, json};
use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    thread,
};
use troop_tests::{
    deadline::{DEADLINE, LOOK_INTERVAL, eventually},
    node::Node,
    origin::Origin,
    ports,
    redis::{Program, Redis},
    redis_groups::{PRIMARY, Watched, start_cluster, wait_for, wait_replicated},
};

/// Those of the manual.
const RIGHTS: &str = "~ratelimit:* +eval +incr +expire +get +incrby";

/// Their counters are spread over all members of a cluster.
const CLIENTS: usize = 20;

/// `/busy` and `/synced` have limits that are never reached, `/small` one of 5.
fn limits(node: &Node, origin: &Origin, redis: &Value) {
    let many = 1_000_000;
    for (name, most, sync_rate) in [("busy", many, -1.0), ("synced", many, 0.1), ("small", 5, -1.0)] {
        let config = json!({
            "month": most, "year": most, "limit_by": "header", "header_name": "X-Client",
            "sync_rate": sync_rate, "redis": redis,
        });
        limit(node, origin, name, "rate-limiting", config);
    }
}

/// Sends requests before, during and after `change`. All must be admitted.
fn under_load(node: &Node, change: impl FnOnce()) {
    let (sent, is_over) = (AtomicUsize::new(0), AtomicBool::new(false));
    let send = |name: &str| {
        while !is_over.load(Relaxed) {
            let client = sent.fetch_add(1, Relaxed) % CLIENTS;
            assert_eq!(get(node, name, &client.to_string()).status, 200, "{}", node.log());
            thread::sleep(LOOK_INTERVAL);
        }
    };
    let wait_for_requests = || {
        let enough = sent.load(Relaxed) + 2 * CLIENTS;
        let is_enough = || (sent.load(Relaxed) >= enough).then_some(()).ok_or("fewer");
        eventually(DEADLINE, "requests are sent", is_enough);
    };
    thread::scope(|scope| {
        for name in ["busy", "busy", "synced"] {
            scope.spawn(move || send(name));
        }
        let changed = catch_unwind(AssertUnwindSafe(|| {
            wait_for_requests();
            change();
            wait_for_requests();
        }));
        is_over.store(true, Relaxed);
        changed.unwrap_or_else(|panic| resume_unwind(panic));
    });
}

/// Waits until the replica has all that the primary has now.
fn replicate(primary: &Redis, replica: &Redis) {
    // The tag belongs to the first member of a cluster.
    primary.command(&["SET", "{b}", "replicated"]);
    wait_for(replica, &["KEYS", "{b}"], "{b}");
}

/// Waits until a server counts requests of both modes.
fn wait_counting(server: &Redis) {
    wait_for(server, &["ROLE"], "master");
    server.command(&["CONFIG", "RESETSTAT"]);
    // Replicas run the commands within scripts, but no scripts.
    for command in ["cmdstat_eval:", "cmdstat_incr:", "cmdstat_incrby:"] {
        wait_for(server, &["INFO", "commandstats"], command);
    }
}

fn check_sentinel(program: Program, fail_over: impl FnOnce(&mut Watched)) {
    let (node, origin) = (Node::single(&[]), Origin::start("a"));
    let directory = tempfile::tempdir().expect("a directory");
    let mut group = Watched::start(program, directory.path(), &user(RIGHTS));
    let sentinels = group.sentinels.iter().map(|sentinel| sentinel.port);
    // Nobody listens on the first.
    let sentinels = [ports::free().port()].into_iter().chain(sentinels);
    let sentinels: Value = sentinels
        .map(|port| json!({"host": "127.0.0.1", "port": port}))
        .collect();
    let redis = login(json!({
        "sentinel_master": PRIMARY, "sentinel_role": "master", "sentinel_nodes": sentinels,
        "sentinel_username": "asker", "sentinel_password": "asks",
    }));
    limits(&node, &origin, &redis);
    assert_eq!(admitted(&node, "small", 3), 3);
    replicate(&group.primary, &group.replica);
    under_load(&node, || {
        fail_over(&mut group);
        wait_counting(&group.replica);
        // The node keeps the primary that it knows.
        group.sentinels.clear();
    });
    assert_eq!(admitted(&node, "small", 5), 2);
    assert_eq!(group.replica.command(&["ACL", "LOG"]).trim(), "");
}

fn crash(group: &mut Watched) {
    group.primary.kill();
    group.sentinels[0].kill();
}

#[test]
#[ignore = "needs Redis"]
fn sentinels_replace_a_primary_that_died() {
    check_sentinel(Program::Redis, crash);
}

#[test]
#[ignore = "needs Valkey"]
fn sentinels_replace_a_primary_that_died_in_valkey() {
    check_sentinel(Program::Valkey, crash);
}

#[test]
#[ignore = "needs Redis"]
fn sentinels_replace_a_primary_that_hangs() {
    check_sentinel(Program::Redis, |group| group.primary.freeze());
}

#[test]
#[ignore = "needs Redis"]
fn sentinels_replace_a_primary_that_works() {
    check_sentinel(Program::Redis, |group| {
        wait_for(&group.sentinels[1], &["SENTINEL", "FAILOVER", PRIMARY], "OK");
    });
}

/// Moves a counter of `/small` to another member, and has it used while its slot is on its way.
fn migrate(node: &Node, members: &[Redis]) {
    assert_eq!(get(node, "small", "moved").status, 200);
    let mut keys = members
        .iter()
        .map(|member| member.command(&["KEYS", "*:moved:*:year"]));
    let (at, key) = keys
        .by_ref()
        .enumerate()
        .find(|(_, key)| !key.trim().is_empty())
        .expect("a key");
    let (from, to, key) = (&members[at], &members[(at + 1) % 3], key.trim());
    let slot = from.command(&["CLUSTER", "KEYSLOT", key]);
    let id = |member: &Redis| member.command(&["CLUSTER", "MYID"]);
    let set = |member: &Redis, state: &str, other: &Redis| {
        wait_for(
            member,
            &["CLUSTER", "SETSLOT", slot.trim(), state, id(other).trim()],
            "OK",
        );
    };
    set(to, "IMPORTING", from);
    set(from, "MIGRATING", to);
    for key in from
        .command(&["CLUSTER", "GETKEYSINSLOT", slot.trim(), "100"])
        .lines()
    {
        from.command(&["MIGRATE", "127.0.0.1", &to.port.to_string(), key, "0", "60000"]);
    }
    let remaining = || {
        get(node, "small", "moved")
            .required_header("X-RateLimit-Remaining-Year")
            .to_owned()
    };
    assert_eq!(remaining(), "3");
    set(to, "NODE", to);
    set(from, "NODE", to);
    assert_eq!(remaining(), "2");
    assert_eq!(to.command(&["GET", key]).trim(), "3");
}

/// The replica, which is the first seed, takes over by plan and then fails. No member is elected twice: within two node
/// timeouts of an election, Redis 7.0 takes its votes for those of the next, and the other members never accept that.
fn check_cluster(program: Program, rights: &str, seeds: usize, fail: fn(&mut Redis)) {
    let (node, origin) = (Node::single(&[]), Origin::start("a"));
    let directory = tempfile::tempdir().expect("a directory");
    let rights = format!("{RIGHTS} {rights}");
    let mut members = start_cluster(program, directory.path(), &user(&rights));
    let seeds = [3, 1][..seeds]
        .iter()
        .map(|seed| json!({"ip": "127.0.0.1", "port": members[*seed].port}));
    limits(
        &node,
        &origin,
        &login(json!({"cluster_nodes": seeds.collect::<Value>()})),
    );
    migrate(&node, &members);
    let use_small = |requests: usize| -> Vec<usize> {
        let admits = |client: usize| get(&node, "small", &client.to_string()).status == 200;
        (0..CLIENTS)
            .map(|client| (0..requests).filter(|_| admits(client)).count())
            .collect()
    };
    assert_eq!(use_small(3), [3; CLIENTS]);
    replicate(&members[0], &members[3]);
    under_load(&node, || {
        eventually(DEADLINE, "a planned failover", || {
            members[3].command(&["CLUSTER", "FAILOVER"]);
            thread::sleep(10 * LOOK_INTERVAL);
            let role = members[3].command(&["ROLE"]);
            if role.starts_with("master") {
                Ok(())
            } else {
                Err(role)
            }
        });
        wait_counting(&members[3]);
        wait_replicated(&members, 3);
        fail(&mut members[3]);
        wait_counting(&members[0]);
    });
    assert_eq!(use_small(4), [2; CLIENTS]);
}

#[test]
#[ignore = "needs Redis"]
fn a_cluster_moves_slots_and_replaces_the_only_member_that_was_configured() {
    check_cluster(Program::Redis, "+cluster|slots +asking", 1, Redis::kill);
}

#[test]
#[ignore = "needs Redis"]
fn a_cluster_replaces_a_member_that_hangs() {
    check_cluster(Program::Redis, "+cluster|slots +asking", 1, |member| {
        member.freeze()
    });
}

#[test]
#[ignore = "needs Valkey"]
fn a_cluster_moves_slots_and_replaces_a_member_in_valkey() {
    check_cluster(Program::Valkey, "+cluster|slots +asking", 1, Redis::kill);
}

#[test]
#[ignore = "needs Redis"]
fn a_cluster_works_without_the_right_to_read_its_slots() {
    check_cluster(Program::Redis, "+asking", 2, Redis::kill);
}
