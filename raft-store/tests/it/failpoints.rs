//! A panic, an error or a delay at any storage step loses no acknowledged write, and a store that stopped
//! reports it.
//!
//! One cluster per step, all in parallel, because most of the time is spent waiting.

use crate::{
    cluster::{CLUSTER, Cluster, put, txn, value_of},
    snapshots::header,
    until::{DEADLINE, POLL_INTERVAL, until},
};
use futures_util::{FutureExt, future::join_all};
use std::{
    panic::{AssertUnwindSafe, resume_unwind},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};
use tonic::Code;
use troop_proto::peer::{LogId, SnapshotEnd, SnapshotPart, snapshot_part::Part};
use troop_raft_store::{
    Options,
    failpoints::{Failpoint, Timing},
    options::INSTALL_WAIT,
};
use troop_store::{Outcome, WritableStore};

/// Longer than a lease and shorter than two: the others may elect a new leader or not.
const STALL: Duration = Duration::from_millis(900);
/// Longer than a connection to a dead node takes to fail, shorter than an election.
const ATTEMPT: Duration = Duration::from_millis(900);
/// Enough entries for a snapshot of a [`with_short_log`] node.
const MANY: u64 = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Panic,
    Error,
    Delay,
}

/// What happens to the node's store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Stops,
    Continues,
}

/// The node that gets the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Leader,
    Follower,
    /// The leader for a panic, a follower for an error.
    Either,
}

/// What makes a node reach the failpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trigger {
    Write,
    TransferLeader,
    ChangeMembers,
    /// A follower comes back and needs a snapshot.
    CatchUp,
}

struct Row {
    failpoint: Failpoint,
    role: Role,
    trigger: Trigger,
    on_panic: Effect,
    on_error: Effect,
}

const fn row(failpoint: Failpoint, role: Role, trigger: Trigger, on_panic: Effect, on_error: Effect) -> Row {
    Row {
        failpoint,
        role,
        trigger,
        on_panic,
        on_error,
    }
}

const TABLE: [Row; 10] = [
    row(
        Failpoint::Vote,
        Role::Follower,
        Trigger::TransferLeader,
        Effect::Stops,
        Effect::Stops,
    ),
    row(
        Failpoint::Append,
        Role::Either,
        Trigger::Write,
        Effect::Stops,
        Effect::Stops,
    ),
    row(
        Failpoint::Sync,
        Role::Either,
        Trigger::Write,
        Effect::Stops,
        Effect::Stops,
    ),
    row(
        Failpoint::Apply,
        Role::Either,
        Trigger::Write,
        Effect::Stops,
        Effect::Stops,
    ),
    // A snapshot that failed is taken later.
    row(
        Failpoint::Checkpoint,
        Role::Either,
        Trigger::Write,
        Effect::Continues,
        Effect::Continues,
    ),
    // The snapshot is sent again.
    row(
        Failpoint::Send,
        Role::Leader,
        Trigger::CatchUp,
        Effect::Continues,
        Effect::Continues,
    ),
    row(
        Failpoint::Install,
        Role::Follower,
        Trigger::CatchUp,
        Effect::Stops,
        Effect::Stops,
    ),
    row(
        Failpoint::Rename,
        Role::Follower,
        Trigger::CatchUp,
        Effect::Stops,
        Effect::Stops,
    ),
    row(
        Failpoint::Purge,
        Role::Either,
        Trigger::Write,
        Effect::Stops,
        Effect::Stops,
    ),
    row(
        Failpoint::Membership,
        Role::Either,
        Trigger::ChangeMembers,
        Effect::Stops,
        Effect::Stops,
    ),
];

/// A failpoint on one side of a step of one node. It fires once.
struct ArmedFailpoint {
    point: String,
    error: String,
    visits: Arc<AtomicU64>,
}

impl ArmedFailpoint {
    fn set(failpoint: Failpoint, timing: Timing, action: Action, dir: &Path) -> ArmedFailpoint {
        let armed = ArmedFailpoint {
            point: failpoint.name(timing, dir),
            error: failpoint.error_name(timing, dir),
            visits: Arc::default(),
        };
        if action == Action::Error {
            fail::cfg(&*armed.error, "1*return").unwrap();
        }
        let visits = Arc::clone(&armed.visits);
        let fire = move || match (visits.fetch_add(1, Ordering::SeqCst), action) {
            // Skips the panic hook, which would print it.
            (0, Action::Panic) => resume_unwind(Box::new("failpoint")),
            (0, Action::Delay) => thread::sleep(STALL),
            _ => {}
        };
        fail::cfg_callback(&*armed.point, fire).unwrap();
        armed
    }

