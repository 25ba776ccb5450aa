//! Rows that mark what needs feature level 4. They have one prefix, so one read tells whether there is any, and one
//! condition ensures that there is none. Records get theirs when they are written.
//!
//! What needs level 5 has a second mark, under another prefix, and what needs level 6 has a third.

use std::sync::LazyLock;
use troop_schema::{
    Entity, Record,
    feature_level::{level_5_needed_by, level_6_needed_by, needed_by},
};
use troop_store::{
    Ensure, Key, Op, ReadView, ViewError,
    feature_level::{AUTOMATIC_LEVEL, CLAIMS_LEVEL, PROTECTION_LEVEL},
};
use uuid::Uuid;

/// A cluster has this level while a record has a field that 0.2.0 lacks.
pub const LEVEL_6: u32 = 6;

const ID_BYTES: usize = 16;

static PREFIX: LazyLock<Key> = LazyLock::new(|| Key::index("feature_level", "4", &[]));
static PREFIX_5: LazyLock<Key> = LazyLock::new(|| Key::index("feature_level", "5", &[]));
static PREFIX_6: LazyLock<Key> = LazyLock::new(|| Key::index("feature_level", "6", &[]));

/// Marks something of this kind. The transaction with this op raises the level.
pub fn put(kind: &str, id: Uuid) -> Op {
    let (key, value) = (key(&PREFIX, kind, id), Vec::new().into());
    Op::Put { key, value }
}

/// The level is lowered after the last mark is deleted.
pub fn delete(kind: &str, id: Uuid) -> Op {
    Op::Delete {
        key: key(&PREFIX, kind, id),
    }
}

/// The second mark of something that needs level 5.
pub fn key_of_level_5(kind: &str, id: Uuid) -> Key {
    key(&PREFIX_5, kind, id)
}

/// The third mark of something that needs level 6.
pub fn key_of_level_6(kind: &str, id: Uuid) -> Key {
    key(&PREFIX_6, kind, id)
}

/// The level of the highest mark that a record gets when it is written.
pub fn level_of(entity: &Entity, record: &Record) -> u32 {
    let (name, plugins, is_scripted) = (entity.name(), entity.descriptors(), entity.is_scripted(record));
    if level_6_needed_by(name, record).is_some() {
        LEVEL_6
    } else if level_5_needed_by(name, record, plugins, is_scripted).is_some() {
        PROTECTION_LEVEL
    } else if needed_by(name, record, plugins, is_scripted).is_some() {
        CLAIMS_LEVEL
    } else {
        AUTOMATIC_LEVEL
    }
}

/// What a write of a record does to its marks.
pub(crate) fn of_write(entity: &Entity, id: Uuid, old: Option<&Record>, new: Option<&Record>) -> Vec<Op> {
    let (name, plugins) = (entity.name(), entity.descriptors());
    let needs_5 =
        |record: &Record, is_scripted| level_5_needed_by(name, record, plugins, is_scripted).is_some();
    let mut ops = Vec::from_iter(first_mark(entity, id, old, new));
    if new.is_some_and(|new| needs_5(new, entity.is_scripted(new))) {
        let (key, value) = (key(&PREFIX_5, name, id), Vec::new().into());
        ops.push(Op::Put { key, value });
    } else if old.is_some_and(|old| needs_5(old, false)) {
        let key = key(&PREFIX_5, name, id);
        ops.push(Op::Delete { key });
    }
    let needs_6 = |record: &Record| level_6_needed_by(name, record).is_some();
    if new.is_some_and(needs_6) {
        let (key, value) = (key_of_level_6(name, id), Vec::new().into());
        ops.push(Op::Put { key, value });
    } else if old.is_some_and(needs_6) {
        let key = key_of_level_6(name, id);
        ops.push(Op::Delete { key });
    }
    ops
}

fn first_mark(entity: &Entity, id: Uuid, old: Option<&Record>, new: Option<&Record>) -> Option<Op> {
    let (name, plugins) = (entity.name(), entity.descriptors());
    if new.is_some_and(|new| needed_by(name, new, plugins, entity.is_scripted(new)).is_some()) {
        return Some(put(name, id));
    }
    // A script may have replaced a bundled plugin since the old record was written.
    needed_by(name, old?, plugins, false).map(|_| delete(name, id))
}

/// The level, the kind and the id that this key marks; `None` for other keys.
pub fn marked(mark: &Key) -> Option<(u32, &str, Uuid)> {
    let prefixes = [
        (CLAIMS_LEVEL, &PREFIX),
        (PROTECTION_LEVEL, &PREFIX_5),
        (LEVEL_6, &PREFIX_6),
    ];
    let (level, tail) = prefixes
        .into_iter()
        .find_map(|(level, prefix)| Some((level, mark.strip_prefix(prefix)?)))?;
    let (kind, id) = tail.split_at(tail.len().checked_sub(ID_BYTES)?);
    Some((level, str::from_utf8(kind).ok()?, Uuid::from_slice(id).ok()?))
}

/// The prefix of the marks of everything that needs this level or a higher one.
pub fn prefix(level: u32) -> &'static Key {
    match level {
        ..=CLAIMS_LEVEL => &PREFIX,
        PROTECTION_LEVEL => &PREFIX_5,
        _ => &PREFIX_6,
    }
}

pub fn any(view: &dyn ReadView) -> Result<bool, ViewError> {
    Ok(!view.scan(&PREFIX, None, 1)?.is_empty())
}

/// Holds while nothing is marked.
pub fn none() -> Ensure {
    Ensure::PrefixEmpty(PREFIX.clone())
}

pub fn any_of_level_5(view: &dyn ReadView) -> Result<bool, ViewError> {
    Ok(!view.scan(&PREFIX_5, None, 1)?.is_empty())
}

pub fn none_of_level_5() -> Ensure {
    Ensure::PrefixEmpty(PREFIX_5.clone())
}

pub fn any_of_level_6(view: &dyn ReadView) -> Result<bool, ViewError> {
    Ok(!view.scan(&PREFIX_6, None, 1)?.is_empty())
}

pub fn none_of_level_6() -> Ensure {
    Ensure::PrefixEmpty(PREFIX_6.clone())
}

fn key(prefix: &Key, kind: &str, id: Uuid) -> Key {
    Key::from_bytes([prefix.as_bytes(), kind.as_bytes(), id.as_bytes()].concat())
}
