//! With active checks, an address that has failed its probes for two intervals gets no request while another is up, and one
//! that has recovered gets requests again. An address that was never well gets none at all while another is up. That holds
//! through any changes of the upstream, answers of DNS and restarts, which the test makes several times a second.
//!
//! `TROOP_PROPERTY_SEED` names the first seed, and `TROOP_PROPERTY_SECONDS` goes on with further seeds for that long.

mod world;

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, from_value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};
use tokio::{
    runtime::{Builder, Handle},
    task::JoinSet,
    time::{Instant, sleep},
};
use troop_backends::{
    DefaultTls, DnsOptions, HealthChecker, Resolver, TargetEntry, Upstream, upstream::keep_resolved,
};
use troop_balancer::PickInput;
use troop_client::Connector;
use troop_stdx::clock::MonotonicTime;
use troop_test_kit::seeds::seeds;
use uuid::Uuid;
use world::{Fault, NAME, TTL_S, World};

const STEP: Duration = Duration::from_millis(100);
const STEPS: usize = 400;
/// The time for the round trip of a probe.
const MARGIN: Duration = Duration::from_millis(100);
/// The time in which a node learns a new address of the name, even from a slow name server.
const DNS_DELAY: Duration = Duration::from_secs(TTL_S as u64 + 3);
/// The last bytes of the addresses. Targets name the first ones, and the name has some of the others. The targets below
/// `BUSY` seldom change, and the others all the time.
const DIRECT: std::ops::Range<u8> = 1..7;
const BUSY: u8 = 4;
const NAMED: std::ops::Range<u8> = 7..10;

fn ip(number: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, number])
}

/// What the operator has configured.
struct Configuration {
    interval: Duration,
    timeout: Duration,
    algorithm: &'static str,
    /// A number that changes the upstream without changing its meaning.
    version: u32,
    /// The hosts of the targets, each with the time since which it has had a weight, or `None` while it is drained.
    targets: BTreeMap<String, Option<Instant>>,
}

/// The parts of a node that a restart replaces.
struct Node {
    started_at: Instant,
    resolver: Arc<Resolver>,
    checker: Arc<HealthChecker>,
    upstream: Option<Arc<Upstream>>,
    tasks: JoinSet<()>,
}

/// How often the cases occurred that the property is about.
#[derive(Debug, Default)]
struct Coverage {
    changes: usize,
    restarts: usize,
    failed_and_avoided: usize,
    never_well_and_avoided: usize,
    recovered_and_used: usize,
}

impl Configuration {
    fn upstream(&self) -> Value {
        let interval = self.interval.as_secs_f64();
        let active = json!({
            "type": "http", "http_path": "/", "timeout": self.timeout.as_secs_f64(), "concurrency": 10,
            "healthy": {"interval": interval, "successes": 2, "http_statuses": [200]},
            "unhealthy": {"interval": interval, "http_statuses": [503], "http_failures": 2, "tcp_failures": 2, "timeouts": 2},
        });
        json!({
            "id": Uuid::nil(), "name": "u", "algorithm": self.algorithm, "slots": 10 + self.version,
            "healthchecks": {"active": active},
        })
    }

    /// The time after which two probes of a server have ended, even if one was in flight when its state changed.
    fn two_intervals(&self) -> Duration {
        2 * self.interval + self.timeout + MARGIN
    }

    fn change_target(&mut self, host: String, random: &mut StdRng) {
        match self.targets.get(&host) {
            None | Some(None) => _ = self.targets.insert(host, Some(Instant::now())),
            Some(Some(_)) if random.random_bool(0.3) => _ = self.targets.insert(host, None),
            Some(Some(_)) => _ = self.targets.remove(&host),
        }
    }
}

impl Node {
    fn start(world: &World, tls: &Arc<DefaultTls>, configuration: &Configuration) -> Node {
        let dns =
            troop_dns::Resolver::new(Handle::current(), &DnsOptions::default(), Arc::new(world.clone()));
        let dial = {
            let world = world.clone();
            move |address| world.clone().dial(address)
        };
        let mut node = Node {
            started_at: Instant::now(),
            resolver: Arc::new(Resolver {
                endpoints: Arc::default(),
                connector: Connector::new(Arc::clone(&dns), dial.clone()),
                dns,
            }),
            checker: HealthChecker::with_dial(Arc::clone(tls), 100, dial),
            upstream: None,
            tasks: JoinSet::new(),
        };
        node.apply(configuration);
        node
    }

