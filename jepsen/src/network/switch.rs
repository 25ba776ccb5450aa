//! The switch: forwards frames between TAP devices by their destination address.
//!
//! One thread per device reads frames. Delayed frames wait in a heap, from which another thread sends them.
//! All threads end with the process.

use super::rules::{LinkQuality, Rules};
use anyhow::{Context as _, Result};
use rand::RngExt as _;
use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashMap},
    sync::{
        Arc, Condvar, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};
use tun_rs::SyncDevice;

/// Larger than any frame of the devices, whose MTU is 1,500 bytes.
const FRAME_MAX: usize = 2_048;
/// Delayed frames. More are dropped, as in any queue.
const DELAYED_MAX: usize = 20_000;
/// How long frames wait for a slow line. More are dropped, as by a router with large buffers.
const LINE_QUEUE_MAX: Duration = Duration::from_millis(500);
const HIGHEST_PRIORITY: i32 = -20;

/// The MAC address of device number `at`.
pub fn hardware_address(at: usize) -> [u8; 6] {
    // Locally administered.
    [
        0x02,
        0x74,
        0x6a,
        0,
        0,
        u8::try_from(at).expect("invariant: a run has a handful of hosts"),
    ]
}

/// A delayed frame.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DelayedFrame {
    due: Instant,
    to: usize,
    frame: Vec<u8>,
}

/// One direction of a link with a limited rate.
#[derive(Default)]
struct Line {
    busy_until: Option<Instant>,
}

impl Line {
    /// When the last bit of a frame has left. `None` if the queue is full.
    fn transmit(&mut self, bytes: usize, bits_per_second: u64, now: Instant) -> Option<Instant> {
        let begins = self.busy_until.map_or(now, |until| until.max(now));
        if begins > now + LINE_QUEUE_MAX {
            return None;
        }
        let takes = Duration::from_nanos(bytes as u64 * 8 * 1_000_000_000 / bits_per_second);
        self.busy_until = Some(begins + takes);
        self.busy_until
    }
}

struct Inner {
    devices: Vec<SyncDevice>,
    /// Number of devices that belong to hosts. The driver's device comes after them.
    hosts: usize,
    /// For the links without a rule.
    distances: Rules,
    rules: Mutex<Arc<Rules>>,
    affected_frames: AtomicU64,
    delayed: Mutex<BinaryHeap<Reverse<DelayedFrame>>>,
    wake: Condvar,
}

#[derive(Clone)]
pub struct Switch(Arc<Inner>);

impl Switch {
    /// Starts to forward frames between these devices. The last one is the driver's.
    pub fn start(devices: Vec<SyncDevice>, distances: Rules) -> Result<Self> {
        let hosts = devices.len() - 1;
        let inner = Arc::new(Inner {
            devices,
            hosts,
            distances,
            rules: Mutex::default(),
            affected_frames: AtomicU64::new(0),
            delayed: Mutex::default(),
            wake: Condvar::new(),
        });
        for from in 0..inner.devices.len() {
            let inner = Arc::clone(&inner);
            spawn(format!("switch-{from}"), move || inner.receive(from))?;
        }
        let holder = Arc::clone(&inner);
        spawn("switch-held".into(), move || holder.send_delayed())?;
        Ok(Switch(inner))
    }

    /// Sets new rules, and returns them as they apply. Frames that are delayed already still arrive.
    pub fn set(&self, rules: Rules) -> Arc<Rules> {
        let rules = Arc::new(rules.at_least(&self.0.distances));
        self.0.affected_frames.store(0, Ordering::Relaxed);
        *self.0.rules.lock().unwrap_or_else(PoisonError::into_inner) = Arc::clone(&rules);
        rules
    }

    /// Frames dropped or delayed since the rules were set.
    pub fn affected_frames(&self) -> u64 {
        self.0.affected_frames.load(Ordering::Relaxed)
    }

    /// How long ago the next frame should have been sent. Every link is slower than its rule by this much.
    pub fn backlog(&self) -> Duration {
        let heap = self.0.delayed.lock().unwrap_or_else(PoisonError::into_inner);
        heap.peek()
            .map_or(Duration::ZERO, |Reverse(next)| next.due.elapsed())
    }
}

