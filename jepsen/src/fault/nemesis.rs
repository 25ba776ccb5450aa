//! Injects the faults of a schedule into the cluster and repairs them.
//!
//! Each fault must leave a proof that it happened. After each step the whole cluster must recover. If it does
//! not, that is a violation and the run ends.

use super::{
    Kind,
    greedy::GreedyFault,
    link_faults,
    log::{self, FaultLog, FaultRecord},
    schedule::{Schedule, ScheduledStep},
};
use crate::{
    check::{Findings, isolation::Observations},
    cluster::{
        Cluster, RECOVERY,
        content::{DIGEST, RECORDS},
        damage::Aftermath,
    },
    conditions::Trouble,
    history::{Nanos, nanos, recorder::Clock},
    network::rules::{LinkQuality, Rules},
    stalls::StallWatch,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use std::time::{Duration, Instant};
use tokio::{sync::watch, time::sleep};

/// At this rate heartbeats fail and connections break. At a tenth, TCP hides the loss.
const LOSS: f64 = 0.3;
/// As between continents, with reordered frames.
const DELAY: (Duration, Duration) = (Duration::from_millis(30), Duration::from_millis(60));

/// Below the 256 MiB that the program keeps free, and enough for it to continue.
const LOW_BYTES: u64 = 128 << 20;
/// How long a process continues after its disk failed, in milliseconds: not at all, or long enough to
/// acknowledge unsynced writes.
const KILL_DELAY_MS: std::ops::Range<u64> = 0..400;

/// Extra rounds of the schedule after the time is over, for faults that have not happened yet.
const EXTRA_ROUNDS: usize = 3;

/// How many times as long a recovery is waited for on a machine that stalls.
const RECOVERY_ROUNDS: u64 = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How to repair a fault.
#[derive(Debug)]
pub(super) enum Repair {
    Start(Vec<usize>),
    Resume(Vec<usize>),
    /// Starts those that were killed, and resumes those that were paused.
    Return(Vec<usize>),
    Power(Vec<usize>),
    Empty(usize),
    Restart {
        number: usize,
        reported: bool,
    },
    Clock {
        number: usize,
        seconds: i64,
        before: i64,
    },
    /// Makes the syncs of a node fast again. `before` is how many were slow before the fault.
    Speed {
        number: usize,
        before: i64,
    },
    /// Lets the calls of a node return. `before` is how many hung before the fault.
    Release {
        number: usize,
        before: i64,
    },
    /// Waits until the authority with this fingerprint is replaced.
    Authority {
        old: String,
    },
    /// The network heals.
    Reconnect,
    /// A new node joins on this host.
    Join {
        host: usize,
    },
    Remove {
        number: usize,
    },
    Heal,
    /// Puts the saved disk back, and waits until the edge has caught up.
    RestoreEdge,
    /// Puts the saved disks back, and waits until the edges follow.
    RestoreMembers,
    EndLoad(GreedyFault),
}

impl Repair {
    /// The network and hanging disks first, because joining and removing need them. Then power, because other repairs
    /// need the disk.
    fn priority(&self) -> u8 {
        match self {
            Repair::Heal | Repair::Reconnect | Repair::Release { .. } => 0,
            Repair::Power(_) => 1,
            Repair::Authority { .. } => 3,
            _ => 2,
        }
    }
}

/// A fault that has begun.
pub(super) struct ActiveFault {
    pub(super) kind: Kind,
    pub(super) nodes: Vec<usize>,
    began: Nanos,
    pub(super) leader: Option<(usize, u64)>,
    pub(super) proof: Result<String, String>,
    /// What was drawn for it, as the end of its proof.
    detail: String,
    /// What a node did against a guarantee.
    pub(super) wrong: Option<String>,
    pub(super) repair: Option<Repair>,
}

pub struct Nemesis<'c> {
    pub(super) cluster: &'c mut Cluster,
    clock: Clock,
    stall_watch: StallWatch,
    voters: usize,
    fault_log: FaultLog,
    /// Whether the machine has stalled too much to tell if the cluster would have recovered.
    pub was_stalled: bool,
    /// Of each greedy fault.
    pub observations: Vec<Observations>,
    /// Of the comparisons of edges with a member.
    pub contents: Findings,
}

impl<'c> Nemesis<'c> {
    pub fn new(
        cluster: &'c mut Cluster,
        clock: Clock,
        stall_watch: StallWatch,
        voters: usize,
        fault_log: FaultLog,
    ) -> Self {
        Nemesis {
            cluster,
            clock,
            stall_watch,
            voters,
            fault_log,
            was_stalled: false,
            observations: Vec::new(),
            contents: Findings::default(),
        }
    }

