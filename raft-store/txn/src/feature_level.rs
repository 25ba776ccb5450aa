//! The feature level of a cluster. A feature that the previous release cannot handle is used only from its level on. A
//! node that does not support its cluster's level refuses to open the state, and stops before the log entry that raises
//! the level. A stored level below [`BASE_LEVEL`] is read as that level.

use crate::{
    entry::{Guard, Op, Txn},
    frame::FrameError,
    key::Key,
    state::{StateError, StateView, Table},
    state_machine,
    store::{ReadView, ViewError},
};
use bytes::Bytes;
use std::sync::LazyLock;
use thiserror::Error;

/// The highest feature level that this version supports.
pub const KNOWN_LEVEL: u32 = 10;
/// The feature level that every node supports. Only what needs a higher level declares one.
pub const BASE_LEVEL: u32 = 9;

const TABLE: &str = "feature_level";
/// The size of the stored level: two little-endian `u32` values. Later versions may append more.
const STORED_BYTES: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureLevel {
    pub level: u32,
    /// An upper limit for the level, which is set while a downgrade to an older version is being prepared.
    pub at_most: Option<u32>,
}

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error(
    "the cluster uses feature level {level}, and this version of troop knows up to {KNOWN_LEVEL}: start the version that the other nodes run"
)]
pub struct UnknownLevel {
    pub level: u32,
}

impl Default for FeatureLevel {
    fn default() -> Self {
        FeatureLevel {
            level: BASE_LEVEL,
            at_most: None,
        }
    }
}

impl FeatureLevel {
    /// Returns the operation that stores this feature level.
    pub fn put(self) -> Op {
        Op::Put {
            key: key(),
            value: self.to_bytes(),
        }
    }

    fn to_bytes(self) -> Bytes {
        // Zero encodes "no limit", since there is no level 0.
        let numbers = [self.level, self.at_most.unwrap_or_default()];
        numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, FrameError> {
        let number = |at: usize| {
            let number = bytes.get(at..at + 4).and_then(|number| number.try_into().ok());
            number.map(u32::from_le_bytes).ok_or(FrameError::Short {
                have: bytes.len(),
                need: STORED_BYTES,
            })
        };
        Ok(FeatureLevel {
            level: number(0)?.max(BASE_LEVEL),
            at_most: Some(number(4)?).filter(|level| *level >= BASE_LEVEL),
        })
    }

    fn check(self) -> Result<(), UnknownLevel> {
        match self.level {
            ..=KNOWN_LEVEL => Ok(()),
            level => Err(UnknownLevel { level }),
        }
    }
}

pub fn key() -> Key {
    Key::system(TABLE, b"1")
}

pub fn read_level(view: &dyn ReadView) -> Result<FeatureLevel, ViewError> {
    decoded(view.get(&key())?.map(|row| row.value))
}

/// Returns a guard that holds until the feature level is written again.
pub fn level_guard(view: &dyn ReadView) -> Result<Guard, ViewError> {
    let key = key();
    Ok(match view.get(&key)? {
        Some(row) => Guard::RevisionIs {
            key,
            revision: row.modified,
        },
        None => Guard::Absent(key),
    })
}

/// Checks that this version supports the feature level of a state. The outer error is a storage failure.
pub fn check_state(state: &dyn StateView) -> Result<Result<(), UnknownLevel>, StateError> {
    let row = state_machine::row(state, &key())?;
    Ok(decoded(row.map(|row| row.value))?.check())
}

/// Checks that this version supports the feature level that a transaction would set.
pub fn check_txn(txn: &Txn) -> Result<(), UnknownLevel> {
    txn.ops
        .iter()
        .filter_map(written_by)
        .try_for_each(FeatureLevel::check)
}

/// Returns the feature level that an operation sets, if any.
pub fn written_by(op: &Op) -> Option<FeatureLevel> {
    static KEY: LazyLock<Key> = LazyLock::new(key);
    match op {
        Op::Put { key, value } if *key == *KEY => FeatureLevel::from_bytes(value).ok(),
        _ => None,
    }
}

fn decoded(value: Option<Bytes>) -> Result<FeatureLevel, StateError> {
    let level = value.map(|value| FeatureLevel::from_bytes(&value)).transpose();
    let level = level.map_err(|source| StateError::Damaged {
        table: Table::Rows,
        source,
    })?;
    Ok(level.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MemoryStore, RequestId, read};

    fn txn(level: FeatureLevel) -> Txn {
        Txn {
            request: RequestId {
                client: 1,
                sequence: u64::from(level.level),
            },
            guards: Vec::new(),
            ops: vec![level.put()],
            ensures: Vec::new(),
            stamped_at_ms: 0,
            actor: "test".into(),
        }
    }

    #[test]
    fn a_cluster_without_a_stored_level_has_the_base_level() {
        let store = MemoryStore::new();
        assert_eq!(read(&store, read_level).unwrap(), FeatureLevel::default());
        for at_most in [None, Some(BASE_LEVEL)] {
            let level = FeatureLevel {
                level: BASE_LEVEL,
                at_most,
            };
            store
                .apply(&Txn {
                    request: RequestId {
                        client: 2,
                        sequence: u64::from(at_most.is_some()),
                    },
                    ..txn(level)
                })
                .unwrap();
            assert_eq!(read(&store, read_level).unwrap(), level);
        }
    }

    #[test]
    fn the_stored_level_keeps_its_bytes_and_may_get_longer() {
        let level = FeatureLevel {
            level: 10,
            at_most: Some(9),
        };
        let bytes = level.to_bytes();
        assert_eq!(&bytes[..], [10, 0, 0, 0, 9, 0, 0, 0]);
        let longer = [&bytes[..], b"later"].concat();
        assert_eq!(FeatureLevel::from_bytes(&longer), Ok(level));
        assert!(FeatureLevel::from_bytes(&bytes[..7]).is_err());
    }

    #[test]
    fn a_level_or_a_limit_below_the_base_level_is_not_seen() {
        for level in 1..BASE_LEVEL {
            for at_most in [None, Some(1)] {
                let stored = FeatureLevel { level, at_most }.to_bytes();
                assert_eq!(FeatureLevel::from_bytes(&stored), Ok(FeatureLevel::default()));
            }
        }
    }

    #[test]
    fn only_a_transaction_that_sets_an_unknown_level_is_refused() {
        let at = |level| FeatureLevel { level, at_most: None };
        assert_eq!(check_txn(&txn(at(KNOWN_LEVEL))), Ok(()));
        let level = KNOWN_LEVEL + 1;
        assert_eq!(check_txn(&txn(at(level))), Err(UnknownLevel { level }));
        let mut other = txn(at(level));
        other.ops = vec![Op::Put {
            key: Key::system("token", b"1"),
            value: at(level).to_bytes(),
        }];
        assert_eq!(check_txn(&other), Ok(()));
    }
}
