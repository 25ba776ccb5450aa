//! A thread that samples the workers, reports those that are stuck, and sheds routes whose plugins hold them up.
//!
//! What is shed is a [site](crate::config::sites), so a change of the plugin ends it at once. After a pause its
//! requests are admitted on trial. The thread ends with the last worker.

mod counting;
mod progress;

use crate::{
    config::{CompiledConfig, sites::Site},
    observe::traffic::table::TallySender,
    timer::TICK,
};
use arc_swap::ArcSwap;
use progress::{Progress, Sample, Stall};
use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    sync::{
        Arc, Weak,
        atomic::Ordering::Relaxed,
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread::{self, Thread},
    time::{Duration, Instant},
};
use troop_runtime::Activity;
use troop_telemetry::incident::{self, IncidentKind};

/// Between samples while a worker is late or a site is shed. Otherwise it is a tick.
const SHORT_INTERVAL: Duration = Duration::from_millis(10);
/// Before a trial. Failed trials take a twentieth of a worker's time.
const PAUSE: Duration = Duration::from_secs(5);
/// Scripts are ended sooner. A longer call cannot be interrupted, nor could its trial.
const INTERRUPTIBLE_MAX: Duration = Duration::from_millis(1_500);
/// Before such a trial, which makes other clients time out.
const LONG_PAUSE: Duration = Duration::from_secs(600);
/// Between the trials of different sites, so that their delays do not add up.
const TRIAL_SPACING: Duration = Duration::from_secs(1);
/// A site is well after a trial of this length. Long, because a relapse after it harms others for seconds again.
const TRIAL: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct Watchdog(SyncSender<WatchedWorker>);

impl Watchdog {
    pub fn start(
        config: &Arc<ArcSwap<CompiledConfig>>,
        workers: usize,
        tallies: &TallySender,
    ) -> io::Result<Watchdog> {
        let (sender, new_workers) = sync_channel(workers);
        let watch = Watch {
            config: Arc::downgrade(config),
            workers: Vec::new(),
            shed: Vec::new(),
            next_trial: Instant::now(),
            next_count: Instant::now(),
            tallies: tallies.clone(),
        };
        let thread = thread::Builder::new().name("watchdog".to_owned());
        thread.spawn(move || watch.run(&new_workers))?;
        Ok(Watchdog(sender))
    }

    /// Watches this thread until the result is dropped.
    pub fn watch(self) -> Arc<Watchdog> {
        let guard = Arc::new(self);
        // It fails only if the watchdog has panicked. The worker serves without it.
        _ = guard.0.send(WatchedWorker {
            guard: Arc::downgrade(&guard),
            thread: thread::current(),
            activity: Activity::of_thread(),
            stat: File::open("/proc/thread-self/stat").ok(),
            cpu_time: None,
            progress: Progress::default(),
        });
        guard
    }
}

struct WatchedWorker {
    guard: Weak<Watchdog>,
    thread: Thread,
    activity: Arc<Activity>,
    /// Kept open, because files may be short when it is needed.
    stat: Option<File>,
    /// At the last sample.
    cpu_time: Option<Duration>,
    progress: Progress,
}

impl WatchedWorker {
    fn sample(&mut self, elapsed: Duration, shed: &[ShedSite]) -> Sample {
        let call = self.activity.call();
        let is_needed = call.is_some() || self.progress.is_late();
        let stat = self.stat.as_ref().filter(|_| is_needed).and_then(read_stat);
        let before = std::mem::replace(&mut self.cpu_time, stat.map(|(_, cpu_time)| cpu_time));
        let used = match stat {
            Some((false, cpu_time)) => cpu_time.saturating_sub(before.unwrap_or(cpu_time)),
            None if self.stat.is_some() => Duration::ZERO,
            // It is blocked, or the system does not tell.
            _ => elapsed,
        };
        // The times belong to a call only if it ran before and after they were read.
        let call = call.filter(|call| self.activity.call() == Some(*call));
        Sample {
            elapsed,
            used,
            ticks: self.activity.ticks.load(Relaxed),
            call,
            is_trial: call.is_some_and(|(id, _)| shed.iter().any(|shed| shed.id == id && shed.is_on_trial)),
        }
    }
}

/// Whether a thread is blocked, and its time on a processor; see proc_pid_stat(5).
fn read_stat(file: &File) -> Option<(bool, Duration)> {
    let mut bytes = [0; 512];
    let length = file.read_at(&mut bytes, 0).ok()?;
    let (_, fields) = std::str::from_utf8(&bytes[..length]).ok()?.rsplit_once(") ")?;
    let times = fields.split(' ').skip(11).take(2);
    let hundredths = times.map(|time| time.parse::<u64>().ok()).sum::<Option<u64>>()?;
    Some((
        fields.starts_with(['S', 'D']),
        Duration::from_millis(10 * hundredths),
    ))
}

