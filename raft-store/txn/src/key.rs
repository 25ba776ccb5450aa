//! The keys of the row table. The first byte selects the key space: records (entities, whose changes produce events),
//! indexes over them, or system rows (nodes, tokens, the cluster's secrets), which produce no events.
//!
//! Each name in a key ends with a zero byte, so that the prefix of `route` does not match `routes`. A name must not
//! contain a zero byte, but the value after the last name may.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The name prefix of unique indexes, whose keys end with the value of one field. That value may be a secret, so an
/// encrypted cluster stores these keys in another form.
pub const UNIQUE_INDEX: &str = "unique:";
/// The name of the multi-field index, whose keys end with several values. A null value is encoded as a 0 byte. Any
/// other value is a 1 byte, its length as eight big-endian bytes, and the value. An encrypted cluster stores these keys
/// in another form.
pub const TOGETHER_INDEX: &str = "together";
/// The system table with the stored responses to idempotent writes, which clients may repeat. The responses contain the
/// written entities, so an encrypted cluster encrypts them.
pub const RESPONSES_TABLE: &str = "idempotency";
/// The system table that indexes those responses by time, so that the oldest can be found first.
pub const RESPONSE_AGES_TABLE: &str = "idempotency-age";
/// The system table with the guards of changes that are not confirmed yet.
pub const GUARDS_TABLE: &str = "guard";
/// The system table with the change of a roll-out. Its rows contain entities, so they need the same protection.
pub const ROLLOUT_TABLE: &str = "rollout";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Space {
    /// Entities. Each change to an entity writes an event.
    Record,
    /// Index rows that are derived from entities. They write no events.
    Index,
    /// The cluster's internal rows, such as nodes and tokens. They write no events.
    System,
}

impl Space {
    const fn byte(self) -> u8 {
        match self {
            Space::Record => 1,
            Space::Index => 2,
            Space::System => 3,
        }
    }
}

/// The key of one row, or a prefix of keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key(Bytes);

impl Key {
    /// The key of an entity. `id` is its primary key as raw bytes.
    pub fn record(schema: &str, id: &[u8]) -> Key {
        Key::build(Space::Record, &[schema], id)
    }

    /// The key of a row in the index `index` over the entities of `schema`.
    pub fn index(schema: &str, index: &str, value: &[u8]) -> Key {
        Key::build(Space::Index, &[schema, index], value)
    }

    pub fn system(table: &str, id: &[u8]) -> Key {
        Key::build(Space::System, &[table], id)
    }

    /// The prefix that all keys of a space share.
    pub fn space(space: Space) -> Key {
        Key::build(space, &[], &[])
    }

    fn build(space: Space, names: &[&str], tail: &[u8]) -> Key {
        let len = 1 + names.iter().map(|n| n.len() + 1).sum::<usize>() + tail.len();
        let mut out = Vec::with_capacity(len);
        out.push(space.byte());
        for name in names {
            debug_assert!(
                !name.is_empty() && !name.as_bytes().contains(&0),
                "a name in a key is not empty and has no NUL"
            );
            out.extend_from_slice(name.as_bytes());
            out.push(0);
        }
        out.extend_from_slice(tail);
        Key(out.into())
    }

    pub fn from_bytes(bytes: impl Into<Bytes>) -> Key {
        Key(bytes.into())
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn is_system(&self) -> bool {
        self.0.first() == Some(&Space::System.byte())
    }

    /// Returns the schema name and primary key, if this is the key of an entity.
    pub fn as_record(&self) -> Option<(&str, &[u8])> {
        let rest = self.0.strip_prefix(&[Space::Record.byte()])?;
        let end = rest.iter().position(|b| *b == 0)?;
        Some((std::str::from_utf8(&rest[..end]).ok()?, &rest[end + 1..]))
    }

    /// Returns the schema name, the index name and the indexed value, if this is the key of an index row.
    pub fn as_index(&self) -> Option<(&str, &str, &[u8])> {
        let rest = self.0.strip_prefix(&[Space::Index.byte()])?;
        let mut parts = rest.splitn(3, |byte| *byte == 0);
        let mut name = || std::str::from_utf8(parts.next()?).ok();
        let (entity, index) = (name()?, name()?);
        Some((entity, index, parts.next()?))
    }

    /// The bytes after `prefix`, if this key starts with it.
    pub fn strip_prefix(&self, prefix: &Key) -> Option<&[u8]> {
        self.0.strip_prefix(prefix.as_bytes())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Index values can be credentials, so only the names are printed. A value may itself contain zero bytes.
        let is_index = self.0.first() == Some(&Space::Index.byte());
        let names = self.0.split(|byte| *byte == 0).take(if is_index { 2 } else { 1 });
        write!(f, "Key({})", names.collect::<Vec<_>>().join(&0).escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_key_gives_back_schema_and_id() {
        let key = Key::record("services", &[0, 1, 255]);
        assert_eq!(key.as_record(), Some(("services", &[0u8, 1, 255][..])));
    }

    #[test]
    fn a_schema_is_not_a_prefix_of_a_longer_one() {
        let routes = Key::record("routes", b"");
        assert!(Key::record("route", b"x").strip_prefix(&routes).is_none());
        assert!(Key::record("routes", b"x").strip_prefix(&routes).is_some());
    }

    #[test]
    fn index_and_system_keys_are_not_records() {
        assert!(Key::index("services", "name", b"a").as_record().is_none());
        assert!(Key::system("nodes", b"a").as_record().is_none());
    }

    #[test]
    fn an_index_key_gives_back_its_names_and_its_value() {
        let key = Key::index("snis", "unique:name", b"a\0b");
        assert_eq!(key.as_index(), Some(("snis", "unique:name", &b"a\0b"[..])));
        let of_all_indexes = Key::from_bytes([Key::space(Space::Index).as_bytes(), b"snis\0"].concat());
        assert_eq!(of_all_indexes.as_index(), None);
        assert_eq!(Key::record("snis", b"a").as_index(), None);
    }

    #[test]
    fn debug_hides_the_value_of_an_index() {
        assert!(!format!("{:?}", Key::index("keyauth_credentials", "key", b"hunter2")).contains("hunter2"));
    }

    #[test]
    fn debug_hides_a_value_that_contains_zero_bytes() {
        let value = b"\x01\0\0\0\0\0\0\0\x07hunter2\0";
        for (key, shown) in [
            (
                Key::index("acls", TOGETHER_INDEX, value),
                r"Key(\x02acls\x00together)",
            ),
            (Key::system("tokens", value), r"Key(\x03tokens)"),
            (Key::record("acls", value), r"Key(\x01acls)"),
        ] {
            assert_eq!(format!("{key:?}"), shown);
        }
    }
}
