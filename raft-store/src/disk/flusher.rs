//! Group commit: one thread writes and syncs the log for all pending appends. Appends that arrive during an fsync
//! share the next write and the next fsync. A single append is written and synced at once.

use super::{log_writer::LogWriter, synced::Syncer, watchdog::Watchdog};
use crate::{
    failpoints::{Failpoint, Timing, hit},
    panics,
    types::Types,
};
use openraft::storage::IOFlushed;
use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
};

/// Appends that wait for a sync at once. openraft keeps far fewer in flight; the bound only keeps a stalled
/// disk from collecting callbacks without end.
const QUEUE_MAX: usize = 8_192;

/// The queue of the sync thread. When the last clone is dropped, the thread syncs what is pending and ends.
#[derive(Clone)]
pub struct Flusher {
    pending: Arc<PendingSyncs>,
}

struct PendingSyncs {
    // Taken only when dropped.
    queue: Option<mpsc::SyncSender<IOFlushed<Types>>>,
    thread: Option<JoinHandle<()>>,
}

impl Flusher {
    pub(crate) fn start(
        writer: Arc<LogWriter>,
        syncer: Arc<Syncer>,
        watchdog: Arc<Watchdog>,
        root: PathBuf,
    ) -> io::Result<Self> {
        let (queue, requests) = mpsc::sync_channel(QUEUE_MAX);
        let thread = thread::Builder::new()
            .name("raft-log-sync".into())
            .spawn(move || run(&writer, &syncer, &watchdog, &requests, &root))?;
        let pending = PendingSyncs {
            queue: Some(queue),
            thread: Some(thread),
        };
        Ok(Flusher {
            pending: Arc::new(pending),
        })
    }

    /// Invokes the callback once everything appended so far is on disk.
    pub fn call_back(&self, callback: IOFlushed<Types>) -> io::Result<()> {
        let ended = || io::Error::other("the log's sync thread has ended");
        let queue = self.pending.queue.as_ref().ok_or_else(ended)?;
        queue.send(callback).map_err(|_| ended())
    }
}

impl Drop for PendingSyncs {
    /// Waits for the thread, so that the log is closed when its last owner is gone and can be opened again at
    /// once.
    fn drop(&mut self) {
        drop(self.queue.take());
        if let Some(thread) = self.thread.take() {
            // It panics only in openraft's callback, which was reported then.
            let _ = thread.join();
        }
    }
}

fn run(
    writer: &LogWriter,
    syncer: &Syncer,
    watchdog: &Watchdog,
    requests: &mpsc::Receiver<IOFlushed<Types>>,
    root: &Path,
) {
    while let Ok(first) = requests.recv() {
        let mut callbacks = vec![first];
        callbacks.extend(requests.try_iter());
        let result = panics::as_error(|| watchdog.sync(|| sync(writer, syncer, root)));
        for callback in callbacks {
            callback.io_completed(match &result {
                Ok(()) => Ok(()),
                Err(e) => Err(io::Error::new(e.kind(), e.to_string())),
            });
        }
    }
}

fn sync(writer: &LogWriter, syncer: &Syncer, root: &Path) -> io::Result<()> {
    writer.write(|_| {})?;
    hit(Failpoint::Sync, Timing::Before, root)?;
    syncer.sync()?;
    hit(Failpoint::Sync, Timing::After, root)
}
