//! Within ten seconds after a server can be reached again by its name, troop reaches it, and a partial failure never makes
//! troop leave an address that works. The real resolver, connector and upstream run in a simulated world on a paused clock.
//! If the old address still answers, its TTL counts, unless a failing name server might still have that address.
//!
//! `TROOP_PROPERTY_SEED` names the first seed, and `TROOP_PROPERTY_SECONDS` goes on with further seeds for that long.

mod world;

use futures_util::future::join_all;
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{from_value, json};
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{
    runtime::{Builder, Handle},
    time::{Instant, sleep, timeout},
};
use troop_backends::{DnsOptions, NamedBackend, Resolver, TargetEntry, Upstream, upstream::keep_resolved};
use troop_client::{Connector, Egress, Host};
use troop_test_kit::seeds::seeds;
use uuid::Uuid;
use world::{NAMESAKE, World};

const RECOVERY: Duration = Duration::from_secs(10);
const CALL_INTERVAL: Duration = Duration::from_millis(400);
const RETRIES: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    /// A plugin, a script, a vault or a log sink.
    Client,
    /// A request or a stream for a service whose host is the name.
    Service,
    /// The same for an upstream that has the name as its target.
    Target,
}

struct Caller {
    kind: Kind,
    deadline: Duration,
    world: World,
    resolver: Arc<Resolver>,
    upstream: Option<Arc<Upstream>>,
}

impl Caller {
    fn new(world: &World, random: &mut StdRng) -> Caller {
        let dns =
            troop_dns::Resolver::new(Handle::current(), &DnsOptions::default(), Arc::new(world.clone()));
        let probed = world.clone();
        let connector = Connector::new(Arc::clone(&dns), move |address| {
            probed.state().probes += 1;
            probed.clone().dial(address)
        });
        let resolver = Arc::new(Resolver {
            endpoints: Arc::default(),
            dns,
            connector,
        });
        // Without health checks, an upstream keeps a dead address beside a working one, so its calls need time for retries.
        let kinds = [
            (Kind::Client, 200),
            (Kind::Client, 4_000),
            (Kind::Service, 200),
            (Kind::Service, 4_000),
            (Kind::Target, 4_000),
        ];
        let (kind, deadline_ms) = *kinds.choose(random).expect("a kind");
        let upstream = (kind == Kind::Target).then(|| {
            let id = Uuid::from_u128(1);
            let target =
                json!({"id": id, "upstream": {"id": id}, "target": "app:80", "weight": 1, "created_at": 1});
            let target = TargetEntry::compile(&from_value(target).expect("a record")).expect("a target");
            let record = from_value(json!({"id": id, "name": "u"})).expect("a record");
            let upstream = Arc::new(Upstream::new(
                &record,
                vec![Arc::new(target)],
                None,
                None,
                &resolver,
            ));
            tokio::spawn(keep_resolved(Arc::downgrade(&upstream), Arc::clone(&resolver)));
            upstream
        });
        Caller {
            kind,
            deadline: Duration::from_millis(deadline_ms),
            world: world.clone(),
            resolver,
            upstream,
        }
    }

    async fn call(&self) -> Option<IpAddr> {
        let (connector, dial) = (&self.resolver.connector, |address| {
            self.world.clone().dial(address)
        });
        if self.kind == Kind::Client {
            let addresses = self.resolver.dns.resolve("app").await.candidates(80).ok()?;
            return connector
                .connect(
                    Host {
                        name: "app",
                        egress: Egress::Any,
                    },
                    80,
                    &addresses,
                    dial,
                )
                .await
                .ok();
        }
        let mut tried = Vec::new();
        while tried.len() <= RETRIES {
            let address = self.pick(&tried).await?;
            let backend = NamedBackend {
                name: "app",
                address,
                upstream: self.upstream.as_deref(),
            };
            match backend
                .connect(connector, tried.len() < RETRIES, dial(address))
                .await
            {
                Ok(reached) => return Some(reached),
                Err(_) => tried.push(address),
            }
        }
        None
    }

