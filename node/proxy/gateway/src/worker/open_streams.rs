//! Ends the tunnels, sessions and streams that have lost their permission. A block, the deletion of a consumer and any
//! revocation of a credential end them within a second, and the deletion of a service ends them after `drain_timeout`.

use crate::proxy::worker::Worker;
use std::{
    collections::{HashMap, HashSet},
    rc::Rc,
    time::Duration,
};
use troop_compiled::{CompiledConfig, RecentDeletions};
use troop_http::timer::{Ending, OpenCaller};
use troop_plugin_api::Grant;
use troop_stdx::clock;

/// The time between two reviews, each of which costs a few lookups per open stream.
const INTERVAL: Duration = Duration::from_secs(1);
/// A refresh deletes an OAuth 2.0 token just before it creates the next one. A token that is missing for more reviews than
/// this has been revoked.
const REFRESH_REVIEWS_MAX: u8 = 2;

pub(super) async fn review(worker: Rc<Worker>) {
    let mut gaps = 0;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let deletions = worker.deletions.recent();
        let doubted = Review {
            worker: &worker,
            config: &worker.config(),
            deletions: &deletions,
        }
        // A snapshot comes without events, so any credential may have changed with it.
        .run(deletions.gaps != gaps);
        if doubted.is_empty() || check_grants(&worker, doubted).await {
            gaps = deletions.gaps;
        }
    }
}

/// Ends the streams of the grants whose credentials no longer count. Returns false if the store could not be read.
async fn check_grants(worker: &Worker, grants: HashSet<Grant>) -> bool {
    let (count, mut origins) = (grants.len(), HashMap::new());
    for grant in grants {
        if let Ok(credential) = grant.credential(&worker.lookup).await {
            origins.insert(
                grant,
                credential.and_then(|credential| credential.origin().copied()),
            );
        }
    }
    worker.timers.review_callers(|caller| {
        let Some(origin) = origins.get(&grant_of(caller)?)? else {
            return Some(Ending::Abort);
        };
        caller.expires_at_ms = origin.expires_at_ms;
        None
    });
    origins.len() == count
}

fn grant_of(caller: &OpenCaller) -> Option<Grant> {
    let (entity, fingerprint) = caller.stored_as?;
    Some(Grant {
        entity: entity.into(),
        id: caller.credential?,
        consumer: caller.consumer?,
        fingerprint,
    })
}

struct Review<'a> {
    worker: &'a Worker,
    config: &'a CompiledConfig,
    deletions: &'a RecentDeletions,
}

impl Review<'_> {
    /// Ends the streams that the configuration no longer permits, and returns the grants that may have ended too.
    fn run(&self, doubts_all: bool) -> HashSet<Grant> {
        let (mut doubted, now_ms) = (HashSet::new(), clock::now_ms());
        self.worker.timers.review_callers(|caller| {
            let ending = self.ending_of(caller);
            if doubts_all
                || caller.expires_at_ms.is_some_and(|end_ms| end_ms <= now_ms)
                || caller.credential.is_some_and(|id| self.deletions.has_changed(id))
            {
                doubted.extend(grant_of(caller));
            }
            ending
        });
        doubted
    }

    /// Decides whether the caller's stream must end. Entities that were replaced get the ids of their successors.
    fn ending_of(&self, caller: &mut OpenCaller) -> Option<Ending> {
        for id in caller.consumer.iter_mut().chain(&mut caller.credential) {
            match self.deletions.current_id(*id) {
                Some(current) => *id = current,
                None => return Some(Ending::Abort),
            }
        }
        caller.reviews_without_token = match caller.token {
            Some(token) if self.deletions.lacks_token(token) => caller.reviews_without_token + 1,
            _ => 0,
        };
        if caller.reviews_without_token > REFRESH_REVIEWS_MAX {
            return Some(Ending::Abort);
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
