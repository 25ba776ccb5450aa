//! The format of snapshot files. Each part is checked, so a file that was cut or changed anywhere is refused.
//!
//! ```text
//! {"troop_snapshot":1,"cluster":…}\n   head: one line of JSON
//! length: u32, deflated block          blocks of rows in order, each with a checksum (troop_store::block)
//! 0: u32
//! {"blocks":…,"digest":…}\n            totals: one line of JSON
//! SHA-256 of all bytes before it, as 64 hexadecimal digits, and \n
//! ```
//!
//! The ledger follows the rows. Each part of it is a second deflated block behind a block without rows, within one length.
//! Releases without a ledger stop reading at the end of the first block, so they can still verify and restore the file.

use serde::{Deserialize, Serialize};
use troop_store::{Revision, state::StateSummary};

/// The version of the snapshot file format. Files with another version are refused.
pub const FORMAT: u32 = 1;
/// The size limit of a JSON line in the file. A header has only a few hundred bytes.
pub(crate) const LINE_MAX_BYTES: u64 = 16 << 10;
/// The size limit of a block, compressed or not. It is many times what a node writes, which is 256 KiB plus one row.
pub(crate) const BLOCK_MAX_BYTES: u32 = 16 << 20;
pub(crate) const SHA256_DIGITS: usize = 64;

/// The header of a snapshot file, which can be read without the rest of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    #[serde(rename = "troop_snapshot")]
    pub format: u32,
    /// The id of the cluster that the snapshot was taken from.
    pub cluster: String,
    /// The revision of the state in the snapshot.
    pub revision: u64,
    /// When the snapshot was taken, in milliseconds since 1970, by the clock of the node that wrote it.
    pub taken_at_ms: u64,
    /// The version of troop that wrote the snapshot.
    pub version: String,
    /// The `router_flavor` in which the snapshot's routes are written.
    pub router_flavor: String,
    /// Whether the snapshot lacks usage that its cluster had counted, as the snapshot of an edge does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_usage: bool,
}

impl Head {
    /// Returns the Unix time up to which the usage in the snapshot is complete. It is zero if the snapshot lacks usage.
    pub fn usage_complete_s(&self) -> u64 {
        if self.lacks_usage {
            0
        } else {
            self.taken_at_ms / 1_000
        }
    }

    /// Returns when the snapshot was taken, in UTC, formatted like `2026-12-31 23:59:59`.
    pub fn taken_at(&self) -> String {
        utc_text(self.taken_at_ms)
    }
}

pub(crate) fn utc_text(time_ms: u64) -> String {
    let mut iso = Vec::new();
    troop_telemetry::write_iso(time_ms, &mut iso);
    let text = String::from_utf8_lossy(&iso).replace('T', " ");
    text.chars().take("2026-12-31 23:59:59".len()).collect()
}

/// The counts and hashes at the end of a snapshot file. The reader checks them against the file's content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    pub blocks: u64,
    pub rows: u64,
    pub events: u64,
    /// Sum of the hashes of all rows.
    #[serde(with = "hexadecimal")]
    pub digest: u128,
    /// Hash chain over all events ever written.
    #[serde(with = "hexadecimal")]
    pub chain: u128,
    /// First revision whose events are complete.
    pub events_from: u64,
}

/// The description of a complete snapshot file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    pub head: Head,
    pub totals: Totals,
    pub bytes: u64,
    /// The file's SHA-256 checksum in hexadecimal, which identifies the file.
    pub sha256: String,
}

impl Contents {
    /// Returns the summary of the state that a restore of this file produces.
    pub fn summary(&self) -> StateSummary {
        StateSummary {
            revision: Revision::new(self.head.revision),
            digest: self.totals.digest,
            chain: self.totals.chain,
            events_from: Revision::new(self.totals.events_from),
            events_kept: self.totals.events,
        }
    }
}

/// Serializes a `u128` as a hexadecimal string, because it is too large for a JSON number.
mod hexadecimal {
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub fn serialize<S: Serializer>(number: &u128, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{number:032x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
        let digits = String::deserialize(deserializer)?;
        u128::from_str_radix(&digits, 16).map_err(D::Error::custom)
    }
}
