//! Scheduled backups, and snapshots for the Admin API. Each backup is read back and verified before older ones are
//! removed. The latest backup is recorded in the replicated store, so that every node knows about it and the next
//! leader continues the schedule.

use crate::{
    format::{Contents, Head},
    name::BackupName,
    pipe::{self, Piece},
    response::{PIECE_TIMEOUT, pass_on},
    rows::{Rows, head, write_snapshot},
    target::{BackupRetention, Target},
};
use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture, stream::BoxStream};
use serde::{Deserialize, Serialize};
use std::{
    io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    task::{JoinHandle, spawn_blocking},
    time::{Instant, timeout},
};
use troop_runtime::{Shutdown, TaskSet};
use troop_settings::Settings;
use troop_store::{Guard, Key, Op, Outcome, ProposeError, Store, read};
use troop_telemetry::{Exposition, metric};

/// How often the leader checks whether a backup is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A failed backup is retried after this time, or after the schedule's interval if that is shorter.
const RETRY_PAUSE: Duration = Duration::from_secs(300);
/// The timeout of one backup, including its verification. It allows for 4 GB at 10 Mbit/s.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(2 * 60 * 60);
/// How long a requested backup waits for one that is already in progress.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);
/// The most snapshots that clients can download at once. Each download keeps old files of the store on disk.
const SNAPSHOTS_MAX: usize = 2;
/// How far the clock of another node may be ahead without being wrong.
const CLOCK_DIFFERENCE_MAX_MS: u64 = 60_000;

/// The interface that the backup code needs from the node it runs on.
pub trait Node: Send + Sync + 'static {
    fn id(&self) -> u64;

    fn cluster_id(&self) -> &str;

    /// Returns the random id that distinguishes a recovered cluster from the lost one, which has the same cluster id.
    fn line(&self) -> Result<Option<u32>, String>;

    /// Returns the current time in milliseconds since 1970.
    fn now_ms(&self) -> u64;

    /// Returns the current time, or the trusted time while the clock has jumped and may be wrong.
    fn believed_ms(&self) -> u64;

    /// Whether this node is in contact with a quorum. Returns `None` once Raft has stopped.
    fn has_quorum(&self) -> Option<bool>;

    /// Whether this node is responsible for making the scheduled backup that is due.
    fn is_on_duty(&self) -> BoxFuture<'_, bool>;

    /// Returns a reader for the state at the last applied revision. The call blocks for a few milliseconds.
    fn rows(&self) -> io::Result<Box<dyn Rows>>;

    fn write(&self, guards: Vec<Guard>, ops: Vec<Op>) -> BoxFuture<'_, Result<Outcome, ProposeError>>;
}

/// A backup that was written and verified. It is stored as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBackup {
    pub name: String,
    /// The directory or bucket in which the backup is stored.
    pub target: String,
    /// The id of the node that made the backup.
    pub node: u64,
    pub revision: u64,
    pub bytes: u64,
    /// When the backup was taken, in milliseconds since 1970.
    pub taken_at_ms: u64,
}

pub struct Backups {
    node: Arc<dyn Node>,
    store: Arc<dyn Store>,
    target: Option<Target>,
    schedule: Duration,
    keep: usize,
    router_flavor: &'static str,
    snapshots: Arc<Semaphore>,
    /// This lock is held while a backup is made, so that only one runs at a time.
    turn: tokio::sync::Mutex<()>,
    last_attempt: Mutex<Option<Attempt>>,
    failures: AtomicU64,
    tasks: TaskSet,
    shutdown: Shutdown,
}

struct Attempt {
    at: Instant,
    at_ms: u64,
    /// How long after this attempt no scheduled backup is due.
    pause: Duration,
    failure: Option<String>,
    /// The backup that this attempt made, if it could not be recorded in the store.
    unrecorded: Option<LastBackup>,
    /// A failure that came after the failure to record the backup. It is reported once the recording has succeeded.
    later_failure: Option<String>,
}

impl Attempt {
    /// Marks the backup as recorded, because the store now lists it or a newer one.
    fn recorded(&mut self) {
        self.unrecorded = None;
        self.failure = self.later_failure.take();
    }
}