/// With a fair share of a busy machine, the one thread that sends all delayed frames would fall behind.
fn spawn(name: String, work: impl FnOnce() + Send + 'static) -> Result<()> {
    let urgently = move || {
        // On Linux it applies to this thread. If it is refused, the backlog shows as stalls.
        let _ = rustix::process::setpriority_process(None, HIGHEST_PRIORITY);
        work();
    };
    thread::Builder::new()
        .name(name)
        .spawn(urgently)
        .context("a thread for the switch")?;
    Ok(())
}

impl Inner {
    fn receive(&self, from: usize) {
        let mut buffer = vec![0; FRAME_MAX];
        let mut lines: HashMap<usize, Line> = HashMap::new();
        // Fails when the device is deleted with its namespace.
        while let Ok(length) = self.devices[from].recv(&mut buffer) {
            let frame = &buffer[..length];
            match frame.get(..6).and_then(|address| self.port(address)) {
                Some(to) => self.forward(from, to, frame, lines.entry(to).or_default()),
                // A broadcast. Addresses are configured statically, so none is needed.
                None => continue,
            }
        }
    }

    fn port(&self, address: &[u8]) -> Option<usize> {
        let at = usize::from(*address.last()?);
        (at < self.devices.len() && address == hardware_address(at)).then_some(at)
    }

    fn forward(&self, from: usize, to: usize, frame: &[u8], line: &mut Line) {
        let rule = match from.max(to) < self.hosts {
            true => self
                .rules
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .link(from, to),
            false => None,
        };
        let Some(link) = rule.or_else(|| self.distances.link(from, to)) else {
            return self.send(to, frame);
        };
        let mut random = rand::rng();
        let now = Instant::now();
        let sent = match link.bits_per_second {
            _ if random.random_bool(link.loss) => None,
            Some(rate) => line.transmit(frame.len(), rate, now),
            None => Some(now),
        };
        let due = sent.map(|sent| sent + delay_of(link, &mut random));
        if due == Some(now) {
            return self.send(to, frame);
        }
        if rule.is_some() {
            self.affected_frames.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(due) = due {
            let frame = frame.to_vec();
            self.delay(DelayedFrame { due, to, frame });
        }
    }

    fn send(&self, to: usize, frame: &[u8]) {
        // A full or closed device drops the frame, like a real link.
        let _ = self.devices[to].send(frame);
    }

    fn delay(&self, delayed: DelayedFrame) {
        let mut heap = self.delayed.lock().unwrap_or_else(PoisonError::into_inner);
        if heap.len() < DELAYED_MAX {
            heap.push(Reverse(delayed));
            self.wake.notify_one();
        }
    }

    fn send_delayed(&self) {
        let mut heap = self.delayed.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            let now = Instant::now();
            let next = heap
                .peek()
                .map(|Reverse(delayed)| delayed.due.saturating_duration_since(now));
            heap = match next {
                Some(Duration::ZERO) => {
                    let Some(Reverse(delayed)) = heap.pop() else {
                        continue;
                    };
                    drop(heap);
                    self.send(delayed.to, &delayed.frame);
                    self.delayed.lock().unwrap_or_else(PoisonError::into_inner)
                }
                Some(time) => {
                    self.wake
                        .wait_timeout(heap, time)
                        .unwrap_or_else(PoisonError::into_inner)
                        .0
                }
                None => self.wake.wait(heap).unwrap_or_else(PoisonError::into_inner),
            };
        }
    }
}

fn delay_of(link: LinkQuality, random: &mut impl rand::RngExt) -> Duration {
    link.delay + link.jitter.mul_f64(random.random::<f64>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_line_queues_frames_and_drops_what_exceeds_its_queue() {
        let (mut line, start) = (Line::default(), Instant::now());
        let mut arrival_ms = |sent_ms| {
            let sent = line.transmit(1_000, 40_000, start + Duration::from_millis(sent_ms));
            sent.map(|sent| (sent - start).as_millis())
        };
        let arrivals = [0, 0, 0, 0, 100, 5_000].map(&mut arrival_ms);
        assert_eq!(
            arrivals,
            [Some(200), Some(400), Some(600), None, Some(800), Some(5_200)]
        );
    }
}
