//! The file names of backups: `troop-CLUSTER-TIME-REVISION.snapshot`, with the first eight digits of the cluster id and
//! the time in UTC. Sorting a cluster's backups by name sorts them by time.
//!
//! After `troop recover`, `CLUSTER.LINE` replaces `CLUSTER`, where `LINE` is a random id of the recovery. The lost
//! members may keep running with the same cluster id.

use crate::format::{Head, utc_text};
use std::fmt;

const PREFIX: &str = "troop-";
const SUFFIX: &str = ".snapshot";
const CLUSTER_DIGITS: usize = 8;
const LINE_DIGITS: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupName {
    /// The first eight digits of the cluster id.
    pub cluster: String,
    /// When the backup was taken, formatted like `20261231T235959Z`.
    pub time: String,
    pub revision: u64,
    /// The random id that `troop recover` gave the cluster, or `None` if it was never recovered.
    pub line: Option<u32>,
}

impl BackupName {
    pub fn new(head: &Head) -> Self {
        BackupName {
            cluster: head.cluster.chars().take(CLUSTER_DIGITS).collect(),
            time: time_text(head.taken_at_ms),
            revision: head.revision,
            line: None,
        }
    }

    pub fn in_line(self, line: Option<u32>) -> Self {
        BackupName { line, ..self }
    }

    /// Parses a backup's file name. Returns `None` for any other file.
    pub fn parse(name: &str) -> Option<Self> {
        let mut parts = name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.split('-');
        let owner = parts.next()?;
        let (cluster, line) = match owner.split_once('.') {
            Some((cluster, line)) if line.len() == LINE_DIGITS => {
                (cluster, Some(u32::from_str_radix(line, 16).ok()?))
            }
            _ => (owner, None),
        };
        let name = BackupName {
            cluster: cluster.to_owned(),
            line,
            time: parts.next()?.to_owned(),
            revision: parts.next()?.parse().ok()?,
        };
        parts.next().is_none().then_some(name)
    }

    /// Whether the backup belongs to the cluster with this id and this recovery id (`line`).
    pub fn is_of(&self, cluster: &str, line: Option<u32>) -> bool {
        self.line == line && self.cluster.len() == CLUSTER_DIGITS && cluster.starts_with(&self.cluster)
    }
}

/// Formats a time like [`BackupName::time`]. Such texts sort by time.
pub(crate) fn time_text(time_ms: u64) -> String {
    utc_text(time_ms).replace(['-', ':'], "").replace(' ', "T") + "Z"
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", self.cluster)?;
        if let Some(line) = self.line {
            write!(f, ".{line:0LINE_DIGITS$x}")?;
        }
        write!(f, "-{}-{}{SUFFIX}", self.time, self.revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_says_cluster_time_and_revision() {
        let head = Head {
            format: 1,
            cluster: "0f8fad5b-d9cb-469f-a165-70867728950e".into(),
            revision: 118,
            taken_at_ms: 1_790_000_000_000,
            version: "0.1.0".into(),
            router_flavor: "expressions".into(),
            lacks_usage: false,
        };
        let name = BackupName::new(&head);
        assert_eq!(name.to_string(), "troop-0f8fad5b-20260921T141320Z-118.snapshot");
        assert_eq!(BackupName::parse(&name.to_string()), Some(name.clone()));
        assert!(name.is_of(&head.cluster, None) && !name.is_of("1f8fad5b", None));
        let name = name.in_line(Some(0xa1));
        assert_eq!(
            name.to_string(),
            "troop-0f8fad5b.000000a1-20260921T141320Z-118.snapshot"
        );
        assert_eq!(BackupName::parse(&name.to_string()), Some(name.clone()));
        let is_of = |line| name.is_of(&head.cluster, line);
        assert_eq!([None, Some(0xa1), Some(0xa2)].map(is_of), [false, true, false]);
    }

    #[test]
    fn other_files_are_no_backups() {
        for name in [
            "",
            "kong.yml",
            "troop-a-b.snapshot",
            "troop-a-b-c.snapshot",
            "troop-a-b-1-2.snapshot",
        ] {
            assert_eq!(BackupName::parse(name), None, "{name}");
        }
    }
}
