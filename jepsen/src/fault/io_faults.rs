//! Failing, slow and hanging syncs and writes, wrong clocks, and leadership transfers.
//!
//! After a failed sync the kernel drops the data, but a second sync may succeed. So the node must stop its
//! store at once, report that, and keep proxying. This is checked here, because clients cannot see it.

use super::{
    Kind,
    nemesis::{ActiveFault, Nemesis, Repair},
};
use crate::{
    cluster::Cluster,
    conditions::Trouble,
    shim::{self, FailingCall, HangingCalls},
};
use rand::{RngExt as _, rngs::StdRng};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Longest wait for a call that can fail. Every write syncs, but an isolated node may have none.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node may take to report that its store has stopped.
const STOP_REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time added to each sync, in milliseconds: from a busy network disk to one that is about to fail.
const SLOWER_MS: std::ops::Range<u64> = 20..1_500;
/// How wrong a clock is, in seconds: from a day to more than the validity of a certificate.
const WRONG_SECONDS: std::ops::RangeInclusive<i64> = 86_400..=400 * 86_400;

impl Nemesis<'_> {
    pub(super) async fn inject_io_fault(&mut self, fault: &mut ActiveFault, random: &mut StdRng) {
        match fault.kind {
            Kind::ClockJump => self.shift_clock(fault, shim::jump(random, shim::JUMP_SECONDS)),
            Kind::ClockDays | Kind::ClockDaysLeader => {
                self.shift_clock(fault, shim::jump(random, WRONG_SECONDS))
            }
            Kind::SyncHangs | Kind::SyncHangsLeader => self.hang(fault, HangingCalls::Syncs),
            Kind::WriteHangs | Kind::WriteHangsLeader => self.hang(fault, HangingCalls::SyncsAndWrites),
            Kind::SlowDisk | Kind::SlowDiskLeader => self.slow_disk(fault, random),
            Kind::SyncFails | Kind::SyncFailsLeader => self.refuse(fault, FailingCall::Sync).await,
            Kind::WriteFails | Kind::WriteFailsLeader => self.refuse(fault, FailingCall::Write).await,
            _ => self.move_leader(fault, random).await,
        }
    }

    fn shift_clock(&mut self, fault: &mut ActiveFault, seconds: i64) {
        let number = fault.nodes[0];
        let Some(shared_memory) = self.cluster.node(number).shared_memory() else {
            return;
        };
        let before = shared_memory.shifted();
        self.cluster.conditions().begin(number, clock_trouble(seconds));
        fault.proof = shared_memory
            .shift_clock(seconds)
            .map(|()| String::new())
            .map_err(|e| e.to_string());
        fault.repair = Some(Repair::Clock {
            number,
            seconds,
            before,
        });
    }

    fn slow_disk(&mut self, fault: &mut ActiveFault, random: &mut StdRng) {
        let number = fault.nodes[0];
        let Some(shared_memory) = self.cluster.node(number).shared_memory() else {
            return;
        };
        let before = shared_memory.slowed();
        self.cluster.conditions().begin(number, Trouble::SlowDisk);
        let longer = Duration::from_millis(random.random_range(SLOWER_MS));
        fault.proof = shared_memory
            .slow_syncs(longer)
            .map(|()| String::new())
            .map_err(|e| e.to_string());
        fault.repair = Some(Repair::Speed { number, before });
    }

    fn hang(&mut self, fault: &mut ActiveFault, calls: HangingCalls) {
        let number = fault.nodes[0];
        let Some(shared_memory) = self.cluster.node(number).shared_memory() else {
            return;
        };
        let before = shared_memory.hung();
        self.cluster.conditions().begin(number, Trouble::HungDisk);
        fault.proof = shared_memory
            .hang(calls)
            .map(|()| String::new())
            .map_err(|e| e.to_string());
        fault.repair = Some(Repair::Release { number, before });
    }

    /// Lets calls return. Returns a proof that some hung.
    pub(super) fn release_calls(&self, number: usize, before: i64) -> Result<String, String> {
        let shared_memory = self
            .cluster
            .node(number)
            .shared_memory()
            .ok_or("this run has no shim")?;
        self.cluster.conditions().end(number, Trouble::HungDisk);
        shared_memory
            .hang(HangingCalls::None)
            .map_err(|e| e.to_string())?;
        match shared_memory.hung() - before {
            0 => Err("the node made no call that could hang".into()),
            calls => Ok(format!("{calls} calls hung")),
        }
    }

    /// Makes syncs fast again. Returns a proof that some were slow.
    pub(super) fn restore_speed(&self, number: usize, before: i64) -> Result<String, String> {
        let shared_memory = self
            .cluster
            .node(number)
            .shared_memory()
            .ok_or("this run has no shim")?;
        shared_memory
            .slow_syncs(Duration::ZERO)
            .map_err(|e| e.to_string())?;
        self.cluster.conditions().end(number, Trouble::SlowDisk);
        match shared_memory.slowed() - before {
            0 => Err("the node synced nothing".into()),
            syncs => Ok(format!("{syncs} slow syncs")),
        }
    }

    /// Resets the clock. Returns a proof that the node read the shifted one.
    pub(super) fn restore_clock(&self, number: usize, seconds: i64, before: i64) -> Result<String, String> {
        let shared_memory = self
            .cluster
            .node(number)
            .shared_memory()
            .ok_or("this run has no shim")?;
        shared_memory.shift_clock(0).map_err(|e| e.to_string())?;
        self.cluster.conditions().end(number, clock_trouble(seconds));
        match shared_memory.shifted() - before {
            0 => Err("the node did not read the clock".into()),
            readings => Ok(format!("{seconds:+} s in {readings} readings of the clock")),
        }
    }

    async fn refuse(&mut self, fault: &mut ActiveFault, what: FailingCall) {
        let number = fault.nodes[0];
        fault.proof = self.refuse_one(number, what).await;
        if fault.proof.is_ok() {
            let trouble = match what {
                FailingCall::Sync => Trouble::FailedSync,
                FailingCall::Write => Trouble::FailedWrite,
            };
            self.cluster.conditions().begin(number, trouble);
            fault.repair = Some(match what {
                FailingCall::Sync => Repair::Restart {
                    number,
                    reported: reports_stopped(self.cluster, number).await,
                },
                FailingCall::Write => Repair::Empty(number),
            });
        }
    }

    async fn refuse_one(&self, number: usize, what: FailingCall) -> Result<String, String> {
        let shared_memory = self
            .cluster
            .node(number)
            .shared_memory()
            .ok_or("this run has no shim")?;
        let (before, end) = (shared_memory.refused(), Instant::now() + CALL_TIMEOUT);
        shared_memory.refuse_one(what).map_err(|e| e.to_string())?;
        while shared_memory.refused() == before && Instant::now() < end {
            sleep(POLL_INTERVAL).await;
        }
        shared_memory.refuse_none().map_err(|e| e.to_string())?;
        match shared_memory.refused() - before {
            0 => Err(format!("the node made no {what:?} that could fail").to_lowercase()),
            calls => Ok(format!("{calls} calls refused")),
        }
    }

    async fn move_leader(&mut self, fault: &mut ActiveFault, random: &mut StdRng) {
        let Some((leader, _)) = fault.leader else { return };
        let others: Vec<usize> = self
            .cluster
            .active_members()
            .into_iter()
            .filter(|number| *number != leader)
            .collect();
        if others.is_empty() {
            fault.proof = Err("no other node is running".into());
            return;
        }
        let drawn = |random: &mut StdRng| others[random.random_range(0..others.len())];
        let (to, via) = (drawn(random), drawn(random));
        fault.nodes = vec![leader, to];
        fault.proof = self.cluster.transfer_leader(via, to).await;
    }
}

fn clock_trouble(seconds: i64) -> Trouble {
    if WRONG_SECONDS.contains(&seconds.abs()) {
        Trouble::WrongClock
    } else {
        Trouble::ShiftedClock
    }
}

/// Whether a node reports in time that its store has stopped.
async fn reports_stopped(cluster: &Cluster, number: usize) -> bool {
    let end = Instant::now() + STOP_REPORT_TIMEOUT;
    while Instant::now() < end {
        if cluster.has_stopped(number).await {
            return true;
        }
        sleep(POLL_INTERVAL).await;
    }
    false
}
