//! The current backends of an upstream, shared by all compiled versions (generations) of that upstream.
//!
//! A change to an upstream or its targets compiles a new generation, and the health, active requests and round-robin
//! position carry over. Only the current generation may replace the backends, so a late DNS answer for an older one is
//! ignored. Any generation may change the health.

use arc_swap::{ArcSwap, Guard};
use std::sync::{
    Arc, Weak,
    atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
};
use tokio::sync::watch;
use troop_balancer::{Backend, Backends, BalancingPolicy, Cursor};
use troop_stdx::clock::MonotonicTime;

/// `G` is the type of a generation.
pub struct SharedBackends<G> {
    pub cursor: Cursor,
    /// The generation whose settings the active health checks use. Their task is also notified of each new list of backends.
    pub(crate) checked: watch::Sender<Weak<G>>,
    backends: ArcSwap<Backends>,
    generation: AtomicU64,
    /// Whether all names have been looked up once, and their addresses checked once. `is_used` says whether a request has
    /// arrived since then. Slow start applies only after both, because the first backend would otherwise get the whole load.
    is_complete: AtomicBool,
    is_used: AtomicBool,
}

/// Number of a compiled version of an upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation(u64);

impl<G> SharedBackends<G> {
    /// Starts at a random round-robin position, so that nodes do not all begin with the same backend.
    pub fn new() -> Arc<Self> {
        Arc::new(SharedBackends {
            cursor: Cursor::starting_at(rand::random()),
            checked: watch::Sender::new(Weak::new()),
            backends: ArcSwap::default(),
            generation: AtomicU64::new(0),
            is_complete: AtomicBool::new(false),
            is_used: AtomicBool::new(false),
        })
    }

    /// Starts a new generation, after which the previous one can no longer change the backends.
    pub fn next_generation(&self) -> Generation {
        Generation(self.generation.fetch_add(1, SeqCst) + 1)
    }

    pub fn is_current(&self, generation: Generation) -> bool {
        self.generation.load(SeqCst) == generation.0
    }

    pub fn backends(&self) -> Guard<Arc<Backends>> {
        self.backends.load()
    }

    /// Replaces the backends if `generation` is current.
    pub fn set_backends(&self, generation: Generation, backends: &[Backend], rule: BalancingPolicy) {
        self.backends.rcu(|now| {
            if self.is_current(generation) {
                self.following(now, Backends::new(backends.to_vec(), rule, Some(now)))
            } else {
                Arc::clone(now)
            }
        });
        self.checked.send_modify(|_| {});
    }

    /// Rebuilds the backend list from the current health states. If two backends change at the same moment, the later
    /// call sees both changes.
    pub fn refresh(&self) {
        self.backends.rcu(|now| self.following(now, now.refreshed()));
        self.checked.send_modify(|_| {});
    }

    pub fn mark_complete(&self) {
        self.is_complete.store(true, SeqCst);
    }

    #[inline]
    pub fn mark_used(&self) {
        if !self.is_used.load(SeqCst) && self.is_complete.load(SeqCst) {
            self.is_used.store(true, SeqCst);
        }
    }

    fn following(&self, before: &Backends, next: Backends) -> Arc<Backends> {
        if self.is_used.load(SeqCst) {
            next.start_slowly(before, MonotonicTime::now());
        }
        Arc::new(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_balancer::Target;

    fn one_backend(port: u16) -> Vec<Backend> {
        let address = ([127, 0, 0, 1], port).into();
        let target = Arc::new(Target::new("127.0.0.1", port));
        vec![Backend {
            target,
            address,
            weight: 1,
            alias: None,
            is_failover: false,
            is_local: false,
        }]
    }

    #[test]
    fn an_older_generation_cannot_change_the_backends() {
        let shared_backends = SharedBackends::<()>::new();
        let old = shared_backends.next_generation();
        shared_backends.set_backends(old, &one_backend(1), BalancingPolicy::default());
        let new = shared_backends.next_generation();
        shared_backends.set_backends(new, &one_backend(2), BalancingPolicy::default());
        shared_backends.set_backends(old, &one_backend(1), BalancingPolicy::default());
        assert!(!shared_backends.is_current(old) && shared_backends.is_current(new));
        assert_eq!(shared_backends.backends().entries()[0].backend.address.port(), 2);
    }

    #[test]
    fn refreshed_backends_know_who_is_up() {
        let shared_backends = SharedBackends::<()>::new();
        let rule = BalancingPolicy {
            checks: true,
            ..BalancingPolicy::default()
        };
        shared_backends.set_backends(shared_backends.next_generation(), &one_backend(1), rule);
        shared_backends.backends().entries()[0].stats.health.set(false);
        assert!(shared_backends.backends().has_capacity());
        shared_backends.refresh();
        assert!(!shared_backends.backends().has_capacity());
    }
}
