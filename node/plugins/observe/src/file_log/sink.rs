//! Appends log lines to a file. The file is followed by its path, so it can be rotated without a signal.
//! Each path uses at most one thread, however many plugin instances write to it. While a write to a path is
//! blocked, further lines for that path are dropped.

use crate::log_queue::{SendError, Sink};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    sync::{Arc, LazyLock, Mutex, PoisonError, Weak},
};
use tokio::{
    runtime::{Builder, Runtime},
    time::sleep,
};
use troop_plugin_api::{Misconfigured, Plugin, Setup};
use troop_runtime::{OpenLog, open_log_file};
use troop_telemetry::WriteWatch;

/// The maximum number of lines in one write. Lines queue up while the disk is busy.
pub(super) const LINES_MAX: usize = 256;

/// Only the node's user may read a new log file, because its records have the headers and addresses of clients.
const MODE: u32 = 0o600;

/// A separate runtime, used only for its pool of up to 512 blocking threads. In the node's main pool, blocked writes
/// would use up the Admin API's threads and delay the exit of the process.
static THREADS: LazyLock<io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_current_thread().thread_name("file-log").build());

/// The state that all plugin instances with the same `path` share.
struct Target {
    path: PathBuf,
    /// Serializes writes to the file. It stays locked until a write returns, even if the plugin has stopped waiting for
    /// that write.
    write_lock: Arc<tokio::sync::Mutex<()>>,
    watch: Arc<WriteWatch>,
}

impl Target {
    fn of(path: &str) -> Arc<Target> {
        static TARGETS: Mutex<BTreeMap<String, Weak<Target>>> = Mutex::new(BTreeMap::new());
        let mut targets = TARGETS.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(target) = targets.get(path).and_then(Weak::upgrade) {
            return target;
        }
        let target = Arc::new(Target {
            path: path.into(),
            write_lock: Arc::default(),
            watch: WriteWatch::new(format!("file-log {path}")),
        });
        targets.retain(|_, target| target.strong_count() > 0);
        targets.insert(path.to_owned(), Arc::downgrade(&target));
        target
    }
}

pub(super) struct File {
    target: Arc<Target>,
    reopens: bool,
    /// The open file. It stays open after a blocked write, because the reader of a FIFO would treat a close as end of
    /// file.
    opened: Arc<Mutex<Option<OpenLog>>>,
}

#[derive(Deserialize)]
struct Options {
    path: String,
    reopen: bool,
}

impl File {
    pub fn configure(setup: &Setup<'_>, plugin: &dyn Plugin) -> Result<Self, Misconfigured> {
        let Options { path, reopen } = setup.read(plugin)?;
        Ok(File {
            target: Target::of(&path),
            reopens: reopen,
            opened: Arc::default(),
        })
    }

    async fn write(&self, lines: Vec<u8>) -> io::Result<()> {
        let threads = THREADS.as_ref().map_err(io::Error::other)?;
        let write_lock = Arc::clone(&self.target.write_lock).lock_owned().await;
        let (target, opened, reopens) = (Arc::clone(&self.target), Arc::clone(&self.opened), self.reopens);
        let written = threads.spawn_blocking(move || {
            let _turn = write_lock;
            let mut opened = opened.lock().unwrap_or_else(PoisonError::into_inner);
            target.watch.during(|| {
                let still_open = opened
                    .take()
                    .filter(|file| !reopens && !file.is_rotated(&target.path));
                let file = still_open.map_or_else(|| open_log_file(&target.path, MODE), Ok)?;
                // Write all lines in one call, so that other processes do not append between them.
                file.write(&lines)?;
                *opened = Some(file);
                Ok::<_, io::Error>(())
            })
        });
        written.await.map_err(io::Error::other)?
    }

    async fn blocked(&self) {
        while !self.target.watch.is_blocked() {
            sleep(WriteWatch::POLL_INTERVAL).await;
        }
    }
}

impl Drop for File {
    /// Closes the file on a blocking thread, because closing a file on a network file system waits for the server.
    fn drop(&mut self) {
        let opened = self.opened.try_lock().ok().and_then(|mut opened| opened.take());
        if let Some(file) = opened
            && let Ok(threads) = &*THREADS
        {
            threads.spawn_blocking(move || drop(file));
        }
    }
}

impl Sink for File {
    fn name(&self) -> &'static str {
        "file-log"
    }

    fn deliver<'a>(&'a mut self, batch: &'a [Bytes]) -> BoxFuture<'a, Result<(), SendError>> {
        let mut lines = batch.join(&b'\n');
        lines.push(b'\n');
        async move {
            tokio::select! {
                written = self.write(lines) => written.map_err(SendError::Io),
                () = self.blocked() => Err(SendError::Timeout),
            }
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_queue::read_with;
    use serde_json::json;
    use std::os::unix::fs::PermissionsExt as _;

    async fn deliver(file: &mut File, line: &'static str) {
        file.deliver(&[Bytes::from_static(line.as_bytes())])
            .await
            .expect("written");
    }

    #[tokio::test]
    async fn lines_go_to_the_path_after_a_rotation() {
        let folder = tempfile::tempdir().expect("a folder");
        for (reopen, is_created) in [(false, false), (false, true), (true, false)] {
            let path = folder.path().join(format!("log-{reopen}-{is_created}"));
            let moved = folder.path().join(format!("moved-{reopen}"));
            let config = json!({"path": path, "reopen": reopen});
            let mut file = read_with(crate::file_log::plugin, File::configure, &config).expect("a file");
            deliver(&mut file, "a").await;
            deliver(&mut file, "b").await;
            std::fs::rename(&path, &moved).expect("moved");
            if is_created {
                std::fs::write(&path, "").expect("created");
            }
            deliver(&mut file, "c").await;
            assert_eq!(std::fs::read_to_string(&moved).expect("a log"), "a\nb\n");
            assert_eq!(std::fs::read_to_string(&path).expect("a log"), "c\n");
            for created in [&moved].into_iter().chain((!is_created).then_some(&path)) {
                let mode = std::fs::metadata(created).expect("a log").permissions().mode();
                assert_eq!(mode & 0o777, 0o600);
            }
        }
    }
}
