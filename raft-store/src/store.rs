//! The store on one node: opens the data directory, runs Raft on it and reports its status. Local reads still
//! work after Raft has stopped.

pub(crate) mod attempts;
mod batches;
mod copied_voter;
mod dead_leader;
mod elections;
pub mod forward;
mod leader;
mod leading;
mod measuring;
mod only_voter;
mod read_index;
mod reclaiming;
mod restart;
mod startup;
mod turns;
mod urgent;
mod vote_demand;

use crate::{
    disk::{DiskError, Layout, LogStore, Snapshot, StateDb, copy_mark::CopyMark, log::LogReader},
    log_feed::LogFeed,
    log_holds::LogHolds,
    network::{
        Connector, Network, SnapshotProgress,
        leader_contact::LeaderContact,
        transfer::{entries::IncomingEntry, incoming_snapshot::IncomingSnapshot},
    },
    observations::Measurements,
    options::{self, Options},
    state_machine::{Progress, StateMachine},
    types::{Membership, Types, Vote},
};
use attempts::{Attempt, LocalWrite};
use batches::Batches;
use futures_util::future::BoxFuture;
use openraft::{
    Config, Instant as _, RaftMetrics, SnapshotPolicy, async_runtime::WatchReceiver, error::Fatal,
};
use startup::StartupState;
use std::{
    collections::HashMap,
    error::Error as _,
    sync::{
        Arc, OnceLock, PoisonError, RwLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use thiserror::Error;
use tokio::sync::{Mutex, Semaphore, watch};
use vote_demand::VoteRequirement;

#[derive(Debug, Error)]
pub enum OpenError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("invalid raft options: {0}")]
    Options(#[from] openraft::ConfigError),
    #[error("raft did not start: {0}")]
    Start(String),
}

/// Raft's state as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    /// `leader`, `follower`, `candidate`, `learner`, `edge` or `stopped`.
    pub role: &'static str,
    pub leader: Option<u64>,
    pub term: u64,
    pub last_log_index: u64,
    pub applied_index: u64,
    /// Whether writes are possible: this node is a follower in contact with the leader, or a leader in contact with a
    /// quorum, and its disk does not hang.
    pub quorum: bool,
    pub stopped: Option<String>,
}

/// Free space on the file system of the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The free bytes that are available to this process's user.
    pub free_bytes: u64,
    pub reserve_bytes: u64,
}

impl DiskSpace {
    /// Whether the free space is below the reserve. A leader then accepts only deletes and blocks.
    pub fn is_full(&self) -> bool {
        self.free_bytes < self.reserve_bytes
    }

    /// Whether the free space is below twice the reserve. There is still time to free space, but a node with more space
    /// should lead.
    pub fn is_short(&self) -> bool {
        self.free_bytes < self.reserve_bytes.saturating_mul(2)
    }
}

/// A running instance of Raft.
pub(crate) type Raft = openraft::Raft<Types, StateMachine>;

pub struct RaftStore {
    raft: RwLock<Raft>,
    /// This lock is held while an edge restarts Raft. Afterwards it holds the new Raft instance, for the task that
    /// watched the old one.
    successor: Arc<Mutex<Option<Raft>>>,
    startup: StartupState,
    options: Options,
    cluster: String,
    state: StateDb,
    log: LogReader,
    progress: Progress,
    network: Network,
    /// Permits for proposals in flight, in KiB.
    proposals: Semaphore,
    /// The batches of proposals for this node's own log. `forwards` holds those that go to another leader.
    appends: Batches<LocalWrite>,
    forwards: Batches<Attempt>,
    stopped: watch::Receiver<Option<String>>,
    leader_changes: watch::Receiver<Option<u64>>,
    /// The reason why this node stopped Raft on its own initiative, if it did.
    stop_reason: Arc<OnceLock<String>>,
    leader_contact: LeaderContact,
    demand: watch::Sender<VoteRequirement>,
    measurements: Measurements,
    /// The last term in which this node has stepped down; zero if it never has.
    resigned_term: AtomicU64,
    read_index_rounds: ReadIndexRounds,
    turns: turns::Turns,
    feed: Arc<LogFeed>,
    holds: Arc<LogHolds>,
    pub(crate) incoming_entry: IncomingEntry,
    pub(crate) incoming_snapshot: IncomingSnapshot,
    /// The state copies that are being sent to edges, by the edge's node id.
    pub(crate) copies: Arc<std::sync::Mutex<HashMap<u64, Snapshot>>>,
}