struct ShedSite {
    id: u64,
    site: Site,
    is_on_trial: bool,
    /// The end of the pause or of the trial.
    until: Instant,
}

struct Watch {
    config: Weak<ArcSwap<CompiledConfig>>,
    workers: Vec<WatchedWorker>,
    shed: Vec<ShedSite>,
    next_trial: Instant,
    next_count: Instant,
    tallies: TallySender,
}

impl Watch {
    fn run(mut self, new_workers: &Receiver<WatchedWorker>) {
        let mut last = Instant::now();
        loop {
            let is_calm =
                self.shed.is_empty() && !self.workers.iter().any(|worker| worker.progress.is_late());
            match new_workers.recv_timeout(if is_calm { TICK } else { SHORT_INTERVAL }) {
                Ok(worker) => self.workers.push(worker),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            let now = Instant::now();
            // More is a pause of the whole process.
            self.look(now, (now - last).min(2 * TICK));
            last = now;
        }
    }

    fn look(&mut self, now: Instant, elapsed: Duration) {
        self.workers.retain(|worker| worker.guard.strong_count() > 0);
        let mut blamed = Vec::new();
        for worker in &mut self.workers {
            let (before, sample) = (worker.progress.stall, worker.sample(elapsed, &self.shed));
            blamed.extend(worker.progress.add(sample));
            let has_left = |stall: Stall| before >= stall && worker.progress.stall < stall;
            if has_left(Stall::Stuck) {
                incident::resolve(IncidentKind::WorkerStuck, worker.thread.id());
            }
            if has_left(Stall::Stopped) {
                incident::resolve(IncidentKind::ProxyStuck, thread::current().id());
            }
        }
        for id in blamed {
            self.shed_site(id, now + PAUSE);
        }
        self.advance_trials(now);
        for worker in &self.workers {
            worker.activity.set_shed(self.refused().map(|shed| shed.id));
            let is_held = worker.progress.stall >= Stall::Held;
            worker.activity.is_held.store(is_held, Relaxed);
        }
        self.report();
        self.count_busy(now);
    }

    fn shed_site(&mut self, id: u64, until: Instant) {
        match self.shed.iter().position(|shed| shed.id == id) {
            Some(at) if self.shed[at].is_on_trial => {
                self.shed[at].is_on_trial = false;
                self.shed[at].until = until;
            }
            None if self.shed.len() < Activity::SHED_MAX => {
                let new = self.find(id).map(|site| ShedSite {
                    id,
                    site,
                    is_on_trial: false,
                    until,
                });
                self.shed.extend(new);
            }
            _ => {}
        }
    }

    fn advance_trials(&mut self, now: Instant) {
        self.shed.retain_mut(|shed| {
            let mut calls = self.workers.iter().filter_map(|worker| worker.progress.call());
            if calls.any(|(id, used)| id == shed.id && used > INTERRUPTIBLE_MAX) {
                shed.until = now + LONG_PAUSE;
            }
            let is_over = shed.site.handler.strong_count() == 0 || (shed.is_on_trial && now >= shed.until);
            if is_over {
                incident::resolve(IncidentKind::RouteShed, shed.id);
            }
            !is_over
        });
        let paused = self.shed.iter_mut().filter(|shed| !shed.is_on_trial);
        if let Some(next) = paused.min_by_key(|shed| shed.until)
            && now >= next.until.max(self.next_trial)
        {
            (next.is_on_trial, next.until) = (true, now + TRIAL);
            self.next_trial = now + TRIAL_SPACING;
        }
    }

    fn report(&self) {
        for shed in self.refused() {
            incident::report(IncidentKind::RouteShed, shed.id, || shed.site.name.clone());
        }
        let are_all_stopped = self.stalled(Stall::Stopped).count() == self.workers.len();
        for worker in self.stalled(Stall::Stuck) {
            let detail = || {
                let site = worker.progress.call().and_then(|(id, _)| self.find(id));
                let place = site
                    .as_ref()
                    .map_or("no current plugin of a route", |site| site.name.as_str());
                format!("{} is in {place}", worker.thread.name().unwrap_or("a worker"))
            };
            incident::report(IncidentKind::WorkerStuck, worker.thread.id(), detail);
            if are_all_stopped {
                incident::report(IncidentKind::ProxyStuck, thread::current().id(), detail);
            }
        }
    }

    fn stalled(&self, least: Stall) -> impl Iterator<Item = &WatchedWorker> {
        self.workers.iter().filter(move |own| own.progress.stall >= least)
    }

    fn refused(&self) -> impl Iterator<Item = &ShedSite> {
        self.shed.iter().filter(|shed| !shed.is_on_trial)
    }

    fn find(&self, id: u64) -> Option<Site> {
        Site::find(&self.config.upgrade()?.load_full(), id)
    }
}