    /// Compiles a new generation of the upstream, as the watcher of the configuration does.
    fn apply(&mut self, configuration: &Configuration) {
        let targets = configuration.targets.iter().map(|(host, since)| {
            let record = json!({
                "id": Uuid::nil(), "upstream": {"id": Uuid::nil()}, "target": format!("{host}:80"),
                "weight": since.map_or(0, |_| 100), "created_at": 1,
            });
            Arc::new(TargetEntry::compile(&from_value(record).expect("a record")).expect("a target"))
        });
        let record = from_value(configuration.upstream()).expect("a record");
        let upstream = Upstream::new(
            &record,
            targets.collect(),
            None,
            self.upstream.as_deref(),
            &self.resolver,
        );
        let upstream = self.upstream.insert(Arc::new(upstream));
        self.tasks.spawn(keep_resolved(
            Arc::downgrade(upstream),
            Arc::clone(&self.resolver),
        ));
        if let Some(checks) = self.checker.follow(upstream) {
            self.tasks.spawn(checks);
        }
    }

    /// Sends enough requests for every address to get one, and returns the addresses that did.
    fn send_requests(&self) -> BTreeSet<IpAddr> {
        let upstream = self.upstream.as_ref().expect("an upstream");
        let backends = upstream.backends();
        let input = PickInput {
            hash: 0,
            tried: &[],
            now: MonotonicTime::default(),
        };
        let mut open = Vec::new();
        let mut reached = BTreeSet::new();
        for _ in 0..NAMED.end {
            let picked = backends.pick(&upstream.shared_backends.cursor, input);
            if let Some(entry) = picked.and_then(|id| backends.entry(id)) {
                open.push(entry.stats.begin_request());
                reached.insert(entry.backend.address.ip());
            }
        }
        reached
    }
}

fn random_fault(random: &mut StdRng) -> Option<Fault> {
    let faults = [Fault::Refuses, Fault::Swallows, Fault::Hangs, Fault::Starts];
    faults.choose(random).copied().filter(|_| random.random_bool(0.5))
}

/// Returns since when the node must have had the address as a backend with a weight, if it must.
fn known_since(
    address: IpAddr,
    world: &World,
    configuration: &Configuration,
    node: &Node,
) -> Option<Instant> {
    let target_since = |host: &str| Some((*configuration.targets.get(host)?)?.max(node.started_at));
    target_since(&address.to_string()).or_else(|| {
        let record_since = *world.state().records.get(&address)?;
        Some(target_since(NAME)?.max(record_since) + DNS_DELAY)
    })
}

/// Compares the requests that each server got with its state and its probes.
fn verify(
    world: &World,
    configuration: &Configuration,
    node: &Node,
    coverage: &mut Coverage,
) -> Result<(), String> {
    let reached = node.send_requests();
    let servers = world.state().servers.clone();
    let mut settled = BTreeSet::new();
    for (address, server) in &servers {
        let Some(known_since) = known_since(*address, world, configuration, node) else {
            continue;
        };
        if server.since.max(known_since) + configuration.two_intervals() <= Instant::now() {
            settled.insert(*address);
        }
        if let [.., earlier, later] = server.probes[..]
            && earlier > known_since + MARGIN
            && later - earlier + MARGIN < configuration.interval
        {
            return Err(format!("{address} was probed twice within {:?}", later - earlier));
        }
    }
    let is_any_up = settled.iter().any(|address| servers[address].fault.is_none());
    for (address, server) in &servers {
        let is_reached = reached.contains(address);
        let was_never_well = server.passed_at.is_none_or(|at| at < node.started_at);
        match server.fault {
            None if settled.contains(address) => {
                if !is_reached {
                    return Err(format!("{address} is well, and gets no request"));
                }
                coverage.recovered_and_used += usize::from(server.since > node.started_at);
            }
            Some(fault) if is_any_up && (was_never_well || settled.contains(address)) => {
                if is_reached {
                    return Err(format!(
                        "{address} {fault:?} for {:?}, and gets a request",
                        server.since.elapsed()
                    ));
                }
                let is_target = known_since(*address, world, configuration, node).is_some();
                coverage.never_well_and_avoided += usize::from(is_target && !settled.contains(address));
                coverage.failed_and_avoided += usize::from(!was_never_well);
            }
            _ => {}
        }
    }
    Ok(())
}

