//! The measuring tasks: each member pings every other member, and an idle node probes its disk. The tasks end when Raft
//! stops.

use super::RaftStore;
use crate::{
    disk::watchdog::{DiskTimes, Watchdog},
    network::TrafficClass,
    observations::{CommitProgress, Delay, Observations, Report, delay_to_allow},
    options::REPLY_TIMEOUT,
    timing::Timing,
};
use openraft::async_runtime::WatchReceiver;
use rustix::io::Errno;
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};
use troop_proto::peer as wire;
use troop_runtime::blocking;

/// The pause between two checks of the member list and the commit index.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Pause between two pings to one member.
const PING_PAUSE: Duration = Duration::from_millis(500);
/// This many initial pings to a member are sent only [`POLL_INTERVAL`] apart, because the promotion of a new member waits
/// for their results.
const QUICK_PINGS: u64 = 10;
/// Once per this many pings, the other connections to the member are opened if they are closed. A new leader would
/// otherwise spend two round trips on opening each.
const PINGS_PER_OPENING: u64 = 20;
/// The pause between two checks of the disk.
const DISK_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How many round trips a call may take. A call that has to connect first needs three, and one more allows for jitter.
const ROUND_TRIPS_PER_CALL: u32 = 4;

impl RaftStore {
    pub fn observations(&self) -> Observations {
        Observations {
            timing: self.timing(),
            disk: self.disk_times(),
            commit: self.commit_progress(),
            members: self.measurements.members(),
            not_promoted: self.measurements.not_promoted(self.node_id()),
        }
    }

    pub fn timing(&self) -> Timing {
        Timing::of(self.measurements.delay().usual, self.options.pinned_timing)
    }

    /// Returns the timing for the election timer and the leader lease.
    pub(super) fn election_timing(&self) -> Timing {
        Timing::of(self.measurements.delay().of_elections, self.options.pinned_timing)
    }

    /// Returns the timeout for a call to a member: `base`, the timeout on a fast network, plus an allowance for the
    /// measured round trip.
    pub fn reply_timeout(&self, node_id: u64, base: Duration) -> Duration {
        let round_trip = self.measurements.last_round_trip(node_id).unwrap_or_default();
        base + round_trip * ROUND_TRIPS_PER_CALL
    }

    /// Whether a member can currently store entries and votes: it responds, its Raft runs, and its disk does not hang.
    /// Other calls cannot show this, because a member with a failed disk still responds to them.
    pub async fn takes_part(&self, node_id: u64, limit: Duration) -> bool {
        if node_id == self.node_id() {
            return self.stopped_because().is_none() && !self.disk_times().hangs();
        }
        let Some(address) = self.address_of(node_id) else {
            return false;
        };
        let mut client = self.network.client(node_id, &address, TrafficClass::Heartbeat);
        match timeout(limit, client.ping(wire::PingRequest::default())).await {
            Ok(Ok(reply)) => !report_in(reply.into_inner()).disk.hangs(),
            Ok(Err(_)) | Err(_) => false,
        }
    }

    /// Sets the reason that the next pings give a learner for not promoting it. The reason expires, so call this
    /// repeatedly for as long as it applies.
    pub fn report_not_promoted(&self, node_id: u64, reason: String) {
        if self.measurements.not_promoted(node_id).is_none() {
            tracing::warn!(node_id, reason, "a learner is not promoted to a voter");
        }
        self.measurements.set_not_promoted(node_id, reason);
    }

    pub(crate) fn disk_times(&self) -> DiskTimes {
        self.state.watchdog().times()
    }

    pub(super) fn commit_progress(&self) -> CommitProgress {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let committed = metrics.local_committed.map_or(0, |id| id.index);
        self.measurements
            .commit_progress(committed, metrics.last_log_index.unwrap_or_default())
    }

    pub(crate) fn handle_ping(&self, request: wire::PingRequest) -> wire::PingReply {
        if !request.not_promoted.is_empty() {
            let is_new = self.measurements.not_promoted(self.node_id()).is_none();
            if is_new {
                tracing::warn!(
                    reason = request.not_promoted,
                    "this node is not promoted to a voter"
                );
            }
            self.measurements
                .set_not_promoted(self.node_id(), request.not_promoted);
        }
        let reaches = self.measurements.members().into_iter().filter_map(|member| {
            Some(wire::RoundTrip {
                node_id: member.id,
                time_us: micros(member.round_trip?),
            })
        });
        let disk = self.disk_times();
        wire::PingReply {
            reaches: reaches.collect(),
            sync_us: disk.sync.map_or(0, |sync| micros(sync).max(1)),
            pending_us: micros(disk.pending_for),
        }
    }

    /// Spawns a task that keeps one ping task running for each other member, and keeps the timing up to date.
    pub(super) fn measure_members(self: &Arc<Self>) {
        let weak = Arc::downgrade(self);
        tokio::spawn(async move {
            let mut pinging: BTreeMap<u64, JoinHandle<()>> = BTreeMap::new();
            while let Some(store) = running(&weak) {
                let ids = store.members().into_iter().map(|member| member.id);
                let ids: Vec<u64> = ids.filter(|id| *id != store.node_id()).collect();
                store.measurements.set_members(&ids);
                pinging.retain(|_, task| !task.is_finished());
                for id in ids {
                    let start = || tokio::spawn(keep_pinging(Weak::clone(&weak), id));
                    pinging.entry(id).or_insert_with(start);
                }
                store.measurements.set_delay(store.delay());
                store.commit_progress();
                drop(store);
                sleep(POLL_INTERVAL).await;
            }
        });
    }

