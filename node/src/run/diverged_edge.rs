//! An edge with changes that the cluster has lost saves its state in a snapshot file, and restarts to get the cluster's.
//! It cannot go on in this process: Raft and all who follow events rely on revisions that never go back.
//!
//! While it cannot save the state or would not start again, it keeps serving, and the verdict says why.

use super::{
    member::Member,
    process::{ExitReason, Process},
};
use crate::cluster::backups::{StoredRows, is_kept};
use anyhow::{Context, Result, ensure};
use std::{
    env, fs, io,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    pin::pin,
    process::Command,
    sync::Arc,
    time::Duration,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};
use troop_backup::{rows, target::write_private, verify};
use troop_cluster::cluster::Cluster;
use troop_raft_store::RaftStore;
use troop_stdx::clock::now_ms;
use troop_telemetry::incident::{
    self,
    IncidentKind::{EdgeDiverged, EdgeStateSaved},
};

/// An edge that differs again each time, because of a bug, must neither fill its disk nor restart for ever.
const FILES_MAX: usize = 5;
const LOOK_PAUSE: Duration = Duration::from_secs(1);
/// An attempt may write the whole state. Shorter than [`incident::HOLD`].
const RETRY_PAUSE: Duration = Duration::from_secs(5);

pub struct DivergedEdge {
    cluster: Arc<Cluster>,
    store: Arc<RaftStore>,
}

impl DivergedEdge {
    pub fn watch(process: &Process<'_>, member: &Member) -> Self {
        process.spawn("saved states", name_files(member.cluster.saved_states_dir()));
        DivergedEdge {
            cluster: Arc::clone(&member.cluster),
            store: Arc::clone(&member.store),
        }
    }

    /// Runs `serving`, and ends it if the state has to be replaced.
    pub async fn during<T>(
        self,
        process: &Process<'_>,
        check_settings: impl Fn() -> Result<()>,
        serving: impl Future<Output = (ExitReason, T)>,
    ) -> (ExitReason, T) {
        let mut serving = pin!(serving);
        let preparing = async {
            loop {
                self.cluster.until_diverged().await;
                let Err(error) = self.prepare(process, &check_settings).await else {
                    break;
                };
                incident::report(EdgeDiverged, "own", || {
                    format!("this edge cannot replace its state: {error:#}")
                });
                sleep(RETRY_PAUSE).await;
            }
        };
        tokio::select! {
            ended = &mut serving => return ended,
            () = preparing => {}
        }
        if process.shutdown.is_draining() {
            return serving.await;
        }
        process
            .shutdown
            .drain("this edge restarts to get the state of the cluster");
        tokio::select! {
            biased;
            Ok(()) = told_to_stop() => serving.await,
            (reason, held) = &mut serving => match reason {
                ExitReason::Stopped => (ExitReason::Restart, held),
                other => (other, held),
            },
        }
    }

    async fn prepare(&self, process: &Process<'_>, check_settings: &dyn Fn() -> Result<()>) -> Result<()> {
        check_settings().context("it would not start with its settings")?;
        ensure!(
            self.cluster.finds_quorum().await,
            "no node with a quorum responds"
        );
        let (store, dir) = (Arc::clone(&self.store), self.cluster.saved_states_dir());
        let flavor = process.settings.router_flavor.as_str().to_owned();
        let saving = move || save(&store, &dir, &flavor).with_context(|| dir.display().to_string());
        tokio::task::spawn_blocking(saving).await??;
        Ok(self.cluster.drop_state_at_next_start()?)
    }
}

/// The binary to restart with. To be called before the sockets are inherited, and before an upgrade can replace it.
pub fn own_binary() -> io::Result<PathBuf> {
    if env::var_os("LISTEN_FDS").is_some() {
        return Err(io::Error::other(
            "exiting to be restarted by systemd, which has the sockets",
        ));
    }
    env::current_exe()
}

/// Replaces this process, which keeps its id. Returns only if that fails.
pub fn restart(binary: io::Result<PathBuf>) -> io::Error {
    troop_telemetry::flush_logs(troop_telemetry::LogWriter::EXIT_TIMEOUT);
    let mut args = env::args_os();
    let name = args.next().unwrap_or_default();
    match binary {
        Ok(binary) => Command::new(binary).arg0(name).args(args).exec(),
        Err(error) => error,
    }
}

async fn told_to_stop() -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut quit = signal(SignalKind::quit())?;
    tokio::select! {
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
        _ = quit.recv() => Ok(()),
    }
}

fn save(store: &RaftStore, dir: &Path, router_flavor: &str) -> Result<()> {
    ensure!(
        files(dir).len() < FILES_MAX,
        "it has {FILES_MAX} saved states already; move them away"
    );
    fs::create_dir_all(dir)?;
    let mut stored = StoredRows(store.backup(is_kept)?);
    let head = rows::head(store.cluster(), &stored, router_flavor, now_ms());
    let file = dir.join(format!(
        "{}-revision-{}.snapshot",
        head.taken_at_ms, head.revision
    ));
    write_private(&file, |out| {
        rows::write_snapshot(&mut stored, head, out).map(drop)
    })?;
    verify(fs::File::open(&file)?)?;
    tracing::warn!(file = %file.display(), "saved the state of this edge");
    Ok(())
}

/// Until all are gone. A new one is followed by a restart.
async fn name_files(dir: PathBuf) {
    loop {
        let dir = dir.clone();
        match tokio::task::spawn_blocking(move || files(&dir)).await {
            Ok(files) if !files.is_empty() => incident::report(EdgeStateSaved, "own", || files.join(", ")),
            _ => return incident::resolve(EdgeStateSaved, "own"),
        }
        sleep(LOOK_PAUSE).await;
    }
}

fn files(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path().display().to_string());
    paths
        .filter(|path| path.ends_with(".snapshot"))
        .take(FILES_MAX)
        .collect()
}
