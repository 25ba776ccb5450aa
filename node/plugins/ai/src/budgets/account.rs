//! The key of an account, which is the spending of one owner under one budget in one period, and the encoding of shares
//! between nodes. In that encoding, numbers are little-endian, and a string is prefixed with a one-byte length.

use crate::call_limits::Measure;
use bytes::{Buf, BufMut};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use troop_ledger::{
    accounts::{AccountKey, Column, KeyedShare},
    calendar::Day,
    key::Kind,
    row::{Share, Writer},
};

/// The maximum length of a budget name or an owner id, because each length is stored in one byte.
pub(crate) const TEXT_MAX_BYTES: usize = 255;

/// Whether a budget has one account per consumer, one per consumer group, or one for all clients.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Per {
    Consumer,
    ConsumerGroup,
    All,
}

impl Per {
    /// Do not reorder this list: the index of each value is stored on disk.
    pub const ALL: [Per; 3] = [Per::Consumer, Per::ConsumerGroup, Per::All];

    pub fn name(self) -> &'static str {
        match self {
            Per::Consumer => "consumer",
            Per::ConsumerGroup => "consumer-group",
            Per::All => "all",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BudgetKey {
    pub(crate) budget: String,
    pub(crate) per: Per,
    /// The id of the consumer or group. It is empty for the shared account of clients that have neither.
    pub(crate) owner: String,
    pub(crate) measure: Measure,
    /// The start of the period, in Unix seconds.
    pub(crate) starts_s: u64,
    pub(crate) ends_s: u64,
}

impl BudgetKey {
    fn put(&self, out: &mut Vec<u8>) {
        for text in [&self.budget, &self.owner] {
            let text = &text.as_bytes()[..text.floor_char_boundary(TEXT_MAX_BYTES)];
            out.put_u8(text.len() as u8);
            out.put_slice(text);
        }
        out.put_slice(&[self.per as u8, self.measure as u8]);
        out.put_u64_le(self.starts_s);
        out.put_u64_le(self.ends_s);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some(BudgetKey {
            budget: text(bytes)?,
            owner: text(bytes)?,
            per: *Per::ALL.get(usize::from(bytes.try_get_u8().ok()?))?,
            measure: *Measure::ALL.get(usize::from(bytes.try_get_u8().ok()?))?,
            starts_s: bytes.try_get_u64_le().ok()?,
            ends_s: bytes.try_get_u64_le().ok()?,
        })
    }
}

impl AccountKey for BudgetKey {
    const KIND: Kind = Kind::Budget;
    const TOPIC: &'static str = "spending";
    const WATCHED_AS: Option<&'static str> = Some("budgets");
    const IS_RESIDENT: bool = true;

    /// Nodes of release 0.4.0 pass shares on without a day, so a folded share would come back as a new one.
    fn day(_: u64) -> Day {
        Day::NEVER
    }

    /// An account expires one period after its end, which leaves time to read it for billing.
    fn expires_s(&self) -> u64 {
        self.ends_s
            .saturating_add(self.ends_s.saturating_sub(self.starts_s))
    }

    fn group(&self) -> Option<&str> {
        Some(&self.budget)
    }

    /// An owner can be the name of a user, so the row's key has only a hash.
    fn to_stored(&self) -> (Vec<u8>, Vec<u8>) {
        let mut note = Vec::new();
        self.put(&mut note);
        (Sha256::digest(&note)[..16].to_vec(), note)
    }

    fn from_stored(_: u64, _: &[u8], mut note: &[u8]) -> Option<Self> {
        BudgetKey::take(&mut note)
    }

    fn write(shares: &[KeyedShare<Self>], out: &mut Vec<u8>) {
        for (key, share) in shares {
            key.put(out);
            out.put_u64_le(share.writer.process);
            out.put_u64_le(share.version);
            for column in columns(share.version) {
                out.put_u64_le(share.columns.get(column));
            }
        }
    }

    fn read(mut bytes: &[u8]) -> Option<Vec<KeyedShare<Self>>> {
        let mut shares = Vec::new();
        while !bytes.is_empty() {
            let key = Arc::new(BudgetKey::take(&mut bytes)?);
            let mut number = || bytes.try_get_u64_le().ok();
            let (writer, version) = (
                Writer {
                    day: Day::NEVER,
                    process: number()?,
                },
                number()?,
            );
            let columns = columns(version)
                .into_iter()
                .zip([number()?, number()?, number()?])
                .collect();
            shares.push((
                key,
                Share {
                    writer,
                    version,
                    columns,
                },
            ));
        }
        Some(shares)
    }
}

/// Returns the columns that are sent for a share. One of version 0 is a credit, which takes the place of the limit. Nodes
/// of releases that do not know credits thus store and relay it, and merely keep reporting the higher spending.
fn columns(version: u64) -> [u8; 3] {
    let last = if version == 0 {
        Column::Credit
    } else {
        Column::Limit
    };
    [Column::Used as u8, Column::Reserved as u8, last as u8]
}

fn text(bytes: &mut &[u8]) -> Option<String> {
    let (length, rest) = bytes.split_first()?;
    let (text, rest) = rest.split_at_checked(usize::from(*length))?;
    *bytes = rest;
    String::from_utf8(text.to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_those_of_version_one() {
        let key = BudgetKey {
            budget: "ab".to_owned(),
            per: Per::ConsumerGroup,
            owner: "c".to_owned(),
            measure: Measure::Cost,
            starts_s: 1,
            ends_s: 2,
        };
        let columns = [
            (Column::Used as u8, 5),
            (Column::Reserved as u8, 6),
            (Column::Limit as u8, 7),
        ];
        let share = Share {
            writer: Writer {
                day: Day::NEVER,
                process: 3,
            },
            version: 4,
            columns: columns.into_iter().collect(),
        };
        let shares = vec![(Arc::new(key), share)];
        let mut golden = b"\x02ab\x01c\x01\x03".to_vec();
        golden.extend((1..=7).flat_map(|number| [number, 0, 0, 0, 0, 0, 0, 0]));
        let mut written = Vec::new();
        BudgetKey::write(&shares, &mut written);
        assert_eq!(written, golden);
        assert_eq!(BudgetKey::read(&golden), Some(shares));
        assert!((1..golden.len()).all(|length| BudgetKey::read(&golden[..length]).is_none()));
    }
}