    async fn pick(&self, tried: &[SocketAddr]) -> Option<SocketAddr> {
        let Some(upstream) = &self.upstream else {
            return self
                .resolver
                .dns
                .resolve("app")
                .await
                .next_untried(80, tried)
                .ok();
        };
        let backends = upstream.backends();
        backends
            .entries()
            .iter()
            .map(|entry| entry.backend.address)
            .min_by_key(|address| tried.contains(address))
    }

    /// Calls at a steady rate. Returns the time at which each call began, and the address that it reached.
    async fn call_for(&self, length: Duration) -> Vec<(Duration, Option<IpAddr>)> {
        let starts = (0..)
            .map(|number| CALL_INTERVAL * number)
            .take_while(|start| *start < length);
        let call = async |start| {
            sleep(start).await;
            (start, timeout(self.deadline, self.call()).await.ok().flatten())
        };
        join_all(starts.map(call)).await
    }
}

/// How often the cases occurred that the property is about.
#[derive(Debug, Default)]
struct Coverage {
    recoveries: usize,
    outages_of_dns: usize,
}

async fn check(seed: u64, coverage: &mut Coverage) {
    let random = &mut StdRng::seed_from_u64(seed);
    let (world, began) = (World::new(random), Instant::now());
    let caller = Caller::new(&world, random);
    let mut story = format!(
        "TROOP_PROPERTY_SEED={seed}: {:?} with {:?}",
        caller.kind, caller.deadline
    );
    let mut is_settled = false;
    for step in 0..12 {
        let is_of_name_server = step > 0 && world.state().change(random);
        let length = Duration::from_secs(*[2, 12, 17].choose(random).expect("a length"));
        let state = world.state().clone();
        let calls = caller.call_for(length).await;
        let mut changes = calls.clone();
        changes.dedup_by_key(|(_, reached)| *reached);
        story += &format!("\n{state:?}\n    for {length:?}: {changes:?}");
        let is_current =
            |reached: &Option<IpAddr>| reached.is_some_and(|address| state.addresses().contains(&address));
        is_settled &= is_of_name_server;
        for (start, reached) in &calls {
            assert_ne!(*reached, Some(NAMESAKE), "another host was reached\n{story}");
            assert!(
                !is_settled || is_current(reached),
                "a working address was left at {start:?}\n{story}"
            );
            if state.is_reachable() && *start >= RECOVERY {
                assert!(reached.is_some(), "no recovery at {start:?}\n{story}");
                let has_expired = !state.is_ipv4_in_doubt()
                    && state.is_resolvable()
                    && *start >= RECOVERY + Duration::from_secs(state.ttl_s.into());
                assert!(
                    !has_expired || is_current(reached),
                    "the TTL was exceeded\n{story}"
                );
            }
        }
        coverage.outages_of_dns += usize::from(is_settled && !state.is_resolvable());
        coverage.recoveries += usize::from(length > RECOVERY && state.is_reachable() && calls[0].1.is_none());
        // With a long TTL, the name may have addresses that troop has had no reason to learn yet.
        let is_all_well = state
            .addresses()
            .iter()
            .all(|address| !state.address_faults.contains_key(address));
        is_settled |= length > RECOVERY
            && (is_all_well || (state.ttl_s < 600 && state.is_resolvable()))
            && calls.iter().rev().take(5).all(|(_, reached)| is_current(reached));
    }
    let (state, seconds) = (world.state(), began.elapsed().as_secs());
    assert!(
        state.queries.values().all(|count| *count <= 2 * seconds),
        "too many lookups\n{story}"
    );
    assert!(state.probes <= 2 * seconds, "too many probes\n{story}");
}

#[test]
fn every_caller_follows_a_changing_world() {
    let mut coverage = Coverage::default();
    for seed in seeds(150) {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(check(seed, &mut coverage));
    }
    println!("{coverage:?}");
    assert!(
        coverage.recoveries >= 30 && coverage.outages_of_dns >= 30,
        "{coverage:?}"
    );
}
