//! The endpoints of all Services, from their EndpointSlices. Every member watches them itself, apart from the
//! controller: they have to reach traffic without a leader, and change too often for the Raft log.

mod addresses;
mod known;
mod objects;
mod watches;

use crate::{
    api::{self, Api, ApiError, Source, Update},
    model::{Key, Namespace, ObjectRef, Resource},
};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::{
    sync::{mpsc, watch as latest},
    time::{Instant, sleep, timeout},
};
use troop_endpoints::{EndpointTable, Supply};
use watches::{SLICES, Watched, Watches};

/// Updates that wait, and that are published together. The watches pause when there are more.
const UPDATES_MAX: usize = 256;
/// How often the table is told that nothing has changed.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);
/// A watch that is cut off looks like one without changes for up to a minute, so the API server is asked meanwhile.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Without an event or an answer for this long, the watches count as lost. The verdict names faults within 10 s.
const SILENCE_MAX: Duration = Duration::from_secs(8);

/// Keeps the table current until it is dropped. No namespaces means all.
pub async fn watch(api: &Api, namespaces: &[String], table: &EndpointTable) {
    loop {
        let watches = Watches::new(namespaces);
        let (sender, updates) = mpsc::channel(UPDATES_MAX);
        let mut running = Vec::new();
        for source in watches.sources() {
            let parse = if source.kind == SLICES {
                Watched::slice
            } else {
                Watched::service
            };
            running.push(api::watch(api.clone(), source, parse, sender.clone()));
        }
        let heard_at = latest::Sender::new(Instant::now());
        tokio::select! {
            _ = join_all(running) => {}
            () = probe(api, &heard_at) => {}
            () = publish_until_silent(watches, updates, table, &heard_at) => {}
        }
        table.set_watch_error(format!(
            "the API server has not responded for {} s",
            SILENCE_MAX.as_secs()
        ));
    }
}

async fn probe(api: &Api, heard_at: &latest::Sender<Instant>) {
    let system = ObjectRef {
        kind: Namespace::KIND,
        key: Key::new("", "kube-system"),
    };
    let mut not_before = Instant::now();
    loop {
        sleep(PROBE_INTERVAL).await;
        // A server that has asked for a pause is not silent during it.
        if Instant::now() >= not_before {
            match api.get(&system).await {
                Err(ApiError::Unreachable(_)) => continue,
                Err(error) => not_before = Instant::now() + error.retry_after(),
                Ok(_) => {}
            }
        }
        heard_at.send_replace(Instant::now());
    }
}

async fn publish_until_silent(
    mut watches: Watches,
    mut updates: mpsc::Receiver<(Source, Update<Watched>)>,
    table: &EndpointTable,
    heard_at: &latest::Sender<Instant>,
) {
    let (mut batch, mut was_failing) = (Vec::new(), false);
    loop {
        // An empty batch confirms what the table has.
        let _ = timeout(CONFIRM_INTERVAL, updates.recv_many(&mut batch, UPDATES_MAX)).await;
        for (source, update) in batch.drain(..) {
            if !matches!(update, Update::Failed(_)) {
                heard_at.send_replace(Instant::now());
            }
            watches.take(&source, update);
        }
        if table.state().supply == Supply::Watch && heard_at.borrow().elapsed() > SILENCE_MAX {
            return;
        }
        watches.publish(table);
        let error = table.state().watch_error;
        match (&error, was_failing) {
            (Some(error), false) => tracing::warn!(%error, "the watch of endpoints is interrupted"),
            (None, true) => tracing::info!("the watch of endpoints works again"),
            _ => {}
        }
        was_failing = error.is_some();
    }
}
