//! When a failure is reported in the status of a node, and how its cause is worded.

use std::{fmt::Display, time::Duration};

/// How long retries must keep failing before they are reported. It is longer than a Raft election or a server restart,
/// which retries are meant to bridge.
pub(crate) const REPORT_DELAY: Duration = Duration::from_secs(5);
/// Causes are truncated to this length to keep the health status small. The cause for one file may list thousands of
/// errors.
const CAUSE_MAX_CHARS: usize = 500;

/// Returns a cause as one short line, without the credentials in its URLs.
pub(crate) fn shortened(cause: &dyn Display) -> String {
    let cause: String = troop_stdx::with_masked_urls(&cause.to_string())
        .chars()
        .take(CAUSE_MAX_CHARS)
        .collect();
    cause.split_whitespace().collect::<Vec<_>>().join(" ")
}
