//! What a change really does to requests. Each request goes through the old document too, so no statistics are needed.

use super::proxy::{End, Response};
use std::collections::HashMap;
use troop_traffic::{Cause, ErrorKind};
use uuid::Uuid;

#[derive(Default)]
pub struct Truth {
    /// The ways in which requests have ended under the old document.
    known: Vec<End>,
    /// For each request that fails only with the change: the second in which it ends, and how it ends.
    caused: Vec<(i64, End)>,
    /// For each route, its successes under the old document, and how many of them the change keeps.
    routes: HashMap<Uuid, [u64; 2]>,
    /// The successes that the change keeps, by their route under the new document.
    pub kept: HashMap<Uuid, u64>,
    /// The number of successes that take at least ten times as long with the change.
    pub slowed: usize,
}

impl Truth {
    /// `new` is `None` if the change has not served the request.
    pub fn add(&mut self, old: &Response, new: Option<&Response>, second: i64) {
        if !self.known.contains(&old.end) {
            self.known.push(old.end.clone());
        }
        let (End::Status(status), Some(new)) = (&old.end, new) else {
            return;
        };
        let is_kept = matches!(new.end, End::Status(other) if other / 100 == status / 100);
        let [successes, kept] = self.routes.entry(old.route).or_default();
        (*successes, *kept) = (*successes + 1, *kept + u64::from(is_kept));
        *self.kept.entry(new.route).or_default() += u64::from(is_kept);
        self.slowed += usize::from(is_kept && new.after_s == 0 && new.work_ms >= 10 * old.work_ms.max(1));
        let refused = new
            .dead_target
            .map(|_| End::Error(ErrorKind::new(502, Cause::ConnectionRefused)));
        let failure = refused.or((!is_kept).then(|| new.end.clone()));
        self.caused
            .extend(failure.map(|end| (second + new.after_s as i64, end)));
    }

    pub fn is_harmless(&self) -> bool {
        self.caused.is_empty() && self.slowed == 0
    }

    /// The number of failures before this second that the change has caused, and of a kind that did not occur without it.
    pub fn new_failures(&self, before: i64) -> usize {
        let is_new = |(second, end): &&(i64, End)| *second < before && !self.known.contains(end);
        self.caused.iter().filter(is_new).count()
    }

    /// Whether a route with at least so many successes has lost half of them.
    pub fn takes_half(&self, successes_min: u64) -> bool {
        self.routes
            .values()
            .any(|[successes, kept]| *successes >= successes_min && 2 * kept <= *successes)
    }
}