/// Tracks the rounds in which this leader asks the voters to confirm its leadership for a linearizable read.
#[derive(Default)]
struct ReadIndexRounds {
    /// The number of rounds that have started.
    begun: AtomicU64,
    /// The number of the last confirmed round, and the vote that the voters held. The lock is held while a round is in
    /// progress.
    confirmed: Mutex<Option<(u64, Vote)>>,
}

impl RaftStore {
    /// Opens the data directory and starts Raft on the current tokio runtime. It must be a separate runtime,
    /// so that proxying cannot starve Raft.
    // This returns a boxed future, because an `async fn` is compiled in each crate that awaits it, together with all of
    // openraft.
    #[inline(never)]
    pub fn open(
        options: Options,
        cluster: String,
        connector: Arc<dyn Connector>,
    ) -> BoxFuture<'static, Result<Arc<Self>, OpenError>> {
        Box::pin(RaftStore::start(options, cluster, connector))
    }

    async fn start(
        options: Options,
        cluster: String,
        connector: Arc<dyn Connector>,
    ) -> Result<Arc<Self>, OpenError> {
        warn_if_log_is_short(&options);
        warn_if_heartbeat_is_rare(&options);
        let layout = Layout::open(&options.data_dir)?;
        let state = StateDb::open(&layout)?;
        let mut log = LogStore::open_on(options.simulated_disk.clone(), &layout, state.clone())?;
        let holds = Arc::new(LogHolds::new(options.log_keep_entries, options.log_hold_time));
        let mut state_machine = StateMachine::open(state.clone())?
            .holding(Arc::clone(&holds))
            .of_log(log.reader());
        log.check_continuity(state_machine.applied()?)?;
        if options.is_edge {
            log.resume_if_empty(state_machine.applied()?)?;
        } else {
            log.align_with(state_machine.applied()?)?;
            only_voter::commit_sole_voter_entries(options.node_id, &log, &state, state_machine.applied()?)
                .map_err(|e| OpenError::Start(e.to_string()))?;
        }
        let progress = state_machine.progress();
        let feed = LogFeed::new(log.reader(), progress.released.subscribe(), Arc::clone(&holds));
        let network = Network::new(connector, cluster.clone(), options.node_id, Arc::clone(&holds));
        let config = Arc::new(config(&options, &cluster).validate()?);
        let log_reader = log.reader();
        let stop_reason = state_machine.failure();
        let startup = StartupState::read(&mut log, &mut state_machine)
            .await
            .map_err(|e| OpenError::Start(e.to_string()))?;
        let raft = Raft::new(options.node_id, config, network.clone(), log, state_machine)
            .await
            .map_err(|e| OpenError::Start(e.to_string()))?;
        let copy_mark = CopyMark::of(&options.data_dir);
        let (leader, leader_changes) = watch::channel(None);
        let successor = Arc::new(Mutex::new(None));
        let stopped = watch_raft(&raft, Arc::clone(&successor), leader, Arc::clone(&stop_reason));
        let store = Arc::new_cyclic(|store| RaftStore {
            raft: RwLock::new(raft),
            successor,
            startup,
            options,
            cluster,
            state,
            log: log_reader,
            progress,
            network,
            proposals: Semaphore::new(options::PROPOSALS_MAX_BYTES >> 10),
            appends: RaftStore::append_in_batches(store.clone()),
            forwards: RaftStore::forward_in_batches(store.clone()),
            stopped,
            leader_changes,
            stop_reason,
            leader_contact: LeaderContact::new(),
            demand: watch::Sender::new(VoteRequirement::at_start(&copy_mark)),
            measurements: Measurements::default(),
            resigned_term: AtomicU64::new(0),
            read_index_rounds: ReadIndexRounds::default(),
            turns: turns::Turns::default(),
            feed,
            holds,
            incoming_entry: IncomingEntry::default(),
            incoming_snapshot: IncomingSnapshot::default(),
            copies: Arc::default(),
        });
        store.watch_disk(layout.raft());
        store.reclaim_space();
        if store.is_edge() {
            store.apply_local_log().await.map_err(OpenError::Start)?;
        } else {
            store.watch_copy(copy_mark);
            store.measure_members();
            store.time_elections();
            store.send_heartbeats();
            store.replace_dead_leaders();
        }
        Ok(store)
    }

    pub fn node_id(&self) -> u64 {
        self.options.node_id
    }

    /// Whether this node follows the log without being a member.
    pub fn is_edge(&self) -> bool {
        self.options.is_edge
    }

    /// Returns the feed that supplies committed entries to edges.
    pub fn feed(&self) -> &Arc<LogFeed> {
        &self.feed
    }

    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    pub fn status(&self) -> RaftStatus {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let has_resigned = self.has_resigned(&metrics);
        let role = match metrics.state {
            _ if self.is_edge() => "edge",
            _ if has_resigned => "follower",
            openraft::ServerState::Leader => "leader",
            openraft::ServerState::Follower => "follower",
            openraft::ServerState::Candidate => "candidate",
            openraft::ServerState::Learner => "learner",
            openraft::ServerState::Shutdown => "stopped",
        };
        let silence_max = self.timing().silence_max();
        let leads = metrics.current_leader == Some(self.options.node_id);
        let leader = self.leader_in(&metrics);
        let quorum = if leads {
            !has_resigned && is_followed(&metrics, silence_max)
        } else {
            leader.is_some()
        };
        let stopped = self.stopped_because();
        let runs = stopped.is_none();
        RaftStatus {
            quorum: quorum && runs && !self.disk_times().hangs(),
            role: if runs { role } else { "stopped" },
            // A stopped node does not learn of a new leader.
            leader: leader.filter(|_| runs),
            term: self.startup.term(&metrics),
            last_log_index: metrics.last_log_index.unwrap_or_default(),
            applied_index: self.progress.applied_index(),
            stopped,
        }
    }

    /// Returns the `leader` of [`RaftStore::status`], without the work for the rest. Each write asks several times.
    pub(crate) fn known_leader(&self) -> Option<u64> {
        let leader = self.leader_in(&self.raft().metrics().borrow_watched());
        leader.filter(|_| self.stopped_because().is_none())
    }

    fn leader_in(&self, metrics: &openraft::RaftMetrics<crate::types::Types>) -> Option<u64> {
        let is_heard = |leader: &u64| {
            *leader == self.options.node_id || self.leader_contact.within(self.timing().silence_max())
        };
        metrics
            .current_leader
            .filter(|leader| !self.has_resigned(metrics) && is_heard(leader))
    }

    fn has_resigned(&self, metrics: &openraft::RaftMetrics<crate::types::Types>) -> bool {
        metrics.state == openraft::ServerState::Leader
            && metrics.current_term == self.resigned_term.load(Ordering::Relaxed)
    }

    /// Returns a receiver whose value is set to the reason once Raft has stopped on this node. Local reads still work
    /// then. Only a restart of the node starts Raft again.
    pub fn stopped(&self) -> watch::Receiver<Option<String>> {
        self.stopped.clone()
    }

    pub(crate) fn stopped_because(&self) -> Option<String> {
        // If the sender is gone, the runtime has shut down, which has ended both the watching task and Raft.
        let runtime_ended = || {
            self.stopped
                .has_changed()
                .is_err()
                .then(|| "the raft runtime has ended".to_owned())
        };
        self.stopped.borrow().clone().or_else(runtime_ended)
    }

    /// Returns the free space for this node's data, or `None` if the system does not report it.
    pub fn disk_space(&self) -> Option<DiskSpace> {
        let free_bytes = match &self.options.simulated_disk {
            Some(disk) => disk.free_bytes(),
            None => {
                let found = rustix::fs::statvfs(&self.options.data_dir).ok()?;
                found.f_bavail.saturating_mul(found.f_frsize)
            }
        };
        Some(DiskSpace {
            free_bytes,
            reserve_bytes: self.options.disk_reserve_bytes,
        })
    }

    /// Index of the last entry that was removed from the beginning of the log.
    pub fn purged_index(&self) -> u64 {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        metrics.purged.as_ref().map_or(0, |purged| purged.index)
    }

    /// Starts to purge the log up to entry `upto`. Nodes that still need those entries get a snapshot instead. The
    /// first call may only trigger a snapshot, so repeat it until [`RaftStore::purged_index`] reaches `upto`.
    pub async fn purge_log(&self, upto: u64) {
        let snapshot = {
            let metrics = self.raft().metrics();
            let metrics = metrics.borrow_watched();
            metrics.snapshot.as_ref().map_or(0, |snapshot| snapshot.index)
        };
        let raft = self.raft();
        let trigger = raft.trigger();
        // An error means that Raft has stopped.
        let _ = if snapshot < upto {
            trigger.snapshot().await
        } else {
            trigger.purge_log(upto).await
        };
    }

    /// Stops Raft. The applied state stays readable.
    pub async fn stop(&self) {
        let no_restart = self.successor.lock().await;
        if let Err(error) = self.raft().shutdown().await {
            tracing::warn!(%error, "raft did not stop cleanly");
        }
        drop(no_restart);
        if let Err(error) = self.log.write_queued() {
            tracing::warn!(%error, "writing the log at shutdown failed; no acknowledged entry is lost");
        }
        if let Err(error) = self.state.sync() {
            tracing::warn!(%error, "syncing the state at shutdown failed; missing entries will be applied again from the log");
        }
    }

    /// Stops RocksDB's background work, and blocks until it has ended. Call it before the process exits with a store
    /// that is stopped but not dropped: `exit` destroys RocksDB's static objects, and a timer or compaction that uses
    /// them afterwards crashes the process.
    pub fn end_background_work(&self) {
        self.incoming_snapshot.discard();
        self.log.end_background_work();
        self.state.end_background_work();
    }

    /// Stops Raft because this node must no longer take part in the cluster. The status then shows `reason`.
    pub async fn stop_because(&self, reason: String) {
        // The first reason is kept.
        let _ = self.stop_reason.set(reason);
        self.stop().await;
    }

    pub(crate) fn raft(&self) -> Raft {
        self.raft.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the membership in `metrics`, or the one on disk if Raft has not reported any members yet.
    pub(crate) fn membership_in<'a>(&'a self, metrics: &'a RaftMetrics<Types>) -> &'a Membership {
        self.startup.membership(metrics)
    }

    pub(crate) fn progress(&self) -> &Progress {
        &self.progress
    }

    pub(crate) fn state(&self) -> &StateDb {
        &self.state
    }

    /// Records that a message from the leader has arrived. On an edge, it records that the source is in contact with
    /// the leader.
    pub fn record_leader_contact(&self) {
        self.leader_contact.record();
    }

    /// Whether a snapshot is being received or installed. This node applies no changes until that is done.
    pub fn is_loading_snapshot(&self) -> bool {
        self.snapshot_progress().is_some()
    }

    /// Returns the progress of the snapshot that is being received or installed, if there is one.
    pub fn snapshot_progress(&self) -> Option<SnapshotProgress> {
        self.incoming_snapshot.progress()
    }

    pub(crate) fn holds(&self) -> &Arc<LogHolds> {
        &self.holds
    }

    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    /// Peer address of a member.
    pub fn address_of(&self, node_id: u64) -> Option<String> {
        let listed = self.listed_address(node_id)?;
        Some(self.network.address(node_id, &listed))
    }

    /// Returns a member's address from the Raft membership, which may be outdated.
    pub(crate) fn listed_address(&self, node_id: u64) -> Option<String> {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let peer = self.membership_in(&metrics).get_node(&node_id)?;
        Some(peer.address.clone())
    }

    /// Records the address that a member announced.
    pub fn set_member_address(&self, node_id: u64, address: &str) {
        self.network.announced(node_id, address);
    }
}