    /// Injects faults until the time `until` and until each requested one has happened, or until `stop`. A
    /// fault that is not possible when its turn comes gets a few more turns. An error means that the cluster
    /// did not recover.
    pub async fn run(
        &mut self,
        schedule: Schedule,
        requested: &[Kind],
        until: Duration,
        stop: &mut watch::Receiver<bool>,
    ) -> Result<(), String> {
        let mut turns_left = requested.len() * EXTRA_ROUNDS;
        for step in schedule {
            let is_late = self.clock.elapsed() >= until;
            let missing = log::missing(requested, &self.fault_log.all());
            if *stop.borrow() || (is_late && (missing.is_empty() || turns_left == 0)) {
                break;
            }
            if is_late {
                turns_left -= 1;
                if !missing.contains(&step.kind) {
                    continue;
                }
            }
            let (kind, gap) = (step.kind, step.gap);
            self.step(step).await?;
            // An edge that is missed under writes is compared after the next step, and in any case at the end.
            let next = Instant::now() + gap;
            let compared = self.cluster.compare_edges(DIGEST, next).await;
            self.record_comparison(kind.name(), compared);
            if kind == Kind::OldEdgeDisk {
                let compared = self.cluster.compare_edges(RECORDS, next).await;
                self.record_comparison(kind.name(), compared);
            }
            let _ = tokio::time::timeout_at(next.into(), stop.wait_for(|stop| *stop)).await;
        }
        Ok(())
    }

    /// What needs a cluster without clients: the comparison that misses no edge, and the fault that loses writes.
    pub async fn finish(&mut self, requested: &[Kind]) -> Result<(), String> {
        self.compare_every_edge("the workloads").await?;
        let kind = Kind::OldMemberDisks;
        if !requested.contains(&kind) {
            return Ok(());
        }
        let step = ScheduledStep {
            kind,
            others: Vec::new(),
            seed: 0,
            duration: Duration::ZERO,
            lasts: Duration::ZERO,
            gap: Duration::ZERO,
        };
        self.step(step).await?;
        self.compare_every_edge(kind.name()).await
    }

    async fn compare_every_edge(&mut self, after: &str) -> Result<(), String> {
        for path in [DIGEST, RECORDS] {
            let compare = async |cluster: &Cluster| match cluster.compare_edges(path, Instant::now()).await {
                Ok(open) if !open.is_empty() => Err(format!(
                    "after {after}: the nodes {open:?} do not respond to {path} from the members' revision"
                )),
                compared => Ok(compared),
            };
            let compared = self.wait_for(compare).await?;
            self.record_comparison(after, compared);
        }
        Ok(())
    }

    fn record_comparison(&mut self, after: &str, compared: Result<Vec<usize>, String>) {
        match compared {
            Ok(open) => self.contents.checked += (self.cluster.edges().len() - open.len()) as u64,
            Err(text) => {
                self.contents.checked += 1;
                self.contents
                    .violated("content", format!("after {after}"), self.clock.now(), text);
            }
        }
    }

