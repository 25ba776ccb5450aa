//! The simulated time. All machines share the monotonic clock, and each has a wall clock that can be wrong.

use super::machine::{MACHINES_MAX, Machine, locked};
use std::{
    sync::{
        Mutex, OnceLock,
        atomic::{AtomicI64, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::runtime::Handle;
use troop_stdx::clock::{self, Origin};

/// Machines exchange messages only between two steps, so no link is faster than this.
pub const STEP: Duration = Duration::from_millis(5);
/// The wall clocks begin on 1 January 2026.
const FIRST_DAY: Duration = Duration::from_secs(1_767_225_600);
/// The monotonic clock begins here, so that the nodes can subtract from it.
const UPTIME: Duration = Duration::from_secs(24 * 3_600);

static START: OnceLock<Instant> = OnceLock::new();
static STEP_BEGAN_MS: AtomicU64 = AtomicU64::new(0);
static AHEAD_MS: [AtomicI64; MACHINES_MAX] = [const { AtomicI64::new(0) }; MACHINES_MAX];
/// A node corrects the wall clock of its whole process, so each machine's correction is kept here between its turns.
static CORRECTIONS: Mutex<[Option<Origin>; MACHINES_MAX]> = Mutex::new([None; MACHINES_MAX]);

/// Must be called before the first runtime exists.
pub fn start() {
    START.get_or_init(Instant::now);
}

pub fn end_step() {
    STEP_BEGAN_MS.fetch_add(STEP.as_millis() as u64, Relaxed);
}

/// Lets time pass in which no machine has a turn. In its next turn, each finds that all its timers have expired.
pub fn skip(time: Duration) {
    let steps = (time.as_millis() / STEP.as_millis()) as u64;
    STEP_BEGAN_MS.fetch_add(steps * STEP.as_millis() as u64, Relaxed);
}

pub fn step_began() -> Instant {
    *START.get_or_init(Instant::now) + Duration::from_millis(STEP_BEGAN_MS.load(Relaxed))
}

/// The time since the start of the case. During its turn, a machine has the time of its paused runtime.
pub fn elapsed() -> Duration {
    match (Machine::current(), START.get()) {
        (Some(_), Some(start)) if Handle::try_current().is_ok() => {
            tokio::time::Instant::now().into_std() - *start
        }
        _ => Duration::from_millis(STEP_BEGAN_MS.load(Relaxed)),
    }
}

pub fn monotonic() -> Duration {
    UPTIME + elapsed()
}

/// The time since 1970 on the current machine.
pub fn wall() -> Duration {
    let ahead_ms = Machine::current().map_or(0, |machine| AHEAD_MS[machine.0].load(Relaxed));
    let right_ms = (FIRST_DAY + elapsed()).as_millis() as u64;
    Duration::from_millis(right_ms.saturating_add_signed(ahead_ms))
}

pub fn set_ahead(machine: Machine, ahead_ms: i64) {
    AHEAD_MS[machine.0].store(ahead_ms, Relaxed);
}

pub fn begin_turn(machine: Machine) {
    Machine::set_current(Some(machine));
    clock::correct(locked(&CORRECTIONS)[machine.0]);
}

pub fn end_turn(machine: Machine) {
    locked(&CORRECTIONS)[machine.0] = clock::corrected();
    clock::correct(None);
    Machine::set_current(None);
}

/// The process on this machine has ended.
pub fn forget_correction(machine: Machine) {
    locked(&CORRECTIONS)[machine.0] = None;
}