/// Whether a majority has acknowledged a message that this leader sent within the last `span`.
fn is_followed(metrics: &RaftMetrics<Types>, span: Duration) -> bool {
    let voters = metrics.membership_config.membership().voter_ids();
    let acked = metrics.last_quorum_acked.as_ref();
    voters.eq([metrics.id]) || acked.is_some_and(|at| at.elapsed() < span)
}

fn warn_if_heartbeat_is_rare(options: &Options) {
    let (pinned, used) = (
        options.pinned_timing.heartbeat,
        options.pinned_timing.heartbeat_pause(),
    );
    if pinned.is_some_and(|pinned| pinned != used) {
        tracing::warn!(
            used_ms = used.as_millis() as u64,
            "raft_heartbeat is more than a quarter of raft_election_timeout; using a quarter"
        );
    }
}

fn warn_if_log_is_short(options: &Options) {
    let keep_entries = options.log_keep_entries;
    if keep_entries < options::LOG_KEEP_LOW {
        tracing::warn!(
            raft_log_keep = keep_entries,
            "raft_log_keep is very low: a node that was away for a moment will be sent the whole state; use this in tests only"
        );
    }
}

/// Spawns a task that publishes leader changes. Returns a receiver that gets the reason when Raft stops.
///
/// The task detects the end of Raft by the closing of its metrics channel, because the last metrics of a core that
/// panicked still say that it runs.
fn watch_raft(
    raft: &Raft,
    successor: Arc<Mutex<Option<Raft>>>,
    leader: watch::Sender<Option<u64>>,
    stop_reason: Arc<OnceLock<String>>,
) -> watch::Receiver<Option<String>> {
    let (stopped, watched) = watch::channel(None);
    // Keep only the metrics receivers, because a handle to Raft would keep it alive.
    let (mut server, mut all) = (raft.server_metrics(), raft.metrics());
    tokio::spawn(async move {
        // Watch only the server metrics. On a follower, the full metrics change with every message from the leader,
        // which is too often to wake each waiting request.
        loop {
            if server.changed().await.is_err() {
                let Some(next) = successor.lock().await.take() else {
                    break;
                };
                (server, all) = (next.server_metrics(), next.metrics());
            }
            let now = server.borrow_watched().current_leader;
            leader.send_if_modified(|known| std::mem::replace(known, now) != now);
        }
        let final_state = all.borrow_watched().running_state.clone();
        let stop_reason = stop_reason.get().cloned();
        let was_requested = stop_reason.is_none() && matches!(final_state, Err(Fatal::Stopped));
        let reason = final_state.err().map_or("raft panicked".to_owned(), reason_of);
        let reason = stop_reason.unwrap_or(reason);
        if !was_requested {
            tracing::error!(%reason, "raft has stopped on this node");
        }
        stopped.send_replace(Some(reason));
    });
    watched
}