async fn check(seed: u64, tls: &Arc<DefaultTls>, coverage: &mut Coverage) {
    let random = &mut StdRng::seed_from_u64(seed);
    let began = Instant::now();
    let world = World::default();
    for number in DIRECT.start..NAMED.end {
        world.set_fault(ip(number), random_fault(random));
    }
    world.state().records.insert(ip(NAMED.start), began);
    world.state().lookup_time = Duration::from_millis(*[2, 300].choose(random).expect("a time"));
    let interval = Duration::from_millis(*[500, 1_000, 2_000].choose(random).expect("an interval"));
    let hosts = (DIRECT.start..BUSY)
        .map(|number| ip(number).to_string())
        .chain([NAME.to_owned()]);
    let mut configuration = Configuration {
        interval,
        timeout: interval / random.random_range(1..=2),
        algorithm: "round-robin",
        version: 0,
        targets: hosts.map(|host| (host, Some(began))).collect(),
    };
    let change_rate = *[0.02, 0.5, 1.0].choose(random).expect("a rate");
    let mut node = Node::start(&world, tls, &configuration);
    let mut story = format!(
        "TROOP_PROPERTY_SEED={seed}: every {interval:?}, for {:?}",
        configuration.timeout
    );
    for _ in 0..STEPS {
        let at = began.elapsed();
        if random.random_bool(change_rate) {
            match random.random_range(0..100) {
                0 => configuration.change_target(NAME.to_owned(), random),
                1 => configuration
                    .change_target(ip(random.random_range(DIRECT.start..BUSY)).to_string(), random),
                2..6 => {
                    configuration.algorithm = ["round-robin", "least-connections"]
                        .choose(random)
                        .expect("a name")
                }
                6..20 => configuration.version += 1,
                _ => {
                    configuration.change_target(ip(random.random_range(BUSY..DIRECT.end)).to_string(), random)
                }
            }
            node.apply(&configuration);
            coverage.changes += 1;
        }
        match random.random_range(0..400) {
            0 => {
                node = Node::start(&world, tls, &configuration);
                coverage.restarts += 1;
                story += &format!("\n{at:?}: a restart");
            }
            1..8 => {
                let address = ip(random.random_range(NAMED));
                let records = &mut world.state().records;
                if records.len() == 1 || records.remove(&address).is_none() {
                    records.entry(address).or_insert_with(Instant::now);
                }
                story += &format!("\n{at:?}: the name has {:?}", records.keys());
            }
            8..48 => {
                let address = ip(random.random_range(DIRECT.start..NAMED.end));
                let fault = random_fault(random);
                world.set_fault(address, fault);
                story += &format!("\n{at:?}: {address} {fault:?}");
            }
            _ => {}
        }
        // The first requests arrive before any probe of a new address has ended.
        for pause in [Duration::ZERO, STEP] {
            sleep(pause).await;
            if let Err(violation) = verify(&world, &configuration, &node, coverage) {
                panic!("{story}\n{:?}: {violation}", began.elapsed());
            }
        }
    }
}

#[test]
fn requests_follow_the_health_of_each_address_through_all_changes() {
    let tls = Arc::new(DefaultTls::load(None).unwrap());
    let mut coverage = Coverage::default();
    for seed in seeds(40) {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(check(seed, &tls, &mut coverage));
    }
    println!("{coverage:?}");
    let cases = [
        coverage.changes,
        coverage.failed_and_avoided,
        coverage.never_well_and_avoided,
        coverage.recovered_and_used,
    ];
    assert!(
        cases.iter().all(|count| *count >= 2_000) && coverage.restarts >= 10,
        "{coverage:?}"
    );
}