impl Backups {
    /// `target` is the backup target from the settings, if there is one.
    pub fn new(
        node: Arc<dyn Node>,
        store: Arc<dyn Store>,
        settings: &Settings,
        target: Option<Target>,
        (tasks, shutdown): (&TaskSet, &Shutdown),
    ) -> Arc<Self> {
        Arc::new(Backups {
            node,
            store,
            target,
            schedule: settings.backup_schedule,
            keep: settings.backup_keep as usize,
            router_flavor: settings.router_flavor.as_str(),
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
            turn: tokio::sync::Mutex::default(),
            last_attempt: Mutex::default(),
            failures: AtomicU64::new(0),
            tasks: tasks.clone(),
            shutdown: shutdown.clone(),
        })
    }

    /// Makes the scheduled backups that this node is responsible for, until Raft stops. It also retries recording a
    /// backup that could not be recorded when it was made.
    pub async fn run_schedule(self: Arc<Self>) {
        if self.target.is_none() {
            return;
        }
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            match self.node.has_quorum() {
                None => return,
                Some(false) => continue,
                Some(true) => {}
            }
            self.record_again().await;
            if self.has_schedule() && self.is_due() && self.node.is_on_duty().await {
                // The failure is kept for the status.
                let _ = self.make_one().await;
            }
        }
    }

    pub fn has_schedule(&self) -> bool {
        self.target.is_some() && !self.schedule.is_zero()
    }

    fn is_due(&self) -> bool {
        let attempt = self.last_attempt();
        if attempt
            .as_ref()
            .is_some_and(|attempt| attempt.at.elapsed() < attempt.pause)
        {
            return false;
        }
        let has_waited = attempt
            .as_ref()
            .is_none_or(|attempt| attempt.at.elapsed() >= self.schedule);
        let schedule_ms = u64::try_from(self.schedule.as_millis()).unwrap_or(u64::MAX);
        let now_ms = self.node.now_ms();
        match self.last() {
            // The last backup is dated in the future if its node's clock was ahead. Each backup replaces the oldest one, so
            // the correction of this node's own clock must not cause an early one.
            Ok(Some(last)) if last.taken_at_ms > now_ms => {
                has_waited && last.taken_at_ms - now_ms >= schedule_ms
            }
            Ok(Some(last)) => now_ms - last.taken_at_ms >= schedule_ms,
            Ok(None) => true,
            // The store reports its errors itself.
            Err(_) => false,
        }
    }

    async fn make_one(&self) -> Result<LastBackup, String> {
        let Some(target) = &self.target else {
            return Err("backup_target is not set on this node".to_owned());
        };
        let Ok(_turn) = timeout(TURN_TIMEOUT, self.turn.lock()).await else {
            return Err("a backup is being made already".to_owned());
        };
        let (mut has_backup, mut unrecorded, mut removed) = (false, None, None);
        let making = async {
            let line = self.node.line()?;
            let made = self.write_and_verify(target, line).await?;
            has_backup = true;
            let recorded = self.record(&made, Vec::new()).await;
            if recorded.is_err() {
                unrecorded = Some(made.clone());
            }
            // Remove old backups even if recording failed, because the target would otherwise fill up.
            let name = &made.name;
            let retention = BackupRetention {
                keep: self.keep,
                counted_until_ms: self.node.believed_ms() + CLOCK_DIFFERENCE_MAX_MS,
            };
            let removal = target.remove_old(self.node.cluster_id(), line, retention).await;
            let removal = removal.map_err(|e| format!("{name} was made, but older backups stay: {e}"));
            removed = Some(removal.clone());
            recorded.map_err(|e| format!("{name} was made, but not recorded: {e}"))?;
            removal?;
            Ok::<_, String>(made)
        };
        let made = match timeout(BACKUP_TIMEOUT, making).await {
            Ok(made) => made,
            Err(_) => Err(format!("it took longer than {BACKUP_TIMEOUT:?}")),
        };
        let failure = made.as_ref().err().cloned();
        match &made {
            Ok(made) => {
                tracing::info!(name = made.name, %target, bytes = made.bytes, revision = made.revision, "backup made and verified");
            }
            Err(reason) => {
                self.failures.fetch_add(1, Ordering::Relaxed);
                tracing::error!(reason, %target, "backup failed; retrying later");
            }
        }
        let attempt = Attempt {
            at: Instant::now(),
            at_ms: self.node.now_ms(),
            // If the backup was written but a later step failed, as recording does on a nearly full disk, wait for the
            // full interval. Quick retries would replace all older backups within hours.
            pause: if has_backup && failure.is_some() {
                self.schedule
            } else {
                self.schedule.min(RETRY_PAUSE)
            },
            later_failure: match removed {
                Some(removed) => removed.err(),
                // The attempt failed or timed out before old backups were removed.
                None => failure.clone(),
            },
            failure,
            unrecorded,
        };
        *self.last_attempt() = Some(attempt);
        made
    }

    async fn write_and_verify(&self, target: &Target, line: Option<u32>) -> Result<LastBackup, String> {
        let Snapshot {
            head,
            pieces,
            written,
        } = self.begin_snapshot().await?;
        let name = BackupName::new(&head).in_line(line);
        target.write(&name, pieces).await.map_err(|e| e.to_string())?;
        let written = joined(written.await).map_err(|e| e.to_string())?;
        let read = match target.verify(&name).await {
            Ok(read) => read,
            Err(error) => {
                // Remove the unusable file, so that it does not count towards the backups that are retained.
                let _ = target.remove(&name).await;
                return Err(error.to_string());
            }
        };
        if read != written {
            return Err(format!(
                "{name} in {target} was replaced by another backup of the same second"
            ));
        }
        Ok(LastBackup {
            name: name.to_string(),
            target: target.to_string(),
            node: self.node.id(),
            revision: head.revision,
            bytes: read.bytes,
            taken_at_ms: head.taken_at_ms,
        })
    }

    /// Records a new backup in the replicated store.
    async fn record(&self, made: &LastBackup, guards: Vec<Guard>) -> Result<Outcome, String> {
        let value = serde_json::to_vec(made).map_err(|e| e.to_string())?;
        let op = Op::Put {
            key: last_key(),
            value: value.into(),
        };
        let written = self.node.write(guards, vec![op]).await;
        written.map_err(|e| e.to_string())
    }

    /// Retries recording the last backup if that failed, for example during an election. After another failure, the
    /// next check tries again.
    async fn record_again(&self) {
        // If the lock is taken, a newer backup is being made, so there is nothing to record.
        let Ok(_turn) = self.turn.try_lock() else {
            return;
        };
        let unrecorded = self
            .last_attempt()
            .as_ref()
            .and_then(|attempt| attempt.unrecorded.clone());
        let Some(made) = unrecorded else {
            return;
        };
        let Ok(row) = read(&*self.store, |view| view.get(&last_key())) else {
            return;
        };
        let last = row
            .as_ref()
            .and_then(|row| serde_json::from_slice::<LastBackup>(&row.value).ok());
        // Another node may have recorded a newer backup since. Compare revisions rather than times, because the clock
        // of an older backup's node may have been ahead.
        if last.is_none_or(|last| last.revision < made.revision) {
            let key = last_key();
            let guard = match row {
                Some(row) => Guard::RevisionIs {
                    key,
                    revision: row.modified,
                },
                None => Guard::Absent(key),
            };
            let recorded = self.record(&made, vec![guard]).await;
            if !matches!(recorded, Ok(Outcome::Applied(_))) {
                return;
            }
            tracing::info!(name = made.name, "backup recorded");
        }
        if let Some(attempt) = self.last_attempt().as_mut() {
            attempt.recorded();
        }
    }

    fn last_attempt(&self) -> MutexGuard<'_, Option<Attempt>> {
        self.last_attempt.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn begin_snapshot(&self) -> Result<Snapshot, String> {
        let node = Arc::clone(&self.node);
        let mut rows = joined(spawn_blocking(move || node.rows()).await).map_err(|e| e.to_string())?;
        let head = head(
            self.node.cluster_id(),
            &*rows,
            self.router_flavor,
            self.node.now_ms(),
        );
        let (mut writer, pieces) = pipe::writer();
        let writing = head.clone();
        Ok(Snapshot {
            head,
            pieces,
            written: spawn_blocking(move || {
                let written = write_snapshot(&mut *rows, writing, &mut writer).map(|(_, contents)| contents);
                match written {
                    Ok(contents) => writer.complete().map(|()| contents),
                    Err(error) => {
                        writer.fail(&error);
                        Err(error)
                    }
                }
            }),
        })
    }

    /// The last backup that any node made.
    pub fn last(&self) -> Result<Option<LastBackup>, String> {
        let row = read(&*self.store, |view| view.get(&last_key())).map_err(|e| e.to_string())?;
        row.map(|row| serde_json::from_slice(&row.value).map_err(|e| e.to_string()))
            .transpose()
    }

    /// Returns why this node's last backup attempt failed, unless another node has made a backup since.
    pub fn failure(&self, last: Option<&LastBackup>) -> Option<String> {
        let attempt = self.last_attempt();
        let attempt = attempt.as_ref()?;
        let is_newest =
            last.is_none_or(|last| !is_made_between(last.taken_at_ms, attempt.at_ms, self.node.now_ms()));
        attempt.failure.clone().filter(|_| is_newest)
    }

    /// Returns a message with the reason why the last backup failed and the name of the newest good backup.
    pub fn last_failure(&self) -> Option<String> {
        let last = self.last().ok().flatten();
        let reason = self.failure(last.as_ref())?;
        let newest = last.map_or("There is none yet".to_owned(), |last| {
            format!("The newest one is {}", last.name)
        });
        Some(format!("{reason}. {newest}"))
    }

    pub fn report(&self, text: &mut Exposition) {
        if self.target.is_none() {
            return;
        }
        text.number(
            metric::BACKUP_FAILURES_TOTAL,
            self.failures.load(Ordering::Relaxed),
        );
        if let Ok(Some(last)) = self.last() {
            text.number(metric::BACKUP_LAST_SECONDS, last.taken_at_ms / 1_000);
        }
    }

    /// Returns where backups are stored, if this node has a `backup_target`.
    pub fn target(&self) -> Option<&Target> {
        self.target.as_ref()
    }

    /// Returns a file name and a stream of a snapshot file for a client. The stream is produced as fast as the client
    /// reads, and ends with an error if it is incomplete.
    pub async fn snapshot(&self) -> Result<(BackupName, BoxStream<'static, io::Result<Bytes>>), String> {
        let permit = Arc::clone(&self.snapshots).try_acquire_owned();
        let permit = permit.map_err(|_| {
            format!("{SNAPSHOTS_MAX} snapshots of this node are being read, which is the limit")
        })?;
        let Snapshot { head, pieces, .. } = self.begin_snapshot().await?;
        let (passing_on, pieces) = pass_on(pieces, permit, PIECE_TIMEOUT);
        let passing_on = self.shutdown.clone().run_until_stopped(passing_on);
        self.tasks.spawn("snapshot for a client", passing_on);
        Ok((BackupName::new(&head), pieces))
    }

    /// Makes a backup now, and returns once it is verified. The backup continues if the caller stops waiting.
    pub fn make(self: Arc<Self>) -> BoxFuture<'static, Result<LastBackup, String>> {
        let (tasks, shutdown) = (self.tasks.clone(), self.shutdown.clone());
        let (sender, made) = oneshot::channel();
        // Run in a separate task, because a request is cancelled when its client disconnects, and large backups take
        // long.
        let making = async move {
            // The client may be gone.
            let _ = sender.send(self.make_one().await);
        };
        tasks.spawn("backup for a client", shutdown.run_until_stopped(making));
        let ended = "the backup ended early: this node stops, or its log says why";
        async move { made.await.unwrap_or_else(|_| Err(ended.to_owned())) }.boxed()
    }
}