    fn fired(&self) -> bool {
        self.visits.load(Ordering::SeqCst) > 0
    }
}

impl Drop for ArmedFailpoint {
    fn drop(&mut self) {
        fail::remove(&*self.point);
        fail::remove(&*self.error);
    }
}

/// Takes snapshots often and keeps a very short log, also for a node that was killed while it got a snapshot.
fn with_short_log(options: &mut Options) {
    options.snapshot_every_entries = 20;
    options.log_keep_entries = 2;
    options.log_hold_time = Duration::ZERO;
}

/// A cluster and the number of writes it has acknowledged.
struct FailpointRun {
    cluster: Cluster,
    acknowledged: u64,
}

impl FailpointRun {
    /// Writes one record, trying one node after another.
    async fn write(&mut self) {
        let sequence = self.acknowledged + 1;
        let id = sequence.to_string();
        let request = txn(sequence, Vec::new(), vec![put(&id, "1")]);
        let (end, nodes) = (Instant::now() + DEADLINE, self.cluster.ids());
        for turn in 0.. {
            let node = self.cluster.store(nodes[turn % nodes.len()]);
            match node.propose(request.clone(), ATTEMPT).await {
                Ok(Outcome::Applied(_)) => break,
                Ok(refused) => panic!("an unguarded write was refused: {refused:?}"),
                Err(error) => assert!(Instant::now() < end, "no node accepts a write: {error}"),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.acknowledged = sequence;
    }

    async fn victim(&self, role: Role, action: Action) -> u64 {
        let leads = match role {
            Role::Leader => true,
            Role::Follower => false,
            Role::Either => action == Action::Panic,
        };
        if leads {
            self.cluster.leader().await
        } else {
            self.cluster.follower().await
        }
    }

    /// Repeats the trigger until a node reaches its failpoint.
    async fn trigger_until(&mut self, trigger: Trigger, armed: &[ArmedFailpoint]) {
        let end = Instant::now() + DEADLINE;
        while !armed.iter().any(ArmedFailpoint::fired) {
            assert!(Instant::now() < end, "no node reached {}", armed[0].point);
            match trigger {
                Trigger::Write => self.write().await,
                Trigger::TransferLeader => self.transfer_leader().await,
                Trigger::ChangeMembers => self.change_members().await,
                Trigger::CatchUp => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn transfer_leader(&self) {
        for id in self.cluster.ids() {
            let next = 1 + id % 3;
            // Only the leader does anything. Whether it succeeds does not matter here.
            let _ = self.cluster.store(id).transfer_leader(next, STALL).await;
        }
    }

    /// Adds and removes a learner that does not run.
    async fn change_members(&self) {
        for id in self.cluster.ids() {
            let store = self.cluster.store(id);
            let change = async {
                store.add_learner(9, "node-9").await?;
                store.remove_member(9).await
            };
            // Only the leader does anything. Whether it succeeds does not matter here.
            let _ = tokio::time::timeout(STALL, change).await;
        }
    }

    /// Stops a follower and writes until it needs a snapshot. Returns it and the node that gets the fault.
    async fn stop_until_snapshot_is_needed(&mut self, role: Role) -> (u64, u64) {
        let away = self.cluster.follower().await;
        let log_end = self.cluster.log_end();
        self.cluster.kill(away).await;
        for _ in 0..MANY {
            self.write().await;
        }
        self.cluster.purge_beyond(log_end).await;
        let victim = match role {
            Role::Leader => self.cluster.leader().await,
            Role::Follower | Role::Either => away,
        };
        (away, victim)
    }

    async fn start(&mut self, id: u64) {
        until("the killed node's port and directory are free", async || {
            self.cluster.try_start(id).await.ok()
        })
        .await;
    }

    /// Checks that all acknowledged writes are on every node and that all states are equal.
    async fn check_acknowledged(&mut self, case: &str) {
        self.write().await;
        self.cluster.wait_converged().await;
        for id in self.cluster.ids() {
            for sequence in 1..=self.acknowledged {
                let value = value_of(self.cluster.store(id), &sequence.to_string());
                assert_eq!(value, Some("1".into()), "{case}: node {id} lost write {sequence}");
            }
        }
    }

    /// One fault, its effect, and a restart.
    async fn inject(&mut self, row: &Row, timing: Timing, action: Action) {
        let case = format!("{action:?} {timing:?} {:?}", row.failpoint);
        let (away, victim) = match row.trigger {
            Trigger::CatchUp => {
                let (away, victim) = self.stop_until_snapshot_is_needed(row.role).await;
                (Some(away), victim)
            }
            _ => (None, self.victim(row.role, action).await),
        };
        let nodes = match row.role {
            // Another node may lead when the follower is back.
            Role::Leader => self.cluster.ids(),
            Role::Follower | Role::Either => vec![victim],
        };
        let arm = |id: &u64| ArmedFailpoint::set(row.failpoint, timing, action, &self.cluster.dir(*id));
        let armed: Vec<_> = nodes.iter().map(arm).collect();
        if let Some(away) = away {
            self.start(away).await;
        }
        self.trigger_until(row.trigger, &armed).await;
        let expected = match action {
            Action::Panic => row.on_panic,
            Action::Error => row.on_error,
            Action::Delay => Effect::Continues,
        };
        let readable = value_of(self.cluster.store(victim), "1");
        assert!(
            readable.is_some() || away.is_some(),
            "{case}: what is applied stays readable"
        );
        match expected {
            Effect::Stops => {
                let what = format!("{case}: the store says that it has stopped");
                until(&what, async || self.cluster.store(victim).status().stopped).await;
                self.write().await;
                self.cluster.kill(victim).await;
                drop(armed);
                self.start(victim).await;
            }
            Effect::Continues => {
                self.write().await;
                let stopped = self.cluster.store(victim).status().stopped;
                assert_eq!(stopped, None, "{case}: the store stopped");
            }
        }
        self.check_acknowledged(&case).await;
    }
}

async fn check(row: &Row) {
    let mut run = FailpointRun {
        cluster: Cluster::with(3, with_short_log).await,
        acknowledged: 0,
    };
    run.write().await;
    // A majority has it; the node that gets the first fault must have applied it, too.
    run.cluster.wait_converged().await;
    for timing in [Timing::Before, Timing::After] {
        for action in [Action::Panic, Action::Error, Action::Delay] {
            run.inject(row, timing, action).await;
        }
    }
    run.cluster.end().await;
}

/// openraft does not survive an installed snapshot that overtakes entries that are still being applied.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_refused_while_committed_entries_wait_to_be_applied() {
    let cluster = Cluster::of(1).await;
    let store = cluster.store(1);
    assert_eq!(cluster.leader().await, 1);
    let point = Failpoint::Apply.name(Timing::Before, &cluster.dir(1));
    // Follows the other one at once.
    let pause = Failpoint::Apply.error_name(Timing::Before, &cluster.dir(1));
    fail::cfg(&*pause, "pause").unwrap();
    let visits = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&visits);
    let count = move || {
        counted.fetch_add(1, Ordering::SeqCst);
    };
    fail::cfg_callback(&*point, count).unwrap();
    let begun = Instant::now();
    let (written, refused) = futures_util::join!(
        store.propose(txn(1, Vec::new(), vec![put("1", "1")]), DEADLINE),
        async {
            until("it is being applied", async || {
                (visits.load(Ordering::SeqCst) > 0).then_some(())
            })
            .await;
            let mut client = cluster.client(CLUSTER, 2, 1);
            let sending = client.snapshot(tokio_stream::iter(empty_snapshot()));
            let refused = tokio::time::timeout(DEADLINE, sending).await;
            fail::remove(&*pause);
            refused.unwrap()
        }
    );
    fail::remove(&*point);
    let refused = refused.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused}");
    assert!(begun.elapsed() >= INSTALL_WAIT, "it was not waited for");
    assert!(matches!(written, Ok(Outcome::Applied(_))), "{written:?}");
    cluster.end().await;
}

/// An empty snapshot from the leader of a later term.
fn empty_snapshot() -> Vec<SnapshotPart> {
    let last = LogId {
        term: 50,
        node_id: 2,
        index: 10_000,
    };
    [header(50, last), Part::End(SnapshotEnd::default())]
        .map(|part| SnapshotPart { part: Some(part) })
        .into()
}

#[test]
fn every_failpoint_is_in_the_table() {
    assert_eq!(TABLE.map(|row| row.failpoint), Failpoint::ALL);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_an_error_or_a_stall_at_any_storage_step_loses_nothing_and_is_reported() {
    // Run all to the end, so that one failure does not hide others.
    let checks = TABLE
        .iter()
        .map(|row| AssertUnwindSafe(check(row)).catch_unwind());
    let ends = join_all(checks).await;
    let failed: Vec<Failpoint> = TABLE
        .iter()
        .zip(ends)
        .filter(|(_, end)| end.is_err())
        .map(|(row, _)| row.failpoint)
        .collect();
    assert_eq!(failed, Vec::new());
}
