//! Whatever clients, backends and Admin clients send, a node stays within `memory_limit`, and keeps serving an ordinary
//! client. The oracle is the kernel's count of the node's memory.
//!
//! If `TROOP_PROPERTY_CGROUP` names the directory of a cgroup, the nodes run in it, so that its limit is a real cap.

mod loads;

use loads::{Load, Targets};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::json;
use std::{
    env, fs,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};
use tokio::runtime::Runtime;
use troop_tests::{
    node::Node,
    origin::Origin,
    permits::ProcessPermits,
    ports,
    seeds::seeds,
    wire::{self, Request},
};

#[test]
fn a_node_stays_within_its_memory_limit_and_serves_an_ordinary_client() {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).unwrap();
    let _permit = ProcessPermits::take(1);
    let (kinds, of_proxy) = (Load::ALL.len() as u64, Load::of_proxy());
    for seed in seeds(kinds) {
        let mut random = StdRng::seed_from_u64(seed);
        // The first seeds run each load alone and at its full size. Later ones add a second load.
        let first = Load::ALL[(seed % kinds) as usize];
        if seed <= kinds {
            check(seed, &[(first, 100)]);
        } else {
            let second = of_proxy[random.random_range(0..of_proxy.len())];
            check(
                seed,
                &[first, second].map(|load| (load, random.random_range(10..=100))),
            );
        }
    }
}

#[test]
fn lists_of_invalid_entries_get_a_short_refusal_within_the_limit() {
    let _permit = ProcessPermits::take(1);
    check(8, &[(Load::InvalidLists, 100)]);
}

/// Runs the loads at the same time, each at the given percentage of its full size.
fn check(seed: u64, loads: &[(Load, usize)]) {
    let limit_mib = loads.iter().map(|(load, _)| load.limit_mib()).max().unwrap();
    let round = format!("TROOP_PROPERTY_SEED={seed}, {loads:?} with {limit_mib} MiB");
    println!("{round}");
    let (origin, runtime) = (Origin::start("origin"), Runtime::new().unwrap());
    let (proxy, tls) = (ports::free(), ports::free());
    let node = start_node(limit_mib, &format!("{proxy} http2, {tls} ssl"));
    let targets = Targets {
        proxy,
        tls,
        admin: node.admin().address(),
        config: runtime.block_on(loads::start_backends(origin.address())),
    };
    node.admin().post("/config", &targets.config).expecting(201);

    let peak_kib = watch_memory(node.pid());
    let start = |&(load, percent): &(Load, usize)| runtime.spawn(load.run(percent, targets.clone()));
    let running = Vec::from_iter(loads.iter().map(start));
    loop {
        let has_ended = running.iter().all(|load| load.is_finished());
        let peak_mib = peak_kib.load(Relaxed) >> 10;
        assert!(peak_mib < limit_mib, "{round}: the node used {peak_mib} MiB");
        for request in [
            Request::get("/ordinary"),
            Request::new("POST", "/ordinary").body(vec![b'x'; 40_000]),
        ] {
            let status = wire::send(proxy, &request).map(|response| response.status);
            assert!(
                matches!(status, Ok(200)),
                "{round}: an ordinary client got {status:?}"
            );
        }
        let status = node
            .admin()
            .post("/consumers?dry_run=1", &json!({"username": "ordinary"}))
            .status;
        assert!(status < 300, "{round}: an ordinary Admin client got {status}");
        if has_ended {
            println!("the peak was {peak_mib} MiB");
            break;
        }
        thread::sleep(Duration::from_millis(50));
    }
    for load in running {
        runtime.block_on(load).expect(&round);
    }
}

fn start_node(limit_mib: u64, proxy_listen: &str) -> Node {
    let limit = format!("{limit_mib}m");
    let settings = [
        ("memory_limit", &*limit),
        ("proxy_listen", proxy_listen),
        ("workers", "2"),
        // A debug build lags under these loads, and would shed the ordinary client's requests for that reason.
        ("overload_lag", "0"),
    ];
    let mut node = Node::new("limited", &settings);
    match env::var_os("TROOP_PROPERTY_CGROUP") {
        Some(cgroup) => {
            let mut shell = Command::new("/bin/sh");
            shell
                .args(["-c", r#"echo $$ > "$0/cgroup.procs" && exec "$@""#])
                .arg(cgroup);
            node.start_under(shell);
        }
        None => node.start(),
    }
    node.wait_healthy();
    node
}

/// Returns the highest anonymous memory of a process so far, in KiB. It is updated until the result is dropped.
fn watch_memory(pid: u32) -> Arc<AtomicU64> {
    let peak = Arc::new(AtomicU64::new(
        used_kib(pid).expect("the node's memory can be read"),
    ));
    let watched = Arc::downgrade(&peak);
    thread::spawn(move || {
        while let Some((peak, used)) = watched.upgrade().zip(used_kib(pid)) {
            peak.fetch_max(used, Relaxed);
            thread::sleep(Duration::from_millis(5));
        }
    });
    peak
}

fn used_kib(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status
        .split_once("RssAnon:")?
        .1
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}