/// A snapshot that is being written.
struct Snapshot {
    head: Head,
    pieces: mpsc::Receiver<Piece>,
    written: JoinHandle<io::Result<Contents>>,
}

/// Whether a backup was taken after `after_ms`. A backup that is dated in the future does not count, because its node's
/// clock was ahead.
fn is_made_between(taken_at_ms: u64, after_ms: u64, now_ms: u64) -> bool {
    taken_at_ms > after_ms && taken_at_ms <= now_ms
}

/// Returns the key of the row that holds the [`LastBackup`]. That row is not included in snapshots.
pub fn last_key() -> Key {
    Key::system("backup", b"last")
}

fn joined<T>(joined: Result<T, tokio::task::JoinError>) -> T {
    joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_that_is_recorded_later_hides_no_other_failure() {
        for later_failure in [None, Some("older backups stay".to_owned())] {
            let mut attempt = Attempt {
                at: Instant::now(),
                at_ms: 1,
                pause: RETRY_PAUSE,
                failure: Some("not recorded".to_owned()),
                unrecorded: None,
                later_failure: later_failure.clone(),
            };
            attempt.recorded();
            assert_eq!(attempt.failure, later_failure);
        }
    }

    #[test]
    fn a_backup_from_the_future_hides_no_failure() {
        let (failed_at, now) = (1_000, 2_000);
        assert!(is_made_between(1_500, failed_at, now));
        for taken_at in [500, 1_000, 90_000_000] {
            assert!(!is_made_between(taken_at, failed_at, now), "{taken_at}");
        }
    }
}
