//! What a worker does at this moment, for a watchdog on another thread and for the scripts that the worker runs.
//! Each field has one writer, so a call costs a few plain stores.
//!
//! A *site* is a number other than 0 for a plugin instance on a route.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

#[derive(Debug, Default)]
pub struct Activity {
    site: AtomicU64,
    calls: AtomicU64,
    /// Of the worker's timer.
    pub ticks: AtomicU64,
    /// The time that the watchdog has seen long calls compute or block, added up. It lacks their waits for a processor.
    pub long_calls_ms: AtomicU64,
    /// Whether scripts that keep running into their time limit may get a shorter one, for the sake of other routes.
    pub may_shorten_scripts: AtomicBool,
    /// Set when a shortened limit has ended the script of the current call.
    pub has_shortened_script: AtomicBool,
    /// The sites that keep the worker busy.
    pub busy_sites: Sites,
    /// The sites that are so slow that their own requests are lost, or that the requests of other routes stall.
    pub harmful_sites: Sites,
}

/// A short list that ends at its first 0. It is short because the watchdog searches all routes for the name of each site.
#[derive(Debug, Default)]
pub struct Sites([AtomicU64; 32]);

thread_local!(static CURRENT: Arc<Activity> = Arc::default());

impl Activity {
    pub fn of_thread() -> Arc<Activity> {
        CURRENT.with(Arc::clone)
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
}

impl Sites {
    pub fn get(&self) -> impl Iterator<Item = u64> {
        self.0
            .iter()
            .map(|site| site.load(Relaxed))
            .take_while(|site| *site != 0)
    }

    pub fn set(&self, sites: impl Iterator<Item = u64>) {
        for (place, site) in self.0.iter().zip(sites.chain([0])) {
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
