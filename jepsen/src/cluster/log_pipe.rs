//! A pipe between a node and its log file, whose reader can be stopped.

use std::{
    fs::File,
    io::{self, PipeReader, PipeWriter, Read as _, Write as _},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub struct LogPipe {
    reader: PipeReader,
    is_blocked: Arc<AtomicBool>,
}

impl LogPipe {
    /// Copies to the file until the returned writer is closed.
    pub(super) fn open(mut file: File) -> io::Result<(LogPipe, PipeWriter)> {
        let (mut reader, writer) = io::pipe()?;
        let is_blocked = Arc::new(AtomicBool::new(false));
        let pipe = LogPipe {
            reader: reader.try_clone()?,
            is_blocked: Arc::clone(&is_blocked),
        };
        thread::Builder::new().name("log".into()).spawn(move || {
            let mut buffer = [0; 8192];
            while let Ok(length @ 1..) = reader.read(&mut buffer) {
                // A full disk must not block the node.
                let _ = file.write_all(&buffer[..length]);
                while is_blocked.load(Ordering::Relaxed) {
                    thread::sleep(POLL_INTERVAL);
                }
            }
        })?;
        Ok((pipe, writer))
    }

    pub fn block(&self) {
        self.is_blocked.store(true, Ordering::Relaxed);
    }

    /// Returns how many bytes were waiting.
    pub fn release(&self) -> u64 {
        let unread = rustix::io::ioctl_fionread(&self.reader).unwrap_or(0);
        self.is_blocked.store(false, Ordering::Relaxed);
        unread
    }
}

impl Drop for LogPipe {
    fn drop(&mut self) {
        self.release();
    }
}