    /// Returns the network delay that this node's Raft timeouts must allow for.
    fn delay(&self) -> Delay {
        let leader = self.raft().metrics().borrow_watched().current_leader;
        let voters = self.members().into_iter().filter(|member| member.voter);
        let voters: Vec<u64> = voters.map(|member| member.id).collect();
        let local_sync = self.disk_times().sync.unwrap_or_default();
        let others = self.measurements.members().into_iter();
        let delays = others
            .filter(|member| voters.contains(&member.id) && Some(member.id) != leader)
            .filter_map(|member| {
                let sync = member.disk.and_then(|disk| disk.sync).unwrap_or_default();
                Some(member.round_trip? + sync.max(local_sync))
            });
        let leads = leader == Some(self.node_id());
        let needed = if leads { voters.len() } else { voters.len() / 2 };
        // This node's sync time is added below, because its reply to a heartbeat may wait for its disk.
        let to_leader = leader.and_then(|id| self.measurements.last_round_trip(id));
        let is_too_far = to_leader.is_some_and(|time| time > self.timing().round_trip_max);
        delay_to_allow(
            delays.collect(),
            needed,
            to_leader.map(|time| time + local_sync),
            is_too_far,
        )
    }

    /// Spawns a task that periodically syncs the commit index, probes the disk while nothing else is being synced, and
    /// logs when the disk hangs.
    pub(super) fn watch_disk(self: &Arc<Self>, log_directory: PathBuf) {
        let (weak, watchdog) = (Arc::downgrade(self), Arc::clone(self.state.watchdog()));
        tokio::spawn(async move {
            let mut hung = false;
            loop {
                sleep(DISK_POLL_INTERVAL).await;
                let Some(store) = running(&weak) else { return };
                // Sync the commit index. Otherwise, after a power failure, the node would not know that the last change
                // before an idle period was committed.
                drop(store.log.sync_committed(u64::MAX));
                drop(store);
                let hangs = watchdog.times().hangs();
                match (std::mem::replace(&mut hung, hangs), hangs) {
                    (false, true) => tracing::error!(
                        "the disk hangs: a write or sync does not return. This node takes no part in changes until it does; the proxy goes on"
                    ),
                    (true, false) => tracing::info!("the disk responds again"),
                    _ => {}
                }
                if watchdog.is_idle() {
                    tokio::spawn(probe_disk(
                        weak.clone(),
                        Arc::clone(&watchdog),
                        log_directory.clone(),
                    ));
                }
            }
        });
    }
}

/// Probes the disk, and stops the store if the disk has failed, just as a failed log sync does. Otherwise an idle node
/// with a broken disk would count as a working voter until the next change.
async fn probe_disk(store: Weak<RaftStore>, watchdog: Arc<Watchdog>, directory: PathBuf) {
    let Ok(Err(error)) = blocking::spawn(move || watchdog.probe(&directory)).await else {
        return;
    };
    // A lack of space or file descriptors is temporary, and does not mean that the disk has failed.
    if !matches!(Errno::from_io_error(&error), Some(Errno::IO | Errno::ROFS)) {
        return tracing::debug!(%error, "cannot probe the disk");
    }
    if let Some(store) = running(&store) {
        store.stop_because(format!("the disk has failed: {error}")).await;
    }
}

/// Returns the store if it still exists and Raft is running. Background tasks hold it only while they work, so that it
/// closes when its last owner drops it.
pub(super) fn running(store: &Weak<RaftStore>) -> Option<Arc<RaftStore>> {
    store.upgrade().filter(|store| store.stopped_because().is_none())
}

/// Pings a node for as long as it is a member.
async fn keep_pinging(weak: Weak<RaftStore>, id: u64) {
    for number in 0_u64.. {
        let Some(store) = running(&weak) else { return };
        let Some(address) = store.address_of(id) else {
            return;
        };
        if number % PINGS_PER_OPENING == QUICK_PINGS {
            for class in [TrafficClass::Log, TrafficClass::Control] {
                let mut client = store.network.client(id, &address, class);
                tokio::spawn(async move {
                    timeout(REPLY_TIMEOUT, client.ping(wire::PingRequest::default())).await
                });
            }
        }
        let mut client = store.network.client(id, &address, TrafficClass::Heartbeat);
        let request = wire::PingRequest {
            not_promoted: store.measurements.not_promoted(id).unwrap_or_default(),
        };
        drop(store);
        let begun = Instant::now();
        if let Ok(Ok(reply)) = timeout(REPLY_TIMEOUT, client.ping(request)).await
            && let Some(store) = weak.upgrade()
        {
            let report = report_in(reply.into_inner());
            let limit = store.timing().round_trip_max;
            store
                .measurements
                .record_reply(id, begun.elapsed(), limit, report);
        }
        sleep(if number < QUICK_PINGS {
            POLL_INTERVAL
        } else {
            PING_PAUSE
        })
        .await;
    }
}

fn report_in(reply: wire::PingReply) -> Report {
    let reaches = reply.reaches.iter();
    Report {
        disk: DiskTimes {
            sync: (reply.sync_us > 0).then(|| Duration::from_micros(reply.sync_us)),
            pending_for: Duration::from_micros(reply.pending_us),
        },
        reaches: reaches
            .map(|member| (member.node_id, Duration::from_micros(member.time_us)))
            .collect(),
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
