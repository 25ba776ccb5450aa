//! Adding one route to a configuration of 100,000 routes, from the proposed transaction to the configuration
//! that workers use.
//!
//! The replicated store is replaced by one in memory, so Raft and the disk are not included.

use crate::cpu_clock::CpuClock;
use criterion::{BatchSize, Criterion};
use std::{cell::RefCell, sync::Arc, time::Duration};
use tokio::runtime::{Builder, Runtime};
use troop_catalog::Catalog;
use troop_gateway::{Gateway, GatewayOptions, Plugins};
use troop_schema::{Record, Registry, WriteContext};
use troop_store::{MemoryStore, Outcome, RequestId, Txn, WritableStore, read};
use uuid::Uuid;

const ROUTES: u64 = 100_000;
const PATHS_PER_HOST: u64 = 10;
/// Far longer than a change takes. A timeout means that something is broken.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Any time after 1970, which the tables refuse.
const NOW_MS: u64 = 1_700_000_000_000;

/// A gateway without listeners over a store in memory.
pub struct TestGateway {
    runtime: Runtime,
    pub gateway: Gateway,
    pub store: Arc<MemoryStore>,
    catalog: Catalog,
    latest: u64,
}

/// Adds one route per iteration, so tens of thousands in total.
pub fn benches(criterion: &mut Criterion<CpuClock>) {
    let test_gateway = RefCell::new(TestGateway::with(ROUTES));
    criterion.bench_function(
        "config/one more route among 100k, from proposal to service",
        |bencher| {
            bencher.iter_batched(
                || test_gateway.borrow_mut().one_more(),
                |txn| test_gateway.borrow().serve(txn),
                BatchSize::PerIteration,
            );
        },
    );
    test_gateway.into_inner().close();
}

impl TestGateway {
    pub fn with(routes: u64) -> TestGateway {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime can be built");
        let registry = Arc::new(Registry::new(Vec::new()).expect("invariant: no plugins, so no conflicts"));
        let catalog = Catalog::new(Arc::clone(&registry));
        let store = Arc::new(MemoryStore::new());
        for number in 0..routes {
            let txn = addition(&catalog, &store, number);
            propose(&runtime, &store, txn);
        }
        let as_store = troop_gateway::ConfigStore::alone(store.clone());
        let options = GatewayOptions {
            listeners: Vec::new(),
            ..GatewayOptions::default()
        };
        let gateway = runtime
            .block_on(Gateway::start(
                options,
                as_store,
                Arc::new(Plugins::new(registry, Vec::new())),
            ))
            .expect("a gateway without listeners starts");
        TestGateway {
            runtime,
            gateway,
            store,
            catalog,
            latest: routes,
        }
    }

    fn one_more(&mut self) -> Txn {
        self.latest += 1;
        addition(&self.catalog, &self.store, self.latest)
    }

    fn serve(&self, txn: Txn) {
        let mut served = self.gateway.served();
        self.runtime.block_on(async {
            let outcome = self.store.propose(txn, TIMEOUT).await;
            let Ok(Outcome::Applied(revision)) = outcome else {
                panic!("a route was refused: {outcome:?}");
            };
            let applied = served.wait_for(|now| *now >= revision);
            tokio::time::timeout(TIMEOUT, applied)
                .await
                .expect("the revision is served in time")
                .expect("the gateway is running");
        });
    }

    pub fn close(self) {
        self.runtime.block_on(self.gateway.join(Duration::ZERO));
    }
}

fn propose(runtime: &Runtime, store: &MemoryStore, txn: Txn) {
    let outcome = runtime.block_on(store.propose(txn, TIMEOUT));
    assert!(matches!(outcome, Ok(Outcome::Applied(_))), "{outcome:?}");
}

/// The transaction that the Admin API prepares for one more route.
fn addition(catalog: &Catalog, store: &MemoryStore, number: u64) -> Txn {
    // Shifted past the bits of the UUID version.
    let mut bytes = || Uuid::from_u128(u128::from(number) << 80).into_bytes();
    let mut context = WriteContext::new(NOW_MS, &mut bytes);
    let prepared = read(store, |view| {
        catalog.insert(view, "routes", body(number), &mut context)
    })
    .expect("invariant: a plain route is accepted");
    let request = RequestId {
        client: 1,
        sequence: number + 1,
    };
    prepared.into_txn(request, NOW_MS, "bench")
}

fn body(number: u64) -> Record {
    let host = format!("host-{}.example.test", number / PATHS_PER_HOST);
    let path = format!("/api/v1/resource-{}", number % PATHS_PER_HOST);
    [
        ("hosts".to_owned(), serde_json::json!([host])),
        ("paths".to_owned(), serde_json::json!([path])),
    ]
    .into_iter()
    .collect()
}
