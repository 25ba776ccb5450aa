//! A node queues the lines of its log. A test that has seen an event must find its line all the same.

use crate::deadline::DEADLINE;
use std::{
    fs, thread,
    time::{Duration, Instant},
};

/// Queuing a line wakes the thread that writes it. With a file as its output, that thread sleeps again when the queue
/// is empty. A process that has ended or is paused is not waited for.
pub(crate) fn wait_until_written(pid: u32) {
    let threads = fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten();
    let started = Instant::now();
    for path in threads.map(|thread| thread.path().join("stat")) {
        let is_busy = |stat: String| stat.contains("(log-stderr) R") || stat.contains("(log-stderr) D");
        while fs::read_to_string(&path).is_ok_and(is_busy) && started.elapsed() < DEADLINE {
            thread::sleep(Duration::from_millis(1));
        }
    }
}
