//! Runs all parts of the load, each at its own pace, and records the result of every attempt.

use super::{
    client::{Client, Shared},
    connections, operators,
    parts::{LoadRecord, PARTS, Pace, Part},
    requests,
};
use crate::host::Host;
use anyhow::Result;
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval_at},
};

/// A client waits for each response, so a part with more attempts per second than this gets several clients.
const CLIENT_RATE_MAX: f64 = 10.0;

/// Dropping the load ends its clients.
pub struct Load {
    record: Arc<Mutex<LoadRecord>>,
    _clients: JoinSet<()>,
}

impl Load {
    /// `rate` is the number of requests per second for each host, and `span` is the length of the run.
    pub fn start(shared: &Arc<Shared>, hosts: &[Host], rate: u32, span: Duration) -> Load {
        let (record, mut clients, began) = (
            Arc::<Mutex<LoadRecord>>::default(),
            JoinSet::new(),
            Instant::now(),
        );
        for (part, _, pace) in PARTS {
            let (hosts, per_second, after_delay) = match pace {
                // Only the requests catch up after a delay, because the size of a leak depends on their number.
                Pace::Percent(percent) => (
                    hosts,
                    f64::from(rate * percent) / 100.0,
                    MissedTickBehavior::Burst,
                ),
                Pace::EachNode(seconds) => (hosts, 1.0 / seconds as f64, MissedTickBehavior::Delay),
                Pace::Cluster(seconds) => (&hosts[..1], 1.0 / seconds as f64, MissedTickBehavior::Delay),
            };
            let clients_per_host = (per_second / CLIENT_RATE_MAX).ceil();
            let period = Duration::from_secs_f64(clients_per_host / per_second);
            for host in hosts.iter().cycle().take(hosts.len() * clients_per_host as usize) {
                let (mut client, record) =
                    (Client::new(Arc::clone(shared), host.clone()), Arc::clone(&record));
                // The first attempt waits for a whole period, because some parts look for the effects of others.
                let mut ticks = interval_at(began + period.mul_f64(rand::random_range(1.0..2.0)), period);
                ticks.set_missed_tick_behavior(after_delay);
                clients.spawn(async move {
                    loop {
                        ticks.tick().await;
                        client.attempts += 1;
                        let result = attempt(part, &mut client)
                            .await
                            .map_err(|error| format!("{error:#}"));
                        let mut record = record.lock().unwrap_or_else(PoisonError::into_inner);
                        record.add(part, began.elapsed().div_duration_f64(span), result);
                    }
                });
            }
        }
        Load {
            record,
            _clients: clients,
        }
    }

    pub fn record(&self) -> LoadRecord {
        self.record.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

async fn attempt(part: Part, client: &mut Client) -> Result<()> {
    match part {
        Part::NewPaths => requests::new_path(client).await,
        Part::Unrouted => requests::unrouted(client).await,
        Part::UnknownKeys => requests::unknown_key(client).await,
        Part::NewKeys => requests::new_key(client).await,
        Part::Limits => requests::limit(client).await,
        Part::Cache => requests::cache(client).await,
        Part::Lua => requests::lua(client).await,
        Part::FailingBackends => requests::failing_backend(client).await,
        Part::LoggedRequests => requests::logged(client).await,
        Part::DnsNames => requests::dns_name(client).await,
        Part::Certificates => connections::certificate(client).await,
        Part::AbortedUploads => connections::aborted_uploads(client).await,
        Part::EventStreams => connections::event_stream(client).await,
        Part::WebSockets => connections::websocket(client).await,
        Part::DeadLogSink => operators::lost_log_entries(client).await,
        Part::Scrapes => operators::scrape(client).await,
        Part::Console => operators::console_page(client).await,
        Part::Ledger => operators::usage(client).await,
        Part::Entities => operators::replace_tenant(client).await,
        Part::Rollouts => operators::rollout(client).await,
    }
}