    /// Repeats an attempt for as long as a recovery may take.
    pub(super) async fn wait_for<T, E>(
        &mut self,
        attempt: impl AsyncFn(&Cluster) -> Result<T, E>,
    ) -> Result<T, E> {
        let began = self.clock.now();
        loop {
            let result = attempt(&*self.cluster).await;
            if result.is_ok() || self.is_overdue(began) {
                return result;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn step(&mut self, step: ScheduledStep) -> Result<(), String> {
        let mut random = StdRng::seed_from_u64(step.seed);
        let mut faults = vec![self.begin(step.kind, &mut random).await];
        let count = 1 + step.others.len();
        let between = step.duration / u32::try_from(count).unwrap_or(u32::MAX);
        for other in step.others {
            sleep(between).await;
            faults.push(self.begin(other, &mut random).await);
        }
        tokio::join!(sleep(between), self.stall_watch.sleep_calm(step.lasts));
        let mut failed = None;
        faults.sort_by_key(|fault| fault.repair.as_ref().map(Repair::priority));
        for mut fault in faults {
            let repaired = self.repair(&mut fault).await;
            if let Err(reason) = fault.wrong.take().map_or(repaired, Err) {
                failed.get_or_insert(format!("after {}: {reason}", fault.kind.name()));
            }
            self.fault_log.record(fault.closed(self.clock.now()));
        }
        let has_failed_by_stall = self.was_stalled;
        let recovered = self.wait_recovered().await;
        let now = self.clock.now();
        self.fault_log.recovered(count, now);
        match (failed, recovered) {
            (Some(reason), _) => {
                self.was_stalled = has_failed_by_stall;
                Err(reason)
            }
            (None, Err(reason)) => Err(format!("after {}: {reason}", step.kind.name())),
            (None, Ok(())) => Ok(()),
        }
    }

    pub(super) async fn wait_recovered(&mut self) -> Result<(), String> {
        let began = self.clock.now();
        loop {
            let Err(reason) = self.cluster.wait_recovered(self.voters).await else {
                return Ok(());
            };
            let has_lost_process = self.cluster.active_nodes().len() < self.cluster.numbers().len();
            if has_lost_process || self.is_overdue(began) {
                return Err(reason);
            }
        }
    }

    /// The time for a recovery counts only while the machine works.
    fn is_overdue(&mut self, began: Nanos) -> bool {
        let (now, limit) = (self.clock.now(), nanos(RECOVERY));
        let has_had_time = self.stall_watch.stalls().calm(began..now) >= limit;
        self.was_stalled = !has_had_time && now >= began + limit * RECOVERY_ROUNDS;
        has_had_time || self.was_stalled
    }

    async fn begin(&mut self, kind: Kind, random: &mut StdRng) -> ActiveFault {
        let leader = self.cluster.leader().await;
        let nodes = self.victims(kind, leader.map(|(number, _)| number), random);
        let began = self.clock.now();
        let mut fault = ActiveFault {
            kind,
            nodes,
            began,
            leader,
            proof: Err("no node to hit".into()),
            detail: String::new(),
            wrong: None,
            repair: None,
        };
        if kind.hits_leader() && leader.is_none() {
            fault.proof = Err("there was no leader".into());
        } else if !fault.nodes.is_empty() {
            self.inject(&mut fault, random).await;
        }
        fault
    }

    /// The nodes to hit.
    fn victims(&mut self, kind: Kind, leader: Option<usize>, random: &mut StdRng) -> Vec<usize> {
        let mut active = if kind.hits_edges() {
            self.cluster.active_nodes()
        } else {
            self.cluster.active_members()
        };
        active.shuffle(random);
        let majority = self.voters / 2 + 1;
        let mut victims = match kind {
            Kind::KillOne
            | Kind::SlowLine
            | Kind::SyncHangs
            | Kind::WriteHangs
            | Kind::ClockDays
            | Kind::PowerOne
            | Kind::DiskFull
            | Kind::DiskFullStart
            | Kind::StopOne
            | Kind::PauseOne
            | Kind::Replace
            | Kind::LoseDirectory
            | Kind::CopyDirectory
            | Kind::Move
            | Kind::Mute
            | Kind::Deaf
            | Kind::SyncFails
            | Kind::WriteFails
            | Kind::SlowDisk
            | Kind::BitFlip
            | Kind::RemovedReturns
            | Kind::SwapVoter
            | Kind::NewAuthority
            | Kind::StuckBackend
            | Kind::FewFiles
            | Kind::LargeBodies
            | Kind::BlockedLog
            | Kind::SpinningScript
            | Kind::ClockJump => {
                active.truncate(1);
                active
            }
            Kind::KillLeader
            | Kind::PowerLeader
            | Kind::DiskLow
            | Kind::StopLeader
            | Kind::PauseLeader
            | Kind::LeaderAlone
            | Kind::LeaderInMajority
            | Kind::SyncFailsLeader
            | Kind::WriteFailsLeader
            | Kind::SlowDiskLeader
            | Kind::FarLeader
            | Kind::SlowLineLeader
            | Kind::SyncHangsLeader
            | Kind::WriteHangsLeader
            | Kind::ClockDaysLeader
            | Kind::LeaderTransfer => leader.into_iter().collect(),
            Kind::KillMajority | Kind::PowerMajority | Kind::PauseMajority | Kind::LostMajority => {
                active.truncate(majority);
                active
            }
            Kind::Halves => {
                active.truncate(random.random_range(1..=self.voters / 2));
                active
            }
            Kind::RollingRestart | Kind::Upgrade => {
                active.sort_unstable();
                active
            }
            Kind::EdgeAlone | Kind::OldEdgeDisk | Kind::CloneEdge => {
                active.retain(|number| self.cluster.node(*number).is_edge);
                active.truncate(1);
                active
            }
            Kind::KillAll
            | Kind::OldMemberDisks
            | Kind::PowerAll
            | Kind::Learner
            | Kind::Ring
            | Kind::Loss
            | Kind::Delay
            | Kind::FarLinks => active,
        };
        if matches!(kind, Kind::StopOne | Kind::StopLeader) {
            // No process can exit while the kernel holds one of its threads in a call.
            victims.retain(|number| !self.cluster.conditions().has(*number, Trouble::HungDisk));
        }
        victims
    }

    async fn inject(&mut self, fault: &mut ActiveFault, random: &mut StdRng) {
        let nodes = fault.nodes.clone();
        match fault.kind {
            Kind::KillOne | Kind::KillLeader | Kind::KillMajority | Kind::KillAll => {
                let killed = nodes.iter().filter(|number| self.cluster.kill(**number)).count();
                fault.proof = counted(killed, nodes.len(), "killed while running");
                fault.repair = Some(Repair::Start(nodes));
            }
            Kind::PowerOne | Kind::PowerLeader | Kind::PowerMajority | Kind::PowerAll => {
                let kill_delay = Duration::from_millis(random.random_range(KILL_DELAY_MS));
                let off = self.cluster.cut_power(&nodes, kill_delay).await;
                fault.proof = counted(off, nodes.len(), "disks shut down while running");
                fault.repair = Some(Repair::Power(nodes));
            }
            Kind::DiskLow | Kind::DiskFull => {
                let left = if fault.kind == Kind::DiskLow { LOW_BYTES } else { 0 };
                let filled = self.cluster.fill_disk(nodes[0], left);
                fault.proof = counted(usize::from(filled), 1, "disks filled");
                fault.repair = Some(Repair::Empty(nodes[0]));
            }
            Kind::DiskFullStart => self.start_on_full_disk(fault, nodes[0]).await,
            Kind::StopOne | Kind::StopLeader => {
                let signaled = self.clock.elapsed();
                let ended = self.cluster.stop(nodes[0]).await;
                let took = (self.clock.elapsed() - signaled).as_secs_f64();
                fault.proof = Ok(format!("stopped after {took:.1} s"));
                fault.wrong = (!ended).then(|| format!("node {} did not exit after SIGTERM", nodes[0]));
                fault.repair = Some(Repair::Start(nodes));
            }
            Kind::PauseOne | Kind::PauseLeader | Kind::PauseMajority => {
                let paused = nodes.iter().filter(|number| self.cluster.pause(**number)).count();
                fault.proof = counted(paused, nodes.len(), "paused");
                fault.repair = Some(Repair::Resume(nodes));
            }
            Kind::Replace => self.inject_disk_fault(fault).await,
            Kind::LoseDirectory => {
                let host = self.cluster.node(nodes[0]).host();
                let was_there = self.cluster.kill(nodes[0]);
                self.cluster.discard(nodes[0]);
                fault.proof = counted(
                    usize::from(was_there),
                    1,
                    "killed while running, its directory deleted",
                );
                fault.repair = Some(Repair::Join { host });
            }
            Kind::OldEdgeDisk => self.save_disks(fault, Repair::RestoreEdge).await,
            Kind::OldMemberDisks => self.save_disks(fault, Repair::RestoreMembers).await,
            Kind::CopyDirectory | Kind::CloneEdge => {
                fault.happened(self.cluster.start_copy(nodes[0]).await);
                fault.repair = Some(Repair::Start(nodes));
            }
            Kind::Move => {
                let was_there = self.cluster.kill(nodes[0]);
                let moved = self.cluster.move_peer(nodes[0]);
                fault.proof = match moved {
                    Ok(address) if was_there => Ok(format!("restarted at {address}")),
                    Ok(_) => Err("its process was not running".into()),
                    Err(error) => Err(format!("{error:#}")),
                };
                fault.repair = Some(Repair::Start(nodes));
            }
            Kind::Learner => self.add_learner(fault).await,
            Kind::SyncFails
            | Kind::SyncFailsLeader
            | Kind::WriteFails
            | Kind::WriteFailsLeader
            | Kind::ClockJump
            | Kind::SlowDisk
            | Kind::SlowDiskLeader
            | Kind::SyncHangs
            | Kind::SyncHangsLeader
            | Kind::WriteHangs
            | Kind::WriteHangsLeader
            | Kind::ClockDays
            | Kind::ClockDaysLeader
            | Kind::LeaderTransfer => self.inject_io_fault(fault, random).await,
            Kind::RollingRestart
            | Kind::Upgrade
            | Kind::BitFlip
            | Kind::RemovedReturns
            | Kind::EdgeAlone
            | Kind::SwapVoter
            | Kind::LostMajority
            | Kind::NewAuthority => self.inject_node_fault(fault, random).await,
            kind if kind.is_greedy() => self.inject_greedy_fault(fault).await,
            _ => self.inject_network_fault(fault, random),
        }
    }

    async fn inject_greedy_fault(&mut self, fault: &mut ActiveFault) {
        let node = fault.nodes[0];
        match GreedyFault::begin(self.cluster, self.clock, fault.kind, node, &self.observations).await {
            Ok(greedy) => {
                fault.began = self.clock.now();
                fault.repair = Some(Repair::EndLoad(greedy));
            }
            Err(error) => {
                fault.proof = Err(format!("{error:#}"));
                // So the run is not clean, even if this kind has happened before.
                self.observations.push(Observations {
                    fault: fault.kind.name(),
                    node,
                    span: fault.began..fault.began,
                    ..Observations::default()
                });
            }
        }
    }

    async fn inject_disk_fault(&mut self, fault: &mut ActiveFault) {
        let victim = fault.nodes[0];
        let host = self.cluster.node(victim).host();
        let was_there = self.cluster.kill(victim);
        match self.cluster.remove(victim).await {
            Ok(()) if was_there => {
                fault.proof = Ok(format!("node {victim} removed, its disk cleared"));
                fault.repair = Some(Repair::Join { host });
            }
            Ok(()) => fault.proof = Err("its process was not running".into()),
            Err(error) => {
                fault.proof = Err(format!("{error:#}"));
                fault.repair = Some(Repair::Start(vec![victim]));
            }
        }
    }

    async fn add_learner(&mut self, fault: &mut ActiveFault) {
        fault.nodes.clear();
        let Some(host) = self.cluster.free_host() else {
            fault.proof = Err("no host is free".into());
            return;
        };
        match self.cluster.join(host, "learner").await {
            Ok(number) => {
                fault.nodes.push(number);
                fault.proof = Ok(format!("node {number} joined"));
                fault.repair = Some(Repair::Remove { number });
            }
            Err(error) => fault.proof = Err(format!("{error:#}")),
        }
    }

    fn inject_network_fault(&mut self, fault: &mut ActiveFault, random: &mut StdRng) {
        let host = |number: &usize| self.cluster.node(*number).host();
        let mut all: Vec<usize> = self.cluster.numbers().iter().map(host).collect();
        let hit: Vec<usize> = fault.nodes.iter().map(host).collect();
        all.shuffle(random);
        let mut rest: Vec<usize> = all.iter().copied().filter(|other| !hit.contains(other)).collect();
        // Members first, because edges count for no majority.
        let edges: Vec<usize> = self.cluster.edges().iter().map(host).collect();
        rest.sort_by_key(|host| edges.contains(host));
        let rules = match fault.kind {
            Kind::Halves | Kind::LeaderAlone => Rules::split(&[&hit, &rest]),
            Kind::LeaderInMajority => {
                let (with, without) = rest.split_at(self.voters / 2);
                Rules::split(&[&[&hit, with].concat(), without])
            }
            Kind::Mute => Rules::mute(hit[0], &rest),
            Kind::Deaf => Rules::deafen(hit[0], &rest),
            Kind::Ring => Rules::majority_ring(&all),
            Kind::FarLinks => link_faults::far_links(&all, random),
            Kind::FarLeader => Rules::around(hit[0], &rest, link_faults::too_far(random)),
            Kind::SlowLine | Kind::SlowLineLeader => {
                Rules::around(hit[0], &rest, link_faults::slow_line(random))
            }
            Kind::Loss => Rules::all(
                &all,
                LinkQuality {
                    loss: LOSS,
                    ..LinkQuality::default()
                },
            ),
            _ => Rules::all(
                &all,
                LinkQuality {
                    delay: DELAY.0,
                    jitter: DELAY.1,
                    ..LinkQuality::default()
                },
            ),
        };
        match &self.cluster.network {
            Some(_) => {
                fault.detail = link_faults::detail(fault.kind, &rules, hit[0], &rest);
                self.cluster.set_links(rules);
                // Known only when it is repaired: by then frames must have been affected.
                fault.proof = Err("not repaired yet".into());
                fault.repair = Some(Repair::Heal);
            }
            None => fault.proof = Err("this run has no network namespaces".into()),
        }
    }

    async fn start_on_full_disk(&mut self, fault: &mut ActiveFault, number: usize) {
        self.cluster.kill(number);
        let filled = self.cluster.fill_disk(number, 0);
        fault.proof = counted(usize::from(filled), 1, "disks filled");
        fault.repair = Some(Repair::Empty(number));
        let started = match self.cluster.start(number) {
            Ok(()) => {
                self.wait_for(async |cluster| cluster.check_answers(number).await)
                    .await
            }
            Err(error) => Err(format!("{error:#}")),
        };
        fault.wrong = started
            .err()
            .map(|reason| format!("node {number} did not start on its full disk: {reason}"));
    }

    async fn repair(&mut self, fault: &mut ActiveFault) -> Result<(), String> {
        let text = |error: anyhow::Error| format!("{error:#}");
        match fault.repair.take() {
            None => {}
            Some(Repair::Start(nodes)) => {
                for number in nodes {
                    self.cluster.start(number).map_err(text)?;
                }
            }
            Some(Repair::Resume(nodes)) => nodes.into_iter().for_each(|number| self.cluster.resume(number)),
            Some(Repair::Return(nodes)) => {
                for number in nodes {
                    self.cluster.resume(number);
                    self.cluster.start(number).map_err(text)?;
                }
            }
            Some(Repair::Release { number, before }) => fault.proof = self.release_calls(number, before),
            Some(Repair::Power(nodes)) => {
                for number in nodes {
                    self.cluster.restore_power(number).map_err(text)?;
                }
            }
            Some(Repair::Empty(number)) => self.cluster.empty_disk(number).await.map_err(text)?,
            Some(Repair::Restart { number, reported }) => {
                self.cluster.kill(number);
                self.cluster.start(number).map_err(text)?;
                if !reported {
                    return Err(format!("node {number} did not report that its store has stopped"));
                }
            }
            Some(Repair::Clock {
                number,
                seconds,
                before,
            }) => fault.proof = self.restore_clock(number, seconds, before),
            Some(Repair::Speed { number, before }) => fault.proof = self.restore_speed(number, before),
            Some(Repair::Join { host }) => {
                let number = self.cluster.join(host, "voter").await.map_err(text)?;
                fault.nodes.push(number);
            }
            Some(Repair::Remove { number }) => self.cluster.remove(number).await.map_err(text)?,
            Some(Repair::Authority { old }) => {
                fault.proof = Ok(self.cluster.wait_authority_replaced(&old).await.map_err(text)?);
            }
            Some(Repair::EndLoad(mut greedy)) => {
                let (seen, proof) = greedy.end(self.cluster).await;
                self.observations.push(seen);
                fault.proof = proof;
                greedy.delete_entities().await.map_err(text)?;
            }
            Some(Repair::RestoreEdge) => {
                fault.proof = Ok(self.restore_edge(fault.nodes[0]).await.map_err(text)?);
            }
            Some(Repair::RestoreMembers) => {
                fault.proof = Ok(self.restore_members(&fault.nodes).await.map_err(text)?);
            }
            Some(Repair::Reconnect) => self.cluster.set_links(Rules::default()),
            Some(Repair::Heal) => {
                if let Some(network) = &self.cluster.network {
                    let frames = network.affected_frames();
                    self.cluster.set_links(Rules::default());
                    fault.proof = match frames {
                        0 => Err("no frame was affected".into()),
                        frames => Ok(format!("{frames} frames dropped or delayed{}", fault.detail)),
                    };
                }
            }
        }
        Ok(())
    }
}

pub(super) fn counted(hit: usize, wanted: usize, how: &str) -> Result<String, String> {
    let text = format!("{hit} of {wanted} {how}");
    if hit == wanted { Ok(text) } else { Err(text) }
}

impl ActiveFault {
    /// An error means that it did not happen. Returns whether it did.
    pub(super) fn happened(&mut self, aftermath: anyhow::Result<Aftermath>) -> bool {
        let aftermath = aftermath.map_err(|error| format!("{error:#}"));
        self.proof = aftermath.map(|Aftermath { what, wrong }| {
            self.wrong = wrong;
            what
        });
        self.proof.is_ok()
    }

    fn closed(self, now: Nanos) -> FaultRecord {
        FaultRecord {
            kind: self.kind,
            nodes: self.nodes,
            began: self.began,
            ended: now,
            recovered: now,
            leader: self.leader,
            proof: self.proof,
        }
    }
}