/// Returns the cause of a fatal Raft error for operators, without openraft's description of the step that failed.
fn reason_of(fatal: Fatal<Types>) -> String {
    let cause = fatal.source().map(ToString::to_string);
    cause.unwrap_or_else(|| fatal.to_string())
}

fn config(options: &Options, cluster: &str) -> Config {
    let millis = |d: Duration| d.as_millis() as u64;
    Config {
        cluster_name: cluster.to_owned(),
        // openraft's timeouts cannot change at runtime, so its timers are disabled, and `elections` and `leading` run
        // their own. The three durations below only act as upper limits for a heartbeat, a vote request and the lease.
        enable_tick: false,
        enable_elect: false,
        heartbeat_interval: millis(options::REPLY_TIMEOUT),
        election_timeout_min: millis(options::REPLY_TIMEOUT) + 1_000,
        election_timeout_max: millis(options::REPLY_TIMEOUT) * 2,
        install_snapshot_timeout: millis(options::SNAPSHOT_TIMEOUT),
        max_payload_entries: options::APPEND_MAX_ENTRIES,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_every_entries),
        max_in_snapshot_log_to_keep: options.log_keep_entries,
        // A follower that is this far behind gets a snapshot instead of entries. The threshold is never lower than the
        // number of entries kept.
        replication_lag_threshold: options.log_keep_entries.max(1),
        // Resend missing entries to a node whose disk was restored from an old backup. Without this option, such a node
        // would make every leader stop.
        allow_log_reversion: Some(true),
        broadcast_submitted_on_append: Some(true),
        // Otherwise a leader that restarts campaigns at once and without a pre-vote, and may depose its successor.
        enable_leader_restore: Some(false),
        ..Config::default()
    }
}
