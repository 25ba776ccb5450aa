//! Stands in for the proxy of a node. Once the shop is configured, it counts made-up requests to it every second, with the
//! pending change of a roll-out if this node is in its stage. All of them fail while the shop has the broken host.

use crate::{
    changes::shop::{ROUTE, SERVICE, Shop},
    host::{machine::locked, trace},
};
use anyhow::Result;
use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::{sync::watch, time::sleep};
use troop_api_types::guards::RolloutNodeState;
use troop_gateway::{
    RolloutStatus,
    sharing::{
        cluster_traffic::{self, CountedTraffic},
        rollout_reports::RolloutReports,
    },
};
use troop_replica::{Process, Replica};
use troop_stdx::clock::now_s;
use troop_store::{ReadView, read};
use troop_topics::Handlers;
use troop_traffic::{Cause, ErrorKind, NodeCounts, Routing, Tally};
use troop_writer::guards::{PendingChange, StoredGuard};

const REQUESTS_PER_SECOND: usize = 50;

pub struct MadeUpProxy {
    pub rollout_reports: RolloutReports,
}

struct Traffic {
    node: u64,
    counts: Mutex<NodeCounts>,
    rollout: watch::Sender<RolloutStatus>,
}

impl MadeUpProxy {
    pub fn start(process: &Process<'_>, replica: &Replica) -> MadeUpProxy {
        let (node, records) = (replica.cluster.node_id(), Arc::clone(&replica.records));
        replica.cluster.set_served(replica.store.readable().applied());
        let traffic = Arc::new(Traffic {
            node,
            counts: Mutex::new(NodeCounts::new(now_s())),
            rollout: watch::Sender::new(None),
        });
        let (mut handlers, rollout_reports) = (
            Handlers::default(),
            RolloutReports::new(node, traffic.rollout.subscribe()),
        );
        replica.exchange(
            process,
            cluster_traffic::connect(&mut handlers, traffic.clone(), node),
        );
        replica.exchange(process, rollout_reports.connect(&mut handlers));
        if let Some(open) = replica.ledger() {
            let accounts = Arc::clone(&open.ledger.quotas().accounts);
            accounts.mark_needed();
            replica.exchange(process, troop_ledger::accounts::connect(&mut handlers, accounts));
            open.ledger.connect(&mut handlers);
            troop_ledger_reports::Reports(Arc::clone(&open.ledger)).connect(&mut handlers);
        }
        replica.cluster.channel().serve(handlers);
        process.spawn("made-up traffic", async move {
            loop {
                sleep(Duration::from_secs(1)).await;
                if let Err(error) = read(&*records, |view| traffic.serve_second(view)) {
                    trace::violation(format_args!("the proxy cannot read the configuration: {error:#}"));
                }
            }
        });
        MadeUpProxy { rollout_reports }
    }
}

impl Traffic {
    fn serve_second(&self, view: &dyn ReadView) -> Result<()> {
        let Some(committed) = Shop::read(view)? else {
            return Ok(());
        };
        let staged = StoredGuard::rollout(view)?.filter(|guard| guard.percent_on(self.node) > 0);
        self.rollout.send_replace(
            staged
                .as_ref()
                .map(|guard| (guard.revision, RolloutNodeState::Serving)),
        );
        let (mut tallies, mut unchanged) = (Vec::new(), REQUESTS_PER_SECOND);
        if let Some(guard) = staged
            && let Some(pending) = Shop::read(&PendingChange::read(view, &guard)?.over(view))?
        {
            let requests = REQUESTS_PER_SECOND * usize::from(guard.percent_on(self.node)) / 100;
            tallies.push(tally(view, guard.revision.get(), pending, requests));
            unchanged -= requests;
        }
        tallies.push(tally(view, 0, committed, unchanged));
        let mut counts = self.counts();
        counts.add_tallies(&tallies, now_s());
        counts.age(now_s());
        Ok(())
    }
}

fn tally(view: &dyn ReadView, rollout: u64, shop: Shop, requests: usize) -> Tally {
    let routing = Routing {
        route: ROUTE,
        service: SERVICE,
        revision: view.revision().get(),
        rollout,
    };
    let mut tally = Tally::new(
        routing,
        (!shop.is_broken).then(|| ([10, 1, 0, 1], shop.port).into()),
    );
    for _ in 0..requests {
        if shop.is_broken {
            tally.count_error(1, &ErrorKind::new(502, Cause::ConnectionRefused));
        } else {
            tally.count_response(1);
        }
    }
    tally
}

impl CountedTraffic for Traffic {
    fn counts(&self) -> MutexGuard<'_, NodeCounts> {
        locked(&self.counts)
    }

    fn accept_delivery(&self, json: &[u8]) -> bool {
        match serde_json::from_slice(json) {
            Ok(delivery) => self.counts().add_delivery(&delivery, now_s()),
            Err(error) => trace::violation(format_args!("the counts of an edge cannot be read: {error}")),
        }
        true
    }
}
