//! What a worker does at this moment, for a watchdog on another thread, and what the watchdog has decided.
//! Each field has one writer, so a call costs a few plain stores.
//!
//! A *site* is a number other than 0 for a plugin instance on a route.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

#[derive(Debug)]
pub struct Activity {
    site: AtomicU64,
    calls: AtomicU64,
    /// Of the worker's timer.
    pub ticks: AtomicU64,
    /// Whether the watchdog has found that long calls are why the worker is late.
    pub is_held: AtomicBool,
    /// Up to the first 0.
    shed: [AtomicU64; Activity::SHED_MAX],
}

thread_local!(static CURRENT: Arc<Activity> = Arc::default());

impl Default for Activity {
    fn default() -> Self {
        Activity {
            site: AtomicU64::new(0),
            calls: AtomicU64::new(0),
            ticks: AtomicU64::new(0),
            is_held: AtomicBool::new(false),
            shed: [const { AtomicU64::new(0) }; Activity::SHED_MAX],
        }
    }
}

impl Activity {
    /// Sites that are shed at once. Requests search them one by one.
    pub const SHED_MAX: usize = 128;

    pub fn of_thread() -> Arc<Activity> {
        CURRENT.with(Arc::clone)
    }

    /// Whether this thread is in a call of a site that is shed.
    pub fn runs_shed_site() -> bool {
        CURRENT.with(|own| own.is_shed(own.site.load(Relaxed)))
    }

    #[inline]
    pub fn calls(&self) -> Calls<'_> {
        Calls(self)
    }

    /// The site and the number of the call that runs.
    pub fn call(&self) -> Option<(u64, u64)> {
        let site = self.site.load(Relaxed);
        (site != 0).then(|| (site, self.calls.load(Relaxed)))
    }

    #[inline]
    pub fn sheds_any(&self) -> bool {
        self.shed[0].load(Relaxed) != 0
    }

    pub fn is_shed(&self, site: u64) -> bool {
        let all = self.shed.iter().map(|shed| shed.load(Relaxed));
        all.take_while(|shed| *shed != 0).any(|shed| shed == site)
    }

    pub fn set_shed(&self, sites: impl Iterator<Item = u64>) {
        for (place, site) in self.shed.iter().zip(sites.chain([0])) {
            place.store(site, Relaxed);
        }
    }
}

/// Calls that follow each other. The last one ends when this is dropped, also by a panic.
#[derive(Debug)]
pub struct Calls<'a>(&'a Activity);

impl Calls<'_> {
    #[inline]
    pub fn begin(&self, site: u64) {
        self.0.calls.store(self.0.calls.load(Relaxed) + 1, Relaxed);
        self.0.site.store(site, Relaxed);
    }
}

impl Drop for Calls<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.site.store(0, Relaxed);
    }
}
