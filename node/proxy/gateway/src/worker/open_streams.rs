//! Ends the tunnels, sessions and streams that have lost their permission. A block and the deletion of a credential or a
//! consumer end them within a second, and the deletion of a service ends them after `drain_timeout`.

use crate::proxy::worker::Worker;
use std::{collections::HashSet, rc::Rc, time::Duration};
use troop_compiled::{CompiledConfig, RecentDeletions};
use troop_http::timer::{Ending, OpenCaller};
use uuid::Uuid;

/// The time between two reviews, each of which costs a few lookups per open stream.
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn review(worker: Rc<Worker>) {
    let (mut gaps, mut has_deleted_services) = (0, false);
    loop {
        tokio::time::sleep(INTERVAL).await;
        let deletions = worker.deletions.recent();
        let mut missing = None;
        if deletions.gaps != gaps {
            missing = missing_credentials(&worker).await;
            gaps = if missing.is_some() { deletions.gaps } else { gaps };
        }
        let config = worker.config();
        if config.blocks.is_empty() && deletions.is_empty() && missing.is_none() && !has_deleted_services {
            continue;
        }
        let review = Review {
            worker: &worker,
            config: &config,
            deletions: &deletions,
            missing,
        };
        has_deleted_services = false;
        worker.timers.review_callers(|caller| {
            let ending = review.ending_of(caller);
            has_deleted_services |= caller.service_deleted_ms.is_some();
            ending
        });
    }
}

/// Returns the credentials of open streams that the store no longer has, or `None` if it cannot be read. This is needed
/// after the node has loaded a snapshot, which comes without events.
async fn missing_credentials(worker: &Worker) -> Option<HashSet<Uuid>> {
    let (mut used, mut missing) = (HashSet::new(), HashSet::new());
    worker.timers.review_callers(|caller| {
        used.extend(caller.credential.filter(|_| caller.is_credential_stored));
        None
    });
    for id in used {
        if !worker.lookup.has_credential(id).await.ok()? {
            missing.insert(id);
        }
    }
    Some(missing)
}

struct Review<'a> {
    worker: &'a Worker,
    config: &'a CompiledConfig,
    deletions: &'a RecentDeletions,
    missing: Option<HashSet<Uuid>>,
}

impl Review<'_> {
    /// Decides whether the caller's stream must end. Entities that were replaced get the ids of their successors.
    fn ending_of(&self, caller: &mut OpenCaller) -> Option<Ending> {
        for id in caller.consumer.iter_mut().chain(&mut caller.credential) {
            let is_present = |id: &Uuid| self.missing.as_ref().is_none_or(|missing| !missing.contains(id));
            match self.deletions.current_id(*id).filter(is_present) {
                Some(current) => *id = current,
                None => return Some(Ending::Abort),
            }
        }
        let blocks = &self.config.blocks;
        let of_address = caller.address.and_then(|address| blocks.of_address(address));
        if of_address
            .or_else(|| blocks.of_consumer(caller.consumer?))
            .is_some()
        {
            return Some(Ending::Abort);
        }
        let now_ms = self.worker.timers.now_ms();
        match self.deletions.current_id(caller.service) {
            Some(current) => caller.service = current,
            None => _ = caller.service_deleted_ms.get_or_insert(now_ms),
        }
        let deleted_for = Duration::from_millis(now_ms - caller.service_deleted_ms?);
        if self.config.model.service(caller.service).is_some() {
            // A rollback has brought the service back.
            caller.service_deleted_ms = None;
            return None;
        }
        (deleted_for >= self.worker.options.limits.drain_timeout).then_some(Ending::GoAway)
    }
}
